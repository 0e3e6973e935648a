//! State that the parts of a broker share: its identity, the metadata image, its partitions, and the session
//! with the controller.
//!
//! Only the reconciler writes the image and the partitions; everything else reads snapshots.

pub mod consumed_offsets;
mod disk_latencies;
pub mod schema_cache;
pub mod verified_partitions;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use consumed_offsets::ConsumedOffsets;
use schema_cache::SchemaCache;
use tokio::sync::watch;
use verified_partitions::VerifiedPartitions;
use vltava_access::{Access, Caller};
use vltava_metadata::Image;
use vltava_model::batch::BatchHeader;
use vltava_model::configs::BrokerLimits;
use vltava_model::configs::TopicConfig;
use vltava_model::locking::MutexExt;
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{
    BrokerEpoch, ClusterId, DirectoryId, ErrorCode, IncarnationId, MetadataOffset, NodeId, PartitionIndex,
    Refusal, TopicId, TopicPartition,
};
use vltava_threads::Pauses;
use vltava_transport::{ConnectionLimits, OpenConnections};

use crate::admission::{Admission, AdmissionPhase};
use crate::batch_admission::{BatchAdmission, BatchSequence, TopicKey};
use crate::client_metrics::ClientMetrics;
use crate::clock::Clock;
use crate::controller_client::contact::ControllerContact;
use crate::controller_client::{ControllerChannel, ProducerIds, ReadIndex};
use crate::damage_tracker::DamageTracker;
use crate::directories::{Directories, OpenError};
use crate::halted_replicas::HaltedReplicas;
use crate::links::Links;
use crate::lost_replicas::{LostReplicas, RebuildProgress};
use crate::metrics::BrokerMetrics;
use crate::metrics::topics::TopicMetrics;
use crate::move_queue::MoveQueue;
use crate::options::BrokerOptions;
use crate::peer_disks::PeerDisks;
use crate::peers::Peers;
use crate::produce_window::ProduceWindow;
use crate::registration::Registration;
use crate::remote_store::RemoteStore;
use crate::replication::follower::Followers;
use crate::request_memory::BrokerMemory;
use crate::shard::handle::PartitionHandle;
use crate::shard_calls::ShardCalls;
use crate::slow_writes::SlowWrites;

/// All partitions that this broker holds.
pub type Partitions = imbl::OrdMap<TopicPartition, PartitionHandle>;

/// Resolved configs of all topics.
pub type Configs = imbl::OrdMap<TopicId, Arc<TopicConfig>>;

vltava_model::send_and_sync! {
    pub struct BrokerState {
        pub node_id: NodeId,
        pub registration: Arc<Registration>,
        pub options: BrokerOptions,
        /// The broker epoch of the last clean shutdown, if all directories were closed cleanly.
        pub clean_epoch: Option<BrokerEpoch>,
        pub controller: Arc<ControllerChannel>,
        pub controller_contact: ControllerContact,
        /// The replication streams on which this broker follows.
        pub followers: Followers,
        /// Waits for the newest metadata.
        pub read_index: ReadIndex,
        /// The connection slots of all listeners.
        pub connection_limits: ConnectionLimits,
        pub open_connections: OpenConnections,
        pub admission: Admission,
        pub memory: BrokerMemory,
        pub produce_window: ProduceWindow,
        pub slow_writes: Arc<SlowWrites>,
        /// The router for calls to other brokers.
        pub peers: Peers,
        pub links: Arc<Links>,
        pub peer_disks: PeerDisks,
        pub pauses: Pauses,
        /// Partitions led here that are known to be part of a transaction.
        pub verified_partitions: VerifiedPartitions,
        pub batch_admission: Mutex<BatchAdmission>,
        /// Offsets that retention waits for, as of its last run.
        pub consumed: ArcSwap<ConsumedOffsets>,
        pub schemas: SchemaCache,
        /// Producer ids to assign.
        pub producer_ids: Arc<ProducerIds>,
        pub metrics: BrokerMetrics,
        pub client_metrics: ClientMetrics,
        /// Client traffic by topic.
        pub topics: TopicMetrics,
        pub damages: DamageTracker,
        pub halted: HaltedReplicas,
        pub lost_replicas: LostReplicas,
        /// The shards' disk calls in progress.
        pub shard_calls: ShardCalls,
        /// The time for retention and timestamps.
        pub clock: Clock,
        pub directories: Arc<Directories>,
        pub directory_moves: MoveQueue,
        /// For tiered topics, if the config file names one.
        pub remote: Option<Arc<RemoteStore>>,
        /// Set when a shutdown begins to close connections, which is then not their clients' fault.
        pub is_stopping: AtomicBool,
        pub received: AtomicU64,
        pub active: watch::Sender<bool>,
        pub image: Arc<ArcSwap<Image>>,
        pub published: watch::Sender<MetadataOffset>,
        pub partitions: ArcSwap<Partitions>,
        pub configs: ArcSwap<Configs>,
        /// The resource limits, which operators can change at run time.
        pub limits: watch::Sender<BrokerLimits>,
    }
}

