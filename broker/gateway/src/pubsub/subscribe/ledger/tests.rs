//! Commits, leases and releases for a subscriber with a window of 40 records.

use vltava_model::{PartitionIndex, TopicId};

use super::*;

const A: TopicPartition = TopicPartition::new(TopicId::new(1), PartitionIndex::new(0));
const B: TopicPartition = TopicPartition::new(TopicId::new(2), PartitionIndex::new(0));
const TIMEOUT: Duration = Duration::from_secs(60);
const LEASE: Duration = Duration::from_secs(5);

fn assign(
    ledger: &mut DeliveryLedger,
    partition: TopicPartition,
    committed_offset: Option<u64>,
    metadata: &str,
) {
    let topic = if partition == A { "a" } else { "b" }.to_owned();
    let metadata = metadata.to_owned();
    ledger.assign(partition, &AssignedPartition { topic, committed_offset, metadata, ..Default::default() });
}

fn is_allowed(ledger: &mut DeliveryLedger, partition: TopicPartition, now: Instant) -> bool {
    matches!(ledger.allow(partition, 1, now), Allowance::Now(_))
}

/// Has delivered this many times ten records of `A`, out of a window of 40.
fn ledger(deliveries: u64, now: Instant) -> DeliveryLedger {
    let window = DeliveryWindow::new(Some(40), TIMEOUT, now);
    let mut ledger = DeliveryLedger::new(window, NoticeQueue::new(true), LEASE, now);
    assign(&mut ledger, A, Some(0), "");
    assert!(!is_allowed(&mut ledger, A, now));
    assert_eq!(confirmed_actions(&mut ledger, now), ["commit a 0"]);
    for first in (0..deliveries).map(|index| index * 10) {
        assert!(is_allowed(&mut ledger, A, now));
        let work = Work { records: 10, bytes: 100 };
        let delivery =
            OpenDelivery { partition: A, first: Offset::new(first), last: Offset::new(first + 9), work };
        ledger.deliver(delivery, Offset::new(first + 10), now);
    }
    ledger
}

fn confirmed_actions(ledger: &mut DeliveryLedger, now: Instant) -> Vec<String> {
    let mut lines = Vec::new();
    for action in ledger.take_actions(now) {
        match action {
            Action::Commit(commit) => {
                ledger.confirm_commit();
                lines.extend(commit.partitions.iter().map(|it| {
                    format!("commit {} {} {}", it.topic, it.offset, it.metadata).trim_end().to_owned()
                }));
            }
            Action::Release(release) => {
                lines.extend(release.partitions.iter().map(|it| format!("release {}", it.topic)))
            }
            other => panic!("unexpected {other:?}"),
        }
    }
    lines
}

#[test]
fn nothing_is_committed_past_an_unacknowledged_record() {
    let now = Instant::now();
    let mut ledger = ledger(3, now);
    ledger.skip_to(A, Offset::new(35));
    assert!([3, 1, 1, 0].into_iter().all(|id| ledger.acknowledge(id, now)));
    assert!(!ledger.acknowledge(4, now));
    assert!(ledger.take_actions(now).is_empty());
    assert_eq!(ledger.next_deadline(), Some(now + COMMIT_INTERVAL));
    assert_eq!(confirmed_actions(&mut ledger, now + COMMIT_INTERVAL), ["commit a 10"]);
    ledger.acknowledge(2, now);
    assert_eq!(confirmed_actions(&mut ledger, now + LEASE), ["commit a 35"]);
    assert_eq!(ledger.next_deadline(), None, "an idle subscriber needs no timer");
}

#[test]
fn a_full_window_waits_for_an_acknowledgement() {
    let now = Instant::now();
    let mut ledger = ledger(4, now);
    assert!(!is_allowed(&mut ledger, A, now));
    ledger.acknowledge(3, now);
    assert!(is_allowed(&mut ledger, A, now));
}

#[test]
fn a_lease_starts_when_its_commit_is_sent() {
    let now = Instant::now();
    let mut ledger = ledger(1, now);
    assert!(!is_allowed(&mut ledger, A, now + LEASE));
    assert_eq!(ledger.take_actions(now + LEASE).len(), 1);
    assert!(!is_allowed(&mut ledger, A, now + LEASE));
    // The broker was frozen while the confirmation waited in its socket.
    ledger.confirm_commit();
    assert!(!is_allowed(&mut ledger, A, now + 2 * LEASE));
    assert_eq!(confirmed_actions(&mut ledger, now + 2 * LEASE), ["commit a 0"]);
    assert!(is_allowed(&mut ledger, A, now + 2 * LEASE));
}

#[test]
fn a_start_position_is_committed_before_its_first_delivery() {
    let now = Instant::now();
    let mut ledger = ledger(1, now);
    ledger.acknowledge(1, now);
    assert_eq!(ledger.take_commits(now).len(), 1);
    assign(&mut ledger, B, None, "");
    ledger.start(B, Offset::new(7), now);
    ledger.confirm_commit();
    assert!(!is_allowed(&mut ledger, B, now));
    assert_eq!(confirmed_actions(&mut ledger, now), ["commit b 7"]);
    assert!(is_allowed(&mut ledger, B, now));
}

