//! A follower's subscription to one partition, as the sender tracks it.

use std::sync::Arc;

use tokio::time::Instant;
use vltava_commitlog::log::LogReader;
use vltava_model::{LeaderEpoch, MetadataOffset, Offset};
use vltava_proto::v1::Watermark;

use crate::shard::shared::PartitionShared;

/// Why a replica has to catch up. Rebuilds come first, because their partitions lack a replica.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum CopyKind {
    /// It has left the ISR, or lost its data.
    Rebuild,
    /// A reassignment adds it.
    Move,
}

pub(super) struct Subscription {
    pub shared: Arc<PartitionShared>,
    pub reader: LogReader,
    /// The epoch in which this broker leads.
    pub epoch: LeaderEpoch,
    pub next: Offset,
    /// The follower's log end. Below `next` only before the first batch, if that spans this log's start.
    pub log_end: Offset,
    pub sent_watermark: Offset,
    pub sent_log_start: Offset,
    /// When data was last sent.
    pub last_sent: Instant,
    /// Why the replica is outside the ISR, if it is, cached for that metadata offset.
    pub copy_kind: (Option<MetadataOffset>, Option<CopyKind>),
    /// Until when it is treated as in sync, although it is not yet.
    pub joining_until: Option<Instant>,
}

impl Subscription {
    /// Whether the high watermark or the log start has moved since it was sent.
    pub(super) fn is_stale(&self) -> bool {
        self.shared.high_watermark() > self.sent_watermark
            || self.shared.local_log_start() > self.sent_log_start
    }

    /// Whether a watermark is or will be due without another batch, for records that the follower already
    /// has.
    pub(super) fn awaits_watermark(&self) -> bool {
        self.sent_watermark < self.next || self.is_stale()
    }

    /// Whether it is about to join the ISR.
    pub(super) fn is_joining(&self) -> bool {
        self.joining_until.is_some_and(|until| Instant::now() < until)
    }

    /// The watermarks for the follower; `None` if this broker no longer leads in that epoch. It may be a
    /// follower by now, and then its watermarks belong to another log than the one that it sent.
    pub(super) fn take_watermark(&mut self, slot: u32) -> Option<Watermark> {
        let high_watermark = self.shared.high_watermark();
        let log_start = self.shared.local_log_start();
        // Check after reading the offsets: a shard gives up leadership before it publishes later offsets.
        if self.shared.leader_epoch() != Some(self.epoch) {
            return None;
        }
        self.sent_watermark = high_watermark;
        self.sent_log_start = log_start;
        Some(Watermark { slot, high_watermark: high_watermark.get(), log_start_offset: log_start.get() })
    }
}
