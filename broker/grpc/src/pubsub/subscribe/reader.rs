//! Reads one partition for a subscriber, through leader changes.
//!
//! A reader that is behind waits for room in the subscriber's buffer before it fetches. One that has caught up must
//! not reserve room while it waits for records, so it sends a small fetch, and discards the response if there is none.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;
use vltava_broker_core::request_memory::{self, MemoryPermit};
use vltava_broker_core::state::BrokerState;
use vltava_model::batch::BatchHeader;
use vltava_model::{ErrorCode, Offset, Refusal, TopicPartition};
use vltava_proto::v1::{FetchRequest, Record};

use super::settings::SubscriberSettings;
use crate::plain::{RecordChunk, RecordsError, Unpacker};
use crate::pubsub::leader::{PartitionLeader, RETRY_BACKOFF};

/// The room that a full chunk takes in a subscriber's buffer. Room is relative to the size of a full chunk, so the
/// buffer shrinks with the broker's free memory.
pub const CHUNK_ROOM: u32 = 1024;

/// A full chunk has this fraction of the free memory, within the two bounds.
const FREE_MEMORY_DIVISOR: usize = 16;
const CHUNK_BYTES_MIN: usize = 32 << 10;
const CHUNK_BYTES_MAX: usize = 4 << 20;
/// Unpacked records take up to about this many times their stored size. The excess has to be fetched again.
const EXPANSION: usize = 8;

const WAITING_FETCH_BYTES: usize = 64 << 10;
const FETCH_WAIT_MS: u32 = 30_000;

/// If a leader cannot be reached for this long and is not replaced, the subscriber should try another broker.
const UNREACHABLE_TIME_MAX: Duration = Duration::from_secs(30);

/// Consecutive records of one partition. It has none if only the position has moved.
pub struct FetchedChunk {
    pub records: std::vec::IntoIter<Record>,
    /// The offset after the chunk.
    pub end: Offset,
    /// Shared with the deliveries, which keep the chunk's bytes alive.
    pub memory: Option<Arc<MemoryPermit>>,
    _room: Option<OwnedSemaphorePermit>,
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
    /// Tells the events of a stopped reader from those of its successor.
    pub reader: tokio::task::Id,
    pub output: ReadOutput,
}

/// What the readers of one subscriber share.
pub struct ReaderContext {
    pub state: Arc<BrokerState>,
    pub group: String,
    pub settings: SubscriberSettings,
    pub room: Arc<Semaphore>,
    /// Bounded by `room`.
    pub events: mpsc::UnboundedSender<ReaderEvent>,
}

pub struct PartitionReader {
    context: Arc<ReaderContext>,
    partition: TopicPartition,
    position: Option<Offset>,
    is_behind: bool,
}

impl PartitionReader {
    /// Runs until it is aborted or fails permanently.
    pub async fn run(context: Arc<ReaderContext>, partition: TopicPartition, position: Option<Offset>) {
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

    async fn find_start(&self) -> Result<Offset, Refusal> {
        Box::pin(self.leader().list_offset(self.context.settings.start, self.context.settings.isolation))
            .await
    }

    async fn read(&mut self) -> Result<(), Refusal> {
        let Some(offset) = self.position else {
            let start = self.find_start().await?;
            self.position = Some(start);
            self.emit(ReadOutput::Start(start));
            return Ok(());
        };
        let reserved = match self.is_behind {
            true => self.context.room.clone().acquire_many_owned(CHUNK_ROOM).await.ok(),
            false => None,
        };
        let request = FetchRequest {
            offset: offset.get(),
            max_bytes: if self.is_behind { self.full_chunk_bytes() / EXPANSION } else { WAITING_FETCH_BYTES }
                as u32,
            max_wait_ms: if self.is_behind { 0 } else { FETCH_WAIT_MS },
            isolation_level: self.context.settings.isolation.into(),
            ..FetchRequest::default()
        };
        let response = match self.leader().fetch(request).await {
            Err(refusal) if refusal.code == ErrorCode::OffsetOutOfRange => {
                return self.reset(offset, refusal).await;
            }
            response => response?,
        };
        let end = Offset::new(response.next_offset);
        if end <= offset {
            self.is_behind = false;
            return Ok(());
        }
        let mut memory = None;
        let full_bytes = self
            .context
            .state
            .relay_memory
            .take_for_records(self.full_chunk_bytes(), &mut memory)
            .max(CHUNK_BYTES_MIN);
        // A few bytes may decompress to many, which must not block a runtime worker.
        let unpacking = vltava_threads::offload(move || unpack(response.batches, offset, end, full_bytes));
        let chunk = vltava_threads::joined(unpacking).await?;
        let needed = (chunk.bytes * CHUNK_ROOM as usize).div_ceil(full_bytes).clamp(1, CHUNK_ROOM as usize);
        let room = match reserved {
            Some(mut reserved) => reserved.split(needed),
            None => self.context.room.clone().try_acquire_many_owned(needed as u32).ok(),
        };
        self.is_behind = room.is_none() || chunk.next.get() < response.high_watermark;
        if room.is_some() {
            self.position = Some(chunk.next);
            let memory = request_memory::shrink(memory, chunk.bytes).map(Arc::new);
            self.emit(ReadOutput::Chunk(FetchedChunk {
                records: chunk.records.into_iter(),
                end: chunk.next,
                memory,
                _room: room,
            }));
        }
        Ok(())
    }

    fn full_chunk_bytes(&self) -> usize {
        (self.context.state.relay_memory.available_response_bytes() / FREE_MEMORY_DIVISOR)
            .clamp(CHUNK_BYTES_MIN, CHUNK_BYTES_MAX)
    }

    /// After retention, the log start skips the fewest records. Only an offset beyond the end, as after an unclean
    /// election, is replaced by the start position.
    async fn reset(&mut self, offset: Offset, refusal: Refusal) -> Result<(), Refusal> {
        let position = match refusal.log_start.filter(|start| offset < *start) {
            Some(log_start) => log_start,
            None => self.find_start().await?,
        };
        if position == offset {
            return Err(Refusal { code: ErrorCode::OffsetNotAvailable, ..refusal });
        }
        tracing::warn!(
            group = ?self.context.group, %refusal, %position,
            "a subscriber's offset is out of range and was reset; if retention deleted unread records, raise it"
        );
        self.position = Some(position);
        self.emit(ReadOutput::Chunk(FetchedChunk {
            records: Default::default(),
            end: position,
            memory: None,
            _room: None,
        }));
        Ok(())
    }
}

/// Copies records that are only a part of their batches, which they would otherwise keep in memory uncounted.
fn unpack(batches: Bytes, from: Offset, end: Offset, max_bytes: usize) -> Result<RecordChunk, RecordsError> {
    let is_start_skipped = BatchHeader::peek(&batches)?.is_some_and(|header| header.base_offset < from);
    let mut unpacker = Unpacker::new(batches, from, end)?;
    let mut chunk = unpacker.next_chunk(max_bytes)?;
    if is_start_skipped || !unpacker.is_done() {
        for Record { key, value, headers, .. } in &mut chunk.records {
            for bytes in [key, value].into_iter().chain(headers.iter_mut().map(|it| &mut it.value)).flatten()
            {
                *bytes = Bytes::copy_from_slice(bytes);
            }
        }
    }
    Ok(chunk)
}
