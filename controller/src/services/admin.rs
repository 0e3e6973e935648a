//! The `Admin` service on a controller. Only the active one serves it; another names the active one, and
//! describes the quorum.

use std::sync::Arc;
use std::time::Duration;

use tonic::{Request, Response, Status};
use vltava_access::grpc::caller_of;
use vltava_access::{Resource, may};
use vltava_model::configs::table::maps_principals;
use vltava_model::{DirectoryId, ErrorCode, NodeId};
use vltava_proto::status;
use vltava_proto::v1::admin_server::Admin;
use vltava_proto::v1::*;

use super::authorisation::{Operation, admit, log_changes, may_see, may_see_configs};
use super::changes::{Change, with_changes};
use super::{delivery_author, describe, status_of};
use crate::decide;
use crate::options::HealthReportHook;
use crate::queue::{Queue, QueueError};
use crate::raft::membership::Members;
use crate::state_machine::PublishedMetadata;
use crate::timing::Timing;
use crate::upgrade;

/// How long a request for the status of self-healing waits for a round.
const HEALING_STATUS_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub(crate) struct AdminService {
    pub me: NodeId,
    pub queue: Queue,
    pub published: PublishedMetadata,
    pub members: Members,
    pub timing: Timing,
    pub condition: Option<HealthReportHook>,
    pub log_write_time: vltava_raft_store::WriteTime,
}

impl AdminService {
    /// The applied state, if this controller is active.
    fn image(&self) -> Result<Arc<vltava_metadata::Image>, Status> {
        self.queue.active().map_err(|error| status_of(&error))?;
        Ok(self.published.image())
    }
}

#[tonic::async_trait]
impl Admin for AdminService {
    async fn create_topics(
        &self,
        request: Request<CreateTopicsRequest>,
    ) -> Result<Response<CreateTopicsResponse>, Status> {
        decide!(self, request, create_topics, Alter, delivery_author::of_new_topics)
    }

    async fn delete_topics(
        &self,
        request: Request<DeleteTopicsRequest>,
    ) -> Result<Response<DeleteTopicsResponse>, Status> {
        decide!(self, request, delete_topics, Alter)
    }

    async fn list_deleted_topics(
        &self,
        request: Request<ListDeletedTopicsRequest>,
    ) -> Result<Response<ListDeletedTopicsResponse>, Status> {
        admit(&request, Operation::Describe)?;
        let text =
            "a controller does not know when deleted topics expire: send this to a broker's GRPC listener";
        Err(status::status(ErrorCode::InvalidRequest, text))
    }

    async fn undelete_topic(
        &self,
        request: Request<UndeleteTopicRequest>,
    ) -> Result<Response<UndeleteTopicResponse>, Status> {
        decide!(self, request, undelete_topic, Alter)
    }

    async fn purge_topic(
        &self,
        request: Request<PurgeTopicRequest>,
    ) -> Result<Response<PurgeTopicResponse>, Status> {
        decide!(self, request, purge_topic, Alter)
    }

    async fn create_partitions(
        &self,
        request: Request<CreatePartitionsRequest>,
    ) -> Result<Response<CreatePartitionsResponse>, Status> {
        decide!(self, request, create_partitions, Alter)
    }

    async fn describe_topics(
        &self,
        request: Request<DescribeTopicsRequest>,
    ) -> Result<Response<DescribeTopicsResponse>, Status> {
        admit(&request, Operation::Describe)?;
        let sender = caller_of(&request);
        let is_visible = |topic: &str| may_see(&sender, Resource::Topic(topic));
        let mut response = describe::topics(&*self.image()?, request.get_ref(), is_visible);
        for topic in &mut response.topics {
            if !may_see_configs(&sender, Resource::Topic(&topic.name)) {
                topic.configs.clear();
            }
        }
        Ok(Response::new(response))
    }

    async fn delete_records(
        &self,
        request: Request<DeleteRecordsRequest>,
    ) -> Result<Response<DeleteRecordsResponse>, Status> {
        admit(&request, Operation::Alter)?;
        let text = "a controller holds no records: send this to a broker's GRPC listener";
        Err(status::status(ErrorCode::InvalidRequest, text))
    }

