//! Sends one partition's batches, in order, over a stream of its own to the partition's leader.
//!
//! Every record completes within `delivery.timeout.ms`, whatever the sender is waiting for.
//!
//! The sender is bound to a topic id. When that topic is deleted, all pending records fail and the sender
//! ends.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use vltava_model::{ErrorCode, LeaderEpoch, NodeId, PartitionIndex, ProducerId};
use vltava_proto::v1::{self, InitProducerRequest, ProduceRequest, ProduceResponse, produce_request};

use super::accumulator::{Accumulator, NextBatch};
use super::batch::PendingBatch;
use super::options::{Acks, ProducerOptions};
use super::send_queue::{SendFailure, SendQueue};
use super::transaction_context::TransactionContext;
use crate::backoff::Backoff;
use crate::cluster::Client;
use crate::error::ClientError;
use crate::leader_timeout::{LEADER_CHECK_BROKERS, LeaderTimeout, SLOW_RESPONSE};
use crate::streams::StreamSlot;
use crate::topic_id_guard::TopicIdGuard;

struct Sender {
    client: Client,
    options: Arc<ProducerOptions>,
    guard: TopicIdGuard,
    partition: PartitionIndex,
    accumulator: Arc<Accumulator>,
    batches: SendQueue,
    /// The transaction of all records, if they have one.
    transaction: Option<Arc<TransactionContext>>,
}

/// A stream to a leader.
struct Connection {
    out: mpsc::Sender<ProduceRequest>,
    responses: Streaming<ProduceResponse>,
    node: NodeId,
    epoch: LeaderEpoch,
    _slot: StreamSlot,
}

/// Why a stream ended without a failure.
enum StreamEnd {
    /// The accumulator is closed and empty.
    Closed,
    /// No record came for [`IDLE_TIMEOUT`].
    Idle,
}

/// How long a stream without records stays open: brokers keep memory for each.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) async fn run(
    client: Client,
    options: Arc<ProducerOptions>,
    guard: TopicIdGuard,
    partition: PartitionIndex,
    accumulator: Arc<Accumulator>,
    transaction: Option<Arc<TransactionContext>>,
    max_batch_size: usize,
) {
    let mut backoff = Backoff::new(options.retry_backoff, Duration::from_secs(1));
    let batches = SendQueue::new(
        client.clone(),
        options.clone(),
        guard.name().to_owned(),
        partition,
        accumulator.clone(),
    );
    let batches = batches.in_transaction(transaction.clone()).with_max_batch_size(max_batch_size);
    let mut sender = Sender { client, options, guard, partition, accumulator, batches, transaction };
    while sender.batches.wait_for_work().await {
        sender.batches.expire();
        sender.batches.close_if_transaction_failed();
        if sender.batches.queue.is_empty() {
            continue;
        }
        let expiry = sender.batches.expiry();
        let failure = match tokio::time::timeout_at(expiry, sender.connect()).await {
            Ok(Ok(connection)) => match sender.stream(connection, &mut backoff).await {
                Ok(StreamEnd::Closed) => return,
                Ok(StreamEnd::Idle) => continue,
                Err(failure) => failure,
            },
            Ok(Err(error)) => error.into(),
            Err(_) => SendFailure::Expired,
        };
        let error = failure.error();
        tracing::debug!(topic = sender.guard.name(), %partition, ?error, "sending again");
        sender.batches.requeue(&failure);
        sender.refresh_leader(&mut backoff).await;
    }
}

impl Sender {
    /// Refreshes the leader after a backoff, and expires batches meanwhile. Without a response the cached
    /// leader stays.
    async fn refresh_leader(&mut self, backoff: &mut Backoff) {
        let client = self.client.clone();
        let mut guard = self.guard.clone();
        let refreshing = async move {
            backoff.wait().await;
            let refreshed = client.refresh_guarded(&mut guard).await;
            (refreshed, guard)
        };
        let mut refreshing = std::pin::pin!(refreshing);
        loop {
            tokio::select! {
                (refreshed, guard) = &mut refreshing => {
                    self.guard = guard;
                    return if let Err(gone) = refreshed { self.batches.fail_all(&gone) };
                }
                () = tokio::time::sleep_until(self.batches.expiry()) => self.batches.expire(),
            }
        }
    }

    async fn connect(&mut self) -> Result<Connection, ClientError> {
        let leader = self.client.leader(&self.guard, self.partition)?;
        self.batches.update_limit(self.client.batch_limit(&self.guard));
        let expected_leader = (leader.node, leader.epoch);
        let limit = self.options.request_timeout;
        if self.batches.needs_id() {
            let mut client = leader.client.clone();
            let call = client.init_producer(InitProducerRequest {});
            let response = self
                .client
                .await_leader(&mut self.guard, self.partition, expected_leader, limit, call)
                .await?;
            self.batches.set_producer_id(ProducerId::new(response.into_inner().producer_id));
        }
        let (out, requests) = mpsc::channel(self.options.max_in_flight.max(1));
        let (mut client, _slot) = self.client.stream_to(&leader)?;
        let opening = client.produce(ReceiverStream::new(requests));
        let responses = self
            .client
            .await_leader(&mut self.guard, self.partition, expected_leader, limit, opening)
            .await?;
        let responses = responses.into_inner();
        Ok(Connection { out, responses, node: leader.node, epoch: leader.epoch, _slot })
    }

