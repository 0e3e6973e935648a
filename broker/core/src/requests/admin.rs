//! Forwards requests to the active controller, and responds once this broker's metadata includes the change,
//! so that clients read their own writes.

use std::collections::HashMap;
use std::time::Duration;

use futures_util::future::BoxFuture;
use vltava_model::configs::table::{DELIVER_TO, maps_principals};
use vltava_model::{ErrorCode, MetadataOffset, Refusal, TopicId};
use vltava_proto::status;
use vltava_proto::v1::{self, ConfigResource};
use vltava_transport::client_log;

use super::item_results::{merge_in_order, remove_refused};
use super::visibility::is_administrator;
use super::{Caller, Operation, Resource, TopicRef, authorise, may, target};
use crate::configs::{self, check_allowed, check_changeable, check_store};
use crate::controller_client::controller_channel;
use crate::quorum::survey;
use crate::retry::Retry;
use crate::state::BrokerState;

/// How long a response waits for this broker's metadata.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);

/// How long topic creation is retried while its outcome is unknown, as after a change of the active
/// controller.
const CREATE_RETRY_TIMEOUT: Duration = Duration::from_secs(20);

async fn wait_for_catch_up(state: &BrokerState, caller: &Caller, offset: u64) {
    let reached = state.wait_for_metadata(MetadataOffset::new(offset));
    if tokio::time::timeout(CATCH_UP_TIMEOUT, reached).await.is_err()
        && let Some(left_out) = client_log::admit(caller.host)
    {
        tracing::warn!(
            offset,
            "responding to an admin request before this broker's metadata includes the change: it is \
             committed, but this broker lags. Check its connection to the controllers{left_out}"
        );
    }
}

/// Fails with `SECURITY_DISABLED` if there is no authorizer to use access control lists.
pub fn check_enabled(state: &BrokerState) -> Result<(), Refusal> {
    if state.access().is_enabled() {
        return Ok(());
    }
    let message = "there is no authorizer: set authorizer.class.name=StandardAuthorizer on all nodes";
    Err(Refusal::new(ErrorCode::SecurityDisabled, message))
}

/// Forwards a request to the active controller, which does not check the caller's permissions again:
/// authorise it first.
macro_rules! forward {
    ($state:ident, $caller:ident, $request:ident, $service:ident::$method:ident) => {
        $state
            .controller
            .forward($caller, &$request, |controller, request| async move {
                controller_channel::$service(controller).$method(request).await
            })
            .await
    };
}

/// Forwards a request, then waits until this broker has applied the change.
macro_rules! forward_and_wait {
    ($state:ident, $caller:ident, $request:ident, $service:ident::$method:ident) => {{
        let result = forward!($state, $caller, $request, $service::$method);
        if let Ok(response) = &result {
            wait_for_catch_up($state, $caller, response.metadata_offset).await;
        }
        result
    }};
}

/// Creates topics; each succeeds or fails independently.
///
/// # Errors
/// When none was created.
pub fn create_topics<'a>(
    state: &'a BrokerState,
    caller: &'a Caller,
    mut request: v1::CreateTopicsRequest,
) -> BoxFuture<'a, Result<v1::CreateTopicsResponse, Refusal>> {
    Box::pin(async move {
        let refused = remove_refused(&mut request.topics, |topic| {
            let refusal = authorise_create(caller, &topic.name)
                .and_then(|()| authorise_target(caller, &topic.configs))
                .and_then(|()| check_store(&state.options, &topic.configs))
                .err()?;
            let name = topic.name.clone();
            Some(v1::CreatedTopic { name, error: Some(refusal.into()), ..v1::CreatedTopic::default() })
        });
        if request.topics.is_empty() && !refused.is_empty() {
            let metadata_offset = state.image().offset().get();
            return Ok(v1::CreateTopicsResponse {
                topics: merge_in_order(refused, Vec::new()),
                metadata_offset,
            });
        }
        request.topic_ids = request.topics.iter().map(random_topic_id).collect();
        let mut retry = Retry::within(CREATE_RETRY_TIMEOUT);
        loop {
            let created: Result<_, Refusal> = forward_and_wait!(state, caller, request, admin::create_topics);
            match created {
                // The topic ids tell the controller whether this same request created them.
                Err(refusal) => {
                    if refusal.code != ErrorCode::RequestTimedOut || !retry.pause().await {
                        return Err(refusal);
                    }
                    tracing::info!(%refusal, "retrying a CreateTopics request that timed out");
                }
                Ok(v1::CreateTopicsResponse { topics, metadata_offset }) => {
                    return Ok(v1::CreateTopicsResponse {
                        topics: merge_in_order(refused, topics),
                        metadata_offset,
                    });
                }
            }
        }
    })
}

