//! Sends batches and watermarks to a follower as they arrive, limited by its credit.
//!
//! Replicas that a reassignment adds get the remaining capacity: see `copier`.
//!
//! One task for each stream. It does not decide which replicas may follow, and does not track their progress.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;
use vltava_commitlog::log::{ReadBatches, ReadError, SourceSegment};
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::thresholds::Threshold;
use vltava_model::{Backoff, ErrorCode, Offset};
use vltava_proto::status;
use vltava_proto::v1::{self, FollowReply, LeaderMessage, LogStart, ReplicaData, Watermark, follow_reply};
use vltava_threads::OffloadHandle;

use super::SLOTS_MAX;
use super::backlog::Backlog;
use super::congestion_window::SendPermission;
use super::copier::Copier;
use super::encoding::encode;
use super::subscription::Subscription;
use crate::wake_set::WakeSet;

/// How many bytes of batches go into one message.
const MESSAGE_BYTES: usize = 512 * 1024;

/// A new watermark is sent with the next data, or alone if no data came for this time. A follower with
/// readers gets it at once.
const WATERMARK_DELAY: Duration = Duration::from_millis(3);

/// While sent data stays uncommitted, the watermark is polled with this backoff.
const POLL_BACKOFF: Backoff = Backoff::new(WATERMARK_DELAY, Duration::from_millis(48));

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
        self.bytes.update(Ordering::AcqRel, Ordering::Acquire, change);
    }
}

/// Messages from the stream's receiving task.
pub(super) enum SenderCommand {
    /// A subscription was accepted, in this slot. Its reply goes out in the same step: a follower drops batches that
    /// overtake the reply, and would notice that only at the next append, which may wait for this very follower.
    Join(u32, Subscription, FollowReply),
    /// The follower unsubscribed.
    Leave(u32),
    /// Any other response, ordered after all earlier messages.
    Reply(FollowReply),
    /// The log start of a partition that the follower has suspended.
    LogStart(LogStart),
}

pub(super) struct Sender {
    slots: BTreeMap<u32, Subscription>,
    backlog: Backlog,
    /// Slots whose watermark moved without data, or will. Shards wake this task for that only if the
    /// follower has readers, since more data usually follows.
    pending_watermarks: BTreeSet<u32>,
    /// Slots that the shard ended before their `Join` arrived.
    ended: BTreeSet<u32>,
    /// How many consecutive polls of `pending_watermarks` found nothing to send.
    idle_polls: u32,
    wake: Arc<WakeSet>,
    credit: Arc<Credit>,
    copier: Copier,
    out: mpsc::Sender<Vec<Bytes>>,
}

/// A disk read in flight for a slot that has fallen behind.
type ColdRead = OffloadHandle<(u32, Result<ReadBatches, ReadError>)>;

impl Sender {
    pub(super) fn new(
        wake: Arc<WakeSet>,
        credit: Arc<Credit>,
        copier: Copier,
        out: mpsc::Sender<Vec<Bytes>>,
    ) -> Self {
        let slots = BTreeMap::new();
        let backlog = Backlog::default();
        let pending_watermarks = BTreeSet::new();
        let ended = BTreeSet::new();
        Self { slots, backlog, pending_watermarks, ended, idle_polls: 0, wake, credit, copier, out }
    }