impl BrokerState {
    /// The state of a broker that has not received any metadata yet.
    pub fn new(options: BrokerOptions, directories: Arc<Directories>) -> Result<Self, OpenError> {
        let known_cluster = directories.cluster()?.or(options.cluster_id);
        let incarnation = IncarnationId::new(rand::random());
        let registration = Arc::new(Registration::new(options.node_id, incarnation, known_cluster));
        let image = Arc::new(ArcSwap::from_pointee(Image::empty()));
        let published = watch::Sender::new(MetadataOffset::ZERO);
        let links = Arc::new(Links::default());
        let controller = Arc::new(ControllerChannel::default());
        let window = options.replica_window_bytes;
        let pauses = Pauses::default();
        let connection_limits = ConnectionLimits::new(options.connections_max);
        let remote =
            options.tiering.clone().map(|tiering| RemoteStore::new(tiering, &options, directories.clone()));
        let state = Self {
            remote: remote.map(Arc::new),
            node_id: options.node_id,
            clean_epoch: directories.clean_shutdown_epoch(),
            read_index: ReadIndex::new(controller.clone(), published.subscribe()),
            producer_ids: Arc::new(ProducerIds::new(controller.clone(), registration.clone())),
            controller,
            controller_contact: ControllerContact::new(options.controllers.clone()),
            connection_limits,
            open_connections: OpenConnections::default(),
            admission: Admission::default(),
            memory: BrokerMemory::new(options.queued_max_bytes, &pauses),
            produce_window: ProduceWindow::default(),
            slow_writes: SlowWrites::new(std::time::Instant::now()),
            followers: Followers::new(
                links.clone(),
                registration.clone(),
                image.clone(),
                options.dialer.clone(),
                window,
            ),
            registration,
            peers: Peers::new(options.node_id, options.dialer.clone(), image.clone(), links.clone()),
            links,
            peer_disks: PeerDisks::default(),
            pauses,
            verified_partitions: VerifiedPartitions::default(),
            batch_admission: Mutex::default(),
            consumed: ArcSwap::default(),
            schemas: SchemaCache::default(),
            metrics: BrokerMetrics::default(),
            client_metrics: ClientMetrics::default(),
            topics: TopicMetrics::new(options.topic_metrics_max),
            damages: DamageTracker::default(),
            halted: HaltedReplicas::default(),
            lost_replicas: LostReplicas::default(),
            shard_calls: Default::default(),
            clock: Clock::default(),
            directories,
            directory_moves: MoveQueue::default(),
            is_stopping: AtomicBool::new(false),
            received: AtomicU64::new(0),
            active: watch::Sender::new(false),
            image,
            published,
            partitions: ArcSwap::default(),
            configs: ArcSwap::default(),
            limits: watch::Sender::default(),
            options,
        };
        state.apply_limits(&Image::empty());
        // Only the config file limits gRPC, because a mistaken dynamic value can only be undone through it.
        state.connection_limits.set_address_max(state.limits().connections_per_address as usize);
        Ok(state)
    }

    /// Keeps a producer's later batches from overtaking one that its shard did not append.
    pub fn record_refused_batch(&self, partition: TopicPartition, batch: &BatchHeader, code: ErrorCode) {
        if let Some(batch) = BatchSequence::of(batch) {
            self.record_refusal(TopicKey::Id(partition.topic), partition.partition, batch, code);
        }
    }

    /// The same for a batch whose topic may not exist.
    pub fn record_refusal(
        &self,
        topic: TopicKey,
        partition: PartitionIndex,
        batch: BatchSequence,
        code: ErrorCode,
    ) {
        let latest_connection = Caller::latest_connection();
        let now = std::time::Instant::now();
        self.batch_admission.locked().record_refusal(topic, partition, batch, code, latest_connection, now);
    }

