//! The pending batches of one partition: their order, sequence numbers, retries and expiry.
//!
//! A retriable error requeues all batches in flight, in order and with the same sequence numbers, so that the
//! broker recognises duplicates. When a batch fails permanently, later batches that may have been written
//! fail with it (their outcome is unknown, and new sequence numbers could write them twice); those that were
//! rejected for the gap it left are resent under a new producer epoch. In a transaction all of them fail, since
//! none can be committed.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::time::Instant;
use vltava_model::batch::{self, ProducerStamp};
use vltava_model::{ErrorClass, ErrorCode, Offset, PartitionIndex, ProducerEpoch, ProducerId, Sequence};
use vltava_proto::v1::ProduceResponse;

use super::accumulator::{Accumulator, NextBatch};
use super::batch::{BatchSizeLimit, PendingBatch};
use super::batch_growth::BatchGrowth;
use super::options::{ONE_YEAR, ProducerOptions};
use super::transaction_context::TransactionContext;
use crate::cluster::Client;
use crate::error::{Certainty, ClientError};
use crate::waits::Wait;

/// Kafka's field is signed, and its largest value is reserved for coordinators.
const LAST_EPOCH: ProducerEpoch = ProducerEpoch::new(i16::MAX as u16 - 1);

/// Why the batches in flight must be resent or failed.
pub(super) enum SendFailure {
    /// The leader rejected the oldest batch.
    Refused(ClientError),
    /// The connection failed, or is no longer usable.
    Broken(ClientError),
    /// The oldest record has exceeded `delivery.timeout.ms`.
    Expired,
}

impl SendFailure {
    pub(super) fn error(&self) -> Option<&ClientError> {
        match self {
            Self::Refused(error) | Self::Broken(error) => Some(error),
            Self::Expired => None,
        }
    }
}

impl From<ClientError> for SendFailure {
    fn from(error: ClientError) -> Self {
        Self::Broken(error)
    }
}

impl From<tonic::Status> for SendFailure {
    fn from(status: tonic::Status) -> Self {
        Self::Broken(status.into())
    }
}

/// The producer id, its epoch outside transactions, and the next sequence number.
#[derive(Default)]
struct SequenceState {
    id: Option<ProducerId>,
    epoch: ProducerEpoch,
    next: Sequence,
}

pub(super) struct SendQueue {
    client: Client,
    options: Arc<ProducerOptions>,
    topic: String,
    partition: PartitionIndex,
    accumulator: Arc<Accumulator>,
    identity: SequenceState,
    /// To be sent, oldest first.
    pub(super) queue: VecDeque<PendingBatch>,
    /// Sent on the current stream, oldest first.
    pub(super) in_flight: VecDeque<PendingBatch>,
    correlation_id: u64,
    limit: BatchSizeLimit,
    growth: BatchGrowth,
    /// The last error since the last acknowledgement.
    last_error: Option<(Wait, ClientError)>,
    /// A transaction has its own producer id and epoch.
    transaction: Option<Arc<TransactionContext>>,
}

impl SendQueue {
    pub(super) fn new(
        client: Client,
        options: Arc<ProducerOptions>,
        topic: String,
        partition: PartitionIndex,
        accumulator: Arc<Accumulator>,
    ) -> Self {
        Self {
            growth: BatchGrowth::new(&options, options.batch_size),
            client,
            options,
            topic,
            partition,
            accumulator,
            identity: SequenceState::default(),
            queue: VecDeque::new(),
            in_flight: VecDeque::new(),
            correlation_id: 0,
            limit: BatchSizeLimit::default(),
            last_error: None,
            transaction: None,
        }
    }

    /// Lets batches grow to this size under a backlog.
    pub(super) fn with_max_batch_size(self, bytes: usize) -> Self {
        Self { growth: BatchGrowth::new(&self.options, bytes), ..self }
    }

    /// Uses the transaction's producer id, if there is one.
    pub(super) fn in_transaction(mut self, transaction: Option<Arc<TransactionContext>>) -> Self {
        if let Some(transaction) = &transaction {
            self.set_producer_id(transaction.id);
        }
        Self { transaction, ..self }
    }