    async fn elect_leaders(
        &self,
        request: Request<ElectLeadersRequest>,
    ) -> Result<Response<ElectLeadersResponse>, Status> {
        decide!(self, request, elect_leaders, Alter)
    }

    async fn describe_configs(
        &self,
        request: Request<DescribeConfigsRequest>,
    ) -> Result<Response<DescribeConfigsResponse>, Status> {
        admit(&request, Operation::DescribeConfigs)?;
        Ok(Response::new(describe::configs(&*self.image()?, request.into_inner())))
    }

    async fn alter_configs(
        &self,
        request: Request<AlterConfigsRequest>,
    ) -> Result<Response<AlterConfigsResponse>, Status> {
        let change = request.get_ref();
        if change.set.keys().chain(&change.clear).any(|name| maps_principals(name)) {
            admit(&request, Operation::Alter)?;
        }
        decide!(self, request, alter_configs, AlterConfigs, delivery_author::of_changed_configs)
    }

    async fn describe_cluster(
        &self,
        request: Request<DescribeClusterRequest>,
    ) -> Result<Response<DescribeClusterResponse>, Status> {
        admit(&request, Operation::Describe)?;
        Ok(Response::new(describe::cluster(&*self.image()?, Some(self.me))))
    }

    async fn unregister_broker(
        &self,
        request: Request<UnregisterBrokerRequest>,
    ) -> Result<Response<UnregisterBrokerResponse>, Status> {
        decide!(self, request, unregister_broker, Alter)
    }

    async fn describe_quorum(
        &self,
        request: Request<DescribeQuorumRequest>,
    ) -> Result<Response<DescribeQuorumResponse>, Status> {
        admit(&request, Operation::Describe)?;
        // Any controller responds: operators also ask when none is active.
        let leader = match self.queue.active() {
            Ok(_) => Some(self.me),
            Err(QueueError::NotActive { leader }) => leader,
            Err(_) => None,
        };
        if self.members.is_outvoted() && leader != Some(self.me) {
            // Its description would be of another history.
            return Err(status::outvoted());
        }
        let millis = |time: std::time::Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let describer_condition = self.condition.as_ref().map(|describe| ControllerCondition {
            duplicate_seen_ms_ago: self.members.duplicate_seen_ago().map(millis),
            commit_wait_ms: self.queue.active().map_or(0, |active_term| millis(active_term.commit_wait())),
            log_write_ms: millis(self.log_write_time.current().max(self.log_write_time.usual())),
            ..describe()
        });
        Ok(Response::new(DescribeQuorumResponse { describer_condition, ..self.members.describe(leader) }))
    }

    async fn add_voter(
        &self,
        request: Request<AddVoterRequest>,
    ) -> Result<Response<AddVoterResponse>, Status> {
        let caller = admit(&request, Operation::Alter)?;
        self.image()?;
        let AddVoterRequest { node_id, address } = request.into_inner();
        let directory = self.members.add(NodeId::new(node_id), address.clone()).await;
        let directory = directory.map_err(|error| status_of(&error))?;
        let change = Change::of_controller(node_id, format!("made a voter at {address}"));
        log_changes(&caller, "add_voter", &[change]);
        Ok(Response::new(AddVoterResponse { directory_id: directory.to_wire() }))
    }

    async fn finalize_upgrade(
        &self,
        request: Request<FinalizeUpgradeRequest>,
    ) -> Result<Response<FinalizeUpgradeResponse>, Status> {
        let caller = admit(&request, Operation::Alter)?;
        self.image()?;
        let request = request.into_inner();
        let is_changed = !request.validate_only;
        let finalized = upgrade::finalize(self.members.clone(), self.queue.clone(), request).await;
        let response = finalized.map_err(|error| status_of(&error))?;
        if is_changed {
            let change = Change::of_cluster(format!("feature level {}", response.level));
            log_changes(&caller, "finalize_upgrade", &[change]);
        }
        Ok(Response::new(response))
    }

