//! The result of a check: counts, violations with their context, and statistics.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::check::figures::Figures;
use crate::check::liveness::Liveness;
use crate::event::{At, Begin};

/// The kinds of violations.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum ViolationKind {
    /// A record that was acknowledged with acks=all is missing from the final log. In a compacted log: while
    /// an older record of its key remains, or no later one can have replaced it.
    LostWrite,
    /// A record of an idempotent producer is stored at two offsets.
    Duplicate,
    /// A record of an idempotent producer is stored before one that it sent earlier.
    Reorder,
    /// A record or commit was read although it was never sent, or definitely failed.
    Phantom,
    /// Two reads of an offset returned different records, or a record is not at its acknowledged offset.
    InconsistentOffset,
    /// A consumer skipped a record that is in the log.
    SkippedPoll,
    /// A consumer received an offset that it had already passed.
    NonMonotonicPoll,
    /// A consumer received a record at or above the high watermark, or one that is missing from the final
    /// log.
    UncommittedRead,
    /// Bytes were read that no producer sent.
    Corrupt,
    /// A record was read from another topic or partition than it was sent to.
    Misplaced,
    /// An offset between others has no record and never had.
    Hole,
    /// A group fetched an offset that an acknowledged commit had replaced.
    LostCommit,
    /// A group fetched an older commit than one that it had fetched before.
    CommitWentBack,
    /// A member's commit was accepted though another member had committed since it was assigned the
    /// partition.
    UnfencedCommit,
    /// A group committed an offset although some record below it reached no member.
    SkippedByGroup,
    /// `read_committed` consumers received some records of a transaction but not others.
    TornTransaction,
    /// A `read_committed` consumer received a record of an aborted transaction.
    AbortedRead,
    /// `read_committed` consumers received no record of a committed transaction.
    LostTransaction,
    /// `read_committed` consumers can't reach the log end although all transactions have ended.
    StuckStableOffset,
    /// A transaction committed results without the offsets of their inputs, which are then processed twice.
    ResultsWithoutOffsets,
    /// A group's offsets were committed, but not the results of the records before them.
    OffsetsWithoutResults,
    /// No record was acknowledged for longer than allowed while no fault was active.
    Unavailable,
    /// The history contradicts itself: a bug in the code that recorded it.
    Malformed,
}

impl ViolationKind {
    pub const ALL: [Self; 23] = [
        Self::LostWrite,
        Self::Duplicate,
        Self::Reorder,
        Self::Phantom,
        Self::InconsistentOffset,
        Self::SkippedPoll,
        Self::NonMonotonicPoll,
        Self::UncommittedRead,
        Self::Corrupt,
        Self::Misplaced,
        Self::Hole,
        Self::LostCommit,
        Self::CommitWentBack,
        Self::UnfencedCommit,
        Self::SkippedByGroup,
        Self::TornTransaction,
        Self::AbortedRead,
        Self::LostTransaction,
        Self::StuckStableOffset,
        Self::ResultsWithoutOffsets,
        Self::OffsetsWithoutResults,
        Self::Unavailable,
        Self::Malformed,
    ];

    /// For the report and the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::LostWrite => "lost write",
            Self::Duplicate => "duplicate",
            Self::Reorder => "reorder",
            Self::Phantom => "phantom",
            Self::InconsistentOffset => "inconsistent offset",
            Self::SkippedPoll => "skipped poll",
            Self::NonMonotonicPoll => "non-monotonic poll",
            Self::UncommittedRead => "uncommitted read",
            Self::Corrupt => "corrupt record",
            Self::Misplaced => "misplaced record",
            Self::Hole => "hole in the log",
            Self::LostCommit => "lost commit",
            Self::CommitWentBack => "commit that went back",
            Self::UnfencedCommit => "commit that was not fenced",
            Self::SkippedByGroup => "record skipped by a group",
            Self::TornTransaction => "torn transaction",
            Self::AbortedRead => "aborted record read",
            Self::LostTransaction => "lost transaction",
            Self::StuckStableOffset => "reader held up",
            Self::ResultsWithoutOffsets => "results without offsets",
            Self::OffsetsWithoutResults => "offsets without results",
            Self::Unavailable => "unavailability",
            Self::Malformed => "malformed history",
        }
    }
}

impl fmt::Display for ViolationKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    pub kind: ViolationKind,
    /// Topic, partition and offset, as far as they apply.
    pub place: String,
    pub text: String,
    /// The indexes of the events involved.
    pub events: Vec<u64>,
    /// Descriptions of those events.
    pub operations: Vec<String>,
}

/// All violations are counted; only the first few of each kind are kept in detail.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Violations {
    counts: BTreeMap<ViolationKind, u64>,
    detailed: Vec<Violation>,
    detailed_max: u64,
}