    /// Waits for a batch to send. Returns false when the accumulator is closed and empty.
    pub(super) async fn wait_for_work(&mut self) -> bool {
        while self.queue.is_empty() {
            if self.accumulator.is_drained() {
                self.last_error = None;
            }
            match self.accumulator.next() {
                NextBatch::Batch(ready) => self.queue.push_back(PendingBatch::new(ready)),
                NextBatch::Closed => return false,
                NextBatch::Wait(until) => self.accumulator.wait(until).await,
            }
        }
        true
    }

    /// Applies the batch size limit from the topic's metadata.
    pub(super) fn update_limit(&mut self, configured: Option<usize>) {
        self.limit.update(configured);
        self.accumulator.limit(self.limit.bytes());
    }

    /// Whether batches need a producer id before they can be numbered.
    pub(super) fn needs_id(&self) -> bool {
        self.options.idempotence && self.identity.id.is_none()
    }

    /// Restarts the sequence numbers under a new producer id.
    pub(super) fn set_producer_id(&mut self, id: ProducerId) {
        self.identity = SequenceState { id: Some(id), ..SequenceState::default() };
    }

    /// Encodes the oldest queued batch, splitting it if it exceeds the topic's limit, and marks it as in
    /// flight. Returns its correlation id and its bytes.
    pub(super) fn send_front(&mut self) -> Option<(u64, bytes::Bytes)> {
        let mut batch = self.queue.pop_front()?;
        // A batch that has sequence numbers must stay as it is, or the broker would not recognise its duplicate.
        if batch.encoded.is_none() && self.queue.is_empty() {
            self.accumulator.merge_backlog(&mut batch.ready, self.growth.bytes().min(self.limit.bytes()));
            batch.uncompressed_bytes = batch.ready.builder.encoded_len_estimate();
        }
        let mut bytes = self.encode(&mut batch);
        if batch.splittable_bytes().is_some_and(|size| size > self.limit.bytes()) {
            let mut parts = batch.split(self.limit.bytes(), self.options.compression);
            self.accumulator.add_split_batches(parts.len() - 1);
            batch = parts.pop_front()?;
            parts.into_iter().rev().for_each(|part| self.queue.push_front(part));
            bytes = self.encode(&mut batch);
        }
        self.correlation_id += 1;
        batch.correlation_id = self.correlation_id;
        batch.sent_at = Instant::now();
        batch.was_maybe_written = batch.may_be_written;
        batch.may_be_written = true;
        self.in_flight.push_back(batch);
        Some((self.correlation_id, bytes))
    }

    /// Whether there was an error since the last acknowledgement.
    pub(super) fn has_error(&self) -> bool {
        self.last_error.is_some()
    }

    /// Records the error for progress messages and for a later timeout error.
    pub(super) fn record_error(&mut self, error: &ClientError) {
        let client = &self.client;
        let topic = &self.topic;
        let partition = self.partition;
        let wait = match self.last_error.take() {
            Some((wait, _)) => wait,
            None => client.wait_for(format!("writing to {topic}-{partition}")),
        };
        wait.because(error);
        self.last_error = Some((wait, error.clone()));
    }

    /// Fails all pending records and closes the accumulator, because the topic was deleted.
    pub(super) fn fail_all(&mut self, gone: &ClientError) {
        let message = format!("the record was not acknowledged before {}", gone.message());
        self.end(&ClientError::new(gone.code(), message));
    }

    /// Fails all batches if a record of the transaction has failed, in any partition.
    pub(super) fn close_if_transaction_failed(&mut self) {
        if let Some(error) = self.transaction.as_ref().and_then(|transaction| transaction.failure()).cloned()
        {
            self.end(&error);
        }
    }

    fn end(&mut self, error: &ClientError) {
        if let Some(transaction) = &self.transaction {
            // First, so that a caller that finds the accumulator closed also finds the reason.
            transaction.fail(error);
        }
        self.accumulator.close();
        while let Some(batch) = self.queue.pop_front() {
            self.fail(batch, error);
        }
        while let NextBatch::Batch(ready) = self.accumulator.next() {
            self.fail(PendingBatch::new(ready), error);
        }
    }

    fn fail(&self, batch: PendingBatch, error: &ClientError) {
        let certainty = if batch.may_be_written { Certainty::Unknown } else { Certainty::NotDone };
        let error = error.clone().with_certainty(certainty);
        if let Some(transaction) = &self.transaction {
            transaction.fail(&error);
        }
        batch.ready.fail(&error);
        self.accumulator.complete_batch();
    }

