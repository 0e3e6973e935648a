//! A consumer of assigned partitions. It uses fetch sessions, and fetches from one broker after the other:
//! from the leaders, or from the followers that they redirect it to.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use vltava_history::event::{At, ClientRef, PartitionRef, Poll, Reading};
use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic, ForgottenTopic};
use vltava_kafka::messages::fetch_response::PartitionData;
use vltava_kafka::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use vltava_model::batch::{Batch, BatchError, Record};
use vltava_model::{ErrorCode, Offset, TopicId};

use crate::cluster::{Cluster, Leader, REQUEST_TIMEOUT};
use crate::committed::{AbortedFilter, Isolation};
use crate::read_replica::FetchRoute;
use crate::{RequestError, Run, Topic};

pub(crate) const FETCH: i16 = 17;
pub(crate) const LIST_OFFSETS: i16 = 9;

/// The limit of a response for each partition: so small that reading one takes several fetches.
const MAX_BYTES: i32 = 64 * 1024;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    Earliest,
    Latest,
    At(Offset),
}

/// A topic id and a partition index.
type PartitionKey = (TopicId, usize);

pub struct Consumer {
    cluster: Cluster,
    isolation: Isolation,
    positions: BTreeMap<PartitionKey, Position>,
    sessions: BTreeMap<i32, FetchSession>,
    turn: usize,
}

struct Position {
    topic: Topic,
    next: Offset,
    /// The leader epoch of the last record read.
    last_epoch: i32,
    /// The follower to fetch from. Like franz-go, the consumer keeps it when the leader changes, which exposes
    /// it to followers that have yet to truncate their logs.
    read_replica: Option<i32>,
}

/// The fetch session with one broker.
#[derive(Default)]
struct FetchSession {
    id: i32,
    epoch: i32,
    sent: BTreeMap<PartitionKey, FetchPartition>,
}

/// One partition's part of a fetch response.
pub struct FetchedPartition {
    pub partition: PartitionRef,
    /// After an error that another leader would also return, the partition is unassigned.
    pub records: Result<Vec<Record>, RequestError>,
    /// With `read_committed`, the last stable offset.
    pub high_watermark: Option<Offset>,
    pub log_start: Option<Offset>,
    pub is_from_follower: bool,
}

impl Consumer {
    /// A consumer with `read_uncommitted`.
    pub fn new(cluster: Cluster) -> Self {
        Self::with_isolation(cluster, Isolation::ReadUncommitted)
    }

    pub fn with_isolation(cluster: Cluster, isolation: Isolation) -> Self {
        Self { cluster, isolation, positions: BTreeMap::new(), sessions: BTreeMap::new(), turn: 0 }
    }

    /// Assigns a partition and returns the first offset to read.
    pub async fn assign(
        &mut self,
        topic: &Topic,
        index: usize,
        start: Start,
    ) -> Result<Offset, RequestError> {
        let next = match start {
            Start::Earliest => self.list_offset(topic, index, -2).await?,
            Start::Latest => self.list_offset(topic, index, -1).await?,
            Start::At(offset) => offset,
        };
        self.positions.insert(
            (topic.id, index),
            Position { topic: topic.clone(), next, last_epoch: -1, read_replica: None },
        );
        Ok(next)
    }

    /// Unassigns all partitions.
    pub fn clear(&mut self) {
        self.positions.clear();
    }

    /// The assigned partitions, with the next offset to read of each.
    pub fn positions(&self) -> impl Iterator<Item = (&Topic, usize, Offset)> {
        self.positions.iter().map(|((_, index), position)| (&position.topic, *index, position.next))
    }

