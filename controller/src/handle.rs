//! The handle of a running controller: metrics, readiness, shutdown.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::rt::WatchReceiver;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use vltava_model::locking::MutexExt;
use vltava_model::{DirectoryId, Level, MetadataOffset, NodeId, TopicPartition};
use vltava_proto::v1::DescribeHealingResponse;
use vltava_raft_store::{LogCloser, Position, VoterId};

use crate::identity::{Identity, IdentityError};
use crate::queue::Queue;
use crate::raft::leadership::{LeaderState, Leadership};
use crate::raft::local_node::LocalNode;
use crate::raft::membership::is_displaced;
use crate::raft::{MetricsReceiver, Raft};
use crate::state_machine::PublishedMetadata;

/// How long connections get to close by themselves at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);
/// How long closing the log may take.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A running controller. Dropping it is a crash: connections break, nothing is handed over.
pub struct ControllerHandle {
    pub(crate) local: Arc<LocalNode>,
    pub(crate) address: SocketAddr,
    /// `None` once this controller has stopped.
    pub(crate) raft: Option<Raft>,
    pub(crate) raft_metrics: MetricsReceiver,
    pub(crate) queue: Queue,
    pub(crate) leader_state: watch::Receiver<LeaderState>,
    pub(crate) stop: watch::Sender<bool>,
    pub(crate) disconnect: watch::Sender<bool>,
    pub(crate) listener: Option<JoinHandle<()>>,
    pub(crate) tasks: Vec<JoinHandle<()>>,
    pub(crate) closer: Option<LogCloser>,
    pub(crate) identity: Arc<Mutex<Identity>>,
    /// Why this directory must start over, once it must.
    pub(crate) renewal: watch::Receiver<Option<&'static str>>,
}

impl fmt::Debug for ControllerHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ControllerHandle")
            .field("voter", &self.local.voter)
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

/// A snapshot of a controller's metrics.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ControllerMetrics {
    pub term: u64,
    /// The active controller, where it is known.
    pub leader: Option<NodeId>,
    /// Whether this is the active controller.
    pub is_active: bool,
    pub last_log_index: Option<u64>,
    pub last_applied_index: Option<u64>,
    /// How many metadata records were applied.
    pub metadata_offset: MetadataOffset,
    pub voters: usize,
    /// Requests that wait for a decision.
    pub queue_depth: usize,
    /// Registered brokers.
    pub brokers: usize,
    /// Registered brokers that may lead.
    pub active_brokers: usize,
    pub topics: usize,
    pub partitions: usize,
    pub leaderless_partitions: usize,
    /// Partitions with fewer in-sync replicas than replicas, without new ones that have not been in sync yet.
    pub under_replicated_partitions: usize,
    /// Partitions that could be spread more evenly over the racks.
    pub under_spread_partitions: usize,
    /// Partitions with a reassignment in progress.
    pub reassigning_partitions: usize,
}

/// A snapshot of a controller's Raft state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuorumView {
    pub term: u64,
    /// Whether it is the leader of that term, possibly without a quorum.
    pub is_leader: bool,
    /// The last index of its log.
    pub last_index: Option<u64>,
    /// The last entry that it applied.
    pub applied: Option<Position>,
}

