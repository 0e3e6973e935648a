//! Offsets that a consumer group commits in a producer's transaction, and the markers that end it.
//!
//! Both go to the group's coordinator: it is the only writer of its partition of `__consumer_offsets`, and
//! has applied a marker by the time the transaction coordinator gets the response. So the offsets are visible
//! once the transaction has ended.
//!
//! As with records, the first offsets of a transaction are accepted only after the transaction coordinator
//! has confirmed that the partition is part of it: see [`membership`](vltava_broker_core::requests::membership). Instead
//! of a log position, the group's coordinator issues a guard, since it sees every marker.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use vltava_broker_core::requests::markers::{MarkerSpec, MarkerTarget};
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise, membership, target};
use vltava_coordinator::transactions::{Producer, Version};
use vltava_coordinator::{Commit, GroupId, OffsetKey, TransactionalId, VerificationGuard};
use vltava_model::{ErrorClass, ErrorCode, Refusal};

use super::connection_fence::{
    ConnectionFence, RequestConnection, STALE_CONNECTION, STALE_CONNECTION_MESSAGE,
};
use super::requests::{self, TransactionJoin};
use super::{TransactionCoordinators, holds};
use crate::groups::job::{Job, MarkerRequest};
use crate::groups::requests as groups;
use crate::groups::topic::OFFSETS;

/// The transaction that offsets are part of.
#[derive(Clone, Debug)]
pub struct Transaction {
    pub id: TransactionalId,
    pub producer: Producer,
    /// With V2 the first offsets add the partition to the transaction; with V1 the producer has added it
    /// before.
    pub version: Version,
}

/// The group coordinator's response to transactional offsets.
enum CommitAttempt {
    /// One result for each.
    Accepted(Vec<Result<(), ErrorCode>>),
    /// The transaction has to be verified first.
    NeedsVerification(VerificationGuard),
}

/// Commits offsets that take effect when the producer's transaction commits: one result for each, in order.
///
/// # Errors
/// When the group is coordinated elsewhere, or this member may not commit; when the transaction is not open,
/// or can't be verified now.
pub async fn commit(
    coordinators: &TransactionCoordinators,
    caller: &Caller,
    group: &GroupId,
    transaction: &Transaction,
    commit: Commit,
) -> Result<Vec<Result<(), ErrorCode>>, Refusal> {
    let state = &coordinators.state;
    authorise(caller, Operation::Write, &Resource::TransactionalId(transaction.id.as_str()))?;
    membership::check_metadata(state)?;
    let queue = groups::queue(&coordinators.groups, caller, Operation::Read, group)?;
    if commit.offsets.is_empty() {
        // The caller may read none of the topics: its transaction stays as it is.
        return Ok(Vec::new());
    }
    // The guard is valid only with this coordinator, since a later one can't know what ended before. Weak, so
    // that it can stop meanwhile.
    let weak_queue = queue.downgrade();
    let guard = match groups::send(
        &coordinators.groups,
        queue,
        group,
        commit_job(
            coordinators.offsets_fence.clone(),
            RequestConnection::of(caller),
            group,
            transaction,
            None,
            commit.clone(),
        ),
    )
    .await?
    {
        Ok(CommitAttempt::Accepted(results)) => return Ok(results),
        Ok(CommitAttempt::NeedsVerification(guard)) => guard,
        Err(code) => return Err(refused(group, code)),
    };
    join(coordinators, group, transaction, &commit).await?;
    let queue = weak_queue.upgrade().ok_or_else(|| groups::not_coordinator(state, group))?;
    match groups::send(
        &coordinators.groups,
        queue,
        group,
        commit_job(
            coordinators.offsets_fence.clone(),
            RequestConnection::of(caller),
            group,
            transaction,
            Some(guard),
            commit,
        ),
    )
    .await?
    {
        Ok(CommitAttempt::Accepted(results)) => Ok(results),
        Ok(CommitAttempt::NeedsVerification(_)) => Err(refused(group, ErrorCode::CoordinatorLoadInProgress)),
        Err(code) => Err(refused(group, code)),
    }
}

