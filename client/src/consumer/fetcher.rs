//! Reads one partition over a stream to its leader or to a follower in the client's rack, and reconnects when
//! that replica changes.
//!
//! It is bound to a topic id and ends when that topic is deleted: its offsets mean nothing in a recreated
//! topic.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;
use vltava_model::batch::{Batch, BatchError};
use vltava_model::{ErrorClass, ErrorCode, NodeId, Offset, PartitionIndex};
use vltava_proto::v1::{ConsumeRequest, FetchRequest, FetchResponse, RecordFormat};

use super::chunk::{RecordChunk, RecordSource};
use super::deadline;
use super::offsets;
use super::options::{ConsumerOptions, Isolation, OffsetReset, StartAt};
use super::position_reset::PositionReset;
use super::replica_choice::{AFTER_DECLINE, ReplicaChoice};
use crate::backoff::Backoff;
use crate::cluster::{Client, Leader};
use crate::error::ClientError;
use crate::streams::StreamSlot;
use crate::topic_id_guard::TopicIdGuard;
use crate::waits::Wait;

/// After this long without records the fetcher checks whether the leader has changed. The partition may just
/// be idle.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How long opening a stream may take.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// A stream that lasts this long counts as progress even without records, since the keep-alive would have closed it
/// if its broker did not respond.
const HEALTHY_STREAM_AGE: Duration = Duration::from_secs(20);

/// Grants `bytes` of credit back to the broker when dropped, that is when the records have been returned by a
/// poll.
struct CreditGuard {
    grants: mpsc::UnboundedSender<ConsumeRequest>,
    bytes: u64,
    buffered_bytes: watch::Sender<u64>,
}

impl Drop for CreditGuard {
    fn drop(&mut self) {
        self.buffered_bytes.send_modify(|buffered| *buffered = buffered.saturating_sub(self.bytes));
        // The stream may have ended.
        let _ = self.grants.send(ConsumeRequest { start: None, grant_bytes: self.bytes });
    }
}

/// A decoded fetch response.
pub(super) struct FetchResult {
    pub(super) records: RecordChunk,
    pub(super) next: Offset,
    pub(super) high_watermark: Offset,
    /// Set in a result without records, which keeps the reset in order with the records before it.
    pub(super) reset: Option<PositionReset>,
    _credit: Option<CreditGuard>,
}

/// A fetcher's message to its consumer.
pub(super) enum FetcherEvent {
    /// The first offset to read, if it had to be looked up.
    StartOffset(Offset),
    Records(Box<FetchResult>),
}

pub(super) struct Fetcher {
    pub(super) client: Client,
    pub(super) options: ConsumerOptions,
    pub(super) isolation: Isolation,
    pub(super) topic: Arc<str>,
    /// `None` until the topic's id has been looked up.
    pub(super) guard: Option<TopicIdGuard>,
    pub(super) partition: PartitionIndex,
    /// Only used until the first position is known.
    pub(super) start: StartAt,
    pub(super) position: Offset,
    /// Set from a failure until the next stream opens, for progress messages.
    pub(super) retry_wait: Option<Wait>,
    pub(super) replica: ReplicaChoice,
    /// Received on any of its streams, and not yet returned by a poll.
    pub(super) buffered_bytes: watch::Sender<u64>,
}

pub(super) fn corrupt_error(topic: &str, partition: PartitionIndex, error: &BatchError) -> ClientError {
    ClientError::new(ErrorCode::CorruptMessage, format!("{topic}-{partition}: {error}"))
}