    pub fn limits(&self) -> BrokerLimits {
        *self.limits.borrow()
    }

    /// Applies the resource limits that `image` and the config file set.
    pub fn apply_limits(&self, image: &Image) {
        let limits = crate::configs::limits(image, &self.options);
        self.connection_limits.set_subset_max(limits.connections as usize);
        self.connection_limits.set_subset_address_max(limits.connections_per_address as usize);
        self.limits.send_if_modified(|known| std::mem::replace(known, limits) != limits);
    }

    /// The cluster. Known since the first registration, before which no request is served.
    pub fn cluster_id(&self) -> ClusterId {
        self.registration.cluster().unwrap_or_default()
    }

    /// The cluster's id as Kafka clients see it.
    pub fn cluster_id_text(&self) -> String {
        self.options.cluster_id_text.clone().unwrap_or_else(|| self.cluster_id().to_string())
    }

    /// The cluster, if this broker has ever belonged to one.
    pub fn known_cluster_id(&self) -> Option<ClusterId> {
        self.registration.cluster()
    }

    pub fn broker_epoch(&self) -> BrokerEpoch {
        self.registration.epoch()
    }

    /// Records a registration and makes the cluster id durable in every directory. Fails if the controller
    /// belongs to another cluster, or the id cannot be written.
    pub async fn registered(&self, cluster: ClusterId, epoch: BrokerEpoch) -> Result<(), String> {
        let known = self.registration.join(cluster);
        if known != cluster {
            return Err(format!(
                "the log directories belong to cluster {known}, the controller to cluster {cluster}: check \
                 controller.quorum.voters and log.dirs"
            ));
        }
        self.directories.bind_async(cluster).await?;
        if epoch != self.registration.epoch() {
            // A new registration begins fenced.
            self.set_active(false);
        }
        self.registration.set_epoch(epoch);
        Ok(())
    }

    /// Has the log directories store the broker epoch and the position of `image`, if it has the feature level. Blocks.
    pub fn store_evidence(&self, image: &Image) {
        if let Some(position) = image.position() {
            self.directories.store_evidence(self.broker_epoch(), position);
        }
    }

    /// ACLs and quotas, according to the published image.
    pub fn access(&self) -> &Arc<Access> {
        &self.options.listener_access.access
    }

    /// The metadata that requests see.
    pub fn image(&self) -> Arc<Image> {
        self.image.load_full()
    }

    /// Checks that this broker has caught up with the metadata, is unfenced and serves clients. The error
    /// says why not.
    pub fn check_ready(&self) -> Result<(), String> {
        if let Some(why) = self.controller.refusal() {
            return Err(why.to_string());
        }
        let why = match self.admission.phase() {
            _ if *self.published.borrow() == MetadataOffset::ZERO => {
                "not caught up with the metadata log yet"
            }
            AdmissionPhase::Isolated => "cut off from the cluster, with no session with an active controller",
            _ if self.controller.node().is_none() => "no session with an active controller",
            _ if !self.is_active() => "fenced by the controller",
            AdmissionPhase::Starting => "waiting for the metadata that unfence it",
            AdmissionPhase::Left => "not a part of the cluster any more",
            AdmissionPhase::Serving => return Ok(()),
        };
        Err(why.to_owned())
    }

    /// Checks that the replicas that this broker lacked at its start are in sync, as far as they have leaders.
    pub fn check_rebuilt(&self) -> Result<(), String> {
        let node = self.node_id;
        match self
            .lost_replicas
            .progress(&self.image(), node)
            .filter(|_| !seeded(SeededBug::ReadyWithoutReplicas))
        {
            None => Ok(()),
            Some(RebuildProgress { remaining, total }) => Err(format!(
                "copying {remaining} of the {total} replicas that it has lost: see `vltava healing status`. If that cannot \
                 finish, run `vltava brokers waive-rebuild {node}`"
            )),
        }
    }