    async fn remove_voter(
        &self,
        request: Request<RemoveVoterRequest>,
    ) -> Result<Response<RemoveVoterResponse>, Status> {
        let caller = admit(&request, Operation::Alter)?;
        self.image()?;
        let RemoveVoterRequest { node_id, directory_id } = request.into_inner();
        let directory = match directory_id.is_empty() {
            true => None,
            false => Some(DirectoryId::from_slice(&directory_id).ok_or_else(|| {
                status::status(ErrorCode::InvalidRequest, "a directory id must be 16 bytes")
            })?),
        };
        let removed = self.members.remove(NodeId::new(node_id), directory).await;
        removed.map_err(|error| status_of(&error))?;
        let change = Change::of_controller(node_id, "no voter any more".to_owned());
        log_changes(&caller, "remove_voter", &[change]);
        Ok(Response::new(RemoveVoterResponse {}))
    }

    async fn reassign_partitions(
        &self,
        request: Request<ReassignPartitionsRequest>,
    ) -> Result<Response<ReassignPartitionsResponse>, Status> {
        let caller = admit(&request, Operation::Alter)?;
        let active_term = self.queue.active().map_err(|error| status_of(&error))?;
        let request = request.into_inner();
        let is_audited = caller.access.is_enabled();
        let decided = self.queue.decide(move |view| {
            let decision = decide::reassign_partitions::decide(view, &request)?;
            // Before the commit, so that no round sees the cancellation and starts the move again.
            active_term
                .healing
                .postpone(decide::reassign_partitions::cancelled_repairs(view, &request), view.now);
            Ok(with_changes(view, decision, is_audited))
        });
        let (response, changes) = decided.await.map_err(|error| status_of(&error))?.response;
        log_changes(&caller, "reassign_partitions", &changes);
        Ok(Response::new(response))
    }

    async fn describe_healing(
        &self,
        request: Request<DescribeHealingRequest>,
    ) -> Result<Response<DescribeHealingResponse>, Status> {
        let caller = admit(&request, Operation::Describe)?;
        let active_term = self.queue.active().map_err(|error| status_of(&error))?;
        let mode = self.timing.healing_in(&self.published.image()).mode;
        let planned =
            tokio::time::timeout(HEALING_STATUS_TIMEOUT, active_term.healing.wait_for_mode(mode)).await;
        let may_describe = |topic: &str| may(&caller, Operation::Describe, &Resource::Topic(topic));
        let described =
            planned.ok().and_then(|()| active_term.healing.describe(&self.published.image(), may_describe));
        described.map(Response::new).ok_or_else(|| {
            status::status(
                ErrorCode::RequestTimedOut,
                "self-healing is still planning: try again after a pause",
            )
        })
    }

    async fn approve_healing(
        &self,
        request: Request<ApproveHealingRequest>,
    ) -> Result<Response<ApproveHealingResponse>, Status> {
        let approved = decide!(self, request, approve_healing, Alter);
        // Postponements end with their term anyway.
        if let Ok(active_term) = self.queue.active() {
            active_term.healing.resume_postponed();
        }
        approved
    }

    async fn alter_replica_log_dirs(
        &self,
        request: Request<AlterReplicaLogDirsRequest>,
    ) -> Result<Response<AlterReplicaLogDirsResponse>, Status> {
        admit(&request, Operation::Alter)?;
        Err(no_log_directories())
    }

    async fn list_reassignments(
        &self,
        request: Request<ListReassignmentsRequest>,
    ) -> Result<Response<ListReassignmentsResponse>, Status> {
        admit(&request, Operation::Describe)?;
        let sender = caller_of(&request);
        let request = request.into_inner();
        let listed = self.queue.decide(move |view| decide::list_reassignments::decide(view, &request)).await;
        let mut response = listed.map_err(|error| status_of(&error))?.response;
        response.reassignments.retain(|it| {
            it.partition.as_ref().is_some_and(|at| may_see(&sender, Resource::Topic(&at.topic)))
        });
        Ok(Response::new(response))
    }

    async fn describe_log_dirs(
        &self,
        request: Request<DescribeLogDirsRequest>,
    ) -> Result<Response<DescribeLogDirsResponse>, Status> {
        admit(&request, Operation::Describe)?;
        Err(no_log_directories())
    }
}

fn no_log_directories() -> Status {
    let text = "a controller has no log directories: send this to a broker's GRPC listener";
    status::status(ErrorCode::InvalidRequest, text)
}
