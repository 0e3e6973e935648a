//! Reads committed batches without involving the shard, from one partition or from several at once.

mod deferred;
mod long_poll;

use std::sync::Arc;

use bytes::Bytes;
use futures_util::FutureExt;
use vltava_commitlog::log::{AbortedTransaction, LogReader, ReadError};
use vltava_model::batch::BatchHeader;
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{ErrorCode, LeaderEpoch, Offset, Refusal};

pub use self::deferred::{DeferredRead, DeferredReads};
pub use self::long_poll::{Limits, ReadWait, has_min_bytes, read_any, read_or_defer};
use super::target::explain;
use super::{offsets, remote};
use crate::shard::handle::PartitionHandle;
pub use crate::shard::shared::{Isolation, ReadRole};
use crate::shard::shared::{PartitionShared, ReplicaRole};
use crate::state::BrokerState;

/// A read from several partitions lets the worker's other connections run after so many bytes.
pub const YIELD_BYTES: usize = 512 << 10;
/// For how many of its partitions one read has downloads from the remote store under way.
pub const DOWNLOADS_MAX: usize = 8;

/// Where to read.
#[derive(Clone)]
pub struct Position {
    pub handle: PartitionHandle,
    /// The first offset to read.
    pub offset: Offset,
    /// A single batch may exceed this.
    pub max_bytes: usize,
    /// The leader epoch that the client expects.
    pub epoch: Option<LeaderEpoch>,
    pub isolation: Isolation,
    pub role: ReadRole,
}

impl Position {
    pub fn is_remote(&self) -> bool {
        self.role == ReadRole::Leader && remote::is_remote(self.handle.shared(), self.offset)
    }

    /// Whether the offset is in the log or at its end. A follower does not read from the remote store.
    pub fn is_in_range(&self) -> bool {
        let shared = self.handle.shared();
        let start = match self.role {
            ReadRole::Leader => shared.log_start(),
            ReadRole::Follower(_) => shared.local_log_start(),
        };
        (start..=shared.log_end()).contains(&self.offset)
    }

    /// The high watermark or last stable offset for a response.
    pub fn reported_end(&self, isolation: Isolation) -> Offset {
        match self.role {
            ReadRole::Leader => offsets::reported_end(self.handle.shared(), isolation),
            ReadRole::Follower(_) => self.handle.shared().readable_end(isolation),
        }
    }

    pub fn has_records(&self) -> bool {
        self.offset < self.handle.shared().readable_end(self.isolation)
    }

    /// Whether a read would succeed without records, as it does for most partitions of a large fetch.
    pub fn is_caught_up(&self) -> bool {
        !self.has_records() && self.is_in_range() && self.handle.shared().is_readable(self.role, self.epoch)
    }

    pub fn check_readable(&self) -> Result<LogReader, ErrorCode> {
        self.handle.shared().check_readable(self.role, self.epoch)
    }
}

/// Committed batches.
#[derive(Clone, Debug, Default)]
pub struct Slice {
    /// Whole batches; the first may start before the requested offset.
    pub bytes: Bytes,
    /// The offset of the next read.
    pub next: Offset,
    /// The aborted transactions that may have records here, by first offset. Only with
    /// [`Isolation::ReadCommitted`].
    pub aborted: Vec<AbortedTransaction>,
}

impl Slice {
    const fn empty(next: Offset) -> Self {
        Self { bytes: Bytes::new(), next, aborted: Vec::new() }
    }
}

/// Reads committed batches from the position on; empty if there are none yet.
pub async fn read(state: &Arc<BrokerState>, position: &Position) -> Result<Slice, Refusal> {
    let slice = read_uncounted(state, position).await?;
    count_as_fetched(position, &slice.bytes);
    Ok(slice)
}

/// Adds whole batches to the partition's traffic.
pub fn count_as_fetched(position: &Position, batches: &[u8]) {
    let records = headers(batches).map(|header| u64::from(header.record_count)).sum();
    position.handle.shared().traffic().fetched(records, batches.len());
}

