//! The services `SchemaRegistry` and `SchemaRegistryPeer`.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise, schema_log};
use vltava_broker_grpc::unary;
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::v1::schema_registry_peer_server::SchemaRegistryPeer;
use vltava_proto::v1::{
    CallSchemaRegistryRequest, CallSchemaRegistryResponse, ExportSchemasRequest, ExportSchemasResponse,
    FetchSchemasRequest, FetchSchemasResponse, ImportSchemasRequest, ImportSchemasResponse,
    WriteSchemasRequest, WriteSchemasResponse, schema_registry_server,
};
use vltava_proto::{schema_records, status};

use crate::SchemaRegistry;
use crate::snapshots::{self, Import};

/// A client that stalls for longer loses its transfer, so that it can't block other backups.
const PART_TIMEOUT: Duration = Duration::from_secs(30);

type ExportStream = ReceiverStream<Result<ExportSchemasResponse, Status>>;

#[derive(Clone)]
pub struct SchemaRegistryService(pub Arc<SchemaRegistry>);

#[tonic::async_trait]
impl schema_registry_server::SchemaRegistry for SchemaRegistryService {
    type ExportSchemasStream = ExportStream;

    async fn call_schema_registry(
        &self,
        request: Request<CallSchemaRegistryRequest>,
    ) -> Result<Response<CallSchemaRegistryResponse>, Status> {
        unary!(&self.0, request, SchemaRegistry::call)
    }

    async fn export_schemas(
        &self,
        request: Request<ExportSchemasRequest>,
    ) -> Result<Response<ExportStream>, Status> {
        unary!(&self.0, request, export)
    }

    async fn import_schemas(
        &self,
        request: Request<Streaming<ImportSchemasRequest>>,
    ) -> Result<Response<ImportSchemasResponse>, Status> {
        unary!(&self.0, request, import)
    }
}

#[tonic::async_trait]
impl SchemaRegistryPeer for SchemaRegistryService {
    async fn fetch_schemas(
        &self,
        request: Request<FetchSchemasRequest>,
    ) -> Result<Response<FetchSchemasResponse>, Status> {
        unary!(&self.0, request, fetch)
    }

    async fn write_schemas(
        &self,
        request: Request<WriteSchemasRequest>,
    ) -> Result<Response<WriteSchemasResponse>, Status> {
        unary!(&self.0, request, write)
    }
}

async fn export(
    registry: &SchemaRegistry,
    caller: &Caller,
    _: ExportSchemasRequest,
) -> Result<ExportStream, Refusal> {
    let permit = begin_transfer(registry).await;
    let parts = schema_records::split(snapshots::export(&registry.state, caller).await?);
    let (sender, receiver) = mpsc::channel(2);
    // A stream that just ended would look like a complete snapshot, so the error has a place reserved.
    let error_slot = sender.clone().try_reserve_owned().expect("the channel is empty and open");
    tokio::spawn(async move {
        let _permit = permit;
        for records in parts {
            if sender.send_timeout(Ok(ExportSchemasResponse { records }), PART_TIMEOUT).await.is_err() {
                error_slot.send(Err(status::from_refusal(stalled())));
                return;
            }
        }
    });
    Ok(ReceiverStream::new(receiver))
}

async fn import(
    registry: &SchemaRegistry,
    caller: &Caller,
    mut parts: Streaming<ImportSchemasRequest>,
) -> Result<ImportSchemasResponse, Refusal> {
    let mut import = Import::begin(caller)?;
    let _permit = begin_transfer(registry).await;
    let mut validate_only = false;
    loop {
        let part = tokio::time::timeout(PART_TIMEOUT, parts.message()).await.map_err(|_| stalled())?;
        let part = part.map_err(|status| status::refusal_of(&status))?.ok_or_else(|| {
            Refusal::new(ErrorCode::InvalidRequest, "the stream ended before a part with is_last")
        })?;
        validate_only |= part.validate_only;
        import = import.extend(part.records).await?;
        if part.is_last {
            return import.finish(registry, caller, validate_only).await;
        }
    }
}

async fn begin_transfer(registry: &SchemaRegistry) -> OwnedSemaphorePermit {
    registry.transfers.clone().acquire_owned().await.expect("the semaphore is never closed")
}

fn stalled() -> Refusal {
    Refusal::new(ErrorCode::RequestTimedOut, "the transfer of schemas has stalled")
}

async fn fetch(
    registry: &SchemaRegistry,
    caller: &Caller,
    request: FetchSchemasRequest,
) -> Result<FetchSchemasResponse, Refusal> {
    authorise(caller, Operation::ClusterAction, &Resource::Cluster)?;
    schema_log::fetch_here(&registry.state, request).await
}

async fn write(
    registry: &SchemaRegistry,
    caller: &Caller,
    request: WriteSchemasRequest,
) -> Result<WriteSchemasResponse, Refusal> {
    authorise(caller, Operation::ClusterAction, &Resource::Cluster)?;
    registry.store.write_here(request.command).await
}
