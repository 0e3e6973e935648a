//! The `Controller` service: brokers' sessions and requests to the active controller, and controllers'
//! identities.

use std::sync::Arc;

use tokio::sync::{mpsc, watch};
use tonic::{Request, Response, Status, Streaming};
use vltava_healing::DiskReport;
use vltava_model::{BrokerEpoch, ClusterId, DirectoryId, ErrorCode, NodeId};
use vltava_proto::status::status;
use vltava_proto::v1::controller_server::Controller;
use vltava_proto::v1::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, AlterPartitionsRequest, AlterPartitionsResponse,
    AssignDirectoriesRequest, AssignDirectoriesResponse, BrokerMessage, ChangeMirrorRequest,
    ChangeMirrorResponse, ControllerMessage, CreateInternalTopicRequest, CreateInternalTopicResponse,
    ExpireDeletedTopicsRequest, ExpireDeletedTopicsResponse, IdentifyRequest, IdentifyResponse,
    MoveDirectoriesRequest, MoveDirectoriesResponse, ObserveRequest, ObserveResponse, RaftPosition,
    RecordManifestRequest, RecordManifestResponse, RecordStoreRequest, RecordStoreResponse,
    ReportDisksRequest, ReportDisksResponse, ReportReplicasRequest, ReportReplicasResponse,
};

use vltava_raft_store::{Position, VoterId};
use vltava_security::principal::Principal;
use vltava_transport::EncodedMessages;

use super::authorisation::{Operation, admit, log_changes};
use super::{refused, status_of};
use crate::decide;
use crate::raft::leadership::{LeaderState, Leadership};
use crate::raft::membership::Members;
use crate::raft::vote_claims::VoteClaim;
use crate::raft::{self, Raft};
use crate::session::{OUTBOUND_CAPACITY, Sessions};

#[derive(Clone)]
pub(crate) struct ControllerService {
    pub sessions: Arc<Sessions>,
    pub raft: Raft,
    pub members: Members,
    pub leader_state: watch::Receiver<LeaderState>,
}

#[tonic::async_trait]
impl Controller for ControllerService {
    /// The messages are [`EncodedMessages`] instead.
    type SessionStream = tokio_stream::Empty<Result<ControllerMessage, Status>>;

    async fn session(
        &self,
        request: Request<Streaming<BrokerMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        admit(&request, Operation::ClusterAction)?;
        let (out, outbound) = mpsc::channel(OUTBOUND_CAPACITY);
        tokio::spawn(self.sessions.clone().serve(request.into_inner(), out));
        let mut response = Response::new(tokio_stream::empty());
        response.extensions_mut().insert(EncodedMessages::new(outbound));
        Ok(response)
    }

    async fn alter_partitions(
        &self,
        request: Request<AlterPartitionsRequest>,
    ) -> Result<Response<AlterPartitionsResponse>, Status> {
        admit(&request, Operation::ClusterAction)?;
        let request = Arc::new(request.into_inner());
        let queued = request.clone();
        let active_term = self.sessions.queue.active().map_err(|error| status_of(&error))?;
        let decided =
            self.sessions.queue.decide(move |view| decide::alter_partitions::decide(view, &queued)).await;
        let mut response = decided.map_err(|error| status_of(&error))?.response;
        if decide::alter_partitions::has_stepped_down(&request, &response) {
            active_term
                .record_step_down(NodeId::new(request.broker_id), BrokerEpoch::new(request.broker_epoch));
        }
        response.stamp = Some(self.sessions.local.stamp(active_term.term));
        Ok(Response::new(response))
    }

    async fn allocate_producer_ids(
        &self,
        request: Request<AllocateProducerIdsRequest>,
    ) -> Result<Response<AllocateProducerIdsResponse>, Status> {
        admit(&request, Operation::ClusterAction)?;
        let request = request.into_inner();
        let decide = move |view: &decide::View| decide::allocate_producer_ids::decide(view, &request);
        let decided = self.sessions.queue.decide(decide).await.map_err(|error| status_of(&error))?;
        Ok(Response::new(decided.response))
    }

    async fn assign_directories(
        &self,
        request: Request<AssignDirectoriesRequest>,
    ) -> Result<Response<AssignDirectoriesResponse>, Status> {
        admit(&request, Operation::ClusterAction)?;
        let request = request.into_inner();
        let decide = move |view: &decide::View| decide::assign_directories::decide(view, &request);
        let decided = self.sessions.queue.decide(decide).await.map_err(|error| status_of(&error))?;
        Ok(Response::new(decided.response))
    }

    async fn move_directories(
        &self,
        request: Request<MoveDirectoriesRequest>,
    ) -> Result<Response<MoveDirectoriesResponse>, Status> {
        let sessions = &self.sessions;
        decide!(sessions, request, move_directories, ClusterAction)
    }

    async fn report_disks(
        &self,
        request: Request<ReportDisksRequest>,
    ) -> Result<Response<ReportDisksResponse>, Status> {
        admit(&request, Operation::ClusterAction)?;
        let active_term = self.sessions.queue.active().map_err(|error| status_of(&error))?;
        let request = request.into_inner();
        let node = NodeId::new(request.broker_id);
        let image = self.sessions.published.image();
        if !image.is_current(node, BrokerEpoch::new(request.broker_epoch)) {
            let text = format!("broker {node} is not registered with epoch {}", request.broker_epoch);
            return Err(status(ErrorCode::StaleBrokerEpoch, text));
        }
        let report = DiskReport::from_proto(&request, active_term.now()).ok_or_else(|| {
            status(ErrorCode::InvalidRequest, "a disk needs a directory, and ids must be 16 bytes")
        })?;
        let mode = self.sessions.timing.healing_in(&image).mode;
        Ok(Response::new(active_term.healing.record_report(node, report, mode)))
    }

