//! The batches of one partition that have no outcome yet: their order, sequence numbers, retries and expiry.
//!
//! A failure that may pass brings all batches under way back, in order, under the sequence numbers that they had, so the
//! broker recognises those that it has. When one must be given up, those behind it that may have been written are given
//! up with it (their outcome is unknown, and sending them under new numbers could write them twice); those that were
//! refused for the gap it left go on under a new producer id. In a transaction, all fail with it: none of them can be committed.
//!
//! Knows no connection and no leader.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::time::Instant;
use vltava_model::batch::{self, ProducerStamp};
use vltava_model::{ErrorClass, ErrorCode, Offset, PartitionIndex, ProducerEpoch, ProducerId, Sequence};
use vltava_proto::v1::ProduceResponse;

use super::accumulator::{Accumulator, Next};
use super::batch::{Batch, Limit};
use super::options::{A_YEAR, ProducerOptions};
use super::part::Part;
use crate::cluster::Client;
use crate::error::{Certainty, ClientError};
use crate::waits::Wait;

/// Why what is under way has to be sent anew, or given up.
pub(super) enum Trouble {
    /// The leader's answer to the oldest batch.
    Refused(ClientError),
    /// There is no connection, or it is of no use any more.
    Broken(ClientError),
    /// The time of the oldest record is over.
    Expired,
}

impl Trouble {
    pub(super) fn error(&self) -> Option<&ClientError> {
        match self {
            Self::Refused(error) | Self::Broken(error) => Some(error),
            Self::Expired => None,
        }
    }
}

impl From<ClientError> for Trouble {
    fn from(error: ClientError) -> Self {
        Self::Broken(error)
    }
}

impl From<tonic::Status> for Trouble {
    fn from(status: tonic::Status) -> Self {
        Self::Broken(status.into())
    }
}

/// Under which numbers batches are sent.
#[derive(Default)]
struct Identity {
    id: Option<ProducerId>,
    next: Sequence,
}

/// See the module.
pub(super) struct Outstanding {
    client: Client,
    options: Arc<ProducerOptions>,
    topic: String,
    partition: PartitionIndex,
    accumulator: Arc<Accumulator>,
    identity: Identity,
    /// To be sent, oldest first.
    pub(super) queue: VecDeque<Batch>,
    /// Sent on the current stream, oldest first.
    pub(super) under_way: VecDeque<Batch>,
    correlation: u64,
    limit: Limit,
    /// Why records still wait, since something went wrong.
    trouble: Option<(Wait, ClientError)>,
    /// The transaction of all records, if they have one. It has numbers of its own.
    part: Option<Arc<Part>>,
}

impl Outstanding {
    pub(super) fn new(
        client: Client,
        options: Arc<ProducerOptions>,
        topic: String,
        partition: PartitionIndex,
        accumulator: Arc<Accumulator>,
    ) -> Self {
        Self {
            client,
            options,
            topic,
            partition,
            accumulator,
            identity: Identity::default(),
            queue: VecDeque::new(),
            under_way: VecDeque::new(),
            correlation: 0,
            limit: Limit::default(),
            trouble: None,
            part: None,
        }
    }

    /// Numbers batches as a transaction's, if there is one.
    pub(super) fn in_transaction(mut self, part: Option<Arc<Part>>) -> Self {
        if let Some(part) = &part {
            self.identify(part.id);
        }
        Self { part, ..self }
    }

    /// Waits until there is something to send; false when nothing will come any more.
    pub(super) async fn wait_for_work(&mut self) -> bool {
        while self.queue.is_empty() {
            if self.accumulator.is_drained() {
                self.trouble = None;
            }
            match self.accumulator.next() {
                Next::Batch(ready) => self.queue.push_back(Batch::new(ready)),
                Next::Closed => return false,
                Next::Wait(until) => self.accumulator.wait(until).await,
            }
        }
        true
    }

    /// The largest batch that the topic's metadata allow.
    pub(super) fn learn_limit(&mut self, told: Option<usize>) {
        self.limit.learn(told);
        self.accumulator.limit(self.limit.bytes());
    }

    /// Whether batches need a producer id before they can be numbered.
    pub(super) fn needs_id(&self) -> bool {
        self.options.idempotence && self.identity.id.is_none()
    }

    /// Numbers batches under a new producer id from now on.
    pub(super) fn identify(&mut self, id: ProducerId) {
        self.identity = Identity { id: Some(id), next: Sequence::ZERO };
    }

