//! The checker against good histories and broken ones.

use super::*;
use crate::check::{Options, Verdict, ViolationKind, check_events};
use crate::{Judgement, check};

fn checked(events: &[Event]) -> Verdict {
    check_events(events, Options { unavailable: Some(Duration::from_secs(20)), ..Options::default() })
}

#[test]
fn good_histories_pass() {
    let mut all = check::Counts::default();
    for seed in 0..60 {
        let verdict = checked(&good_history(seed, HistoryOptions::SMALL));
        assert_eq!(verdict.judgement(), Judgement::Pass, "seed {seed}: {:#?}", verdict.violations);
        let counts = verdict.counts;
        let accounted = counts.verified + counts.deleted + counts.trimmed;
        assert_eq!(counts.acked, accounted, "seed {seed}: every acked record is accounted for: {counts:?}");
        assert_eq!(counts.unknown, counts.unknown_appeared + counts.unknown_absent, "seed {seed}");
        all.verified += counts.verified;
        all.unknown_appeared += counts.unknown_appeared;
        all.unknown_absent += counts.unknown_absent;
        all.failed += counts.failed;
        all.deleted += counts.deleted;
        all.trimmed += counts.trimmed;
        all.repeated += counts.repeated;
        all.read_during_load += counts.read_during_load;
        all.commits += counts.commits;
        all.commits_fetched += counts.commits_fetched;
    }
    // Each of these must occur, or passing proves nothing.
    let check::Counts { verified, unknown_appeared, unknown_absent, failed, .. } = all;
    let check::Counts {
        deleted,
        trimmed,
        repeated,
        read_during_load: read_along,
        commits,
        commits_fetched,
        ..
    } = all;
    let seen = [verified, unknown_appeared, unknown_absent, failed, deleted, trimmed, repeated, read_along];
    let seen = [&seen[..], &[commits, commits_fetched]].concat();
    assert!(seen.iter().all(|count| *count > 50), "{seen:?}");
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn every_kind_of_violation_is_found_and_is_of_that_kind() {
    let good: Vec<Vec<Event>> = (0..25).map(|seed| good_history(seed, HistoryOptions::SMALL)).collect();
    for kind in ViolationKind::ALL {
        let mut broken = 0;
        for (seed, good) in (0..).zip(&good) {
            let mut events = good.clone();
            let Some(place) = break_history(&mut events, kind, seed) else { continue };
            broken += 1;
            let violations = checked(&events).violations;
            let found: Vec<ViolationKind> = violations.counts().map(|(kind, _)| kind).collect();
            assert_eq!(found, [kind], "seed {seed}, {place}: {:#?}", violations.detailed());
            let violation = &violations.detailed()[0];
            let explained = !violation.operations.is_empty()
                || matches!(kind, ViolationKind::Hole | ViolationKind::Unavailable);
            assert!(explained, "seed {seed}: {violation:?}");
        }
        assert!(broken >= 18, "{kind}: only {broken} of 25 histories had a place for it");
    }
}

/// Makes all records of partition 1 unreadable, and returns how many were acknowledged.
fn lose_all(events: &mut [Event]) -> u64 {
    let lost = events.iter().filter_map(|event| match event {
        Event::Produce(Produce { partition, count, outcome: Outcome::Ok(_), .. }) => {
            Some((*partition, *count))
        }
        _ => None,
    });
    let partition = PartitionRef::new(1);
    let lost: u64 = lost.filter(|(of, _)| *of == partition).map(|(_, count)| u64::from(count)).sum();
    for event in events {
        if let Event::Poll(poll) = event
            && poll.partition == partition
        {
            poll.seen.clear();
            poll.high_watermark = Some(Offset::ZERO);
        }
    }
    lost
}

#[test]
fn a_lost_record_is_found_even_if_its_ack_had_no_offset() {
    let mut events = good_history(1, HistoryOptions::SMALL);
    for event in &mut events {
        if let Event::Produce(Produce { acks: Acks::All, outcome: Outcome::Ok(offset), .. }) = event {
            *offset = None;
        }
    }
    let verdict = checked(&events);
    assert_eq!(verdict.judgement(), Judgement::Pass, "{:#?}", verdict.violations);
    assert!(verdict.counts.verified > 20);
    let lost = lose_all(&mut events);
    assert_eq!(checked(&events).violations.count(ViolationKind::LostWrite), lost);
}

#[test]
fn all_violations_are_counted_and_the_first_are_detailed() {
    let mut events = good_history(1, HistoryOptions::SMALL);
    let lost = lose_all(&mut events);
    let violations = checked(&events).violations;
    assert!(lost > 20);
    assert_eq!(violations.count(ViolationKind::LostWrite), lost);
    assert_eq!(violations.total(), lost);
    assert_eq!(violations.detailed().len(), 20);
}

#[test]
fn a_truncated_or_partly_read_history_is_inconclusive() {
    let mut events = good_history(2, HistoryOptions::SMALL);
    events.pop();
    assert_eq!(checked(&events).judgement(), Judgement::Inconclusive);

    let mut events = good_history(2, HistoryOptions::SMALL);
    let is_final = |event: &Event| matches!(event, Event::Poll(poll) if poll.reading == Reading::Final);
    let last = events.iter().rposition(is_final).unwrap();
    if let Event::Poll(poll) = &mut events[last] {
        poll.seen.truncate(1);
    }
    let verdict = checked(&events);
    // Records that were read during the load count as verified; the rest is unread.
    assert_eq!(verdict.violations.total(), 0, "{:#?}", verdict.violations);
    events.retain(|event| !is_final(event));
    let verdict = checked(&events);
    assert_eq!(verdict.violations.total(), 0, "{:#?}", verdict.violations);
}

#[test]
fn a_history_is_the_same_from_the_same_seed() {
    assert_eq!(good_history(7, HistoryOptions::SMALL), good_history(7, HistoryOptions::SMALL));
    assert_ne!(good_history(7, HistoryOptions::SMALL), good_history(8, HistoryOptions::SMALL));
}

#[test]
fn a_file_gives_the_same_verdict_as_the_events_and_names_the_same_operations() {
    let mut events = good_history(3, HistoryOptions::SMALL);
    break_history(&mut events, ViolationKind::Reorder, 3).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("history");
    let mut writer = crate::format::Writer::new(std::fs::File::create(&path).unwrap()).unwrap();
    events.iter().for_each(|event| writer.append(event).unwrap());
    writer.finish().unwrap();
    let of_file = check::check_file(&path, Options::default()).unwrap();
    let of_events = check_events(&events, Options::default());
    assert_eq!(of_file.violations, of_events.violations);
    assert_eq!(of_file.counts, of_events.counts);
    assert_eq!(of_file.figures, of_events.figures);
    assert_eq!(of_file.liveness, of_events.liveness);
    let bytes = std::fs::read(&path).unwrap();
    std::fs::write(&path, &bytes[..bytes.len() - 1]).unwrap();
    let torn = check::check_file(&path, Options::default()).unwrap();
    assert_eq!(torn.ended, None);
}
