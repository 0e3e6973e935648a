//! Each test breaks a valid history, and then shows which circumstances excuse that.

use vltava_model::key_hash::partition_of_key;

use super::*;
use crate::queue::AcknowledgeType::{Accept, Reject, Release};

fn at(offset: u64) -> Position {
    Position { partition: 0, offset }
}

/// Jobs 0 and 1 have the same key, are at offsets 0 and 1, and were accepted at 1,000 and 2,000 ms.
fn valid(features: &[Feature]) -> CombinedHistory {
    let features = features.iter().copied().chain([Feature::ShareGroup]).collect();
    let mut history = CombinedHistory {
        setup: Setup { features, partitions: 1, has_record_copies: true, ..Setup::default() },
        end: Some(FinalState { scans: vec![Scan::default()], ..FinalState::default() }),
        ..CombinedHistory::default()
    };
    for _ in 0..2 {
        let job = history.send();
        history.append_and_accept(job, false);
    }
    history.assert_breaks(&[]);
    history
}

fn copy_of(job: JobId) -> LogRecord {
    LogRecord { job, is_redriven: false, is_committed: true, first_seen_ms: 100 }
}

impl CombinedHistory {
    fn final_state(&mut self) -> &mut FinalState {
        self.end.as_mut().expect("the history is complete")
    }

    fn send(&mut self) -> JobId {
        self.jobs.push(Job { key: "a".to_owned(), outcome: WriteOutcome::Committed(10), ..Job::default() });
        self.jobs.len() - 1
    }

    fn append_and_accept(&mut self, job: JobId, is_redriven: bool) {
        let scan = &mut self.final_state().scans[0];
        let offset = scan.range.end;
        scan.range.end += 1;
        scan.offsets.insert(offset);
        self.observe(at(offset), LogRecord { is_redriven, ..copy_of(job) });
        self.deliver(offset, Accept, (offset as i64 + 1) * 1_000);
    }

    fn deliver(&mut self, offset: u64, kind: AcknowledgeType, received_ms: i64) {
        let acknowledgement =
            Some(Acknowledgement { kind, sent_ms: received_ms + 1, confirmed_ms: Some(received_ms + 2) });
        self.deliveries.push(Delivery { position: at(offset), received_ms, acknowledgement });
    }

    fn forget_deliveries(&mut self, offset: u64) {
        self.deliveries.retain(|delivery| delivery.position != at(offset));
    }

    fn add_dead_letter(&mut self, offset: u64, reason: DeadLetterReason) {
        let copy = Some(self.records[&at(offset)].job);
        self.dead_letters.insert(0, DeadLetter { source: at(offset), reason, copy });
        self.final_state().open_dead_letters.insert(0);
    }

    fn confirm_redrive(&mut self, offset: u64) {
        self.add_dead_letter(offset, DeadLetterReason::DeliveryLimit);
        self.redrives.insert(0, WriteOutcome::Committed(2_500));
        self.final_state().open_dead_letters.clear();
    }

    #[track_caller]
    fn assert_breaks(&self, rules: &[Rule]) {
        let violations = self.check();
        assert_eq!(violations.iter().map(|it| it.rule).collect::<Vec<_>>(), rules, "{violations:#?}");
    }
}

#[test]
fn a_committed_job_must_appear_exactly_once() {
    let mut history = valid(&[]);
    let job = history.send();
    history.assert_breaks(&[Rule::Lost]);
    history.jobs[job].outcome = WriteOutcome::Unknown;
    history.assert_breaks(&[]);
    history.append_and_accept(job, false);
    history.append_and_accept(job, false);
    history.assert_breaks(&[Rule::Duplicated]);
}

#[test]
fn an_offset_keeps_its_record() {
    let mut history = valid(&[]);
    history.observe(at(0), copy_of(1));
    history.assert_breaks(&[Rule::Conflicting]);
    history.final_state().scans[0].range.end = 1;
    history.assert_breaks(&[Rule::Conflicting, Rule::Lost]);
}

