//! Backlogs: the number and age of the records from an offset on. Each partition's leader measures its own,
//! and other brokers batch their queries to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use vltava_commitlog::log::{LogReader, ReadError};
use vltava_model::{NodeId, Offset, PartitionIndex, TopicId, TopicPartition};
use vltava_proto::v1::{self, MeasureBacklogsRequest};

use super::read::DOWNLOADS_MAX;
use super::remote;
use super::unread::Unread;
use crate::peers::Route;
use crate::shard::handle::PartitionHandle;
use crate::state::BrokerState;

/// The time limit for a leader's timestamp lookups; the remaining partitions get no timestamp.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

const PARTITIONS_PER_REQUEST: usize = 10_000;

/// A partition whose backlog is measured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    pub partition: TopicPartition,
    /// The first record from this offset on is looked up for its timestamp.
    pub from: Option<Offset>,
    /// `client.id` of the member that reads it.
    pub client_id: Option<Arc<str>>,
}

/// The readable records of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backlog {
    /// The first offset that can be read.
    pub log_start: Offset,
    /// The high watermark.
    pub end: Offset,
    /// The first record at or after the queried offset.
    pub first_record: Option<Offset>,
    /// Its timestamp, in milliseconds since 1970; `None` where there is none, or none was found in time.
    /// Without `first_record` it is an estimate, since the remote store has not delivered the record.
    pub timestamp_ms: Option<i64>,
    /// How many offsets shortly after the queried one hold no visible record: see [`Unread`].
    pub invisible: u64,
    /// The last stable offset while a transaction is open.
    pub last_stable: Option<Offset>,
    /// Whether the query's client is throttled by its quotas.
    pub is_throttled: bool,
    /// The time since the last fetch by any client.
    pub time_since_fetch: Duration,
}

impl Backlog {
    /// The number of records from `from` on, which must be the queried offset.
    pub fn records(&self, from: Offset) -> u64 {
        self.offsets(from).saturating_sub(self.invisible)
    }

    /// The same for a share group that has finished some of the offsets behind `from`. Markers and aborted
    /// records may be among those, and must not be subtracted twice.
    pub fn unfinished(&self, from: Offset, finished: u64) -> u64 {
        if finished == 0 { self.records(from) } else { self.offsets(from).saturating_sub(finished) }
    }

    /// Adds the result of a log lookup.
    pub fn add(&mut self, Unread { first_record, timestamp_ms, invisible }: Unread) {
        (self.first_record, self.timestamp_ms, self.invisible) = (first_record, timestamp_ms, invisible);
    }

    /// The result of the log lookup.
    pub fn unread(&self) -> Unread {
        Unread { first_record: self.first_record, timestamp_ms: self.timestamp_ms, invisible: self.invisible }
    }

    fn offsets(&self, from: Offset) -> u64 {
        self.end.get().saturating_sub(from.max(self.log_start).get())
    }

    /// The age of the first record, if known.
    pub fn age_ms(&self, from: Offset, now_ms: i64) -> Option<u64> {
        if self.records(from) == 0 {
            return Some(0);
        }
        let age = now_ms.saturating_sub(self.timestamp_ms?);
        Some(u64::try_from(age).unwrap_or(0))
    }
}

/// Queries the leaders: one result for each query, in order; `None` where no leader responds.
pub fn measure<'a>(state: &'a Arc<BrokerState>, queries: &'a [Query]) -> BoxFuture<'a, Vec<Option<Backlog>>> {
    Box::pin(async move {
        let image = state.image();
        let mut by_leader: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        for (index, query) in queries.iter().enumerate() {
            if let Some(leader) = image.partition(query.partition).and_then(|partition| partition.leader) {
                by_leader.entry(leader).or_default().push(index);
            }
        }
        let mut tasks = JoinSet::new();
        for (leader, indexes) in by_leader {
            let state = state.clone();
            let queries = indexes.iter().map(|index| queries[*index].clone()).collect::<Vec<_>>();
            tasks.spawn(async move { (indexes, measure_on(&state, leader, &queries).await) });
        }
        let mut found = vec![None; queries.len()];
        for (indexes, responses) in tasks.join_all().await {
            for (index, response) in indexes.into_iter().zip(responses) {
                found[index] = response;
            }
        }
        found
    })
}

