//! The `Access` service: converts requests about ACLs, users and quotas, and their results.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use tonic::{Request, Response, Status};
use vltava_broker_core::requests::access::{self, Freshness};
use vltava_broker_core::requests::{Caller, Operation, Resource, admin, may};
use vltava_broker_core::state::BrokerState;
use vltava_metadata::access::{
    acl_to_proto, filter_from_proto, operation_from_proto, quota_to_proto, resource_from_proto,
};
use vltava_model::access::acl::CLUSTER;
use vltava_model::access::{AclFilter, ResourceType};
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::v1::access_server::Access;
use vltava_proto::v1::*;
use vltava_security::principal::Principal;

#[derive(Clone)]
pub struct AccessService {
    state: Arc<BrokerState>,
}

impl AccessService {
    pub fn new(state: Arc<BrokerState>) -> Self {
        Self { state }
    }
}

#[tonic::async_trait]
impl Access for AccessService {
    async fn describe_acls(
        &self,
        request: Request<DescribeAclsRequest>,
    ) -> Result<Response<DescribeAclsResponse>, Status> {
        unary!(&self.state, request, describe_acls)
    }

    async fn create_acls(
        &self,
        request: Request<CreateAclsRequest>,
    ) -> Result<Response<CreateAclsResponse>, Status> {
        unary!(&self.state, request, admin::create_acls)
    }

    async fn delete_acls(
        &self,
        request: Request<DeleteAclsRequest>,
    ) -> Result<Response<DeleteAclsResponse>, Status> {
        unary!(&self.state, request, admin::delete_acls)
    }

    async fn check_access(
        &self,
        request: Request<CheckAccessRequest>,
    ) -> Result<Response<CheckAccessResponse>, Status> {
        unary!(&self.state, request, check)
    }

    async fn describe_users(
        &self,
        request: Request<DescribeUsersRequest>,
    ) -> Result<Response<DescribeUsersResponse>, Status> {
        unary!(&self.state, request, describe_users)
    }

    async fn alter_users(
        &self,
        request: Request<AlterUsersRequest>,
    ) -> Result<Response<AlterUsersResponse>, Status> {
        unary!(&self.state, request, admin::alter_users)
    }

    async fn describe_quotas(
        &self,
        request: Request<DescribeQuotasRequest>,
    ) -> Result<Response<DescribeQuotasResponse>, Status> {
        unary!(&self.state, request, describe_quotas)
    }

    async fn alter_quotas(
        &self,
        request: Request<AlterQuotasRequest>,
    ) -> Result<Response<AlterQuotasResponse>, Status> {
        unary!(&self.state, request, admin::alter_quotas)
    }
}

fn invalid(what: impl ToString) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, what.to_string())
}

async fn describe_acls(
    state: &BrokerState,
    caller: &Caller,
    request: DescribeAclsRequest,
) -> Result<DescribeAclsResponse, Refusal> {
    let filter =
        request.filter.as_ref().map_or(Ok(AclFilter::default()), filter_from_proto).map_err(invalid)?;
    let acls = access::describe_acls(state, caller, &filter, Freshness::Current)?;
    Ok(DescribeAclsResponse { acls: acls.iter().map(acl_to_proto).collect() })
}

async fn check(
    state: &BrokerState,
    caller: &Caller,
    request: CheckAccessRequest,
) -> Result<CheckAccessResponse, Refusal> {
    let operation = operation_from_proto(request.operation).map_err(invalid)?;
    if operation == Operation::All {
        return Err(invalid("the operation All cannot be checked: name a single operation"));
    }
    let resource = resource(resource_from_proto(request.resource).map_err(invalid)?, &request.name)?;
    if request.principal.is_empty() {
        // Without metadata everything would seem forbidden.
        state.check_metadata(&state.image())?;
        // No reason: it would show entries to somebody who may not list them.
        return Ok(CheckAccessResponse {
            allowed: may(caller, operation, &resource),
            caller: caller.principal.to_string(),
            ..CheckAccessResponse::default()
        });
    }
    let principal: Principal = request.principal.parse().map_err(invalid)?;
    let host = match &*request.host {
        "" => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        host => host.parse().map_err(|_| invalid(format!("'{host}' is not an IP address")))?,
    };
    let explained = access::explain(state, caller, (&principal, host), operation, &resource)?;
    Ok(CheckAccessResponse {
        allowed: explained.allowed,
        reason: explained.reason,
        acl: explained.acl.as_ref().map(acl_to_proto),
        caller: String::new(),
    })
}

fn resource(kind: ResourceType, name: &str) -> Result<Resource<'_>, Refusal> {
    match kind {
        ResourceType::Cluster if name.is_empty() || name == CLUSTER => Ok(Resource::Cluster),
        ResourceType::Cluster => Err(invalid(format!("the cluster's only name is {CLUSTER}"))),
        _ if name.is_empty() => Err(invalid("the resource has no name")),
        ResourceType::Topic => Ok(Resource::Topic(name)),
        ResourceType::Group => Ok(Resource::Group(name)),
        ResourceType::TransactionalId => Ok(Resource::TransactionalId(name)),
        ResourceType::User => Ok(Resource::User(name)),
        ResourceType::DelegationToken => Err(invalid("there are no delegation tokens")),
    }
}

async fn describe_users(
    state: &BrokerState,
    caller: &Caller,
    request: DescribeUsersRequest,
) -> Result<DescribeUsersResponse, Refusal> {
    Ok(DescribeUsersResponse {
        users: access::describe_users(state, caller, request.names, Freshness::Current)?,
    })
}

async fn describe_quotas(
    state: &BrokerState,
    caller: &Caller,
    _: DescribeQuotasRequest,
) -> Result<DescribeQuotasResponse, Refusal> {
    let quotas = access::describe_quotas(state, caller, Freshness::Current)?;
    let quotas = quotas.iter().map(|(entity, key, value)| quota_to_proto(entity, *key, Some(*value)));
    Ok(DescribeQuotasResponse { quotas: quotas.collect() })
}