#[test]
fn compaction_removes_only_superseded_records() {
    let mut history = valid(&[]);
    history.final_state().scans[0].offsets.remove(&0);
    history.assert_breaks(&[Rule::Lost]);
    history.setup.features.insert(Feature::Compaction);
    history.assert_breaks(&[]);
    history.final_state().scans[0].offsets.remove(&1);
    history.assert_breaks(&[Rule::Lost]);
}

#[test]
fn an_aborted_record_supersedes_nothing() {
    let mut history = valid(&[Feature::Compaction]);
    history.jobs[1].outcome = WriteOutcome::Failed;
    history.records.insert(at(1), LogRecord { is_committed: false, ..copy_of(1) });
    history.final_state().scans[0].offsets.clear();
    history.assert_breaks(&[Rule::Lost]);
}

#[test]
fn a_gap_in_an_earlier_scan_is_a_loss() {
    let mut history = valid(&[Feature::Tiering]);
    history.scans.push(Scan { partition: 0, range: 0..2, offsets: [1].into(), is_remote: true });
    history.assert_breaks(&[Rule::Lost]);
}

#[test]
fn retention_overtakes_only_a_group_that_it_need_not_wait_for() {
    let mut history = valid(&[]);
    history.final_state().scans[0].range.start = 1;
    history.forget_deliveries(0);
    history.assert_breaks(&[Rule::Lost, Rule::Skipped]);
    history.setup.features.insert(Feature::Retention);
    history.assert_breaks(&[]);
    history.setup.is_retained_until_consumed = true;
    history.assert_breaks(&[Rule::Skipped]);
}

#[test]
fn the_group_must_read_an_added_partition() {
    let mut history = valid(&[Feature::AddedPartitions]);
    let job = history.send();
    history.observe(Position { partition: 1, offset: 0 }, copy_of(job));
    history.final_state().scans.push(Scan {
        partition: 1,
        range: 0..1,
        offsets: [0].into(),
        is_remote: false,
    });
    history.assert_breaks(&[Rule::Skipped]);
}

#[test]
fn an_aborted_job_may_be_read_uncommitted_but_not_redriven() {
    let mut history = valid(&[]);
    history.jobs[0].outcome = WriteOutcome::Failed;
    history.assert_breaks(&[Rule::AbortedVisible]);
    history.records.insert(at(0), LogRecord { is_committed: false, ..copy_of(0) });
    history.assert_breaks(&[]);
    history.confirm_redrive(0);
    history.append_and_accept(0, true);
    history.assert_breaks(&[Rule::AbortedVisible]);
}

#[test]
fn a_scheduled_job_respects_its_due_time_and_a_timely_cancellation() {
    let mut history = valid(&[]);
    history.jobs[0].due_ms = Some(200);
    history.assert_breaks(&[Rule::DeliveredEarly]);
    history.jobs[0].due_ms = Some(100);
    history.jobs[0].cancellation = Some(WriteOutcome::Committed(100));
    history.assert_breaks(&[]);
    history.jobs[0].cancellation = Some(WriteOutcome::Committed(20));
    history.assert_breaks(&[Rule::CancelledDelivered]);
}

#[test]
fn added_partitions_must_not_separate_a_scheduled_job_from_its_key() {
    let mut history = valid(&[]);
    let mut keys = (0..100).map(|number| format!("key {number}"));
    history.jobs[0].key = keys.find(|key| partition_of_key(key.as_bytes(), 2).get() == 1).unwrap();
    history.jobs[0].due_ms = Some(5_000);
    history.records.insert(at(0), LogRecord { first_seen_ms: 5_000, ..copy_of(0) });
    history.final_state().scans.push(Scan { partition: 1, ..Scan::default() });
    history.assert_breaks(&[]);
    history.expansions.push(Expansion {
        is_of_scheduled_topic: false,
        count: 2,
        sent_ms: 20,
        confirmed_ms: 30,
    });
    history.assert_breaks(&[Rule::Misplaced]);
    history.expansions[0].is_of_scheduled_topic = true;
    history.assert_breaks(&[Rule::ExpandedWhileWaiting]);
}