    /// Runs until the control channel or the outgoing stream closes.
    pub(super) async fn run(mut self, mut joined: mpsc::Receiver<SenderCommand>) {
        let mut cold: Option<ColdRead> = None;
        let mut copy: Option<ColdRead> = None;
        let mut copy_at: Option<Instant> = None;
        let mut flush_at: Option<Instant> = None;
        loop {
            let mut message = LeaderMessage::default();
            tokio::select! {
                biased;
                command = joined.recv() => match command {
                    Some(command) => self.handle(command, &mut message),
                    None => return,
                },
                () = self.wake.wait() => {
                    self.backlog.extend(self.wake.take());
                    self.end(self.wake.take_ended(), &mut message);
                }
                read = finish_read(&mut cold), if cold.is_some() => {
                    cold = None;
                    if let Ok((slot, read)) = read {
                        self.add_cold_read(slot, read, &mut message);
                    }
                }
                read = finish_read(&mut copy), if copy.is_some() => {
                    copy = None;
                    self.add_copy(read.ok(), &mut message);
                }
                () = self.credit.granted.notified(), if !self.backlog.is_empty() || self.copier.has_work() => {}
                () = self.copier.piece_synced(), if self.copier.has_work() => {}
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
            if !self.pending_watermarks.is_empty() {
                let poll_at = Instant::now() + POLL_BACKOFF.delay(self.idle_polls);
                // Data carries the watermark. If no other slot waits, the earlier timer would find nothing to send.
                if self.pending_watermarks.len() == 1
                    && message.data.last().is_some_and(|data| self.pending_watermarks.contains(&data.slot))
                {
                    flush_at = None;
                }
                flush_at = Some(flush_at.map_or(poll_at, |at| at.min(poll_at)));
            }
            if message != LeaderMessage::default() && self.out.send(encode(message)).await.is_err() {
                return;
            }
        }
    }

    fn handle(&mut self, command: SenderCommand, message: &mut LeaderMessage) {
        match command {
            SenderCommand::Join(slot, subscription, reply) => {
                message.replies.push(FollowReply { slot, ..reply });
                self.slots.insert(slot, subscription);
                // Another task's mark could overtake this command and be dropped, and an idle partition has no next one.
                self.wake.mark(slot);
                if self.ended.remove(&slot) {
                    self.drop_slot(slot, message);
                }
            }
            SenderCommand::Leave(slot) => {
                self.slots.remove(&slot);
                self.copier.forget(slot);
                self.backlog.remove(slot);
                self.pending_watermarks.remove(&slot);
            }
            SenderCommand::Reply(reply) => message.replies.push(reply),
            SenderCommand::LogStart(log_start) => message.log_starts.push(log_start),
        }
    }

    /// Fills one message from what is in memory; starts at most one read from disk.
    fn fill(&mut self, message: &mut LeaderMessage, cold: &mut Option<ColdRead>) {
        let message_bytes = Threshold::ReplicationMessage.or(MESSAGE_BYTES);
        let mut filled: usize = message.data.iter().map(|data| data.batches.len()).sum();
        while let Some(slot) = self.backlog.first(cold.is_none()) {
            if filled >= message_bytes {
                vltava_model::mark_branch!(FullReplicationMessage);
                // The next iteration sends the rest.
                self.wake.mark(slot);
                break;
            }
            let credit = self.credit.left();
            let Some(subscription) = self.slots.get_mut(&slot) else {
                self.backlog.remove(slot);
                continue;
            };
            if subscription.shared.leader_epoch() != Some(subscription.epoch) {
                self.drop_slot(slot, message);
                continue;
            }
            let end = subscription.shared.log_end();
            if subscription.next >= end {
                self.backlog.remove(slot);
                if subscription.is_stale() && subscription.shared.has_readers_at(self.copier.follower()) {
                    message.watermarks.extend(subscription.take_watermark(slot));
                }
                if subscription.awaits_watermark() {
                    self.pending_watermarks.insert(slot);
                }
                continue;
            }
            if credit == 0 {
                break;
            }
            // Sending batches marks the slot again.
            self.backlog.remove(slot);
            let max = (message_bytes - filled).min(usize::try_from(credit).unwrap_or(usize::MAX));
            let Subscription { next, log_end, .. } = *subscription;
            // A follower in sync gets batches that were just appended, so its own clock dates them.
            let is_behind = next < subscription.shared.high_watermark();
            let (source, source_end) =
                is_behind.then(|| subscription.reader.source_segment(next)).flatten().unzip();
            let read = subscription.reader.tail_batches(next, max, source_end.unwrap_or(end).min(end));
            // If the follower's log ends inside a batch, it needs only a part of that batch.
            let read = read.filter(|read| read.first >= log_end);
            if let Some(read) = read {
                filled += read.batches.iter().map(Bytes::len).sum::<usize>();
                self.add_batches(slot, read.batches, source, read.end, message);
            } else if self.copier.is_reading(slot) {
                // The next offset is known only once that read is sent.
            } else if let Some(kind) = self.copier.paced_kind(subscription) {
                self.copier.enqueue(slot, kind);
            } else if cold.is_none() {
                let reader = match self.copier.kind(subscription) {
                    Some(_) => subscription.reader.for_background(),
                    None => subscription.reader.clone(),
                };
                *cold = Some(vltava_threads::offload(move || {
                    (slot, reader.read_for_follower(log_end, next, max, end))
                }));
            } else {
                self.backlog.wait_for_disk(slot);
            }
        }
    }

    /// Starts reading a piece of a copy, if one is allowed now. Otherwise returns when to retry, if only time
    /// has to pass.
    fn begin_copy(&mut self) -> (Option<ColdRead>, Option<Instant>) {
        let now = Instant::now();
        while let Some((kind, slot)) = self.copier.first(now) {
            let copier = &mut self.copier;
            let mut waits =
                |it: &mut Subscription| it.next < it.shared.log_end() && copier.paced_kind(it) == Some(kind);
            let Some(subscription) = self.slots.get_mut(&slot).and_then(|it| waits(it).then_some(it)) else {
                self.copier.dequeue(slot);
                self.wake.mark(slot);
                continue;
            };
            let next = subscription.next;
            let log_end = subscription.log_end;
            let end = subscription.shared.log_end();
            // The other half is reserved for replicas that are or were in sync.
            let granted = self.credit.left().div_ceil(2);
            let bytes = match self.copier.permission(kind, next, end, now) {
                SendPermission::Send(bytes) => bytes.min(granted),
                SendPermission::At(at) => return (None, Some(at)),
                SendPermission::WhenSynced => return (None, None),
            };
            if bytes == 0 {
                return (None, None);
            }
            let reader = subscription.reader.for_background();
            let max = usize::try_from(bytes).unwrap_or(usize::MAX);
            self.copier.begin(slot, now);
            let read = move || (slot, reader.read_for_follower(log_end, next, max, end));
            return (Some(vltava_threads::offload(read)), None);
        }
        (None, None)
    }

    /// Puts a piece of a copy into the message.
    fn add_copy(&mut self, read: Option<(u32, Result<ReadBatches, ReadError>)>, message: &mut LeaderMessage) {
        let begun = self.copier.end();
        let Some((slot, read)) = read else { return };
        let bytes = read.as_ref().map_or(0, |read| read.bytes.len() as u64);
        self.add_cold_read(slot, read, message);
        if let Some(subscription) = self.slots.get_mut(&slot) {
            self.copier.sent(slot, subscription, bytes, begun);
        }
    }

    /// Puts what was read from disk into the message.
    fn add_cold_read(
        &mut self,
        slot: u32,
        read: Result<ReadBatches, ReadError>,
        message: &mut LeaderMessage,
    ) {
        let Some(subscription) = self.slots.get(&slot) else { return };
        match read {
            Ok(read) => {
                // A read stays within one segment, and has loaded its times.
                let source = subscription.reader.source_segment(read.first).map(|(source, _)| source);
                self.add_batches(slot, vec![read.bytes], source, read.end, message);
            }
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
    fn add_batches(
        &mut self,
        slot: u32,
        pieces: Vec<Bytes>,
        source: Option<SourceSegment>,
        end: Offset,
        message: &mut LeaderMessage,
    ) {
        let Some(subscription) = self.slots.get_mut(&slot) else { return };
        // This leadership check also covers the batches, which were read before it.
        let Some(watermark) = subscription.take_watermark(slot) else {
            self.drop_slot(slot, message);
            return;
        };
        let Watermark { high_watermark, log_start_offset, .. } = watermark;
        let spent = pieces.iter().map(|piece| piece.len() as u64).sum::<u64>();
        self.credit.spend(spent);
        self.copier.count(subscription, spent);
        (subscription.next, subscription.log_end) = (end, end);
        subscription.last_sent = Instant::now();
        self.pending_watermarks.insert(slot);
        self.idle_polls = 0;
        let source_segment =
            source.filter(|_| !seeded(SeededBug::RestartsAgeOnCopy)).map(|it| v1::SourceSegment {
                base_offset: it.base.get(),
                created_ms: it.created_ms,
                last_append_ms: it.last_append_ms,
            });
        message.data.extend(pieces.into_iter().map(|batches| ReplicaData {
            slot,
            batches,
            high_watermark,
            log_start_offset,
            source_segment,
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
        self.backlog.remove(slot);
        self.pending_watermarks.remove(&slot);
        let detail =
            status::detail(ErrorCode::NotLeaderOrFollower, "the subscription ended: subscribe again");
        message.replies.push(FollowReply {
            slot,
            outcome: Some(follow_reply::Outcome::Error(detail)),
            ..FollowReply::default()
        });
    }

    /// Sends the new watermarks of partitions without recent data, and keeps the slots whose watermark will
    /// move again.
    fn flush_watermarks(&mut self, message: &mut LeaderMessage) {
        let now = Instant::now();
        let slots = &mut self.slots;
        let sent = message.watermarks.len();
        let mut ended = Vec::new();
        self.pending_watermarks.retain(|slot| {
            let Some(subscription) = slots.get_mut(slot) else { return false };
            if now < subscription.last_sent + WATERMARK_DELAY {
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
        self.idle_polls = match message.watermarks.len() > sent {
            true => 0,
            false => self.idle_polls.saturating_add(1),
        };
    }
}

async fn finish_read(read: &mut Option<ColdRead>) -> <ColdRead as Future>::Output {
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
