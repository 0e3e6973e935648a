//! Sends batches and watermarks to a follower as they arrive, limited by its credit.
//!
//! Replicas that a reassignment adds get the remaining capacity: see `copies`.
//!
//! One task for each stream. It does not decide which replicas may follow, and does not track their progress.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tonic::Status;
use vltava_commitlog::log::{ReadBatches, ReadError};
use vltava_model::{ErrorCode, Offset};
use vltava_proto::status;
use vltava_proto::v1::{FollowReply, LeaderMessage, LogStart, ReplicaData, Watermark, follow_reply};

use super::SLOTS_MAX;
use super::copies::Copier;
use super::pace::Leave;
use super::subscription::Subscription;
use crate::wake::WakeSet;

/// How many bytes of batches go into one message.
const MESSAGE_BYTES: usize = 512 * 1024;

/// A new watermark is sent with the next data, or alone if no data came for this time.
const WATERMARK_DELAY: Duration = Duration::from_millis(3);

/// While sent data stays uncommitted, the watermark is polled with a backoff of up to this time.
const WATERMARK_DELAY_MAX: Duration = Duration::from_millis(48);

/// The bytes that the follower has granted.
#[derive(Default)]
pub(super) struct Credit {
    bytes: AtomicU64,
    granted: Notify,
}

impl Credit {
    /// Unlimited grants are harmless: messages stay small, and few are queued.
    pub(super) fn grant(&self, bytes: u64) {
        self.change(|credit| credit.saturating_add(bytes));
        self.granted.notify_one();
    }

    fn spend(&self, bytes: u64) {
        self.change(|credit| credit.saturating_sub(bytes));
    }

    fn left(&self) -> u64 {
        self.bytes.load(Ordering::Acquire)
    }

    fn change(&self, change: impl Fn(u64) -> u64) {
        // The closure never returns `None`.
        let _ = self.bytes.fetch_update(Ordering::AcqRel, Ordering::Acquire, |credit| Some(change(credit)));
    }
}

/// Messages from the stream's receiving task.
pub(super) enum ToSender {
    /// A subscription was accepted, in this slot.
    Join(u32, Subscription),
    /// The follower unsubscribed.
    Leave(u32),
    /// A response, ordered after all earlier messages.
    Reply(FollowReply),
    /// The log start of a partition that the follower has suspended.
    LogStart(LogStart),
}

pub(super) struct Sender {
    slots: BTreeMap<u32, Subscription>,
    /// Slots that may have data to send.
    backlog: BTreeSet<u32>,
    /// Slots whose watermark moved without data, or will. Shards do not wake this task for that, since more
    /// data usually follows.
    unsettled: BTreeSet<u32>,
    /// Slots that the shard ended before their `Join` arrived.
    ended: BTreeSet<u32>,
    /// The current polling interval for `unsettled`.
    look_again: Duration,
    wake: Arc<WakeSet>,
    credit: Arc<Credit>,
    copier: Copier,
    out: mpsc::Sender<Result<LeaderMessage, Status>>,
}

/// A disk read in flight for a slot that has fallen behind.
type ColdRead = JoinHandle<(u32, Result<ReadBatches, ReadError>)>;

impl Sender {
    pub(super) fn new(
        wake: Arc<WakeSet>,
        credit: Arc<Credit>,
        copier: Copier,
        out: mpsc::Sender<Result<LeaderMessage, Status>>,
    ) -> Self {
        let (slots, look_again) = (BTreeMap::new(), WATERMARK_DELAY);
        let (backlog, unsettled, ended) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        Self { slots, backlog, unsettled, ended, look_again, wake, credit, copier, out }
    }

    /// Runs until the control channel or the outgoing stream closes.
    pub(super) async fn run(mut self, mut joined: mpsc::Receiver<ToSender>) {
        let (mut cold, mut copy): (Option<ColdRead>, Option<ColdRead>) = (None, None);
        let mut copy_at: Option<Instant> = None;
        let mut flush_at: Option<Instant> = None;
        loop {
            let mut message = LeaderMessage::default();
            tokio::select! {
                biased;
                what = joined.recv() => match what {
                    Some(what) => self.take(what, &mut message),
                    None => return,
                },
                () = self.wake.wait() => {
                    self.backlog.extend(self.wake.take());
                    self.end(self.wake.take_ended(), &mut message);
                }
                read = end_of(&mut cold), if cold.is_some() => {
                    cold = None;
                    if let Ok((slot, read)) = read {
                        self.ship_cold(slot, read, &mut message);
                    }
                }
                read = end_of(&mut copy), if copy.is_some() => {
                    copy = None;
                    self.ship_copy(read.ok(), &mut message);
                }
                () = self.credit.granted.notified(), if !self.backlog.is_empty() || self.copier.has_work() => {}
                () = self.copier.landed(), if self.copier.has_work() => {}
                () = sleep_until(copy_at), if copy_at.is_some() => {}
                () = sleep_until(flush_at), if flush_at.is_some() => {
                    flush_at = None;
                    self.flush_watermarks(&mut message);
                }
            }
            self.fill(&mut message, &mut cold);
            copy_at = None;
            // Copies have the lowest priority. While another slot has data to send, the loop runs again.
            if message.data.is_empty() && cold.is_none() && copy.is_none() && self.copier.has_work() {
                (copy, copy_at) = self.begin_copy();
            }
            if !self.unsettled.is_empty() {
                let look_again = Instant::now() + self.look_again;
                flush_at = Some(flush_at.map_or(look_again, |at| at.min(look_again)));
            }
            if message != LeaderMessage::default() && self.out.send(Ok(message)).await.is_err() {
                return;
            }
        }
    }