    async fn create_internal_topic(
        &self,
        request: Request<CreateInternalTopicRequest>,
    ) -> Result<Response<CreateInternalTopicResponse>, Status> {
        admit(&request, Operation::ClusterAction)?;
        let request = request.into_inner();
        let decide = move |view: &decide::View| decide::create_internal_topic::decide(view, &request);
        let decided = self.sessions.queue.decide(decide).await.map_err(|error| status_of(&error))?;
        Ok(Response::new(decided.response))
    }

    async fn report_replicas(
        &self,
        request: Request<ReportReplicasRequest>,
    ) -> Result<Response<ReportReplicasResponse>, Status> {
        admit(&request, Operation::ClusterAction)?;
        let request = request.into_inner();
        let decide = move |view: &decide::View| decide::report_replicas::decide(view, &request);
        let decided = self.sessions.queue.decide(decide).await.map_err(|error| status_of(&error))?;
        Ok(Response::new(decided.response))
    }

    async fn expire_deleted_topics(
        &self,
        request: Request<ExpireDeletedTopicsRequest>,
    ) -> Result<Response<ExpireDeletedTopicsResponse>, Status> {
        admit(&request, Operation::ClusterAction)?;
        let request = request.into_inner();
        let decide = move |view: &decide::View| decide::expire_deleted_topics::decide(view, &request);
        let decided = self.sessions.queue.decide(decide).await.map_err(|error| status_of(&error))?;
        Ok(Response::new(decided.response))
    }

    async fn record_manifest(
        &self,
        request: Request<RecordManifestRequest>,
    ) -> Result<Response<RecordManifestResponse>, Status> {
        admit(&request, Operation::ClusterAction)?;
        let request = request.into_inner();
        let decide = move |view: &decide::View| decide::record_manifest::decide(view, &request);
        let decided = self.sessions.queue.decide(decide).await.map_err(|error| status_of(&error))?;
        Ok(Response::new(decided.response))
    }

    async fn record_store(
        &self,
        request: Request<RecordStoreRequest>,
    ) -> Result<Response<RecordStoreResponse>, Status> {
        let sessions = &self.sessions;
        decide!(sessions, request, record_store, ClusterAction)
    }

    async fn change_mirror(
        &self,
        request: Request<ChangeMirrorRequest>,
    ) -> Result<Response<ChangeMirrorResponse>, Status> {
        let sessions = &self.sessions;
        decide!(sessions, request, change_mirror, ClusterAction)
    }

    async fn identify(
        &self,
        request: Request<IdentifyRequest>,
    ) -> Result<Response<IdentifyResponse>, Status> {
        admit(&request, Operation::ClusterAction)?;
        self.members.record_address(request.get_ref());
        let raft::LogStatus { is_initialised, last_log } = raft::log_status(self.raft.clone())
            .await
            .ok_or_else(|| Status::unavailable("Raft has stopped"))?;
        let local = &self.sessions.local;
        let leader_state = self.leader_state.borrow().clone();
        let leader_address = match &leader_state.leadership {
            Leadership::Unknown => String::new(),
            Leadership::Following { address, .. } => address.clone(),
            Leadership::Leading => local.address.clone(),
        };
        Ok(Response::new(IdentifyResponse {
            node_id: local.voter.node,
            directory_id: local.directory().to_wire(),
            cluster_id: local.cluster_bytes(),
            initialised: is_initialised,
            leader_id: leader_state.leader(local.node()).map(NodeId::get),
            leader_address,
            voters: self.members.identities(),
            term: leader_state.term,
            last_log: last_log.map(|Position { term, index }| RaftPosition { term, index }),
            levels: Some(local.levels.into()),
            incarnation_id: local.incarnation.to_wire(),
        }))
    }

    async fn observe(&self, request: Request<ObserveRequest>) -> Result<Response<ObserveResponse>, Status> {
        let caller = admit(&request, Operation::ClusterAction)?;
        self.sessions.queue.active().map_err(|error| status_of(&error))?;
        let ObserveRequest { node_id, directory_id, cluster_id, address } = request.into_inner();
        let directory = DirectoryId::from_slice(&directory_id)
            .ok_or_else(|| status(ErrorCode::InvalidRequest, "a directory id must be 16 bytes"))?;
        if !cluster_id.is_empty() && ClusterId::from_slice(&cluster_id) != self.sessions.local.cluster() {
            return Err(status(ErrorCode::InconsistentClusterId, "the cluster id does not match"));
        }
        let voter = VoterId::new(node_id, directory.get());
        let is_authenticated = caller.access.is_enabled() && caller.principal != Principal::anonymous();
        let claim = VoteClaim { address, is_authenticated };
        let must_renew = self.members.must_renew(voter);
        if !must_renew {
            self.members.add_observer(voter, claim).await.map_err(|refusal| refused(&refusal))?;
        }
        Ok(Response::new(ObserveResponse { must_renew }))
    }
}
