//! Consumer groups: finding the coordinator, and requests to locally coordinated groups.
//!
//! # A member that runs in a stream of this broker
//! It uses the consumer protocol (KIP-848), and shares its group with Kafka's clients of both protocols:
//! 1. It chooses a random id, and joins by [`consumer_heartbeat`] with [`MemberStatus::Joining`]. The response
//!    has its epoch and its partitions.
//! 2. Then it sends [`MemberStatus::Member`] with that epoch after the interval in each response, and *at once*
//!    when [`wait_for_assignment_change`] returns. So a rebalance takes only as long as the members need to revoke partitions,
//!    not a heartbeat interval. Each heartbeat lists its partitions in `owned`.
//! 3. A response with an assignment lists all partitions that it may own. It stops reading the others,
//!    commits their offsets, and at once sends a heartbeat without them, since other members wait for that.
//!    It reads new partitions from the committed offset.
//! 4. Commits carry the member's id, and its epoch as the generation.
//! 5. `UNKNOWN_MEMBER_ID` and `FENCED_MEMBER_EPOCH` mean that other members own its partitions by now: it
//!    drops them without a commit and rejoins. `NOT_COORDINATOR` means that another broker has the group: it
//!    continues there with the same id and epoch, and loses nothing.
//! 6. It leaves with [`MemberStatus::Leaving`], after its last commit.

use tokio::sync::oneshot;
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise, may};
use vltava_broker_core::state::BrokerState;
#[cfg(doc)]
use vltava_coordinator::MemberStatus;
use vltava_coordinator::{
    Client, ConsumerHeartbeat, ConsumerHeartbeatResult, GroupId, Heartbeat, Join, JoinError, JoinResult,
    MemberId, Reply, Sync, SyncResult,
};
use vltava_metadata::Image;
use vltava_model::{ErrorCode, NodeId, PartitionIndex, Refusal};
use vltava_transport::client_log;

use super::GroupCoordinators;
use super::job::{Job, Turn};
use super::topic::OFFSETS;

/// The longest id that Kafka's records of groups can hold, in bytes.
const ID_MAX: usize = i16::MAX as usize;

/// Describes a caller for groups, with its address in Kafka's format.
pub fn client(caller: &Caller) -> Client {
    let host = if caller.host.is_unspecified() { String::new() } else { format!("/{}", caller.host) };
    let id = caller.client_id.clone().unwrap_or_default();
    Client { id, host: host.into(), connection: caller.connection }
}

/// The broker that coordinates a group. The first call creates `__consumer_offsets`.
///
/// # Errors
/// When there is no coordinator now, or the caller is not authorised.
pub async fn coordinator(state: &BrokerState, caller: &Caller, group: &GroupId) -> Result<NodeId, Refusal> {
    authorise(caller, Operation::Describe, &Resource::Group(group.as_str()))?;
    OFFSETS.ensure(state).await.map_err(|refusal| coordinator_unavailable(caller, refusal))?;
    let image = state.image();
    known_coordinator(&image, group).ok_or_else(|| {
        Refusal::new(ErrorCode::CoordinatorNotAvailable, format!("no broker coordinates group '{group}' now"))
    })
}

/// The broker that coordinates a group, according to this image.
pub fn known_coordinator(image: &Image, group: &GroupId) -> Option<NodeId> {
    OFFSETS.coordinator(image, group.as_str())
}

/// Clients retry the coordinator lookup only on this code. The message has the cause.
fn coordinator_unavailable(caller: &Caller, refusal: Refusal) -> Refusal {
    if let Some(left_out) = client_log::admit(caller.host) {
        tracing::warn!(
            %refusal,
            "the group coordinator is not available: clients retry. If this persists, fix the logged \
             cause{left_out}"
        );
    }
    Refusal { code: ErrorCode::CoordinatorNotAvailable, ..refusal }
}

/// A request, and the receiver of its response.
pub type JobWithReceiver<T> = (Job, oneshot::Receiver<Result<T, ErrorCode>>);

/// Authorises the caller, and returns the queue of a locally coordinated group.
pub fn queue(
    groups: &GroupCoordinators,
    caller: &Caller,
    operation: Operation,
    group: &GroupId,
) -> Result<tokio::sync::mpsc::Sender<Job>, Refusal> {
    if group.as_str().is_empty() {
        return Err(Refusal::new(ErrorCode::InvalidGroupId, "the group id must not be empty"));
    }
    queue_of_any(groups, caller, operation, group)
}

fn queue_of_any(
    groups: &GroupCoordinators,
    caller: &Caller,
    operation: Operation,
    group: &GroupId,
) -> Result<tokio::sync::mpsc::Sender<Job>, Refusal> {
    let state = &groups.state;
    if group.as_str().len() > ID_MAX {
        let message = format!("a group id can have at most {ID_MAX} bytes, not {}", group.as_str().len());
        return Err(Refusal::new(ErrorCode::InvalidGroupId, message));
    }
    authorise(caller, operation, &Resource::Group(group.as_str()))?;
    let partition = OFFSETS.partition(&state.image(), group.as_str());
    let queue = partition.and_then(|partition| groups.hosts.of(partition.partition));
    queue.ok_or_else(|| not_coordinator(state, group))
}

