//! Starts a controller: opens its directory, starts Raft, the single writer and the listener, and ties them
//! together.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::RngExt;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use vltava_access::ListenerAccess;
use vltava_model::IncarnationId;
use vltava_proto::diagnostics::DiagnosticsHook;
use vltava_raft_store::{OpenedStore, RaftOptions, VoterId, raft_config};
use vltava_storage::hang_detection::{DiskStatus, HangDetector};
use vltava_threads::Pauses;
use vltava_transport::Listener;

use crate::active_term::ActiveTerm;
use crate::decide::FirstUser;
use crate::feed::Feed;
use crate::handle::ControllerHandle;
use crate::identity::Identity;
use crate::listener::{self, Services};
use crate::metadata_directory::{self, MetadataDirectory, StartError};
use crate::options::{
    ConfiguredVoter, ControllerOptions, ControllerSettings, FatalHook, HealthReportHook, Listen,
};
use crate::queue::{Job, Queue};
use crate::raft::addresses::Addresses;
use crate::raft::leadership::{self, LeaderContact, LeaderState, Leadership};
use crate::raft::local_node::LocalNode;
use crate::raft::log_repair::SnapshotSources;
use crate::raft::membership::Members;
use crate::raft::network::Network;
use crate::raft::peers::Peers;
use crate::raft::slow_leader::SlowLeader;
use crate::raft::{Raft, discovery, elections, formation, heartbeats, leader_level, observer};
use crate::services::access::AccessService;
use crate::services::admin::AdminService;
use crate::services::controller::ControllerService;
use crate::services::diagnostics::DiagnosticsService;
use crate::services::raft::Server as RaftServer;
use crate::session::Sessions;
use crate::timing::Timing;
use crate::writer::Writer;
use crate::{maintenance, snapshots};

/// Boxed to save compile time: what an `async fn` calls is compiled again in each program that awaits it, and
/// here that is all of Raft.
pub type StartFuture = Pin<Box<dyn Future<Output = Result<ControllerHandle, StartError>> + Send>>;

/// Starts controllers.
#[derive(Debug)]
pub struct Controller;

struct Components {
    raft: Raft,
    local: Arc<LocalNode>,
    identity: Arc<Mutex<Identity>>,
    feed: Arc<Feed>,
    peers: Peers,
    members: Members,
    leader_contact: LeaderContact,
    queue: Queue,
    leader_state: watch::Receiver<LeaderState>,
    settings: ControllerSettings,
    timing: Timing,
    fatal: FatalHook,
}

/// Channel ends with a single owner, which move into the background tasks.
struct ChannelEnds {
    leader_state: watch::Sender<LeaderState>,
    active_term: watch::Sender<Option<Arc<ActiveTerm>>>,
    jobs: mpsc::Receiver<Box<dyn Job>>,
    failure: vltava_raft_store::FailureWatch,
}

impl Controller {
    /// Starts a controller. It forms its cluster, or joins it, in the background: see
    /// [`ControllerHandle::readiness`].
    pub fn start(options: ControllerOptions) -> StartFuture {
        Box::pin(Self::start_unboxed(options))
    }