    /// Fails with `BROKER_NOT_AVAILABLE` unless this broker serves clients, so that the client tries another
    /// broker. Persistent rejections are logged.
    pub fn admit_client(&self) -> Result<(), Refusal> {
        if self.admission.phase() == AdmissionPhase::Serving {
            return Ok(());
        }
        let why = self.check_ready().err().unwrap_or_else(|| "it is just starting".to_owned());
        if let Some(lasted) = self.admission.record_rejection(&why) {
            tracing::warn!("clients have been turned away for {} s: {why}", lasted.as_secs());
        }
        let message = format!("node {} serves no clients now: {why}; ask another broker", self.node_id);
        Err(Refusal::new(ErrorCode::BrokerNotAvailable, message))
    }

    /// Fails with `BROKER_NOT_AVAILABLE` on an empty image, from which nothing may be concluded.
    pub fn check_metadata(&self, image: &Image) -> Result<(), Refusal> {
        match image.offset() {
            MetadataOffset::ZERO => {
                Err(self.stale_metadata("it has not received the cluster's metadata yet"))
            }
            _ => Ok(()),
        }
    }

    /// [`Self::check_metadata`] for the current image.
    pub fn require_metadata(&self) -> Result<(), Refusal> {
        self.check_metadata(&self.image())
    }

    fn stale_metadata(&self, why: &str) -> Refusal {
        let refusal = self.controller.refusal();
        let why = refusal.as_deref().map_or(why, String::as_str);
        let message = format!("node {} has no current metadata: {why}; ask another broker", self.node_id);
        Refusal::new(ErrorCode::BrokerNotAvailable, message)
    }

    /// Checks that `image` is current, so that what it lacks does not exist: this broker has a session with
    /// the active controller, and the image has everything that was committed when that session began. Fails
    /// with `BROKER_NOT_AVAILABLE`.
    pub fn check_current(&self, image: &Image) -> Result<(), Refusal> {
        self.check_metadata(image)?;
        match self.controller.committed() {
            None => Err(self.stale_metadata("it has no session with an active controller")),
            Some(committed) if image.offset() < committed => {
                Err(self.stale_metadata("it is catching up with the metadata log"))
            }
            Some(_) => Ok(()),
        }
    }

    /// The error for a topic or partition that `image` lacks. Without current metadata it is
    /// `LEADER_NOT_AVAILABLE`: clients then refresh their metadata, and know that nothing was written.
    pub fn not_found_error(&self, image: &Image, code: ErrorCode, message: String) -> Refusal {
        match self.check_current(image) {
            Ok(()) => Refusal::new(code, message),
            Err(stale_metadata) => Refusal { code: ErrorCode::LeaderNotAvailable, ..stale_metadata },
        }
    }

    /// How many metadata records were received.
    pub fn received_offset(&self) -> MetadataOffset {
        MetadataOffset::new(self.received.load(Ordering::Acquire))
    }

    pub fn set_received_offset(&self, offset: MetadataOffset) {
        self.received.store(offset.get(), Ordering::Release);
    }

    /// Watches the offset of the published image.
    pub fn metadata_published(&self) -> watch::Receiver<MetadataOffset> {
        self.published.subscribe()
    }

    /// Waits until requests see at least `offset` records.
    pub async fn wait_for_metadata(&self, offset: MetadataOffset) {
        // The sender lives as long as this state, so waiting can't fail.
        let _ = self.published.subscribe().wait_for(|published| *published >= offset).await;
    }

    /// Whether the controller lets this broker lead and follow.
    pub fn is_active(&self) -> bool {
        *self.active.borrow()
    }

    pub fn set_active(&self, active: bool) {
        self.active.send_if_modified(|now| std::mem::replace(now, active) != active);
    }

    /// Watches whether the controller lets this broker lead and follow.
    pub fn activity(&self) -> watch::Receiver<bool> {
        self.active.subscribe()
    }

    /// A partition held here.
    pub fn partition(&self, partition: TopicPartition) -> Option<PartitionHandle> {
        self.partitions.load().get(&partition).cloned()
    }

    /// All partitions held here.
    pub fn partitions(&self) -> Arc<Partitions> {
        self.partitions.load_full()
    }

    /// A topic's config; the defaults for a topic that was just deleted.
    pub fn topic_config(&self, topic: TopicId) -> Arc<TopicConfig> {
        self.configs.load().get(&topic).cloned().unwrap_or_default()
    }

    pub fn working_directories(&self) -> Vec<DirectoryId> {
        self.directories.working()
    }

    pub fn failed_directories(&self) -> Vec<DirectoryId> {
        self.directories.failed()
    }
}