type CommitJob = groups::JobWithReceiver<Result<CommitAttempt, ErrorCode>>;

fn commit_job(
    fence: Arc<ConnectionFence>,
    connection: RequestConnection,
    group: &GroupId,
    transaction: &Transaction,
    verified: Option<VerificationGuard>,
    commit: Commit,
) -> CommitJob {
    let group = group.clone();
    let Transaction { producer, version, .. } = *transaction;
    Job::new(move |turn| {
        if version == Version::V1 {
            fence.check(producer, connection)?;
        }
        match turn.groups.commit_in_transaction(
            &mut turn.context,
            &group,
            (producer, verified),
            commit,
            turn.output,
        ) {
            Err(ErrorCode::InvalidTxnState) => Ok(CommitAttempt::NeedsVerification(turn.groups.guard())),
            result => result.map(CommitAttempt::Accepted),
        }
    })
}

fn refused(group: &GroupId, code: ErrorCode) -> Refusal {
    if code == STALE_CONNECTION {
        return Refusal::new(code, STALE_CONNECTION_MESSAGE);
    }
    Refusal::new(
        code,
        format!("group '{group}' cannot accept offset commits from this member or transaction now"),
    )
}

/// Verifies that the group's partition of `__consumer_offsets` is part of the transaction, or adds it.
async fn join(
    coordinators: &TransactionCoordinators,
    group: &GroupId,
    transaction: &Transaction,
    commit: &Commit,
) -> Result<(), Refusal> {
    let state = &coordinators.state;
    let partition = OFFSETS.partition(&state.image(), group.as_str());
    let partition = partition.ok_or_else(|| groups::not_coordinator(state, group))?.partition;
    let partitions = vec![OffsetKey { topic: OFFSETS.name.into(), partition }];
    let mut consumed_topics = BTreeSet::new();
    if holds::has_mirrors(state) {
        consumed_topics.extend(commit.offsets.iter().map(|offset| &*offset.key.topic));
    }
    let join = TransactionJoin {
        producer: transaction.producer,
        partitions,
        adds: transaction.version == Version::V2,
        consumed_topics: consumed_topics.into_iter().map(str::to_owned).collect(),
    };
    requests::join(coordinators, &transaction.id, join).await.map_err(|refusal| match refusal.code.class() {
        ErrorClass::GiveUp => refusal,
        // The client has the right group coordinator; the original code would make it search for that again.
        ErrorClass::Retry | ErrorClass::Refresh => {
            Refusal { code: ErrorCode::CoordinatorLoadInProgress, ..refusal }
        }
    })
}

/// Ends a producer's transaction in a partition of `__consumer_offsets`. For errors see
/// [`markers::end`](super::markers::end).
pub async fn end(
    coordinators: &TransactionCoordinators,
    MarkerTarget { partition, leader_epoch }: MarkerTarget,
    end: MarkerSpec,
    timeout: Duration,
) -> Result<(), Refusal> {
    let state = &coordinators.state;
    let explain = |code| target::explain(state, partition, code);
    let queue = coordinators.groups.hosts.of(partition.partition);
    let queue = queue.ok_or_else(|| explain(ErrorCode::NotLeaderOrFollower))?;
    let (job, response) =
        Job::deferred(move |turn, reply| turn.markers.push(MarkerRequest { end, leader_epoch, reply }));
    let ended = async move {
        let is_queued = queue.send(job).await.is_ok();
        // A coordinator stops when its queue is closed, so don't keep it open while waiting.
        drop(queue);
        if is_queued { response.await.ok() } else { None }
    };
    match tokio::time::timeout(timeout, ended).await {
        Ok(Some(Ok(()))) => Ok(()),
        Ok(Some(Err(ErrorCode::NotCoordinator)) | None) => Err(explain(ErrorCode::NotLeaderOrFollower)),
        Ok(Some(Err(code))) => Err(explain(code)),
        Err(_) => Err(explain(ErrorCode::RequestTimedOut)),
    }
}