    async fn start_unboxed(options: ControllerOptions) -> Result<ControllerHandle, StartError> {
        let ControllerOptions { node_id, storage, directory, log_engine, cluster_id, .. } = options;
        let ControllerOptions { voters, listen, advertised, settings, fatal, on_duplicate, .. } = options;
        let ControllerOptions { listener_access, dialer, first_user, condition, diagnostics, .. } = options;
        if let Some(user) = &first_user {
            user.check().map_err(|refusal| {
                StartError::Settings(format!("the first user {}: {}", user.name, refusal.message))
            })?;
        }
        let (socket, address) = bind(listen).await?;
        let config = config(&settings)?;
        let directory_options =
            metadata_directory::DirectoryOptions { storage, directory, engine: log_engine, node: node_id };
        let others = voters.iter().filter(|voter| voter.node != node_id);
        let sources = SnapshotSources {
            addresses: others.map(|voter| voter.address.clone()).collect(),
            dialer: dialer.clone(),
            election_timeout: settings.election_timeout,
        };
        let MetadataDirectory { opened, identity, published, feed } =
            metadata_directory::open_or_repair(directory_options, settings.feed_bytes, &sources).await?;
        let local = Arc::new(LocalNode {
            voter: VoterId::new(node_id.get(), identity.directory.get()),
            incarnation: IncarnationId::new(rand::rng().random()),
            address: advertised,
            configured_cluster: cluster_id,
            levels: settings.levels,
            published,
            reverts: Arc::default(),
            pauses: Pauses::default(),
            log_write_time: opened.log.write_time(),
            duplicate_seen_at: Arc::default(),
        });
        let addresses = Arc::new(Addresses::new(&voters));
        let network = Network::new(local.clone(), addresses.clone(), dialer.clone());
        let OpenedStore { log, machine, failure, closer } = opened;

        let raft = Raft::new(local.voter, Arc::new(config), network, log, machine)
            .await
            .map_err(|error| StartError::Raft(error.to_string()))?;

        let peers = Peers::new(local, addresses, dialer);
        let (stop, stopping) = watch::channel(false);
        let fatal = while_running(fatal, stopping.clone());
        let (components, ends) = Components::new(raft, peers, identity, feed, settings, fatal, failure);
        let access_updates =
            listener::update_access(listener_access.access.clone(), components.local.published.clone());
        let (disconnect, disconnect_receiver) = watch::channel(false);
        let listener =
            components.serve(socket, listener_access, condition, diagnostics, stopping, disconnect_receiver);
        let (renewal_sender, renewal) = watch::channel(None);
        let mut tasks = components.spawn(ends, voters.clone(), first_user);
        tasks.extend(components.spawn_identity_checks(voters, renewal_sender, on_duplicate));
        tasks.push(spawn_critical(components.fatal.clone(), access_updates));
        tracing::info!(voter = %components.local.voter, %address, "the controller has started");
        Ok(ControllerHandle {
            raft_metrics: components.raft.metrics(),
            raft: Some(components.raft),
            local: components.local,
            address,
            queue: components.queue,
            leader_state: components.leader_state,
            stop,
            disconnect,
            listener: Some(listener),
            tasks,
            closer: Some(closer),
            identity: components.identity,
            renewal,
        })
    }
}

impl Components {
    fn new(
        raft: Raft,
        peers: Peers,
        identity: Identity,
        feed: Arc<Feed>,
        settings: ControllerSettings,
        fatal: FatalHook,
        failure: vltava_raft_store::FailureWatch,
    ) -> (Self, ChannelEnds) {
        let local = peers.local().clone();
        let start = LeaderState { term: 0, leadership: Leadership::Unknown };
        let (leader_state_sender, leader_state) = watch::channel(start);
        let (active_term_sender, active_term) = watch::channel(None);
        let (jobs_sender, jobs) = mpsc::channel(settings.queue_capacity.max(1));
        let timeout = settings.request_timeout;
        let queue = Queue::new(jobs_sender, active_term, leader_state.clone(), local.node(), timeout);
        let members = Members::new(raft.clone(), local.clone(), peers.clone(), queue.clone());
        let identity = Arc::new(Mutex::new(identity));
        let leader_contact = LeaderContact::default();
        let ends =
            ChannelEnds { leader_state: leader_state_sender, active_term: active_term_sender, jobs, failure };
        let timing = Timing::new(local.published.clone(), settings.decisions.file.clone());
        let components = Self {
            raft,
            local,
            identity,
            feed,
            peers,
            members,
            leader_contact,
            queue,
            leader_state,
            settings,
            timing,
            fatal,
        };
        (components, ends)
    }

    fn serve(
        &self,
        socket: Listener,
        listener_access: ListenerAccess,
        condition: Option<HealthReportHook>,
        diagnostics: DiagnosticsHook,
        mut stop: watch::Receiver<bool>,
        disconnect: watch::Receiver<bool>,
    ) -> JoinHandle<()> {
        let stop = async move {
            // A dropped sender also means stop.
            let _ = stop.wait_for(|stop| *stop).await;
        };
        let serving =
            listener::serve(self.services(condition, diagnostics), socket, listener_access, stop, disconnect);
        let fatal = self.fatal.clone();
        tokio::spawn(async move {
            if let Err(error) = serving.await {
                fatal(format!("the CONTROLLER listener failed: {error}"));
            }
        })
    }

