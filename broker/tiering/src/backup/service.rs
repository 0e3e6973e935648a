//! The `Backup` service. Its batches count for quotas, and for the memory of all clients.

use std::sync::Arc;

use tonic::{Request, Response, Status};
use vltava_broker_core::requests::Caller;
use vltava_broker_core::state::BrokerState;
use vltava_broker_groups::groups::GroupCoordinators;
use vltava_broker_grpc::{budgeted, caller_of, fetch, quotas, unary};
use vltava_broker_queues::schedules::Schedules;
use vltava_model::Refusal;
use vltava_model::access::QuotaKey;
use vltava_proto::status;
use vltava_proto::v1::backup_server::Backup;
use vltava_proto::v1::*;

use super::{catalog, groups, import, partitions};

#[derive(Clone)]
pub struct BackupService {
    pub state: Arc<BrokerState>,
    pub groups: Arc<GroupCoordinators>,
    pub schedules: Arc<Schedules>,
}

#[tonic::async_trait]
impl Backup for BackupService {
    async fn export_catalog(
        &self,
        request: Request<ExportCatalogRequest>,
    ) -> Result<Response<ExportCatalogResponse>, Status> {
        unary!(&self.schedules, request, catalog::export)
    }

    async fn export_groups(
        &self,
        request: Request<ExportGroupsRequest>,
    ) -> Result<Response<ExportGroupsResponse>, Status> {
        unary!(&self.groups, request, groups::export)
    }

    async fn export_batches(
        &self,
        request: Request<ExportBatchesRequest>,
    ) -> Result<Response<ExportBatchesResponse>, Status> {
        let (state, caller, request) = (&self.state, caller_of(&request), request.into_inner());
        quotas::wait(&caller, QuotaKey::ConsumerByteRate).await;
        let max_bytes = quotas::limit_to_burst(&caller, fetch::max_bytes(request.max_bytes));
        let permit = budgeted::memory(&state.memory.responses, &caller)
            .acquire(fetch::reserved_bytes(max_bytes))
            .await;
        let grant = || permit.bytes().min(max_bytes);
        let exported =
            partitions::export(state, &caller, &request, grant).await.map_err(status::from_refusal)?;
        quotas::record_bytes(&caller, QuotaKey::ConsumerByteRate, exported.batches.len());
        let permit = permit.resized(exported.batches.len());
        Ok(budgeted::unary(exported, Some(permit)))
    }

    async fn import_batches(
        &self,
        request: Request<ImportBatchesRequest>,
    ) -> Result<Response<ImportBatchesResponse>, Status> {
        unary!(&self.state, request, import_batches)
    }

    async fn import_schedule(
        &self,
        request: Request<ImportScheduleRequest>,
    ) -> Result<Response<ImportScheduleResponse>, Status> {
        unary!(&self.schedules, request, import::import_schedule)
    }

    async fn import_group(
        &self,
        request: Request<CatalogGroup>,
    ) -> Result<Response<ImportGroupResponse>, Status> {
        unary!(&self.groups, request, groups::import)
    }
}

async fn import_batches(
    state: &Arc<BrokerState>,
    caller: &Caller,
    request: ImportBatchesRequest,
) -> Result<ImportBatchesResponse, Refusal> {
    quotas::wait(caller, QuotaKey::ProducerByteRate).await;
    quotas::record_bytes(caller, QuotaKey::ProducerByteRate, request.batches.len());
    let _permit = state.memory.grpc_records.acquire(caller.connection_number(), request.batches.len()).await;
    import::import_batches(state, caller, request).await
}
