//! Checks the history of a queue against what `docs/developing/queues.md` promises.

use std::collections::BTreeMap;
use std::fmt;

use vltava_model::Offset;

use super::{
    AcknowledgeType, Acknowledgement, DeadLetter, DeadLetterCause, Delivery, QueueConfig, QueueHistory,
};
use crate::event::{At, Outcome};

/// How a record breaks a promise.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum QueueRule {
    /// It is finished, but was neither accepted nor given up.
    Lost,
    /// The leader that confirmed its acceptance or rejection, or a later one, delivered it again.
    DeliveredAfterEnd,
    /// It has more attempts than there can have been, or than the limit.
    CountTooHigh,
    /// One leader counted an attempt twice, or a later one is more than one behind.
    CountTooLow,
    /// It was given up, and has no dead letter.
    MissingDeadLetter,
    /// It has a dead letter for a reason that is not true.
    FalseDeadLetter,
    /// It was delivered before the previous record of its key had ended.
    OutOfKeyOrder,
    /// The group did not finish it in the end.
    Unfinished,
}

#[derive(Clone, Debug)]
pub struct QueueViolation {
    pub rule: QueueRule,
    pub offset: Offset,
    /// What is known of the records concerned.
    pub evidence: String,
}

impl fmt::Display for QueueViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} at offset {}: {}", self.rule, self.offset, self.evidence)
    }
}

impl QueueHistory {
    /// The violations, by offset.
    pub fn check(&self, config: QueueConfig) -> Vec<QueueViolation> {
        let records = self.by_record();
        let mut violations = Vec::new();
        let mut last_of_key: BTreeMap<&[u8], (Offset, &RecordHistory)> = BTreeMap::new();
        // Any lost fetch may explain an unseen attempt of any record, but only of as many as it asked for.
        let mut unseen_left: usize = self.lost_fetches.iter().map(|fetch| fetch.records_max).sum();
        for (&offset, record) in &records {
            let mut report = |rule, evidence| violations.push(QueueViolation { rule, offset, evidence });
            let is_finished = offset < self.start;
            let mut spend = |unseen| unseen_left.checked_sub(unseen).map(|left| unseen_left = left).is_some();
            let rules = [
                self.check_unseen_attempts(record, config, is_finished, &mut spend),
                record.check_end(config).filter(|_| is_finished),
                record.is_delivered_after_end().then_some(QueueRule::DeliveredAfterEnd),
                record.is_counted_too_low().then_some(QueueRule::CountTooLow),
                record.has_false_dead_letter(config).then_some(QueueRule::FalseDeadLetter),
                (offset == self.start && offset < self.log_end).then_some(QueueRule::Unfinished),
            ];
            rules.into_iter().flatten().for_each(|rule| report(rule, record.to_string()));
            if let Some(key) = record.key().filter(|_| config.keeps_key_order)
                && let Some((earlier_offset, earlier)) = last_of_key.insert(key, (offset, record))
                && record.deliveries.iter().any(|delivery| earlier.is_overtaken_by(delivery, config))
            {
                report(QueueRule::OutOfKeyOrder, format!("{record}; offset {earlier_offset} has {earlier}"));
            }
        }
        violations
    }

    /// Has all records of the log, also those that nobody has seen.
    fn by_record(&self) -> BTreeMap<Offset, RecordHistory<'_>> {
        let offsets = (0..self.log_end.get()).map(Offset::new);
        let mut records: BTreeMap<_, _> = offsets.map(|offset| (offset, RecordHistory::default())).collect();
        for delivery in &self.deliveries {
            records.entry(delivery.offset).or_default().deliveries.push(delivery);
        }
        for acknowledgement in &self.acknowledgements {
            records.entry(acknowledgement.offset).or_default().acknowledgements.push(acknowledgement);
        }
        for letter in &self.dead_letters {
            records.entry(letter.offset).or_default().dead_letters.push(letter);
        }
        records
    }

    /// Lost fetches have to explain the attempts that were counted, and that no member has seen. `spend`
    /// returns whether they have room for so many more.
    fn check_unseen_attempts(
        &self,
        record: &RecordHistory,
        config: QueueConfig,
        is_finished: bool,
        spend: &mut impl FnMut(usize) -> bool,
    ) -> Option<QueueRule> {
        let end = At::nanos(u64::MAX);
        let delivered = record.deliveries.iter().map(|delivery| (delivery.count, delivery.completed));
        let mut counts: Vec<_> =
            delivered.chain(record.dead_letters.iter().map(|it| (it.count, end))).collect();
        let mut rule = QueueRule::CountTooHigh;
        // Without dead letters, nothing else shows that a record was given up at the limit.
        if is_finished && !config.has_dead_letters && record.first_attempt_to_end().is_none() {
            counts.push((config.delivery_limit, end));
            rule = QueueRule::Lost;
        }
        let mut unseen_max = 0;
        for (count, at) in counts {
            let seen = record.deliveries.iter().filter(|delivery| delivery.invoked <= at).count();
            let unseen = usize::from(count).saturating_sub(seen);
            let lost_fetches = self.lost_fetches.iter().filter(|fetch| fetch.invoked <= at);
            if count > config.delivery_limit || lost_fetches.take(unseen).count() < unseen {
                return Some(rule);
            }
            unseen_max = unseen_max.max(unseen);
        }
        (!spend(unseen_max)).then_some(rule)
    }
}