impl ControllerHandle {
    /// The address of the CONTROLLER listener.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn node_id(&self) -> NodeId {
        self.local.node()
    }

    /// The id of its metadata directory.
    pub fn directory_id(&self) -> DirectoryId {
        self.local.directory()
    }

    /// The committed and applied state of this node.
    pub fn published(&self) -> &PublishedMetadata {
        &self.local.published
    }

    /// The single writer's queue, for the process that the controller runs in.
    pub fn queue(&self) -> &Queue {
        &self.queue
    }

    /// Ready when the quorum can commit, as far as this controller knows: it leads with a quorum, or heard
    /// from the leader within the election timeout. The error is the reason why it is not ready.
    pub fn readiness(&self) -> Result<(), String> {
        // Otherwise a rolling replacement would stop the next voter too early.
        if is_displaced(&self.raft_metrics.borrow_watched()) {
            return Err("another metadata directory has this node's vote: see `vltava healing status`".into());
        }
        if self.local.reverts.is_reverted() {
            return Err(
                "the metadata directory was reverted to an older state: see `vltava cluster health`".into()
            );
        }
        let leader_state = self.leader_state.borrow();
        match leader_state.leadership {
            Leadership::Unknown => Err("no leader of the controller quorum is known".into()),
            _ if !self.is_cluster_formed() => Err("the cluster is not formed yet".into()),
            _ if self.local.published.image().level() < Level::LOWEST => {
                Err("the cluster's data is not upgraded yet".into())
            }
            Leadership::Following { .. } | Leadership::Leading => Ok(()),
        }
    }

    /// See [`Self::readiness`].
    pub fn is_ready(&self) -> bool {
        self.readiness().is_ok()
    }

    fn is_cluster_formed(&self) -> bool {
        self.local.published.image().cluster_id().is_some()
    }

    /// The status of self-healing; `None` unless this controller is active and has planned a round.
    pub fn healing(&self) -> Option<DescribeHealingResponse> {
        self.queue.active().ok()?.healing.describe(&self.local.published.image(), |_| true)
    }

    /// The voters of this controller's latest membership, which may be uncommitted: two sets in joint consensus.
    pub fn voter_sets(&self) -> Vec<BTreeSet<(NodeId, DirectoryId)>> {
        let stored = self.raft_metrics.borrow_watched().membership_config.clone();
        let identity = |voter: &VoterId| (NodeId::new(voter.node), DirectoryId::new(voter.directory));
        stored.membership().get_joint_config().iter().map(|set| set.iter().map(identity).collect()).collect()
    }

    pub fn metrics(&self) -> ControllerMetrics {
        let raft = self.raft_metrics.borrow_watched().clone();
        let leader_state = self.leader_state.borrow().clone();
        let image = self.local.published.image();
        let is_under_replicated = |of: &TopicPartition| {
            image
                .partition(*of)
                .is_some_and(|partition| partition.isr.len() < partition.effective_replica_count())
        };
        ControllerMetrics {
            term: leader_state.term,
            leader: leader_state.leader(self.node_id()),
            is_active: self.queue.active().is_ok(),
            last_log_index: raft.last_log_index,
            last_applied_index: raft.last_applied.map(|id| id.index),
            metadata_offset: image.offset(),
            voters: raft.membership_config.voter_ids().map(|id| id.node).collect::<BTreeSet<_>>().len(),
            queue_depth: self.queue.depth(),
            brokers: image.brokers().count(),
            active_brokers: image.active_brokers().count(),
            topics: image.topic_count(),
            partitions: image.partition_count(),
            leaderless_partitions: image.leaderless_partitions().count(),
            under_replicated_partitions: image
                .under_replicated_partitions()
                .filter(is_under_replicated)
                .count(),
            under_spread_partitions: image.under_spread_partition_count(),
            reassigning_partitions: image.reassigning_partitions().count(),
        }
    }

    pub fn quorum(&self) -> QuorumView {
        let raft = self.raft_metrics.borrow_watched();
        QuorumView {
            term: raft.current_term,
            is_leader: raft.state.is_leader(),
            last_index: raft.last_log_index,
            applied: raft.last_applied.map(Position::from),
        }
    }

    /// Stops: takes no more requests, ends sessions so that brokers look for the next active controller,
    /// closes the log.
    pub async fn shutdown(mut self) {
        if let Some(raft) = &self.raft {
            // Fails only if Raft has stopped already.
            let _ = raft.shutdown().await;
        }
        self.stop.send_replace(true);
        if let Some(mut listener) = self.listener.take() {
            // Streams that peers keep open end only when their connections are aborted.
            if tokio::time::timeout(DRAIN_TIMEOUT, &mut listener).await.is_err() {
                self.listener = Some(listener);
            }
        }
        self.abort_and_close().await;
    }

    /// Completes when the metadata directory may never vote again under its id. The owner then calls
    /// [`Self::retire`], and starts a controller again.
    pub fn retirement_due(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut renewal = self.renewal.clone();
        async move {
            if renewal.wait_for(Option::is_some).await.is_err() {
                std::future::pending().await
            }
        }
    }

    /// Stops, and sets the directory's Raft state aside, so that the next start takes a new directory id.
    pub async fn retire(self) -> Result<(), IdentityError> {
        let reason = self.renewal.borrow().unwrap_or_default();
        let identity = self.identity.clone();
        self.shutdown().await;
        let kept =
            vltava_threads::joined(vltava_threads::offload_waiting(move || identity.locked().retire()))
                .await?;
        tracing::warn!(former_state = %kept.display(), "this controller starts over with a new directory id: {reason}");
        Ok(())
    }

    /// Stops as a killed process does, and waits until its files are closed. For tests.
    pub async fn kill(mut self) {
        self.abort_and_close().await;
    }

    async fn abort_and_close(&mut self) {
        self.abort_tasks();
        if let Some(listener) = self.listener.take() {
            let _ = listener.await;
        }
        for task in self.tasks.drain(..) {
            let _ = task.await;
        }
        if let Some(closer) = &self.closer {
            closer.cancel_space_waits();
        }
        if let Some(raft) = self.raft.take() {
            let _ = raft.shutdown().await;
        }
        let Some(closer) = self.closer.take() else { return };
        // Tasks of aborted connections still hold parts of the log for a moment.
        let closing = vltava_threads::offload_waiting(move || closer.wait());
        if tokio::time::timeout(CLOSE_TIMEOUT, closing).await.is_err() {
            tracing::warn!(
                "the metadata log is still in use while this controller stops: the next start recovers it, \
                 and no action is needed"
            );
        }
    }

    fn abort_tasks(&mut self) {
        self.disconnect.send_replace(true);
        self.stop.send_replace(true);
        for task in self.tasks.iter().chain(&self.listener) {
            task.abort();
        }
    }
}

