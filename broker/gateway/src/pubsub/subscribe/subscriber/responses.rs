//! Turns what a subscriber's readers have fetched into deliveries, skips and notices.

use std::time::Duration;

use prost::Message;
use tokio::time::Instant;
use vltava_broker_core::requests::Resource;
use vltava_broker_grpc::caller;
use vltava_broker_grpc::quotas;
use vltava_model::access::QuotaKey;
use vltava_model::{Offset, Refusal};
use vltava_proto::pubsub::SubscribeResponse;

use super::Subscriber;
use crate::pubsub::subscribe::delivery::{Delivery, DeliveryCredit};
use crate::pubsub::subscribe::ledger::OpenDelivery;
use crate::pubsub::subscribe::pace::Work;
use crate::pubsub::subscribe::reader::{OffsetReset, detach};
use crate::pubsub::subscribe::skips::{Skip, SkipCause};
use crate::pubsub::subscribe::window::Allowance;

/// The shortest time between a stream's warnings about skipped records. The metric counts all of them.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

impl Subscriber {
    /// Keeps the records of other partitions out of the buffer during a guess. Returns when it has to be called again.
    pub(super) fn confine_buffer(&mut self, now: Instant) -> Option<Instant> {
        let confinement = self.ledger.confinement(now, || self.buffer.partition_for_guess());
        match confinement {
            Some(only) => self.buffer.confine(only.partition, |partition| self.ledger.position(partition)),
            None => self.buffer.end_confinement(),
        }
        confinement.map(|it| it.until)
    }

    /// Moves the positions over the first chunks that have nothing to deliver.
    pub(super) fn pass_empty_chunks(&mut self, now: Instant) {
        while self.pending_end.is_none()
            && let Some(empty) = self.buffer.pop_empty()
        {
            let partition = empty.partition;
            let next = empty.position();
            let (offset, cause) = match empty.chunk.reset_from {
                Some(OffsetReset::BeforeStart(offset)) => (offset, SkipCause::Deleted),
                Some(OffsetReset::BeyondEnd(offset)) => (offset, SkipCause::BeyondEnd),
                None => {
                    self.ledger.skip_to(partition, next);
                    continue;
                }
            };
            let topic = self.ledger.topic(partition).to_owned();
            self.skip(&Skip { topic, partition, offset, next, cause }, now);
        }
    }

    fn skip(&mut self, skip: &Skip, now: Instant) {
        if self.settings.is_skip_fatal {
            return self.begin_end(skip.status(), now);
        }
        self.ledger.skip_records(skip.partition, skip.next, now);
        self.ledger.notices.push_skip(skip.notice());
        self.state.metrics.skipped_records.add(skip.record_count());
        if self.next_warning <= now {
            self.next_warning = now + WARNING_INTERVAL;
            tracing::warn!(
                group = ?self.group, position = %skip.next,
                "a subscriber continues at another offset, because {skip}"
            );
        }
    }

    pub(super) fn allowance(&mut self, now: Instant) -> Allowance {
        match self.buffer.peek().filter(|_| self.pending_end.is_none()) {
            None => Allowance::Later(None),
            Some(_) if now < self.throttled_until => Allowance::Later(Some(self.throttled_until)),
            Some(first) => self.ledger.allow(first.partition, first.record_count(), now),
        }
    }

    pub(super) fn next_notices(&mut self) -> Delivery {
        let notices = self.ledger.notices.take(self.settings.content_bytes_max());
        Delivery {
            response: SubscribeResponse { notices, ..SubscribeResponse::default() },
            ..Delivery::default()
        }
    }

    /// Asks the ledger again, because the lease may have expired while the client did not read.
    pub(super) fn next_delivery(&mut self, mut credit: DeliveryCredit) -> Result<Option<Delivery>, Refusal> {
        let now = Instant::now();
        let Allowance::Now(allowed) = self.allowance(now) else { return Ok(None) };
        let Some(buffered) = self.buffer.open_first() else { return Ok(None) };
        let partition = buffered.partition;
        let topic = self.ledger.topic(partition).to_owned();
        caller::check_read(&self.caller, &Resource::Group(&self.group))?;
        caller::check_read(&self.caller, &Resource::Topic(&topic))?;
        let bytes_max = self.settings.content_bytes_max();
        credit.bytes = quotas::limit_to_burst(&self.caller, credit.bytes.min(allowed.bytes).min(bytes_max));
        let first = buffered.position();
        let mut delivery = credit.fill(&mut buffered.chunk.records, allowed.records);
        let next = buffered.position();
        let response = &mut delivery.response;
        buffered.is_split |= buffered.record_count() > 0;
        if buffered.is_split {
            detach(&mut response.records);
        }
        self.buffer.close_first(now);
        let last = response.records.last().map_or(first, |record| Offset::new(record.offset));
        let work = Work { records: response.records.len(), bytes: response.encoded_len() };
        response.delivery_id = self.ledger.next_delivery_id();
        response.partition = partition.partition.get();
        response.topic = topic;
        // Only a delivery's first record can exceed its credit, and is then alone in it.
        let bytes =
            if work.bytes > bytes_max { message_bytes(response, &self.member_id) } else { work.bytes };
        if bytes > self.settings.message_bytes_max {
            let cause = SkipCause::Oversized { bytes };
            let topic = delivery.response.topic;
            self.skip(
                &Skip { topic, partition, offset: first, next: Offset::new(first.get() + 1), cause },
                now,
            );
            if self.pending_end.is_none() {
                self.ledger.skip_to(partition, next);
            }
            return Ok(None);
        }
        self.throttled_until =
            now + quotas::record_bytes(&self.caller, QuotaKey::ConsumerByteRate, work.bytes);
        self.ledger.deliver(OpenDelivery { partition, first, last, work }, next, now);
        Ok(Some(delivery))
    }
}

/// The size of a response once the stream has added the member's id.
fn message_bytes(response: &SubscribeResponse, member_id: &str) -> usize {
    response.encoded_len()
        + SubscribeResponse { member_id: member_id.to_owned(), ..Default::default() }.encoded_len()
}
