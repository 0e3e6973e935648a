//! The mock broker's state: a log for each partition, transactional ids, and committed offsets.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use vltava_kafka::messages::add_offsets_to_txn_response::AddOffsetsToTxnResponse;
use vltava_kafka::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use vltava_kafka::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResponse, AddPartitionsToTxnTopicResult,
};
use vltava_kafka::messages::consumer_group_heartbeat_response::{
    Assignment, ConsumerGroupHeartbeatResponse, TopicPartitions,
};
use vltava_kafka::messages::end_txn_response::EndTxnResponse;
use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest};
use vltava_kafka::messages::fetch_response::{
    AbortedTransaction, FetchResponse, FetchableTopicResponse, PartitionData,
};
use vltava_kafka::messages::find_coordinator_response::{Coordinator, FindCoordinatorResponse};
use vltava_kafka::messages::init_producer_id_request::InitProducerIdRequest;
use vltava_kafka::messages::init_producer_id_response::InitProducerIdResponse;
use vltava_kafka::messages::list_offsets_request::ListOffsetsPartition;
use vltava_kafka::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use vltava_kafka::messages::metadata_response::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use vltava_kafka::messages::offset_fetch_request::OffsetFetchRequestTopics;
use vltava_kafka::messages::offset_fetch_response::{
    OffsetFetchResponse, OffsetFetchResponseGroup, OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use vltava_kafka::messages::produce_request::ProduceRequest;
use vltava_kafka::messages::produce_response::{
    PartitionProduceResponse, ProduceResponse, TopicProduceResponse,
};
use vltava_kafka::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use vltava_kafka::{Encode, Request};
use vltava_model::batch::{Author, Batch, EndMarker, ProducerStamp, TransactionResult};
use vltava_model::{ErrorCode, LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicId};

/// Name and id of the input topic and of the output topic.
pub const TOPICS: [(&str, u128); 2] = [("payments", 1), ("receipts", 2)];
pub const PARTITIONS: i32 = 3;

const EPOCH: LeaderEpoch = LeaderEpoch::new(0);

/// A bug of the broker, which histories have to show.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bug {
    /// Commits reach the first partition only; the others are aborted.
    TearsCommits,
    /// Offsets of transactions are forgotten.
    ForgetsOffsets,
    /// Aborted transactions are not reported with a fetch.
    HidesAborts,
}

/// A topic id and a partition index.
type PartitionKey = (u128, i32);

#[derive(Default)]
struct Log {
    batches: Vec<Batch>,
    end: u64,
    /// The first offset of each producer's open transaction.
    open: BTreeMap<ProducerId, u64>,
    /// With the offset of its marker.
    aborted: Vec<(AbortedTransaction, u64)>,
    /// For each producer: the epoch, the next sequence number, and the last batch's base sequence and offset.
    producers: BTreeMap<ProducerId, (ProducerEpoch, u32, u32, u64)>,
}

#[derive(Default)]
struct TransactionState {
    id: i64,
    epoch: i16,
    partitions: BTreeSet<PartitionKey>,
    has_group: bool,
    offsets: BTreeMap<PartitionKey, i64>,
    /// Whether the last transaction was committed.
    last: Option<bool>,
}

pub struct BrokerState {
    port: u16,
    logs: BTreeMap<PartitionKey, Log>,
    ids: BTreeMap<String, TransactionState>,
    offsets: BTreeMap<PartitionKey, i64>,
    pub bug: Option<Bug>,
}

type Response = Box<dyn Encode + Send>;

fn code(result: Result<(), ErrorCode>) -> i16 {
    result.map_or_else(ErrorCode::number, |()| 0)
}

fn id_of(name: &str) -> u128 {
    TOPICS.iter().find(|(known, _)| *known == name).map_or(0, |(_, id)| *id)
}

fn id_from(bytes: &[u8]) -> u128 {
    TOPICS.iter().find(|(_, id)| TopicId::new(*id).to_bytes() == *bytes).map_or(0, |(_, id)| *id)
}

impl BrokerState {
    pub fn new(port: u16) -> Self {
        let keys = TOPICS.iter().flat_map(|(_, id)| (0..PARTITIONS).map(|index| (*id, index)));
        let logs = keys.map(|key| (key, Log::default())).collect();
        Self { port, logs, ids: BTreeMap::new(), offsets: BTreeMap::new(), bug: None }
    }