fn random_topic_id(_: &v1::NewTopic) -> bytes::Bytes {
    TopicId::new(rand::random()).to_wire()
}

/// `Create` on the cluster allows any topic name.
pub fn authorise_create(caller: &Caller, name: &str) -> Result<(), Refusal> {
    let all = may(caller, Operation::Create, &Resource::Cluster);
    authorise(caller, Operation::Create, &if all { Resource::Cluster } else { Resource::Topic(name) })
}

/// Whoever sets `deliver.to` has records written to that topic.
fn authorise_target(caller: &Caller, configs: &HashMap<String, String>) -> Result<(), Refusal> {
    let target = configs.get(DELIVER_TO.name()).map(|name| name.trim()).filter(|name| !name.is_empty());
    let authorised =
        target.map_or(Ok(()), |name| authorise(caller, Operation::Write, &Resource::Topic(name)));
    authorised.map_err(|refusal| Refusal {
        message: format!("{}, which deliver.to needs", refusal.message),
        ..refusal
    })
}

/// Creates an internal topic if it does not exist.
pub async fn create_internal_topic(
    state: &BrokerState,
    request: v1::CreateInternalTopicRequest,
) -> Result<(), Refusal> {
    let created = async { state.controller.controller().await?.create_internal_topic(request).await };
    let created = created.await.map_err(|status| status::refusal_of(&status))?.into_inner();
    wait_for_catch_up(state, &Caller::node(), created.metadata_offset).await;
    Ok(())
}

/// Deletes topics; each succeeds or fails independently.
///
/// # Errors
/// When none was deleted.
pub async fn delete_topics(
    state: &BrokerState,
    caller: &Caller,
    mut request: v1::DeleteTopicsRequest,
) -> Result<v1::DeleteTopicsResponse, Refusal> {
    if !state.options.can_delete_topics {
        return Err(Refusal::deletion_disabled());
    }
    let mut refused = remove_refused(&mut request.names, |name| {
        let refusal = authorise(caller, Operation::Delete, &Resource::Topic(name)).err()?;
        let is_missing = state.image().topic_named(name).is_none()
            && may(caller, Operation::Describe, &Resource::Topic(name));
        Some(failed_topic(name, if is_missing { Refusal::unknown_topic(name) } else { refusal }))
    });
    let mut image = state.image();
    let mut ids = request.topic_ids.iter().filter_map(|id| TopicId::from_slice(id));
    if ids.any(|id| image.topic(id).is_none()) {
        // Only a known topic can be authorised, and the client may have learned of it from another broker.
        state.read_index.catch_up().await;
        image = state.image();
    }
    refused.extend(remove_refused(&mut request.topic_ids, |id| {
        let id = TopicId::from_slice(id).map(TopicRef::with_id);
        let id = id.ok_or_else(|| Refusal::new(ErrorCode::InvalidRequest, "a topic id must be 16 bytes"));
        let found = id.and_then(|id| target::topic(state, &image, caller, Operation::Delete, id));
        Some(failed_topic("", found.err()?))
    }));
    if request.names.is_empty() && request.topic_ids.is_empty() && !refused.is_empty() {
        let metadata_offset = image.offset().get();
        return Ok(v1::DeleteTopicsResponse { topics: merge_in_order(refused, Vec::new()), metadata_offset });
    }
    request.time_ms = state.clock.certain_ms().ok();
    let deleted: Result<_, Refusal> = forward_and_wait!(state, caller, request, admin::delete_topics);
    let v1::DeleteTopicsResponse { topics, metadata_offset } = deleted?;
    Ok(v1::DeleteTopicsResponse { topics: merge_in_order(refused, topics), metadata_offset })
}

