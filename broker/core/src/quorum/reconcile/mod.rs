//! Applies committed metadata to this broker: opens, promotes, demotes, closes and deletes partitions, and
//! only then publishes the new image to requests.
//!
//! The only writer of the visible image, the partitions and the configs. Nothing is published before this
//! broker has caught up with the metadata that were committed when it registered.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};
use vltava_metadata::{
    BrokerState as BrokerStatus, ConfigTarget, Delta, Image, LocalChanges, LocalPartition, PartitionImage,
    TopicImage,
};
use vltava_model::configs::{ClusterConfig, TopicConfig};
use vltava_model::{BrokerEpoch, MetadataOffset, NodeId, TopicId, TopicPartition};
use vltava_proto::v1::{MetadataRecord, MetadataSnapshot};

use crate::configs;
use crate::metrics::traffic::TopicTraffic;
use crate::move_queue::{MoveOrigin, QueuedMove};
use crate::options::FatalReason;
use crate::shard::Shards;
use crate::shard::command::{Assign, Command};
use crate::shard::handle::PartitionHandle;
use crate::shard::shared::PartitionShared;
use crate::state::BrokerState;

/// The capacity of the feed's queue; the session ends when it overflows.
pub const FEED_QUEUE: usize = 4096;

/// Queued records are merged into one batch until it has this many.
const BATCH_RECORDS_MAX: usize = 1_000;

/// What the session passes to the reconciler.
pub enum FeedEvent {
    /// A session began. All that was committed by then must be applied before an image is published.
    Registered { high_watermark: MetadataOffset },
    /// The next records.
    Records {
        /// The offset of the first record.
        base: MetadataOffset,
        records: Vec<MetadataRecord>,
    },
    /// A complete image.
    Snapshot(MetadataSnapshot),
}

/// Whether an image has been published yet.
enum ReconcilerPhase {
    /// The image is behind the high watermark at registration.
    CatchingUp {
        /// Unknown before the first registration.
        target: Option<MetadataOffset>,
    },
    /// Each change is applied and published.
    Following,
}

/// Why a change was not applied.
#[derive(Debug, thiserror::Error)]
enum ReconcileError {
    #[error("cannot follow the metadata log: {0}")]
    Metadata(String),

    /// The broker is shutting down.
    #[error("a shard has closed its logs")]
    ShardClosed,
}

pub struct Reconciler {
    state: Arc<BrokerState>,
    shards: Shards,
    image: Image,
    phase: ReconcilerPhase,
    /// The brokers that are drained with `drained.leave.isr`.
    leaving_brokers: BTreeSet<NodeId>,
    moved: mpsc::UnboundedSender<Vec<TopicPartition>>,
}

impl Reconciler {
    /// Starts from an empty image. Replicas whose directory differs from the metadata are sent to `moved`.
    pub fn new(
        state: Arc<BrokerState>,
        shards: Shards,
        moved: mpsc::UnboundedSender<Vec<TopicPartition>>,
    ) -> Self {
        Self {
            state,
            shards,
            image: Image::empty(),
            phase: ReconcilerPhase::CatchingUp { target: None },
            leaving_brokers: BTreeSet::new(),
            moved,
        }
    }

    /// Runs until the feed's sender is dropped. A record that cannot be replayed ends the process: continuing
    /// would act on a state that was never committed.
    pub async fn run(mut self, mut feed: mpsc::Receiver<FeedEvent>) {
        let mut held = None;
        while let Some(event) = next(&mut held, &mut feed).await {
            match self.handle(event).await {
                Ok(()) => {}
                Err(error @ ReconcileError::Metadata(_)) => {
                    return (self.state.options.fatal)(FatalReason::Metadata, error.to_string());
                }

                Err(ReconcileError::ShardClosed) => break,
            }
        }
        // The session goes on while the other shards close, and would take a closed feed for an overflow.
        while feed.recv().await.is_some() {}
    }

    async fn handle(&mut self, event: FeedEvent) -> Result<(), ReconcileError> {
        match event {
            FeedEvent::Registered { high_watermark } => {
                if let ReconcilerPhase::CatchingUp { target } = &mut self.phase {
                    *target = Some(high_watermark);
                }
            }
            FeedEvent::Records { base, records } => {
                // After a new session the first records may overlap what was received before.
                let known = self.image.offset().get().saturating_sub(base.get());
                let Some(fresh) = usize::try_from(known).ok().and_then(|known| records.get(known..)) else {
                    return Ok(());
                };
                let base = MetadataOffset::new(base.get() + known);
                let delta = self.image.apply(base, fresh).map_err(metadata_error)?;
                self.follow(delta).await?;
            }
            FeedEvent::Snapshot(snapshot) => {
                if snapshot.offset <= self.image.offset().get() {
                    return Ok(());
                }
                // With many partitions this takes long enough to delay heartbeats.
                let mut image = self.image.clone();
                let loading = vltava_threads::offload(move || (image.load_snapshot(&snapshot), image)).await;
                let (delta, image) =
                    loading.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
                self.image = image;
                self.follow(delta.map_err(metadata_error)?).await?;
            }
        }
        self.publish_if_caught_up().await
    }

