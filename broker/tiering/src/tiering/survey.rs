//! Compares this broker's store with the metadata and with the local logs of all leaders, and records the outcome.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt};
use vltava_broker_core::remote_store::RemoteStore;
use vltava_broker_core::requests::Caller;
use vltava_broker_core::state::BrokerState;
use vltava_metadata::{Image, PartitionImage, RecordedStore, RecordedTier};
use vltava_model::configs::Tiering;
use vltava_model::tier::{ManifestVersion, TierAdoption, TierProgress};
use vltava_model::{
    ClusterId, ErrorCode, MetadataOffset, NodeId, Offset, Refusal, StoreId, TopicId, TopicPartition,
};
use vltava_proto::v1::controller_client::ControllerClient;
use vltava_proto::v1::{LocalTier, RecordStoreRequest, TierChange};
use vltava_remote_log::adoption::{self, AdoptionPlan, RecordLoss, SegmentEvidence};
use vltava_remote_log::history::{ClusterHistory, HistoryMismatch, StoreHistory};
use vltava_remote_log::layout::{self, LogFolder};
use vltava_remote_log::{Manifest, RemoteSegment, Store, StoreError, lost_segments};

use super::error::TieringError;
use super::local_tiers;

const PARTITIONS_AT_ONCE: usize = 16;
const QUERIES_PER_REQUEST: usize = 1_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SurveyDepth {
    Manifests,
    /// Also lists the segments, and compares their sizes with the manifest.
    Segments,
}

pub struct Survey<'a> {
    state: &'a Arc<BrokerState>,
    remote: &'a RemoteStore,
    depth: SurveyDepth,
    /// The metadata from before the store was read.
    pub image: Arc<Image>,
}

pub struct SurveyedPartition {
    pub partition: TopicPartition,
    pub found: ManifestVersion,
    pub difference: Option<TierDifference>,
    /// The last offsets that an earlier adoption has given up, and at which consumers still stop.
    pub gap: Option<Range<Offset>>,
}

pub struct TierDifference {
    pub mismatch: HistoryMismatch,
    pub plan: AdoptionPlan,
}

pub async fn topic_folders(store: &Store, cluster: ClusterId) -> Result<BTreeSet<TopicId>, StoreError> {
    Ok(store.folders(&layout::topics(cluster)).await?.iter().filter_map(|name| name.parse().ok()).collect())
}

pub fn incompleteness(lost: &[RemoteSegment]) -> Option<HistoryMismatch> {
    Some(HistoryMismatch::Incomplete { count: lost.len(), first: lost.first()?.base() })
}

impl<'a> Survey<'a> {
    pub fn new(state: &'a Arc<BrokerState>, remote: &'a RemoteStore, depth: SurveyDepth) -> Self {
        Self { state, remote, depth, image: state.image() }
    }

    /// Compares every partition that uses or has used the store, including those of deleted topics that can be restored.
    pub async fn compare_all(&self) -> Result<Vec<SurveyedPartition>, TieringError> {
        let folders = topic_folders(&self.remote.store, self.state.cluster_id()).await?;
        let has_used_store = |of: &TopicPartition| {
            self.tiering(*of) != Tiering::Off || folders.contains(&of.topic) || self.recorded_number(*of) > 0
        };
        let partitions = self.image.stored_partitions().map(|(of, _)| of).filter(has_used_store).collect();
        self.compare(partitions).await
    }

    /// The partitions must exist in [`Self::image`].
    pub async fn compare(
        &self,
        partitions: Vec<TopicPartition>,
    ) -> Result<Vec<SurveyedPartition>, TieringError> {
        let mut logs = self.local_logs(&partitions).await?;
        let comparisons =
            futures_util::stream::iter(partitions).map(|of| self.compare_one(of, logs.remove(&of)));
        comparisons.buffered(PARTITIONS_AT_ONCE).try_collect().await
    }

