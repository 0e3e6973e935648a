//! Waits until several partitions together have enough bytes, and reads them within one size limit.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use futures_util::FutureExt;
use futures_util::future::{OptionFuture, select_ok};
use tokio::time::Instant;
use vltava_commitlog::log::LogReader;
use vltava_model::{Offset, Refusal};

use super::{
    DOWNLOADS_MAX, DeferredRead, DeferredReads, Position, Slice, YIELD_BYTES, count_as_fetched, read,
};
use crate::requests::remote;
use crate::state::BrokerState;
use crate::wake_set::WakeSet;

/// Limits on a read across all its partitions.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Wait until this many bytes are available.
    pub min_bytes: usize,
    /// The first batch is returned even if it is larger.
    pub max_bytes: usize,
    pub deadline: Instant,
}

/// How many bytes are available from a position, measured without reading them.
#[derive(Clone, Copy, Debug)]
struct AvailableBytes {
    bytes: usize,
    up_to: Offset,
}

/// The state of a waiting read, which its caller can resume with further positions.
#[derive(Default)]
pub struct ReadWait {
    interrupt: Option<Arc<WakeSet<u64>>>,
    measured: Vec<AvailableBytes>,
    download_deadline: Option<Instant>,
}

impl ReadWait {
    /// A mark in `interrupt` ends the wait without a read.
    pub fn new(interrupt: Option<Arc<WakeSet<u64>>>) -> Self {
        Self { interrupt, ..Self::default() }
    }
}

/// Reads from several partitions. Returns when `min_bytes` are available, the deadline has passed, or one
/// partition can't be read: one result per position, in order. `grant` is called before reading with the
/// number of bytes, and may allow fewer.
///
/// If some records have to come from the remote store, it returns as soon as there are any, and `remote.fetch.max.wait.ms`
/// takes the place of the deadline. It never holds back the records of other partitions for them.
pub async fn read_any(
    state: &Arc<BrokerState>,
    positions: &[Position],
    limits: Limits,
    grant: impl FnMut(usize) -> usize,
) -> Vec<Result<Slice, Refusal>> {
    let results = read_or_defer(state, positions, limits, grant, None, &mut ReadWait::default()).await;
    results.expect("nothing interrupts the read")
}

/// Like [`read_any`], but adds large reads from segment files to `deferred` instead of performing them. Their
/// slices are complete except for the bytes. Returns `None` if the wait is interrupted.
pub async fn read_or_defer(
    state: &Arc<BrokerState>,
    positions: &[Position],
    limits: Limits,
    mut grant: impl FnMut(usize) -> usize,
    mut deferred: Option<&mut DeferredReads>,
    wait: &mut ReadWait,
) -> Option<Vec<Result<Slice, Refusal>>> {
    let (limits, mut download) = match state
        .remote
        .as_ref()
        .filter(|_| positions.iter().any(Position::is_remote))
    {
        Some(remote) => {
            let deadline = *wait.download_deadline.get_or_insert(Instant::now() + remote.config.fetch_wait);
            (Limits { min_bytes: 1, deadline, ..limits }, Some(Box::pin(first_download(state, positions))))
        }
        None => (limits, None),
    };
    let mut is_downloaded = false;
    let mut is_any_record_enough = limits.min_bytes <= 1 && download.is_none();
    loop {
        let is_expired = is_downloaded || limits.deadline <= Instant::now();
        let is_ready = is_expired
            || limits.min_bytes == 0
            || (is_any_record_enough && positions.iter().any(Position::has_records));
        // Register before checking, so that no wakeup is missed. A read that will not wait saves that cost.
        let watched = if is_ready { &[] } else { positions };
        let mut moved: Vec<_> =
            watched.iter().map(|position| Box::pin(position.handle.shared().changed())).collect();
        if is_ready || is_enough(positions, &mut wait.measured, limits).await {
            let results = read_all(state, positions, grant(limits.max_bytes), deferred.as_deref_mut()).await;
            let has_deferred = deferred.as_ref().is_some_and(|reads| !reads.is_empty());
            if is_expired || has_deferred || limits.min_bytes == 0 || !results.iter().all(is_empty) {
                return Some(results);
            }
        }
        if is_ready {
            // The records have just moved to the remote store.
            is_any_record_enough = false;
            continue;
        }
        let any = poll_fn(|context| {
            let has_moved = moved.iter_mut().any(|moved| moved.as_mut().poll(context).is_ready());
            is_downloaded =
                download.as_mut().is_some_and(|download| download.as_mut().poll(context).is_ready());
            if has_moved || is_downloaded { Poll::Ready(()) } else { Poll::Pending }
        });
        let interrupted = OptionFuture::from(wait.interrupt.as_deref().map(WakeSet::wait));
        tokio::select! {
            biased;
            Some(()) = interrupted => return None,
            // After a timeout, whatever is available is read.
            _ = tokio::time::timeout_at(limits.deadline, any) => {}
        }
    }
}

