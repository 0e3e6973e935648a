//! The task of a leader: the only writer of its partition's manifest. After any failed change it reads the manifest again,
//! since the change may have been made.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use vltava_commitlog::log::SegmentSummary;
use vltava_model::Offset;
use vltava_model::configs::{CopyConfig, Tiering, TopicConfig};
use vltava_remote_log::policy::{Retention, UploadPolicy};
use vltava_remote_log::{Manifest, ManifestWriter, UploadedSegment};

use super::replica::{Backoff, TieredReplica, TieringError};
use super::upload::{self, UploadResult};
use crate::tier_state::{LedTier, RemoteDeletion};

const DELETIONS_QUEUED_MAX: usize = 64;
/// A search lists all objects of the partition. The first one is not made at once, since many leaders begin together.
const FIRST_ORPHAN_SEARCH: Duration = Duration::from_secs(3_600);
const ORPHAN_SEARCH_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
/// How long the status waits for the manifest.
const SLOW_LOAD: Duration = Duration::from_secs(3);

struct TierLeader {
    replica: TieredReplica,
    upload: Option<oneshot::Receiver<UploadResult>>,
    /// An object that no manifest is known to list yet.
    uploaded: Option<UploadedSegment>,
    upload_backoff: Backoff,
    next_upload_at: Instant,
    manifest_backoff: Backoff,
    /// When the last upload from the active segment began, and where it ended: the next one waits anew.
    caught_up: Option<(i64, Offset)>,
    next_orphan_search: Instant,
}

pub async fn run(replica: TieredReplica) {
    let mut leader = TierLeader {
        replica,
        upload: None,
        uploaded: None,
        upload_backoff: Backoff::default(),
        next_upload_at: Instant::now(),
        manifest_backoff: Backoff::default(),
        caught_up: None,
        next_orphan_search: Instant::now() + FIRST_ORPHAN_SEARCH.mul_f64(1.0 + rand::random::<f64>()),
    };
    loop {
        let Err(error) = leader.serve().await;
        leader.replica.tier().suspend();
        leader.replica.hold(&error);
        leader.measure_unsaved().await;
        tokio::time::sleep_until(leader.manifest_backoff.next_attempt()).await;
    }
}

/// Deletes what the store has of a partition whose topic no longer uses it.
pub async fn clear(replica: TieredReplica) {
    let mut backoff = Backoff::default();
    let remote = &replica.remote;
    let attempt = || async {
        let found = Manifest::load(&remote.store, &replica.folder).await?;
        if !found.is_empty() {
            let writer = take_over(&replica, found).await?;
            writer.clear(replica.handle.shared().local_log_start()).await?;
        }
        Ok::<_, TieringError>(())
    };
    while let Err(error) = remote.manifests.run(attempt()).await {
        replica.hold(&error);
        tokio::time::sleep_until(backoff.next_attempt()).await;
    }
    replica.resume();
}

async fn take_over(replica: &TieredReplica, found: Manifest) -> Result<ManifestWriter, TieringError> {
    let local = replica.local_log().await?;
    if found.leader_epoch() <= replica.epoch {
        // Reads go on even if nothing can be written.
        let mut readable = found.clone();
        readable.fit(&local);
        publish(replica, Arc::new(readable), None);
    }
    replica.remote.check_conditions(replica.state.cluster_id()).await?;
    let place = (replica.remote.store.clone(), replica.folder.clone());
    Ok(ManifestWriter::take_over(
        place,
        found,
        (replica.epoch, &local),
        replica.topic_info().unwrap_or_default(),
    )
    .await?)
}

fn publish(
    replica: &TieredReplica,
    manifest: Arc<Manifest>,
    deletions: Option<mpsc::Sender<RemoteDeletion>>,
) {
    replica.tier().set_led(LedTier {
        epoch: replica.epoch,
        folder: replica.folder.clone(),
        manifest,
        deletions,
    });
}

