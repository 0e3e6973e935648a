//! Appends and reads for the broker itself, at the leader of a partition, which may be another broker.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use vltava_broker_core::channel::MAX_MESSAGE_BYTES;
use vltava_broker_core::requests::append::{self, Append};
use vltava_broker_core::requests::read::{self, Isolation, Position};
use vltava_broker_core::requests::{Caller, Operation, TopicRef, target};
use vltava_broker_core::shard::command::Acks;
use vltava_broker_core::state::BrokerState;
use vltava_model::batch::{Batch, BatchError, Record};
use vltava_model::{ErrorCode, Offset, Refusal, TopicPartition};
use vltava_proto::status;
use vltava_proto::v1::log_client::LogClient;
use vltava_proto::v1::produce_request::Payload;
use vltava_proto::v1::{self, FetchRequest, ProduceRequest, RecordFormat};

const TIMEOUT: Duration = Duration::from_secs(5);
/// Of one read, as stored.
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
}

/// Returns when every in-sync replica has the batch.
pub async fn append(
    state: &Arc<BrokerState>,
    partition: TopicPartition,
    batch: Bytes,
) -> Result<(), Refusal> {
    let leader = target::leader(state, partition)?;
    if leader == state.node_id {
        let append = Append {
            topic: TopicRef::with_id(partition.topic),
            partition: partition.partition,
            acks: Acks::All,
            timeout: TIMEOUT,
            expected_epoch: None,
            transaction: None,
        };
        let pending =
            append::begin(state, &Caller::node(), &append, |_| Ok(batch), std::time::Instant::now());
        return pending.wait(state).await.map(drop);
    }
    let request = ProduceRequest {
        topic_id: partition.topic.to_bytes().to_vec().into(),
        partition: partition.partition.get(),
        acks: v1::Acks::All.into(),
        timeout_ms: TIMEOUT.as_millis() as u32,
        payload: Some(Payload::Batch(batch)),
        ..ProduceRequest::default()
    };
    let call = async |channel| LogClient::new(channel).append(request).await;
    match state.peers.request(leader, 2 * TIMEOUT, call).await?.error {
        Some(error) => Err(Refusal::new(status::code_of(&error), error.message)),
        None => Ok(()),
    }
}

/// Reads from an offset that was committed once. If it was deleted since, there are no records, and `next` is the
/// log start; if the log ends before it, `next` is [`Offset::MAX`].
pub async fn read(
    state: &Arc<BrokerState>,
    partition: TopicPartition,
    from: Offset,
) -> Result<ReadRecords, Refusal> {
    let (bytes, log_start) = match read_batches(state, partition, from).await {
        Err(refusal) if refusal.code == ErrorCode::OffsetOutOfRange => {
            let log_start = refusal.log_start.unwrap_or_default();
            let next = if from < log_start { log_start } else { Offset::MAX };
            return Ok(ReadRecords { next, log_start, ..ReadRecords::default() });
        }
        read => read?,
    };
    if bytes.is_empty() {
        let message =
            format!("offset {from} can't be read yet: the partition's high watermark is not beyond it");
        return Err(Refusal::new(ErrorCode::OffsetNotAvailable, message));
    }
    let decoded = vltava_threads::offload(move || decode(bytes, from)).await;
    let read = decoded.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))?;
    Ok(ReadRecords { log_start, ..read })
}

/// With the log start.
async fn read_batches(
    state: &Arc<BrokerState>,
    partition: TopicPartition,
    offset: Offset,
) -> Result<(Bytes, Offset), Refusal> {
    let leader = target::leader(state, partition)?;
    if leader == state.node_id {
        let topic = TopicRef::with_id(partition.topic);
        let handle = target::partition(state, &Caller::node(), Operation::Read, topic, partition.partition)?;
        let log_start = handle.shared().log_start();
        let isolation = Isolation::ReadUncommitted;
        let position = Position { handle, offset, max_bytes: READ_BYTES, epoch: None, isolation };
        return Ok((read::read_uncounted(state, &position).await?.bytes, log_start));
    }
    let request = FetchRequest {
        topic_id: partition.topic.to_bytes().to_vec().into(),
        partition: partition.partition.get(),
        offset: offset.get(),
        max_bytes: READ_BYTES as u32,
        format: RecordFormat::Batches.into(),
        ..FetchRequest::default()
    };
    let call = async |channel| {
        LogClient::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES).fetch(request).await
    };
    let response = state.peers.request(leader, TIMEOUT, call).await?;
    Ok((response.batches, Offset::new(response.log_start_offset)))
}

fn decode(bytes: Bytes, from: Offset) -> Result<ReadRecords, BatchError> {
    let mut read = ReadRecords::default();
    for batch in Batch::split(bytes, usize::MAX)? {
        if read.bytes >= DECOMPRESSED_BYTES {
            break;
        }
        read.next = batch.header().end_offset();
        if batch.header().is_control {
            continue;
        }
        let records = batch.records()?;
        read.bytes += records.decompressed_bytes();
        for record in records {
            read.records.extend(Some(record?).filter(|record| record.offset >= from));
        }
    }
    Ok(read)
}
