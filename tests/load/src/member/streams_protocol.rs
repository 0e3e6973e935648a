//! The protocol of Kafka Streams (KIP-1071), for a topology that reads one topic into one state store.

use vltava_kafka::messages::streams_group_heartbeat_request::{
    StreamsGroupHeartbeatRequest, Subtopology, TaskIds, TopicInfo, Topology,
};
use vltava_model::ErrorCode;

use super::consumer_protocol::{JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
use super::{Member, REBALANCE_TIMEOUT};
use crate::cluster::REQUEST_TIMEOUT;
use crate::{RequestError, Topic};

const HEARTBEAT: i16 = 1;
const SUBTOPOLOGY: &str = "0";

impl Member {
    /// Joins, or confirms its latest assignment, which releases the revoked tasks.
    pub(super) async fn join_streams(&mut self, topic: &Topic) -> Result<Vec<usize>, RequestError> {
        if self.id.is_empty() {
            self.id = format!("{:032x}", rand::random::<u128>());
        }
        let topology = (!self.is_member()).then(|| self.topology(topic));
        if topology.is_some() {
            self.owned.clear();
            self.standby.clear();
        }
        self.send_streams_heartbeat(self.generation.max(JOIN_EPOCH), topology).await?;
        Ok(self.owned.clone())
    }

    pub(super) async fn heartbeat_streams(&mut self) -> Result<(), RequestError> {
        let before = self.owned.clone();
        self.send_streams_heartbeat(self.generation, None).await?;
        if self.owned == before { Ok(()) } else { Err(RequestError::Refused(ErrorCode::RebalanceInProgress)) }
    }

    pub(super) async fn leave_streams(&mut self) -> Result<(), RequestError> {
        let epoch = if self.instance_id.is_some() { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH };
        self.send_streams_heartbeat(epoch, None).await
    }

    /// No task is assigned until the coordinator has created the changelog topic.
    fn topology(&self, topic: &Topic) -> Topology {
        let changelog = TopicInfo {
            name: format!("{}-store-changelog", self.group),
            replication_factor: 3,
            ..Default::default()
        };
        let subtopology = Subtopology {
            subtopology_id: SUBTOPOLOGY.to_owned(),
            source_topics: vec![topic.name.clone()],
            state_changelog_topics: vec![changelog],
            ..Default::default()
        };
        Topology { epoch: 0, subtopologies: vec![subtopology] }
    }

    async fn send_streams_heartbeat(
        &mut self,
        member_epoch: i32,
        topology: Option<Topology>,
    ) -> Result<(), RequestError> {
        let request = StreamsGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            member_epoch,
            instance_id: self.instance_id.clone(),
            process_id: Some(self.instance_id.as_ref().unwrap_or(&self.id).clone()),
            rebalance_timeout_ms: REBALANCE_TIMEOUT.as_millis() as i32,
            topology,
            active_tasks: Some(task_ids(&self.owned)),
            standby_tasks: Some(task_ids(&self.standby)),
            warmup_tasks: Some(Vec::new()),
            ..Default::default()
        };
        let response =
            self.call(HEARTBEAT, &request, REQUEST_TIMEOUT, |response| response.error_code).await?;
        self.generation = response.member_epoch;
        for (own, assigned) in
            [(&mut self.owned, response.active_tasks), (&mut self.standby, response.standby_tasks)]
        {
            if let Some(lists) = assigned {
                *own = lists.iter().flat_map(|list| &list.partitions).map(|index| *index as usize).collect();
                own.sort_unstable();
            }
        }
        match self.owned.iter().find(|index| self.standby.contains(index)) {
            Some(index) => Err(RequestError::InvalidResponse(format!(
                "task {index} is active and standby on one member"
            ))),
            None => Ok(()),
        }
    }
}

fn task_ids(indexes: &[usize]) -> Vec<TaskIds> {
    let partitions = indexes.iter().map(|index| *index as i32).collect();
    vec![TaskIds { subtopology_id: SUBTOPOLOGY.to_owned(), partitions }]
}