    async fn list_offset(
        &mut self,
        topic: &Topic,
        index: usize,
        timestamp: i64,
    ) -> Result<Offset, RequestError> {
        let leader = self.cluster.leader(topic, index).await?;
        let requested = ListOffsetsPartition {
            partition_index: index as i32,
            current_leader_epoch: leader.epoch,
            timestamp,
        };
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: self.isolation.number(),
            topics: vec![ListOffsetsTopic { name: topic.name.clone(), partitions: vec![requested] }],
            ..ListOffsetsRequest::default()
        };
        let found = async {
            let connection = self.cluster.node(leader.node).await?;
            let response = self.cluster.call(&connection, LIST_OFFSETS, &request, REQUEST_TIMEOUT).await?;
            let found = response.topics.first().and_then(|topic| topic.partitions.first());
            let found =
                found.ok_or_else(|| RequestError::InvalidResponse("ListOffsets: no partition".to_owned()))?;
            RequestError::check(found.error_code)?;
            let offset = u64::try_from(found.offset);
            offset
                .map(Offset::new)
                .map_err(|_| RequestError::InvalidResponse("ListOffsets: no offset".to_owned()))
        };
        let found = found.await;
        if found.is_err() {
            self.cluster.invalidate_leader(topic.id, index);
        }
        found
    }

    /// Fetches from the next broker in turn. After an error all positions are unchanged.
    pub async fn poll(&mut self, wait: Duration) -> Result<Vec<FetchedPartition>, RequestError> {
        let mut by_node = BTreeMap::<i32, Vec<(PartitionKey, Leader)>>::new();
        let mut error = None;
        // Refresh each topic once, and only if one of its leaders is stale.
        let stale =
            self.positions.iter().filter(|((id, index), _)| self.cluster.known_leader(*id, *index).is_none());
        let stale: BTreeMap<TopicId, Topic> =
            stale.map(|((id, _), position)| (*id, position.topic.clone())).collect();
        for topic in stale.values() {
            error = self.cluster.refresh(topic).await.err().or(error);
        }
        for ((id, index), position) in &self.positions {
            match self.cluster.known_leader(*id, *index) {
                Some(leader) => {
                    let node = position.read_replica.unwrap_or(leader.node);
                    by_node.entry(node).or_default().push(((*id, *index), leader));
                }
                None => _ = error.get_or_insert(RequestError::Refused(ErrorCode::LeaderNotAvailable)),
            }
        }
        self.turn += 1;
        let turn = self.turn.checked_rem(by_node.len()).unwrap_or(0);
        let Some((node, wanted)) = by_node.into_iter().nth(turn) else {
            tokio::time::sleep(wait).await;
            return error.map_or(Ok(Vec::new()), Err);
        };
        let result = self.fetch(node, &wanted, wait).await;
        if let Err(error) = &result {
            self.sessions.remove(&node);
            // A lost fetch session says nothing about leadership.
            let is_session_error = matches!(
                error,
                RequestError::Refused(
                    ErrorCode::FetchSessionIdNotFound
                        | ErrorCode::InvalidFetchSessionEpoch
                        | ErrorCode::FetchSessionTopicIdError
                )
            );
            if !is_session_error {
                wanted.iter().for_each(|(key, _)| self.return_to_leader(*key));
            }
        }
        result
    }

    fn return_to_leader(&mut self, key: PartitionKey) {
        self.cluster.invalidate_leader(key.0, key.1);
        if let Some(position) = self.positions.get_mut(&key) {
            position.read_replica = None;
        }
    }

    async fn fetch(
        &mut self,
        node: i32,
        wanted: &[(PartitionKey, Leader)],
        wait: Duration,
    ) -> Result<Vec<FetchedPartition>, RequestError> {
        let connection = self.cluster.node(node).await?;
        let leaders: BTreeMap<PartitionKey, Leader> = wanted.iter().copied().collect();
        let partition = |((topic, index), leader): &(PartitionKey, Leader)| {
            let position = &self.positions[&(*topic, *index)];
            let requested = FetchPartition {
                partition: *index as i32,
                current_leader_epoch: leader.epoch,
                fetch_offset: position.next.get() as i64,
                last_fetched_epoch: position.last_epoch,
                partition_max_bytes: MAX_BYTES,
                ..FetchPartition::default()
            };
            ((*topic, *index), requested)
        };
        let wanted: BTreeMap<PartitionKey, FetchPartition> = wanted.iter().map(partition).collect();
        let session = self.sessions.entry(node).or_default();
        let has_changed =
            |(key, requested): &(&PartitionKey, &FetchPartition)| session.sent.get(key) != Some(*requested);
        let topics = wanted.iter().filter(has_changed).map(|((id, _), requested)| FetchTopic {
            topic_id: id.to_bytes(),
            partitions: vec![requested.clone()],
            ..FetchTopic::default()
        });
        let forgotten = session.sent.keys().filter(|key| !wanted.contains_key(key));
        let forgotten = forgotten.map(|(id, index)| ForgottenTopic {
            topic_id: id.to_bytes(),
            partitions: vec![*index as i32],
            ..ForgottenTopic::default()
        });
        let request = FetchRequest {
            max_wait_ms: wait.as_millis() as i32,
            min_bytes: 1,
            max_bytes: 8 * MAX_BYTES,
            isolation_level: self.isolation.number(),
            session_id: session.id,
            session_epoch: session.epoch,
            topics: topics.collect(),
            forgotten_topics_data: forgotten.collect(),
            rack_id: self.cluster.client_rack().unwrap_or_default().to_owned(),
            ..FetchRequest::default()
        };
        let response = self.cluster.call(&connection, FETCH, &request, wait + REQUEST_TIMEOUT).await?;
        RequestError::check(response.error_code)?;
        let epoch = if response.session_id == 0 { 0 } else { request.session_epoch + 1 };
        let sent = if response.session_id == 0 { BTreeMap::new() } else { wanted };
        self.sessions.insert(node, FetchSession { id: response.session_id, epoch, sent });
        let mut read = Vec::new();
        for topic in response.responses {
            let id = TopicId::from_slice(&topic.topic_id).unwrap_or_default();
            for data in topic.partitions {
                let key = (id, data.partition_index as usize);
                let leader = leaders.get(&key).map_or(node, |leader| leader.node);
                read.extend(self.decode_partition(key, node, leader, data));
            }
        }
        Ok(read)
    }

    /// Decodes a partition's records, if it is still assigned.
    fn decode_partition(
        &mut self,
        key: PartitionKey,
        broker: i32,
        leader: i32,
        data: PartitionData,
    ) -> Option<FetchedPartition> {
        let position = self.positions.get_mut(&key)?;
        let partition = position.topic.partitions[key.1];
        let end = match self.isolation {
            Isolation::ReadUncommitted => data.high_watermark,
            Isolation::ReadCommitted => data.last_stable_offset,
        };
        let high_watermark = optional_offset(end);
        let log_start = optional_offset(data.log_start_offset);
        let route = FetchRoute { broker, leader, client_rack: self.cluster.client_rack() };
        let is_from_follower = route.is_to_follower();
        let redirect = data.preferred_read_replica;
        let validity = route
            .check(&data, self.cluster.broker_rack(redirect))
            .map_err(|violation| RequestError::InvalidResponse(format!("broker {broker}: {violation}")));
        let mut filter = AbortedFilter::new(&data.aborted_transactions.unwrap_or_default());
        let records = match validity.and(RequestError::check(data.error_code)) {
            Ok(()) if data.diverging_epoch.epoch >= 0 => Err(RequestError::InvalidResponse(format!(
                "committed records that were read up to {} in epoch {} are gone: the logs diverge at {} in \
                 epoch {}",
                position.next,
                position.last_epoch,
                data.diverging_epoch.end_offset,
                data.diverging_epoch.epoch
            ))),
            Ok(()) => position.read(data.records.unwrap_or_default(), &mut filter).map_err(|error| {
                RequestError::InvalidResponse(format!(
                    "corrupt bytes were served at {}: {error}",
                    position.next
                ))
            }),
            Err(error) => Err(error),
        };
        match &records {
            Ok(_) if redirect >= 0 => position.read_replica = (redirect != leader).then_some(redirect),
            Ok(_) => {}
            Err(RequestError::Refused(ErrorCode::FencedLeaderEpoch)) => {
                self.cluster.invalidate_leader(key.0, key.1)
            }
            // Retried with the next leader.
            Err(RequestError::Refused(code)) if *code != ErrorCode::OffsetOutOfRange => {
                self.return_to_leader(key);
            }
            Err(_) => _ = self.positions.remove(&key),
        }
        Some(FetchedPartition { partition, records, high_watermark, log_start, is_from_follower })
    }
}