    /// Numbers and encodes the oldest queued batch, in parts when the topic does not take it whole, and counts it as sent.
    /// Gives its correlation id and its bytes.
    pub(super) fn send_front(&mut self) -> Option<(u64, bytes::Bytes)> {
        let mut batch = self.queue.pop_front()?;
        let mut bytes = self.encode(&mut batch);
        if batch.divisible_bytes().is_some_and(|size| size > self.limit.bytes()) {
            let mut parts = batch.divided(self.limit.bytes(), self.options.compression);
            self.accumulator.divided(parts.len() - 1);
            batch = parts.pop_front()?;
            parts.into_iter().rev().for_each(|part| self.queue.push_front(part));
            bytes = self.encode(&mut batch);
        }
        self.correlation += 1;
        batch.correlation = self.correlation;
        batch.again = batch.sent;
        batch.sent = true;
        self.under_way.push_back(batch);
        Some((self.correlation, bytes))
    }

    /// Whether something went wrong since the last acknowledgement.
    pub(super) fn is_in_trouble(&self) -> bool {
        self.trouble.is_some()
    }

    /// Notes why records still wait.
    pub(super) fn note(&mut self, error: &ClientError) {
        let (client, topic, partition) = (&self.client, &self.topic, self.partition);
        let wait = match self.trouble.take() {
            Some((wait, _)) => wait,
            None => client.wait_for(format!("writing to {topic}-{partition}")),
        };
        wait.because(error);
        self.trouble = Some((wait, error.clone()));
    }

    /// Nothing that waits can be written any more, nor can anything that comes.
    pub(super) fn give_up_all(&mut self, gone: &ClientError) {
        let message = format!("the record was not acknowledged before {}", gone.message());
        self.end(&ClientError::new(gone.code(), message));
    }

    /// Gives up all when a record of the transaction has failed, here or in another partition.
    pub(super) fn end_if_failed(&mut self) {
        if let Some(error) = self.part.as_ref().and_then(|part| part.failure()).cloned() {
            self.end(&error);
        }
    }

    fn end(&mut self, error: &ClientError) {
        if let Some(part) = &self.part {
            // Before: whoever finds this closed is to know why.
            part.fail(error);
        }
        self.accumulator.close();
        while let Some(batch) = self.queue.pop_front() {
            self.fail(batch, error);
        }
        while let Next::Batch(ready) = self.accumulator.next() {
            self.fail(Batch::new(ready), error);
        }
    }

    /// A batch will not be tried again.
    fn fail(&self, batch: Batch, error: &ClientError) {
        let certainty = if batch.sent { Certainty::Unknown } else { Certainty::NotDone };
        let error = error.clone().with_certainty(certainty);
        if let Some(part) = &self.part {
            part.fail(&error);
        }
        batch.ready.fail(&error);
        self.accumulator.settled();
    }

    /// Gives a batch its numbers and its bytes, unless it has them.
    fn encode(&mut self, batch: &mut Batch) -> bytes::Bytes {
        if let Some(encoded) = batch.encoded.as_ref().filter(|_| batch.is_numbered) {
            return encoded.bytes().clone();
        }
        let builder = &mut batch.ready.builder;
        let count = batch.encoded.as_ref().map_or(builder.record_count(), |made| made.header().record_count);
        let epoch = self.part.as_ref().map_or(ProducerEpoch::ZERO, |part| part.epoch);
        let stamp = self.identity.id.map(|id| {
            let base_sequence = self.identity.next;
            self.identity.next = base_sequence.advance(count);
            ProducerStamp { id, epoch, base_sequence }
        });
        // The records are not kept beside their bytes, which can be numbered anew.
        let encoded = match batch.encoded.take() {
            Some(encoded) => match stamp {
                Some(stamp) => encoded.with_producer(stamp),
                None => encoded,
            },
            None => {
                let records = std::mem::replace(builder, batch::BatchBuilder::new(self.options.compression));
                match stamp {
                    Some(stamp) if self.part.is_some() => records.transactional(stamp).build_batch(),
                    Some(stamp) => records.producer(stamp).build_batch(),
                    None => records.build_batch(),
                }
            }
        };
        let bytes = encoded.bytes().clone();
        (batch.encoded, batch.is_numbered) = (Some(encoded), true);
        bytes
    }

    /// One answer, for the oldest batch under way. One that is for another says nothing of any: whom it refuses may not be
    /// whom it is taken for, and a batch that was written would be numbered anew and written twice.
    pub(super) fn take(&mut self, answer: ProduceResponse) -> Result<(), Trouble> {
        if self.under_way.front().is_none_or(|oldest| oldest.correlation != answer.correlation_id) {
            let message = format!("the leader answered request {} out of turn", answer.correlation_id);
            return Err(ClientError::new(ErrorCode::NetworkException, message).into());
        }
        match answer.error {
            None => {
                self.trouble = None;
                if let Some(batch) = self.under_way.pop_front() {
                    batch.ready.succeed(self.partition, answer.base_offset.map(Offset::new));
                    self.accumulator.settled();
                }
                Ok(())
            }
            Some(error) => Err(Trouble::Refused(ClientError::from(error))),
        }
    }

