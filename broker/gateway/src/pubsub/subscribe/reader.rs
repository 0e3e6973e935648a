//! Reads one partition for a subscriber, through leader changes.
//!
//! A reader that is behind waits for memory before it fetches. One that has caught up must not hold memory while it
//! waits for records, so it sends a small fetch, and discards the response if there is no memory for it.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;
use vltava_broker_core::request_memory::{MemoryPermit, kib, shrink};
use vltava_broker_core::state::BrokerState;
use vltava_broker_grpc::plain::{RecordChunk, RecordsError, Unpacker};
use vltava_model::batch::BatchHeader;
use vltava_model::{Backoff, ErrorCode, Offset, Refusal, TopicPartition};
use vltava_proto::v1::{FetchRequest, Record, offset_query};

use super::settings::SubscriberSettings;
use crate::pubsub::leader::PartitionLeader;

const CHUNK_BYTES_MAX: usize = 4 << 20;
/// A slow subscriber would fetch large chunks again after every eviction. It gets two of this size instead, which it
/// keeps outside the budget for prefetching.
const SLOW_CHUNK_BYTES: usize = 64 << 10;
/// Unpacked records take up to about this many times their stored size. The excess has to be fetched again.
const EXPANSION: usize = 8;

const WAITING_FETCH_BYTES: usize = 32 << 10;
const FETCH_WAIT_MS: u32 = 30_000;

/// Slower than a publisher's, because all readers of a failed leader retry at once.
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

/// If a leader cannot be reached for this long and is not replaced, the subscriber should try another broker.
const UNREACHABLE_TIME_MAX: Duration = Duration::from_secs(30);

/// The most memory for the records of one fetch, unless a single record is larger.
pub fn chunk_bytes(state: &BrokerState) -> usize {
    CHUNK_BYTES_MAX.min(state.memory.relay_prefetch.max_bytes() / 4)
}

/// Consecutive records of one partition. It has none if only the position has moved.
pub struct FetchedChunk {
    pub records: std::vec::IntoIter<Record>,
    /// The offset after the chunk.
    pub end: Offset,
    /// The offset that was out of range, if `end` replaces it.
    pub reset_from: Option<OffsetReset>,
    /// From the budget of all subscribers.
    pub memory: Option<MemoryPermit>,
    _room: Option<MemoryPermit>,
}

/// Why a position was out of range.
#[derive(Clone, Copy)]
pub enum OffsetReset {
    BeforeStart(Offset),
    BeyondEnd(Offset),
}

pub enum ReadOutput {
    /// The start position of a partition without a committed offset.
    Start(Offset),
    Chunk(FetchedChunk),
    /// The reader has stopped.
    Failure(Refusal),
}

pub struct ReaderEvent {
    pub partition: TopicPartition,
    /// Distinguishes the events of a stopped reader from those of its successor.
    pub reader: tokio::task::Id,
    pub output: ReadOutput,
}

/// What the readers of one subscriber share.
pub struct ReaderContext {
    pub state: Arc<BrokerState>,
    pub group: String,
    pub settings: SubscriberSettings,
    /// The free part of the subscriber's buffer, in KiB.
    pub room: Arc<Semaphore>,
    pub is_slow: AtomicBool,
    /// Bounded by `room`.
    pub events: mpsc::UnboundedSender<ReaderEvent>,
}

/// Where a reader begins.
#[derive(Clone, Copy)]
pub enum ReadPosition {
    Offset(Offset),
    Lookup(offset_query::At),
}

pub struct PartitionReader {
    context: Arc<ReaderContext>,
    partition: TopicPartition,
    position: ReadPosition,
    is_behind: bool,
}

impl PartitionReader {
    /// Runs until it is aborted or fails permanently.
    pub async fn run(context: Arc<ReaderContext>, partition: TopicPartition, position: ReadPosition) {
        let mut reader = Self { context, partition, position, is_behind: true };
        let Err(refusal) = reader.read_with_retries().await;
        reader.emit(ReadOutput::Failure(refusal));
    }