fn upload_policy(config: &TopicConfig, copy: CopyConfig) -> UploadPolicy {
    UploadPolicy {
        lag_ms: copy.lag_ms.unwrap_or(u64::MAX),
        lag_bytes: copy.lag_bytes.unwrap_or(u64::MAX),
        active_ms: config.segment_ms.min(copy.local_retention_ms.unwrap_or(u64::MAX)),
    }
}

impl TierLeader {
    async fn serve(&mut self) -> Result<Infallible, TieringError> {
        let replica = self.replica.clone();
        let jobs = &replica.remote.manifests;
        replica.reader()?;
        let load = async {
            take_over(&replica, Manifest::load(&replica.remote.store, &replica.folder).await?).await
        };
        let mut load = pin!(jobs.run(load));
        let mut writer = loop {
            match tokio::time::timeout(SLOW_LOAD, &mut load).await {
                Ok(loaded) => break loaded?,
                Err(_) => self.measure_unsaved().await,
            }
        };
        let (sender, mut deletions) = mpsc::channel::<RemoteDeletion>(DELETIONS_QUEUED_MAX);
        let publish =
            |writer: &ManifestWriter| publish(&replica, writer.manifest().clone(), Some(sender.clone()));
        publish(&writer);
        loop {
            writer = self.append_uploaded(writer).await?;
            publish(&writer);
            let unsaved = self.unsaved(writer.manifest().end()).await?;
            writer = self.maintain(writer, &unsaved).await?;
            publish(&writer);
            self.begin_upload(&unsaved);
            self.manifest_backoff = Backoff::default();
            if !self.upload_backoff.has_failed() {
                replica.resume();
            }
            let finished = async { self.upload.as_mut()?.await.ok() };
            tokio::select! {
                biased;
                Some(result) = finished => self.end_upload(result),
                Some(RemoteDeletion { before, reply }) = deletions.recv() => {
                    writer = jobs.run(writer.delete_below(before)).await?;
                    publish(&writer);
                    // The request may have timed out.
                    let _ = reply.send(());
                }
                () = tokio::time::sleep(replica.remote.config.task_interval) => {}
            }
        }
    }

    async fn append_uploaded(&mut self, mut writer: ManifestWriter) -> Result<ManifestWriter, TieringError> {
        // The manifest may have been read again since the upload began.
        let next = writer.manifest().end().max(self.replica.handle.shared().local_log_start());
        if let Some(uploaded) =
            self.uploaded.as_ref().filter(|it| it.segment.base() <= next && self.is_copying())
        {
            writer = self.replica.remote.manifests.run(writer.append(uploaded, rand::random())).await?;
        }
        self.uploaded = None;
        Ok(writer)
    }

    fn is_copying(&self) -> bool {
        matches!(self.replica.config().tiering, Tiering::Copying(_))
    }

    /// The local segments from an offset on; none if they have no records.
    async fn unsaved(&self, from: Offset) -> Result<Vec<SegmentSummary>, TieringError> {
        let shared = self.replica.handle.shared();
        let unsaved = match from.max(shared.local_log_start()) < shared.log_end() {
            true => self.replica.read(move |reader| reader.segments_from(from)).await?,
            false => Vec::new(),
        };
        self.replica.tier().update_status(|status| {
            status.unsaved_bytes = unsaved.iter().map(|it| it.bytes).sum();
            status.unsaved_since_ms = unsaved.first().map(|first| self.since_ms(first));
        });
        Ok(unsaved)
    }

    /// For the status while the store fails or hangs: what no known manifest lists counts as not copied.
    async fn measure_unsaved(&self) {
        let saved_end =
            self.replica.handle.shared().led_tier().map_or(Offset::ZERO, |led| led.manifest.end());
        if let Err(error) = self.unsaved(saved_end).await {
            tracing::debug!(%error, "what is not in the store can't be measured");
        }
    }

