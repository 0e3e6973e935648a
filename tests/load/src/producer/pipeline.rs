//! An idempotent producer of one partition that reacts to errors as librdkafka does.
//!
//! New batches join those that are being retried. After a sequence error it renumbers all unacknowledged batches,
//! even those that may be in the log, so a broker that reports such an error needlessly causes duplicates.

use vltava_history::event::Outcome;
use vltava_history::keys::KeyValue;
use vltava_model::ErrorCode;

use super::{BatchOutcome, PendingBatch, Producer, RETRY_BACKOFF};
use crate::cluster::{Cluster, REQUEST_TIMEOUT};
use crate::{RequestError, Topic};

pub struct Pipeline {
    producer: Producer,
    topic: Topic,
    index: usize,
    pending: Vec<PendingBatch>,
}

impl Pipeline {
    pub fn new(cluster: Cluster, topic: Topic, index: usize) -> Self {
        // As in librdkafka, the broker times out first, so that the responses to later batches are read.
        let producer = Producer { ack_timeout: REQUEST_TIMEOUT / 2, ..Producer::new(cluster) };
        Self { producer, topic, index, pending: Vec::new() }
    }

    pub fn unacknowledged(&self) -> usize {
        self.pending.len()
    }

    /// Each batch must have a higher number than the one before it.
    pub fn push(&mut self, number: usize, records: Vec<KeyValue>) {
        self.pending.push(PendingBatch::new(number, records));
    }

    /// Sends all unacknowledged batches, and waits for their responses. Fails with an error that ends librdkafka's
    /// producer. Batches never expire, as with `message.timeout.ms=0`.
    pub async fn send(&mut self, mut on_outcome: impl FnMut(usize, BatchOutcome)) -> Result<(), ErrorCode> {
        let mut newest_acked = None;
        let mut on_ack = |number, outcome| {
            newest_acked = Some(number);
            on_outcome(number, outcome);
        };
        if self.producer.attempt(&self.topic, self.index, &mut self.pending, &mut on_ack).await.is_ok() {
            return Ok(());
        }
        // An acknowledgement implies those of all earlier batches.
        for batch in self.pending.extract_if(.., |batch| Some(batch.batch_index) < newest_acked) {
            on_outcome(batch.batch_index, Outcome::Ok(None));
        }
        let mut needs_new_epoch = false;
        for (position, batch) in self.pending.iter_mut().enumerate() {
            let Some(RequestError::Refused(code)) = batch.last_error.take() else { continue };
            match code {
                ErrorCode::OutOfOrderSequenceNumber if position == 0 => return Err(code),
                ErrorCode::UnknownProducerId if batch.may_be_written => return Err(code),
                ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId => needs_new_epoch = true,
                _ => {}
            }
        }
        if needs_new_epoch {
            self.producer.bump_epoch(self.topic.partitions[self.index]);
            self.pending.iter_mut().for_each(|batch| batch.is_stamped = false);
        }
        self.producer.cluster.invalidate_leader(self.topic.id, self.index);
        tokio::time::sleep(RETRY_BACKOFF).await;
        Ok(())
    }
}