/// The headers of batches that a read has returned, and so verified.
pub fn headers(mut batches: &[u8]) -> impl Iterator<Item = BatchHeader> {
    std::iter::from_fn(move || {
        let header = BatchHeader::peek(batches).ok()??;
        batches = batches.get(header.length..)?;
        Some(header)
    })
}

/// Like [`read_uncounted`], but `None` instead of waiting for the remote store. The download continues in the background.
pub async fn read_unless_downloading(
    state: &Arc<BrokerState>,
    position: &Position,
) -> Option<Result<Slice, Refusal>> {
    let read = read_uncounted(state, position);
    if position.is_remote() { read.now_or_never() } else { Some(read.await) }
}

/// Reads the local log on the calling thread, which may block. `None` unless there are batches: [`read_uncounted`] handles
/// all other cases, and reports errors.
pub fn read_local_blocking(position: &Position) -> Option<Slice> {
    let shared = position.handle.shared();
    let reader = position.check_readable().ok()?;
    let from = position.offset;
    let committed = shared.readable_end(position.isolation);
    if position.is_remote() || !(shared.log_start()..committed).contains(&from) {
        return None;
    }
    let removals = reader.removals();
    let tail = reader.read_tail(from, position.max_bytes, committed);
    let read = tail.or_else(|| reader.read(from, position.max_bytes, committed).ok())?;
    let aborted = match position.isolation {
        Isolation::ReadUncommitted => Vec::new(),
        Isolation::ReadCommitted => reader.aborted(removals, from, read.end)?,
    };
    position.check_readable().ok()?;
    Some(Slice { bytes: read.bytes, next: read.end, aborted })
}

/// Like [`read`], for reads that a client does not get as they are: they do not count as its traffic.
pub async fn read_uncounted(state: &Arc<BrokerState>, position: &Position) -> Result<Slice, Refusal> {
    read_with(state, position, std::convert::identity).await
}

/// Like [`read`], for a client that copies a whole log, and would displace what consumers need from the page cache.
pub async fn read_in_background(state: &Arc<BrokerState>, position: &Position) -> Result<Slice, Refusal> {
    let slice = read_with(state, position, |reader| reader.for_background()).await?;
    count_as_fetched(position, &slice.bytes);
    Ok(slice)
}

async fn read_with(
    state: &Arc<BrokerState>,
    position: &Position,
    adapt: fn(LogReader) -> LogReader,
) -> Result<Slice, Refusal> {
    let explain = |code| explain(state, position.handle.partition(), code);
    let reader = adapt(position.check_readable().map_err(explain)?);
    let slice = match position.role {
        ReadRole::Leader => read_as_leader(state, position, &reader).await?,
        ReadRole::Follower(_) => read_as_follower(position, &reader).await.map_err(explain)?,
    };
    if !slice.bytes.is_empty() {
        // Under another leader, the log may have been truncated and rewritten during the read.
        position.check_readable().map_err(explain)?;
    }
    Ok(slice)
}

/// Never fails with `OFFSET_OUT_OF_RANGE`: clients would skip records that the leader may have.
async fn read_as_follower(position: &Position, reader: &LogReader) -> Result<Slice, ErrorCode> {
    let shared = position.handle.shared();
    if !position.is_in_range() {
        return Err(ErrorCode::NotLeaderOrFollower);
    }
    let committed = match seeded(SeededBug::FollowerServesUncommitted) {
        true => shared.log_end(),
        false => shared.readable_end(position.isolation),
    };
    if position.offset >= committed {
        return Ok(Slice::empty(position.offset));
    }
    read_isolated(reader, position, committed).await.map_err(|error| match error {
        ReadError::OutOfRange { .. } => ErrorCode::NotLeaderOrFollower,
        error => {
            shared.report_read_error(reader, &error);
            ErrorCode::KafkaStorageError
        }
    })
}

