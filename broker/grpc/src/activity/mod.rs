//! The `Activity` service: rates and connections, of this broker and collected from the others.

mod connections;
mod rates;

use tonic::{Request, Response, Status};
use vltava_broker_services::services::Services;
use vltava_proto::v1::activity_server::Activity;
use vltava_proto::v1::{
    CloseConnectionsRequest, DescribeRatesRequest, DescribeRatesResponse, ListConnectionsRequest,
    ListConnectionsResponse,
};

#[derive(Clone)]
pub struct ActivityService {
    services: Services,
}

impl ActivityService {
    pub fn new(services: Services) -> Self {
        Self { services }
    }
}

#[tonic::async_trait]
impl Activity for ActivityService {
    async fn describe_rates(
        &self,
        request: Request<DescribeRatesRequest>,
    ) -> Result<Response<DescribeRatesResponse>, Status> {
        unary!(&self.services, request, rates::describe)
    }

    async fn list_connections(
        &self,
        request: Request<ListConnectionsRequest>,
    ) -> Result<Response<ListConnectionsResponse>, Status> {
        unary!(&self.services.state, request, connections::list)
    }

    async fn close_connections(
        &self,
        request: Request<CloseConnectionsRequest>,
    ) -> Result<Response<ListConnectionsResponse>, Status> {
        unary!(&self.services.state, request, connections::close)
    }
}
