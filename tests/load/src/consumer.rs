//! A consumer of assigned partitions: fetches by sessions, from one leader after the other.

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

use crate::cluster::{ANSWERS, Cluster};
use crate::committed::{Filter, Isolation};
use crate::{Run, Topic, Trouble};

const FETCH: i16 = 17;
const LIST_OFFSETS: i16 = 9;

/// What one answer may have, in bytes: so little that it takes several to read a partition.
const MAX_BYTES: i32 = 64 * 1024;

/// Where a consumer begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    /// With the oldest record.
    Earliest,
    /// Behind the newest one.
    Latest,
    /// There.
    At(Offset),
}

/// A partition by its topic's id and its number.
type Key = (TopicId, usize);

/// See the module.
pub struct Consumer {
    cluster: Cluster,
    isolation: Isolation,
    places: BTreeMap<Key, Place>,
    sessions: BTreeMap<i32, Session>,
    turn: usize,
}

/// Its position in a partition.
struct Place {
    topic: Topic,
    next: Offset,
    /// The leader epoch of the last record that it has read.
    last_epoch: i32,
}

/// The fetch session with one broker.
#[derive(Default)]
struct Session {
    id: i32,
    epoch: i32,
    sent: BTreeMap<Key, FetchPartition>,
}

/// One partition's part of a response.
pub struct Read {
    /// The partition.
    pub partition: PartitionRef,
    /// The records, or why there are none. Then it is not read any more until it is assigned again, unless
    /// another leader may know better.
    pub records: Result<Vec<Record>, Trouble>,
    /// As in the response; for a reader of committed records, the last stable offset.
    pub high_watermark: Option<Offset>,
    /// As in the response.
    pub log_start: Option<Offset>,
}

impl Consumer {
    /// One without partitions.
    pub fn new(cluster: Cluster) -> Self {
        Self::with(cluster, Isolation::ReadUncommitted)
    }

    /// One without partitions, which gets such records.
    pub fn with(cluster: Cluster, isolation: Isolation) -> Self {
        Self { cluster, isolation, places: BTreeMap::new(), sessions: BTreeMap::new(), turn: 0 }
    }

    /// Assigns a partition; returns the first offset to read.
    ///
    /// # Errors
    /// When the partition's first or last offset can't be found now.
    pub async fn assign(&mut self, topic: &Topic, index: usize, start: Start) -> Result<Offset, Trouble> {
        let next = match start {
            Start::Earliest => self.find(topic, index, -2).await?,
            Start::Latest => self.find(topic, index, -1).await?,
            Start::At(offset) => offset,
        };
        self.places.insert((topic.id, index), Place { topic: topic.clone(), next, last_epoch: -1 });
        Ok(next)
    }

    /// Takes all partitions from it.
    pub fn clear(&mut self) {
        self.places.clear();
    }

    /// The assigned partitions, with the next offset to read of each.
    pub fn places(&self) -> impl Iterator<Item = (&Topic, usize, Offset)> {
        self.places.iter().map(|((_, index), place)| (&place.topic, *index, place.next))
    }

    async fn find(&mut self, topic: &Topic, index: usize, timestamp: i64) -> Result<Offset, Trouble> {
        let leader = self.cluster.leader(topic, index).await?;
        let asked = ListOffsetsPartition {
            partition_index: index as i32,
            current_leader_epoch: leader.epoch,
            timestamp,
        };
        let request = ListOffsetsRequest {
            replica_id: -1,
            isolation_level: self.isolation.number(),
            topics: vec![ListOffsetsTopic { name: topic.name.clone(), partitions: vec![asked] }],
            ..ListOffsetsRequest::default()
        };
        let found = async {
            let connection = self.cluster.node(leader.node).await?;
            let answer = self.cluster.ask(&connection, LIST_OFFSETS, &request, ANSWERS).await?;
            let found = answer.topics.first().and_then(|topic| topic.partitions.first());
            let found = found.ok_or_else(|| Trouble::Nonsense("ListOffsets: no partition".to_owned()))?;
            Trouble::check(found.error_code)?;
            let offset = u64::try_from(found.offset);
            offset.map(Offset::new).map_err(|_| Trouble::Nonsense("ListOffsets: no offset".to_owned()))
        };
        let found = found.await;
        if found.is_err() {
            self.cluster.doubt(topic.id, index);
        }
        found
    }