async fn read_as_leader(
    state: &Arc<BrokerState>,
    position: &Position,
    reader: &LogReader,
) -> Result<Slice, Refusal> {
    let shared = position.handle.shared();
    let committed = shared.readable_end(position.isolation);
    let start = shared.log_start();
    let end = shared.log_end();
    if position.offset < start {
        return Err(out_of_range(position, start));
    }
    if position.offset > end {
        confirm_leadership(state, position).await?;
        if position.offset > shared.log_end() {
            return Err(out_of_range(position, start));
        }
        return Ok(Slice::empty(position.offset));
    }
    if position.offset >= committed {
        // At the end, or beyond the high watermark of a new leader that has not caught up with it yet.
        return Ok(Slice::empty(position.offset));
    }
    if position.is_remote() {
        return Box::pin(read_remote(state, position, committed)).await;
    }
    match read_isolated(reader, position, committed).await {
        Ok(slice) => Ok(slice),
        // The records have left the local log meanwhile.
        Err(ReadError::OutOfRange { start, .. }) if shared.tier().is_enabled() && position.offset < start => {
            Box::pin(read_remote(state, position, committed)).await
        }
        Err(ReadError::OutOfRange { .. }) => Err(out_of_range(position, shared.log_start())),
        Err(error) => {
            shared.report_read_error(reader, &error);
            Err(explain(state, position.handle.partition(), ErrorCode::KafkaStorageError))
        }
    }
}

async fn read_remote(state: &BrokerState, position: &Position, committed: Offset) -> Result<Slice, Refusal> {
    let shared = position.handle.shared();
    match remote::read(state, shared, position.offset, (committed, position.max_bytes)).await {
        Ok(read) => {
            let aborted =
                if position.isolation == Isolation::ReadCommitted { read.aborted } else { Vec::new() };
            Ok(Slice { bytes: read.bytes, next: read.end, aborted })
        }
        Err(_) if position.offset < shared.log_start() => Err(out_of_range(position, shared.log_start())),
        Err(refusal) => Err(refusal),
    }
}

/// Confirms that this broker still leads the partition, before it rejects an offset that a client has read:
/// another leader may have more records. Clients treat the rejection as data loss, and reset to the earliest
/// or latest offset. Fails if leadership has moved or can't be confirmed, or may yet move to a longer log.
pub async fn confirm_leadership(state: &Arc<BrokerState>, position: &Position) -> Result<(), Refusal> {
    let partition = position.handle.partition();
    let is_current = state.read_index.catch_up_once().await;
    position.handle.shared().check_leader(position.epoch).map_err(|code| explain(state, partition, code))?;
    if is_current && !may_lack_records(state, position.handle.shared()) {
        return Ok(());
    }
    let message =
        format!("node {} cannot currently confirm that it still leads this partition", state.node_id);
    Err(Refusal::new(ErrorCode::NotLeaderOrFollower, message))
}

/// Whether this leader has appended nothing, and eligible replicas have yet to compare their logs with its own. It would not
/// know if its disk had lost its newest records.
pub fn may_lack_records(state: &BrokerState, shared: &PartitionShared) -> bool {
    matches!(*shared.role(), ReplicaRole::Leading { epoch_start, .. } if epoch_start == shared.log_end())
        && state.image().partition(shared.partition()).is_some_and(|known| !known.elr.is_empty())
}

async fn read_isolated(
    reader: &LogReader,
    position: &Position,
    committed: Offset,
) -> Result<Slice, ReadError> {
    let from = position.offset;
    let max = position.max_bytes;
    loop {
        let removals = match position.isolation {
            Isolation::ReadUncommitted => None,
            Isolation::ReadCommitted => Some(reader.removals()),
        };
        let (bytes, next) = read_some(reader.clone(), from, max, committed).await?;
        let Some(removals) = removals else { return Ok(Slice { bytes, next, aborted: Vec::new() }) };
        if let Some(aborted) = reader.aborted(removals, from, next) {
            return Ok(Slice { bytes, next, aborted });
        }
    }
}