    /// Sends batches and handles responses until something fails, or there is nothing more to send.
    async fn stream(
        &mut self,
        mut connection: Connection,
        backoff: &mut Backoff,
    ) -> Result<StreamEnd, SendFailure> {
        let mut timer = LeaderTimeout::start(Instant::now(), SLOW_RESPONSE);
        loop {
            let mut wake = None;
            let mut is_closed = false;
            while self.batches.in_flight.len() < self.options.max_in_flight.max(1) {
                if self.batches.queue.is_empty() {
                    match self.accumulator.next() {
                        NextBatch::Batch(ready) => self.batches.queue.push_back(PendingBatch::new(ready)),
                        NextBatch::Wait(until) => {
                            wake = until;
                            break;
                        }
                        NextBatch::Closed => {
                            is_closed = true;
                            break;
                        }
                    }
                }
                self.send_front(&connection)?;
            }
            if is_closed && self.batches.in_flight.is_empty() {
                return Ok(StreamEnd::Closed);
            }
            let has_room = self.batches.in_flight.len() < self.options.max_in_flight.max(1);
            if self.batches.in_flight.is_empty() {
                timer.reset(Instant::now());
            }
            let expiry = self.batches.expiry();
            tokio::select! {
                response = connection.responses.message(), if !self.batches.in_flight.is_empty() => {
                    let response = response?.ok_or_else(|| ClientError::new(ErrorCode::NetworkException, "the leader closed the stream"))?;
                    self.batches.handle_response(response)?;
                    backoff.reset();
                    timer.reset(Instant::now());
                }
                () = self.accumulator.wait(wake), if has_room && !is_closed => {}
                () = tokio::time::sleep(IDLE_TIMEOUT), if wake.is_none() && self.batches.in_flight.is_empty() => {
                    return Ok(StreamEnd::Idle);
                }
                () = tokio::time::sleep_until(timer.check_at().min(expiry)), if !self.batches.in_flight.is_empty() => {
                    let now = Instant::now();
                    if now >= expiry {
                        return Err(SendFailure::Expired);
                    }
                    if timer.elapsed(now) > self.options.request_timeout {
                        return Err(ClientError::new(ErrorCode::RequestTimedOut, "the leader does not respond").into());
                    }
                    if !self.batches.has_error() {
                        let message = format!("the leader, broker {}, has not responded yet", connection.node);
                        self.batches.record_error(&ClientError::new(ErrorCode::RequestTimedOut, message));
                    }
                    let expected_leader = (connection.node, connection.epoch);
                    let call = self.client.verify_leader(&mut self.guard, self.partition, expected_leader, LEADER_CHECK_BROKERS);
                    if let Ok(verified) = tokio::time::timeout_at(expiry, call).await {
                        verified?;
                    }
                    timer.mark_checked(Instant::now());
                }
            }
        }
    }

    fn send_front(&mut self, connection: &Connection) -> Result<(), ClientError> {
        let Some((correlation_id, bytes)) = self.batches.send_front() else { return Ok(()) };
        let request = ProduceRequest {
            correlation_id,
            topic_id: self.guard.wire_id(),
            topic: self.guard.name().to_owned(),
            partition: self.partition.get(),
            acks: match self.options.acks {
                Acks::All => v1::Acks::All,
                Acks::Leader => v1::Acks::Leader,
                Acks::None => v1::Acks::None,
            }
            .into(),
            timeout_ms: u32::try_from(self.options.request_timeout.as_millis()).unwrap_or(u32::MAX),
            payload: Some(produce_request::Payload::Batch(bytes)),
            leader_epoch: Some(connection.epoch.get()),
            transactional_id: self
                .transaction
                .as_ref()
                .map_or_else(String::new, |transaction| transaction.transactional_id.clone()),
        };
        connection.out.try_send(request).map_err(|_| {
            ClientError::new(ErrorCode::NetworkException, "the stream to the leader is full or closed")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::Record;
    use super::*;

    /// A client whose cache has `address` as the leader of partition 3.
    fn led_by(address: std::net::SocketAddr) -> Client {
        let client = Client::connect(&address.to_string()).unwrap();
        let endpoint = v1::Endpoint {
            listener: "GRPC".into(),
            host: address.ip().to_string(),
            port: address.port().into(),
        };
        let partition = v1::PartitionMetadata { partition: 3, leader: Some(1), ..Default::default() };
        let topic_id = vltava_model::TopicId::new(1).to_wire();
        client.update_metadata(&v1::MetadataResponse {
            brokers: vec![v1::BrokerMetadata { node_id: 1, endpoints: vec![endpoint], ..Default::default() }],
            topics: vec![v1::TopicMetadata {
                name: "t".into(),
                topic_id,
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        });
        client
    }

    #[tokio::test]
    async fn every_record_completes_in_time_with_an_unresponsive_leader() {
        // Accepts connections and never responds.
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = silent.local_addr().unwrap();
        let options = ProducerOptions {
            delivery_timeout: Duration::from_millis(300),
            batch_size: 1,
            ..ProducerOptions::default()
        };
        let producer = super::super::Producer::new(led_by(address), options);
        let started_at = Instant::now();
        let mut outcomes = Vec::new();
        for _ in 0..20 {
            outcomes.push(producer.send(Record::new("t").partition(3).value("v")).await.unwrap());
        }
        for outcome in outcomes {
            assert_eq!(outcome.await.unwrap_err().code(), ErrorCode::RequestTimedOut);
        }
        let took = started_at.elapsed();
        // If the records expired one after the other, they would take 6 s.
        assert!(took < Duration::from_secs(5), "{took:?}");
    }
}
