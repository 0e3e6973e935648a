//! Checks the contents of the topic, which producers, scheduled delivery and redrives write.

use std::collections::BTreeSet;

use vltava_model::key_hash::partition_of_key;

use super::check::broken;
use super::{CombinedHistory, Feature, FinalState, Job, JobId, Position, Rule, Violation, WriteOutcome};

/// How far the cluster time may be ahead of the clients' clock.
const CLOCK_TOLERANCE_MS: i64 = 50;
/// How long a broker may use an old partition count in a run without faults.
const METADATA_DELAY_MS: i64 = 1_000;

impl Job {
    pub(super) fn is_cancelled_in_time(&self) -> bool {
        let Some(WriteOutcome::Committed(cancelled_ms)) = self.cancellation else { return false };
        self.due_ms.is_some_and(|due_ms| cancelled_ms + CLOCK_TOLERANCE_MS < due_ms)
    }
}

impl CombinedHistory {
    pub(super) fn check_log(&self) -> Vec<Violation> {
        let mut violations = Vec::new();
        for (position, other) in &self.conflicts {
            let evidence = format!("{position:?} has both {:?} and {other:?}", self.records[position]);
            violations.push(Violation { rule: Rule::Conflicting, evidence });
        }
        for job in 0..self.jobs.len() {
            let mut rules = self.check_copies(job);
            rules.extend(self.end.iter().flat_map(|end| self.check_counts(job, end)));
            violations.extend(rules.into_iter().map(|rule| self.job_violation(rule, job)));
        }
        if let Some(end) = &self.end {
            let mut lost: BTreeSet<_> =
                self.scans.iter().chain(&end.scans).flat_map(|it| self.gaps(it)).collect();
            lost.retain(|position| !self.may_be_compacted(*position, end));
            lost.extend(self.records.keys().filter(|position| self.is_out_of_range(**position, end)));
            violations.extend(lost.into_iter().map(|position| self.record_violation(Rule::Lost, position)));
        }
        violations
    }

    fn check_copies(&self, id: JobId) -> BTreeSet<Rule> {
        let job = &self.jobs[id];
        let mut rules = BTreeSet::new();
        rules.extend(self.is_waiting_during_expansion(job).then_some(Rule::ExpandedWhileWaiting));
        let mut originals = 0;
        for (position, record) in self.records_of(id) {
            originals += usize::from(!record.is_redriven);
            let is_visible = record.is_committed || record.is_redriven || job.due_ms.is_some();
            let is_early =
                job.due_ms.is_some_and(|due_ms| record.first_seen_ms + CLOCK_TOLERANCE_MS < due_ms);
            rules.extend(broken([
                (Rule::Duplicated, originals > 1),
                (Rule::AbortedVisible, is_visible && job.outcome == WriteOutcome::Failed),
                (Rule::DeliveredEarly, is_early),
                (Rule::CancelledDelivered, job.is_cancelled_in_time()),
                (Rule::Misplaced, self.is_misplaced(job, position.partition)),
                (Rule::Overwritten, self.is_redriven_over_newer_value(*position, id)),
            ]));
        }
        rules
    }

    fn is_waiting_during_expansion(&self, job: &Job) -> bool {
        let WriteOutcome::Committed(committed_ms) = job.outcome else { return false };
        job.cancellation.is_none()
            && self.expansions.iter().any(|it| {
                it.is_of_scheduled_topic
                    && committed_ms < it.sent_ms
                    && job.due_ms.is_some_and(|due_ms| it.confirmed_ms + CLOCK_TOLERANCE_MS < due_ms)
            })
    }

    fn is_misplaced(&self, job: &Job, partition: u32) -> bool {
        let Some((due_ms, end)) = job.due_ms.zip(self.end.as_ref()) else { return false };
        // While both topics have the same count, a record keeps the partition that its producer chose.
        let may_use_old_count =
            self.setup.has_faults || self.expansions.iter().any(|it| it.is_of_scheduled_topic);
        let known = self
            .expansions
            .iter()
            .filter(|it| !may_use_old_count && it.confirmed_ms + METADATA_DELAY_MS < due_ms);
        let count_min = known.map(|it| it.count).max().unwrap_or(self.setup.partitions);
        (count_min..=end.scans.len() as u32)
            .all(|count| partition_of_key(job.key.as_bytes(), count).get() != partition)
    }

