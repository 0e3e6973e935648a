//! The task of a leader: the only writer of its partition's manifest. After any failed change it reads the manifest again,
//! since the change may have been made.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use vltava_broker_core::tier_state::RemoteDeletion;
use vltava_commitlog::log::SegmentSummary;
use vltava_model::Offset;
use vltava_model::configs::Tiering;
use vltava_remote_log::{ManifestError, ManifestWriter, StoreError, UploadedSegment};

use super::decide::{self, ClusterTime};
use super::replica::{Backoff, TieredReplica, TieringError};
use super::upload::{self, UploadResult};
use super::{repair, takeover};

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
    deletions: Option<mpsc::Sender<RemoteDeletion>>,
    /// When the store was last asked whether it still has this leader's manifest.
    checked_at: Instant,
    mismatches_seen: u64,
}

pub async fn run(replica: TieredReplica) {
    let mut verdicts = replica.remote.identity.subscribe();
    let mut leader = TierLeader {
        mismatches_seen: replica.remote.mismatches.load(Ordering::Relaxed),
        checked_at: Instant::now(),
        deletions: None,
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
        // A new verdict on the store ends the backoff early.
        let _ = tokio::time::timeout_at(leader.manifest_backoff.next_attempt(), verdicts.changed()).await;
    }
}

/// Deletes what the store has of a partition whose topic no longer uses it.
pub async fn clear(replica: TieredReplica) {
    let mut backoff = Backoff::default();
    let remote = &replica.remote;
    let attempt = || async {
        let found = takeover::load(&replica).await?;
        if !found.manifest.is_empty() {
            let writer = takeover::take_over(&replica, found).await?;
            let writer =
                remote.manifests.run(writer.clear(replica.handle.shared().local_log_start())).await?;
            takeover::record(&replica, writer.manifest()).await?;
        }
        Ok::<_, TieringError>(())
    };
    while let Err(error) = attempt().await {
        replica.hold(&error);
        tokio::time::sleep_until(backoff.next_attempt()).await;
    }
    replica.resume();
}

impl TierLeader {
    async fn serve(&mut self) -> Result<Infallible, TieringError> {
        let replica = self.replica.clone();
        let shared = replica.handle.shared();
        replica.reader()?;
        let mut verdicts = replica.remote.identity.subscribe();
        let mut load = pin!(async {
            let writer = takeover::take_over(&replica, takeover::load(&replica).await?).await?;
            // Local retention must not remove the last copy of a segment that the store has lost.
            if !repair::find_lost(&replica, writer.manifest()).await?.is_empty() {
                replica.repair_wanted.notify_one();
            }
            Ok::<_, TieringError>(writer)
        });
        let mut writer = loop {
            match tokio::time::timeout(SLOW_LOAD, &mut load).await {
                Ok(loaded) => break loaded?,
                Err(_) => {
                    replica.tier().update_status(|status| status.is_load_slow = true);
                    self.measure_unsaved().await;
                }
            }
        };
        let (sender, mut deletions) = mpsc::channel::<RemoteDeletion>(DELETIONS_QUEUED_MAX);
        self.deletions = Some(sender);
        loop {
            let appended = shared.changed();
            self.publish(&writer).await?;
            writer = self.append_uploaded(writer).await?;
            let unsaved = self.unsaved(writer.manifest().end()).await?;
            writer = self.maintain(writer, &unsaved).await?;
            self.begin_upload(&writer, &unsaved).await?;
            self.manifest_backoff = Backoff::default();
            if !self.upload_backoff.has_failed() {
                replica.resume();
            }
            // A restore waits for its uploads, so they must not wait for the next interval.
            let is_awaited = shared.is_restoring() && self.upload.is_none();
            let finished = async { self.upload.as_mut()?.await.ok() };
            tokio::select! {
                biased;
                Some(result) = finished => self.end_upload(result),
                Some(RemoteDeletion { before, reply }) = deletions.recv() => {
                    writer = self.change(writer.delete_below(before)).await?;
                    // The request may have timed out.
                    let _ = reply.send(());
                }
                Ok(()) = verdicts.changed() => {}
                () = appended, if is_awaited => {}
                () = tokio::time::sleep(replica.remote.config.task_interval) => {}
            }
        }
    }

    /// Every change of the manifest goes through here, so that it is recorded before the next one begins.
    async fn change(
        &self,
        change: impl Future<Output = Result<ManifestWriter, ManifestError>>,
    ) -> Result<ManifestWriter, TieringError> {
        let writer = self.replica.remote.manifests.run(change).await?;
        self.publish(&writer).await?;
        Ok(writer)
    }

    /// Readers see a manifest at once, but local retention may rely on it only after the controller has recorded it.
    async fn publish(&self, writer: &ManifestWriter) -> Result<(), TieringError> {
        let manifest = writer.manifest();
        takeover::publish(&self.replica, manifest.clone(), self.deletions.clone());
        takeover::record(&self.replica, manifest).await?;
        self.replica.tier().set_saved(self.replica.epoch, manifest.log_start()..manifest.end());
        Ok(())
    }

    /// Fails if the store no longer has this leader's manifest. A store that does not respond is no evidence of that.
    async fn check_current(&mut self, writer: &ManifestWriter) -> Result<Option<StoreError>, TieringError> {
        let remote = &self.replica.remote;
        self.checked_at = Instant::now();
        self.mismatches_seen = remote.mismatches.load(Ordering::Relaxed);
        match remote.manifests.run(writer.check_current()).await {
            Ok(()) => Ok(None),
            Err(ManifestError::Store(outage)) => Ok(Some(outage)),
            Err(error) => Err(error.into()),
        }
    }