    fn take(&mut self, what: ToSender, message: &mut LeaderMessage) {
        match what {
            ToSender::Join(slot, subscription) => {
                self.slots.insert(slot, subscription);
                if self.ended.remove(&slot) {
                    self.drop_slot(slot, message);
                }
            }
            ToSender::Leave(slot) => {
                self.slots.remove(&slot);
                self.copier.forget(slot);
                self.backlog.remove(&slot);
                self.unsettled.remove(&slot);
            }
            ToSender::Reply(reply) => message.replies.push(reply),
            ToSender::LogStart(log_start) => message.log_starts.push(log_start),
        }
    }

    /// Fills one message from what is in memory; starts at most one read from disk.
    fn fill(&mut self, message: &mut LeaderMessage, cold: &mut Option<ColdRead>) {
        let mut filled: usize = message.data.iter().map(|data| data.batches.len()).sum();
        for slot in self.backlog.clone() {
            if filled >= MESSAGE_BYTES {
                // The next iteration sends the rest.
                self.wake.mark(slot);
                break;
            }
            let credit = self.credit.left();
            let Some(subscription) = self.slots.get_mut(&slot) else {
                self.backlog.remove(&slot);
                continue;
            };
            if subscription.shared.leader_epoch() != Some(subscription.epoch) {
                self.drop_slot(slot, message);
                continue;
            }
            let end = subscription.shared.log_end();
            if subscription.next >= end {
                self.backlog.remove(&slot);
                if subscription.awaits_watermark() {
                    self.unsettled.insert(slot);
                }
                continue;
            }
            if credit == 0 {
                break;
            }
            let max = (MESSAGE_BYTES - filled).min(usize::try_from(credit).unwrap_or(usize::MAX));
            let Subscription { next, log_end, .. } = *subscription;
            // If the follower's log ends inside a batch, it needs only a part of that batch.
            let read = subscription.reader.tail_batches(next, max, end).filter(|read| read.first >= log_end);
            if let Some(read) = read {
                filled += read.batches.iter().map(Bytes::len).sum::<usize>();
                self.ship(slot, read.batches, read.end, message);
            } else if self.copier.reads(slot) {
                // The next offset is known only once that read is sent.
                self.backlog.remove(&slot);
            } else if self.copier.is_copy(subscription) && !subscription.joins_now() {
                self.copier.line_up(slot);
                self.backlog.remove(&slot);
            } else if cold.is_none() {
                let reader = subscription.reader.clone();
                *cold = Some(vltava_threads::offload(move || {
                    (slot, reader.read_behind(log_end, next, max, end))
                }));
                self.backlog.remove(&slot);
            }
        }
    }

    /// Starts reading a piece of a copy, if one is allowed now. Otherwise returns when to retry, if only time
    /// has to pass.
    fn begin_copy(&mut self) -> (Option<ColdRead>, Option<Instant>) {
        let now = Instant::now();
        while let Some(slot) = self.copier.first(now) {
            let copier = &self.copier;
            let waits = |it: &mut Subscription| {
                it.next < it.shared.log_end() && !it.joins_now() && copier.is_copy(it)
            };
            let Some(subscription) = self.slots.get_mut(&slot).and_then(|it| waits(it).then_some(it)) else {
                self.copier.leave_line(slot);
                self.wake.mark(slot);
                continue;
            };
            let (next, log_end, end) =
                (subscription.next, subscription.log_end, subscription.shared.log_end());
            // The other half is reserved for replicas that are or were in sync.
            let granted = self.credit.left().div_ceil(2);
            let bytes = match self.copier.leave(next, end, now) {
                Leave::Send(bytes) => bytes.min(granted),
                Leave::At(at) => return (None, Some(at)),
                Leave::WhenSynced => return (None, None),
            };
            if bytes == 0 {
                return (None, None);
            }
            let (reader, max) = (subscription.reader.clone(), usize::try_from(bytes).unwrap_or(usize::MAX));
            self.copier.begin(slot, now);
            let read = move || (slot, reader.read_behind(log_end, next, max, end));
            return (Some(vltava_threads::offload(read)), None);
        }
        (None, None)
    }

