//! Authorises requests to a controller. Every method of every service calls this first.

use tonic::{Request, Status};
use vltava_access::grpc::{ON_BEHALF, caller_of, original_caller};
use vltava_access::{Caller, Resource, authorise, may};

pub(crate) use vltava_access::Operation;

use super::changes::Change;
use super::refused;

/// Admits a request if its sender may perform the operation on the cluster, and returns the original caller.
///
/// A broker that forwards a client's request has authorised it already, possibly by ACLs on a topic only. It
/// is trusted if it has the ClusterAction permission. Requests between nodes are always attributed to their
/// sender.
///
/// # Errors
/// CLUSTER_AUTHORIZATION_FAILED.
pub(crate) fn admit<T>(request: &Request<T>, operation: Operation) -> Result<Caller, Status> {
    let is_forwarded = request.metadata().contains_key(ON_BEHALF);
    let admitted = if is_forwarded && operation != Operation::ClusterAction {
        original_caller(request)
    } else {
        let caller = caller_of(request);
        authorise(&caller, operation, &Resource::Cluster).map(|()| caller)
    };
    admitted.map_err(|refusal| refused(&refusal))
}

pub(crate) fn may_see(sender: &Caller, resource: Resource<'_>) -> bool {
    may_read(sender, Operation::Describe, resource)
}

pub(crate) fn may_see_configs(sender: &Caller, resource: Resource<'_>) -> bool {
    may_read(sender, Operation::DescribeConfigs, resource)
}

/// Nodes have all metadata and filter it for their own callers, and an administrator can grant itself anything.
fn may_read(sender: &Caller, operation: Operation, resource: Resource<'_>) -> bool {
    may(sender, operation, &resource)
        || [Operation::ClusterAction, Operation::Alter]
            .into_iter()
            .any(|it| may(sender, it, &Resource::Cluster))
}

/// Writes the caller's changes to the audit log: the broker that forwarded the request has only logged that
/// it was allowed.
pub(crate) fn log_changes(caller: &Caller, request: &'static str, changes: &[Change]) {
    for Change { resource, change } in changes {
        caller.log_change(request, resource, change);
    }
}