    /// Executes a request, unless it is to be refused.
    pub fn handle(&mut self, request: Request, version: i16, refusal: Option<ErrorCode>) -> Response {
        let check_refusal = || refusal.map_or(Ok(()), Err);
        match request {
            Request::Metadata(request) => {
                let names = request.topics.into_iter().flatten().filter_map(|topic| topic.name);
                Box::new(self.metadata(&names.collect::<Vec<_>>()))
            }
            Request::FindCoordinator(request) => {
                let coordinator = |key| Coordinator {
                    key,
                    host: "127.0.0.1".to_owned(),
                    port: i32::from(self.port),
                    error_code: code(check_refusal()),
                    ..Coordinator::default()
                };
                let coordinators = request.coordinator_keys.into_iter().map(coordinator).collect();
                Box::new(FindCoordinatorResponse { coordinators, ..Default::default() })
            }
            Request::InitProducerId(request) => {
                let begun = check_refusal().and_then(|()| self.begin(&request));
                let (producer_id, producer_epoch) = begun.unwrap_or((-1, -1));
                let error_code = code(begun.map(drop));
                Box::new(InitProducerIdResponse {
                    error_code,
                    producer_id,
                    producer_epoch,
                    ..Default::default()
                })
            }
            Request::AddPartitionsToTxn(request) => {
                let id = &request.v3_and_below_transactional_id;
                let producer = (request.v3_and_below_producer_id, request.v3_and_below_producer_epoch);
                let known = check_refusal().and_then(|()| self.check(id, producer).map(|_| ()));
                let topic = |topic: AddPartitionsToTxnTopic| {
                    for index in topic.partitions.iter().filter(|_| known.is_ok()) {
                        let entry = self.ids.get_mut(id).expect("it was found");
                        entry.partitions.insert((id_of(&topic.name), *index));
                    }
                    let result = |index| AddPartitionsToTxnPartitionResult {
                        partition_index: index,
                        partition_error_code: code(known),
                    };
                    let results_by_partition = topic.partitions.into_iter().map(result).collect();
                    AddPartitionsToTxnTopicResult { name: topic.name, results_by_partition }
                };
                let results_by_topic_v3_and_below =
                    request.v3_and_below_topics.into_iter().map(topic).collect();
                Box::new(AddPartitionsToTxnResponse { results_by_topic_v3_and_below, ..Default::default() })
            }
            Request::AddOffsetsToTxn(request) => {
                let producer = (request.producer_id, request.producer_epoch);
                let added = check_refusal().and_then(|()| {
                    self.check(&request.transactional_id, producer)?.has_group = true;
                    Ok(())
                });
                Box::new(AddOffsetsToTxnResponse { error_code: code(added), ..Default::default() })
            }
            Request::TxnOffsetCommit(request) => {
                let producer = (request.producer_id, request.producer_epoch);
                let checked = check_refusal().and_then(|()| {
                    let entry = self.check(&request.transactional_id, producer)?;
                    entry.has_group |= version >= 5;
                    if entry.has_group { Ok(entry) } else { Err(ErrorCode::InvalidTxnState) }
                });
                let outcome = checked.as_ref().map(|_| ()).map_err(|code| *code);
                if let Ok(entry) = checked {
                    for topic in &request.topics {
                        let keys = topic.partitions.iter();
                        let key = |index| (id_of(&topic.name), index);
                        entry
                            .offsets
                            .extend(keys.map(|item| (key(item.partition_index), item.committed_offset)));
                    }
                }
                let topics = request.topics.into_iter().map(|topic| TxnOffsetCommitResponseTopic {
                    partitions: topic
                        .partitions
                        .iter()
                        .map(|item| TxnOffsetCommitResponsePartition {
                            partition_index: item.partition_index,
                            error_code: code(outcome),
                        })
                        .collect(),
                    name: topic.name,
                    ..Default::default()
                });
                Box::new(TxnOffsetCommitResponse { topics: topics.collect(), ..Default::default() })
            }
            Request::EndTxn(request) => {
                let producer = (request.producer_id, request.producer_epoch);
                let ended = check_refusal().and_then(|()| {
                    self.end(&request.transactional_id, producer, request.committed, version >= 5)
                });
                // Old clients don't know of fenced producers.
                let ended = ended.map_err(|code| match code {
                    ErrorCode::ProducerFenced if version < 2 => ErrorCode::InvalidProducerEpoch,
                    code => code,
                });
                let (producer_id, producer_epoch) = ended.unwrap_or((-1, -1));
                let error_code = code(ended.map(drop));
                Box::new(EndTxnResponse { error_code, producer_id, producer_epoch, ..Default::default() })
            }
            Request::Produce(request) => Box::new(self.produce(request, version, refusal)),
            Request::Fetch(request) => Box::new(self.fetch(&request)),
            Request::ListOffsets(request) => {
                let is_committed = request.isolation_level == 1;
                let topics = request.topics.into_iter().map(|topic| {
                    let partition = |item: ListOffsetsPartition| {
                        let log = &self.logs[&(id_of(&topic.name), item.partition_index)];
                        let end = if is_committed { log.stable_end() } else { log.end };
                        let offset = if item.timestamp == -2 { 0 } else { end as i64 };
                        ListOffsetsPartitionResponse {
                            partition_index: item.partition_index,
                            offset,
                            ..Default::default()
                        }
                    };
                    let partitions = topic.partitions.into_iter().map(partition).collect();
                    ListOffsetsTopicResponse { name: topic.name.clone(), partitions }
                });
                Box::new(ListOffsetsResponse { topics: topics.collect(), ..Default::default() })
            }
            Request::ConsumerGroupHeartbeat(request) => {
                let id = TopicId::new(TOPICS[0].1).to_bytes();
                let all = TopicPartitions { topic_id: id, partitions: (0..PARTITIONS).collect() };
                let assignment = Assignment { topic_partitions: vec![all] };
                Box::new(ConsumerGroupHeartbeatResponse {
                    member_epoch: request.member_epoch.max(1),
                    assignment: request.topic_partitions.map(|_| assignment),
                    ..Default::default()
                })
            }
            Request::OffsetFetch(request) => {
                let groups = request.groups.into_iter().map(|group| {
                    let topic = |topic: OffsetFetchRequestTopics| {
                        let partition = |index: i32| OffsetFetchResponsePartitions {
                            partition_index: index,
                            committed_offset: *self
                                .offsets
                                .get(&(id_from(&topic.topic_id), index))
                                .unwrap_or(&-1),
                            ..Default::default()
                        };
                        let partitions = topic.partition_indexes.iter().copied().map(partition).collect();
                        OffsetFetchResponseTopics {
                            topic_id: topic.topic_id,
                            partitions,
                            ..Default::default()
                        }
                    };
                    let topics = group.topics.unwrap_or_default().into_iter().map(topic).collect();
                    OffsetFetchResponseGroup { group_id: group.group_id, topics, ..Default::default() }
                });
                Box::new(OffsetFetchResponse { groups: groups.collect(), ..Default::default() })
            }
            other => panic!("no client of transactions sends {other:?}"),
        }
    }

