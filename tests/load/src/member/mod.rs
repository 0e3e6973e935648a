//! A member of a group: joins, sends heartbeats, commits, leaves.
//!
//! | module | `group.protocol` |
//! |---|---|
//! | `classic` | a member assigns the partitions of each generation |
//! | `consumer_protocol` | `consumer`: the coordinator assigns them (KIP-848) |
//! | `streams_protocol` | `streams`: the coordinator assigns tasks (KIP-1071) |
//!
//! `transactional` commits offsets in a transaction.

mod classic;
mod consumer_protocol;
mod streams_protocol;
mod transactional;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use vltava_kafka::client::Call;
use vltava_kafka::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use vltava_kafka::messages::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use vltava_model::{ErrorCode, Offset, TopicId};

use crate::cluster::{Cluster, CoordinatorKey, REQUEST_TIMEOUT};
use crate::connection::Connection;
use crate::{RequestError, Topic};

/// This version of `OffsetCommit` and `OffsetFetch` names topics by id.
const OFFSETS_VERSION: i16 = 10;

/// `max.poll.interval.ms`: the longest that a rebalance waits for members.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(10);

/// `group.protocol`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    /// A member assigns the partitions.
    Classic,
    /// The coordinator does.
    Consumer,
    /// The coordinator assigns a task for each partition.
    Streams,
}

pub struct Member {
    cluster: Cluster,
    protocol: Protocol,
    group: String,
    /// `group.instance.id`: a member that comes back under it gets its partitions back.
    instance_id: Option<String>,
    coordinator: Option<Arc<Connection>>,
    id: String,
    /// The generation or the member epoch; negative while it is not a member.
    generation: i32,
    /// Its assignment by the `consumer` or the `streams` protocol.
    owned: Vec<usize>,
    /// The partitions of its standby tasks.
    standby: Vec<usize>,
    /// Whether the next heartbeat has to confirm that.
    is_unconfirmed: bool,
    /// The subscribed topic.
    topic: TopicId,
}

impl Member {
    pub fn new(cluster: Cluster, protocol: Protocol, group: &str, instance_id: Option<String>) -> Self {
        Self {
            cluster,
            protocol,
            group: group.to_owned(),
            instance_id,
            coordinator: None,
            id: String::new(),
            generation: -1,
            owned: Vec::new(),
            standby: Vec::new(),
            is_unconfirmed: false,
            topic: TopicId::default(),
        }
    }

    /// Whether it belongs to a generation, as far as it knows.
    pub fn is_member(&self) -> bool {
        self.generation >= 0
    }

    pub fn group(&self) -> &str {
        &self.group
    }

    /// Sends a request to the coordinator, and updates the membership by the error code that `code` extracts.
    async fn call<R: Call>(
        &mut self,
        version: i16,
        request: &R,
        timeout: Duration,
        code: impl FnOnce(&R::Response) -> i16,
    ) -> Result<R::Response, RequestError> {
        let connection = match self.coordinator.clone().filter(|known| !known.is_closed()) {
            Some(known) => known,
            None => self
                .coordinator
                .insert(self.cluster.coordinator(CoordinatorKey::Group(&self.group)).await?)
                .clone(),
        };
        let response = self.cluster.call(&connection, version, request, timeout).await;
        let response = response.and_then(|response| RequestError::check(code(&response)).map(|()| response));
        match &response {
            Ok(_) | Err(RequestError::Refused(ErrorCode::CoordinatorLoadInProgress)) => {}
            Err(RequestError::Refused(
                ErrorCode::UnknownMemberId | ErrorCode::FencedInstanceId | ErrorCode::FencedMemberEpoch,
            )) => {
                if self.protocol == Protocol::Classic {
                    self.id.clear();
                }
                self.generation = -1;
            }
            Err(RequestError::Refused(ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable))
            | Err(RequestError::NoResponse(_) | RequestError::InvalidResponse(_)) => self.coordinator = None,
            Err(RequestError::Refused(_)) => {}
        }
        response
    }

    /// Releases its partitions, joins, and returns its new assignment. Does not retry.
    pub async fn join(&mut self, topic: &Topic) -> Result<Vec<usize>, RequestError> {
        match self.protocol {
            Protocol::Classic => self.join_classic(topic).await,
            Protocol::Consumer => self.join_consumer(topic).await,
            Protocol::Streams => self.join_streams(topic).await,
        }
    }

