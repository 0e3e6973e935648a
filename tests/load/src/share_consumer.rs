//! What a member of a share group asks the leaders of its partitions: it fetches and acknowledges records in a
//! share session with each, one leader after the other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use vltava_history::queue::AcknowledgeType;
use vltava_kafka::client::Call;
use vltava_kafka::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use vltava_kafka::messages::share_acknowledge_request::{self as acknowledge, ShareAcknowledgeRequest};
use vltava_kafka::messages::share_fetch_request::{self as fetch, ShareFetchRequest};
use vltava_kafka::messages::share_fetch_response::PartitionData;
use vltava_model::batch::{Batch, BatchError, Record};
use vltava_model::{ErrorCode, LeaderEpoch, Offset};

use crate::cluster::{Cluster, Leader, REQUEST_TIMEOUT};
use crate::connection::Connection;
use crate::{RequestError, Topic};

/// Of `ShareFetch` and `ShareAcknowledge`: the version with renewals.
const SHARE: i16 = 2;
const LIST_OFFSETS: i16 = 9;
/// The timestamp that asks for the log start, which a new leader knows at once.
const EARLIEST: i64 = -2;

pub struct ShareConsumer {
    cluster: Cluster,
    group: String,
    member: String,
    topic: Topic,
    /// By node.
    sessions: BTreeMap<i32, ShareSession>,
    /// By partition, the leader that has last confirmed its epoch.
    confirmed: BTreeMap<usize, Leader>,
    turn: usize,
}

#[derive(Default)]
struct ShareSession {
    /// Of its next request; 0 opens it.
    epoch: i32,
    partitions: Vec<usize>,
}

/// A broker, and the assigned partitions that it leads.
pub struct Target {
    node: i32,
    connection: Arc<Connection>,
    pub partitions: Vec<usize>,
}

pub struct AcquiredRecord {
    pub index: usize,
    pub record: Record,
    pub count: u16,
    /// The leader's epoch, if it has confirmed the same one before and after the fetch.
    pub epoch: Option<LeaderEpoch>,
}

/// Acknowledgements by partition, each in the order of their offsets.
pub type Acknowledgements = BTreeMap<usize, Vec<(Offset, AcknowledgeType)>>;

/// By partition, whether its acknowledgements were confirmed.
pub type Confirmations = BTreeMap<usize, Result<(), RequestError>>;

impl ShareConsumer {
    pub fn new(cluster: Cluster, group: &str, member: &str, topic: Topic) -> Self {
        Self {
            cluster,
            group: group.to_owned(),
            member: member.to_owned(),
            topic,
            sessions: BTreeMap::new(),
            confirmed: BTreeMap::new(),
            turn: 0,
        }
    }

    /// Connects to the next leader in turn.
    pub async fn next_target(&mut self, assigned: &[usize]) -> Result<Target, RequestError> {
        if assigned.iter().any(|index| self.cluster.known_leader(self.topic.id, *index).is_none()) {
            self.cluster.refresh(&self.topic).await?;
        }
        let mut by_node = BTreeMap::<i32, Vec<usize>>::new();
        for &index in assigned {
            if let Some(leader) = self.cluster.known_leader(self.topic.id, index) {
                by_node.entry(leader.node).or_default().push(index);
            }
        }
        self.turn += 1;
        let turn = self.turn.checked_rem(by_node.len()).unwrap_or(0);
        let (node, partitions) =
            by_node.into_iter().nth(turn).ok_or(RequestError::Refused(ErrorCode::LeaderNotAvailable))?;
        let connection = self.cluster.node(node).await.inspect_err(|_| self.invalidate(&partitions))?;
        let target = Target { node, connection, partitions };
        for &index in &target.partitions {
            let leader = self.cluster.known_leader(self.topic.id, index);
            if let Some(leader) = leader.filter(|leader| self.confirmed.get(&index) != Some(leader)) {
                // After a refusal it fetches all the same, as other clients would.
                if let Err(error @ RequestError::NoResponse(_)) = self.confirm(&target, index, leader).await {
                    return Err(error);
                }
            }
        }
        Ok(target)
    }

