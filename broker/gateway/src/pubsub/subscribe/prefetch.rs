//! A subscriber's readers, and the records that they have fetched but that are not delivered yet.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::AbortHandle;
use tokio::time::Instant;
use vltava_broker_core::request_memory::kib;
use vltava_broker_core::state::BrokerState;
use vltava_broker_grpc::plain::memory_size;
use vltava_model::{Offset, TopicPartition};

use super::reader::{FetchedChunk, PartitionReader, ReadPosition, ReaderContext, ReaderEvent, chunk_bytes};
use super::settings::SubscriberSettings;

/// One chunk is fetched while the other is delivered.
const BUFFER_CHUNKS: usize = 2;

/// Other subscribers may wait for memory, so a chunk is evicted after this time, and later fetched again.
const HOLD_TIME: Duration = Duration::from_secs(5);
/// The same while memory is short.
const SHORT_HOLD_TIME: Duration = Duration::from_millis(100);

/// A slow subscriber can need minutes for one chunk. After this time, its other partitions get their turn.
const TURN_TIME: Duration = Duration::from_secs(3);

/// A chunk with this many records shows that its partition has a backlog.
const BACKLOG_RECORDS: usize = 500;

struct ReaderTask {
    task: AbortHandle,
    _limit: OwnedSemaphorePermit,
}

impl Drop for ReaderTask {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub struct BufferedChunk {
    pub partition: TopicPartition,
    pub chunk: FetchedChunk,
    /// Whether it takes more than one delivery.
    pub is_split: bool,
    fetched_at: Instant,
    first_delivery_at: Option<Instant>,
    /// `None` once it is evicted, or if it may stay.
    evict_at: Option<Instant>,
    /// An evicted chunk keeps its room, so that nothing else is fetched until the subscriber continues.
    evicted: Option<EvictedRecords>,
}

#[derive(Clone, Copy)]
struct EvictedRecords {
    first: Offset,
    count: usize,
    first_bytes: usize,
}

impl BufferedChunk {
    pub fn record_count(&self) -> usize {
        self.evicted.map_or(self.chunk.records.len(), |it| it.count)
    }

    /// It survives an eviction, so that a record is fetched again only when it can be delivered.
    pub fn first_record_bytes(&self) -> usize {
        self.evicted
            .map(|it| it.first_bytes)
            .or(self.chunk.records.as_slice().first().map(memory_size))
            .unwrap_or(0)
    }

    /// The offset of the first undelivered record, or the chunk's end.
    pub fn position(&self) -> Offset {
        self.chunk.records.as_slice().first().map_or(self.chunk.end, |record| Offset::new(record.offset))
    }
}

pub struct PrefetchBuffer {
    context: Arc<ReaderContext>,
    events: mpsc::UnboundedReceiver<ReaderEvent>,
    readers: BTreeMap<TopicPartition, ReaderTask>,
    /// The partitions whose readers wait for the end of a confinement, and where they continue.
    suspended: BTreeMap<TopicPartition, Offset>,
    chunks: VecDeque<BufferedChunk>,
    /// No chunk expires earlier.
    next_eviction: Option<Instant>,
}

impl PrefetchBuffer {
    pub fn new(state: Arc<BrokerState>, group: String, settings: SubscriberSettings) -> Self {
        let (sender, events) = mpsc::unbounded_channel();
        let room = Arc::new(Semaphore::new(BUFFER_CHUNKS * kib(chunk_bytes(&state))));
        let context =
            Arc::new(ReaderContext { state, group, settings, room, is_slow: false.into(), events: sender });
        Self {
            context,
            events,
            readers: BTreeMap::new(),
            suspended: BTreeMap::new(),
            chunks: VecDeque::new(),
            next_eviction: None,
        }
    }

    pub fn start(&mut self, partition: TopicPartition, position: ReadPosition, limit: OwnedSemaphorePermit) {
        self.readers.insert(partition, ReaderTask { task: self.spawn(partition, position), _limit: limit });
    }

    fn spawn(&self, partition: TopicPartition, position: ReadPosition) -> AbortHandle {
        tokio::spawn(PartitionReader::run(self.context.clone(), partition, position)).abort_handle()
    }

    pub fn stop(&mut self, partition: TopicPartition) {
        self.readers.remove(&partition);
        self.suspended.remove(&partition);
        self.chunks.retain(|it| it.partition != partition);
    }

    /// The lowest partition with a backlog, which the assignors take from a member last. Otherwise the fullest one.
    pub fn partition_for_guess(&self) -> Option<TopicPartition> {
        let rank = |it: &&BufferedChunk| (it.record_count().min(BACKLOG_RECORDS), Reverse(it.partition));
        self.chunks.iter().max_by_key(rank).map(|it| it.partition)
    }