async fn measure_on(state: &Arc<BrokerState>, leader: NodeId, queries: &[Query]) -> Vec<Option<Backlog>> {
    let mut responses = Vec::with_capacity(queries.len());
    for queries in queries.chunks(PARTITIONS_PER_REQUEST) {
        let more = match leader == state.node_id {
            true => measure_local(state, queries.to_vec()).await,
            false => measure_remote(state, leader, queries).await,
        };
        if more.len() != queries.len() {
            // The remaining requests would fail, too.
            break;
        }
        responses.extend(more);
    }
    responses
}

async fn measure_remote(state: &BrokerState, leader: NodeId, queries: &[Query]) -> Vec<Option<Backlog>> {
    let partitions = queries.iter().map(Query::to_proto).collect();
    let call =
        async |route: Route| route.group_peer().measure_backlogs(MeasureBacklogsRequest { partitions }).await;
    match state.peers.request(leader, RESPONSE_TIMEOUT, call).await {
        Ok(response) => response.partitions.iter().map(Backlog::from_proto).collect(),
        Err(refusal) => {
            tracing::debug!(%leader, %refusal, "can't fetch backlogs from a leader");
            Vec::new()
        }
    }
}

/// Measures partitions that are led here: one result for each query, in order.
pub fn measure_local(state: &Arc<BrokerState>, queries: Vec<Query>) -> BoxFuture<'_, Vec<Option<Backlog>>> {
    Box::pin(async move {
        let mut responses = Vec::with_capacity(queries.len());
        let mut lookups = Vec::new();
        let mut downloads = JoinSet::new();
        let download_slots = Arc::new(Semaphore::new(DOWNLOADS_MAX));
        let throttled: BTreeSet<String> =
            state.access().throttled_clients().into_iter().map(|client| client.client_id).collect();
        for (at, query) in queries.into_iter().enumerate() {
            let led = state
                .partition(query.partition)
                .and_then(|handle| leader_backlog(&handle).map(|led| (handle, led)));
            let is_throttled = query.client_id.is_some_and(|id| throttled.contains(&*id));
            responses.push(led.as_ref().map(|(_, (backlog, _))| Backlog { is_throttled, ..*backlog }));
            if let (Some((handle, (backlog, reader))), Some(from)) = (led, query.from)
                && backlog.offsets(from) > 0
            {
                let from = from.max(backlog.log_start);
                if remote::is_remote(handle.shared(), from) {
                    let scan = scan_remote(state.clone(), handle.clone(), from, download_slots.clone());
                    downloads.spawn(async move { Some((at, scan.await?)) });
                }
                lookups.push((at, handle, reader, from, backlog.end));
            }
        }
        if lookups.is_empty() {
            return responses;
        }
        let deadline = Instant::now() + LOOKUP_TIMEOUT;
        let lookup = vltava_threads::offload(move || {
            let in_time = lookups.into_iter().take_while(|_| Instant::now() < deadline);
            let found =
                in_time.map(|(at, handle, reader, from, end)| (at, scan_unread(&handle, &reader, from, end)));
            found.collect::<Vec<_>>()
        });
        let found = lookup.await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
        // The results of downloads come last, and replace the estimates.
        for (at, unread) in found.into_iter().chain(downloads.join_all().await.into_iter().flatten()) {
            if let Some(response) = &mut responses[at] {
                response
                    .add(Unread { timestamp_ms: unread.timestamp_ms.or(response.timestamp_ms), ..unread });
            }
        }
        responses
    })
}

/// A leader's offsets, without a lookup in the log; `None` until its high watermark has reached its own
/// epoch.
fn leader_backlog(handle: &PartitionHandle) -> Option<(Backlog, LogReader)> {
    let shared = handle.shared();
    let (_, epoch_start, reader) = shared.check_leader(None).ok()?;
    let log_start = shared.log_start();
    let end = shared.high_watermark();
    // Read after the high watermark, so that it is lower only if a transaction is open.
    let last_stable = Some(shared.last_stable()).filter(|stable| *stable < end);
    let backlog = Backlog {
        log_start,
        end,
        first_record: None,
        timestamp_ms: None,
        invisible: 0,
        last_stable,
        is_throttled: false,
        time_since_fetch: shared.traffic().time_since_fetch(),
    };
    (end >= epoch_start).then_some((backlog, reader))
}

