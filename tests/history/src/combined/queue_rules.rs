//! Checks what the share group did with each record.
//!
//! An isolated former leader may deliver any record again, but it cannot confirm an acknowledgement. The rules
//! about repetition and order therefore rely on confirmed acknowledgements.

use super::check::broken;
use super::{
    Acknowledgement, CombinedHistory, DeadLetter, DeadLetterReason, Delivery, Feature, FinalState, LogRecord,
    Position, Rule, Violation, WriteOutcome,
};
use crate::queue::AcknowledgeType;

impl Delivery {
    /// Its acceptance or rejection.
    fn finish(&self) -> Option<Acknowledgement> {
        self.acknowledgement.filter(|it| matches!(it.kind, AcknowledgeType::Accept | AcknowledgeType::Reject))
    }

    fn finished_ms(&self) -> Option<i64> {
        self.finish()?.confirmed_ms
    }
}

impl CombinedHistory {
    pub(super) fn check_queue(&self) -> Vec<Violation> {
        let mut violations = Vec::new();
        let end = self.end.as_ref();
        for (&position, record) in &self.records {
            let must_expire = self.is_expired(record) && !self.setup.has_faults;
            let rules = broken([
                (Rule::FinishedTwice, self.is_finished_twice(position) && !self.setup.has_kafka_policy),
                (Rule::ExpiredDelivered, must_expire && self.deliveries_of(position).next().is_some()),
                // It needs all dead letters.
                (Rule::OutOfKeyOrder, end.is_some_and(|end| self.is_overtaken(position, end))),
                (Rule::Skipped, end.is_some_and(|end| self.is_skipped(position, end))),
                (Rule::NotReplayed, end.is_some_and(|end| self.lacks_replay(position, end))),
            ]);
            violations.extend(rules.map(|rule| self.record_violation(rule, position)));
        }
        for (&offset, letter) in &self.dead_letters {
            let rules = broken([
                (Rule::FalseDeadLetter, self.has_false_reason(letter) || self.has_false_copy(letter)),
                (Rule::WronglyListed, end.is_some_and(|end| self.is_wrongly_listed(offset, letter, end))),
            ]);
            violations.extend(rules.map(|rule| self.record_violation(rule, letter.source)));
        }
        violations
    }

    fn has_acknowledgement(&self, position: Position, kind: AcknowledgeType) -> bool {
        self.deliveries_of(position).any(|it| it.acknowledgement.is_some_and(|it| it.kind == kind))
    }

    /// Scheduled delivery and redrive give a record a new timestamp.
    fn is_expired(&self, record: &LogRecord) -> bool {
        let job = &self.jobs[record.job];
        self.setup.has(Feature::TimeToLive) && job.is_stale && job.due_ms.is_none() && !record.is_redriven
    }

    /// Such a record can end without any member noticing.
    fn is_finished_by_broker(&self, position: Position) -> bool {
        self.dead_letters_of(position).any(|letter| letter.reason != DeadLetterReason::Rejected)
    }

    fn may_be_removed_unfinished(&self, position: Position, end: &FinalState) -> bool {
        !self.is_committed(&self.records[&position])
            || self.may_be_compacted(position, end)
            || (self.is_trimmed(position, end) && !self.setup.is_retained_until_consumed)
    }

    fn is_skipped(&self, position: Position, end: &FinalState) -> bool {
        !self.has_acknowledgement(position, AcknowledgeType::Accept)
            && self.dead_letters_of(position).next().is_none()
            && !self.may_be_removed_unfinished(position, end)
    }

    fn may_be_reset_between(&self, position: Position, from_ms: i64, to_ms: i64) -> bool {
        self.resets.iter().any(|reset| {
            reset.partition == position.partition
                && reset.sent_ms <= to_ms
                && reset.settled_ms.is_none_or(|settled_ms| from_ms <= settled_ms)
        })
    }

    fn is_finished_twice(&self, position: Position) -> bool {
        let finished: Vec<_> = self.deliveries_of(position).filter(|it| it.finished_ms().is_some()).collect();
        finished.iter().zip(finished.iter().skip(1)).any(|(first, second)| {
            first.finished_ms() < Some(second.received_ms)
                && !self.may_be_reset_between(position, first.received_ms, second.received_ms)
        })
    }

    /// Whether a later record with its key was delivered before any member tried to finish this one.
    fn is_overtaken(&self, position: Position, end: &FinalState) -> bool {
        if !self.setup.has(Feature::KeyOrder) || self.is_finished_by_broker(position) {
            return false;
        }
        // Retention frees the key of a locked record. So does a new leader whose replica is compacted further.
        let may_be_freed = self.setup.has_faults || self.setup.has(Feature::Retention);
        if may_be_freed && self.may_be_removed_unfinished(position, end) {
            return false;
        }
        let attempts = self.deliveries_of(position).filter_map(Delivery::finish);
        let Some(finish_ms) = attempts.map(|it| it.sent_ms).min() else { return false };
        // A reset revives a record that had used up its attempts, and drops its pending dead letter.
        self.successors(position).any(|(next, _)| {
            self.deliveries_of(*next).any(|it| {
                it.received_ms < finish_ms && !self.may_be_reset_between(position, it.received_ms, finish_ms)
            })
        })
    }

    fn lacks_replay(&self, position: Position, end: &FinalState) -> bool {
        let is_missing = self.resets.iter().any(|reset| {
            reset.partition == position.partition
                && reset.offset.is_some_and(|offset| offset <= position.offset)
                && self.deliveries_of(position).all(|delivery| delivery.received_ms < reset.sent_ms)
        });
        is_missing
            && !self.is_finished_by_broker(position)
            && !self.is_trimmed(position, end)
            && !self.may_be_removed_unfinished(position, end)
    }

    fn has_false_reason(&self, letter: &DeadLetter) -> bool {
        match letter.reason {
            DeadLetterReason::Rejected => !self.has_acknowledgement(letter.source, AcknowledgeType::Reject),
            DeadLetterReason::Expired => {
                self.records.get(&letter.source).is_some_and(|it| !self.is_expired(it))
            }
            // Deliveries that no member received count, too. The checker in `queue` accounts for those.
            DeadLetterReason::DeliveryLimit => false,
        }
    }

    fn has_false_copy(&self, letter: &DeadLetter) -> bool {
        let Some(record) = self.records.get(&letter.source) else { return false };
        if let Some(job) = letter.copy {
            return job != record.job;
        }
        self.setup.has_record_copies
            && self.end.as_ref().is_some_and(|end| {
                !self.is_trimmed(letter.source, end) && !self.may_be_removed_unfinished(letter.source, end)
            })
    }

    fn is_wrongly_listed(&self, offset: u64, letter: &DeadLetter, end: &FinalState) -> bool {
        let is_listed = end.open_dead_letters.contains(&offset);
        let is_duplicate =
            self.dead_letters.range(..offset).any(|(_, earlier)| earlier.source == letter.source);
        match self.redrives.get(&offset) {
            Some(WriteOutcome::Committed(_)) => is_listed,
            Some(WriteOutcome::Unknown) => false,
            Some(WriteOutcome::Failed) | None => !is_listed && !is_duplicate,
        }
    }
}