    fn metadata(&self, names: &[String]) -> MetadataResponse {
        let broker = MetadataResponseBroker {
            host: "127.0.0.1".to_owned(),
            port: i32::from(self.port),
            ..Default::default()
        };
        let partition = |partition_index| MetadataResponsePartition { partition_index, ..Default::default() };
        let requested = TOPICS.iter().filter(|(name, _)| names.iter().any(|requested| requested == name));
        let topics = requested.map(|(name, id)| MetadataResponseTopic {
            name: Some((*name).to_owned()),
            topic_id: TopicId::new(*id).to_bytes(),
            partitions: (0..PARTITIONS).map(partition).collect(),
            ..Default::default()
        });
        MetadataResponse { brokers: vec![broker], topics: topics.collect(), ..Default::default() }
    }

    /// Aborts what clients have left open, as if it had timed out.
    pub fn abort_all(&mut self) {
        let ids: Vec<String> = self.ids.keys().cloned().collect();
        for id in ids {
            self.complete(&id, false);
            self.ids.get_mut(&id).expect("it exists").epoch += 1;
        }
    }

    fn check(&mut self, id: &str, (producer, epoch): (i64, i16)) -> Result<&mut TransactionState, ErrorCode> {
        let entry = self.ids.get_mut(id).ok_or(ErrorCode::InvalidProducerIdMapping)?;
        if (entry.id, entry.epoch) == (producer, epoch) { Ok(entry) } else { Err(ErrorCode::ProducerFenced) }
    }