    fn leader(&self) -> PartitionLeader<'_> {
        PartitionLeader { state: &self.context.state, partition: self.partition }
    }

    fn emit(&self, output: ReadOutput) {
        // A subscriber that has ended aborts this task.
        let _ = self.context.events.send(ReaderEvent {
            partition: self.partition,
            reader: tokio::task::id(),
            output,
        });
    }

    async fn read_with_retries(&mut self) -> Result<Infallible, Refusal> {
        let mut backoff = RETRY_BACKOFF;
        let mut unreachable_since = None;
        loop {
            let began = Instant::now();
            let Err(refusal) = self.read().await else {
                backoff.reset();
                unreachable_since = None;
                continue;
            };
            let is_unreachable = refusal.code == ErrorCode::BrokerNotAvailable;
            unreachable_since = is_unreachable.then(|| unreachable_since.unwrap_or_else(Instant::now));
            if !self.leader().is_retriable(&refusal)
                || unreachable_since.is_some_and(|since| began >= since + UNREACHABLE_TIME_MAX)
            {
                return Err(refusal);
            }
            tracing::debug!(group = self.context.group, %refusal, "a subscriber's fetch is retried");
            // An unavailable partition must not hold room that the others need.
            self.is_behind = false;
            tokio::time::sleep(backoff.next_delay_with_jitter(rand::random())).await;
        }
    }

    async fn look_up(&self, at: offset_query::At) -> Result<Offset, Refusal> {
        let state = &self.context.state;
        // It queues like a fetch, so that many new subscribers do not flood the leaders.
        let _turn = state.memory.relay_prefetch.acquire(chunk_bytes(state)).await;
        Box::pin(self.leader().list_offset(at, self.context.settings.isolation)).await
    }

    async fn read(&mut self) -> Result<(), Refusal> {
        match self.position {
            ReadPosition::Offset(offset) => match self.read_chunk(offset).await {
                Err(refusal) if refusal.code == ErrorCode::OffsetOutOfRange => {
                    self.reset(offset, refusal).await
                }
                result => result,
            },
            ReadPosition::Lookup(at) => {
                let start = self.look_up(at).await?;
                self.position = ReadPosition::Offset(start);
                self.emit(ReadOutput::Start(start));
                Ok(())
            }
        }
    }

    async fn read_chunk(&mut self, offset: Offset) -> Result<(), Refusal> {
        let ReaderContext { state, settings, room: buffer, .. } = &*self.context;
        let full_bytes = chunk_bytes(state);
        let mut room = None;
        let mut memory = None;
        if self.is_behind {
            room = buffer.clone().acquire_many_owned(kib(full_bytes) as u32).await.ok();
            memory = Some(state.memory.relay_prefetch.acquire(full_bytes).await);
        }
        let is_slow = self.context.is_slow.load(Ordering::Relaxed);
        let mut bytes = if is_slow { SLOW_CHUNK_BYTES } else { full_bytes };
        let request = FetchRequest {
            offset: offset.get(),
            max_bytes: if self.is_behind {
                WAITING_FETCH_BYTES.max(bytes / EXPANSION)
            } else {
                WAITING_FETCH_BYTES
            } as u32,
            max_wait_ms: if self.is_behind { 0 } else { FETCH_WAIT_MS },
            isolation_level: settings.isolation.into(),
            ..FetchRequest::default()
        };
        let response = self.leader().fetch(request).await?;
        let end = Offset::new(response.next_offset);
        if !self.is_behind {
            bytes = bytes.min(response.batches.len() * EXPANSION);
            room = buffer
                .clone()
                .try_acquire_many_owned(kib(if is_slow { full_bytes } else { bytes }) as u32)
                .ok();
            memory = state.memory.relay_prefetch.take(bytes);
        }
        if end <= offset || room.is_none() || memory.is_none() {
            // A new leader can report an end that is not readable yet, so an empty fetch is followed by one that waits.
            self.is_behind = !self.is_behind && offset.get() < response.high_watermark;
            return Ok(());
        }
        let chunk = unpack(response.batches, offset, end, bytes).await?;
        self.is_behind = chunk.next.get() < response.high_watermark;
        self.position = ReadPosition::Offset(chunk.next);
        self.emit(ReadOutput::Chunk(FetchedChunk {
            records: chunk.records.into_iter(),
            end: chunk.next,
            reset_from: None,
            memory: shrink(memory, chunk.bytes).filter(|_| !is_slow || chunk.bytes > SLOW_CHUNK_BYTES),
            _room: if is_slow { room } else { shrink(room, chunk.bytes) },
        }));
        Ok(())
    }

    /// After retention, the log start skips the fewest records. Only an offset beyond the end, as after an unclean
    /// election, is replaced by the start position.
    async fn reset(&mut self, offset: Offset, refusal: Refusal) -> Result<(), Refusal> {
        let (position, reset) = match refusal.log_start.filter(|start| offset < *start) {
            Some(log_start) => (log_start, OffsetReset::BeforeStart(offset)),
            None => (self.look_up(self.context.settings.start).await?, OffsetReset::BeyondEnd(offset)),
        };
        if position == offset {
            return Err(Refusal { code: ErrorCode::OffsetNotAvailable, ..refusal });
        }
        self.position = ReadPosition::Offset(position);
        self.emit(ReadOutput::Chunk(FetchedChunk {
            records: Default::default(),
            end: position,
            reset_from: Some(reset),
            memory: None,
            _room: None,
        }));
        Ok(())
    }
}

async fn unpack(
    batches: Bytes,
    from: Offset,
    end: Offset,
    max_bytes: usize,
) -> Result<RecordChunk, RecordsError> {
    let is_start_skipped = BatchHeader::peek(&batches)?.is_some_and(|header| header.base_offset < from);
    let mut unpacker = Unpacker::new(batches, from, end)?;
    let is_compressed = unpacker.is_compressed();
    let mut unpack = move || {
        let mut chunk = unpacker.next_chunk(max_bytes)?;
        if is_start_skipped || !unpacker.is_done() {
            detach(&mut chunk.records);
        }
        Ok(chunk)
    };
    // A few bytes may decompress to many, which must not block a runtime worker.
    if is_compressed { vltava_threads::joined(vltava_threads::offload(unpack)).await } else { unpack() }
}

/// Copies records that are only a part of their buffer, all of which they would otherwise keep in memory uncounted.
pub fn detach(records: &mut [Record]) {
    let mut buffer =
        BytesMut::with_capacity(records.iter_mut().flat_map(byte_fields).map(|it| it.len()).sum());
    for bytes in records.iter_mut().flat_map(byte_fields) {
        buffer.extend_from_slice(bytes);
        *bytes = buffer.split().freeze();
    }
}

fn byte_fields(Record { key, value, headers, .. }: &mut Record) -> impl Iterator<Item = &mut Bytes> {
    [key, value].into_iter().chain(headers.iter_mut().map(|header| &mut header.value)).flatten()
}
