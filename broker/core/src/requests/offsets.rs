//! Looks up offsets (earliest, latest, by timestamp), and deletes the records below one.

use futures_util::future::BoxFuture;
use tokio::sync::oneshot;
use vltava_commitlog::log::{LogReader, ReadError};
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{ErrorCode, LeaderEpoch, Offset, PartitionIndex, Refusal};

use super::target::explain;
use super::{Caller, Operation, Resource, TopicRef, remote, target};
use crate::shard::command::{Command, DeletionOrigin};
use crate::shard::handle::PartitionHandle;
use crate::shard::shared::{Isolation, PartitionShared, ReplicaRole};
use crate::state::BrokerState;

/// Which offset to look up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The first offset that can be read.
    Earliest,
    /// The end of what can be read: the high watermark, or the last stable offset.
    Latest,
    /// The first record whose timestamp, in milliseconds since 1970, is at or after this.
    Timestamp(i64),
    /// The first record that has the largest timestamp of all.
    MaxTimestamp,
    /// The first offset that can be read without the remote store.
    EarliestLocal,
    /// The last offset in the remote store.
    LatestTiered,
    /// The first offset that has yet to be uploaded, once the store has any.
    EarliestPendingUpload,
}

/// The result of an offset lookup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OffsetLookup {
    /// `None` when no record is that late.
    pub offset: Option<Offset>,
    /// Set for a lookup by timestamp.
    pub timestamp_ms: Option<i64>,
    /// The leader epoch of the record, or the current one.
    pub leader_epoch: Option<LeaderEpoch>,
}

/// Looks up an offset of a partition that this broker leads in the epoch that the client expects.
pub fn find<'a>(
    state: &'a BrokerState,
    handle: &'a PartitionHandle,
    expected_epoch: Option<LeaderEpoch>,
    at: OffsetSpec,
    isolation: Isolation,
) -> BoxFuture<'a, Result<OffsetLookup, Refusal>> {
    Box::pin(async move {
        let shared = handle.shared();
        let explain = |code| explain(state, handle.partition(), code);
        let (epoch, epoch_start, reader) = shared.check_leader(expected_epoch).map_err(explain)?;
        let found =
            |offset| OffsetLookup { offset: Some(offset), timestamp_ms: None, leader_epoch: Some(epoch) };
        // Before the high watermark is read: it may reach the epoch meanwhile.
        let is_behind = is_behind(shared, epoch_start);
        match at {
            OffsetSpec::Earliest => shared
                .known_log_start()
                .map(found)
                .ok_or_else(|| remote::unavailable(shared, ErrorCode::OffsetNotAvailable)),
            OffsetSpec::EarliestLocal => Ok(found(shared.local_log_start().max(shared.log_start()))),
            OffsetSpec::LatestTiered | OffsetSpec::EarliestPendingUpload if !shared.tier().is_enabled() => {
                Ok(OffsetLookup::default())
            }
            OffsetSpec::LatestTiered | OffsetSpec::EarliestPendingUpload => {
                let led = shared
                    .led_tier()
                    .ok_or_else(|| remote::unavailable(shared, ErrorCode::OffsetNotAvailable))?;
                Ok(match led.manifest.end() {
                    _ if led.manifest.is_empty() => OffsetLookup::default(),
                    end if at == OffsetSpec::EarliestPendingUpload => found(end),
                    end => {
                        let last = Offset::new(end.get() - 1);
                        OffsetLookup { leader_epoch: led.manifest.epoch_of(last), ..found(last) }
                    }
                })
            }
            OffsetSpec::Latest | OffsetSpec::MaxTimestamp if is_behind => {
                Err(explain(ErrorCode::OffsetNotAvailable))
            }
            OffsetSpec::Latest => Ok(found(shared.readable_end(isolation))),
            OffsetSpec::Timestamp(_) | OffsetSpec::MaxTimestamp => {
                let committed = shared.readable_end(isolation);
                let searched = reader.clone();
                let search = move || match at {
                    OffsetSpec::Timestamp(timestamp) => reader.offset_for_timestamp(timestamp, committed),
                    _ => reader.offset_of_latest_timestamp(committed),
                };
                let local = match vltava_threads::offload(search).await {
                    Ok(hit) => hit.map_err(|error| unreadable(handle, &searched, &error))?,
                    Err(error) => std::panic::resume_unwind(error.into_panic()),
                };
                let timestamp_ms =
                    if let OffsetSpec::Timestamp(timestamp_ms) = at { Some(timestamp_ms) } else { None };
                let older =
                    Box::pin(remote::find(state, shared, timestamp_ms, local.map(|hit| hit.timestamp_ms)))
                        .await?;
                match older.or(local) {
                    // Retention of the whole log may be ahead of that of the local one.
                    Some(hit) if shared.tier().is_enabled() && hit.offset < shared.log_start() => {
                        Ok(found(shared.log_start()))
                    }
                    Some(hit) => Ok(OffsetLookup {
                        offset: Some(hit.offset),
                        timestamp_ms: Some(hit.timestamp_ms),
                        leader_epoch: hit.leader_epoch,
                    }),
                    // An acknowledged record above the high watermark may match.
                    None if is_behind => Err(explain(ErrorCode::OffsetNotAvailable)),
                    None => Ok(OffsetLookup::default()),
                }
            }
        }
    })
}