/// `None` if the store is slow or fails. The read itself reports a failure to the log and to `cluster health`.
async fn scan_remote(
    state: Arc<BrokerState>,
    handle: PartitionHandle,
    from: Offset,
    slots: Arc<Semaphore>,
) -> Option<Unread> {
    let scan = async {
        let slot = slots.acquire().await.ok()?;
        // A download outlives the timeout, so only a scan that succeeds frees its slot.
        slot.forget();
        let unread = Unread::scan_remote(&state, handle, from).await.ok()?;
        slots.add_permits(1);
        Some(unread)
    };
    tokio::time::timeout(LOOKUP_TIMEOUT, scan).await.ok()?
}

fn scan_unread(handle: &PartitionHandle, reader: &LogReader, from: Offset, end: Offset) -> Unread {
    let scanned = match remote::is_remote(handle.shared(), from) {
        true => Unread::estimate(handle, reader, from, end),
        false => Unread::scan(reader, from, end),
    };
    match scanned {
        Ok(unread) => unread,
        // Records were deleted meanwhile.
        Err(ReadError::OutOfRange { .. }) => Unread::default(),
        Err(error) => {
            handle.shared().report_read_error(reader, &error);
            Unread::default()
        }
    }
}

impl Query {
    fn to_proto(&self) -> v1::BacklogQuery {
        v1::BacklogQuery {
            topic_id: self.partition.topic.to_wire(),
            partition: self.partition.partition.get(),
            offset: self.from.map(Offset::get),
            client_id: self.client_id.as_deref().unwrap_or_default().to_owned(),
        }
    }

    /// `None` without a valid topic id.
    pub fn from_proto(query: &v1::BacklogQuery) -> Option<Self> {
        let topic = TopicId::from_slice(&query.topic_id)?;
        let partition = TopicPartition::new(topic, PartitionIndex::new(query.partition));
        let client_id = Some(&*query.client_id).filter(|id| !id.is_empty()).map(Arc::from);
        Some(Self { partition, from: query.offset.map(Offset::new), client_id })
    }
}

impl Backlog {
    /// `known` is `None` where this broker does not lead.
    pub fn to_proto(known: Option<Self>) -> v1::Backlog {
        known.map_or_else(v1::Backlog::default, |backlog| v1::Backlog {
            is_led: true,
            log_start_offset: backlog.log_start.get(),
            high_watermark: backlog.end.get(),
            timestamp_ms: backlog.timestamp_ms,
            invisible: backlog.invisible,
            last_stable_offset: backlog.last_stable.map(Offset::get),
            is_throttled: backlog.is_throttled,
            not_fetched_ms: u64::try_from(backlog.time_since_fetch.as_millis()).unwrap_or(u64::MAX),
            first_record_offset: backlog.first_record.map(Offset::get),
        })
    }

    fn from_proto(sent: &v1::Backlog) -> Option<Self> {
        sent.is_led.then(|| Self {
            log_start: Offset::new(sent.log_start_offset),
            end: Offset::new(sent.high_watermark),
            timestamp_ms: sent.timestamp_ms,
            invisible: sent.invisible,
            last_stable: sent.last_stable_offset.map(Offset::new),
            is_throttled: sent.is_throttled,
            time_since_fetch: Duration::from_millis(sent.not_fetched_ms),
            first_record: sent.first_record_offset.map(Offset::new),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_records_are_not_counted() {
        let at = Offset::new;
        let backlog = Backlog {
            log_start: at(10),
            end: at(30),
            first_record: None,
            timestamp_ms: Some(1_000),
            invisible: 0,
            last_stable: None,
            is_throttled: false,
            time_since_fetch: Duration::ZERO,
        };
        assert_eq!([0, 10, 12, 30, 31].map(|from| backlog.records(at(from))), [20, 20, 18, 0, 0]);
        assert_eq!(backlog.age_ms(at(12), 1_500), Some(500));
        assert_eq!(backlog.age_ms(at(12), 900), Some(0), "a future timestamp has age 0");
        assert_eq!(backlog.age_ms(at(30), 1_500), Some(0));
        let unknown = Backlog { timestamp_ms: None, ..backlog };
        assert_eq!((unknown.age_ms(at(12), 1_500), unknown.age_ms(at(30), 1_500)), (None, Some(0)));
        let marker = Backlog { invisible: 1, ..unknown };
        assert_eq!(marker.unfinished(at(27), 2), 1, "the marker is one of the two");
        assert_eq!((marker.records(at(29)), marker.age_ms(at(29), 1_500)), (0, Some(0)));
    }
}
