//! The rules for a topic that combines features, and the evidence for their violations.

use std::fmt;

use super::{CombinedHistory, Feature, JobId, Position};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Rule {
    /// A committed record is missing, and neither compaction nor retention explains that.
    Lost,
    /// A job was appended twice, not counting redrives.
    Duplicated,
    /// Clients observed different records at one offset.
    Conflicting,
    /// A `read_committed` client observed an aborted or refused job, or a broker copied one.
    AbortedVisible,
    DeliveredEarly,
    /// A scheduled job was delivered although its cancellation was acknowledged before it was due.
    CancelledDelivered,
    /// The scheduled topic got more partitions while a job waited, so a cancellation could miss it.
    ExpandedWhileWaiting,
    /// A scheduled job was delivered to a partition that its key does not map to.
    Misplaced,
    /// A redrive appended an old value after a newer value or tombstone in a compacted topic.
    Overwritten,
    /// A job has more redriven copies than redriven dead letters.
    RedrivenTwice,
    /// A confirmed redrive appended nothing.
    RedriveLost,
    /// The group passed a record that was neither accepted nor dead-lettered.
    Skipped,
    /// A record was finished, delivered again and finished again, without an offset reset.
    FinishedTwice,
    /// A record was delivered before the previous one with its key was finished.
    OutOfKeyOrder,
    ExpiredDelivered,
    /// A dead letter has an untrue reason, or a wrong or missing record copy.
    FalseDeadLetter,
    /// An open dead letter is not listed, or a redriven one is.
    WronglyListed,
    /// A record was not delivered again after an offset reset.
    NotReplayed,
}

#[derive(Clone, Debug)]
pub struct Violation {
    pub rule: Rule,
    pub evidence: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.rule, self.evidence)
    }
}

impl CombinedHistory {
    pub fn check(&self) -> Vec<Violation> {
        let mut violations = self.check_log();
        if self.setup.has(Feature::ShareGroup) {
            violations.extend(self.check_queue());
        }
        violations
    }

    pub(super) fn job_violation(&self, rule: Rule, job: JobId) -> Violation {
        let records: Vec<_> = self.records_of(job).collect();
        Violation { rule, evidence: format!("job {job} is {:?}, observed as {records:?}", self.jobs[job]) }
    }

    pub(super) fn record_violation(&self, rule: Rule, position: Position) -> Violation {
        let record = self.records.get(&position);
        let job = record.map(|record| &self.jobs[record.job]);
        let deliveries: Vec<_> =
            self.deliveries_of(position).map(|it| (it.received_ms, it.acknowledgement)).collect();
        let letters: Vec<_> = self.dead_letters.iter().filter(|(_, it)| it.source == position).collect();
        let evidence = format!(
            "{position:?} has {record:?} of {job:?}; deliveries {deliveries:?}; dead letters {letters:?}"
        );
        Violation { rule, evidence }
    }
}

/// The rules whose conditions are true.
pub(super) fn broken<const N: usize>(conditions: [(Rule, bool); N]) -> impl Iterator<Item = Rule> {
    conditions.into_iter().filter_map(|(rule, is_broken)| is_broken.then_some(rule))
}
