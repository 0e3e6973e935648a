//! The `StoreAdmin` service.

use std::sync::Arc;

use tonic::{Request, Response, Status};
use vltava_broker_core::state::BrokerState;
use vltava_broker_grpc::unary;
use vltava_proto::v1::store_admin_server::StoreAdmin;
use vltava_proto::v1::*;

use super::{admin, local_tiers};

#[derive(Clone)]
pub struct StoreAdminService(pub Arc<BrokerState>);

#[tonic::async_trait]
impl StoreAdmin for StoreAdminService {
    async fn check_store(
        &self,
        request: Request<CheckStoreRequest>,
    ) -> Result<Response<StoreReport>, Status> {
        unary!(&self.0, request, admin::check)
    }

    async fn adopt_store(
        &self,
        request: Request<AdoptStoreRequest>,
    ) -> Result<Response<StoreReport>, Status> {
        unary!(&self.0, request, admin::adopt)
    }

    async fn recover_partitions(
        &self,
        request: Request<RecoverPartitionsRequest>,
    ) -> Result<Response<StoreReport>, Status> {
        unary!(&self.0, request, admin::recover)
    }

    async fn describe_local_tiers(
        &self,
        request: Request<DescribeLocalTiersRequest>,
    ) -> Result<Response<DescribeLocalTiersResponse>, Status> {
        unary!(&self.0, request, local_tiers::describe)
    }
}