    /// Puts a piece of a copy into the message.
    fn ship_copy(
        &mut self,
        read: Option<(u32, Result<ReadBatches, ReadError>)>,
        message: &mut LeaderMessage,
    ) {
        let begun = self.copier.end();
        let Some((slot, read)) = read else { return };
        let bytes = read.as_ref().map_or(0, |read| read.bytes.len() as u64);
        self.ship_cold(slot, read, message);
        if let Some(subscription) = self.slots.get_mut(&slot) {
            self.copier.sent(slot, subscription, bytes, begun);
        }
    }

    /// Puts what was read from disk into the message.
    fn ship_cold(&mut self, slot: u32, read: Result<ReadBatches, ReadError>, message: &mut LeaderMessage) {
        let Some(subscription) = self.slots.get(&slot) else { return };
        match read {
            Ok(read) => self.ship(slot, vec![read.bytes], read.end, message),
            Err(ReadError::OutOfRange { .. }) => {
                // Retention deleted the offset: the follower resubscribes and is told where to start.
                self.drop_slot(slot, message);
            }
            Err(error) => {
                subscription.shared.report_read_error(&subscription.reader, &error);
                self.drop_slot(slot, message);
            }
        }
    }

    /// Puts the batches up to `end` into the message, without copying the pieces.
    fn ship(&mut self, slot: u32, pieces: Vec<Bytes>, end: Offset, message: &mut LeaderMessage) {
        let Some(subscription) = self.slots.get_mut(&slot) else { return };
        // This leadership check also covers the batches, which were read before it.
        let Some(watermark) = subscription.take_watermark(slot) else {
            self.drop_slot(slot, message);
            return;
        };
        let Watermark { high_watermark, log_start_offset, .. } = watermark;
        let spent = pieces.iter().map(|piece| piece.len() as u64).sum::<u64>();
        self.credit.spend(spent);
        if self.copier.is_copy(subscription) {
            self.copier.count(spent);
        }
        (subscription.next, subscription.log_end) = (end, end);
        subscription.shipped = Instant::now();
        self.unsettled.insert(slot);
        self.look_again = WATERMARK_DELAY;
        message.data.extend(pieces.into_iter().map(|batches| ReplicaData {
            slot,
            batches,
            high_watermark,
            log_start_offset,
        }));
        self.wake.mark(slot);
    }

    /// Drops the slots that the shard has ended.
    fn end(&mut self, slots: BTreeSet<u32>, message: &mut LeaderMessage) {
        for slot in slots {
            if self.slots.contains_key(&slot) {
                self.drop_slot(slot, message);
            } else if self.ended.len() < SLOTS_MAX {
                self.ended.insert(slot);
            }
        }
    }

    fn drop_slot(&mut self, slot: u32, message: &mut LeaderMessage) {
        self.slots.remove(&slot);
        self.copier.forget(slot);
        self.backlog.remove(&slot);
        self.unsettled.remove(&slot);
        let detail = status::detail(ErrorCode::NotLeaderOrFollower, "the subscription ended: subscribe anew");
        message.replies.push(FollowReply { slot, outcome: Some(follow_reply::Outcome::Error(detail)) });
    }

    /// Sends the new watermarks of partitions without recent data, and keeps the slots whose watermark will
    /// move again.
    fn flush_watermarks(&mut self, message: &mut LeaderMessage) {
        let now = Instant::now();
        let (slots, told, mut ended) = (&mut self.slots, message.watermarks.len(), Vec::new());
        self.unsettled.retain(|slot| {
            let Some(subscription) = slots.get_mut(slot) else { return false };
            if now < subscription.shipped + WATERMARK_DELAY {
                return true;
            }
            if subscription.is_stale() {
                match subscription.take_watermark(*slot) {
                    Some(watermark) => message.watermarks.push(watermark),
                    None => ended.push(*slot),
                }
            }
            subscription.awaits_watermark()
        });
        ended.into_iter().for_each(|slot| self.drop_slot(slot, message));
        self.look_again = match message.watermarks.len() > told {
            true => WATERMARK_DELAY,
            false => (2 * self.look_again).min(WATERMARK_DELAY_MAX),
        };
    }
}

async fn end_of(read: &mut Option<ColdRead>) -> <ColdRead as Future>::Output {
    read.as_mut().expect("guarded by the condition").await
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests;
