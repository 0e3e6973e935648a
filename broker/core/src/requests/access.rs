//! Access control lists, users and quotas in types of the model. Descriptions come from this broker's
//! metadata; changes go through [`admin`] to the active controller.

use std::net::IpAddr;
use std::sync::Arc;

use vltava_access::ExplainedDecision;
use vltava_metadata::Image;
use vltava_metadata::access::{
    acl_from_proto, acl_to_proto, credential_to_proto, filter_to_proto, quota_to_proto,
};
use vltava_model::access::{Acl, AclFilter, QuotaEntity, QuotaKey, ScramCredential, ScramMechanism};
use vltava_model::{ErrorCode, Refusal};
use vltava_proto::v1;
use vltava_security::principal::Principal;

use super::{Caller, Operation, Resource, admin, authorise};
use crate::state::BrokerState;

/// How stale the metadata for a description may be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Freshness {
    /// A recent change must not be missing. Fails without a controller: gRPC clients wait for one.
    Current,
    /// Whatever this broker has, as in Kafka, whose clients would give up otherwise.
    Known,
}

fn metadata(state: &BrokerState, freshness: Freshness) -> Result<Arc<Image>, Refusal> {
    let image = state.image();
    match freshness {
        Freshness::Current => state.check_current(&image)?,
        Freshness::Known => state.check_metadata(&image)?,
    }
    Ok(image)
}

/// The entries that match a filter, in order.
///
/// # Errors
/// When the caller is not authorised, or the metadata is unavailable; `SECURITY_DISABLED` without an
/// authorizer.
pub fn describe_acls(
    state: &BrokerState,
    caller: &Caller,
    filter: &AclFilter,
    freshness: Freshness,
) -> Result<Vec<Acl>, Refusal> {
    authorise(caller, Operation::Describe, &Resource::Cluster)?;
    admin::check_enabled(state)?;
    Ok(metadata(state, freshness)?.access().acls().filter(|acl| filter.matches(acl)).cloned().collect())
}

/// Adds entries: one result for each, in order.
///
/// # Errors
/// When none was added, or the outcome is unknown; `SECURITY_DISABLED` without an authorizer.
pub async fn create_acls(
    state: &BrokerState,
    caller: &Caller,
    acls: Vec<Acl>,
) -> Result<Vec<Result<(), Refusal>>, Refusal> {
    let request = v1::CreateAclsRequest { acls: acls.iter().map(acl_to_proto).collect() };
    let created = admin::create_acls(state, caller, request).await?;
    Ok(created.results.into_iter().map(|result| outcome(result.error)).collect())
}

/// Deletes the entries that match each filter: one result for each filter, in order, with the deleted
/// entries.
///
/// # Errors
/// When none was deleted, or the outcome is unknown; `SECURITY_DISABLED` without an authorizer.
pub async fn delete_acls(
    state: &BrokerState,
    caller: &Caller,
    filters: Vec<AclFilter>,
) -> Result<Vec<Result<Vec<Acl>, Refusal>>, Refusal> {
    let filters = filters.iter().map(filter_to_proto).collect();
    let request = v1::DeleteAclsRequest { filters, validate_only: false };
    let deleted = admin::delete_acls(state, caller, request).await?;
    Ok(deleted.results.into_iter().map(deleted_acls).collect())
}

fn deleted_acls(result: v1::AclResult) -> Result<Vec<Acl>, Refusal> {
    outcome(result.error)?;
    let acls = result.deleted.iter().map(acl_from_proto).collect::<Result<_, _>>();
    acls.map_err(|fault| Refusal::new(ErrorCode::UnknownServerError, fault.to_string()))
}

/// Whether a principal may perform an operation, and which rule decides it. The caller needs `Describe` on
/// the cluster.
pub fn explain(
    state: &BrokerState,
    caller: &Caller,
    (principal, host): (&Principal, IpAddr),
    operation: Operation,
    resource: &Resource<'_>,
) -> Result<ExplainedDecision, Refusal> {
    authorise(caller, Operation::Describe, &Resource::Cluster)?;
    Ok(state.access().explain(principal, host, operation, resource))
}

