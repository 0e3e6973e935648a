//! The `Access` service on a controller. Only the active one serves it; another names the active one.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use tonic::{Request, Response, Status};
use vltava_access::grpc::caller_of;
use vltava_access::{Caller, Resource};
use vltava_metadata::AccessImage;
use vltava_metadata::access::{
    acl_to_proto, describe_users, filter_from_proto, operation_from_proto, quota_to_proto,
    resource_from_proto,
};
use vltava_model::access::{AclFilter, ResourceType, acl};
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::v1::access_server::Access;
use vltava_proto::v1::*;
use vltava_security::principal::Principal;

use super::authorisation::{Operation, admit, log_changes};
use super::{refused, status_of};
use crate::decide;
use crate::queue::Queue;
use crate::state_machine::PublishedMetadata;

#[derive(Clone)]
pub(crate) struct AccessService {
    pub queue: Queue,
    pub published: PublishedMetadata,
}

impl AccessService {
    /// The applied state, if this controller is active.
    fn image(&self) -> Result<Arc<AccessImage>, Status> {
        self.queue.active().map_err(|error| status_of(&error))?;
        Ok(self.published.image().access().clone())
    }
}

/// Without an authorizer ACLs are not enforced, and an administrator who changes them must not believe that
/// they are.
fn check_enabled<T>(request: &Request<T>) -> Result<(), Status> {
    if caller_of(request).access.is_enabled() {
        return Ok(());
    }
    let what = "there is no authorizer: set authorizer.class.name=StandardAuthorizer on all nodes";
    Err(refused(&Refusal::new(ErrorCode::SecurityDisabled, what)))
}

fn invalid(what: impl ToString) -> Status {
    refused(&Refusal::new(ErrorCode::InvalidRequest, what.to_string()))
}

#[tonic::async_trait]
impl Access for AccessService {
    async fn describe_acls(
        &self,
        request: Request<DescribeAclsRequest>,
    ) -> Result<Response<DescribeAclsResponse>, Status> {
        check_enabled(&request)?;
        admit(&request, Operation::Describe)?;
        let filter = request.get_ref().filter.as_ref();
        let filter = filter.map_or(Ok(AclFilter::default()), filter_from_proto).map_err(invalid)?;
        let image = self.image()?;
        let found = image.acls().filter(|acl| filter.matches(acl));
        Ok(Response::new(DescribeAclsResponse { acls: found.map(acl_to_proto).collect() }))
    }

    async fn create_acls(
        &self,
        request: Request<CreateAclsRequest>,
    ) -> Result<Response<CreateAclsResponse>, Status> {
        check_enabled(&request)?;
        decide!(self, request, create_acls, Alter)
    }

    async fn delete_acls(
        &self,
        request: Request<DeleteAclsRequest>,
    ) -> Result<Response<DeleteAclsResponse>, Status> {
        check_enabled(&request)?;
        decide!(self, request, delete_acls, Alter)
    }

    async fn check_access(
        &self,
        request: Request<CheckAccessRequest>,
    ) -> Result<Response<CheckAccessResponse>, Status> {
        let caller = admit(&request, Operation::Describe)?;
        self.image()?;
        explain(&caller, request.get_ref()).map(Response::new)
    }

    async fn describe_users(
        &self,
        request: Request<DescribeUsersRequest>,
    ) -> Result<Response<DescribeUsersResponse>, Status> {
        admit(&request, Operation::Describe)?;
        Ok(Response::new(DescribeUsersResponse {
            users: describe_users(&*self.image()?, request.into_inner().names),
        }))
    }

    async fn alter_users(
        &self,
        request: Request<AlterUsersRequest>,
    ) -> Result<Response<AlterUsersResponse>, Status> {
        decide!(self, request, alter_users, Alter)
    }

    async fn describe_quotas(
        &self,
        request: Request<DescribeQuotasRequest>,
    ) -> Result<Response<DescribeQuotasResponse>, Status> {
        admit(&request, Operation::DescribeConfigs)?;
        let image = self.image()?;
        let quotas = image.quotas().map(|(entity, key, value)| quota_to_proto(entity, key, Some(value)));
        Ok(Response::new(DescribeQuotasResponse { quotas: quotas.collect() }))
    }

    async fn alter_quotas(
        &self,
        request: Request<AlterQuotasRequest>,
    ) -> Result<Response<AlterQuotasResponse>, Status> {
        decide!(self, request, alter_quotas, AlterConfigs)
    }
}

fn explain(caller: &Caller, request: &CheckAccessRequest) -> Result<CheckAccessResponse, Status> {
    let principal: Principal = request.principal.parse().map_err(invalid)?;
    let host = match &*request.host {
        "" => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        host => host.parse().map_err(|_| invalid(format!("'{host}' is not an IP address")))?,
    };
    let operation = operation_from_proto(request.operation).map_err(invalid)?;
    if operation == Operation::All {
        return Err(invalid("the operation All cannot be checked: name a single operation"));
    }
    let name = &*request.name;
    let resource = match resource_from_proto(request.resource).map_err(invalid)? {
        ResourceType::Cluster if name.is_empty() || name == acl::CLUSTER => Resource::Cluster,
        ResourceType::Cluster => {
            return Err(invalid(format!("the cluster's only name is {}", acl::CLUSTER)));
        }
        _ if name.is_empty() => return Err(invalid("the resource has no name")),
        ResourceType::Topic => Resource::Topic(name),
        ResourceType::Group => Resource::Group(name),
        ResourceType::TransactionalId => Resource::TransactionalId(name),
        ResourceType::User => Resource::User(name),
        ResourceType::DelegationToken => return Err(invalid("there are no delegation tokens")),
    };
    let explained = caller.access.explain(&principal, host, operation, &resource);
    Ok(CheckAccessResponse {
        allowed: explained.allowed,
        reason: explained.reason,
        acl: explained.acl.as_ref().map(acl_to_proto),
        caller: String::new(),
    })
}