pub fn not_coordinator(state: &BrokerState, group: &GroupId) -> Refusal {
    let coordinator = known_coordinator(&state.image(), group);
    if coordinator == Some(state.node_id) {
        // It has just been elected, or is about to learn that it has lost leadership.
        let message = format!("node {} is about to load group '{group}'", state.node_id);
        return Refusal::new(ErrorCode::CoordinatorLoadInProgress, message);
    }
    let message = format!("node {} does not coordinate group '{group}'", state.node_id);
    Refusal::new(ErrorCode::NotCoordinator, message).with_leader(coordinator)
}

pub async fn send<T>(
    groups: &GroupCoordinators,
    queue: tokio::sync::mpsc::Sender<Job>,
    group: &GroupId,
    (job, response): JobWithReceiver<T>,
) -> Result<T, Refusal> {
    let state = &groups.state;
    let is_queued = queue.send(job).await.is_ok();
    // A coordinator stops when its queue is closed. A response may take minutes, and must not keep the queue
    // open meanwhile.
    drop(queue);
    if !is_queued {
        return Err(not_coordinator(state, group));
    }
    // A coordinator that stops fails all pending requests; one that is dropped with the broker sends nothing.
    let result = response.await.unwrap_or(Err(ErrorCode::NotCoordinator));
    // The error names no other coordinator: this tells administrators that the request may have started.
    result.map_err(|code| match code {
        ErrorCode::NotCoordinator => {
            Refusal::new(code, format!("node {} no longer coordinates group '{group}'", state.node_id))
        }
        code => Refusal::new(code, format!("the coordinator of group '{group}' can't answer now")),
    })
}

/// Runs `action` on a locally coordinated group. The response comes once all records that it depends on are
/// durable. Fails when the group is coordinated elsewhere or unavailable.
pub async fn ask<T: Send + 'static>(
    groups: &GroupCoordinators,
    caller: &Caller,
    operation: Operation,
    group: &GroupId,
    action: impl FnOnce(&mut Turn<'_>) -> T + Send + 'static,
) -> Result<T, Refusal> {
    let queue = queue(groups, caller, operation, group)?;
    send(groups, queue, group, Job::new(action)).await
}

/// Like [`ask`], but allows the empty group id: Kafka's consumers may store offsets under it. That group
/// never has members.
pub async fn ask_any<T: Send + 'static>(
    groups: &GroupCoordinators,
    caller: &Caller,
    operation: Operation,
    group: &GroupId,
    action: impl FnOnce(&mut Turn<'_>) -> T + Send + 'static,
) -> Result<T, Refusal> {
    let queue = queue_of_any(groups, caller, operation, group)?;
    send(groups, queue, group, Job::new(action)).await
}

/// Joins a group; the response comes when all members have joined. Fails like [`ask`].
pub async fn join(
    groups: &GroupCoordinators,
    caller: &Caller,
    group: &GroupId,
    join: Join,
) -> Result<Result<JoinResult, JoinError>, Refusal> {
    let queue = queue(groups, caller, Operation::Read, group)?;
    let id = group.clone();
    let job = Job::deferred(move |turn, reply| {
        let token = turn.waiting.add(reply);
        turn.groups.join(&mut turn.context, token, &id, join, turn.output);
    });
    match send(groups, queue, group, job).await? {
        Reply::Join(joined) => Ok(joined),
        Reply::Sync(_) | Reply::Changed(_) => Err(unexpected_reply(group)),
    }
}

/// Fetches a member's assignment; the response comes when the leader has sent it. Fails like [`ask`].
pub async fn sync(
    groups: &GroupCoordinators,
    caller: &Caller,
    group: &GroupId,
    sync: Sync,
) -> Result<Result<SyncResult, ErrorCode>, Refusal> {
    let queue = queue(groups, caller, Operation::Read, group)?;
    let id = group.clone();
    let job = Job::deferred(move |turn, reply| {
        let token = turn.waiting.add(reply);
        turn.groups.sync(&mut turn.context, token, &id, sync, turn.output);
    });
    match send(groups, queue, group, job).await? {
        Reply::Sync(synced) => Ok(synced),
        Reply::Join(_) | Reply::Changed(_) => Err(unexpected_reply(group)),
    }
}

fn unexpected_reply(group: &GroupId) -> Refusal {
    Refusal::new(
        ErrorCode::UnknownServerError,
        format!("group '{group}' sent a response of the wrong type: report a bug"),
    )
}

/// Handles a classic member's heartbeat. Fails like [`ask`].
pub async fn heartbeat(
    groups: &GroupCoordinators,
    caller: &Caller,
    group: &GroupId,
    heartbeat: Heartbeat,
) -> Result<Result<(), ErrorCode>, Refusal> {
    let queue = queue(groups, caller, Operation::Read, group)?;
    let id = group.clone();
    let job =
        Job::immediate(move |turn| turn.groups.heartbeat(&mut turn.context, &id, &heartbeat, turn.output));
    send(groups, queue, group, job).await
}

