//! Reaches the built-in schema registry through a broker's gRPC listener, so that the client's login and TLS settings apply.

use std::collections::BTreeSet;

use bytes::Bytes;
use vltava_client::{Admin, Client, ClientError};
use vltava_model::ErrorCode;
use vltava_model::configs::table::DELIVER_TO;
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
        RegistryError::check(
            Response { status, retry_after: None, body: response.body },
            "the cluster's schema registry",
        )
    }
}

/// The topic whose subjects apply to the records of `topic`. Those of a scheduled topic are validated and consumed with
/// the subjects of its final target.
pub async fn subject_topic(admin: &Admin, topic: &str) -> Result<String, ClientError> {
    let mut visited = BTreeSet::new();
    let mut name = topic.to_owned();
    while visited.insert(name.clone()) {
        let described = admin.describe_topics(vec![name.clone()]).await?;
        let target = described.first().and_then(|topic| topic.configs.get(DELIVER_TO.name()));
        if let Some(target) = target.map(|target| target.trim()).filter(|target| !target.is_empty()) {
            name = target.to_owned();
        }
    }
    Ok(name)
}

fn registry_error(error: ClientError) -> RegistryError {
    let message = format!("{}: {}", error.code(), error.message());
    match error.code() {
        ErrorCode::UnsupportedVersion => RegistryError::NotConfigured,
        _ if error.is_retriable() => RegistryError::Unavailable(message),
        _ => RegistryError::Unusable(message),
    }
}
