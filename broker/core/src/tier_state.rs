//! What a replica of a tiered topic knows of the remote store. Its task in `tiering/` writes it; its shard and requests
//! read it. All of it holds for one leader epoch.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::Instant;
use vltava_model::configs::Tiering;
use vltava_model::locking::MutexExt;
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{LeaderEpoch, Offset};
use vltava_remote_log::Manifest;
use vltava_remote_log::layout::LogFolder;

#[derive(Default)]
pub struct TierState {
    is_enabled: AtomicBool,
    /// Boxed, and absent until it is needed: most partitions are not tiered.
    known: Mutex<Option<Box<Known>>>,
    leader_start_moved: Notify,
}

#[derive(Default)]
struct Known {
    led: Option<LedTier>,
    /// The log start and the end of a manifest that this replica has written or read itself.
    saved: Option<(LeaderEpoch, Range<Offset>)>,
    /// Where the leader's local log begins.
    leader_start: Option<(LeaderEpoch, Offset)>,
    /// Where the local log started when this process saw tiering being enabled.
    untiered_below: Offset,
    /// The log start of the manifest that the cluster's metadata had at this replica's last assignment.
    recorded_start: Offset,
    status: TierStatus,
}

/// The store's part of a partition that this broker leads.
#[derive(Clone)]
pub struct LedTier {
    pub epoch: LeaderEpoch,
    pub folder: LogFolder,
    pub manifest: Arc<Manifest>,
    /// `None` while the manifest can't be changed.
    pub deletions: Option<mpsc::Sender<RemoteDeletion>>,
}

/// Asks for a manifest without the records below an offset. After a failure the reply is dropped.
pub struct RemoteDeletion {
    pub before: Offset,
    pub reply: oneshot::Sender<()>,
}

/// What is held up, and why.
#[derive(Clone, Default, Debug)]
pub struct TierStatus {
    pub unsaved_bytes: u64,
    /// Since when the oldest record that is not in the store has waited, at most.
    pub unsaved_since_ms: Option<i64>,
    /// Since when, and why, the store can't be used.
    pub hold: Option<(Instant, String)>,
    /// Whether the store's manifests were found to be the wrong ones during this hold.
    pub has_mismatch: bool,
    /// Where the log ended when the store was found to continue it with records that this cluster did not upload.
    pub ahead_from: Option<Offset>,
    /// Whether the leader has waited so long for its manifest that nothing else should.
    pub is_load_slow: bool,
    /// The last read that has failed.
    pub read_error: Option<(Instant, String)>,
    pub lost: Option<LostSegment>,
}

impl TierStatus {
    pub fn unsaved_age_ms(&self, now_ms: i64) -> u64 {
        self.unsaved_since_ms.map_or(0, |since_ms| now_ms.saturating_sub(since_ms).max(0).cast_unsigned())
    }
}

/// The first segment that the store has lost, and whose only copies are those on the disks.
#[derive(Clone, Debug)]
pub struct LostSegment {
    pub base: Offset,
    /// Why it can't be uploaded again; `None` during the first attempt.
    pub error: Option<String>,
}

impl TierState {
    fn lock(&self) -> MutexGuard<'_, Option<Box<Known>>> {
        self.known.locked()
    }

    /// Whether the topic has `remote.storage.enable`.
    pub fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Acquire)
    }

    /// Called by the reconciler.
    pub fn set_enabled(&self, is_enabled: bool) {
        self.is_enabled.store(is_enabled, Ordering::Release);
    }

    /// `None` until the manifest was read in this epoch.
    pub fn led(&self, epoch: LeaderEpoch) -> Option<LedTier> {
        self.lock().as_ref()?.led.clone().filter(|led| led.epoch == epoch)
    }

    /// Makes a manifest's records readable.
    pub fn set_led(&self, led: LedTier) {
        self.lock().get_or_insert_default().led = Some(led);
    }

    /// The manifest has to be read again: until then nothing is deleted.
    pub fn suspend(&self) {
        if let Some(known) = &mut *self.lock() {
            known.saved = None;
            known.led.iter_mut().for_each(|led| led.deletions = None);
        }
    }

    /// Whether the store may have other records at the offsets that this leader would assign next. A store that is slow or
    /// down does not count, because it must affect only remote reads. Neither does one whose offsets were assigned again already.
    pub fn may_be_ahead(&self, epoch: LeaderEpoch, log_end: Offset) -> bool {
        if !self.is_enabled() {
            return false;
        }
        let status = self.status();
        status.ahead_from == Some(log_end)
            || (self.led(epoch).is_none() && status.hold.is_none() && !status.is_load_slow)
    }

    pub fn untiered_below(&self) -> Offset {
        self.lock().as_ref().map_or(Offset::ZERO, |known| known.untiered_below)
    }

    pub fn set_untiered_below(&self, offset: Offset) {
        self.lock().get_or_insert_default().untiered_below = offset;
    }

    pub fn recorded_start(&self) -> Offset {
        self.lock().as_ref().map_or(Offset::ZERO, |known| known.recorded_start)
    }

    pub fn set_recorded_start(&self, offset: Offset) {
        self.lock().get_or_insert_default().recorded_start = offset;
    }

    /// Allows local deletions, after a leader has recorded its manifest or a follower has read it.
    pub fn set_saved(&self, epoch: LeaderEpoch, offsets: Range<Offset>) {
        self.lock().get_or_insert_default().saved = Some((epoch, offsets));
    }

    /// Below which offset the replica may delete its local records; `None` if the store has no say in it.
    pub fn deletable_below(&self, tiering: Tiering, epoch: LeaderEpoch) -> Option<Offset> {
        if !tiering.is_enabled() || seeded(SeededBug::DeletesBeforeUpload) {
            return None;
        }
        let known = self.lock();
        let lost_from =
            known.as_ref().and_then(|known| known.status.lost.as_ref()).map_or(Offset::MAX, |lost| lost.base);
        match known.as_ref().and_then(|known| known.saved.clone()).filter(|(of, _)| *of == epoch) {
            Some((_, saved)) if saved.is_empty() && tiering == Tiering::ReadOnly => None,
            Some((_, saved)) => Some(saved.end.min(lost_from.max(saved.start))),
            None => Some(Offset::ZERO),
        }
    }

    pub fn leader_start(&self, epoch: LeaderEpoch) -> Offset {
        let start = self.lock().as_ref().and_then(|known| known.leader_start);
        start.filter(|(of, _)| *of == epoch).map_or(Offset::ZERO, |(_, start)| start)
    }

    /// Called by a follower's shard.
    pub fn set_leader_start(&self, epoch: LeaderEpoch, start: Offset) {
        let mut known = self.lock();
        let known = &mut known.get_or_insert_default().leader_start;
        if *known < Some((epoch, start)) {
            *known = Some((epoch, start));
            self.leader_start_moved.notify_one();
        }
    }

    /// For the follower's task alone.
    pub async fn leader_start_moved(&self) {
        self.leader_start_moved.notified().await;
    }

    pub fn status(&self) -> TierStatus {
        self.lock().as_ref().map(|known| known.status.clone()).unwrap_or_default()
    }

    pub fn update_status<T>(&self, update: impl FnOnce(&mut TierStatus) -> T) -> T {
        update(&mut self.lock().get_or_insert_default().status)
    }

    /// Called when a task has ended.
    pub fn forget(&self) {
        if let Some(known) = &mut *self.lock() {
            **known = Known {
                leader_start: known.leader_start,
                untiered_below: known.untiered_below,
                recorded_start: known.recorded_start,
                ..Known::default()
            };
        }
    }
}
