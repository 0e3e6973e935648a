//! An idempotent producer: retries neither duplicate nor reorder batches.
//!
//! Batches of one partition are pipelined. Unacknowledged ones are retried in order, with the same sequence
//! numbers. After giving up on some it bumps the producer epoch, which fences attempts that are still in
//! flight.

mod pipeline;

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;
use vltava_history::event::{Outcome, PartitionRef};
use vltava_history::keys::KeyValue;
use vltava_kafka::messages::init_producer_id_request::InitProducerIdRequest;
use vltava_kafka::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use vltava_kafka::messages::produce_response::ProduceResponse;
use vltava_model::batch::{Batch, BatchBuilder, Compression, ProducerStamp};
use vltava_model::{ErrorClass, ErrorCode, Offset, ProducerEpoch, ProducerId, Sequence};

use crate::cluster::{Cluster, REQUEST_TIMEOUT};
use crate::{RequestError, Topic};

pub use pipeline::Pipeline;

/// This version names topics by id, so that a recreated topic is not written to.
pub(crate) const PRODUCE: i16 = 13;
const INIT_PRODUCER_ID: i16 = 5;

const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The outcome of a batch, with its base offset if the response had one.
pub type BatchOutcome = Outcome<Option<Offset>>;

pub struct Producer {
    /// How long a broker waits for replication.
    ack_timeout: Duration,
    /// As on the wire.
    acks: i16,
    cluster: Cluster,
    partitions: BTreeMap<PartitionRef, PartitionProducer>,
}

/// Each partition has a producer id of its own, so that an epoch bump in one affects no other.
struct PartitionProducer {
    id: ProducerId,
    epoch: ProducerEpoch,
    next_sequence: Sequence,
}

/// A batch that is not acknowledged yet.
struct PendingBatch {
    batch_index: usize,
    batch: Batch,
    is_stamped: bool,
    may_be_written: bool,
    last_error: Option<RequestError>,
}

impl PendingBatch {
    fn new(batch_index: usize, records: Vec<KeyValue>) -> Self {
        let batch = build_batch(BatchBuilder::new(Compression::None), records);
        Self { batch_index, batch, is_stamped: false, may_be_written: false, last_error: None }
    }
}

impl Producer {
    pub fn new(cluster: Cluster) -> Self {
        Self { ack_timeout: REQUEST_TIMEOUT, acks: -1, cluster, partitions: BTreeMap::new() }
    }

    /// Sends `acks=1` instead of `acks=all`.
    #[must_use]
    pub fn with_leader_acks(self) -> Self {
        Self { acks: 1, ..self }
    }