/// SCRAM users by name, with their mechanisms and iteration counts. `None` requests all; unknown names are
/// omitted.
///
/// # Errors
/// When the caller is not authorised, or the metadata is unavailable.
pub fn describe_users(
    state: &BrokerState,
    caller: &Caller,
    names: Vec<String>,
    freshness: Freshness,
) -> Result<Vec<v1::User>, Refusal> {
    authorise(caller, Operation::Describe, &Resource::Cluster)?;
    Ok(vltava_metadata::access::describe_users(metadata(state, freshness)?.access(), names))
}

/// Sets and deletes passwords: one result for each change, with the user's name, in order and deletions last.
///
/// # Errors
/// When nothing was changed, or the outcome is unknown.
pub async fn alter_users(
    state: &BrokerState,
    caller: &Caller,
    set: Vec<(String, ScramCredential)>,
    delete: Vec<(String, ScramMechanism)>,
) -> Result<Vec<(String, Result<(), Refusal>)>, Refusal> {
    let request = v1::AlterUsersRequest {
        set: set.iter().map(|(name, credential)| credential_to_proto(name, credential)).collect(),
        delete: delete.into_iter().map(removed_credential).collect(),
        finish_rotation: Vec::new(),
    };
    let altered = admin::alter_users(state, caller, request).await?;
    Ok(altered.results.into_iter().map(|result| (result.name, outcome(result.error))).collect())
}

fn removed_credential((name, mechanism): (String, ScramMechanism)) -> v1::ScramRemovedRecord {
    v1::ScramRemovedRecord { name, mechanism: mechanism.number().into() }
}

/// All quotas, in order.
///
/// # Errors
/// When the caller is not authorised, or the metadata is unavailable.
pub fn describe_quotas(
    state: &BrokerState,
    caller: &Caller,
    freshness: Freshness,
) -> Result<Vec<(QuotaEntity, QuotaKey, f64)>, Refusal> {
    authorise(caller, Operation::DescribeConfigs, &Resource::Cluster)?;
    let image = metadata(state, freshness)?;
    Ok(image.access().quotas().map(|(entity, key, value)| (entity.clone(), key, value)).collect())
}

/// Sets quotas, and removes those without a value; all or nothing.
///
/// # Errors
/// When nothing was changed, or the outcome is unknown.
pub async fn alter_quotas(
    state: &BrokerState,
    caller: &Caller,
    quotas: Vec<(QuotaEntity, QuotaKey, Option<f64>)>,
    validate_only: bool,
) -> Result<(), Refusal> {
    let quotas = quotas.iter().map(|(entity, key, value)| quota_to_proto(entity, *key, *value)).collect();
    admin::alter_quotas(state, caller, v1::AlterQuotasRequest { quotas, validate_only }).await.map(drop)
}

fn outcome(error: Option<v1::ErrorDetail>) -> Result<(), Refusal> {
    error.map_or(Ok(()), |error| Err(error.into()))
}

#[cfg(test)]
mod tests {
    use vltava_storage::MemoryStorage;

    use super::*;
    use crate::testing;

    #[tokio::test]
    async fn known_metadata_is_described_without_a_controller() {
        let state = testing::state(&MemoryStorage::new());
        let node = Caller::node();
        let users = |freshness| {
            let users = describe_users(&state, &node, Vec::new(), freshness);
            users.map(|users| users.len()).map_err(|refusal| refusal.code)
        };
        let unavailable = Err(ErrorCode::BrokerNotAvailable);
        assert_eq!(users(Freshness::Known), unavailable, "nothing is known yet");
        state.image.store(Arc::new(testing::registered(None)));
        assert_eq!([users(Freshness::Known), users(Freshness::Current)], [Ok(0), unavailable]);
    }
}