    async fn follow(&mut self, delta: Delta) -> Result<(), ReconcileError> {
        if matches!(self.phase, ReconcilerPhase::Following) {
            let assigned = self.reconcile(&delta).await?;
            self.publish(&delta);
            self.align_directories(assigned);
        }
        Ok(())
    }

    async fn publish_if_caught_up(&mut self) -> Result<(), ReconcileError> {
        let ReconcilerPhase::CatchingUp { target: Some(target) } = self.phase else { return Ok(()) };
        if self.image.offset() < target {
            return Ok(());
        }
        let all = Delta::between(Image::empty(), self.image.clone());
        self.state.directories.choose_copies(&self.image, self.state.node_id);
        // Until every shard has opened its logs, the journal may have the only copy of their records.
        let assigned = self.reconcile(&all).await?;
        self.state.directories.remove_strays(&self.image, self.state.node_id).await;
        self.state.lost_replicas.find(&self.image, self.state.node_id, |of| self.state.directories.of(of));
        self.state.apply_limits(&self.image);
        let state = self.state.clone();
        let image = self.image.clone();
        let finishing = vltava_threads::offload_waiting(move || {
            state.directories.remove_stale_copies(&image, state.node_id);
            // This comes first, or the journals would remove the files that the previous process has added.
            state.directories.limit_journals(state.limits().journal_bytes);
            state.directories.replay_done();
            // The heartbeat that unfences this broker then reports it.
            state.store_evidence(&image);
        });
        finishing.await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
        self.publish(&all);
        self.align_directories(assigned);
        self.phase = ReconcilerPhase::Following;
        tracing::info!(
            metadata_offset = %self.image.offset(),
            partitions = self.state.partitions().len(),
            "caught up with the metadata log"
        );
        Ok(())
    }

    /// Returns the partitions that it has assigned to the shards.
    async fn reconcile(&mut self, delta: &Delta) -> Result<Vec<TopicPartition>, ReconcileError> {
        self.state.directories.set_level(self.image.level());
        let changes = delta.local_changes(self.state.node_id);
        self.remove(&changes).await?;
        let assigns = self.assigns(delta, &changes);
        let held: Vec<TopicPartition> = assigns.iter().map(|assign| assign.partition).collect();
        self.assign(assigns).await?;
        Ok(held)
    }

    /// Starts remembered moves, and has unrecorded directories reported. The image must be published.
    fn align_directories(&self, held: Vec<TopicPartition>) {
        let moves = &self.state.directory_moves;
        for partition in &held {
            // This moves a new replica for which the controller had already chosen another directory.
            if let Some(target) = moves.take_remembered(*partition) {
                moves.request(*partition, QueuedMove::new(target, MoveOrigin::Administrator, 0));
            }
        }
        let unknown: Vec<_> = held.into_iter().filter(|of| self.has_directory_changed(*of)).collect();
        if !unknown.is_empty() {
            // The receiver lives as long as the broker.
            let _ = self.moved.send(unknown);
        }
    }

    fn has_directory_changed(&self, of: TopicPartition) -> bool {
        let recorded =
            self.image.partition(of).and_then(|partition| partition.directory_of(self.state.node_id));
        self.state.directories.of(of).is_some_and(|actual| recorded != Some(actual))
    }

    async fn remove(&mut self, changes: &LocalChanges) -> Result<(), ReconcileError> {
        let deleted = changes.deleted.iter().flat_map(|topic| topic.partitions.iter().copied());
        let closed = changes.closed.iter().map(|closed| closed.partition);
        let mut by_shard: BTreeMap<usize, Vec<TopicPartition>> = BTreeMap::new();
        let mut partitions = (*self.state.partitions()).clone();
        for partition in deleted.chain(closed) {
            partitions.remove(&partition);
            self.state.directory_moves.cancel(partition);
            by_shard.entry(self.shards.index(partition)).or_default().push(partition);
        }
        if by_shard.is_empty() {
            return Ok(());
        }
        self.state.partitions.store(Arc::new(partitions));
        let mut waiting = Vec::new();
        for (shard, partitions) in by_shard {
            let (done, finished) = oneshot::channel();
            self.shards.get(shard).send_waiting(Command::Remove { partitions, done }).await;
            waiting.push(finished);
        }
        wait_all(waiting).await
    }

