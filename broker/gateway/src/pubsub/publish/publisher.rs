//! Checks a client's requests, and appends the records of a round to all their partitions at once.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tonic::{Code, Status};
use vltava_broker_core::request_memory::RequestCharge;
use vltava_broker_core::requests::append::max_batch_bytes;
use vltava_broker_core::requests::{Caller, Operation};
use vltava_broker_core::state::BrokerState;
use vltava_broker_grpc::message_memory::MessageMemory;
use vltava_broker_grpc::quotas;
use vltava_metadata::TopicImage;
use vltava_model::batch::ProducerStamp;
use vltava_model::{ErrorCode, Refusal, TopicId, TopicPartition};
use vltava_proto::pubsub::{PublishRequest, PublishResponse};
use vltava_proto::v1::PlainRecords;

use super::appender::BatchAppender;
use super::batching::append_in_order;
use super::outcome::{BatchFailure, RequestOutcome};
use super::partitioning::{Partitioner, RecordGroup};
use super::producers::{ProducerPool, new_producer, next_epoch};
use super::screening::RecordScreen;
use super::token::PublishToken;
use crate::pubsub::leader::PartitionLeader;
use crate::pubsub::status;
use crate::relay;

/// The results of this many records fit into gRPC's default message limit.
const RECORDS_MAX: usize = 100_000;
/// The memory for a record's framing, index and result.
const RECORD_OVERHEAD_BYTES: usize = 48;
/// The memory for a partition's batch and its retries.
const PARTITION_OVERHEAD_BYTES: usize = 1024;
/// Larger batches gain nothing, and consumers must fetch them whole.
const BATCH_BYTES_MAX: usize = 512 << 10;
/// The most appends that one round has in flight.
const ATTEMPTS_MAX: usize = 256;

pub struct Publisher {
    pub state: Arc<BrokerState>,
    pub producers: Arc<ProducerPool>,
    pub caller: Caller,
    pub memory: MessageMemory,
}

/// An authorized request whose records are partitioned.
pub struct PreparedRequest {
    topic: TopicId,
    groups: Vec<RecordGroup>,
    pub token: Option<PublishToken>,
    next_token: Bytes,
    pub memory: RequestCharge,
}

/// A group with the position of its request in the round.
struct RoundEntry<'a> {
    request: usize,
    group: &'a RecordGroup,
}

impl Publisher {
    /// Handles a unary call.
    pub async fn publish(
        &self,
        request: PublishRequest,
        deadline: Option<Instant>,
    ) -> Result<PublishResponse, Status> {
        if request.records().len() > 1 {
            quotas::check_produced_burst(&self.caller, request.records().bytes())
                .map_err(|refusal| status::with_code(Code::ResourceExhausted, refusal))?;
        }
        self.memory.apply_quota(&self.caller, request.records().bytes()).await;
        let request = self.prepare(request).await.map_err(status::from_refusal)?;
        let mut outcomes = self.run_round(&[request], deadline).await.map_err(status::from_refusal)?;
        outcomes.pop().expect("each request has an outcome").into_result()
    }