/// Completes when the remote store's batches for one position are in memory. Errors wait for the deadline, since clients
/// repeat a failed fetch at once.
async fn first_download(state: &BrokerState, positions: &[Position]) {
    let remote = positions.iter().filter(|position| position.is_remote()).take(DOWNLOADS_MAX);
    let reads: Vec<_> = remote
        .map(|it| Box::pin(remote::read(state, it.handle.shared(), it.offset, (it.offset, 1))))
        .collect();
    if reads.is_empty() || select_ok(reads).await.is_err() {
        std::future::pending().await
    }
}

fn is_empty(result: &Result<Slice, Refusal>) -> bool {
    result.as_ref().is_ok_and(|slice| slice.bytes.is_empty())
}

/// Whether [`read_any`] would not wait for more bytes at these positions.
pub async fn has_min_bytes(positions: &[Position], limits: Limits) -> bool {
    positions.iter().any(Position::is_remote) || is_enough(positions, &mut Vec::new(), limits).await
}

/// Whether `min_bytes` are available, or an error must be returned at once. Bytes are measured only once.
async fn is_enough(positions: &[Position], measured: &mut Vec<AvailableBytes>, limits: Limits) -> bool {
    let unmeasured = &positions[measured.len()..];
    measured.extend(unmeasured.iter().map(|position| AvailableBytes { bytes: 0, up_to: position.offset }));
    // Never wait for more than can be returned.
    let min_bytes = limits.min_bytes.min(limits.max_bytes);
    let mut bytes = 0;
    for (position, measured) in positions.iter().zip(measured) {
        if position.is_caught_up() {
            continue;
        }
        let shared = position.handle.shared();
        let Ok(reader) = position.check_readable() else { return true };
        if !position.is_in_range() {
            return true;
        }
        if position.is_remote() {
            continue;
        }
        let committed = shared.readable_end(position.isolation);
        while measured.up_to < committed && measured.bytes < position.max_bytes.max(1) {
            if min_bytes <= 1 {
                return true;
            }
            let Some((more, up_to)) = measure(&reader, measured.up_to, min_bytes, committed).await else {
                return true;
            };
            if up_to <= measured.up_to {
                break;
            }
            *measured = AvailableBytes { bytes: measured.bytes + more, up_to };
        }
        bytes += measured.bytes.min(position.max_bytes.max(1));
        if bytes >= min_bytes {
            return true;
        }
    }
    bytes >= min_bytes
}

/// `None` if the log can't be read.
async fn measure(reader: &LogReader, from: Offset, max: usize, committed: Offset) -> Option<(usize, Offset)> {
    if let Some(measured) = reader.measure_tail(from, committed) {
        return Some(measured);
    }
    let reader = reader.clone();
    let measured = vltava_threads::offload(move || reader.measure(from, max, committed)).await;
    measured.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic())).ok()
}

async fn read_all(
    state: &Arc<BrokerState>,
    positions: &[Position],
    max_bytes: usize,
    mut deferred: Option<&mut DeferredReads>,
) -> Vec<Result<Slice, Refusal>> {
    let mut results = Vec::with_capacity(positions.len());
    let mut bytes = 0;
    let mut yielded_at = 0;
    let mut downloads = 0;
    for position in positions {
        if bytes - yielded_at >= YIELD_BYTES {
            tokio::task::yield_now().await;
            yielded_at = bytes;
        }
        let remaining = max_bytes.saturating_sub(bytes);
        let empty = Slice::empty(position.offset);
        if remaining == 0 && bytes > 0 {
            results.push(Ok(empty));
            continue;
        }
        if position.is_caught_up() {
            count_as_fetched(position, &[]);
            results.push(Ok(empty));
            continue;
        }
        let position = Position { max_bytes: position.max_bytes.min(remaining), ..position.clone() };
        if let Some(deferred) = &mut deferred
            && let Some((slice, planned)) = DeferredRead::plan(state, &position)
        {
            // A plan has several batches, so it never exceeds the position's limit.
            bytes += planned.bytes();
            deferred.insert(results.len(), planned);
            results.push(Ok(slice));
            continue;
        }
        let result = if position.is_remote() {
            let at_hand =
                (downloads < DOWNLOADS_MAX).then(|| read(state, &position).now_or_never()).flatten();
            downloads += usize::from(at_hand.is_none());
            at_hand.unwrap_or_else(|| Ok(empty.clone()))
        } else {
            read(state, &position).await
        };
        match result {
            // This partition's first batch exceeds the remaining bytes.
            Ok(slice) if bytes > 0 && slice.bytes.len() > remaining => results.push(Ok(empty)),
            result => {
                bytes += result.as_ref().map_or(0, |slice| slice.bytes.len());
                results.push(result);
            }
        }
    }
    results
}
