//! Retries one batch through leader changes. Its producer epoch and sequence number make that idempotent.

use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use vltava_broker_core::requests::append::max_batch_bytes;
use vltava_broker_core::requests::{Caller, target};
use vltava_broker_core::retry::Retry;
use vltava_model::batch::{Batch, BatchError};
use vltava_model::{ErrorCode, Offset, Refusal};
use vltava_proto::v1::FetchRequest;

use super::outcome::BatchFailure;
use crate::pubsub::leader::PartitionLeader;

/// Several times as long as the election after a leader has frozen.
const RETRY_TIME_MAX: Duration = Duration::from_secs(30);
/// While memory is short, a batch that is certainly not stored fails after this time, so that an unavailable
/// partition does not block the publishers of other topics.
const RETRY_TIME_MIN: Duration = Duration::from_secs(1);

pub struct BatchAppender<'a> {
    pub leader: PartitionLeader<'a>,
    pub client: &'a Caller,
    /// Limits the attempts that a round has in flight.
    pub attempts: &'a Semaphore,
    pub deadline: Option<Instant>,
    pub has_token: bool,
    pub has_client_timestamps: bool,
}

impl BatchAppender<'_> {
    pub async fn append(&self, batch: Batch) -> Result<Offset, BatchFailure> {
        let began = Instant::now();
        let limit = began + RETRY_TIME_MAX;
        let deadline = self.deadline.map_or(limit, |deadline| deadline.min(limit));
        let mut retry = Retry::until(deadline);
        let mut is_in_doubt = false;
        loop {
            let attempt = async {
                let _permit = self.attempts.acquire().await;
                Box::pin(self.attempt(&batch, &mut is_in_doubt)).await
            };
            let refusal = match timeout_at(deadline, attempt).await {
                Ok(Ok(offset)) => return Ok(offset),
                Ok(Err(refusal)) => refusal,
                Err(_) => {
                    target::explain(self.leader.state, self.leader.partition, ErrorCode::RequestTimedOut)
                }
            };
            is_in_doubt |= may_be_stored(refusal.code);
            let is_retriable = self.leader.is_retriable(&refusal);
            let is_blocking = !is_in_doubt
                && began.elapsed() >= RETRY_TIME_MIN
                && self.leader.state.memory.relay_records.is_short();
            if !is_retriable || is_blocking || !retry.pause().await {
                return Err(self.explain(BatchFailure { refusal, is_retriable, is_in_doubt }));
            }
        }
    }

    async fn attempt(&self, batch: &Batch, is_in_doubt: &mut bool) -> Result<Offset, Refusal> {
        // Checked here too, so that a failing leader cannot leave an oversized record in doubt.
        let bytes = batch.bytes().len();
        let max =
            max_batch_bytes(self.leader.state, &self.leader.state.topic_config(self.leader.partition.topic));
        if bytes > max && !*is_in_doubt {
            let message = format!("the batch has {bytes} bytes, but max.message.bytes allows {max}");
            return Err(Refusal::new(ErrorCode::MessageTooLarge, message));
        }
        let stored = self.leader.append(self.client, batch.bytes().clone()).await?;
        if stored.is_duplicate {
            let is_same =
                self.is_stored_at(batch, stored.base_offset).await.inspect_err(|_| *is_in_doubt = true)?;
            if !is_same {
                return Err(target::explain(
                    self.leader.state,
                    self.leader.partition,
                    ErrorCode::OutOfOrderSequenceNumber,
                ));
            }
        }
        Ok(stored.base_offset)
    }

    /// A leader recognizes a retry only by its producer and its number of records. Without this comparison, a token
    /// that is mistakenly used for two requests would acknowledge records that were never stored.
    async fn is_stored_at(&self, batch: &Batch, offset: Offset) -> Result<bool, Refusal> {
        let request = FetchRequest { offset: offset.get(), max_bytes: 1, ..FetchRequest::default() };
        let stored = match self.leader.fetch(request).await {
            // Retention has deleted it, so the leader's result is all that is known.
            Err(refusal) if refusal.code == ErrorCode::OffsetOutOfRange => return Ok(true),
            response => Batch::split(response?.batches, usize::MAX)?.into_iter().next(),
        };
        let stored = stored.ok_or_else(|| {
            target::explain(self.leader.state, self.leader.partition, ErrorCode::OffsetNotAvailable)
        })?;
        Ok(has_same_records(&stored, batch, offset)?)
    }

    fn explain(&self, mut failure: BatchFailure) -> BatchFailure {
        if failure.refusal.code == ErrorCode::InvalidTimestamp && !self.has_client_timestamps {
            let node = self.leader.state.node_id;
            failure.refusal.message = format!(
                "the leader rejects the timestamps that broker {node} has set: retry at another broker, and synchronize the brokers' clocks"
            );
            failure.is_retriable = true;
        }
        if failure.is_producer_conflict() {
            if self.has_token {
                failure.is_in_doubt |= failure.refusal.code == ErrorCode::InvalidProducerEpoch;
                failure.refusal.message += "; this token, or a later one, was used for other records: get a new token with an empty request, and use each token for one request";
            } else {
                // The next round has another producer id.
                failure.is_retriable = true;
            }
        }
        failure
    }
}

fn may_be_stored(code: ErrorCode) -> bool {
    use ErrorCode::*;
    matches!(
        code,
        RequestTimedOut
            | BrokerNotAvailable
            | NetworkException
            | NotLeaderOrFollower
            | NotEnoughReplicasAfterAppend
            | KafkaStorageError
            | UnknownServerError
    )
}

/// Ignores timestamps, which brokers may set, and records that compaction has removed from `stored`.
fn has_same_records(stored: &Batch, sent: &Batch, base_offset: Offset) -> Result<bool, BatchError> {
    let mut stored_records = stored.records()?;
    let mut next = stored_records.next().transpose()?;
    for sent in sent.records()? {
        let sent = sent?;
        if let Some(stored) = next.take_if(|it| it.offset.get() == base_offset.get() + sent.offset.get()) {
            if stored.key != sent.key || stored.value != sent.value || stored.headers != sent.headers {
                return Ok(false);
            }
            next = stored_records.next().transpose()?;
        }
    }
    Ok(true)
}