    /// Fetches from the next leader in turn.
    ///
    /// # Errors
    /// When there is no response. All positions stay as they are.
    pub async fn poll(&mut self, wait: Duration) -> Result<Vec<Read>, Trouble> {
        let (mut by_node, mut trouble) = (BTreeMap::<i32, Vec<(Key, i32)>>::new(), None);
        // Once for all partitions of a topic, and only if the leader of one is in doubt.
        let in_doubt =
            self.places.iter().filter(|((id, index), _)| self.cluster.known_leader(*id, *index).is_none());
        let in_doubt: BTreeMap<TopicId, Topic> =
            in_doubt.map(|((id, _), place)| (*id, place.topic.clone())).collect();
        for topic in in_doubt.values() {
            trouble = self.cluster.refresh(topic).await.err().or(trouble);
        }
        for (id, index) in self.places.keys() {
            match self.cluster.known_leader(*id, *index) {
                Some(leader) => by_node.entry(leader.node).or_default().push(((*id, *index), leader.epoch)),
                None => _ = trouble.get_or_insert(Trouble::Refused(ErrorCode::LeaderNotAvailable)),
            }
        }
        self.turn += 1;
        let turn = self.turn.checked_rem(by_node.len()).unwrap_or(0);
        let Some((node, wanted)) = by_node.into_iter().nth(turn) else {
            tokio::time::sleep(wait).await;
            return trouble.map_or(Ok(Vec::new()), Err);
        };
        let answered = self.fetch(node, &wanted, wait).await;
        if let Err(trouble) = &answered {
            self.sessions.remove(&node);
            // A broker that has forgotten the session leads what it led.
            let is_of_session = matches!(
                trouble,
                Trouble::Refused(
                    ErrorCode::FetchSessionIdNotFound
                        | ErrorCode::InvalidFetchSessionEpoch
                        | ErrorCode::FetchSessionTopicIdError
                )
            );
            if !is_of_session {
                wanted.iter().for_each(|((topic, index), _)| self.cluster.doubt(*topic, *index));
            }
        }
        answered
    }

    async fn fetch(
        &mut self,
        node: i32,
        wanted: &[(Key, i32)],
        wait: Duration,
    ) -> Result<Vec<Read>, Trouble> {
        let connection = self.cluster.node(node).await?;
        let partition = |((topic, index), current_leader_epoch): &(Key, i32)| {
            let place = &self.places[&(*topic, *index)];
            let asked = FetchPartition {
                partition: *index as i32,
                current_leader_epoch: *current_leader_epoch,
                fetch_offset: place.next.get() as i64,
                last_fetched_epoch: place.last_epoch,
                partition_max_bytes: MAX_BYTES,
                ..FetchPartition::default()
            };
            ((*topic, *index), asked)
        };
        let wanted: BTreeMap<Key, FetchPartition> = wanted.iter().map(partition).collect();
        let session = self.sessions.entry(node).or_default();
        let is_news = |(key, asked): &(&Key, &FetchPartition)| session.sent.get(key) != Some(*asked);
        let topics = wanted.iter().filter(is_news).map(|((id, _), asked)| FetchTopic {
            topic_id: id.to_bytes(),
            partitions: vec![asked.clone()],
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
            ..FetchRequest::default()
        };
        let answer = self.cluster.ask(&connection, FETCH, &request, wait + ANSWERS).await?;
        Trouble::check(answer.error_code)?;
        let epoch = if answer.session_id == 0 { 0 } else { request.session_epoch + 1 };
        let sent = if answer.session_id == 0 { BTreeMap::new() } else { wanted };
        self.sessions.insert(node, Session { id: answer.session_id, epoch, sent });
        let mut read = Vec::new();
        for topic in answer.responses {
            let id = TopicId::from_slice(&topic.topic_id).unwrap_or_default();
            for data in topic.partitions {
                read.extend(self.take((id, data.partition_index as usize), data));
            }
        }
        Ok(read)
    }

    /// Takes a partition's records, if it is still assigned.
    fn take(&mut self, key: Key, data: PartitionData) -> Option<Read> {
        let place = self.places.get_mut(&key)?;
        let partition = place.topic.partitions[key.1];
        let known = |offset: i64| u64::try_from(offset).ok().map(Offset::new);
        let end = match self.isolation {
            Isolation::ReadUncommitted => data.high_watermark,
            Isolation::ReadCommitted => data.last_stable_offset,
        };
        let (high_watermark, log_start) = (known(end), known(data.log_start_offset));
        let mut filter = Filter::new(&data.aborted_transactions.unwrap_or_default());
        let records = match Trouble::check(data.error_code) {
            Ok(()) if data.diverging_epoch.epoch >= 0 => Err(Trouble::Nonsense(format!(
                "committed records that were read up to {} in epoch {} are gone: the logs part at {} in epoch {}",
                place.next, place.last_epoch, data.diverging_epoch.end_offset, data.diverging_epoch.epoch
            ))),
            Ok(()) => place.read(data.records.unwrap_or_default(), &mut filter).map_err(|error| {
                Trouble::Nonsense(format!("damaged bytes were given out at {}: {error}", place.next))
            }),
            Err(trouble) => Err(trouble),
        };
        match &records {
            Ok(_) => {}
            // Another leader may go on there.
            Err(Trouble::Refused(code)) if *code != ErrorCode::OffsetOutOfRange => {
                self.cluster.doubt(key.0, key.1);
            }
            Err(_) => _ = self.places.remove(&key),
        }
        Some(Read { partition, records, high_watermark, log_start })
    }
}

impl Place {
    /// The records from the position on, which moves behind them, that the filter lets pass.
    fn read(&mut self, bytes: Bytes, filter: &mut Filter) -> Result<Vec<Record>, BatchError> {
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

impl Read {
    /// Records what `consumer` received, unless the partition has an error.
    pub(crate) fn record(&self, run: &Run, consumer: ClientRef, reading: Reading, invoked: At) {
        let Self { partition, records: Ok(ref records), high_watermark, log_start } = *self else { return };
        run.record_poll(
            Poll { invoked, high_watermark, log_start, ..run.empty_poll(consumer, partition, reading) },
            records.iter().map(|record| (record.offset, record.key.as_deref(), record.value.as_deref())),
        );
    }
}