    /// Encodes a batch and assigns its sequence number, unless that is done.
    fn encode(&mut self, batch: &mut PendingBatch) -> bytes::Bytes {
        if let Some(encoded) = batch.encoded.as_ref().filter(|_| batch.is_numbered) {
            return encoded.bytes().clone();
        }
        let builder = &mut batch.ready.builder;
        let count =
            batch.encoded.as_ref().map_or(builder.record_count(), |encoded| encoded.header().record_count);
        let epoch = self.transaction.as_ref().map_or(self.identity.epoch, |transaction| transaction.epoch);
        let stamp = self.identity.id.map(|id| {
            let base_sequence = self.identity.next;
            self.identity.next = base_sequence.advance(count);
            ProducerStamp { id, epoch, base_sequence }
        });
        // Only the encoded bytes are kept: their producer id and sequence number can be rewritten.
        let encoded = match batch.encoded.take() {
            Some(encoded) => match stamp {
                Some(stamp) => encoded.with_producer(stamp),
                None => encoded,
            },
            None => {
                let records = std::mem::replace(builder, batch::BatchBuilder::new(self.options.compression));
                match stamp {
                    Some(stamp) if self.transaction.is_some() => records.transactional(stamp).build_batch(),
                    Some(stamp) => records.producer(stamp).build_batch(),
                    None => records.build_batch(),
                }
            }
        };
        let bytes = encoded.bytes().clone();
        (batch.encoded, batch.is_numbered) = (Some(encoded), true);
        bytes
    }

    /// Handles the response to the oldest batch in flight. A response out of order breaks the stream: if a
    /// rejection were attributed to the wrong batch, a written batch could be renumbered and written twice.
    pub(super) fn handle_response(&mut self, response: ProduceResponse) -> Result<(), SendFailure> {
        if self.in_flight.front().is_none_or(|oldest| oldest.correlation_id != response.correlation_id) {
            let message =
                format!("the leader's response to request {} is out of order", response.correlation_id);
            return Err(ClientError::new(ErrorCode::NetworkException, message).into());
        }
        match response.error {
            None => {
                self.last_error = None;
                if let Some(batch) = self.in_flight.pop_front() {
                    self.growth.record_ack(batch.uncompressed_bytes, batch.sent_at.elapsed());
                    batch.ready.succeed(self.partition, response.base_offset.map(Offset::new));
                    self.accumulator.complete_batch();
                }
                Ok(())
            }
            Some(error) => Err(SendFailure::Refused(ClientError::from(error))),
        }
    }

    /// Requeues the batches in flight, in order, and fails the oldest if the error is permanent.
    pub(super) fn requeue(&mut self, failure: &SendFailure) {
        self.growth.reset();
        while let Some(batch) = self.in_flight.pop_back() {
            self.queue.push_front(batch);
        }
        if let (SendFailure::Refused(error), Some(front)) = (failure, self.queue.front_mut())
            && error.certainty() == Certainty::NotDone
        {
            front.may_be_written = front.was_maybe_written;
            front.is_oversized = error.code() == ErrorCode::MessageTooLarge;
        }
        let Some(error) = failure.error() else { return };
        self.record_error(error);
        match error.code() {
            ErrorCode::DuplicateSequenceNumber => self.succeed_front(),
            // A gap after a failed batch, or the broker has lost this producer's state: the batch was not
            // written.
            ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId
                if self.front_may_be_renumbered() =>
            {
                self.renumber(error.code());
            }
            ErrorCode::MessageTooLarge if self.front_bytes().is_some() => {
                // Split it, and make later batches smaller.
                self.limit.record_rejection(self.front_bytes().unwrap_or_default());
                self.accumulator.limit(self.limit.bytes());
            }
            _ if error.class() == ErrorClass::GiveUp => self.fail_front(error),
            _ => {}
        }
    }

    /// The size of the oldest batch, if it may be split.
    fn front_bytes(&self) -> Option<usize> {
        self.queue.front().and_then(PendingBatch::splittable_bytes)
    }

    /// Completes the oldest batch as a duplicate whose offset the broker no longer knows.
    fn succeed_front(&mut self) {
        self.last_error = None;
        if let Some(batch) = self.queue.pop_front() {
            batch.ready.succeed(self.partition, None);
            self.accumulator.complete_batch();
        }
    }