    /// Asks a broker whether it leads in an epoch. A share fetch neither names nor returns one, and the history
    /// needs it to tell a former leader's deliveries from its successor's.
    async fn confirm(&mut self, target: &Target, index: usize, leader: Leader) -> Result<(), RequestError> {
        let partition = ListOffsetsPartition {
            partition_index: index as i32,
            current_leader_epoch: leader.epoch,
            timestamp: EARLIEST,
        };
        let topics = vec![ListOffsetsTopic { name: self.topic.name.clone(), partitions: vec![partition] }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..ListOffsetsRequest::default() };
        let response = self.cluster.call(&target.connection, LIST_OFFSETS, &request, REQUEST_TIMEOUT).await;
        let result = response.and_then(|response| {
            let found = response.topics.first().and_then(|topic| topic.partitions.first());
            RequestError::check(found.ok_or_else(|| invalid("ListOffsets: no partition"))?.error_code)
        });
        match result {
            Ok(()) => _ = self.confirmed.insert(index, leader),
            Err(_) => self.invalidate(&[index]),
        }
        result
    }

    fn invalidate(&mut self, partitions: &[usize]) {
        for index in partitions {
            self.confirmed.remove(index);
            self.cluster.invalidate_leader(self.topic.id, *index);
        }
    }

    /// Acknowledges records and acquires others in one request.
    pub async fn fetch(
        &mut self,
        target: &Target,
        acknowledgements: &Acknowledgements,
        records_max: usize,
        wait: Duration,
    ) -> Result<(Confirmations, Vec<AcquiredRecord>), RequestError> {
        let request = self.fetch_request(target, acknowledgements, records_max, wait);
        let response = self.call(target, &request, wait, |response| response.error_code).await?;
        let mut confirmations = Confirmations::new();
        let mut acquired = Vec::new();
        for data in response.responses.into_iter().flat_map(|topic| topic.partitions) {
            let index = data.partition_index as usize;
            confirmations.insert(index, RequestError::check(data.acknowledge_error_code));
            if data.error_code != 0 {
                self.invalidate(&[index]);
            }
            if data.acquired_records.is_empty() {
                continue;
            }
            let epoch = match self.confirmed.get(&index).copied().filter(|leader| leader.node == target.node)
            {
                Some(leader) => self.confirm(target, index, leader).await.ok().map(|()| leader.epoch),
                None => None,
            };
            acquired.extend(decode(data, epoch.map(|epoch| LeaderEpoch::new(epoch as u32)))?);
        }
        if acquired.len() > records_max {
            return Err(invalid("ShareFetch: more records than were asked for"));
        }
        Ok((confirmations, acquired))
    }