    fn begin(&mut self, request: &InitProducerIdRequest) -> Result<(i64, i16), ErrorCode> {
        let id = request.transactional_id.clone().expect("all are transactional");
        let fresh = 100 + self.ids.len() as i64;
        let entry = self.ids.entry(id.clone()).or_insert(TransactionState {
            id: fresh,
            epoch: -1,
            ..Default::default()
        });
        let current = (request.producer_id, request.producer_epoch);
        // A producer whose transaction was aborted for it is one epoch behind.
        let is_current = current.0 == entry.id && [entry.epoch, entry.epoch - 1].contains(&current.1);
        if current.0 >= 0 && !is_current {
            return Err(ErrorCode::ProducerFenced);
        }
        self.complete(&id, false);
        let entry = self.ids.get_mut(&id).expect("it exists");
        (entry.epoch, entry.last) = (entry.epoch + 1, None);
        Ok((entry.id, entry.epoch))
    }

    fn end(
        &mut self,
        id: &str,
        producer: (i64, i16),
        is_commit: bool,
        bumps_epoch: bool,
    ) -> Result<(i64, i16), ErrorCode> {
        let entry = self.ids.get(id).ok_or(ErrorCode::InvalidProducerIdMapping)?;
        let is_open = !entry.partitions.is_empty() || entry.has_group;
        let is_repeated = entry.last.is_some() && !is_open;
        let before = if bumps_epoch { entry.epoch - 1 } else { entry.epoch };
        if is_repeated && producer == (entry.id, before) {
            return if entry.last == Some(is_commit) {
                Ok((entry.id, entry.epoch))
            } else {
                Err(ErrorCode::InvalidTxnState)
            };
        }
        self.check(id, producer)?;
        if !is_open && (is_commit || !bumps_epoch) {
            return Err(ErrorCode::InvalidTxnState);
        }
        self.complete(id, is_commit);
        let entry = self.ids.get_mut(id).expect("it exists");
        entry.epoch += i16::from(bumps_epoch);
        Ok((entry.id, entry.epoch))
    }

    /// Writes the markers, and commits the offsets.
    fn complete(&mut self, id: &str, is_commit: bool) {
        let entry = self.ids.get_mut(id).expect("it exists");
        let partitions = std::mem::take(&mut entry.partitions);
        let offsets = std::mem::take(&mut entry.offsets);
        (entry.has_group, entry.last) = (false, Some(is_commit));
        let producer = ProducerId::new(entry.id as u64);
        let epoch = ProducerEpoch::new(entry.epoch.max(0) as u16);
        for (at, key) in partitions.into_iter().enumerate() {
            let is_torn = self.bug == Some(Bug::TearsCommits) && at > 0;
            let result =
                if is_commit && !is_torn { TransactionResult::Commit } else { TransactionResult::Abort };
            let log = self.logs.get_mut(&key).expect("it exists");
            let marker = EndMarker { producer, epoch, result, coordinator_epoch: EPOCH };
            let first = log.open.remove(&producer);
            if let Some(first) = first.filter(|_| result == TransactionResult::Abort) {
                let producer_id = producer.get() as i64;
                let first_offset = first as i64;
                log.aborted.push((AbortedTransaction { producer_id, first_offset }, log.end));
            }
            log.append(marker.to_batch(0));
        }
        if is_commit && self.bug != Some(Bug::ForgetsOffsets) {
            self.offsets.extend(offsets);
        }
    }

    fn produce(
        &mut self,
        request: ProduceRequest,
        version: i16,
        refusal: Option<ErrorCode>,
    ) -> ProduceResponse {
        let id = request.transactional_id.expect("all are transactional");
        let mut responses = Vec::new();
        for topic in request.topic_data {
            let mut partition_responses = Vec::new();
            let entry = if version >= 13 { id_from(&topic.topic_id) } else { id_of(&topic.name) };
            for data in topic.partition_data {
                let written = refusal.map_or(Ok(()), Err).and_then(|()| {
                    self.write(&id, (entry, data.index), data.records.unwrap_or_default(), version >= 12)
                });
                partition_responses.push(PartitionProduceResponse {
                    index: data.index,
                    base_offset: written.map_or(-1, |offset| offset as i64),
                    error_code: code(written.map(drop)),
                    ..Default::default()
                });
            }
            let name = topic.name;
            let topic_id = topic.topic_id;
            responses.push(TopicProduceResponse { name, topic_id, partition_responses });
        }
        ProduceResponse { responses, ..Default::default() }
    }