    /// An idle partition writes no manifest that would reveal a replaced store.
    fn is_check_due(&self) -> bool {
        let remote = &self.replica.remote;
        self.checked_at.elapsed() >= remote.config.check_interval
            || self.mismatches_seen != remote.mismatches.load(Ordering::Relaxed)
            || self.replica.tier().status().read_error.is_some_and(|(at, _)| at > self.checked_at)
    }

    async fn append_uploaded(&mut self, writer: ManifestWriter) -> Result<ManifestWriter, TieringError> {
        // The manifest may have been read again since the upload began.
        let next = writer.manifest().end().max(self.replica.handle.shared().local_log_start());
        let Some(uploaded) = self.uploaded.take().filter(|it| it.segment.base() <= next && self.is_copying())
        else {
            return Ok(writer);
        };
        let result = self.change(writer.append(&uploaded, rand::random())).await;
        match &result {
            Ok(_) => self.upload_backoff = Backoff::default(),
            // A store that accepts objects and then loses them must not get the same segment in a tight loop.
            Err(TieringError::Manifest(ManifestError::UploadLost(_))) => {
                self.next_upload_at = self.upload_backoff.next_attempt();
            }
            Err(_) => self.uploaded = Some(uploaded),
        }
        result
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

    /// Since when a local segment has waited for its upload.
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
        if self.is_check_due()
            && let Some(error) = self.check_current(&writer).await?
        {
            tracing::warn!(
                partition = self.replica.handle.shared().name(), %error,
                "the manifest in the remote store can't be checked: retrying later. If this persists, run \
                 `vltava store check`"
            );
        }
        let TieredReplica { state, remote, handle, .. } = &self.replica;
        // A former leader must not act on configs that it no longer follows.
        self.replica.reader()?;
        let (config, now_ms) = (self.replica.config(), state.clock.certain_ms().ok());
        let consumed = state
            .consumed
            .load()
            .get(&handle.partition())
            .map(|it| it.deletable_below(&config.retention_until_consumed, std::time::Instant::now()));
        let time = ClusterTime { now_ms: state.clock.now_ms(), certain_ms: now_ms };
        let unsaved_bytes = unsaved.iter().map(|it| it.bytes).sum();
        if let Some(retention) = decide::retention(&config, time, consumed)
            && let log_start = retention.log_start(writer.manifest(), unsaved_bytes)
            && log_start > writer.manifest().log_start()
        {
            writer = self.change(writer.delete_below(log_start)).await?;
            tracing::info!(partition = handle.shared().name(), %log_start, "retention deleted segments in the remote store");
            if log_start > retention.unread_from {
                tracing::warn!(
                    partition = handle.shared().name(), consumed = %retention.unread_from, %log_start,
                    "retention.until.consumed.max.bytes is reached: records were deleted that a group has not read"
                );
            }
        }
        let local_start = handle.shared().local_log_start();
        if self.is_copying() && writer.manifest().is_empty() && writer.manifest().end() < local_start {
            // These records expired while copying was disabled. A later leader would take the gap for an outdated store.
            writer = self.change(writer.delete_below(local_start)).await?;
        }
        if let Some(topic) = self.replica.topic_info().filter(|topic| topic != writer.manifest().topic()) {
            writer = self.change(writer.describe(topic)).await?;
        }
        if let Some(now_ms) =
            now_ms.filter(|_| self.next_orphan_search <= Instant::now() && self.upload.is_none())
        {
            self.next_orphan_search = Instant::now() + ORPHAN_SEARCH_INTERVAL;
            writer = remote.manifests.run(writer.delete_orphans(now_ms)).await?;
        }
        Ok(writer)
    }

    async fn begin_upload(
        &mut self,
        writer: &ManifestWriter,
        unsaved: &[SegmentSummary],
    ) -> Result<(), TieringError> {
        let config = self.replica.config();
        let (Tiering::Copying(copy), Some(first)) = (config.tiering, unsaved.first()) else {
            (self.upload, self.upload_backoff) = (None, Backoff::default());
            return Ok(());
        };
        if config.is_frozen() {
            return Ok(());
        }
        // A time in a manifest is never corrected.
        let Some(appended_ms) = first.last_append_ms else { return Ok(()) };
        let (shared, now_ms) = (self.replica.handle.shared(), self.replica.state.clock.now_ms());
        let end = decide::upload_policy(&config, copy).next(
            unsaved,
            shared.last_stable(),
            self.since_ms(first),
            now_ms,
        );
        if let Some(end) = end.filter(|_| self.upload.is_none() && self.next_upload_at <= Instant::now()) {
            if let Some(outage) = self.check_current(writer).await? {
                self.end_upload(Err(outage.into()));
                return Ok(());
            }
            if unsaved.len() == 1 {
                self.caught_up = Some((now_ms, end));
            }
            self.upload = Some(upload::spawn(self.replica.clone(), first.base..end, appended_ms));
        }
        Ok(())
    }

    fn end_upload(&mut self, result: UploadResult) {
        self.upload = None;
        match result {
            Ok(uploaded) => self.uploaded = Some(uploaded),
            Err(error) => {
                self.replica.hold(&error);
                self.next_upload_at = self.upload_backoff.next_attempt();
            }
        }
    }
}
