//! The history of a topic that combines features, with its share group, dead letters and scheduled topic.
//!
//! Brokers copy, remove and skip records of such a topic, so offsets alone say little. The history follows
//! *jobs* instead: every record carries its job's number, and so does every copy. Times are Unix milliseconds
//! on the clients' clock, which no fault changes.
//!
//! | module | contents |
//! |---|---|
//! | `feature` | the features and their pairs |
//! | `check` | the rules, and the evidence for a violation |
//! | `log_rules`, `queue_rules` | the checks of the topic's contents, and of the share group |
//! | `coverage` | which features had an observable effect |

mod check;
mod coverage;
mod feature;
mod log_rules;
mod queue_rules;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

pub use check::{Rule, Violation};
pub use feature::{Feature, Features, Pair};

use crate::queue::AcknowledgeType;

/// An index into [`CombinedHistory::jobs`].
pub type JobId = usize;

/// The settings that decide what is correct.
#[derive(Clone, Default, Debug)]
pub struct Setup {
    pub features: Features,
    /// The partition count at creation.
    pub partitions: u32,
    /// Whether the share group has `share.isolation.level=read_uncommitted`.
    pub is_read_uncommitted: bool,
    /// Whether `retention.until.consumed` names the share group.
    pub is_retained_until_consumed: bool,
    /// Whether dead letters include their records. Otherwise a redrive reads the originals.
    pub has_record_copies: bool,
    /// Whether the group has `share.acquire.policy=kafka`, which confirms a late acknowledgement and ignores it.
    pub has_kafka_policy: bool,
    /// Faults can suspend the time to live, and delay an undelete until the topic is purged.
    pub has_faults: bool,
}

impl Setup {
    pub fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }
}