async fn read_some(
    reader: LogReader,
    from: Offset,
    max: usize,
    committed: Offset,
) -> Result<(Bytes, Offset), ReadError> {
    // Handing a read to another thread costs more than a small one itself, and a large one would then be sent
    // from another processor's cache.
    let at_hand = reader.read_tail(from, max, committed).or_else(|| reader.read_cached(from, max, committed));
    if let Some(read) = at_hand {
        return Ok((read.bytes, read.end));
    }
    let read = vltava_threads::offload(move || reader.read(from, max, committed)).await;
    match read {
        Ok(read) => read.map(|read| (read.bytes, read.end)),
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}

/// Consumers use the offsets in the error to apply `auto.offset.reset`.
fn out_of_range(position: &Position, start: Offset) -> Refusal {
    let requested = position.offset;
    let committed = position.reported_end(position.isolation);
    let message = format!(
        "offset {requested} is not in [{start}, {committed}]: begin at the earliest or the latest offset"
    );
    Refusal {
        log_start: Some(start),
        high_watermark: Some(committed),
        ..Refusal::new(ErrorCode::OffsetOutOfRange, message)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Poll;

    use vltava_storage::{Fault, FaultPoint, MemoryStorage};

    use super::*;
    use crate::testing;

    #[tokio::test]
    async fn a_leader_without_a_controller_does_not_report_an_offset_beyond_its_end_as_out_of_range() {
        let (state, handle) = testing::lead_internal(&MemoryStorage::new(), "orders").await;
        let at = |offset| Position {
            handle: handle.clone(),
            offset: Offset::new(offset),
            max_bytes: 1,
            epoch: None,
            isolation: Isolation::ReadUncommitted,
            role: ReadRole::Leader,
        };
        assert!(read(&state, &at(0)).await.unwrap().bytes.is_empty());
        // Another broker may have led since, and have a record there.
        assert_eq!(read(&state, &at(1)).await.unwrap_err().code, ErrorCode::NotLeaderOrFollower);
    }

    #[tokio::test]
    async fn a_cached_read_does_not_leave_its_thread_and_an_unreadable_sector_is_a_storage_error() {
        let storage = MemoryStorage::new();
        let (state, handle) = testing::lead_internal(&storage, "orders").await;
        let first = testing::produce(&handle, &[&[1; 200_000]]).await;
        // These push the first batch out of the log's tail.
        for _ in 0..2 {
            testing::produce(&handle, &[&[2; 200_000]]).await;
        }
        let isolation = Isolation::ReadUncommitted;
        let position = Position {
            handle,
            offset: Offset::ZERO,
            max_bytes: 1,
            epoch: None,
            isolation,
            role: ReadRole::Leader,
        };
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        let polled = std::pin::pin!(read(&state, &position)).poll(&mut context);
        assert!(matches!(&polled, Poll::Ready(Ok(slice)) if slice.bytes.len() == first));

        let (path, error) = (".log".to_owned(), std::io::ErrorKind::Other);
        storage.inject(Fault { at: FaultPoint::Read, path, after: 0, times: 1, error });
        assert_eq!(read(&state, &position).await.unwrap_err().code, ErrorCode::KafkaStorageError);
    }

    #[tokio::test]
    async fn produced_and_fetched_records_are_counted() {
        let (state, handle) = testing::lead_internal(&MemoryStorage::new(), "orders").await;
        let first = testing::produce(&handle, &[b"a", b"b", b"c"]).await as u64;
        let second = testing::produce(&handle, &[b"d"]).await as u64;
        let at = |offset| Position {
            handle: handle.clone(),
            offset: Offset::new(offset),
            max_bytes: 1 << 20,
            epoch: None,
            isolation: Isolation::ReadUncommitted,
            role: ReadRole::Leader,
        };
        // From inside the first batch, then the last batch again, then nothing.
        for (offset, bytes) in [(1, first + second), (3, second), (4, 0)] {
            assert_eq!(read(&state, &at(offset)).await.unwrap().bytes.len() as u64, bytes);
        }
        let counted = handle.shared().traffic().topic().read();
        assert_eq!(counted, [2, 4, first + second, 3, 5, first + 2 * second]);
    }
}