impl Violations {
    /// Keeps at most `detailed_max` violations of each kind in detail.
    pub fn new(detailed_max: u64) -> Self {
        Self { detailed_max, ..Self::default() }
    }

    /// Counts `count` violations, and keeps one description of them if the limit allows. `describe` returns
    /// the place, the text and the events.
    pub(crate) fn add(
        &mut self,
        kind: ViolationKind,
        count: u64,
        describe: impl FnOnce() -> (String, String, Vec<u64>),
    ) {
        if count == 0 {
            return;
        }
        let detailed = self.detailed.iter().filter(|detailed| detailed.kind == kind).count() as u64;
        *self.counts.entry(kind).or_default() += count;
        if detailed < self.detailed_max {
            let (place, text, mut events) = describe();
            events.dedup();
            self.detailed.push(Violation { kind, place, text, events, operations: Vec::new() });
        }
    }

    pub fn count(&self, kind: ViolationKind) -> u64 {
        self.counts.get(&kind).copied().unwrap_or_default()
    }

    pub fn total(&self) -> u64 {
        self.counts.values().sum()
    }

    /// The kinds that occur, with their counts.
    pub fn counts(&self) -> impl Iterator<Item = (ViolationKind, u64)> + '_ {
        self.counts.iter().map(|(kind, count)| (*kind, *count))
    }

    /// The violations that are kept in detail.
    pub fn detailed(&self) -> &[Violation] {
        &self.detailed
    }

    pub(crate) fn detailed_mut(&mut self) -> &mut [Violation] {
        &mut self.detailed
    }
}

/// How much was checked, in records unless stated otherwise.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counts {
    pub events: u64,
    /// Acknowledged with acks=all.
    pub acked: u64,
    /// Of these, read at their acknowledged offset.
    pub verified: u64,
    /// Of these, not read because the final read stopped early or did not happen.
    pub unread: u64,
    /// Of these, deleted with their topic.
    pub deleted: u64,
    /// Of these, removed by an administrator, retention or compaction.
    pub trimmed: u64,
    /// Of these, read as an invalid record, which is a violation of its own.
    pub damaged: u64,
    /// Sent with acks=0.
    pub sent_without_acks: u64,
    /// Of unknown outcome.
    pub unknown: u64,
    /// Of these, read.
    pub unknown_appeared: u64,
    /// Of these, not read.
    pub unknown_absent: u64,
    /// Definitely failed.
    pub failed: u64,
    /// Duplicates of plain producers' records, which are allowed.
    pub repeated: u64,
    /// Reordered records of plain producers, which are allowed.
    pub reordered: u64,
    /// Fetch responses.
    pub polls: u64,
    /// Read during the load, by all consumers together.
    pub read_during_load: u64,
    /// Read after the load.
    pub read_after_load: u64,
    /// Acknowledged offset commits, one for each partition.
    pub commits: u64,
    /// Committed offsets that were fetched.
    pub commits_fetched: u64,
    /// Transactions whose commit was acknowledged.
    pub committed: u64,
    /// Transactions that were aborted, or left open by their producers.
    pub aborted: u64,
    /// Transactions whose commit has an unknown outcome.
    pub undecided: u64,
    /// Records of transactions that were not aborted, delivered to `read_committed` consumers.
    pub delivered: u64,
    /// Records of such transactions that those consumers did not reach.
    pub undelivered: u64,
    /// Admin operations.
    pub admin: u64,
    pub faults: u64,
    /// How often a consumer received a lower high watermark than before.
    pub watermark_regressions: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Judgement {
    /// No violation, and everything was checked.
    Pass,
    Fail,
    /// No violation, but not everything could be checked.
    Inconclusive,
}

impl fmt::Display for Judgement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Pass => "PASS",
            Self::Fail => "FAIL",
            Self::Inconclusive => "INCONCLUSIVE",
        })
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FaultSpan {
    pub kind: String,
    pub nodes: Vec<u32>,
    pub detail: String,
    pub begin: At,
    pub end: Option<At>,
}

#[derive(Clone, Debug)]
pub struct Verdict {
    pub begin: Option<Begin>,
    /// The time of the last event.
    pub last: At,
    /// The time of the end event; `None` if the recording process died before it.
    pub ended: Option<At>,
    pub counts: Counts,
    pub violations: Violations,
    /// Gaps between acks, and recovery times.
    pub liveness: Liveness,
    /// Throughput and latency over time.
    pub figures: Figures,
    /// All faults, in the order in which they began.
    pub faults: Vec<FaultSpan>,
}

impl Verdict {
    pub fn judgement(&self) -> Judgement {
        if self.violations.total() > 0 {
            Judgement::Fail
        } else if self.ended.is_none() || self.counts.unread + self.counts.undelivered > 0 {
            Judgement::Inconclusive
        } else {
            Judgement::Pass
        }
    }

    pub fn duration(&self) -> Duration {
        self.last.since(At::default())
    }
}