/// Whether regular expressions match internal topics.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InternalTopics {
    /// For Kafka's clients, as in Kafka.
    Matched,
    /// gRPC clients subscribe to them by name only.
    Hidden,
}

/// Handles a heartbeat of the consumer protocol, by which a member also joins and leaves. Its address and
/// client id are the caller's.
///
/// # Errors
/// Like [`ask`]; `TOPIC_AUTHORIZATION_FAILED` for a topic that the caller may not describe; or an error that
/// the member must handle: see the module.
pub async fn consumer_heartbeat(
    groups: &GroupCoordinators,
    caller: &Caller,
    group: &GroupId,
    heartbeat: ConsumerHeartbeat,
    internal_topics: InternalTopics,
) -> Result<ConsumerHeartbeatResult, Refusal> {
    let state = &groups.state;
    for topic in heartbeat.topics.iter().flatten() {
        authorise(caller, Operation::Describe, &Resource::Topic(topic))?;
    }
    let id = group.clone();
    let requester = caller.clone();
    let image = state.image();
    let response = ask(groups, caller, Operation::Read, group, move |turn| {
        let is_listed = |topic: &str| {
            internal_topics == InternalTopics::Matched
                || image.topic_named(topic).is_none_or(|topic| !topic.is_internal)
        };
        let is_visible =
            |topic: &str| is_listed(topic) && may(&requester, Operation::Describe, &Resource::Topic(topic));
        // A broker with very many members requests the configured interval.
        let members = if needs_full_interval(&requester) { usize::MAX } else { turn.context.members };
        let mut context =
            vltava_coordinator::Context { members, random: &mut *turn.context.random, ..turn.context };
        turn.groups.consumer_heartbeat(&mut context, &id, heartbeat, &is_visible, turn.output)
    });
    let result = response.await?;
    // librdkafka drops the message, and tells its user only that the group does not exist.
    if let Err(refusal) = &result
        && refusal.code == ErrorCode::InconsistentGroupProtocol
        && let Some(left_out) = client_log::admit(caller.host)
    {
        tracing::warn!(
            group = group.as_str(), %refusal,
            "a consumer with group.protocol=consumer cannot join: see docs/operating/consumer-groups.md{left_out}"
        );
    }
    result
}

/// librdkafka uses the heartbeat interval as the heartbeat's timeout. If a slow commit delays a heartbeat for
/// longer, it closes the connection, which fails the commit. Its bindings report names of their own.
fn needs_full_interval(caller: &Caller) -> bool {
    let software = caller.open_connection.as_deref().and_then(|connection| connection.software());
    software.is_some_and(|it| {
        it.name.starts_with("confluent-kafka")
            || it.name.contains("rdkafka")
            || it.version.contains("rdkafka")
    })
}

/// Waits until the next heartbeat of a consumer group's member would assign or revoke partitions.
///
/// # Errors
/// `UNKNOWN_MEMBER_ID` when it is not a member (any more); otherwise like [`ask`].
pub async fn wait_for_assignment_change(
    groups: &GroupCoordinators,
    caller: &Caller,
    group: &GroupId,
    member: &MemberId,
) -> Result<(), Refusal> {
    let queue = queue(groups, caller, Operation::Read, group)?;
    let id = group.clone();
    let member_id = member.clone();
    let job = Job::deferred(move |turn, reply| {
        let token = turn.waiting.add(reply);
        turn.groups.watch(&mut turn.context, token, &id, &member_id, turn.output);
    });
    match send(groups, queue, group, job).await? {
        Reply::Changed(Ok(())) => Ok(()),
        Reply::Changed(Err(code)) => {
            Err(Refusal::new(code, format!("group '{group}' has no member {member} (any more)")))
        }
        Reply::Join(_) | Reply::Sync(_) => Err(unexpected_reply(group)),
    }
}

/// Runs `action` on all local coordinators concurrently.
///
/// # Errors
/// When one is still loading: a list without its groups would look complete.
pub async fn ask_all<T: Send + 'static>(
    groups: &GroupCoordinators,
    action: impl Fn(&mut Turn<'_>) -> T + Send + Clone + 'static,
) -> Result<Vec<T>, Refusal> {
    let refused = |code| Refusal::new(code, "groups are still being loaded");
    ask_each(groups, action).await.into_iter().map(|(_, response)| response.map_err(refused)).collect()
}

/// Like [`ask_all`], but returns each result with its partition of `__consumer_offsets`.
pub async fn ask_each<T: Send + 'static>(
    groups: &GroupCoordinators,
    action: impl Fn(&mut Turn<'_>) -> T + Send + Clone + 'static,
) -> Vec<(PartitionIndex, Result<T, ErrorCode>)> {
    groups.hosts.ask_each(action).await
}