/// The start or the end of this replica's log, including uncommitted records. Other lookups need the leader.
pub fn find_in_replica(shared: &PartitionShared, at: OffsetSpec) -> Option<OffsetLookup> {
    let (ReplicaRole::Leading { epoch, .. } | ReplicaRole::Following { epoch, .. }) = *shared.role() else {
        return None;
    };
    let offset = match at {
        OffsetSpec::Earliest => shared.known_log_start()?,
        OffsetSpec::Latest => shared.log_end(),
        _ => return None,
    };
    Some(OffsetLookup { offset: Some(offset), timestamp_ms: None, leader_epoch: Some(epoch) })
}

/// Whether the high watermark has yet to reach the leader's epoch. Until then it may be below one that
/// clients saw from the previous leader, and does not mark the end of the acknowledged records.
fn is_behind(shared: &PartitionShared, epoch_start: Offset) -> bool {
    shared.high_watermark() < epoch_start
}

/// The end of a partition that its leader reports to readers, which is never below a committed offset.
///
/// A new leader cannot tell how much of its log its predecessor had committed. Until it can, it reports the start
/// of its epoch, so that no reader takes an older high watermark for the end.
pub fn reported_end(shared: &PartitionShared, isolation: Isolation) -> Offset {
    match *shared.role() {
        _ if seeded(SeededBug::ReportsStaleWatermark) => shared.readable_end(isolation),
        ReplicaRole::Leading { epoch_start, stable_at_start, .. } if is_behind(shared, epoch_start) => {
            match isolation {
                Isolation::ReadUncommitted => epoch_start,
                Isolation::ReadCommitted => stable_at_start.max(shared.last_stable()),
            }
        }
        ReplicaRole::Leading { .. } => shared.readable_end(isolation),
        // Leadership has moved during the request.
        ReplicaRole::Following { .. } | ReplicaRole::Offline => shared.log_end(),
    }
}

/// Whether this broker leads, but its high watermark may be below committed records.
pub fn has_stale_watermark(shared: &PartitionShared) -> bool {
    matches!(*shared.role(), ReplicaRole::Leading { epoch_start, .. } if is_behind(shared, epoch_start))
}

fn unreadable(handle: &PartitionHandle, reader: &LogReader, error: &ReadError) -> Refusal {
    handle.shared().report_read_error(reader, error);
    Refusal::new(ErrorCode::KafkaStorageError, error.to_string())
}

