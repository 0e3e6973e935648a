//! Reads for the broker itself, at the leader of a partition, which may be another broker.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use vltava_broker_core::peers::Route;
use vltava_broker_core::requests::offsets::reported_end;
use vltava_broker_core::requests::read::{self, Isolation, Position, ReadRole, Slice};
use vltava_broker_core::requests::{Caller, Operation, TopicRef, target};
use vltava_broker_core::state::BrokerState;
use vltava_commitlog::log::AbortedBatches;
use vltava_model::batch::{Batch, BatchError, Record};
use vltava_model::{ErrorCode, Offset, Refusal, TopicPartition};
use vltava_proto::v1::{FetchRequest, IsolationLevel, RecordFormat};

const TIMEOUT: Duration = Duration::from_secs(5);
/// The size limit of one read, before decompression.
const READ_BYTES: usize = 256 << 10;
/// No further batch is decompressed after so many bytes.
const DECOMPRESSED_BYTES: usize = 4 << 20;

/// A part of a log.
#[derive(Default)]
pub struct ReadRecords {
    /// None below the requested offset.
    pub records: Vec<Record>,
    /// The offset of the next read: above the requested one.
    pub next: Offset,
    pub log_start: Offset,
    /// Decompressed.
    pub bytes: usize,
    /// The offsets of the batches that belong to transactions.
    pub transactional: Vec<Range<Offset>>,
    /// The offsets of the batches that `deliver.to` forwards.
    pub scheduled: Vec<Range<Offset>>,
}

struct LeaderSlice {
    slice: Slice,
    log_start: Offset,
    /// The high watermark or the last stable offset, depending on the isolation.
    readable_end: Offset,
}

/// Reads from an offset that was committed once. If it was deleted since, there are no records, and `next` is the
/// log start; if the log ends before it, `next` is [`Offset::MAX`].
pub async fn read(
    state: &Arc<BrokerState>,
    partition: TopicPartition,
    from: Offset,
) -> Result<ReadRecords, Refusal> {
    read_isolated(state, partition, from, Isolation::ReadUncommitted)
        .await?
        .ok_or_else(|| not_available(from))
}

/// Like [`read()`], but returns `None` if the isolation level does not allow reading the offset yet.
pub async fn read_isolated(
    state: &Arc<BrokerState>,
    partition: TopicPartition,
    from: Offset,
    isolation: Isolation,
) -> Result<Option<ReadRecords>, Refusal> {
    let LeaderSlice { slice, log_start, readable_end } =
        match read_batches(state, partition, from, isolation).await {
            Err(refusal) if refusal.code == ErrorCode::OffsetOutOfRange => {
                let log_start = refusal.log_start.unwrap_or_default();
                let next = if from < log_start { log_start } else { Offset::MAX };
                return Ok(Some(ReadRecords { next, log_start, ..ReadRecords::default() }));
            }
            read => read?,
        };
    if slice.next <= from {
        return if readable_end <= from { Ok(None) } else { Err(not_available(from)) };
    }
    let read = vltava_threads::joined(vltava_threads::offload(move || decode(slice, from))).await?;
    Ok(Some(ReadRecords { log_start, ..read }))
}

fn not_available(offset: Offset) -> Refusal {
    let message =
        format!("offset {offset} can't be read yet: the partition's high watermark is not beyond it");
    Refusal::new(ErrorCode::OffsetNotAvailable, message)
}

async fn read_batches(
    state: &Arc<BrokerState>,
    partition: TopicPartition,
    offset: Offset,
    isolation: Isolation,
) -> Result<LeaderSlice, Refusal> {
    let leader = target::leader(state, partition)?;
    if leader == state.node_id {
        let topic = TopicRef::with_id(partition.topic);
        let handle = target::partition(state, &Caller::node(), Operation::Read, topic, partition.partition)?;
        let log_start = handle.shared().log_start();
        let readable_end = reported_end(handle.shared(), isolation);
        let position = Position {
            handle,
            offset,
            max_bytes: READ_BYTES,
            epoch: None,
            isolation,
            role: ReadRole::Leader,
        };
        return Ok(LeaderSlice {
            slice: read::read_uncounted(state, &position).await?,
            log_start,
            readable_end,
        });
    }
    let isolation_level = match isolation {
        Isolation::ReadUncommitted => IsolationLevel::ReadUncommitted,
        Isolation::ReadCommitted => IsolationLevel::ReadCommitted,
    };
    let request = FetchRequest {
        topic_id: partition.topic.to_wire(),
        partition: partition.partition.get(),
        offset: offset.get(),
        max_bytes: READ_BYTES as u32,
        format: RecordFormat::Batches.into(),
        isolation_level: isolation_level.into(),
        ..FetchRequest::default()
    };
    let call = async |route: Route| route.log().fetch(request).await;
    let response = state.peers.request(leader, TIMEOUT, call).await?;
    Ok(LeaderSlice {
        // The leader has already removed aborted batches.
        slice: Slice {
            bytes: response.batches,
            next: Offset::new(response.next_offset),
            aborted: Vec::new(),
        },
        log_start: Offset::new(response.log_start_offset),
        readable_end: Offset::new(response.high_watermark),
    })
}

fn decode(slice: Slice, from: Offset) -> Result<ReadRecords, BatchError> {
    let aborted = AbortedBatches::new(&slice.aborted);
    let mut read = ReadRecords { next: slice.next, ..ReadRecords::default() };
    for batch in Batch::split(slice.bytes, usize::MAX)? {
        let header = batch.header();
        if read.bytes >= DECOMPRESSED_BYTES {
            read.next = header.base_offset;
            break;
        }
        if header.is_control || aborted.contains(header) {
            continue;
        }
        if header.is_transactional {
            read.transactional.push(header.base_offset..header.end_offset());
        }
        if header.is_scheduled {
            read.scheduled.push(header.base_offset..header.end_offset());
        }
        let records = batch.records()?;
        read.bytes += records.decompressed_bytes();
        for record in records {
            read.records.extend(Some(record?).filter(|record| record.offset >= from));
        }
    }
    Ok(read)
}
