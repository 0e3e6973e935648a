//! What a member of a share group asks its coordinator: heartbeats, and the group's offsets.

use std::sync::Arc;

use vltava_kafka::client::Call;
use vltava_kafka::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use vltava_kafka::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use vltava_model::{ErrorCode, Offset};

use crate::cluster::{Cluster, CoordinatorKey, REQUEST_TIMEOUT};
use crate::connection::Connection;
use crate::{RequestError, Topic};

const HEARTBEAT: i16 = 1;
const DESCRIBE_OFFSETS: i16 = 1;

/// The member epochs that mean: join, and leave.
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

pub struct ShareMember {
    cluster: Cluster,
    group: String,
    id: String,
    topic: Topic,
    coordinator: Option<Arc<Connection>>,
    epoch: i32,
}

impl ShareMember {
    pub fn new(cluster: Cluster, group: &str, id: &str, topic: Topic) -> Self {
        Self {
            cluster,
            group: group.to_owned(),
            id: id.to_owned(),
            topic,
            coordinator: None,
            epoch: JOIN_EPOCH,
        }
    }

    /// Joins or stays. Returns the assigned partitions, if the response has them.
    pub async fn heartbeat(&mut self) -> Result<Option<Vec<usize>>, RequestError> {
        self.send_heartbeat(self.epoch).await
    }

    /// Leaves, so that the others need not wait for its session to expire.
    pub async fn leave(&mut self) -> Result<(), RequestError> {
        self.send_heartbeat(LEAVE_EPOCH).await.map(drop)
    }

    async fn send_heartbeat(&mut self, member_epoch: i32) -> Result<Option<Vec<usize>>, RequestError> {
        let request = ShareGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            member_epoch,
            rack_id: None,
            subscribed_topic_names: (member_epoch == JOIN_EPOCH).then(|| vec![self.topic.name.clone()]),
        };
        let response = self.call(HEARTBEAT, &request, |response| response.error_code).await?;
        self.epoch = response.member_epoch;
        let Some(assignment) = response.assignment else { return Ok(None) };
        let indexes = assignment.topic_partitions.into_iter().flat_map(|topic| topic.partitions);
        Ok(Some(indexes.map(|index| index as usize).collect()))
    }

    /// The group's first unfinished offset in each partition; 0 where it has none.
    pub async fn start_offsets(&mut self) -> Result<Vec<Offset>, RequestError> {
        let group = DescribeShareGroupOffsetsRequestGroup { group_id: self.group.clone(), topics: None };
        let request = DescribeShareGroupOffsetsRequest { groups: vec![group] };
        let response =
            self.call(DESCRIBE_OFFSETS, &request, |it| it.groups.first().map_or(0, |it| it.error_code));
        let topics = response.await?.groups.into_iter().flat_map(|group| group.topics);
        let mut starts = vec![Offset::ZERO; self.topic.partitions.len()];
        for partition in topics.flat_map(|topic| topic.partitions) {
            if let Some(start) = starts.get_mut(partition.partition_index as usize) {
                *start = Offset::from_wire(partition.start_offset).unwrap_or_default();
            }
        }
        Ok(starts)
    }

    /// Sends a request to the coordinator, and updates the membership by the error code that `code` extracts.
    async fn call<R: Call>(
        &mut self,
        version: i16,
        request: &R,
        code: impl FnOnce(&R::Response) -> i16,
    ) -> Result<R::Response, RequestError> {
        let connection = match self.coordinator.take() {
            Some(known) => known,
            None => self.cluster.coordinator(CoordinatorKey::Group(&self.group)).await?,
        };
        let response = self.cluster.call(&connection, version, request, REQUEST_TIMEOUT).await?;
        let result = RequestError::check(code(&response));
        match result {
            Ok(()) => self.coordinator = Some(connection),
            Err(RequestError::Refused(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch)) => {
                self.epoch = JOIN_EPOCH;
            }
            // Kafka's clients never recover from it.
            Err(RequestError::Refused(ErrorCode::GroupIdNotFound)) if self.epoch != JOIN_EPOCH => {
                self.epoch = JOIN_EPOCH;
                let reason = format!("share group {} is unknown after it was joined", self.group);
                return Err(RequestError::InvalidResponse(reason));
            }
            Err(_) => {}
        }
        result.map(|()| response)
    }
}
