//! The classic protocol: members agree on a generation, and one of them assigns the partitions.

use std::time::Duration;

use vltava_kafka::messages::consumer_protocol_assignment::{ConsumerProtocolAssignment, TopicPartition};
use vltava_kafka::messages::consumer_protocol_subscription::ConsumerProtocolSubscription;
use vltava_kafka::messages::heartbeat_request::HeartbeatRequest;
use vltava_kafka::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use vltava_kafka::messages::join_group_response::JoinGroupResponse;
use vltava_kafka::messages::leave_group_request::{LeaveGroupRequest, MemberIdentity};
use vltava_kafka::messages::sync_group_request::{SyncGroupRequest, SyncGroupRequestAssignment};
use vltava_kafka::{DecodeError, Versioned};
use vltava_model::ErrorCode;

use super::{Member, REBALANCE_TIMEOUT};
use crate::cluster::REQUEST_TIMEOUT;
use crate::{RequestError, Topic};

const JOIN_GROUP: i16 = 9;
const SYNC_GROUP: i16 = 5;
const HEARTBEAT: i16 = 4;
const LEAVE_GROUP: i16 = 5;

/// `session.timeout.ms`: the minimum that brokers allow.
const SESSION_TIMEOUT: Duration = Duration::from_secs(6);

const PROTOCOL: &str = "in-turn";

impl Member {
    /// Joins, and waits for the others. The group's leader assigns the partitions of `topic` round-robin.
    pub(super) async fn join_classic(&mut self, topic: &Topic) -> Result<Vec<usize>, RequestError> {
        let joined = match self.send_join_group(topic).await {
            Err(RequestError::Refused(ErrorCode::MemberIdRequired)) => self.send_join_group(topic).await?,
            other => other?,
        };
        self.generation = joined.generation_id;
        let is_leader = joined.leader == joined.member_id && !joined.skip_assignment;
        let assignments = if is_leader { assign_round_robin(topic, &joined) } else { Vec::new() };
        let request = SyncGroupRequest {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            group_instance_id: self.instance_id.clone(),
            protocol_type: joined.protocol_type,
            protocol_name: joined.protocol_name,
            assignments,
        };
        let synced = self
            .call(SYNC_GROUP, &request, REBALANCE_TIMEOUT + REQUEST_TIMEOUT, |response| response.error_code)
            .await?;
        if synced.assignment.is_empty() {
            return Ok(Vec::new());
        }
        let invalid = |error: DecodeError| RequestError::InvalidResponse(format!("SyncGroup: {error}"));
        let assigned = ConsumerProtocolAssignment::from_bytes(synced.assignment).map_err(invalid)?;
        let partitions = assigned.assigned_partitions.iter().flat_map(|entry| &entry.partitions);
        Ok(partitions.map(|index| *index as usize).collect())
    }

    async fn send_join_group(&mut self, topic: &Topic) -> Result<JoinGroupResponse, RequestError> {
        let topics = vec![topic.name.clone()];
        let subscription = ConsumerProtocolSubscription { topics, user_data: None, ..Default::default() };
        let protocol =
            JoinGroupRequestProtocol { name: PROTOCOL.to_owned(), metadata: subscription.to_bytes(3) };
        let request = JoinGroupRequest {
            group_id: self.group.clone(),
            session_timeout_ms: SESSION_TIMEOUT.as_millis() as i32,
            rebalance_timeout_ms: REBALANCE_TIMEOUT.as_millis() as i32,
            member_id: self.id.clone(),
            group_instance_id: self.instance_id.clone(),
            protocol_type: "consumer".to_owned(),
            protocols: vec![protocol],
            reason: None,
        };
        // One rebalance timeout for the previous generation to rejoin, and one for an empty group's initial
        // delay.
        let timeout = 2 * REBALANCE_TIMEOUT + REQUEST_TIMEOUT;
        let mut member_id = String::new();
        let joined = self.call(JOIN_GROUP, &request, timeout, |response| {
            member_id.clone_from(&response.member_id);
            response.error_code
        });
        let joined = joined.await;
        if matches!(joined, Ok(_) | Err(RequestError::Refused(ErrorCode::MemberIdRequired))) {
            self.id = member_id;
        }
        joined
    }

    pub(super) async fn heartbeat_classic(&mut self) -> Result<(), RequestError> {
        let request = HeartbeatRequest {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            group_instance_id: self.instance_id.clone(),
        };
        self.call(HEARTBEAT, &request, REQUEST_TIMEOUT, |response| response.error_code).await.map(drop)
    }

    pub(super) async fn leave_classic(&mut self) -> Result<(), RequestError> {
        let member = MemberIdentity {
            member_id: self.id.clone(),
            group_instance_id: self.instance_id.clone(),
            reason: None,
        };
        let request =
            LeaveGroupRequest { group_id: self.group.clone(), members: vec![member], ..Default::default() };
        self.call(LEAVE_GROUP, &request, REQUEST_TIMEOUT, |response| response.error_code).await.map(drop)
    }
}

fn assign_round_robin(topic: &Topic, joined: &JoinGroupResponse) -> Vec<SyncGroupRequestAssignment> {
    let mut members: Vec<&str> = joined.members.iter().map(|member| member.member_id.as_str()).collect();
    members.sort_unstable();
    let assignment = |(at, member): (usize, &str)| {
        let indexes = (0..topic.partitions.len()).skip(at).step_by(members.len());
        let partitions = indexes.map(|index| index as i32).collect();
        let assigned = vec![TopicPartition { topic: topic.name.clone(), partitions }];
        let assignment = ConsumerProtocolAssignment { assigned_partitions: assigned, user_data: None };
        SyncGroupRequestAssignment { member_id: member.to_owned(), assignment: assignment.to_bytes(3) }
    };
    members.iter().copied().enumerate().map(assignment).collect()
}

#[cfg(test)]
mod tests {
    use vltava_history::event::PartitionRef;
    use vltava_kafka::messages::join_group_response::JoinGroupResponseMember;
    use vltava_model::TopicId;

    use super::*;

    #[test]
    fn every_partition_has_one_reader() {
        let partitions = (0..5).map(PartitionRef::new).collect();
        let topic = Topic { name: "t".to_owned(), id: TopicId::new(1), partitions };
        let member = |id: &str| JoinGroupResponseMember { member_id: id.to_owned(), ..Default::default() };
        let members = vec![member("b"), member("a")];
        let joined = JoinGroupResponse { members, ..JoinGroupResponse::default() };
        let assignments = assign_round_robin(&topic, &joined).into_iter().map(|to| {
            let assigned =
                ConsumerProtocolAssignment::from_bytes(to.assignment).expect("it was written here");
            (to.member_id, assigned.assigned_partitions[0].partitions.clone())
        });
        let assignments: Vec<(String, Vec<i32>)> = assignments.collect();
        assert_eq!(assignments, [("a".to_owned(), vec![0, 2, 4]), ("b".to_owned(), vec![1, 3])]);
    }
}