fn failed_topic(name: &str, refusal: Refusal) -> v1::TopicResult {
    v1::TopicResult { name: name.to_owned(), error: Some(refusal.into()), restorable_ms: None }
}

/// Lists the deleted topics that the caller may describe, the most recently deleted first.
///
/// # Errors
/// When this broker's metadata are not current.
pub async fn list_deleted_topics(
    state: &BrokerState,
    caller: &Caller,
    _: v1::ListDeletedTopicsRequest,
) -> Result<v1::ListDeletedTopicsResponse, Refusal> {
    // Whoever has just deleted a topic through another broker must not be told that it is gone for good.
    state.read_index.catch_up_once().await;
    let image = state.image();
    state.check_current(&image)?;
    let retention_ms = configs::cluster(&image, &state.options).deleted_topic_retention_ms;
    let now_ms = state.clock.certain_ms().ok();
    let deleted = image.deleted_topics_oldest_first().into_iter().rev();
    let visible =
        deleted.filter(|(topic, _)| may(caller, Operation::Describe, &Resource::Topic(&topic.name)));
    let topics = visible.map(|(topic, deletion)| v1::DeletedTopic {
        name: topic.name.to_string(),
        topic_id: topic.id.to_wire(),
        partition_count: topic.partition_count(),
        replication_factor: topic.replication_factor(),
        deleted_at_ms: deletion.time_ms,
        time_left_ms: deletion.time_left_ms(retention_ms, now_ms),
        is_name_taken: image.topic_named(&topic.name).is_some(),
        leaderless_partitions: topic.leaderless_count(),
    });
    Ok(v1::ListDeletedTopicsResponse { topics: topics.collect() })
}

/// Restores a deleted topic.
///
/// # Errors
/// When it was not restored, or the outcome is unknown.
pub async fn undelete_topic(
    state: &BrokerState,
    caller: &Caller,
    request: v1::UndeleteTopicRequest,
) -> Result<v1::UndeleteTopicResponse, Refusal> {
    let old = Resource::Topic(&request.name);
    authorise(caller, Operation::Delete, &old)?;
    if !request.new_name.is_empty() && request.new_name != request.name {
        // Under the new name other ACLs apply, which may let the caller read the records.
        authorise(caller, Operation::Read, &old)?;
        authorise_create(caller, &request.new_name)?;
    }
    forward_and_wait!(state, caller, request, admin::undelete_topic)
}

/// Removes deleted topics for good.
///
/// # Errors
/// When none was removed, or the outcome is unknown.
pub async fn purge_topic(
    state: &BrokerState,
    caller: &Caller,
    request: v1::PurgeTopicRequest,
) -> Result<v1::PurgeTopicResponse, Refusal> {
    authorise(caller, Operation::Delete, &Resource::Topic(&request.name))?;
    forward_and_wait!(state, caller, request, admin::purge_topic)
}

/// Raises a topic's number of partitions.
///
/// # Errors
/// When nothing was changed.
pub async fn create_partitions(
    state: &BrokerState,
    caller: &Caller,
    request: v1::CreatePartitionsRequest,
) -> Result<v1::CreatePartitionsResponse, Refusal> {
    authorise(caller, Operation::Alter, &Resource::Topic(&request.topic))?;
    forward_and_wait!(state, caller, request, admin::create_partitions)
}

/// Moves leaderships.
///
/// # Errors
/// When nothing was changed.
pub async fn elect_leaders(
    state: &BrokerState,
    caller: &Caller,
    request: v1::ElectLeadersRequest,
) -> Result<v1::ElectLeadersResponse, Refusal> {
    authorise(caller, Operation::Alter, &Resource::Cluster)?;
    forward_and_wait!(state, caller, request, admin::elect_leaders)
}