/// Deletes the records below an offset (`None`: below the high watermark), on the leader. Returns the new log
/// start offset.
///
/// # Errors
/// When nothing was deleted, or the outcome is unknown.
pub async fn delete_records(
    state: &BrokerState,
    caller: &Caller,
    topic: TopicRef<'_>,
    partition: PartitionIndex,
    before: Option<Offset>,
) -> Result<Offset, Refusal> {
    let handle = target::partition(state, caller, Operation::Delete, topic, partition)?;
    let explain = |code| explain(state, handle.partition(), code);
    let (_, epoch_start, _) = handle.shared().check_leader(None).map_err(explain)?;
    let config = state.topic_config(handle.partition().topic);
    // The shard checks this too, but only after the remote store has deleted.
    if config.is_read_only_mirror() {
        return Err(explain(ErrorCode::PolicyViolation));
    }
    if config.cleanup.compact && !config.cleanup.delete {
        let message = "the topic is compacted only (cleanup.policy=compact): write a record without a value to delete a key";
        return Err(Refusal::new(ErrorCode::PolicyViolation, message.to_owned()));
    }
    let is_known = |before| before <= handle.shared().high_watermark() || before > handle.shared().log_end();
    if is_behind(handle.shared(), epoch_start) && !before.is_some_and(is_known) {
        return Err(explain(ErrorCode::OffsetNotAvailable));
    }
    let mut before = before;
    if handle.shared().tier().is_enabled() {
        // The store first: the next leader would find the records there.
        let committed = handle.shared().high_watermark();
        match *before.get_or_insert(committed) {
            offset if offset <= committed => remote::delete(handle.shared(), offset).await?,
            offset => return Err(beyond_end(handle.shared(), offset)),
        }
    }
    let (reply, receiver) = oneshot::channel();
    let command = Command::DeleteRecords {
        partition: handle.partition(),
        before,
        origin: DeletionOrigin::Client,
        reply,
    };
    handle.send(command).map_err(|_| explain(ErrorCode::ThrottlingQuotaExceeded))?;
    let deleted =
        receiver.await.unwrap_or(Err(ErrorCode::NotLeaderOrFollower)).map_err(|code| match before {
            Some(before) if code == ErrorCode::OffsetOutOfRange => beyond_end(handle.shared(), before),
            _ => explain(code),
        })?;
    let deleted = if handle.shared().tier().is_enabled() { handle.shared().log_start() } else { deleted };
    // Kafka Streams does this constantly with the records that it has processed.
    let topic = Resource::Topic(&handle.shared().topic_name()).to_string();
    let change = format!("records of partition {partition} below {deleted} deleted");
    caller.log_change_of_series("delete_records", &topic, &change);
    Ok(deleted)
}

/// Moves a mirrored log's start to its source's, whatever the cleanup policy is. `start` must be committed.
pub async fn follow_log_start(
    state: &BrokerState,
    handle: &PartitionHandle,
    epoch: LeaderEpoch,
    start: Offset,
) -> Result<(), Refusal> {
    let partition = handle.partition();
    let explain = |code| explain(state, partition, code);
    handle.shared().check_leader(Some(epoch)).map_err(explain)?;
    if handle.shared().tier().is_enabled() {
        remote::delete(handle.shared(), start).await?;
    }
    let (reply, receiver) = oneshot::channel();
    let origin = DeletionOrigin::Mirror(epoch);
    handle.send_waiting(Command::DeleteRecords { partition, before: Some(start), origin, reply }).await;
    receiver.await.unwrap_or(Err(ErrorCode::NotLeaderOrFollower)).map(drop).map_err(explain)
}

fn beyond_end(shared: &PartitionShared, before: Offset) -> Refusal {
    let (start, committed) = (shared.log_start(), shared.high_watermark());
    let message = format!("the partition holds offsets {start} to {committed}, and {before} is beyond them");
    Refusal {
        log_start: Some(start),
        high_watermark: Some(committed),
        ..Refusal::new(ErrorCode::OffsetOutOfRange, message)
    }
}