    /// Fails if it has to rejoin, or the coordinator does not respond.
    pub async fn heartbeat(&mut self) -> Result<(), RequestError> {
        match self.protocol {
            Protocol::Classic => self.heartbeat_classic().await,
            Protocol::Consumer => self.heartbeat_consumer().await,
            Protocol::Streams => self.heartbeat_streams().await,
        }
    }

    /// Leaves, so that the others need not wait for its session to expire.
    pub async fn leave(&mut self) -> Result<(), RequestError> {
        match self.protocol {
            Protocol::Classic => self.leave_classic().await,
            Protocol::Consumer => self.leave_consumer().await,
            Protocol::Streams => self.leave_streams().await,
        }
    }

    /// Commits offsets of a topic's partitions. Returns one result for each, in order.
    pub async fn commit(
        &mut self,
        topic: &Topic,
        offsets: &[(usize, Offset)],
    ) -> Result<Vec<Result<(), RequestError>>, RequestError> {
        let partition = |(index, offset): &(usize, Offset)| OffsetCommitRequestPartition {
            partition_index: *index as i32,
            committed_offset: offset.get() as i64,
            ..OffsetCommitRequestPartition::default()
        };
        let topic = OffsetCommitRequestTopic {
            topic_id: topic.id.to_bytes(),
            partitions: offsets.iter().map(partition).collect(),
            ..OffsetCommitRequestTopic::default()
        };
        let request = OffsetCommitRequest {
            group_id: self.group.clone(),
            generation_id_or_member_epoch: self.generation,
            member_id: self.id.clone(),
            group_instance_id: self.instance_id.clone(),
            topics: vec![topic],
            ..OffsetCommitRequest::default()
        };
        // An error of the group is the same in all partitions.
        let code = |response: &vltava_kafka::messages::offset_commit_response::OffsetCommitResponse| {
            let first = response.topics.first().and_then(|topic| topic.partitions.first());
            first.map_or(0, |first| first.error_code)
        };
        let response = self.call(OFFSETS_VERSION, &request, REQUEST_TIMEOUT, code).await?;
        let results = response.topics.into_iter().flat_map(|topic| topic.partitions);
        let results: BTreeMap<i32, i16> =
            results.map(|entry| (entry.partition_index, entry.error_code)).collect();
        let outcome = |(index, _): &(usize, Offset)| match results.get(&(*index as i32)) {
            Some(code) => RequestError::check(*code),
            None => Err(RequestError::InvalidResponse("OffsetCommit: a partition is missing".to_owned())),
        };
        Ok(offsets.iter().map(outcome).collect())
    }

    /// The group's committed offsets of a topic's partitions; `None` where there is none.
    pub async fn committed(
        &mut self,
        topic: &Topic,
        indexes: &[usize],
    ) -> Result<Vec<Option<Offset>>, RequestError> {
        let requested = OffsetFetchRequestTopics {
            topic_id: topic.id.to_bytes(),
            partition_indexes: indexes.iter().map(|index| *index as i32).collect(),
            ..OffsetFetchRequestTopics::default()
        };
        let group = OffsetFetchRequestGroup {
            group_id: self.group.clone(),
            topics: Some(vec![requested]),
            ..OffsetFetchRequestGroup::default()
        };
        let request = OffsetFetchRequest { groups: vec![group], require_stable: true, ..Default::default() };
        let code = |response: &vltava_kafka::messages::offset_fetch_response::OffsetFetchResponse| {
            response.groups.first().map_or(0, |group| group.error_code)
        };
        let response = self.call(OFFSETS_VERSION, &request, REQUEST_TIMEOUT, code).await?;
        let results =
            response.groups.into_iter().flat_map(|group| group.topics).flat_map(|topic| topic.partitions);
        let results: BTreeMap<i32, _> = results.map(|entry| (entry.partition_index, entry)).collect();
        let offset = |index: &usize| {
            let results = results.get(&(*index as i32));
            let results = results.ok_or_else(|| {
                RequestError::InvalidResponse("OffsetFetch: a partition is missing".to_owned())
            })?;
            RequestError::check(results.error_code)?;
            Ok(u64::try_from(results.committed_offset).ok().map(Offset::new))
        };
        indexes.iter().map(offset).collect()
    }
}