    /// Whether the rejected batch has current sequence numbers and was certainly not written, so that new
    /// ones are safe. A batch that an earlier attempt wrote gets the same error once the broker has
    /// lost the producer's state.
    fn front_may_be_renumbered(&self) -> bool {
        self.options.idempotence
            && self.transaction.is_none()
            && self.queue.front().is_some_and(|batch| batch.is_numbered && !batch.may_be_written)
    }

    /// Makes all queued batches get new sequence numbers after an error. The next epoch of the same producer id fences
    /// a failed attempt that is still on its way, which could otherwise be stored after them.
    fn renumber(&mut self, cause: ErrorCode) {
        let SequenceState { id, epoch, .. } = self.identity;
        let is_id_refused = matches!(
            cause,
            ErrorCode::UnknownProducerId | ErrorCode::InvalidProducerEpoch | ErrorCode::ProducerFenced
        );
        self.identity = if is_id_refused || self.transaction.is_some() || epoch >= LAST_EPOCH {
            SequenceState::default()
        } else {
            SequenceState { id, epoch: ProducerEpoch::new(epoch.get() + 1), next: Sequence::ZERO }
        };
        for batch in &mut self.queue {
            batch.is_numbered = false;
            batch.may_be_written = false;
            batch.was_maybe_written = false;
        }
    }

    /// Fails the oldest batch after a permanent error. The broker rejected later batches for the gap, so they
    /// are resent. But if an earlier attempt may have written the oldest, there was no gap: their outcome is
    /// unknown, and they fail with it.
    fn fail_front(&mut self, error: &ClientError) {
        let is_uncertain = self.queue.front().is_some_and(|batch| batch.may_be_written);
        let cause = error.code();
        let error = &final_error(error, is_uncertain);
        let mut first = true;
        while first || (is_uncertain && self.queue.front().is_some_and(|batch| batch.may_be_written)) {
            first = false;
            if let Some(batch) = self.queue.pop_front() {
                self.fail(batch, error);
            }
        }
        if self.options.idempotence {
            self.renumber(cause);
        }
    }

    /// The oldest record's delivery deadline; far in the future without a record.
    pub(super) fn expiry(&self) -> Instant {
        let oldest = self.in_flight.front().or(self.queue.front());
        let created_at =
            oldest.map(|batch| batch.ready.created).or_else(|| self.accumulator.oldest_created_at());
        created_at.map_or_else(|| Instant::now() + ONE_YEAR, |created_at| self.options.expiry(created_at))
    }

    /// Fails expired batches, and with them those whose outcome is unknown.
    pub(super) fn expire(&mut self) {
        let now = Instant::now();
        let options = self.options.clone();
        let expired = |batch: &PendingBatch| options.expiry(batch.ready.created) <= now;
        if !self.queue.front().is_none_or(expired) {
            return;
        }
        let why = self.last_error.as_ref().map(|(_, error)| format!(" ({error})")).unwrap_or_default();
        let message = format!("the record was not acknowledged within delivery.timeout.ms{why}");
        let late = ClientError::new(ErrorCode::RequestTimedOut, message.as_str());
        let message = format!("{message}; it may have been written");
        let uncertain = ClientError::new(ErrorCode::RequestTimedOut, message);
        let had_some = !self.queue.is_empty();
        while let Some(batch) = self.queue.pop_front_if(|batch| expired(batch) || batch.may_be_written) {
            let error = if batch.may_be_written { &uncertain } else { &late };
            self.fail(batch, error);
        }
        while self.queue.is_empty()
            && let Some(ready) = self.accumulator.expired(now)
        {
            self.fail(PendingBatch::new(ready), &late);
        }
        if had_some && self.options.idempotence {
            self.renumber(ErrorCode::RequestTimedOut);
        }
    }
}

/// The error for a permanently rejected batch: a timeout if an earlier attempt may have written it.
fn final_error(refusal: &ClientError, is_uncertain: bool) -> ClientError {
    if !is_uncertain {
        return refusal.clone();
    }
    let message = format!("the record failed ({refusal}); an attempt may have written it");
    ClientError::new(ErrorCode::RequestTimedOut, message)
}

#[cfg(test)]
mod tests;
