//! The part of reads, offset lookups and deletions that a tiered topic needs the remote store for.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::time::Instant;
use vltava_commitlog::log::TimestampHit;
use vltava_model::{ErrorCode, Offset, Refusal, TopicPartition};
use vltava_remote_log::{RemoteBatches, RemoteReadError};

use crate::remote_store::RemoteStore;
use crate::shard::shared::PartitionShared;
use crate::state::BrokerState;
use crate::tier_state::{LedTier, RemoteDeletion};

/// Well below the timeouts of clients. Downloads go on, so the next attempt gets further.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const DELETION_TIMEOUT: Duration = Duration::from_secs(15);

/// Whether only the store can have an offset.
pub fn is_remote(shared: &PartitionShared, offset: Offset) -> bool {
    shared.tier().is_enabled() && offset < shared.local_log_start()
}

/// Why the store's part of the log is not known, or can't be changed.
pub fn unavailable(shared: &PartitionShared, code: ErrorCode) -> Refusal {
    let why = shared
        .tier()
        .status()
        .hold
        .map_or_else(|| "a request to the store is still in progress".to_owned(), |(_, why)| why);
    Refusal::new(code, format!("{} needs the remote store for this: {why}", shared.name()))
}

/// Holds back an append that the broker makes on its own while the store may be ahead of the log. After a rollback, an
/// operator can stop producers until the store is adopted, but not the broker.
pub fn check_not_ahead(state: &BrokerState, partition: TopicPartition) -> Result<(), Refusal> {
    let Some(handle) = state.partition(partition) else { return Ok(()) };
    let shared = handle.shared();
    // A deleted topic has no task that would read its manifest.
    if !shared.is_deleted()
        && shared.leader_epoch().is_some_and(|epoch| shared.tier().may_be_ahead(epoch, shared.log_end()))
    {
        return Err(unavailable(shared, ErrorCode::LeaderNotAvailable));
    }
    Ok(())
}

fn open<'a>(
    state: &'a BrokerState,
    shared: &PartitionShared,
    code: ErrorCode,
) -> Result<(&'a Arc<RemoteStore>, LedTier), Refusal> {
    state.remote.as_ref().zip(shared.led_tier()).ok_or_else(|| unavailable(shared, code))
}

/// Kafka's clients get only the code, so operators learn of the cause by the log and by `cluster health`.
async fn reported<T>(
    shared: &PartitionShared,
    from: Offset,
    read: impl Future<Output = Result<T, RemoteReadError>>,
) -> Result<T, Refusal> {
    let why = match tokio::time::timeout(READ_TIMEOUT, read).await {
        Ok(Ok(result)) => return Ok(result),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("the store has not answered within {} s", READ_TIMEOUT.as_secs()),
    };
    // Otherwise retention has deleted the object meanwhile.
    if from >= shared.log_start() {
        let last =
            shared.tier().update_status(|status| status.read_error.replace((Instant::now(), why.clone())));
        if last.is_none_or(|(at, _)| at.elapsed() > Duration::from_secs(60)) {
            tracing::error!(
                partition = shared.name(), offset = %from, why,
                "cannot read records from the remote store: consumers cannot pass this offset. Check access \
                 to the store, and restore the object if it is missing or corrupted"
            );
        }
    }
    Err(Refusal::new(
        ErrorCode::KafkaStorageError,
        format!("{} can't be read at offset {from}: {why}", shared.name()),
    ))
}

/// Batches from the one that holds `from`. Completes when it is first polled if they are in memory.
pub fn read<'a>(
    state: &'a BrokerState,
    shared: &'a PartitionShared,
    from: Offset,
    (end, bytes_max): (Offset, usize),
) -> BoxFuture<'a, Result<RemoteBatches, Refusal>> {
    Box::pin(async move {
        let (remote, LedTier { folder, manifest, .. }) = open(state, shared, ErrorCode::KafkaStorageError)?;
        reported(shared, from, remote.reader.read((&folder, &manifest), from..end, bytes_max)).await
    })
}

/// Among the records that only the store has, the first with a timestamp of at least `timestamp_ms`; or else the first with
/// their largest timestamp, unless that is below `local_ms`. Call it after the search of the local log: records that have
/// left that meanwhile are found here.
pub async fn find(
    state: &BrokerState,
    shared: &PartitionShared,
    timestamp_ms: Option<i64>,
    local_ms: Option<i64>,
) -> Result<Option<TimestampHit>, Refusal> {
    let end = shared.local_log_start();
    if !shared.tier().is_enabled() || shared.known_log_start().is_some_and(|start| start >= end) {
        return Ok(None);
    }
    let (remote, LedTier { folder, manifest, .. }) = open(state, shared, ErrorCode::OffsetNotAvailable)?;
    let (log, offsets) = ((&folder, &*manifest), manifest.log_start()..end);
    let search = async {
        match timestamp_ms {
            Some(timestamp_ms) => remote.reader.offset_for_timestamp(log, offsets, timestamp_ms).await,
            None => remote.reader.offset_of_latest_timestamp(log, offsets, local_ms.unwrap_or(0)).await,
        }
    };
    reported(shared, manifest.log_start(), search).await
}

/// Returns when the store has a manifest without the records below an offset.
pub async fn delete(shared: &PartitionShared, before: Offset) -> Result<(), Refusal> {
    let failed = || unavailable(shared, ErrorCode::KafkaStorageError);
    let deletions = shared.led_tier().and_then(|led| led.deletions).ok_or_else(failed)?;
    let (reply, replied) = oneshot::channel();
    deletions.try_send(RemoteDeletion { before, reply }).map_err(|_| failed())?;
    match tokio::time::timeout(DELETION_TIMEOUT, replied).await {
        Ok(replied) => replied.map_err(|_| failed()),
        Err(_) => Err(unavailable(shared, ErrorCode::RequestTimedOut)),
    }
}