    fn fetch_request(
        &mut self,
        target: &Target,
        acknowledgements: &Acknowledgements,
        records_max: usize,
        wait: Duration,
    ) -> ShareFetchRequest {
        let topic_id = self.topic.id.to_bytes();
        let session = self.sessions.entry(target.node).or_default();
        let before = std::mem::replace(&mut session.partitions, target.partitions.clone());
        let forgotten = before.iter().filter(|index| !target.partitions.contains(index));
        let forgotten =
            fetch::ForgottenTopic { topic_id, partitions: forgotten.map(|it| *it as i32).collect() };
        let batch = |(offset, kind): &(Offset, AcknowledgeType)| fetch::AcknowledgementBatch {
            first_offset: offset.get() as i64,
            last_offset: offset.get() as i64,
            acknowledge_types: vec![*kind as i8],
        };
        let named =
            target.partitions.iter().filter(|it| !before.contains(it) || acknowledgements.contains_key(it));
        let partitions = named.map(|index| fetch::FetchPartition {
            partition_index: *index as i32,
            acknowledgement_batches: acknowledgements.get(index).into_iter().flatten().map(batch).collect(),
        });
        ShareFetchRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.member.clone()),
            share_session_epoch: session.epoch,
            max_wait_ms: wait.as_millis() as i32,
            min_bytes: 1,
            max_records: records_max as i32,
            batch_size: records_max as i32,
            topics: vec![fetch::FetchTopic { topic_id, partitions: partitions.collect() }],
            forgotten_topics_data: vec![forgotten],
            ..ShareFetchRequest::default()
        }
    }

    pub async fn acknowledge(
        &mut self,
        target: &Target,
        acknowledgements: &Acknowledgements,
    ) -> Result<Confirmations, RequestError> {
        let batch = |(offset, kind): &(Offset, AcknowledgeType)| acknowledge::AcknowledgementBatch {
            first_offset: offset.get() as i64,
            last_offset: offset.get() as i64,
            acknowledge_types: vec![*kind as i8],
        };
        let partitions = acknowledgements.iter().map(|(index, all)| acknowledge::AcknowledgePartition {
            partition_index: *index as i32,
            acknowledgement_batches: all.iter().map(batch).collect(),
        });
        let topic_id = self.topic.id.to_bytes();
        let request = ShareAcknowledgeRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.member.clone()),
            share_session_epoch: self.sessions.entry(target.node).or_default().epoch,
            is_renew_ack: acknowledgements
                .values()
                .flatten()
                .any(|(_, kind)| *kind == AcknowledgeType::Renew),
            topics: vec![acknowledge::AcknowledgeTopic { topic_id, partitions: partitions.collect() }],
        };
        let response = self.call(target, &request, Duration::ZERO, |response| response.error_code).await?;
        let partitions = response.responses.into_iter().flat_map(|topic| topic.partitions);
        Ok(partitions.map(|it| (it.partition_index as usize, RequestError::check(it.error_code))).collect())
    }

    /// Sends the next request of a session. After an error the next fetch opens another one.
    async fn call<R: Call>(
        &mut self,
        target: &Target,
        request: &R,
        wait: Duration,
        code: impl FnOnce(&R::Response) -> i16,
    ) -> Result<R::Response, RequestError> {
        let response = self.cluster.call(&target.connection, SHARE, request, wait + REQUEST_TIMEOUT).await;
        let response = response.and_then(|response| RequestError::check(code(&response)).map(|()| response));
        if response.is_ok() {
            self.sessions.entry(target.node).or_default().epoch += 1;
        } else {
            self.sessions.remove(&target.node);
            self.invalidate(&target.partitions);
        }
        response
    }
}

fn invalid(reason: &str) -> RequestError {
    RequestError::InvalidResponse(reason.to_owned())
}

/// The acquired records of a response, whose batches may have others, too.
fn decode(data: PartitionData, epoch: Option<LeaderEpoch>) -> Result<Vec<AcquiredRecord>, RequestError> {
    let corrupt = |error: BatchError| invalid(&format!("ShareFetch: corrupt bytes: {error}"));
    let mut records = Vec::new();
    for batch in Batch::split(data.records.unwrap_or_default(), usize::MAX).map_err(corrupt)? {
        for record in batch.records().map_err(corrupt)? {
            records.push(record.map_err(corrupt)?);
        }
    }
    let index = data.partition_index as usize;
    let mut records = records.into_iter();
    let mut acquired = Vec::new();
    for run in data.acquired_records {
        for offset in run.first_offset..=run.last_offset {
            let record = records.find(|record| record.offset.get() as i64 == offset);
            let record =
                record.ok_or_else(|| invalid("ShareFetch: an acquired record is missing or out of order"))?;
            acquired.push(AcquiredRecord { index, record, count: run.delivery_count as u16, epoch });
        }
    }
    Ok(acquired)
}
