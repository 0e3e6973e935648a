//! Histories that break one rule each, beside the nearest ones that are right.

use super::AcknowledgeType::{Accept, Reject, Release};
use super::DeadLetterCause::{DeliveryLimit, Rejected};
use super::QueueRule::*;
use super::*;

const CONFIG: QueueConfig = QueueConfig { delivery_limit: 3, keeps_key_order: true, has_dead_letters: true };
const NO_DEAD_LETTERS: QueueConfig = QueueConfig { has_dead_letters: false, ..CONFIG };
const CONFIRMED: Outcome<()> = Outcome::Ok(());
const UNKNOWN: Outcome<()> = Outcome::Unknown(String::new());
const REFUSED: Outcome<()> = Outcome::Failed(String::new());

/// Builds a history in which one thing happens after the other, and all records have the same key.
#[derive(Clone)]
struct Script {
    history: QueueHistory,
    epoch: Option<LeaderEpoch>,
    clock: u64,
}

/// A queue that has finished so many records in the end.
fn finished(records: u64) -> Script {
    let end = Offset::new(records);
    let history = QueueHistory { start: end, log_end: end, ..QueueHistory::default() };
    Script { history, epoch: Some(LeaderEpoch::new(1)), clock: 0 }
}

impl Script {
    fn tick(&mut self) -> At {
        self.clock += 1;
        At::nanos(self.clock)
    }

    fn leader(self, epoch: impl Into<Option<u32>>) -> Self {
        Self { epoch: epoch.into().map(LeaderEpoch::new), ..self }
    }

    fn deliver(mut self, offset: u64, count: u16) -> Self {
        let delivery = Delivery {
            offset: Offset::new(offset),
            key: Some(b"k".to_vec()),
            count,
            member: ClientRef::new(1),
            epoch: self.epoch,
            invoked: self.tick(),
            completed: self.tick(),
        };
        self.history.deliveries.push(delivery);
        self
    }

    fn answer(mut self, offset: u64, kind: AcknowledgeType, outcome: Outcome<()>) -> Self {
        let acknowledgement = Acknowledgement {
            offset: Offset::new(offset),
            kind,
            member: ClientRef::new(1),
            epoch: self.epoch,
            invoked: self.tick(),
            completed: self.tick(),
            outcome,
        };
        self.history.acknowledgements.push(acknowledgement);
        self
    }

    fn deliver_and_accept(self, offset: u64, count: u16) -> Self {
        self.deliver(offset, count).answer(offset, Accept, CONFIRMED)
    }

    fn lose_fetch(mut self, records_max: usize) -> Self {
        let invoked = self.tick();
        self.history.lost_fetches.push(LostFetch { invoked, records_max });
        self
    }

    fn dead_letter(mut self, offset: u64, count: u16, cause: DeadLetterCause) -> Self {
        self.history.dead_letters.push(DeadLetter { offset: Offset::new(offset), count, cause });
        self
    }

    fn broken_with(&self, config: QueueConfig) -> Vec<(u64, QueueRule)> {
        self.history.check(config).iter().map(|it| (it.offset.get(), it.rule)).collect()
    }

    fn broken(&self) -> Vec<(u64, QueueRule)> {
        self.broken_with(CONFIG)
    }
}

#[test]
fn a_finished_record_was_accepted_or_given_up() {
    assert_eq!(finished(1).deliver_and_accept(0, 1).broken(), []);
    assert_eq!(finished(1).deliver(0, 1).answer(0, Accept, UNKNOWN).broken(), []);
    assert_eq!(finished(2).deliver_and_accept(1, 1).broken(), [(0, Lost)]);
    assert_eq!(finished(1).deliver(0, 1).answer(0, Accept, REFUSED).broken(), [(0, Lost)]);
    assert_eq!(finished(1).deliver(0, 1).answer(0, Release, CONFIRMED).broken(), [(0, Lost)]);
}

#[test]
fn without_dead_letters_a_skipped_record_was_rejected_or_has_had_all_attempts() {
    let twice = finished(1).deliver(0, 1).deliver(0, 2);
    assert_eq!(twice.broken_with(NO_DEAD_LETTERS), [(0, Lost)]);
    assert_eq!(twice.clone().deliver(0, 3).broken_with(NO_DEAD_LETTERS), []);
    assert_eq!(twice.clone().lose_fetch(1).broken_with(NO_DEAD_LETTERS), []);
    assert_eq!(twice.answer(0, Reject, CONFIRMED).broken_with(NO_DEAD_LETTERS), []);
}

#[test]
fn only_a_former_leader_delivers_a_record_whose_end_was_confirmed() {
    let accepted = || finished(1).deliver_and_accept(0, 1);
    assert_eq!(accepted().deliver(0, 2).broken(), [(0, DeliveredAfterEnd)]);
    assert_eq!(accepted().leader(2).deliver(0, 1).broken(), [(0, DeliveredAfterEnd)]);
    assert_eq!(accepted().leader(0).deliver(0, 1).broken(), []);
    assert_eq!(accepted().leader(None).deliver(0, 1).broken(), []);
    let rejected = finished(1).deliver(0, 1).answer(0, Reject, CONFIRMED).dead_letter(0, 1, Rejected);
    assert_eq!(rejected.leader(2).deliver(0, 1).broken(), [(0, DeliveredAfterEnd)]);
}