#[derive(Clone, Default, Debug)]
pub struct CombinedHistory {
    pub setup: Setup,
    pub jobs: Vec<Job>,
    /// Every record that a client has observed in the topic. Add to it with [`Self::observe`].
    pub records: BTreeMap<Position, LogRecord>,
    /// Observations that contradict `records`.
    pub conflicts: BTreeMap<Position, LogRecord>,
    pub scans: Vec<Scan>,
    /// In the order of their arrival.
    pub deliveries: Vec<Delivery>,
    /// By their offset in the dead-letter topic, which has one partition.
    pub dead_letters: BTreeMap<u64, DeadLetter>,
    /// The outcome of each dead letter's redrive, by the same offset.
    pub redrives: BTreeMap<u64, WriteOutcome>,
    pub resets: Vec<Reset>,
    pub expansions: Vec<Expansion>,
    /// When each of the administrator's operations first succeeded.
    pub operations: BTreeMap<Feature, i64>,
    /// Whether a follower has served records of the topic.
    pub has_follower_reads: bool,
    /// Whether a standby cluster has served records of the topic.
    pub has_mirror: bool,
    /// Whether a record without a schema id was refused.
    pub has_schema_refusal: bool,
    /// The records that `PubSub.Subscribe` has delivered.
    pub subscriber_records: BTreeSet<Position>,
    /// `None` if the final read did not complete. Nothing can then be called missing.
    pub end: Option<FinalState>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Position {
    pub partition: u32,
    pub offset: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum WriteOutcome {
    #[default]
    Unknown,
    /// Acknowledged, or committed, at this time.
    Committed(i64),
    /// Refused, or aborted.
    Failed,
}

impl WriteOutcome {
    pub const fn is_committed(self) -> bool {
        matches!(self, Self::Committed(_))
    }
}

#[derive(Clone, Default, Debug)]
pub struct Job {
    pub key: String,
    pub sent_ms: i64,
    pub outcome: WriteOutcome,
    pub is_tombstone: bool,
    pub is_transactional: bool,
    /// Whether its timestamp is older than the group's time to live.
    pub is_stale: bool,
    /// Set if it was sent through the scheduled topic.
    pub due_ms: Option<i64>,
    pub cancellation: Option<WriteOutcome>,
}

#[derive(Clone, Copy, Debug)]
pub struct LogRecord {
    pub job: JobId,
    pub is_redriven: bool,
    /// Whether a `read_committed` client has observed it.
    pub is_committed: bool,
    pub first_seen_ms: i64,
}

/// A `read_committed` read of a whole partition.
#[derive(Clone, Default, Debug)]
pub struct Scan {
    pub partition: u32,
    /// From the log start to the high watermark.
    pub range: Range<u64>,
    pub offsets: BTreeSet<u64>,
    /// Whether it began below the leader's local log start.
    pub is_remote: bool,
}

/// A member of the share group received a record.
#[derive(Clone, Copy, Debug)]
pub struct Delivery {
    pub position: Position,
    pub received_ms: i64,
    pub acknowledgement: Option<Acknowledgement>,
}

#[derive(Clone, Copy, Debug)]
pub struct Acknowledgement {
    pub kind: AcknowledgeType,
    pub sent_ms: i64,
    /// Without a confirmation it may or may not count.
    pub confirmed_ms: Option<i64>,
}

#[derive(Clone, Copy, Debug)]
pub struct DeadLetter {
    pub source: Position,
    pub reason: DeadLetterReason,
    /// The job of the record copy, if it has one.
    pub copy: Option<JobId>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DeadLetterReason {
    Rejected,
    DeliveryLimit,
    Expired,
}

/// A request to reset the share group to the start of a partition.
#[derive(Clone, Copy, Debug)]
pub struct Reset {
    pub partition: u32,
    pub sent_ms: i64,
    /// The new offset, if the request was confirmed.
    pub offset: Option<u64>,
    /// When it could no longer take effect; `None` if an attempt may still be in the network.
    pub settled_ms: Option<i64>,
}

/// A confirmed request to add partitions.
#[derive(Clone, Copy, Debug)]
pub struct Expansion {
    /// Otherwise it is of the topic itself, which is the target.
    pub is_of_scheduled_topic: bool,
    pub count: u32,
    pub sent_ms: i64,
    pub confirmed_ms: i64,
}

/// The state after all transactions have ended, all scheduled records are due, and the group has no lag.
#[derive(Clone, Default, Debug)]
pub struct FinalState {
    /// By partition.
    pub scans: Vec<Scan>,
    /// The offsets of the dead letters that are listed as open.
    pub open_dead_letters: BTreeSet<u64>,
}

impl CombinedHistory {
    pub fn observe(&mut self, position: Position, record: LogRecord) {
        let known = self.records.entry(position).or_insert(record);
        if known.job == record.job && known.is_redriven == record.is_redriven {
            known.is_committed |= record.is_committed;
        } else {
            self.conflicts.insert(position, record);
        }
    }

    fn records_of(&self, job: JobId) -> impl Iterator<Item = (&Position, &LogRecord)> {
        self.records.iter().filter(move |(_, record)| record.job == job)
    }

    fn deliveries_of(&self, position: Position) -> impl Iterator<Item = &Delivery> {
        self.deliveries.iter().filter(move |delivery| delivery.position == position)
    }

    fn dead_letters_of(&self, position: Position) -> impl Iterator<Item = &DeadLetter> {
        self.dead_letters.values().filter(move |letter| letter.source == position)
    }

    /// The later records of the partition that have the same key as an observed record.
    fn successors(&self, position: Position) -> impl Iterator<Item = (&Position, &LogRecord)> {
        let key = &self.jobs[self.records[&position].job].key;
        let later = self.records.range(position..Position { offset: u64::MAX, ..position }).skip(1);
        later.filter(move |(_, record)| self.jobs[record.job].key == *key)
    }

    fn is_committed(&self, record: &LogRecord) -> bool {
        record.is_committed || self.jobs[record.job].outcome.is_committed()
    }

    /// The committed records in a scan's range that it did not return.
    fn gaps<'a>(&'a self, scan: &'a Scan) -> impl Iterator<Item = Position> + 'a {
        let is_gap = |position: &Position| {
            position.partition == scan.partition
                && scan.range.contains(&position.offset)
                && !scan.offsets.contains(&position.offset)
                && self.is_committed(&self.records[position])
        };
        self.records.keys().copied().filter(is_gap)
    }
}