    /// The assignments for the shards: changed replicas, those whose configs changed, and those led here
    /// whose followers' brokers changed.
    fn assigns(&mut self, delta: &Delta, changes: &LocalChanges) -> Vec<Assign> {
        let mut of: BTreeMap<TopicPartition, Arc<PartitionImage>> = BTreeMap::new();
        for LocalPartition { partition, after, .. } in changes.followers.iter().chain(&changes.leaders) {
            of.insert(*partition, after.clone());
        }
        let me = self.state.node_id;
        for topic in changes.reconfigured.iter().filter_map(|id| self.image.stored_topic(*id)) {
            for (index, partition) in topic.partitions().filter(|(_, partition)| partition.has_replica(me)) {
                of.insert(topic.topic_partition(index), partition.clone());
            }
        }
        if self.is_level_raised() {
            // Each replica is told the level.
            for topic in self.image.stored_topics() {
                for (index, partition) in
                    topic.partitions().filter(|(_, partition)| partition.has_replica(me))
                {
                    of.insert(topic.topic_partition(index), partition.clone());
                }
            }
        }
        let mut changed_brokers: BTreeSet<NodeId> = delta.brokers().keys().copied().collect();
        for target in delta.configs() {
            if let ConfigTarget::Broker(node) = target {
                let has_changed = match self.image.broker_config(*node).is_leaving_isr {
                    true => self.leaving_brokers.insert(*node),
                    false => self.leaving_brokers.remove(node),
                };
                changed_brokers.extend(has_changed.then_some(*node));
            }
        }
        if !changed_brokers.is_empty() {
            for led in self.image.partitions_led_by(me) {
                let Some(partition) = self.image.partition(led) else { continue };
                if changed_brokers.iter().any(|node| partition.has_replica(*node)) {
                    of.insert(led, partition.clone());
                }
            }
        }
        let mut configs: BTreeMap<TopicId, Arc<TopicConfig>> = BTreeMap::new();
        let cluster = configs::cluster(&self.image, &self.state.options);
        of.into_iter()
            .filter_map(|(partition, image)| self.assign_of(partition, image, &mut configs, cluster))
            .collect()
    }

    fn assign_of(
        &self,
        partition: TopicPartition,
        image: Arc<PartitionImage>,
        configs: &mut BTreeMap<TopicId, Arc<TopicConfig>>,
        cluster: ClusterConfig,
    ) -> Option<Assign> {
        let topic = self.image.stored_topic(partition.topic)?;
        let config = configs
            .entry(topic.id)
            .or_insert_with(|| Arc::new(configs::resolve(&self.image, &self.state.options, topic)))
            .clone();
        let intact = image.replicas.iter().filter(|node| !image.is_damaged(**node));
        let eligible = intact.filter_map(|node| self.eligible(*node)).collect();
        let shared = match self.state.partition(partition) {
            Some(handle) => handle.shared().clone(),
            None => {
                let shard = self.shards.of(partition).clone();
                let hook = Box::new(move |partition, reader, cause, what| {
                    // A full queue may drop the report: the next reader finds the same damage.
                    let _ = shard.send(Command::Damaged { partition, reader, cause, what });
                });
                Arc::new(PartitionShared::new(partition, self.traffic_of(topic), hook))
            }
        };
        if shared.is_deleted() != topic.is_deleted() || shared.topic_name() != topic.name {
            shared.set_topic(self.traffic_of(topic), topic.is_deleted());
        }
        let tier = self.image.tiers().progress(partition);
        if config.tiering.is_enabled() {
            shared.tier().set_recorded_start(tier.unwrap_or_default().manifest.log_start);
        }
        shared.tier().set_enabled(config.tiering.is_enabled());
        shared.set_restoring(config.is_restoring);
        let recorded = image.directory_of(self.state.node_id);
        let directories = &self.state.directories;
        if let Some(recorded) = recorded.filter(|_| image.emptied.contains(&self.state.node_id)) {
            directories.place_for_rebuild(partition, recorded);
        }
        let remembered =
            || self.state.directory_moves.remembered(partition).filter(|id| directories.is_working(*id));
        let directory = directories.place(partition, recorded.or_else(remembered));
        let topic_name = topic.name.clone();
        let mirrored = self.image.mirrors().topic(topic.id);
        let truncations =
            mirrored.map(|it| it.truncations.of(partition.partition).to_vec()).unwrap_or_default();
        let racks = self.image.racks_of(&image.replicas);
        // A reassignment waits for its replicas to be in sync.
        let leaving = match image.adding.is_empty() && image.removing.is_empty() {
            true => self.leaving_brokers.iter().copied().filter(|node| image.has_replica(*node)).collect(),
            false => Vec::new(),
        };
        Some(Assign {
            partition,
            is_internal: topic.is_internal,
            topic_name,
            image,
            eligible,
            racks,
            leaving,
            config,
            cluster,
            level: self.image.level(),
            tier,
            truncations,
            shared,
            directory,
        })
    }