    fn is_redriven_over_newer_value(&self, position: Position, job: JobId) -> bool {
        self.setup.has(Feature::Compaction)
            && self
                .successors(position)
                .skip_while(|(_, record)| record.job == job || !self.is_committed(record))
                .any(|(_, record)| record.job == job && record.is_redriven)
    }

    /// Compares the number of a job's records with the number of writes.
    fn check_counts(&self, id: JobId, end: &FinalState) -> Vec<Rule> {
        let job = &self.jobs[id];
        let mut requested = 0;
        // By source, because the duplicates of a dead letter count once.
        let mut confirmed = BTreeSet::new();
        for (offset, outcome) in &self.redrives {
            let Some(letter) = self.dead_letters.get(offset) else { continue };
            if self.records.get(&letter.source).map(|record| record.job).or(letter.copy) == Some(id) {
                requested += usize::from(*outcome != WriteOutcome::Failed);
                confirmed.extend(outcome.is_committed().then_some(letter.source));
            }
        }
        let redriven = self.records_of(id).filter(|(_, record)| record.is_redriven).count();
        let is_expected =
            job.outcome.is_committed() && job.cancellation.is_none_or(|it| it == WriteOutcome::Failed);
        let is_missing = is_expected && self.records_of(id).all(|(_, record)| record.is_redriven);
        broken([
            (Rule::Lost, is_missing && !self.may_be_removed_unobserved(id, end)),
            (Rule::RedrivenTwice, redriven > requested),
            (Rule::RedriveLost, redriven < confirmed.len() && !self.may_be_removed_unobserved(id, end)),
        ])
        .collect()
    }

    /// Whether a record of this job, whose offset no client knows, may have been removed before any read it.
    fn may_be_removed_unobserved(&self, id: JobId, end: &FinalState) -> bool {
        let job = &self.jobs[id];
        let has_successor = self.records.values().any(|record| {
            record.job != id
                && self.jobs[record.job].key == job.key
                && self.is_committed(record)
                && record.first_seen_ms >= job.sent_ms
        });
        let is_trimmed =
            self.setup.has(Feature::Retention) && end.scans.iter().any(|scan| scan.range.start > 0);
        let has_dead_letter = self
            .dead_letters
            .values()
            .any(|it| it.copy == Some(id) && !self.records.contains_key(&it.source));
        (self.setup.has(Feature::Compaction) && (has_successor || is_trimmed))
            || (is_trimmed && (!self.setup.is_retained_until_consumed || has_dead_letter))
    }

    /// Tombstones outlast a run, so only retention removes the last record of a key.
    pub(super) fn may_be_compacted(&self, position: Position, end: &FinalState) -> bool {
        let key = &self.jobs[self.records[&position].job].key;
        let is_unobserved = |(id, job): (JobId, &Job)| {
            job.key == *key
                && job.outcome != WriteOutcome::Failed
                && !self.records_of(id).any(|(_, it)| self.is_committed(it))
        };
        self.setup.has(Feature::Compaction)
            && (self.successors(position).any(|(_, record)| self.is_committed(record))
                || (self.is_trimmed(position, end) && self.jobs.iter().enumerate().any(is_unobserved)))
    }

    /// Whether retention has deleted this offset.
    pub(super) fn is_trimmed(&self, position: Position, end: &FinalState) -> bool {
        let scan = end.scans.get(position.partition as usize);
        self.setup.has(Feature::Retention) && scan.is_some_and(|scan| position.offset < scan.range.start)
    }

    fn is_out_of_range(&self, position: Position, end: &FinalState) -> bool {
        let scan = end.scans.get(position.partition as usize);
        scan.is_none_or(|scan| !scan.range.contains(&position.offset)) && !self.is_trimmed(position, end)
    }
}