/// Starts or cancels reassignments; each succeeds or fails independently. They have only begun when this
/// returns.
///
/// # Errors
/// When nothing was changed.
pub async fn reassign_partitions(
    state: &BrokerState,
    caller: &Caller,
    request: v1::ReassignPartitionsRequest,
) -> Result<v1::ReassignPartitionsResponse, Refusal> {
    authorise(caller, Operation::Alter, &Resource::Cluster)?;
    forward_and_wait!(state, caller, request, admin::reassign_partitions)
}

/// Shows which partitions are being reassigned, and what they wait for.
///
/// # Errors
/// When no controller responds.
pub async fn list_reassignments(
    state: &BrokerState,
    caller: &Caller,
    request: v1::ListReassignmentsRequest,
) -> Result<v1::ListReassignmentsResponse, Refusal> {
    authorise(caller, Operation::Describe, &Resource::Cluster)?;
    let mut response: v1::ListReassignmentsResponse =
        forward!(state, caller, request, admin::list_reassignments)?;
    if !is_administrator(caller) {
        response.reassignments.retain(|it| {
            it.partition
                .as_ref()
                .is_some_and(|at| may(caller, Operation::Describe, &Resource::Topic(&at.topic)))
        });
    }
    Ok(response)
}

/// Shows the automatic repairs. The controller leaves out the names that the caller may not describe.
///
/// # Errors
/// When no controller responds.
pub async fn describe_healing(
    state: &BrokerState,
    caller: &Caller,
    request: v1::DescribeHealingRequest,
) -> Result<v1::DescribeHealingResponse, Refusal> {
    authorise(caller, Operation::Describe, &Resource::Cluster)?;
    forward!(state, caller, request, admin::describe_healing)
}

/// Starts the repairs that wait for a delay or an approval.
///
/// # Errors
/// When nothing was changed, or the outcome is unknown.
pub async fn approve_healing(
    state: &BrokerState,
    caller: &Caller,
    request: v1::ApproveHealingRequest,
) -> Result<v1::ApproveHealingResponse, Refusal> {
    authorise(caller, Operation::Alter, &Resource::Cluster)?;
    forward_and_wait!(state, caller, request, admin::approve_healing)
}

/// Sets and clears configs of one resource; all or nothing.
///
/// # Errors
/// When nothing was changed.
pub async fn alter_configs(
    state: &BrokerState,
    caller: &Caller,
    request: v1::AlterConfigsRequest,
) -> Result<v1::AlterConfigsResponse, Refusal> {
    let resource = match &request.target {
        Some(target) if target.resource == i32::from(ConfigResource::Topic) => Resource::Topic(&target.name),
        Some(target) if target.resource == i32::from(ConfigResource::Group) => Resource::Group(&target.name),
        Some(_) | None => Resource::Cluster,
    };
    authorise(caller, Operation::AlterConfigs, &resource)?;
    match resource {
        Resource::Cluster => {
            let names = request.set.keys().chain(&request.clear);
            if names.clone().any(|name| maps_principals(name)) {
                authorise(caller, Operation::Alter, &resource)?;
            }
            check_changeable(names)?;
        }
        Resource::Group(_) => check_allowed(&state.options, &request.set)?,
        Resource::Topic(_) => {
            authorise_target(caller, &request.set)?;
            check_store(&state.options, &request.set)?;
        }
        Resource::TransactionalId(_) | Resource::User(_) => {}
    }
    forward_and_wait!(state, caller, request, admin::alter_configs)
}

/// Unregisters a broker that has left permanently.
///
/// # Errors
/// When nothing was changed.
pub async fn unregister_broker(
    state: &BrokerState,
    caller: &Caller,
    request: v1::UnregisterBrokerRequest,
) -> Result<v1::UnregisterBrokerResponse, Refusal> {
    authorise(caller, Operation::Alter, &Resource::Cluster)?;
    forward_and_wait!(state, caller, request, admin::unregister_broker)
}