    fn write(
        &mut self,
        id: &str,
        key: PartitionKey,
        records: Bytes,
        adds_partition: bool,
    ) -> Result<u64, ErrorCode> {
        let batch = Batch::parse(records).map_err(|_| ErrorCode::CorruptMessage)?;
        let Author::Producer(stamp) = batch.header().author else { return Err(ErrorCode::InvalidRecord) };
        let ProducerStamp { id: producer, epoch, base_sequence } = stamp;
        let log = self.logs.get_mut(&key).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let known = log.producers.get(&producer).copied().filter(|(known, ..)| *known == epoch);
        let (_, next, last, offset) = known.unwrap_or((epoch, 0, u32::MAX, 0));
        if base_sequence.get() == last {
            return Ok(offset);
        }
        let entry = self.check(id, (producer.get() as i64, epoch.get() as i16))?;
        if adds_partition {
            entry.partitions.insert(key);
        }
        if !entry.partitions.contains(&key) {
            return Err(ErrorCode::InvalidTxnState);
        }
        if base_sequence.get() != next {
            return Err(ErrorCode::OutOfOrderSequenceNumber);
        }
        let log = self.logs.get_mut(&key).expect("it exists");
        let offset = log.end;
        log.open.entry(producer).or_insert(offset);
        let after = next + batch.header().record_count;
        log.producers.insert(producer, (epoch, after, next, offset));
        log.append(batch);
        Ok(offset)
    }

    fn fetch(&self, request: &FetchRequest) -> FetchResponse {
        let is_committed = request.isolation_level == 1;
        let mut responses = Vec::new();
        for topic in &request.topics {
            let partition = |requested: &FetchPartition| {
                let log = &self.logs[&(id_from(&topic.topic_id), requested.partition)];
                let end = if is_committed { log.stable_end() } else { log.end };
                let from = requested.fetch_offset as u64;
                let range = |batch: &&Batch| {
                    let end_offset = batch.header().end_offset().get();
                    end_offset > from && end_offset <= end
                };
                // A few at a time, so that responses end within transactions.
                let batches: Vec<&Batch> = log.batches.iter().filter(range).take(5).collect();
                let last = batches.last().map_or(from, |batch| batch.header().end_offset().get());
                // Only those that overlap the records: a client does not see the markers of others.
                let touches = |(item, end): &&(AbortedTransaction, u64)| {
                    (item.first_offset as u64) < last && *end >= from
                };
                let aborted = log.aborted.iter().filter(touches).map(|(item, _)| item);
                let is_hidden = self.bug == Some(Bug::HidesAborts);
                let aborted: Vec<_> = aborted.filter(|_| !is_hidden).cloned().collect();
                let bytes: Vec<u8> = batches.iter().flat_map(|batch| batch.bytes().to_vec()).collect();
                PartitionData {
                    partition_index: requested.partition,
                    high_watermark: log.end as i64,
                    last_stable_offset: log.stable_end() as i64,
                    log_start_offset: 0,
                    aborted_transactions: is_committed.then_some(aborted),
                    records: Some(bytes.into()),
                    ..Default::default()
                }
            };
            let partitions = topic.partitions.iter().map(partition).collect();
            responses.push(FetchableTopicResponse {
                topic_id: topic.topic_id,
                partitions,
                ..Default::default()
            });
        }
        FetchResponse { responses, ..Default::default() }
    }
}

impl Log {
    fn stable_end(&self) -> u64 {
        self.open.values().min().copied().unwrap_or(self.end)
    }

    fn append(&mut self, batch: Batch) {
        let batch = batch.with_position(Offset::new(self.end), EPOCH);
        self.end = batch.header().end_offset().get();
        self.batches.push(batch);
    }
}
