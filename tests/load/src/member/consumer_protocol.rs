//! The newer protocol (KIP-848): responses to heartbeats carry the assignment, and a partition is assigned
//! once its last owner has released it.

use vltava_kafka::messages::consumer_group_heartbeat_request::{
    ConsumerGroupHeartbeatRequest, TopicPartitions,
};
use vltava_model::{ErrorCode, TopicId};

use super::{Member, REBALANCE_TIMEOUT};
use crate::cluster::REQUEST_TIMEOUT;
use crate::{RequestError, Topic};

const HEARTBEAT: i16 = 1;

/// The member epochs that mean: join, leave, and leave temporarily as a static member.
pub(super) const JOIN_EPOCH: i32 = 0;
pub(super) const LEAVE_EPOCH: i32 = -1;
pub(super) const STATIC_LEAVE_EPOCH: i32 = -2;

impl Member {
    /// Joins, or releases all partitions, with a full request.
    pub(super) async fn join_consumer(&mut self, topic: &Topic) -> Result<Vec<usize>, RequestError> {
        if self.id.is_empty() {
            self.id = format!("{:032x}", rand::random::<u128>());
        }
        self.topic = topic.id;
        let request = ConsumerGroupHeartbeatRequest {
            rebalance_timeout_ms: REBALANCE_TIMEOUT.as_millis() as i32,
            subscribed_topic_names: Some(vec![topic.name.clone()]),
            topic_partitions: Some(Vec::new()),
            ..self.heartbeat_request(self.generation.max(JOIN_EPOCH))
        };
        // The response to a full request always has the assignment.
        let assigned = self.send_heartbeat(request).await?;
        self.owned = assigned.unwrap_or_default();
        self.is_unconfirmed = true;
        Ok(self.owned.clone())
    }

    pub(super) async fn heartbeat_consumer(&mut self) -> Result<(), RequestError> {
        let owned = TopicPartitions {
            topic_id: self.topic.to_bytes(),
            partitions: self.owned.iter().map(|index| *index as i32).collect(),
        };
        let owned = if owned.partitions.is_empty() { Vec::new() } else { vec![owned] };
        let request = ConsumerGroupHeartbeatRequest {
            topic_partitions: self.is_unconfirmed.then_some(owned),
            ..self.heartbeat_request(self.generation)
        };
        let assigned = self.send_heartbeat(request).await?;
        self.is_unconfirmed = false;
        match assigned {
            // It has to release revoked partitions before others are assigned them.
            Some(assigned) if assigned != self.owned => {
                Err(RequestError::Refused(ErrorCode::RebalanceInProgress))
            }
            _ => Ok(()),
        }
    }

    pub(super) async fn leave_consumer(&mut self) -> Result<(), RequestError> {
        let request =
            self.heartbeat_request(if self.instance_id.is_some() { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH });
        self.send_heartbeat(request).await.map(drop)
    }

    /// A heartbeat without changes.
    fn heartbeat_request(&self, member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            member_epoch,
            instance_id: self.instance_id.clone(),
            rack_id: None,
            rebalance_timeout_ms: -1,
            subscribed_topic_names: None,
            subscribed_topic_regex: None,
            server_assignor: None,
            topic_partitions: None,
        }
    }

    /// Sends a heartbeat; returns the assigned partitions in order, if the response has any.
    async fn send_heartbeat(
        &mut self,
        request: ConsumerGroupHeartbeatRequest,
    ) -> Result<Option<Vec<usize>>, RequestError> {
        let response =
            self.call(HEARTBEAT, &request, REQUEST_TIMEOUT, |response| response.error_code).await?;
        self.generation = response.member_epoch;
        let Some(assignment) = response.assignment else { return Ok(None) };
        let mut indexes = Vec::new();
        for topic in assignment.topic_partitions {
            if TopicId::from_slice(&topic.topic_id) != Some(self.topic) {
                return Err(RequestError::InvalidResponse(
                    "a member is assigned a topic that it has not subscribed to".to_owned(),
                ));
            }
            indexes.extend(topic.partitions.iter().map(|index| *index as usize));
        }
        indexes.sort_unstable();
        Ok(Some(indexes))
    }
}