impl Drop for ControllerHandle {
    fn drop(&mut self) {
        self.abort_tasks();
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use bytes::Bytes;
    use prost::Message;
    use rand::SeedableRng;
    use rand::rngs::StdRng;
    use vltava_access::ListenerAccess;
    use vltava_proto::v1::MetadataEntry;
    use vltava_raft_store::{Command, LogEngine};
    use vltava_storage::{CrashMode, MemoryStorage, RealStorage, Storage};
    use vltava_transport::Dialer;

    use super::*;
    use crate::state_machine::ApplyOutcome;
    use crate::{ConfiguredVoter, Controller, ControllerOptions, ControllerSettings, Listen};

    async fn start_single(directory: &tempfile::TempDir) -> (ControllerHandle, Arc<Mutex<Vec<String>>>) {
        start_single_on(RealStorage::shared(), directory.path(), None).await
    }

    async fn start_single_on(
        storage: Arc<dyn Storage>,
        directory: &Path,
        log_engine: Option<LogEngine>,
    ) -> (ControllerHandle, Arc<Mutex<Vec<String>>>) {
        let fatal_errors = Arc::new(Mutex::new(Vec::new()));
        let sink = fatal_errors.clone();
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap().to_string();
        let options = ControllerOptions {
            node_id: NodeId::new(1),
            storage,
            directory: directory.to_owned(),
            log_engine,
            cluster_id: None,
            voters: vec![ConfiguredVoter { node: NodeId::new(1), address: address.clone() }],
            listen: Listen::Bound(socket),
            advertised: address,
            settings: ControllerSettings::default(),
            listener_access: ListenerAccess::open("CONTROLLER"),
            dialer: Dialer::default(),
            first_user: None,
            condition: None,
            diagnostics: Arc::new(|_| String::new()),
            on_duplicate: Arc::new(|why| panic!("{why}")),
            fatal: Arc::new(move |why| sink.lock().unwrap().push(why)),
        };
        let handle = Controller::start(options).await.unwrap();
        until(|| handle.metrics().is_active).await;
        (handle, fatal_errors)
    }

    async fn until(mut condition: impl FnMut() -> bool) {
        let deadline = tokio::time::Instant::now() + Duration::from_secs(20);
        while !condition() {
            assert!(tokio::time::Instant::now() < deadline, "timed out");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_stale_proposal_is_refused_and_the_controller_keeps_serving() {
        let directory = tempfile::tempdir().unwrap();
        let (handle, fatal_errors) = start_single(&directory).await;
        let before = handle.published().image().offset();
        let stale = MetadataEntry { base_offset: 0, records: vec![vltava_metadata::record::feature("f", 1)] };
        let raft = handle.raft.clone().unwrap();
        let written = raft.client_write(Command(stale.encode_to_vec().into())).await.unwrap();
        assert_eq!(ApplyOutcome::from_bytes(&written.data.outcome), ApplyOutcome::Stale);
        assert_eq!(handle.published().image().offset(), before);
        let decided = handle.queue().decide(|_| Ok(crate::decide::Decision::unchanged(7))).await.unwrap();
        assert_eq!((decided.response, decided.offset), (7, before));
        drop(raft);
        handle.shutdown().await;
        assert!(fatal_errors.lock().unwrap().is_empty());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_entry_that_can_not_be_applied_ends_the_process() {
        let directory = tempfile::tempdir().unwrap();
        let (handle, fatal_errors) = start_single(&directory).await;
        let raft = handle.raft.clone().unwrap();
        let written = raft.client_write(Command(Bytes::from_static(b"\xff\xff"))).await;
        assert!(written.is_err());
        until(|| !fatal_errors.lock().unwrap().is_empty()).await;
        until(|| !handle.metrics().is_active).await;
        assert!(!handle.is_ready());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_controller_survives_power_failures_of_its_disk() {
        let directory = Path::new("/metadata");
        let mut storage = MemoryStorage::new();
        let mut id = None;
        for run in 0..4u64 {
            let disk = Arc::new(storage.clone());
            let (handle, fatal_errors) = start_single_on(disk, directory, Some(LogEngine::Wal)).await;
            let voter = handle.local.voter;
            assert_eq!(*id.get_or_insert(voter), voter, "run {run}: the voter id is stable");
            let image = handle.published().image();
            for before in 0..run {
                assert_eq!(image.features().level(&format!("f{before}")), Some(1), "run {run}");
            }
            let records = vec![vltava_metadata::record::feature(&format!("f{run}"), 1)];
            let decided =
                handle.queue().decide(move |_| Ok(crate::decide::Decision { response: (), records }));
            decided.await.unwrap();
            assert!(fatal_errors.lock().unwrap().is_empty());
            let mode = CrashMode::ALL[run as usize];
            let survivor = storage.crash(&mut StdRng::seed_from_u64(run), mode);
            handle.kill().await;
            storage = survivor;
        }
    }
}