    /// Leaves the whole buffer to one partition. Others that have fetched records stop reading.
    pub fn confine(&mut self, only: TopicPartition, position_of: impl Fn(TopicPartition) -> Offset) {
        self.chunks.retain(|&BufferedChunk { partition, .. }| {
            if partition != only {
                self.readers[&partition].task.abort();
                self.suspended.insert(partition, position_of(partition));
            }
            partition == only
        });
    }

    pub fn end_confinement(&mut self) {
        for (partition, position) in std::mem::take(&mut self.suspended) {
            self.fetch_again(partition, position);
        }
    }

    /// The next event of a reader that has not been stopped. It is cancel safe.
    pub async fn receive(&mut self) -> ReaderEvent {
        loop {
            let event = self.events.recv().await.expect("the context keeps the channel open");
            let is_current =
                self.readers.get(&event.partition).is_some_and(|it| it.task.id() == event.reader);
            if is_current && !self.suspended.contains_key(&event.partition) {
                return event;
            }
        }
    }

    pub fn push(&mut self, partition: TopicPartition, mut chunk: FetchedChunk, now: Instant) {
        let budget = &self.context.state.memory;
        let records = chunk.records.as_slice();
        let hold_time = if chunk.memory.is_some() {
            Some(if budget.relay_prefetch.is_short() { SHORT_HOLD_TIME } else { HOLD_TIME })
        } else if records.is_empty() {
            None
        } else {
            // A slow subscriber's chunk stays, in memory that nobody waits for.
            chunk.memory =
                budget.relay_responses.take_for_slow_subscriber(records.iter().map(memory_size).sum());
            chunk.memory.is_none().then_some(SHORT_HOLD_TIME)
        };
        let evict_at = hold_time.map(|time| now + time);
        self.next_eviction = self.next_eviction.into_iter().chain(evict_at).min();
        self.chunks.push_back(BufferedChunk {
            partition,
            chunk,
            is_split: false,
            fetched_at: now,
            first_delivery_at: None,
            evict_at,
            evicted: None,
        });
    }

    /// Stops all readers, and releases their memory.
    pub fn clear(&mut self) {
        self.readers.clear();
        self.suspended.clear();
        self.chunks.clear();
        while self.events.try_recv().is_ok() {}
    }

    pub fn peek(&self) -> Option<&BufferedChunk> {
        self.chunks.front()
    }

    /// Removes the first chunk if it has nothing to deliver.
    pub fn pop_empty(&mut self) -> Option<BufferedChunk> {
        self.chunks.pop_front_if(|it| it.record_count() == 0)
    }

    /// Ends a delivery from the first chunk. A subscriber that drains a chunk quickly is no longer slow.
    pub fn close_first(&mut self, now: Instant) {
        if let Some(drained) = self.pop_empty() {
            if now < drained.fetched_at + SHORT_HOLD_TIME {
                self.context.is_slow.store(false, Ordering::Relaxed);
            }
        } else if let Some(first) = self.chunks.front_mut()
            && *first.first_delivery_at.get_or_insert(now) + TURN_TIME <= now
            && self.readers.len() > 1
        {
            let partition = first.partition;
            let position = first.position();
            self.context.is_slow.store(true, Ordering::Relaxed);
            self.fetch_again(partition, position);
        }
    }

    /// The first chunk, to take records from. If it was evicted, it is fetched again instead.
    pub fn open_first(&mut self) -> Option<&mut BufferedChunk> {
        let &BufferedChunk { partition, evicted, .. } = self.chunks.front()?;
        let Some(evicted) = evicted else { return self.chunks.front_mut() };
        self.fetch_again(partition, evicted.first);
        None
    }

    /// Drops the partition's chunks. Its reader waits for room behind the other partitions.
    fn fetch_again(&mut self, partition: TopicPartition, offset: Offset) {
        let task = self.spawn(partition, ReadPosition::Offset(offset));
        let reader = self.readers.get_mut(&partition).expect("a stopped partition has no chunks");
        std::mem::replace(&mut reader.task, task).abort();
        self.chunks.retain(|it| it.partition != partition);
    }

    /// Returns when it has to be called again.
    pub fn evict_expired(&mut self, now: Instant) -> Option<Instant> {
        if self.next_eviction.is_some_and(|at| at <= now) {
            for buffered in self.chunks.iter_mut().filter(|it| it.evict_at.is_some_and(|at| at <= now)) {
                buffered.evicted = Some(EvictedRecords {
                    first: buffered.position(),
                    count: buffered.record_count(),
                    first_bytes: buffered.first_record_bytes(),
                });
                buffered.chunk.records = Default::default();
                buffered.chunk.memory = None;
                buffered.evict_at = None;
                self.context.is_slow.store(true, Ordering::Relaxed);
            }
            self.next_eviction = self.chunks.iter().filter_map(|it| it.evict_at).min();
        }
        self.next_eviction
    }
}
