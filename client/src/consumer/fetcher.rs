//! Reads one partition over a stream to its leader, and reconnects when the leader changes.
//!
//! It is bound to a topic id and ends when that topic is deleted: its offsets mean nothing in a recreated
//! topic.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::UnboundedReceiverStream;
use vltava_model::batch::{Batch, BatchError};
use vltava_model::{ErrorClass, ErrorCode, Offset, PartitionIndex};
use vltava_proto::v1::{ConsumeRequest, FetchRequest, FetchResponse, RecordFormat};

use super::chunk::{RecordChunk, RecordSource};
use super::deadline;
use super::offsets;
use super::options::{ConsumerOptions, Isolation, OffsetReset, StartAt};
use crate::backoff::Backoff;
use crate::cluster::Client;
use crate::error::ClientError;
use crate::topic_id_guard::TopicIdGuard;
use crate::waits::Wait;

/// After this long without records the fetcher checks whether the leader has changed. The partition may just
/// be idle.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// How long opening a stream may take.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// Grants `bytes` of credit back to the leader when dropped, that is when the records have been returned by a
/// poll.
struct CreditGuard {
    grants: mpsc::UnboundedSender<ConsumeRequest>,
    bytes: u64,
}

impl Drop for CreditGuard {
    fn drop(&mut self) {
        // The stream may have ended.
        let _ = self.grants.send(ConsumeRequest { start: None, grant_bytes: self.bytes });
    }
}

/// A decoded fetch response.
pub(super) struct FetchResult {
    pub(super) records: RecordChunk,
    pub(super) next: Offset,
    pub(super) high_watermark: Offset,
    _credit: CreditGuard,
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
}

pub(super) fn corrupt_error(topic: &str, partition: PartitionIndex, error: &BatchError) -> ClientError {
    ClientError::new(ErrorCode::CorruptMessage, format!("{topic}-{partition}: {error}"))
}

fn stream_broken_error() -> ClientError {
    ClientError::new(ErrorCode::NetworkException, "the stream broke")
}

enum StreamEnd {
    /// The consumer has dropped the receiver.
    ConsumerGone,
    /// It broke, or the server ended it.
    Failed(ClientError),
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
            let ended = self.stream(&emit).await;
            if self.position != before {
                backoff.reset();
                progressed_at = Instant::now();
            }
            let error = match ended {
                Ok(never) => match never {},
                Err(StreamEnd::ConsumerGone) => return,
                Err(StreamEnd::Failed(error)) => error,
            };
            tracing::debug!(topic = %self.topic, partition = %self.partition, %error, "reopening the fetch stream");
            let what = || self.client.wait_for(format!("reading {}-{}", self.topic, self.partition));
            self.retry_wait.get_or_insert_with(what).because(&error);
            let error = match self.recover(error) {
                Ok(()) if progressed_at.elapsed() < self.options.give_up_after => None,
                Ok(()) => Some(ClientError::new(
                    ErrorCode::LeaderNotAvailable,
                    format!(
                        "{}-{} could not be read from offset {}",
                        self.topic, self.partition, self.position
                    ),
                )),
                Err(error) => Some(error),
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
        let message = format!(
            "{topic}-{partition} can't be read any further from offset {position}: {}; assign it again to read the topic that now has this name",
            gone.message()
        );
        ClientError::new(gone.code(), message)
    }

    /// Applies `auto.offset.reset`. Returns the error if it is permanent.
    fn recover(&mut self, error: ClientError) -> Result<(), ClientError> {
        if error.code() == ErrorCode::OffsetOutOfRange {
            let detail = error.detail();
            let target = match self.options.offset_reset {
                OffsetReset::None => None,
                OffsetReset::Earliest => detail.and_then(|detail| detail.log_start_offset),
                OffsetReset::Latest => detail.and_then(|detail| detail.high_watermark),
            };
            return match target {
                Some(offset) => {
                    tracing::warn!(topic = %self.topic, partition = %self.partition, from = %self.position, to = offset, "offset out of range, reset");
                    self.position = Offset::new(offset);
                    Ok(())
                }
                None => Err(error),
            };
        }
        if error.class() == ErrorClass::GiveUp { Err(error) } else { Ok(()) }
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
            ..FetchRequest::default()
        };
        let open = ConsumeRequest { start: Some(start), grant_bytes: self.options.read_ahead_bytes };

        grants.send(open).map_err(|_| stream_broken_error())?;
        let (mut client, _slot) = self.client.stream_to(&leader)?;
        let opening = client.consume(UnboundedReceiverStream::new(requests));
        let expected_leader = (leader.node, leader.epoch);
        let opened = self
            .client
            .await_leader(&mut guard, self.partition, expected_leader, OPEN_TIMEOUT, opening)
            .await?;
        let mut responses = opened.into_inner();
        self.retry_wait = None;
        loop {
            let response = match tokio::time::timeout(IDLE_CHECK_INTERVAL, responses.message()).await {
                Ok(response) => response?.ok_or_else(stream_broken_error)?,
                Err(_) => {
                    // Idleness is normal, so ask only one broker, a different one each time.
                    self.client.verify_leader(&mut guard, self.partition, expected_leader, 1).await?;
                    continue;
                }
            };
            let bytes = response.bytes;
            let chunk = self.decode(response, CreditGuard { grants: grants.clone(), bytes })?;
            let next = chunk.next;
            if !emit(Ok(FetcherEvent::Records(Box::new(chunk)))).await {
                return Err(StreamEnd::ConsumerGone);
            }
            self.position = next;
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
            _credit: credit,
        })
    }
}
