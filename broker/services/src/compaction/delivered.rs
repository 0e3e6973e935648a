//! When the cleaner removes the delivered records of a topic with `deliver.to`, and how it tells them.

use std::collections::BTreeMap;

use tokio::time::Instant;
use vltava_commitlog::log::{DeliveryRule, DeliveryStatus};
use vltava_model::TopicPartition;
use vltava_model::batch::{BatchHeader, RecordView};
use vltava_schedule::{Effect, ScheduleState, Timing};

/// Passes over one log take at most this part of the time: each reads all that stays.
const BUSY_DIVISOR: u32 = 10;

/// A state of the partition's schedule. An older one only removes less.
pub struct Delivered(pub ScheduleState);

impl DeliveryRule for Delivered {
    fn status(&self, batch: &BatchHeader, record: &RecordView<'_>) -> Option<DeliveryStatus> {
        let timing = Timing::of(batch, record)?;
        let is_finished = self.0.is_finished(batch, record.offset, timing);
        Some(DeliveryStatus { replaces: timing.effect != Effect::Add, is_finished })
    }
}

/// The last pass over each log.
#[derive(Default)]
pub struct Passes(BTreeMap<TopicPartition, Pass>);

struct Pass {
    /// Of the state that it had.
    finished: u64,
    next_at: Instant,
}

impl Passes {
    /// `is_dirty` says whether compaction by key would be due.
    pub fn is_due(&self, partition: TopicPartition, state: &ScheduleState, is_dirty: bool) -> bool {
        let last = self.0.get(&partition);
        let finished_since = state.finished.saturating_sub(last.map_or(0, |pass| pass.finished));
        let has_garbage = finished_since >= state.waiting.max(1) || (is_dirty && state.finished > 0);
        has_garbage && last.is_none_or(|pass| pass.next_at <= Instant::now())
    }

    pub fn record(&mut self, partition: TopicPartition, finished: u64, began_at: Instant) {
        self.0.insert(partition, Pass { finished, next_at: began_at + began_at.elapsed() * BUSY_DIVISOR });
    }

    pub fn retain(&mut self, is_held: impl Fn(TopicPartition) -> bool) {
        self.0.retain(|partition, _| is_held(*partition));
    }
}
