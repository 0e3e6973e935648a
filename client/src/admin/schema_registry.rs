//! The calls of the built-in schema registry.

use tonic::{Request, Response};
use vltava_model::schema_registry::ENDPOINT;
use vltava_proto::schema_records;
use vltava_proto::v1::schema_registry_client::SchemaRegistryClient;
use vltava_proto::v1::{
    CallSchemaRegistryRequest, CallSchemaRegistryResponse, ExportSchemasRequest, ImportSchemasRequest,
    ImportSchemasResponse, SchemaRecord,
};

use super::{Admin, CallKind, call};
use crate::channel::{MAX_MESSAGE_BYTES, SecuredChannel};
use crate::error::ClientError;

impl Admin {
    /// Whether a broker of the cluster has a schema registry listener.
    ///
    /// # Errors
    /// When no server responds.
    pub async fn has_schema_registry(&self) -> Result<bool, ClientError> {
        let brokers = self.known_brokers().await?.brokers;
        Ok(brokers.iter().flat_map(|broker| &broker.endpoints).any(|endpoint| endpoint.listener == ENDPOINT))
    }

    /// Runs a call of the registry's REST API with the credentials of this client. Check the status of the response.
    ///
    /// # Errors
    /// When no server responds; `UNSUPPORTED_VERSION` if the cluster has no built-in registry.
    pub async fn call_schema_registry(
        &self,
        request: CallSchemaRegistryRequest,
    ) -> Result<CallSchemaRegistryResponse, ClientError> {
        let kind = match request.method.as_str() {
            "GET" => CallKind::ReadOnly,
            // A repeated deletion of the latest version would delete another one.
            "DELETE" => CallKind::NonIdempotent,
            _ => CallKind::Idempotent,
        };
        call!(self, SchemaRegistryClient, call_schema_registry, request, kind)
    }

    /// Returns a snapshot of the built-in registry, which is empty if the cluster has never written to one.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn export_schemas(&self) -> Result<Vec<SchemaRecord>, ClientError> {
        self.call_with_retries(CallKind::ReadOnly, &|channel: SecuredChannel, timeout| {
            let mut request = Request::new(ExportSchemasRequest {});
            request.set_timeout(timeout);
            let mut service = SchemaRegistryClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
            Box::pin(async move {
                let mut parts = service.export_schemas(request).await?.into_inner();
                let mut records = Vec::new();
                while let Some(part) = parts.message().await? {
                    records.extend(part.records);
                }
                Ok(Response::new(records))
            })
        })
        .await
    }

    /// Merges a snapshot into the built-in registry, unless the response lists conflicts.
    ///
    /// # Errors
    /// When no server responds, or it rejects the request.
    pub async fn import_schemas(
        &self,
        records: &[SchemaRecord],
        validate_only: bool,
    ) -> Result<ImportSchemasResponse, ClientError> {
        let mut parts: Vec<_> = schema_records::split(Vec::from(records))
            .into_iter()
            .map(|records| ImportSchemasRequest { records, validate_only, is_last: false })
            .collect();
        let Some(last) = parts.last_mut() else { return Ok(ImportSchemasResponse::default()) };
        last.is_last = true;
        self.call_with_retries(CallKind::Idempotent, &|channel: SecuredChannel, timeout| {
            let mut request = Request::new(tokio_stream::iter(parts.clone()));
            request.set_timeout(timeout);
            let mut service = SchemaRegistryClient::new(channel);
            Box::pin(async move { service.import_schemas(request).await })
        })
        .await
    }
}