    fn services(&self, condition: Option<HealthReportHook>, diagnostics: DiagnosticsHook) -> Services {
        let sessions = Sessions {
            local: self.local.clone(),
            published: self.local.published.clone(),
            feed: self.feed.clone(),
            snapshot: Default::default(),
            queue: self.queue.clone(),
            timing: self.timing.clone(),
            members: self.members.clone(),
        };
        Services {
            raft: RaftServer {
                raft: self.raft.clone(),
                local: self.local.clone(),
                peers: self.peers.clone(),
                leader_contact: self.leader_contact.clone(),
                partial_snapshot: Arc::default(),
                identity: self.identity.clone(),
                fatal: self.fatal.clone(),
            },
            controller: ControllerService {
                sessions: Arc::new(sessions),
                raft: self.raft.clone(),
                members: self.members.clone(),
                leader_state: self.leader_state.clone(),
            },
            admin: AdminService {
                me: self.local.node(),
                queue: self.queue.clone(),
                published: self.local.published.clone(),
                members: self.members.clone(),
                timing: self.timing.clone(),
                condition,
                log_write_time: self.local.log_write_time.clone(),
            },
            access: AccessService { queue: self.queue.clone(), published: self.local.published.clone() },
            diagnostics: DiagnosticsService { me: self.local.node(), read: diagnostics },
        }
    }

    fn spawn(
        &self,
        ends: ChannelEnds,
        voters: Vec<ConfiguredVoter>,
        first_user: Option<FirstUser>,
    ) -> Vec<JoinHandle<()>> {
        let ChannelEnds { leader_state, active_term, jobs, failure } = ends;
        let raft = &self.raft;
        let local = &self.local;
        let peers = &self.peers;
        let settings = &self.settings;
        let election_timeout = settings.election_timeout;
        let slow_leader = SlowLeader::new(raft, local.pauses.clone(), election_timeout);
        let heartbeats = heartbeats::run(raft.clone(), settings.heartbeat_interval, slow_leader.silence());
        let mark_used = metadata_directory::before_first_write(self.identity.clone(), self.fatal.clone());
        let writer = Writer {
            raft: raft.clone(),
            published: local.published.clone(),
            jobs,
            leader_state: self.leader_state.clone(),
            active_term,
            settings: settings.decisions.clone(),
            first_user,
            data_upgrade: settings.data_upgrade.clone(),
            fatal: self.fatal.clone(),
            timing: self.timing.clone(),
            closed_session_grace: settings.closed_session_grace,
            local: local.clone(),
            peers: peers.clone(),
            slow_leader,
        };
        let fatal = || self.fatal.clone();
        let maintenance = maintenance::run(self.queue.clone(), self.members.clone(), self.timing.clone());
        vec![
            spawn_critical(fatal(), watch_failure(failure, fatal())),
            spawn_critical(
                fatal(),
                track_leadership(
                    raft.clone(),
                    peers.clone(),
                    self.leader_contact.clone(),
                    election_timeout,
                    leader_state,
                    fatal(),
                ),
            ),
            spawn_critical(fatal(), local.pauses.clone().track()),
            spawn_critical(
                fatal(),
                elections::run(raft.clone(), local.clone(), peers.clone(), election_timeout),
            ),
            spawn_critical(
                fatal(),
                formation::form(raft.clone(), local.clone(), peers.clone(), voters, mark_used),
            ),
            spawn_critical(fatal(), heartbeats),
            spawn_critical(fatal(), leader_level::check(peers.clone(), self.leader_state.clone(), fatal())),
            spawn_critical(fatal(), writer.run()),
            spawn_critical(fatal(), maintenance),
            spawn_critical(
                fatal(),
                snapshots::run(raft.clone(), local.published.clone(), settings.records_between_snapshots),
            ),
            spawn_critical(fatal(), check_cluster(local.clone(), fatal())),
        ]
    }

    /// The tasks that end when this process must not continue under its identity.
    fn spawn_identity_checks(
        &self,
        voters: Vec<ConfiguredVoter>,
        renewal: watch::Sender<Option<&'static str>>,
        on_duplicate: FatalHook,
    ) -> [JoinHandle<()>; 2] {
        let Self { raft, local, peers, leader_state, fatal, .. } = self;
        let observing =
            observer::run(raft.clone(), local.clone(), peers.clone(), voters, leader_state.clone());
        let discovering = discovery::run(raft.clone(), local.clone(), peers.clone(), leader_state.clone());
        let node = local.node();
        [
            spawn_critical(fatal.clone(), async move { _ = renewal.send_replace(observing.await) }),
            spawn_critical(fatal.clone(), async move {
                if let Some(address) = discovering.await {
                    on_duplicate(format!(
                        "controller {node} runs at {address} with the same metadata directory id, so this machine's \
                         disk is a copy. Delete the copied data directories before this machine joins a cluster"
                    ));
                }
            }),
        ]
    }
}