    /// Writes batches to a partition, and calls `on_outcome` with the index and outcome of each as soon as it
    /// is known.
    pub async fn write(
        &mut self,
        (topic, index): (&Topic, usize),
        batches: Vec<Vec<KeyValue>>,
        deadline: Instant,
        mut on_outcome: impl FnMut(usize, BatchOutcome),
    ) {
        let pending = |(batch_index, records)| PendingBatch::new(batch_index, records);
        let mut pending_batches: Vec<PendingBatch> = (0..).zip(batches).map(pending).collect();
        while !pending_batches.is_empty() {
            let attempt = self.attempt(topic, index, &mut pending_batches, &mut on_outcome);
            let result = tokio::time::timeout_at(deadline, attempt).await;
            let timed_out = Err(RequestError::NoResponse("the delivery timeout has expired"));
            let Err(error) = result.unwrap_or(timed_out) else { continue };
            // After a sequence gap, batches that were never written can be renumbered.
            let is_sequence_gap =
                is_sequence_gap(&error) && pending_batches.first().is_some_and(|first| !first.may_be_written);
            if is_sequence_gap && pending_batches.iter().all(|pending| !pending.may_be_written) {
                self.bump_epoch(topic.partitions[index]);
                pending_batches.iter_mut().for_each(|pending| pending.is_stamped = false);
            }
            let is_fatal = match &error {
                RequestError::NoResponse(_) => false,
                RequestError::Refused(code) => code.class() == ErrorClass::GiveUp && !is_sequence_gap,
                RequestError::InvalidResponse(_) => true,
            };
            let is_expired = Instant::now() + RETRY_BACKOFF >= deadline;
            if is_fatal || is_expired {
                for PendingBatch { batch_index, may_be_written, .. } in pending_batches.drain(..) {
                    let reason = error.to_string();
                    on_outcome(
                        batch_index,
                        if may_be_written { Outcome::Unknown(reason) } else { Outcome::Failed(reason) },
                    );
                }
                self.bump_epoch(topic.partitions[index]);
                return;
            }
            self.cluster.invalidate_leader(topic.id, index);
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    fn bump_epoch(&mut self, partition: PartitionRef) {
        if let Some(producer) = self.partitions.get_mut(&partition) {
            producer.epoch = ProducerEpoch::new(producer.epoch.get() + 1);
            producer.next_sequence = Sequence::ZERO;
        }
    }

    /// Sends all pending batches and removes the acknowledged ones. Fails with the first error.
    async fn attempt(
        &mut self,
        topic: &Topic,
        index: usize,
        pending_batches: &mut Vec<PendingBatch>,
        on_outcome: &mut impl FnMut(usize, BatchOutcome),
    ) -> Result<(), RequestError> {
        let leader = self.cluster.leader(topic, index).await?;
        let connection = self.cluster.node(leader.node).await?;
        self.stamp_batches(topic.partitions[index], pending_batches).await?;
        let mut responses = Vec::with_capacity(pending_batches.len());
        for pending in pending_batches.iter_mut() {
            let request = ProduceRequest {
                acks: self.acks,
                ..produce_request(topic, index, &pending.batch, self.ack_timeout)
            };
            responses.push((connection.call(PRODUCE, &request), pending.may_be_written));
            // Until a response says otherwise, even if this future is cancelled.
            pending.may_be_written = true;
        }
        let response_deadline = Instant::now() + REQUEST_TIMEOUT;
        let mut error = None;
        let mut at = 0;
        for (response, was_maybe_written) in responses {
            let response = tokio::time::timeout_at(response_deadline, response).await;
            let response = response.unwrap_or(Err(RequestError::NoResponse("the request timed out")));
            let is_broken = response.is_err();
            match response.and_then(base_offset) {
                Ok(offset) => {
                    let written = pending_batches.remove(at);
                    on_outcome(written.batch_index, Outcome::Ok(offset));
                }
                Err(cause) => {
                    if is_not_written(&cause) {
                        pending_batches[at].may_be_written = was_maybe_written;
                    }
                    if is_broken {
                        self.cluster.discard_connection(&connection);
                    }
                    pending_batches[at].last_error = Some(cause.clone());
                    error.get_or_insert(cause);
                    at += 1;
                }
            }
        }
        error.map_or(Ok(()), Err)
    }

    /// Stamps batches with producer id, epoch and sequence, unless they have them.
    async fn stamp_batches(
        &mut self,
        partition: PartitionRef,
        pending_batches: &mut [PendingBatch],
    ) -> Result<(), RequestError> {
        if !self.partitions.contains_key(&partition) {
            let connection = self.cluster.any_broker().await?;
            let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
            let response =
                self.cluster.call(&connection, INIT_PRODUCER_ID, &request, REQUEST_TIMEOUT).await?;
            RequestError::check(response.error_code)?;
            let id = ProducerId::new(response.producer_id as u64);
            let epoch = ProducerEpoch::new(response.producer_epoch as u16);
            self.partitions.insert(partition, PartitionProducer { id, epoch, next_sequence: Sequence::ZERO });
        }
        let Some(producer) = self.partitions.get_mut(&partition) else { return Ok(()) };
        for pending in pending_batches.iter_mut().filter(|pending| !pending.is_stamped) {
            let stamp = ProducerStamp {
                id: producer.id,
                epoch: producer.epoch,
                base_sequence: producer.next_sequence,
            };
            producer.next_sequence = producer.next_sequence.advance(pending.batch.header().record_count);
            pending.batch = pending.batch.clone().with_producer(stamp);
            pending.is_stamped = true;
        }
        Ok(())
    }
}

pub(crate) fn build_batch(mut builder: BatchBuilder, records: Vec<KeyValue>) -> Batch {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    for KeyValue { key, value } in records {
        let appended = builder.append(now.as_millis() as i64, key.as_deref(), value.as_deref(), &[]);
        appended.expect("records of this program are small");
    }
    builder.build_batch()
}

pub(crate) fn produce_request(
    topic: &Topic,
    index: usize,
    batch: &Batch,
    ack_timeout: Duration,
) -> ProduceRequest {
    let data = PartitionProduceData { index: index as i32, records: Some(batch.bytes().clone()) };
    let topic = TopicProduceData {
        name: topic.name.clone(),
        topic_id: topic.id.to_bytes(),
        partition_data: vec![data],
    };
    ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms: ack_timeout.as_millis() as i32,
        topic_data: vec![topic],
    }
}

/// The base offset of the only batch in a request.
pub(crate) fn base_offset(response: ProduceResponse) -> Result<Option<Offset>, RequestError> {
    let partition = response.responses.first().and_then(|topic| topic.partition_responses.first());
    let partition = partition
        .ok_or_else(|| RequestError::InvalidResponse("Produce: the partition is missing".to_owned()))?;
    match RequestError::check(partition.error_code) {
        Ok(()) => Ok(u64::try_from(partition.base_offset).ok().map(Offset::new)),
        // It was written, but too long ago for the broker to remember its offset.
        Err(RequestError::Refused(ErrorCode::DuplicateSequenceNumber)) => Ok(None),
        Err(error) => Err(error),
    }
}

fn is_sequence_gap(error: &RequestError) -> bool {
    let RequestError::Refused(code) = error else { return false };
    matches!(code, ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId)
}

/// Whether an attempt with this error has certainly written nothing, and never will.
pub(crate) fn is_not_written(error: &RequestError) -> bool {
    let RequestError::Refused(code) = error else { return false };
    matches!(
        code,
        ErrorCode::NotEnoughReplicas
            | ErrorCode::OutOfOrderSequenceNumber
            | ErrorCode::UnknownProducerId
            | ErrorCode::InvalidProducerEpoch
            | ErrorCode::MessageTooLarge
            | ErrorCode::CorruptMessage
            | ErrorCode::InvalidRecord
            | ErrorCode::InvalidTimestamp
            | ErrorCode::ProducerFenced
            | ErrorCode::InvalidTxnState
            | ErrorCode::InvalidProducerIdMapping
            | ErrorCode::ConcurrentTransactions
            | ErrorCode::TransactionAbortable
    )
}