#[test]
fn a_redrive_appends_exactly_once_and_closes_its_dead_letter() {
    let mut history = valid(&[]);
    history.confirm_redrive(0);
    history.assert_breaks(&[Rule::RedriveLost]);
    history.append_and_accept(0, true);
    history.assert_breaks(&[]);
    history.append_and_accept(0, true);
    history.final_state().open_dead_letters.insert(0);
    history.assert_breaks(&[Rule::RedrivenTwice, Rule::WronglyListed]);
}

#[test]
fn a_redrive_must_not_follow_a_newer_value_in_a_compacted_topic() {
    for (job, rules) in [(0, &[Rule::Overwritten][..]), (1, &[])] {
        let mut history = valid(&[Feature::Compaction]);
        history.confirm_redrive(job as u64);
        history.append_and_accept(job, true);
        history.assert_breaks(rules);
    }
}

#[test]
fn a_rejected_record_needs_a_listed_dead_letter_with_its_copy() {
    let mut history = valid(&[]);
    history.forget_deliveries(0);
    history.deliver(0, Reject, 1_000);
    history.assert_breaks(&[Rule::Skipped]);
    history.add_dead_letter(0, DeadLetterReason::Rejected);
    history.assert_breaks(&[]);
    history.final_state().open_dead_letters.clear();
    for copy in [None, Some(1)] {
        history.dead_letters.get_mut(&0).unwrap().copy = copy;
        history.assert_breaks(&[Rule::FalseDeadLetter, Rule::WronglyListed]);
    }
}

#[test]
fn a_dead_letter_needs_a_true_reason() {
    for reason in [DeadLetterReason::Rejected, DeadLetterReason::Expired] {
        let mut history = valid(&[Feature::TimeToLive]);
        history.add_dead_letter(0, reason);
        history.assert_breaks(&[Rule::FalseDeadLetter]);
    }
}

#[test]
fn a_stale_job_expires_unless_it_was_scheduled() {
    let mut history = valid(&[Feature::TimeToLive]);
    history.jobs[0].is_stale = true;
    history.assert_breaks(&[Rule::ExpiredDelivered]);
    history.forget_deliveries(0);
    history.add_dead_letter(0, DeadLetterReason::Expired);
    history.assert_breaks(&[]);
    history.jobs[0].due_ms = Some(0);
    history.assert_breaks(&[Rule::FalseDeadLetter]);
}

#[test]
fn a_reset_replays_every_record_once() {
    let mut history = valid(&[]);
    history.deliver(0, Accept, 4_000);
    history.assert_breaks(&[Rule::FinishedTwice]);
    history.resets.push(Reset { partition: 0, sent_ms: 3_000, offset: Some(0), settled_ms: Some(3_010) });
    history.assert_breaks(&[Rule::NotReplayed]);
    history.deliver(1, Accept, 5_000);
    history.assert_breaks(&[]);
    history.deliver(1, Accept, 6_000);
    history.assert_breaks(&[Rule::FinishedTwice]);
}

#[test]
fn a_retried_record_must_not_be_overtaken_by_its_key() {
    let mut history = valid(&[Feature::KeyOrder]);
    history.forget_deliveries(0);
    history.deliver(0, Release, 1_000);
    history.deliver(0, Accept, 3_000);
    history.assert_breaks(&[Rule::OutOfKeyOrder]);
    history.jobs[1].key = "b".to_owned();
    history.assert_breaks(&[]);
}

#[test]
fn only_features_with_an_effect_count_as_exercised() {
    let mut history = valid(Feature::ALL);
    assert_eq!(history.exercised(), Features::from([Feature::ShareGroup]));
    history.final_state().scans[0].offsets.remove(&0);
    let pairs: Vec<_> = Pair::among(&history.exercised()).iter().map(Pair::to_string).collect();
    assert_eq!(pairs, ["compaction + share groups"]);
    assert_eq!(Pair::all().len(), Feature::ALL.len() * (Feature::ALL.len() - 1) / 2);
}