    /// Since when it has waited for its upload.
    fn since_ms(&self, unsaved: &SegmentSummary) -> i64 {
        let caught_up_ms = self.caught_up.filter(|(_, end)| *end <= unsaved.base).map(|(at_ms, _)| at_ms);
        unsaved.created_ms.max(caught_up_ms.unwrap_or(i64::MIN))
    }

    /// Applies retention, and what else is due now and then.
    async fn maintain(
        &mut self,
        mut writer: ManifestWriter,
        unsaved: &[SegmentSummary],
    ) -> Result<ManifestWriter, TieringError> {
        let TieredReplica { state, remote, handle, .. } = &self.replica;
        // A former leader must not act on configs that it no longer follows.
        self.replica.reader()?;
        let (config, now_ms) = (self.replica.config(), state.clock.certain_ms().ok());
        let groups = &config.retention_until_consumed;
        let consumed = state
            .consumed
            .load()
            .get(&handle.partition())
            .map(|it| it.deletable_below(groups, std::time::Instant::now()));
        let retention = Retention {
            now_ms: state.clock.now_ms(),
            appended_before_ms: now_ms
                .zip(config.retention_ms)
                .map(|(now_ms, ms)| now_ms.saturating_sub_unsigned(ms)),
            bytes: config.retention_bytes,
            unread_from: if groups.is_empty() { Offset::MAX } else { consumed.unwrap_or_default() },
            unread_bytes_max: config.retention_until_consumed_max_bytes,
        };
        let log_start = retention.log_start(writer.manifest(), unsaved.iter().map(|it| it.bytes).sum());
        // The defaults stand in for the config of a topic that was just deleted, and may be restored.
        if log_start > writer.manifest().log_start() && config.tiering.is_enabled() && config.cleanup.delete {
            writer = remote.manifests.run(writer.delete_below(log_start)).await?;
            tracing::info!(partition = handle.shared().name(), %log_start, "retention deleted segments in the remote store");
            if log_start > retention.unread_from {
                tracing::warn!(
                    partition = handle.shared().name(), consumed = %retention.unread_from, %log_start,
                    "retention.until.consumed.max.bytes is reached: records were deleted that a group has not read"
                );
            }
        }
        if let Some(topic) = self.replica.topic_info().filter(|topic| topic != writer.manifest().topic()) {
            writer = remote.manifests.run(writer.describe(topic)).await?;
        }
        if let Some(now_ms) =
            now_ms.filter(|_| self.next_orphan_search <= Instant::now() && self.upload.is_none())
        {
            self.next_orphan_search = Instant::now() + ORPHAN_SEARCH_INTERVAL;
            writer = remote.manifests.run(writer.delete_orphans(now_ms)).await?;
        }
        Ok(writer)
    }

    fn begin_upload(&mut self, unsaved: &[SegmentSummary]) {
        let config = self.replica.config();
        let (Tiering::Copying(copy), Some(first)) = (config.tiering, unsaved.first()) else {
            (self.upload, self.upload_backoff) = (None, Backoff::default());
            return;
        };
        // A time in a manifest is never corrected.
        let Some(appended_ms) = first.last_append_ms else { return };
        let (shared, now_ms) = (self.replica.handle.shared(), self.replica.state.clock.now_ms());
        let end =
            upload_policy(&config, copy).next(unsaved, shared.last_stable(), self.since_ms(first), now_ms);
        if let Some(end) = end.filter(|_| self.upload.is_none() && self.next_upload_at <= Instant::now()) {
            if unsaved.len() == 1 {
                self.caught_up = Some((now_ms, end));
            }
            self.upload = Some(upload::spawn(self.replica.clone(), first.base..end, appended_ms));
        }
    }

    fn end_upload(&mut self, result: UploadResult) {
        self.upload = None;
        match result {
            Ok(uploaded) => (self.uploaded, self.upload_backoff) = (Some(uploaded), Backoff::default()),
            Err(error) => {
                self.replica.hold(&error);
                self.next_upload_at = self.upload_backoff.next_attempt();
            }
        }
    }
}