#[test]
fn a_revoked_partition_is_kept_until_its_last_acknowledgement() {
    vltava_model::seeded::plant(std::env::var(vltava_model::seeded::VARIABLE).ok().as_deref()).unwrap();
    let mut now = Instant::now();
    let mut ledger = ledger(3, now);
    ledger.revoke(A);
    for (id, actions) in
        [(1, &["commit a 10"][..]), (2, &["commit a 20"]), (3, &["commit a 30", "release a"])]
    {
        now += TIMEOUT - LEASE;
        assert!(!ledger.check_overdue(now) && ledger.take_actions(now).is_empty());
        ledger.acknowledge(id, now);
        assert_eq!(confirmed_actions(&mut ledger, now), actions);
    }
    let kinds: Vec<_> = ledger.notices.take(usize::MAX).iter().map(|it| it.kind()).collect();
    assert_eq!(kinds, [NoticeKind::Assigned, NoticeKind::Revoking, NoticeKind::Revoked]);
    assert!(ledger.acknowledge_offset(A, Offset::new(29), now), "a repetition is no error");
}

#[test]
fn an_offset_acknowledges_all_records_up_to_it() {
    let start = Instant::now();
    let mut ledger = ledger(4, start);
    let now = start + LEASE;
    assert!(!ledger.acknowledge_offset(A, Offset::new(40), now));
    for offset in [14, 14, 3] {
        assert!(ledger.acknowledge_offset(A, Offset::new(offset), now));
    }
    assert_eq!(confirmed_actions(&mut ledger, now), ["commit a 15"]);
    assert_eq!(ledger.oldest_delivery().unwrap().1.work, Work { records: 5, bytes: 50 });
    let now = start + TIMEOUT;
    assert!(ledger.acknowledge_offset(A, Offset::new(15), now));
    assert!(!ledger.check_overdue(now + TIMEOUT - LEASE), "progress in a delivery restarts the timeout");
    ledger.acknowledge(2, now);
    assert_eq!(confirmed_actions(&mut ledger, now), ["commit a 20"]);
    assert!(ledger.acknowledge_offset(A, Offset::new(39), now));
    assert_eq!(ledger.oldest_delivery(), None);
}

#[test]
fn only_acknowledging_the_oldest_delivery_restarts_the_timeout() {
    let now = Instant::now();
    let mut ledger = ledger(3, now);
    ledger.acknowledge(1, now + LEASE);
    ledger.acknowledge(3, now + TIMEOUT);
    assert!(!ledger.check_overdue(now + TIMEOUT));
    assert!(ledger.check_overdue(now + LEASE + TIMEOUT));
    assert_eq!(
        confirmed_actions(&mut ledger, now + LEASE + TIMEOUT),
        ["commit a 10 vltava.overdue-delivery"]
    );
}

#[test]
fn an_overdue_record_is_reported_until_it_is_acknowledged_and_a_skip_for_a_while() {
    let now = Instant::now();
    let mut ledger = ledger(0, now);
    assign(&mut ledger, B, Some(7), "vltava.overdue-delivery");
    let now = now + LEASE;
    assert!(!is_allowed(&mut ledger, B, now));
    assert_eq!(confirmed_actions(&mut ledger, now), ["commit b 7 vltava.overdue-delivery"]);
    let offset = Offset::new(7);
    let delivery =
        OpenDelivery { partition: B, first: offset, last: offset, work: Work { records: 1, bytes: 1 } };
    let id = ledger.deliver(delivery, Offset::new(8), now);
    ledger.acknowledge(id, now);
    ledger.skip_records(A, Offset::new(5), now);
    assert_eq!(
        confirmed_actions(&mut ledger, now + LEASE),
        ["commit a 5 vltava.skipped-records", "commit b 8"]
    );
    ledger.skip_to(A, Offset::new(6));
    assert_eq!(confirmed_actions(&mut ledger, now + SKIP_REPORT_TIME), ["commit a 6"]);
}

#[test]
fn guesses_stay_in_one_partition_until_the_window_has_room_or_the_silence_is_long() {
    let start = Instant::now();
    let at = |seconds| start + Duration::from_secs(seconds);
    let window = DeliveryWindow::new(None, 5 * TIMEOUT, start);
    let mut ledger = DeliveryLedger::new(window, NoticeQueue::new(false), LEASE, start);
    assign(&mut ledger, A, Some(0), "");
    assign(&mut ledger, B, Some(0), "");
    let deliver = |ledger: &mut DeliveryLedger, partition, offset, now| {
        let (first, work) = (Offset::new(offset), Work { records: 1, bytes: 100 });
        ledger.deliver(OpenDelivery { partition, first, last: first, work }, Offset::new(offset + 1), now)
    };
    let only = |ledger: &mut DeliveryLedger, now, best| {
        ledger.confinement(now, || Some(best)).map(|it| it.partition)
    };
    let first = deliver(&mut ledger, B, 0, start);
    assert_eq!(only(&mut ledger, at(5), A), None);
    assert_eq!(only(&mut ledger, at(6), A), Some(A));
    let guessed: Vec<_> = (0..100).map(|offset| deliver(&mut ledger, A, offset, at(6))).collect();
    assert_eq!(only(&mut ledger, at(35), B), Some(A));
    assert_eq!(only(&mut ledger, at(36), B), None, "the partition may have too few records for a batch");
    ledger.acknowledge(first, at(40));
    assert_eq!(only(&mut ledger, at(50), B), Some(A), "another pause continues the same guess");
    assert!(ledger.window.timeout() > 5 * TIMEOUT, "records are held back");
    guessed.into_iter().for_each(|id| assert!(ledger.acknowledge(id, at(50))));
    assert_eq!(only(&mut ledger, at(50), B), None);
}
