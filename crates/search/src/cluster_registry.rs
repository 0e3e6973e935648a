//! Reaches the built-in schema registry through a broker's gRPC listener, so that the client's login and TLS settings apply.

use bytes::Bytes;
use vltava_client::{Admin, Client, ClientError};
use vltava_model::ErrorCode;
use vltava_proto::v1::CallSchemaRegistryRequest;
use vltava_schemas::client::{RegistryError, Request, Response, Transport};

pub struct ClusterRegistry(pub Client);

#[async_trait::async_trait]
impl Transport for ClusterRegistry {
    async fn send(&self, request: &Request) -> Result<Bytes, RegistryError> {
        let call = CallSchemaRegistryRequest {
            method: request.method.to_string(),
            path_and_query: request.path.clone(),
            body: request.body.clone().unwrap_or_default(),
        };
        let admin = Admin::with_timeout(self.0.clone(), request.timeout);
        let response = admin.call_schema_registry(call).await.map_err(registry_error)?;
        let status = u16::try_from(response.status).unwrap_or(u16::MAX);
        RegistryError::check(Response { status, body: response.body }, "the cluster's schema registry")
    }
}

fn registry_error(error: ClientError) -> RegistryError {
    let message = format!("{}: {}", error.code(), error.message());
    match error.code() {
        ErrorCode::UnsupportedVersion => RegistryError::NotConfigured,
        _ if error.is_retriable() => RegistryError::Unavailable(message),
        _ => RegistryError::Unusable(message),
    }
}