    async fn local_logs(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, LocalTier>, Refusal> {
        let mut by_leader: BTreeMap<NodeId, Vec<TopicPartition>> = BTreeMap::new();
        for of in partitions {
            if let Some(leader) = self.partition(*of).leader
                && self.tiering(*of).is_enabled()
            {
                by_leader.entry(leader).or_default().push(*of);
            }
        }
        let mut logs = BTreeMap::new();
        for (leader, led) in by_leader {
            for chunk in led.chunks(QUERIES_PER_REQUEST) {
                let queries = chunk.iter().map(|of| local_tiers::query(*of, None)).collect();
                let response = local_tiers::ask(self.state, leader, queries).await?;
                logs.extend(chunk.iter().copied().zip(response.partitions));
            }
        }
        Ok(logs)
    }

    async fn compare_one(
        &self,
        of: TopicPartition,
        local: Option<LocalTier>,
    ) -> Result<SurveyedPartition, TieringError> {
        let store = &self.remote.store;
        let folder = self.folder(of);
        let mut cluster = self.cluster_history(of, local.as_ref())?;
        let history = StoreHistory::load(store, &folder, cluster.recorded).await?;
        let found = history.newest.version();
        if history.divergence(&cluster).is_some() {
            // The leader may have appended and uploaded records since it was asked.
            cluster = self.cluster_history(of, self.local_logs(&[of]).await?.get(&of))?;
        }
        let mut mismatch = history.verify(&cluster).err();
        if cluster.recorded.is_none() && history.divergence(&cluster).is_some() {
            mismatch = Some(HistoryMismatch::Diverged);
        }
        if mismatch == Some(HistoryMismatch::Diverged) && self.has_advanced(of).await {
            mismatch = None;
        }
        let mut lost = Vec::new();
        if self.depth == SurveyDepth::Segments && self.tiering(of).is_enabled() {
            lost = lost_segments(store, (&folder, &history.newest), Offset::ZERO).await?;
        }
        let Some(mismatch) = mismatch.or(incompleteness(&lost)) else {
            let gap = cluster.local.as_ref().and_then(|local| history.newest.gaps(local.start).last());
            return Ok(SurveyedPartition { partition: of, found, difference: None, gap });
        };
        let has_other_batch = mismatch == HistoryMismatch::Diverged
            && self.has_other_batch(of, &history.newest, &cluster).await?;
        let mut plan =
            adoption::plan(&history.newest, &cluster, SegmentEvidence { lost: &lost, has_other_batch });
        if mismatch == HistoryMismatch::Diverged && !history.newest.is_empty() {
            plan.losses.extend(self.config_losses(of, &history.newest));
        }
        Ok(SurveyedPartition {
            partition: of,
            found,
            difference: Some(TierDifference { mismatch, plan }),
            gap: None,
        })
    }

    /// What this cluster's older view of the topic would do to the store's records.
    fn config_losses(&self, of: TopicPartition, found: &Manifest) -> Vec<RecordLoss> {
        match self.image.topic(of.topic) {
            None => vec![RecordLoss::TopicDeleted],
            Some(_) if !self.tiering(of).is_enabled() => vec![RecordLoss::NotTiered],
            Some(topic) => adoption::retention_losses(found, |name| self.image.own_config(topic, name)),
        }
    }

    fn cluster_history(
        &self,
        of: TopicPartition,
        local: Option<&LocalTier>,
    ) -> Result<ClusterHistory, Refusal> {
        let untiered_below = match self.tiering(of).is_enabled() {
            true => local_tiers::offset(local.map_or(0, |local| local.untiered_below))?,
            false => Offset::MAX,
        };
        Ok(ClusterHistory {
            recorded: self.image.tiers().progress(of),
            leader_epoch: self.partition(of).leader_epoch,
            local: local.map(local_tiers::range_of).transpose()?,
            untiered_below,
        })
    }

    /// A leader that has recorded further manifests during the survey accounts for a store that is ahead.
    async fn has_advanced(&self, of: TopicPartition) -> bool {
        self.state.read_index.catch_up().await;
        self.state.image().tiers().progress(of) != self.image.tiers().progress(of)
    }

    async fn has_other_batch(
        &self,
        of: TopicPartition,
        found: &Manifest,
        cluster: &ClusterHistory,
    ) -> Result<bool, Refusal> {
        let shared = cluster.local.as_ref().and_then(|local| adoption::last_shared_offset(found, local));
        let Some((at, leader)) = shared.zip(self.partition(of).leader) else { return Ok(false) };
        let local = local_tiers::ask(self.state, leader, vec![local_tiers::query(of, Some(at))]).await?;
        let stored = self.remote.reader.checksum_at(&self.folder(of), found, at).await;
        let stored = stored.map_err(|error| Refusal::new(ErrorCode::KafkaStorageError, error.to_string()))?;
        Ok(local.partitions[0].checksum != stored)
    }

    pub fn error_of(&self, surveyed: &SurveyedPartition) -> Option<TieringError> {
        let of = surveyed.partition;
        Some(TieringError::History {
            mismatch: surveyed.difference.as_ref()?.mismatch.clone(),
            partition: format!("{}-{}", self.topic_name(of), of.partition),
            folder: self.remote.store.address(&self.folder(of).manifests()),
        })
    }

    pub fn change(&self, surveyed: &SurveyedPartition, adoption: Option<TierAdoption>) -> TierChange {
        let partition = surveyed.partition;
        let progress = TierProgress { manifest: surveyed.found, adoption };
        let accepted = surveyed.difference.as_ref().filter(|_| adoption.is_some());
        let lost_below = accepted.map_or(Offset::ZERO, |difference| difference.plan.lost_below());
        TierChange {
            tier: Some(RecordedTier { partition, progress, lost_below }.to_record()),
            previous_leader_epoch: self.partition(partition).leader_epoch.get(),
            previous_manifest: self.recorded_number(partition),
        }
    }

    pub fn store_with_id(&self, id: StoreId) -> RecordedStore {
        RecordedStore { id, url: self.remote.store.url().into() }
    }

    /// Has the controller record the store and the changes, and waits until this broker has applied them.
    pub async fn record(
        &self,
        caller: &Caller,
        store: RecordedStore,
        partitions: Vec<TierChange>,
    ) -> Result<(), TieringError> {
        let request = RecordStoreRequest {
            previous_store_id: self
                .image
                .tiers()
                .store()
                .map(|it| it.to_record().store_id)
                .unwrap_or_default(),
            store: Some(store.to_record()),
            partitions,
        };
        let call =
            |channel, request| async move { ControllerClient::new(channel).record_store(request).await };
        let response =
            self.state.controller.forward(caller, &request, call).await.map_err(TieringError::Controller)?;
        self.state.wait_for_metadata(MetadataOffset::new(response.metadata_offset)).await;
        Ok(())
    }

    pub fn partition(&self, of: TopicPartition) -> &PartitionImage {
        self.image.partition(of).expect("surveyed partitions are in the survey's image")
    }

    pub fn topic_name(&self, of: TopicPartition) -> &str {
        &self.image.stored_topic(of.topic).expect("surveyed partitions are in the survey's image").name
    }

    fn recorded_number(&self, of: TopicPartition) -> u64 {
        self.image.tiers().progress(of).map_or(0, |progress| progress.manifest.number)
    }

    fn tiering(&self, of: TopicPartition) -> Tiering {
        self.state.topic_config(of.topic).tiering
    }

    fn folder(&self, of: TopicPartition) -> LogFolder {
        LogFolder::of(self.state.cluster_id(), of)
    }
}