/// `None` for -1.
pub(crate) fn optional_offset(offset: i64) -> Option<Offset> {
    u64::try_from(offset).ok().map(Offset::new)
}

impl Position {
    /// Returns the records from the position on that pass the filter, and advances the position.
    fn read(&mut self, bytes: Bytes, filter: &mut AbortedFilter) -> Result<Vec<Record>, BatchError> {
        let mut found = Vec::new();
        let mut end = self.next;
        for batch in Batch::split(bytes, usize::MAX)? {
            if filter.passes(&batch) {
                for record in batch.records()? {
                    let record = record?;
                    if record.offset >= self.next {
                        found.push(record);
                    }
                }
            }
            let header = batch.header();
            end = end.max(header.last_offset().next());
            self.last_epoch = header.leader_epoch.map_or(-1, |epoch| epoch.get() as i32);
        }
        self.next = end;
        Ok(found)
    }
}

impl FetchedPartition {
    /// Records what `consumer` received, unless the partition has an error.
    pub(crate) fn record(&self, run: &Run, consumer: ClientRef, reading: Reading, invoked: At) {
        let Self { partition, records: Ok(ref records), high_watermark, log_start, is_from_follower } = *self
        else {
            return;
        };
        if is_from_follower {
            run.note_follower_reads(records.len());
        }
        run.record_poll(
            Poll { invoked, high_watermark, log_start, ..run.empty_poll(consumer, partition, reading) },
            records.iter().map(|record| (record.offset, record.key.as_deref(), record.value.as_deref())),
        );
    }
}