#[derive(Default)]
struct RecordHistory<'a> {
    deliveries: Vec<&'a Delivery>,
    acknowledgements: Vec<&'a Acknowledgement>,
    dead_letters: Vec<&'a DeadLetter>,
}

impl RecordHistory<'_> {
    fn key(&self) -> Option<&[u8]> {
        self.deliveries.first()?.key.as_deref()
    }

    /// The acceptances and rejections that count, or may count.
    fn attempts_to_end(&self) -> impl Iterator<Item = &Acknowledgement> {
        self.acknowledgements.iter().copied().filter(|it| {
            matches!(it.kind, AcknowledgeType::Accept | AcknowledgeType::Reject)
                && !matches!(it.outcome, Outcome::Failed(_))
        })
    }

    fn first_attempt_to_end(&self) -> Option<At> {
        self.attempts_to_end().map(|it| it.invoked).min()
    }

    fn may_have(&self, kind: AcknowledgeType) -> bool {
        self.attempts_to_end().any(|it| it.kind == kind)
    }

    /// A finished record was accepted, or has a dead letter.
    fn check_end(&self, config: QueueConfig) -> Option<QueueRule> {
        if !config.has_dead_letters || !self.dead_letters.is_empty() || self.may_have(AcknowledgeType::Accept)
        {
            return None;
        }
        let is_given_up = self.may_have(AcknowledgeType::Reject)
            || self.deliveries.iter().any(|delivery| delivery.count >= config.delivery_limit);
        Some(if is_given_up { QueueRule::MissingDeadLetter } else { QueueRule::Lost })
    }

    fn is_delivered_after_end(&self) -> bool {
        self.attempts_to_end().filter(|end| end.outcome == Outcome::Ok(())).any(|end| {
            self.deliveries.iter().any(|delivery| match (end.epoch, delivery.epoch) {
                (Some(ended), Some(epoch)) if ended == epoch => end.completed < delivery.invoked,
                // At any time: once its successor delivers, a leader confirms nothing new.
                (Some(ended), Some(epoch)) => ended < epoch,
                _ => false,
            })
        })
    }

    /// A leader stores each attempt before it begins the next, so its successors repeat only its last count.
    fn is_counted_too_low(&self) -> bool {
        let mut pairs =
            self.deliveries.iter().flat_map(|one| self.deliveries.iter().map(move |other| (*one, *other)));
        pairs.any(|(earlier, later)| match (earlier.epoch, later.epoch) {
            (Some(one), Some(other)) if one == other => {
                earlier.completed < later.invoked && later.count <= earlier.count
            }
            (Some(one), Some(other)) => one < other && later.count < earlier.count,
            _ => false,
        })
    }

    fn has_false_dead_letter(&self, config: QueueConfig) -> bool {
        self.dead_letters.iter().any(|letter| match letter.cause {
            _ if !config.has_dead_letters => true,
            DeadLetterCause::Rejected => !self.may_have(AcknowledgeType::Reject),
            DeadLetterCause::DeliveryLimit => letter.count < config.delivery_limit,
        })
    }

    /// Whether this record had not ended at a delivery of the next one with its key.
    fn is_overtaken_by(&self, next: &Delivery, config: QueueConfig) -> bool {
        let comes_again = self.deliveries.iter().any(|again| match (next.epoch, again.epoch) {
            (Some(next_epoch), Some(epoch)) if next_epoch == epoch => next.completed < again.invoked,
            (Some(next_epoch), Some(epoch)) => next_epoch < epoch,
            _ => false,
        });
        // No member sees when the lock of a last attempt expires.
        let may_be_exhausted = !config.has_dead_letters
            || self.dead_letters.iter().any(|letter| letter.cause == DeadLetterCause::DeliveryLimit);
        let is_ended_later = self.first_attempt_to_end().is_some_and(|at| next.completed < at);
        comes_again || (is_ended_later && !may_be_exhausted)
    }
}

impl fmt::Display for RecordHistory<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let deliveries = self.deliveries.iter().map(|it| (it.completed, it.to_string()));
        let acknowledgements = self.acknowledgements.iter().map(|it| (it.invoked, it.to_string()));
        let mut events: Vec<_> = deliveries.chain(acknowledgements).collect();
        events.sort_by_key(|(at, _)| *at);
        let letters =
            self.dead_letters.iter().map(|it| format!("dead letter after {}: {:?}", it.count, it.cause));
        let lines: Vec<_> = events.into_iter().map(|(_, line)| line).chain(letters).collect();
        write!(f, "[{}]", lines.join("; "))
    }
}