    /// After a failure: what was under way is queued again, in order; the oldest is given up when it must be.
    pub(super) fn bring_back(&mut self, trouble: &Trouble) {
        while let Some(batch) = self.under_way.pop_back() {
            self.queue.push_front(batch);
        }
        if let (Trouble::Refused(error), Some(front)) = (trouble, self.queue.front_mut())
            && error.certainty() == Certainty::NotDone
        {
            front.sent = front.again;
        }
        let Some(error) = trouble.error() else { return };
        self.note(error);
        match error.code() {
            ErrorCode::DuplicateSequenceNumber => self.succeed_front(),
            // A gap behind a batch that was given up, or a broker that forgot this producer: nothing of it was written.
            ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId
                if self.front_may_be_renumbered() =>
            {
                self.renumber();
            }
            ErrorCode::MessageTooLarge if self.front_bytes().is_some() => {
                // It goes in parts, and those after it are made smaller.
                self.limit.refuse(self.front_bytes().unwrap_or_default());
                self.accumulator.limit(self.limit.bytes());
            }
            _ if error.class() == ErrorClass::GiveUp => self.give_up_front(error),
            _ => {}
        }
    }

    /// The size of the oldest batch, if it may go in parts.
    fn front_bytes(&self) -> Option<usize> {
        self.queue.front().and_then(Batch::divisible_bytes)
    }

    /// The broker has the oldest batch, but no longer knows where.
    fn succeed_front(&mut self) {
        self.trouble = None;
        if let Some(batch) = self.queue.pop_front() {
            batch.ready.succeed(self.partition, None);
            self.accumulator.settled();
        }
    }

    /// Whether the refused batch bears the current numbers, and was never written: then a new id is safe. One that an earlier
    /// attempt may have written is refused alike when the broker has forgotten that.
    fn front_may_be_renumbered(&self) -> bool {
        let never_written = |batch: &Batch| batch.is_numbered && !batch.sent;
        self.options.idempotence && self.part.is_none() && self.queue.front().is_some_and(never_written)
    }

    /// Forgets all numbers: queued batches get new ones under a new producer id.
    fn renumber(&mut self) {
        self.identity = Identity::default();
        for batch in &mut self.queue {
            batch.is_numbered = false;
            batch.sent = false;
            batch.again = false;
        }
    }

    /// The oldest batch was refused for good. The broker refused those behind it too, for the gap: they were not written.
    /// When an attempt may have written it those behind followed without a gap: nothing is known of them, and they are given
    /// up with it.
    fn give_up_front(&mut self, error: &ClientError) {
        let open = self.queue.front().is_some_and(|batch| batch.sent);
        let error = &told(error, open);
        let mut first = true;
        while first || (open && self.queue.front().is_some_and(|batch| batch.sent)) {
            first = false;
            if let Some(batch) = self.queue.pop_front() {
                self.fail(batch, error);
            }
        }
        if self.options.idempotence {
            self.renumber();
        }
    }

    /// When the oldest record's time is over; far in the future without one.
    pub(super) fn expiry(&self) -> Instant {
        let handed_out = self.under_way.front().or(self.queue.front());
        let begun_at = handed_out.map(|batch| batch.ready.created).or_else(|| self.accumulator.begun_at());
        begun_at.map_or_else(|| Instant::now() + A_YEAR, |begun_at| self.options.expiry(begun_at))
    }

    /// Gives up batches whose time is over, and with them those whose outcome is unknown.
    pub(super) fn expire(&mut self) {
        let (now, options) = (Instant::now(), self.options.clone());
        let expired = |batch: &Batch| options.expiry(batch.ready.created) <= now;
        if !self.queue.front().is_none_or(expired) {
            return;
        }
        let why = self.trouble.as_ref().map(|(_, error)| format!(" ({error})")).unwrap_or_default();
        let message = format!("the record was not acknowledged within delivery.timeout.ms{why}");
        let late = ClientError::new(ErrorCode::RequestTimedOut, message.as_str());
        let open = format!("{message}; it may have been written");
        let open = ClientError::new(ErrorCode::RequestTimedOut, open);
        let had_some = !self.queue.is_empty();
        while let Some(batch) = self.queue.pop_front_if(|batch| expired(batch) || batch.sent) {
            let error = if batch.sent { &open } else { &late };
            self.fail(batch, error);
        }
        while self.queue.is_empty()
            && let Some(ready) = self.accumulator.expired(now)
        {
            self.fail(Batch::new(ready), &late);
        }
        if had_some && self.options.idempotence {
            self.renumber();
        }
    }
}

/// What is said of a batch that was refused for good: where an attempt may have written it, that its outcome is not known.
fn told(refusal: &ClientError, open: bool) -> ClientError {
    if !open {
        return refusal.clone();
    }
    let message = format!("the record was given up ({refusal}); an attempt may have written it");
    ClientError::new(ErrorCode::RequestTimedOut, message)
}

#[cfg(test)]
mod tests;