#[test]
fn an_acceptance_without_a_response_may_not_count() {
    let unknown = finished(1).deliver(0, 1).answer(0, Accept, UNKNOWN);
    assert_eq!(unknown.leader(2).deliver_and_accept(0, 1).broken(), []);
}

#[test]
fn a_former_leader_confirms_nothing() {
    let replaced = || finished(1).deliver(0, 1).leader(2).deliver_and_accept(0, 1).leader(1);
    assert_eq!(replaced().answer(0, Accept, UNKNOWN).broken(), []);
    assert_eq!(replaced().answer(0, Accept, CONFIRMED).broken(), [(0, DeliveredAfterEnd)]);
}

#[test]
fn every_counted_attempt_was_made() {
    assert_eq!(finished(1).deliver_and_accept(0, 2).broken(), [(0, CountTooHigh)]);
    assert_eq!(finished(1).deliver(0, 1).leader(2).deliver_and_accept(0, 3).broken(), [(0, CountTooHigh)]);
    assert_eq!(finished(1).deliver(0, 1).dead_letter(0, 3, DeliveryLimit).broken(), [(0, CountTooHigh)]);
    let exhausted = finished(1).deliver(0, 1).deliver(0, 2).deliver(0, 3);
    assert_eq!(exhausted.deliver_and_accept(0, 4).broken(), [(0, CountTooHigh)]);
}

#[test]
fn a_lost_fetch_explains_one_later_attempt_of_as_many_records_as_it_asked_for() {
    let two = |script: Script| script.deliver_and_accept(0, 2).deliver_and_accept(1, 2).broken();
    assert_eq!(two(finished(2).lose_fetch(2)), []);
    assert_eq!(two(finished(2).lose_fetch(1)), [(1, CountTooHigh)]);
    assert_eq!(finished(1).lose_fetch(9).deliver_and_accept(0, 3).broken(), [(0, CountTooHigh)]);
    assert_eq!(finished(1).deliver_and_accept(0, 2).lose_fetch(9).broken(), [(0, CountTooHigh)]);
}

#[test]
fn only_a_change_of_leader_takes_an_attempt_back_and_only_one() {
    let twice = || finished(1).deliver(0, 1).deliver(0, 2);
    assert_eq!(twice().leader(2).deliver(0, 2).leader(3).deliver_and_accept(0, 2).broken(), []);
    assert_eq!(twice().leader(0).deliver(0, 1).leader(1).deliver_and_accept(0, 3).broken(), []);
    assert_eq!(twice().deliver_and_accept(0, 2).broken(), [(0, CountTooLow)]);
    assert_eq!(twice().leader(2).deliver_and_accept(0, 1).broken(), [(0, CountTooLow)]);
}

#[test]
fn a_record_that_is_given_up_has_at_least_one_dead_letter() {
    let rejected = finished(1).deliver(0, 1).answer(0, Reject, CONFIRMED);
    assert_eq!(rejected.broken(), [(0, MissingDeadLetter)]);
    assert_eq!(rejected.dead_letter(0, 1, Rejected).dead_letter(0, 1, Rejected).broken(), []);
    let exhausted = finished(1).deliver(0, 1).deliver(0, 2).deliver(0, 3);
    assert_eq!(exhausted.broken(), [(0, MissingDeadLetter)]);
    assert_eq!(exhausted.dead_letter(0, 3, DeliveryLimit).broken(), []);
}

#[test]
fn a_dead_letter_names_a_true_reason() {
    let once = || finished(1).deliver(0, 1);
    assert_eq!(once().dead_letter(0, 1, DeliveryLimit).broken(), [(0, FalseDeadLetter)]);
    assert_eq!(
        once().answer(0, Reject, REFUSED).dead_letter(0, 1, Rejected).broken(),
        [(0, FalseDeadLetter)]
    );
    let rejected = once().answer(0, Reject, UNKNOWN).dead_letter(0, 1, Rejected);
    assert_eq!(rejected.broken(), []);
    assert_eq!(rejected.broken_with(NO_DEAD_LETTERS), [(0, FalseDeadLetter)]);
}

#[test]
fn a_record_waits_for_the_end_of_the_previous_one_of_its_key() {
    let held = finished(2).deliver(0, 1).deliver_and_accept(1, 1).answer(0, Accept, CONFIRMED);
    assert_eq!(held.broken(), [(1, OutOfKeyOrder)]);
    assert_eq!(held.broken_with(QueueConfig { keeps_key_order: false, ..CONFIG }), []);
    let unstored = || finished(2).deliver(0, 1).answer(0, Accept, UNKNOWN).deliver_and_accept(1, 1);
    assert_eq!(unstored().broken(), []);
    assert_eq!(unstored().leader(2).deliver_and_accept(0, 1).broken(), [(1, OutOfKeyOrder)]);
    assert_eq!(unstored().leader(0).deliver(0, 1).broken(), []);
}

#[test]
fn a_record_whose_last_lock_has_expired_frees_its_key() {
    let exhausted = finished(2).deliver(0, 1).deliver(0, 2).deliver(0, 3).dead_letter(0, 3, DeliveryLimit);
    assert_eq!(exhausted.deliver_and_accept(1, 1).answer(0, Accept, CONFIRMED).broken(), []);
}

#[test]
fn the_group_finishes_everything() {
    let mut script = finished(1).deliver_and_accept(0, 1).deliver(1, 1);
    script.history.log_end = Offset::new(3);
    assert_eq!(script.broken(), [(1, Unfinished)]);
}