/// Shows the controller quorum, also while it has no leader.
///
/// # Errors
/// When no controller responds.
pub async fn describe_quorum(
    state: &BrokerState,
    caller: &Caller,
    _: v1::DescribeQuorumRequest,
) -> Result<v1::DescribeQuorumResponse, Refusal> {
    authorise(caller, Operation::Describe, &Resource::Cluster)?;
    survey::describe(state).await
}

/// Makes a running controller a voter.
///
/// # Errors
/// When nothing was changed, or the outcome is unknown.
pub async fn add_voter(
    state: &BrokerState,
    caller: &Caller,
    request: v1::AddVoterRequest,
) -> Result<v1::AddVoterResponse, Refusal> {
    authorise(caller, Operation::Alter, &Resource::Cluster)?;
    forward!(state, caller, request, admin::add_voter)
}

/// Raises the cluster's feature level, or checks which nodes support it.
///
/// # Errors
/// When nothing was changed, or the outcome is unknown.
pub async fn finalize_upgrade(
    state: &BrokerState,
    caller: &Caller,
    request: v1::FinalizeUpgradeRequest,
) -> Result<v1::FinalizeUpgradeResponse, Refusal> {
    authorise(caller, Operation::Alter, &Resource::Cluster)?;
    forward_and_wait!(state, caller, request, admin::finalize_upgrade)
}

/// Demotes a voter.
///
/// # Errors
/// When nothing was changed, or the outcome is unknown.
pub async fn remove_voter(
    state: &BrokerState,
    caller: &Caller,
    request: v1::RemoveVoterRequest,
) -> Result<v1::RemoveVoterResponse, Refusal> {
    authorise(caller, Operation::Alter, &Resource::Cluster)?;
    forward!(state, caller, request, admin::remove_voter)
}

/// Adds entries to access control lists; each succeeds or fails independently.
///
/// # Errors
/// When none was added, or the outcome is unknown; `SECURITY_DISABLED` without an authorizer.
pub async fn create_acls(
    state: &BrokerState,
    caller: &Caller,
    request: v1::CreateAclsRequest,
) -> Result<v1::CreateAclsResponse, Refusal> {
    authorise(caller, Operation::Alter, &Resource::Cluster)?;
    check_enabled(state)?;
    forward_and_wait!(state, caller, request, access::create_acls)
}

/// Deletes the entries that match the filters.
///
/// # Errors
/// When none was deleted, or the outcome is unknown; `SECURITY_DISABLED` without an authorizer.
pub async fn delete_acls(
    state: &BrokerState,
    caller: &Caller,
    request: v1::DeleteAclsRequest,
) -> Result<v1::DeleteAclsResponse, Refusal> {
    authorise(caller, Operation::Alter, &Resource::Cluster)?;
    check_enabled(state)?;
    forward_and_wait!(state, caller, request, access::delete_acls)
}

/// Sets and deletes passwords; each change succeeds or fails independently.
///
/// # Errors
/// When nothing was changed, or the outcome is unknown.
pub async fn alter_users(
    state: &BrokerState,
    caller: &Caller,
    request: v1::AlterUsersRequest,
) -> Result<v1::AlterUsersResponse, Refusal> {
    authorise(caller, Operation::Alter, &Resource::Cluster)?;
    forward_and_wait!(state, caller, request, access::alter_users)
}

/// Sets and removes quotas; all or nothing.
///
/// # Errors
/// When nothing was changed, or the outcome is unknown.
pub async fn alter_quotas(
    state: &BrokerState,
    caller: &Caller,
    request: v1::AlterQuotasRequest,
) -> Result<v1::AlterQuotasResponse, Refusal> {
    authorise(caller, Operation::AlterConfigs, &Resource::Cluster)?;
    forward_and_wait!(state, caller, request, access::alter_quotas)
}
