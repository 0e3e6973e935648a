//! Searches a range of one partition. Each search has a thread of its own at a low priority, so it gets little of the time that
//! producers and consumers want.

mod hits;
mod scan;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};
use vltava_filter::Filter;
use vltava_model::{ErrorCode, Offset, Refusal};
use vltava_proto::v1::SearchResponse;

use self::scan::Scan;
use super::offsets::{self, OffsetSpec};
use super::read::{self, Isolation, Position, ReadRole};
use super::{remote, target};
use crate::shard::handle::PartitionHandle;
use crate::state::BrokerState;

const SEARCHES_AT_ONCE: usize = 2;
/// Well below the timeouts of clients.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(4);
pub const READ_BYTES_MAX: usize = 64 << 20;

/// The turns of a broker's searches, in the order of their arrival.
#[derive(Clone)]
pub struct Searches(Arc<Semaphore>);

pub struct Search {
    pub handle: PartitionHandle,
    pub isolation: Isolation,
    pub filter: Filter,
    pub start: Offset,
    /// `None` for the end of what can be read now.
    pub end: Option<Offset>,
    pub is_newest_first: bool,
    pub hits_max: usize,
    pub read_bytes_max: usize,
}

impl Default for Searches {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(SEARCHES_AT_ONCE)))
    }
}

impl Searches {
    /// `grant` is called when it is the search's turn, and says how many bytes its records may have.
    pub async fn run(
        &self,
        state: &Arc<BrokerState>,
        search: Search,
        grant: impl FnOnce() -> usize,
    ) -> Result<SearchResponse, Refusal> {
        let (offsets, deleted_offsets) = resolve(state, &search).await?;
        if search.hits_max == 0 || offsets.is_empty() {
            return Ok(Scan::new(state.clone(), search, (offsets, deleted_offsets), 0).into_response());
        }
        let busy = || {
            Refusal::new(
                ErrorCode::ThrottlingQuotaExceeded,
                format!("node {} is busy with other searches", state.node_id),
            )
        };
        let turn =
            tokio::time::timeout(QUEUE_TIMEOUT, self.0.clone().acquire_owned()).await.map_err(|_| busy())?;
        let partition = search.handle.clone();
        let scan = Scan::new(state.clone(), search, (offsets, deleted_offsets), grant());
        let ((reply, replied), runtime) = (oneshot::channel(), Handle::current());
        let work = move || {
            #[cfg(target_os = "linux")]
            yield_to_other_threads();
            let result = scan.run(&runtime, &|| reply.is_closed());
            drop(turn);
            // The client may be gone.
            let _ = reply.send(result);
        };
        vltava_threads::spawn("search", work).map_err(|_| busy())?;
        let response = replied.await.map_err(|_| busy())??;
        partition.shared().traffic().searched(response.searched_records, response.read_bytes);
        Ok(response)
    }
}

/// Puts the calling thread into the scheduler's idle class, which any other thread preempts at once; a thread that is only nice
/// first uses up its slice. A process may lack the right to undo it, so no pool lends the thread.
#[cfg(target_os = "linux")]
fn yield_to_other_threads() {
    // SAFETY: all zeros are a valid `sched_param`, which outlives the call.
    if unsafe { libc::sched_setscheduler(0, libc::SCHED_IDLE, &std::mem::zeroed()) } != 0 {
        tracing::debug!(error = %std::io::Error::last_os_error(), "a search keeps its priority");
    }
}

/// The offsets that can be searched, and how many of the requested ones are deleted.
async fn resolve(state: &Arc<BrokerState>, search: &Search) -> Result<(Range<Offset>, u64), Refusal> {
    let Search { handle, isolation, .. } = search;
    let find = async |at| Ok::<_, Refusal>(offsets::find(state, handle, None, at, *isolation).await?.offset);
    let (log_start, readable) = (find(OffsetSpec::Earliest).await?, find(OffsetSpec::Latest).await?);
    let (log_start, readable) = (log_start.unwrap_or_default(), readable.unwrap_or_default());
    let mut end = search.end.unwrap_or(readable);
    if end > handle.shared().log_end() {
        // The rest was given up, unless another leader has it.
        let position = Position {
            handle: handle.clone(),
            offset: end,
            max_bytes: 0,
            epoch: None,
            isolation: *isolation,
            role: ReadRole::Leader,
        };
        read::confirm_leadership(state, &position).await?;
        end = readable;
    }
    if end > readable.max(log_start) {
        return Err(target::explain(state, handle.partition(), ErrorCode::OffsetNotAvailable));
    }
    let deleted = log_start.min(end).since(search.start);
    let mut start = search.start.max(log_start).min(end);
    // A lookup by timestamp skips the older segments in the remote store. Local segments are skipped batch by batch, during the scan.
    if let Some(timestamps) =
        search.filter.batch_timestamps().filter(|_| remote::is_remote(handle.shared(), start))
    {
        start = find(OffsetSpec::Timestamp(*timestamps.start()))
            .await?
            .map_or(end, |first| first.clamp(start, end));
    }
    Ok((start..end, deleted))
}

#[cfg(test)]
mod tests {
    use vltava_storage::{Fault, FaultPoint, MemoryStorage};

    use super::*;
    use crate::testing;

    #[test]
    fn the_blocking_pool_does_not_inherit_the_idle_priority() {
        let (started, policies) = std::sync::mpsc::channel();
        // SAFETY: the call takes no pointer.
        let report = move || started.send(unsafe { libc::sched_getscheduler(0) }).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .on_thread_start(report)
            .build()
            .unwrap();
        runtime.block_on(async {
            let storage = MemoryStorage::new();
            let (state, handle) = testing::lead_internal(&storage, "orders").await;
            // The later batches push the first one out of the log's tail.
            for _ in 0..3 {
                testing::produce(&handle, &[&[1; 200_000]]).await;
            }
            assert_eq!(policies.try_iter().count(), 0, "the pool must be empty before the search");
            // A read that fails in the page cache is repeated in the pool.
            let error = std::io::ErrorKind::Other;
            storage.inject(Fault {
                at: FaultPoint::Read,
                path: ".log".to_owned(),
                after: 0,
                times: 10,
                error,
            });
            let search = Search {
                handle,
                isolation: Isolation::ReadUncommitted,
                filter: Filter::new(&Default::default()).unwrap(),
                start: Offset::ZERO,
                end: None,
                is_newest_first: false,
                hits_max: 1,
                read_bytes_max: READ_BYTES_MAX,
            };
            let refusal = Searches::default().run(&state, search, || 1 << 20).await.unwrap_err();
            assert_eq!(refusal.code, ErrorCode::KafkaStorageError);
        });
        let policies: Vec<_> = policies.try_iter().collect();
        assert!(!policies.is_empty() && !policies.contains(&libc::SCHED_IDLE), "{policies:?}");
    }
}