async fn bind(listen: Listen) -> Result<(Listener, SocketAddr), StartError> {
    let listener = match listen {
        Listen::Address(address) => {
            TcpListener::bind(address).await.map_err(io_error(format!("could not listen on {address}")))?
        }
        Listen::Bound(socket) => {
            socket.set_nonblocking(true).map_err(io_error("could not use the CONTROLLER socket".into()))?;
            TcpListener::from_std(socket).map_err(io_error("could not use the CONTROLLER socket".into()))?
        }
        Listen::Other(address, listener) => return Ok((listener, address)),
    };
    let address = listener.local_addr().map_err(io_error("the CONTROLLER listener has no address".into()))?;
    Ok((listener.into(), address))
}

fn io_error(what: String) -> impl FnOnce(std::io::Error) -> StartError {
    move |source| StartError::Io { what, source }
}

fn config(settings: &ControllerSettings) -> Result<openraft::Config, StartError> {
    // How long the leader waits for the response to a heartbeat. A longer timeout is useless: openraft sends the
    // next message only after it, and a leader without a response from its quorum within the election timeout
    // steps down.
    let response_timeout = settings.election_timeout / 2;
    let options = RaftOptions {
        heartbeat: response_timeout,
        // Unused, since openraft's election timer is off.
        election_min: response_timeout + Duration::from_millis(1),
        // This is openraft's leader lease: no voter votes against a leader that it heard from within it.
        election_max: settings.election_timeout,
        snapshot_every: settings.records_between_snapshots,
        keep_entries: settings.entries_kept,
        ..RaftOptions::default()
    };
    let config = raft_config(&options).map_err(|error| StartError::Settings(error.to_string()))?;
    // `raft/elections.rs` starts elections, `raft/heartbeats.rs` sends heartbeats.
    Ok(openraft::Config {
        enable_elect: false,
        enable_heartbeat: false,
        // A former leader may be a clone or have a reverted disk, so it needs a pre-vote like any other candidate.
        enable_leader_restore: Some(false),
        ..config
    })
}

struct AbortOnDrop(JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Passes a fatal failure on unless this controller is stopping: its tasks then end in any order, and each
/// may find another gone. Those errors must not hide the real reason for the stop.
fn while_running(fatal: FatalHook, stopping: watch::Receiver<bool>) -> FatalHook {
    Arc::new(move |why| {
        if *stopping.borrow() {
            tracing::debug!("while this controller stops: {why}");
        } else {
            fatal(why);
        }
    })
}

/// Spawns a task whose panic is fatal: a controller whose writer panicked must not look healthy.
fn spawn_critical(fatal: FatalHook, work: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    tokio::spawn(async move {
        let mut task = AbortOnDrop(tokio::spawn(work));
        if let Err(error) = (&mut task.0).await
            && error.is_panic()
        {
            fatal(format!("a part of the controller panicked: {error}"));
        }
    })
}

/// The longest time that one call to the metadata log's disk may take. A slower disk is fatal: the
/// controller would keep answering heartbeats and store nothing.
const DISK_TIMEOUT: Duration = Duration::from_secs(10);

const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

async fn watch_failure(mut failure: vltava_raft_store::FailureWatch, fatal: FatalHook) {
    let mut hang_detector = HangDetector::new(DISK_TIMEOUT);
    let why = loop {
        match tokio::time::timeout(DISK_CHECK_INTERVAL, failure.wait()).await {
            Ok(why) => break why,
            Err(_) if hang_detector.check(failure.current_disk_call()) == DiskStatus::Hung => {
                break format!("its disk has not answered for {DISK_TIMEOUT:?}");
            }
            Err(_) => {}
        }
    };
    fatal(format!("the metadata log failed: {why}"));
}

async fn track_leadership(
    raft: Raft,
    peers: Peers,
    leader_contact: LeaderContact,
    election_timeout: Duration,
    leader_state: watch::Sender<LeaderState>,
    fatal: FatalHook,
) {
    if let Some(why) = leadership::track(raft, peers, leader_contact, election_timeout, leader_state).await {
        fatal(format!("Raft stopped: {why}"));
    }
}

/// Reports a fatal error if the cluster id in the metadata is not the configured one.
async fn check_cluster(local: Arc<LocalNode>, fatal: FatalHook) {
    let Some(configured) = local.configured_cluster else { return };
    let mut offsets = local.published.offsets();
    loop {
        match local.published.image().cluster_id() {
            Some(found) if found != configured => {
                return fatal(format!(
                    "the metadata directory belongs to cluster {found}, but `cluster.id` is {configured}: restore the \
                     earlier `cluster.id`, or the `cluster.id.text` or CLUSTER_ID from which it is derived, or use an empty directory"
                ));
            }
            Some(_) => return,
            None => {}
        }
        if offsets.changed().await.is_err() {
            return;
        }
    }
}