    /// A deleted topic has no metrics, and shares none with a new topic of its name.
    fn traffic_of(&self, topic: &TopicImage) -> TopicTraffic {
        match topic.is_deleted() {
            true => TopicTraffic::new(topic.name.clone()),
            false => self.state.topics.of(&topic.name),
        }
    }

    fn eligible(&self, node: NodeId) -> Option<(NodeId, BrokerEpoch)> {
        let broker = self.image.broker(node)?;
        (broker.state == BrokerStatus::Active).then_some((node, broker.broker_epoch))
    }

    async fn assign(&mut self, assigns: Vec<Assign>) -> Result<(), ReconcileError> {
        if assigns.is_empty() {
            return Ok(());
        }
        let mut by_shard: BTreeMap<usize, Vec<Assign>> = BTreeMap::new();
        let mut partitions = (*self.state.partitions()).clone();
        for assign in assigns {
            let partition = assign.partition;
            let shard = self.shards.index(partition);
            partitions.insert(
                partition,
                PartitionHandle::new(assign.shared.clone(), self.shards.get(shard).clone()),
            );
            by_shard.entry(shard).or_default().push(assign);
        }
        let mut waiting = Vec::new();
        for (shard, partitions) in by_shard {
            let (done, finished) = oneshot::channel();
            self.shards.get(shard).send_waiting(Command::Assign { partitions, done }).await;
            waiting.push(finished);
        }
        wait_all(waiting).await?;
        // Followers may subscribe from here on; clients see the partitions with the image.
        self.state.partitions.store(Arc::new(partitions));
        Ok(())
    }

    /// Whether the feature level is higher than in the published image.
    fn is_level_raised(&self) -> bool {
        self.image.level() > self.state.image().level()
    }

    fn publish(&self, delta: &Delta) {
        let image = &self.image;
        let everything = delta.configs().iter().any(|target| !matches!(target, ConfigTarget::Topic(_)));
        let mut resolved = (*self.state.configs.load_full()).clone();
        let mut resolve = |id: TopicId| match image.stored_topic(id) {
            Some(topic) => {
                resolved.insert(id, Arc::new(configs::resolve(image, &self.state.options, topic)));
            }
            None => {
                resolved.remove(&id);
            }
        };
        if everything {
            image.stored_topics().for_each(|topic| resolve(topic.id));
            self.state.apply_limits(image);
        }
        delta.topics().keys().copied().for_each(&mut resolve);
        for target in delta.configs() {
            if let ConfigTarget::Topic(name) = target
                && let Some(topic) = image.topic_named(name)
            {
                resolve(topic.id);
            }
        }
        self.state.configs.store(Arc::new(resolved));
        // First, so that no request sees a new topic under the old ACLs.
        self.state.access().apply_metadata(image.access());
        self.state.image.store(Arc::new(image.clone()));
        self.state.published.send_replace(image.offset());
        // Last, so that admitted clients find everything published.
        self.state.admission.update(image, self.state.node_id, self.state.broker_epoch());
    }
}

/// The next event, merged with contiguous records that are already queued. Each change waits for disks, so a
/// batch waits only once.
async fn next(held: &mut Option<FeedEvent>, feed: &mut mpsc::Receiver<FeedEvent>) -> Option<FeedEvent> {
    let mut event = match held.take() {
        Some(event) => event,
        None => feed.recv().await?,
    };
    if let FeedEvent::Records { base, records } = &mut event {
        while held.is_none() && records.len() < BATCH_RECORDS_MAX {
            match feed.try_recv() {
                Ok(FeedEvent::Records { base: next, records: more })
                    if next.get() == base.get() + records.len() as u64 =>
                {
                    records.extend(more);
                }
                Ok(other) => *held = Some(other),
                Err(_) => break,
            }
        }
    }
    Some(event)
}

/// Waits until the shards have done what they were sent.
async fn wait_all(waiting: Vec<oneshot::Receiver<()>>) -> Result<(), ReconcileError> {
    for finished in waiting {
        finished.await.map_err(|_| ReconcileError::ShardClosed)?;
    }
    Ok(())
}

fn metadata_error(error: impl ToString) -> ReconcileError {
    ReconcileError::Metadata(error.to_string())
}

#[cfg(test)]
mod tests;
