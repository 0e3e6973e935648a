//! A member of a share group that reads one partition by Kafka's protocol, one request at a time.

use std::time::Duration;

use vltava_kafka::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use vltava_kafka::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch, ShareAcknowledgeRequest,
};
use vltava_kafka::messages::share_fetch_request::{FetchPartition, FetchTopic, ShareFetchRequest};
use vltava_kafka::messages::share_fetch_response::ShareFetchResponse;
use vltava_kafka::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use vltava_model::ErrorCode;
use vltava_model::batch::Batch;
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, wait};

use crate::support::RECOVERY;
use crate::transactional_producer::{GROUP, ask, coordinator};

pub const ACCEPT: i8 = 1;
pub const RELEASE: i8 = 2;
pub const REJECT: i8 = 3;
pub const RENEW: i8 = 4;

/// A record that a member has acquired.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Delivered {
    pub offset: i64,
    pub deliveries: i16,
    pub value: String,
}

pub struct ShareMember {
    pub group: String,
    pub id: String,
    topic: &'static str,
    topic_id: [u8; 16],
    /// To the leader, with the epoch of the session's next request.
    pub session: Option<(Connection, i32)>,
}

/// `Ok` for the code 0.
pub fn result(code: i16) -> Result<(), ErrorCode> {
    if code == 0 { Ok(()) } else { Err(ErrorCode::from_number(code).expect("it is a known error")) }
}

/// The records of the first partition that a fetch has acquired, or its error.
pub fn delivered(answer: &ShareFetchResponse) -> Result<Vec<Delivered>, String> {
    result(answer.error_code).map_err(|code| format!("{code}: {:?}", answer.error_message))?;
    let partition = &answer.responses[0].partitions[0];
    result(partition.error_code).map_err(|code| format!("{code}: {:?}", partition.error_message))?;
    let batches =
        Batch::split(partition.records.clone().unwrap_or_default(), usize::MAX).expect("they are whole");
    let mut records = batches.iter().flat_map(|batch| batch.records().expect("they are whole").flatten());
    let mut delivered = Vec::new();
    for run in &partition.acquired_records {
        for offset in run.first_offset..=run.last_offset {
            let record =
                records.find(|it| it.offset.get() == offset as u64).expect("an acquired record is sent");
            let value = String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned();
            delivered.push(Delivered { offset, deliveries: run.delivery_count, value });
        }
    }
    Ok(delivered)
}

impl ShareMember {
    /// Joins a group that reads partition 0 of a topic.
    pub fn join(cluster: &Cluster, group: &'static str, id: &str, topic: &'static str) -> Self {
        let mut member =
            Self { group: group.to_owned(), id: id.to_owned(), topic, topic_id: [0; 16], session: None };
        member.heartbeat(cluster, 0);
        let topics = Some(vec![MetadataRequestTopic { name: Some(topic.to_owned()), ..Default::default() }]);
        let request = MetadataRequest { topics, ..MetadataRequest::default() };
        let known = ask(cluster, || Ok(cluster.leader(topic, 0)), 12, &request, |it| it.topics[0].error_code);
        member.topic_id = known.topics[0].topic_id;
        member
    }

    /// Leaves the group, and keeps the share session.
    pub fn leave(&self, cluster: &Cluster) {
        self.heartbeat(cluster, -1);
    }

    /// A member with the same id and topic in a group of that name, which it has not joined yet.
    pub fn in_group(&self, group: &str) -> Self {
        Self { group: group.to_owned(), id: self.id.clone(), session: None, ..*self }
    }

    pub fn heartbeat_request(&self, member_epoch: i32) -> ShareGroupHeartbeatRequest {
        ShareGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            member_epoch,
            rack_id: None,
            subscribed_topic_names: Some(vec![self.topic.to_owned()]),
        }
    }

    /// Returns the member's new epoch.
    pub fn heartbeat(&self, cluster: &Cluster, member_epoch: i32) -> i32 {
        let request = self.heartbeat_request(member_epoch);
        let answer =
            ask(cluster, || coordinator(cluster, GROUP, &self.group), 1, &request, |it| it.error_code);
        assert_eq!(result(answer.error_code), Ok(()), "{answer:?}");
        answer.member_epoch
    }

    pub fn fetch_request(&self, epoch: i32, wait: Duration) -> ShareFetchRequest {
        ShareFetchRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.id.clone()),
            share_session_epoch: epoch,
            max_wait_ms: wait.as_millis() as i32,
            min_bytes: 1,
            max_records: 500,
            batch_size: 500,
            topics: vec![FetchTopic { topic_id: self.topic_id, partitions: vec![FetchPartition::default()] }],
            ..ShareFetchRequest::default()
        }
    }

    /// One fetch. After an error, the next one opens a new session at the leader.
    pub fn try_fetch(&mut self, cluster: &Cluster, wait: Duration) -> Result<Vec<Delivered>, String> {
        let (mut connection, epoch) = match self.session.take() {
            Some(session) => session,
            None => {
                let leader = cluster.node(cluster.leader(self.topic, 0));
                (Connection::open(leader.kafka[0]).map_err(|error| error.to_string())?, 0)
            }
        };
        let answer =
            connection.call(2, &self.fetch_request(epoch, wait)).map_err(|error| error.to_string())?;
        let records = delivered(&answer)?;
        self.session = Some((connection, epoch + 1));
        Ok(records)
    }

    /// Waits for records.
    pub fn fetch(&mut self, cluster: &Cluster) -> Vec<Delivered> {
        let found = wait::until("records of the share group", RECOVERY, || {
            let delivered = self.try_fetch(cluster, Duration::from_secs(5))?;
            if delivered.is_empty() { Err("none".to_owned()) } else { Ok(delivered) }
        });
        found.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()))
    }

    /// Waits for a fetch that gets exactly one record, and returns its value and its delivery count.
    pub fn fetch_one(&mut self, cluster: &Cluster) -> (String, i16) {
        let [one] = <[Delivered; 1]>::try_from(self.fetch(cluster)).expect("it is one record");
        (one.value, one.deliveries)
    }

    /// Acknowledges offsets in one request, each with its type. A broken connection counts as a timeout.
    pub fn acknowledge(&mut self, all: impl IntoIterator<Item = (i64, i8)>) -> Result<(), ErrorCode> {
        let batch = |(offset, kind)| AcknowledgementBatch {
            first_offset: offset,
            last_offset: offset,
            acknowledge_types: vec![kind],
        };
        let acknowledgement_batches: Vec<_> = all.into_iter().map(batch).collect();
        let (connection, epoch) = self.session.as_mut().ok_or(ErrorCode::ShareSessionNotFound)?;
        let request = ShareAcknowledgeRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.id.clone()),
            share_session_epoch: *epoch,
            is_renew_ack: acknowledgement_batches.iter().any(|it| it.acknowledge_types == [RENEW]),
            topics: vec![AcknowledgeTopic {
                topic_id: self.topic_id,
                partitions: vec![AcknowledgePartition { partition_index: 0, acknowledgement_batches }],
            }],
        };
        *epoch += 1;
        let answer = connection.call(2, &request).map_err(|_| ErrorCode::RequestTimedOut)?;
        result(answer.error_code)?;
        result(answer.responses[0].partitions[0].error_code)
    }
}