fn stream_broken_error() -> ClientError {
    ClientError::new(ErrorCode::NetworkException, "the fetch stream was interrupted")
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

enum StreamEnd {
    /// The consumer has dropped the receiver.
    ConsumerGone,
    /// It broke, or the server ended it.
    Failed(ClientError),
    Redirected(NodeId),
    /// It is time to let the leader choose a follower again.
    LeaderOnlyExpired,
}

impl From<ClientError> for StreamEnd {
    fn from(error: ClientError) -> Self {
        Self::Failed(error)
    }
}

impl From<tonic::Status> for StreamEnd {
    fn from(status: tonic::Status) -> Self {
        Self::Failed(status.into())
    }
}

impl Fetcher {
    /// Runs until `hand_over` returns false, or an error is permanent.
    pub(super) async fn run<F>(mut self, emit: impl Fn(Result<FetcherEvent, ClientError>) -> F)
    where
        F: Future<Output = bool>,
    {
        let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
        match self.start_offset().await {
            Ok(offset) => {
                self.position = offset;
                if !matches!(self.start, StartAt::Offset(_))
                    && !emit(Ok(FetcherEvent::StartOffset(offset))).await
                {
                    return;
                }
            }
            Err(error) => {
                emit(Err(error)).await;
                return;
            }
        }
        let mut progressed_at = Instant::now();
        loop {
            let before = self.position;
            let opened_at = Instant::now();
            let ended = self.stream(&emit).await;
            // Without a guard, the time went into a failed lookup of the topic.
            let was_healthy = self.guard.is_some() && opened_at.elapsed() >= HEALTHY_STREAM_AGE;
            if self.position != before || was_healthy {
                backoff.reset();
                progressed_at = Instant::now();
            }
            let error = match ended {
                Ok(never) => match never {},
                Err(StreamEnd::ConsumerGone) => return,
                Err(StreamEnd::Failed(error)) => error,
                Err(StreamEnd::Redirected(node)) => {
                    self.replica = self.replica.after_redirect(node, Instant::now());
                    continue;
                }
                Err(StreamEnd::LeaderOnlyExpired) => {
                    self.replica = ReplicaChoice::Leader;
                    continue;
                }
            };
            tracing::debug!(topic = %self.topic, partition = %self.partition, %error, "reopening the fetch stream");
            if self.replica.follower().is_some() {
                // Only the leader's errors may reset the position or end the fetcher.
                self.replica = ReplicaChoice::after_follower_error(error.code(), Instant::now());
                continue;
            }
            let what = || self.client.wait_for(format!("reading {}-{}", self.topic, self.partition));
            self.retry_wait.get_or_insert_with(what).because(&error);
            let failed_at = self.position;
            let error = match self.reset_position(&error) {
                Some(reset) if reset.next != failed_at => {
                    if !emit(Ok(FetcherEvent::Records(Box::new(reset)))).await {
                        return;
                    }
                    None
                }
                None if error.class() == ErrorClass::GiveUp => Some(error),
                _ if progressed_at.elapsed() < self.options.give_up_after => None,
                _ => Some(ClientError::new(
                    ErrorCode::LeaderNotAvailable,
                    format!(
                        "{}-{} could not be read from offset {}",
                        self.topic, self.partition, self.position
                    ),
                )),
            };
            if let Some(error) = error {
                emit(Err(error)).await;
                return;
            }
            backoff.wait().await;
            let refreshed = match &mut self.guard {
                Some(guard) => self.client.refresh_guarded(guard).await,
                None => Ok(()),
            };
            if let Err(gone) = refreshed {
                emit(Err(self.topic_deleted_error(&gone))).await;
                return;
            }
        }
    }

    async fn start_offset(&mut self) -> Result<Offset, ClientError> {
        let deadline = deadline(self.options.give_up_after);
        if let StartAt::Offset(offset) = self.start {
            return Ok(offset);
        }
        let mut guard = match self.guard.take() {
            Some(guard) => guard,
            None => self.client.topic_guard(&self.topic).await?,
        };
        let start = (self.start, self.isolation);
        let found = offsets::find(&self.client, &mut guard, self.partition, start, deadline).await;
        self.guard = Some(guard);
        found
    }

    /// The error for the consumer when the topic was deleted.
    fn topic_deleted_error(&self, gone: &ClientError) -> ClientError {
        let topic = &self.topic;
        let partition = self.partition;
        let position = self.position;
        let remedy = match gone.code() {
            ErrorCode::InconsistentClusterId => "",
            _ => "; assign it again to read the topic that now has this name",
        };
        let message = format!(
            "{topic}-{partition} can't be read any further from offset {position}: {}{remedy}",
            gone.message()
        );
        ClientError::new(gone.code(), message)
    }

    /// Applies `auto.offset.reset` if the error calls for it, and returns the result that tells the consumer.
    fn reset_position(&mut self, error: &ClientError) -> Option<FetchResult> {
        let detail = error.detail().filter(|_| error.code() == ErrorCode::OffsetOutOfRange)?;
        let to = Offset::new(match self.options.offset_reset {
            OffsetReset::None => return None,
            OffsetReset::Earliest => detail.log_start_offset?,
            OffsetReset::Latest => detail.high_watermark?,
        });
        let from = std::mem::replace(&mut self.position, to);
        tracing::warn!(topic = %self.topic, partition = %self.partition, %from, %to, "the fetch offset is out of range: resetting it");
        Some(FetchResult {
            records: RecordChunk::empty(
                RecordSource { topic: self.topic.clone(), partition: self.partition },
                to,
            ),
            next: to,
            high_watermark: detail.high_watermark.map_or(to, Offset::new),
            reset: Some(PositionReset { topic: self.topic.clone(), partition: self.partition, from, to }),
            _credit: None,
        })
    }

    async fn stream<F>(
        &mut self,
        emit: &impl Fn(Result<FetcherEvent, ClientError>) -> F,
    ) -> Result<std::convert::Infallible, StreamEnd>
    where
        F: Future<Output = bool>,
    {
        let mut guard = match &self.guard {
            Some(guard) => guard.clone(),
            None => self.client.topic_guard(&self.topic).await?,
        };
        self.guard = Some(guard.clone());
        if self.client.rack().is_some() {
            // Each stream gets the whole credit, so a paused partition would buffer more with every redirect.
            let limit = self.options.read_ahead_bytes.max(1);
            // This fetcher holds a sender, so waiting can't fail.
            let _ = self.buffered_bytes.subscribe().wait_for(|buffered| *buffered < limit).await;
        }
        let leader_only_until = self.replica.leader_only_until();
        let leader = self.client.leader(&guard, self.partition)?;
        // One message per outstanding chunk, so the granted bytes bound this channel.
        let (grants, requests) = mpsc::unbounded_channel();
        let start = FetchRequest {
            topic_id: guard.wire_id(),
            topic: self.topic.to_string(),
            partition: self.partition.get(),
            offset: self.position.get(),
            max_bytes: self.options.max_partition_fetch_bytes,
            format: RecordFormat::Batches.into(),
            leader_epoch: Some(leader.epoch.get()),
            isolation_level: self.isolation.to_proto(),
            client_rack: self.client.rack().unwrap_or_default().to_owned(),
            is_leader_only: leader_only_until.is_some(),
            ..FetchRequest::default()
        };
        let open = ConsumeRequest { start: Some(start), grant_bytes: self.options.read_ahead_bytes };

        grants.send(open).map_err(|_| stream_broken_error())?;
        let (mut responses, _slot) = self.open(&mut guard, &leader, requests).await?;
        self.retry_wait = None;
        // However long opening took, the stream gets time to deliver records.
        let leader_only_until = leader_only_until.map(|until| until.max(Instant::now() + AFTER_DECLINE));
        loop {
            let response = tokio::select! {
                biased;
                () = sleep_until(leader_only_until) => return Err(StreamEnd::LeaderOnlyExpired),
                response = responses.message() => response?.ok_or_else(stream_broken_error)?,
                error = self.watch_silence(&mut guard, &leader) => return Err(error.into()),
            };
            if let Some(node) = response.preferred_read_replica {
                return Err(StreamEnd::Redirected(NodeId::new(node)));
            }
            let bytes = response.bytes;
            self.buffered_bytes.send_modify(|buffered| *buffered = buffered.saturating_add(bytes));
            let credit =
                CreditGuard { grants: grants.clone(), bytes, buffered_bytes: self.buffered_bytes.clone() };
            let chunk = self.decode(response, credit)?;
            let next = chunk.next;
            if !emit(Ok(FetcherEvent::Records(Box::new(chunk)))).await {
                return Err(StreamEnd::ConsumerGone);
            }
            self.position = next;
        }
    }

    async fn open(
        &self,
        guard: &mut TopicIdGuard,
        leader: &Leader,
        requests: mpsc::UnboundedReceiver<ConsumeRequest>,
    ) -> Result<(Streaming<FetchResponse>, StreamSlot), ClientError> {
        let requests = UnboundedReceiverStream::new(requests);
        let Some(follower) = self.replica.follower() else {
            let (mut client, slot) = self.client.stream_to(leader)?;
            let opening = client.consume(requests);
            let expected_leader = (leader.node, leader.epoch);
            let opened = self
                .client
                .await_leader(guard, self.partition, expected_leader, OPEN_TIMEOUT, opening)
                .await?;
            return Ok((opened.into_inner(), slot));
        };
        if self.client.broker_address(follower).is_none() {
            self.client.refresh_guarded(guard).await?;
        }
        let unreachable =
            || ClientError::new(ErrorCode::NetworkException, format!("cannot reach follower {follower}"));
        let address = self.client.broker_address(follower).ok_or_else(unreachable)?;
        let (mut client, slot) = self.client.secured_stream(&address)?;
        tokio::select! {
            biased;
            opened = client.consume(requests) => Ok((opened?.into_inner(), slot)),
            error = self.watch_silence(guard, leader) => Err(error),
            () = tokio::time::sleep(OPEN_TIMEOUT) => Err(unreachable()),
        }
    }

    /// Completes when other brokers report that the silent replica should no longer be read.
    async fn watch_silence(&self, guard: &mut TopicIdGuard, leader: &Leader) -> ClientError {
        let expected_leader = (leader.node, leader.epoch);
        loop {
            tokio::time::sleep(IDLE_CHECK_INTERVAL).await;
            // Idleness is normal, so ask only one broker, a different one each time.
            let verified = match self.replica.follower() {
                Some(follower) => {
                    self.client.verify_follower(guard, self.partition, expected_leader, follower).await
                }
                None => self.client.verify_leader(guard, self.partition, expected_leader, 1).await,
            };
            if let Err(error) = verified {
                return error;
            }
        }
    }

    fn decode(&self, response: FetchResponse, credit: CreditGuard) -> Result<FetchResult, ClientError> {
        let corrupt_error = |error| corrupt_error(&self.topic, self.partition, &error);
        let batches = Batch::split(response.batches, usize::MAX).map_err(corrupt_error)?;
        let source = RecordSource { topic: self.topic.clone(), partition: self.partition };
        let records = RecordChunk::new(source, batches, self.position).map_err(corrupt_error)?;
        Ok(FetchResult {
            records,
            next: Offset::new(response.next_offset),
            high_watermark: Offset::new(response.high_watermark),
            reset: None,
            _credit: Some(credit),
        })
    }
}