    /// Stores nothing, so a failure applies to the whole request.
    pub async fn prepare(&self, request: PublishRequest) -> Result<PreparedRequest, Refusal> {
        let state = &self.state;
        let records = request.records();
        if records.len() > RECORDS_MAX {
            let message =
                format!("the request has {} records: send at most {RECORDS_MAX} at once", records.len());
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
        let find_topic = || relay::find_topic(state, &self.caller, Operation::Write, &request.topic);
        let mut topic = find_topic().await?;
        let mut token = None;
        if !request.token.is_empty() {
            let decoded = PublishToken::decode(&request.token).ok_or_else(|| {
                let message = "the token is invalid: send the previous response's next_token, or get a first one with an empty request";
                Refusal::new(ErrorCode::InvalidProducerEpoch, message)
            })?;
            if check_token(&decoded, &topic).is_err() {
                // The broker that issued it may have had newer metadata.
                state.read_index.catch_up().await;
                topic = find_topic().await?;
                check_token(&decoded, &topic).map_err(|message| {
                    state.not_found_error(&state.image(), ErrorCode::InconsistentTopicId, message)
                })?;
            }
            token = Some(decoded);
        }
        let next_token = match token.is_some() || records.is_empty() {
            true => self.next_token(token, &topic).await?.encode(),
            false => Bytes::new(),
        };
        let memory = self.reserve_memory(records, &topic).await;
        Ok(PreparedRequest {
            topic: topic.id,
            groups: self.partition(records, &topic, token)?,
            token,
            next_token,
            memory,
        })
    }

    async fn next_token(
        &self,
        token: Option<PublishToken>,
        topic: &TopicImage,
    ) -> Result<PublishToken, Refusal> {
        let stamp = match token.and_then(|token| next_epoch(token.stamp)) {
            Some(stamp) => stamp,
            None => new_producer(&self.state).await?,
        };
        Ok(PublishToken { stamp, topic: topic.id, partition_count: topic.partition_count() })
    }

    /// Tiny records take much more memory than their message. The first permit is released before the larger one is
    /// awaited, because holders that wait for more could deadlock.
    async fn reserve_memory(&self, records: &PlainRecords, topic: &TopicImage) -> RequestCharge {
        let permit = self.memory.take_or_acquire(&self.state, records.bytes()).await;
        let partitions = records.len().min(topic.partition_count() as usize);
        let overhead = records.len() * RECORD_OVERHEAD_BYTES + partitions * PARTITION_OVERHEAD_BYTES;
        if overhead <= records.bytes() {
            return permit;
        }
        drop(permit);
        self.memory.take_or_acquire(&self.state, records.bytes() + overhead).await
    }

    fn partition(
        &self,
        records: &PlainRecords,
        topic: &TopicImage,
        token: Option<PublishToken>,
    ) -> Result<Vec<RecordGroup>, Refusal> {
        let now_ms = self.state.clock.now_ms();
        let config = self.state.topic_config(topic.id);
        let max = max_batch_bytes(&self.state, &config);
        let Some(token) = token else {
            let partitioner = Partitioner {
                partition_count: topic.partition_count(),
                first_keyless_partition: rand::random_range(0..topic.partition_count()),
                is_available: &|index| topic.partition(index).is_some_and(|it| it.leader.is_some()),
                group_bytes_max: self.batch_bytes(topic.id),
            };
            return Ok(partitioner.divide(
                records,
                Some(RecordScreen::new(&config, max, self.state.clock.confirmed_ms())),
                now_ms,
            )?);
        };
        // Nothing here may depend on leaders or configs, which can change before a retry.
        let partitioner = Partitioner {
            partition_count: token.partition_count,
            first_keyless_partition: token.first_keyless_partition(),
            is_available: &|_| true,
            group_bytes_max: usize::MAX,
        };
        let groups = partitioner.divide(records, None, now_ms)?;
        if let Some(group) = groups.iter().find(|group| group.records.encoded_len_estimate() > max) {
            let bytes = group.records.encoded_len_estimate();
            let message = format!(
                "the records for {}-{} have {bytes} bytes, but with a token they must fit into one batch of {max}: send \
                 fewer at once, or raise max.message.bytes",
                topic.name, group.partition
            );
            return Err(Refusal::new(ErrorCode::MessageTooLarge, message));
        }
        Ok(groups)
    }

    /// Stays below the topic's limit, because its `compression.type` can enlarge incompressible records.
    fn batch_bytes(&self, topic: TopicId) -> usize {
        BATCH_BYTES_MAX.min(max_batch_bytes(&self.state, &self.state.topic_config(topic)) / 8 * 7)
    }

    /// Returns an outcome for each request. One with a token must be alone in its round.
    pub async fn run_round(
        &self,
        requests: &[PreparedRequest],
        deadline: Option<Instant>,
    ) -> Result<Vec<RequestOutcome>, Refusal> {
        if let [PreparedRequest { token: Some(token), .. }] = requests {
            return Ok(self.append_all(requests, token.stamp, deadline).await);
        }
        assert!(requests.iter().all(|it| it.token.is_none()), "a request with a token shares its round");
        let mut producer = self.producers.borrow(&self.state).await?;
        let outcomes = self.append_all(requests, producer.stamp, deadline).await;
        producer.is_reusable =
            !outcomes.iter().filter_map(|it| it.failure.as_ref()).any(|it| it.is_producer_conflict());
        Ok(outcomes)
    }

    async fn append_all(
        &self,
        requests: &[PreparedRequest],
        stamp: ProducerStamp,
        deadline: Option<Instant>,
    ) -> Vec<RequestOutcome> {
        let mut outcomes = Vec::with_capacity(requests.len());
        let mut partitions: BTreeMap<TopicPartition, Vec<RoundEntry<'_>>> = BTreeMap::new();
        for (index, request) in requests.iter().enumerate() {
            let record_count = request.groups.iter().map(|group| group.indexes.len()).sum();
            outcomes.push(RequestOutcome::new(record_count, request.next_token.clone()));
            for group in &request.groups {
                if let Some(refusal) = group.refusal.clone() {
                    let failure = BatchFailure { refusal, is_retriable: false, is_in_doubt: false };
                    outcomes[index].record(group, Err(failure));
                    continue;
                }
                let partition = TopicPartition::new(request.topic, group.partition);
                partitions.entry(partition).or_default().push(RoundEntry { request: index, group });
            }
        }
        let has_token = requests.iter().any(|it| it.token.is_some());
        let attempts = &Semaphore::new(ATTEMPTS_MAX);
        let mut appends = Vec::with_capacity(partitions.len());
        for (&partition, entries) in &partitions {
            let leader = PartitionLeader { state: &self.state, partition };
            let has_client_timestamps = entries.iter().any(|entry| entry.group.has_client_timestamps);
            let appender = BatchAppender {
                leader,
                client: &self.caller,
                attempts,
                deadline,
                has_token,
                has_client_timestamps,
            };
            let groups: Vec<_> = entries.iter().map(|entry| &entry.group.records).collect();
            appends.push(async move {
                append_in_order(&groups, stamp, self.batch_bytes(partition.topic), |batch| {
                    appender.append(batch)
                })
                .await
            });
        }
        let results = join_all(appends).await;
        for (entry, result) in partitions.values().flatten().zip(results.into_iter().flatten()) {
            outcomes[entry.request].record(entry.group, result);
        }
        for failure in outcomes.iter_mut().flat_map(|it| &mut it.response.failures) {
            failure.record_indexes.sort_unstable();
        }
        outcomes
    }
}

fn check_token(token: &PublishToken, topic: &TopicImage) -> Result<(), String> {
    if token.topic == topic.id && token.partition_count <= topic.partition_count() {
        return Ok(());
    }
    Err(format!(
        "the token belongs to another topic, or '{}' was recreated: get a new token with an empty request",
        topic.name
    ))
}
