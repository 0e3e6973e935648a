//! Transactional offsets: they take effect when the transaction commits, also for a coordinator that loads
//! them from a compacted log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use vltava_coordinator::transactions::Producer;
use vltava_coordinator::{
    Commit, CommitOffset, Context, Coordinator, GroupId, MovedOffset, OffsetAndMetadata, OffsetKey, Output,
    Record, Settings, SourceOffset, VerificationGuard,
};
use vltava_model::{ErrorCode, Offset, PartitionIndex, ProducerEpoch, ProducerId, Time};

fn group() -> GroupId {
    "billing".into()
}

fn producer(id: u64, epoch: u16) -> Producer {
    Producer { id: ProducerId::new(id), epoch: ProducerEpoch::new(epoch) }
}

fn key(partition: u32) -> OffsetKey {
    OffsetKey { topic: "orders".into(), partition: PartitionIndex::new(partition) }
}

#[derive(Clone, Debug)]
enum LogEntry {
    Record(Record),
    /// An end marker.
    End {
        producer: ProducerId,
        is_commit: bool,
    },
}

/// A coordinator with its log.
struct Fixture {
    groups: Coordinator,
    log: Vec<LogEntry>,
}

impl Fixture {
    fn new() -> Self {
        Self { groups: Coordinator::new(Arc::new(Settings::default())), log: Vec::new() }
    }

    fn run<T>(&mut self, action: impl FnOnce(&mut Coordinator, &mut Context, &mut Output) -> T) -> T {
        let mut output = Output::default();
        let mut random = || 0;
        let mut context = Context { now: Time::default(), wall_ms: 0, random: &mut random, members: 0 };
        let result = action(&mut self.groups, &mut context, &mut output);
        self.log.extend(output.records.into_iter().map(LogEntry::Record));
        result
    }

    /// Commits an offset, in a producer's transaction if there is one.
    fn commit(
        &mut self,
        by: Option<(Producer, Option<VerificationGuard>)>,
        partition: u32,
        offset: u64,
    ) -> Result<(), ErrorCode> {
        let offset = CommitOffset {
            key: key(partition),
            topic_id: None,
            offset: Some(Offset::new(offset)),
            leader_epoch: None,
            metadata: "".into(),
        };
        let commit =
            Commit { member: None, instance: None, generation: None, retention: None, offsets: vec![offset] };
        let results = self.run(|groups, context, output| match by {
            Some(by) => groups.commit_in_transaction(context, &group(), by, commit, output),
            None => groups.commit(context, &group(), commit, output),
        });
        results?.pop().expect("one offset has one result")
    }

    /// Commits a transactional offset, with a guard if the transaction needs verification.
    fn commit_in(&mut self, producer: Producer, partition: u32, offset: u64) {
        let guard = self.groups.guard();
        let committed = match self.commit(Some((producer, None)), partition, offset) {
            Err(ErrorCode::InvalidTxnState) => self.commit(Some((producer, Some(guard))), partition, offset),
            committed => committed,
        };
        committed.expect("it is committed");
    }

    /// Appends and applies an end marker.
    fn end(&mut self, id: u64, is_commit: bool) {
        let producer = ProducerId::new(id);
        self.log.push(LogEntry::End { producer, is_commit });
        self.groups.end_transaction(producer, is_commit);
    }

    fn offset(&self, partition: u32) -> Option<u64> {
        self.groups.committed(&group(), &key(partition)).map(|committed| committed.offset.get())
    }
}

fn replayed(log: &[LogEntry]) -> Coordinator {
    let mut groups = Coordinator::new(Arc::new(Settings::default()));
    for entry in log {
        match entry {
            LogEntry::Record(record) => groups.replay(record.clone()),
            LogEntry::End { producer, is_commit } => groups.end_transaction(*producer, *is_commit),
        }
    }
    groups.begin(Time::new(Duration::from_secs(1)));
    groups
}

#[test]
fn offsets_take_effect_when_their_transaction_commits() {
    for is_commit in [true, false] {
        let mut fixture = Fixture::new();
        fixture.commit(None, 0, 3).expect("the group is empty");
        fixture.commit_in(producer(1, 0), 0, 7);
        fixture.commit_in(producer(1, 0), 1, 8);
        for fails_over in [false, true] {
            if fails_over {
                fixture.groups = replayed(&fixture.log);
            }
            assert_eq!((fixture.offset(0), fixture.offset(1)), (Some(3), None));
            assert!(
                fixture.groups.is_pending(&group(), &key(0)) && !fixture.groups.is_pending(&group(), &key(2))
            );
        }
        fixture.end(1, is_commit);
        for fails_over in [false, true] {
            if fails_over {
                fixture.groups = replayed(&fixture.log);
            }
            let expected = if is_commit { (Some(7), Some(8)) } else { (Some(3), None) };
            assert_eq!((fixture.offset(0), fixture.offset(1)), expected);
            assert!(!fixture.groups.is_pending(&group(), &key(0)));
        }
    }
}

#[test]
fn the_first_offsets_need_a_verification_after_the_previous_transaction_ended() {
    let mut fixture = Fixture::new();
    let early = fixture.groups.guard();
    assert_eq!(fixture.commit(Some((producer(1, 0), None)), 0, 5), Err(ErrorCode::InvalidTxnState));
    fixture.commit(Some((producer(1, 0), Some(early))), 0, 7).expect("it was just verified");
    fixture.commit(Some((producer(1, 0), None)), 1, 7).expect("it has offsets here");
    assert_eq!(fixture.commit(Some((producer(1, 1), None)), 0, 5), Err(ErrorCode::InvalidTxnState));
    fixture.end(1, true);
    // The transaction was verified, and then it ended.
    let retry = Err(ErrorCode::CoordinatorLoadInProgress);
    assert_eq!(fixture.commit(Some((producer(1, 0), Some(early))), 0, 5), retry);
    fixture.commit(Some((producer(2, 0), Some(early))), 1, 9).expect("another producer's has not ended");
    for _ in 0..2 {
        fixture.run(|groups, _, output| groups.expire(0, |_, _| false, output));
        assert_eq!(fixture.commit(Some((producer(1, 0), Some(early))), 0, 5), retry, "also after pruning");
    }
    // Another coordinator can't know what ended before.
    fixture.groups = replayed(&fixture.log);
    assert_eq!(fixture.commit(Some((producer(3, 0), Some(early))), 0, 5), retry);
}

#[test]
fn retention_uses_the_lowest_committed_or_pending_offset() {
    let mut fixture = Fixture::new();
    fixture.commit(None, 0, 10).expect("the group is empty");
    fixture.commit_in(producer(1, 0), 0, 7);
    fixture.commit_in(producer(2, 0), 0, 12);
    fixture.commit_in(producer(2, 0), 1, 3);
    let lowest = |fixture: &Fixture| {
        let id = group();
        let all =
            fixture.groups.all_lowest_offsets(&id).map(|(key, at)| (key.partition.get(), at.offset.get()));
        all.collect::<Vec<_>>()
    };
    assert_eq!(lowest(&fixture), [(0, 7)], "partition 1 has no committed offset yet");
    fixture.end(1, false);
    assert_eq!(lowest(&fixture), [(0, 10)]);
    fixture.end(2, true);
    assert_eq!(lowest(&fixture), [(0, 12), (1, 3)]);
}

#[test]
fn a_group_with_nothing_but_pending_offsets_does_not_expire() {
    let mut fixture = Fixture::new();
    fixture.commit(None, 1, 1).expect("the group is empty");
    fixture.commit_in(producer(1, 0), 0, 7);
    fixture.commit_in(producer(1, 0), 1, 8);
    for _ in 0..3 {
        fixture.run(|groups, _, output| groups.expire(i64::MAX, |_, _| false, output));
    }
    assert_eq!(fixture.offset(1), Some(1), "nor does an offset that a transaction is about to replace");
    fixture.end(1, true);
    assert_eq!((fixture.offset(0), fixture.offset(1)), (Some(7), Some(8)));
    fixture.run(|groups, _, output| groups.expire(i64::MAX, |_, _| false, output));
    assert_eq!(fixture.groups.list().count(), 0);
}

/// A reference model: for each partition, the last committed record.
fn expected(log: &[LogEntry]) -> BTreeMap<OffsetKey, OffsetAndMetadata> {
    let mut latest = BTreeMap::new();
    for (at, entry) in log.iter().enumerate() {
        match entry {
            LogEntry::Record(Record::Offset { key, value, .. }) => {
                _ = latest.insert(key.clone(), value.clone())
            }
            LogEntry::Record(Record::PendingOffset { key, producer, value, .. })
                if end_of(log, at, *producer) == Some(true) =>
            {
                latest.insert(key.clone(), Some(value.clone()));
            }
            _ => {}
        }
    }
    latest.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

/// How the transaction of a record ended.
fn end_of(log: &[LogEntry], at: usize, by: Producer) -> Option<bool> {
    log[at..].iter().find_map(|entry| match entry {
        LogEntry::End { producer, is_commit } if *producer == by.id => Some(*is_commit),
        _ => None,
    })
}

/// The log after compaction, which stops at the first open transaction. A batch that lost records no longer
/// names its producer: what remains of it was committed.
fn compacted(log: &[LogEntry], mut loses_producer: impl FnMut() -> bool) -> Vec<LogEntry> {
    let is_open = |(at, entry): &(usize, &LogEntry)| match entry {
        LogEntry::Record(Record::PendingOffset { producer, .. }) => end_of(log, *at, *producer).is_none(),
        _ => false,
    };
    let stable = log.iter().enumerate().find(is_open).map_or(log.len(), |(at, _)| at);
    let mut seen = BTreeSet::new();
    let mut kept = Vec::new();
    for (at, entry) in log.iter().enumerate().rev() {
        let mut entry = entry.clone();
        let stays = match &entry {
            _ if at >= stable => true,
            LogEntry::Record(Record::Offset { key, .. }) => seen.insert(key.clone()),
            LogEntry::Record(Record::PendingOffset { group, key, producer, value }) => {
                let stays = end_of(log, at, *producer) == Some(true) && seen.insert(key.clone());
                if stays && loses_producer() {
                    let group = group.clone();
                    let key = key.clone();
                    let value = Some(value.clone());
                    entry = LogEntry::Record(Record::Offset { group, key, value });
                }
                stays
            }
            _ => true,
        };
        if stays {
            kept.push(entry);
        }
    }
    kept.reverse();
    kept
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn any_order_of_commits_and_markers_replays_to_the_same_offsets() {
    for seed in 0..300 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut fixture = Fixture::new();
        let mut epochs = [0_u16; 3];
        for step in 0..60 {
            let id = random.random_range(0..3_usize);
            let partition = random.random_range(0..3);
            let at = producer(id as u64, epochs[id]);
            match random.random_range(0..10) {
                0..5 => fixture.commit_in(at, partition, step),
                5..7 => fixture.commit(None, partition, step).expect("the group is empty"),
                7 => {
                    let keys = vec![key(partition)];
                    _ = fixture.run(|groups, _, output| groups.delete_offsets(&group(), keys, output));
                }
                _ => {
                    epochs[id] += 1;
                    fixture.end(id as u64, random.random_range(0..2) == 0);
                }
            }
            let expected = expected(&fixture.log);
            let compacted_log = compacted(&fixture.log, || random.random_range(0..2) == 0);
            for groups in [&fixture.groups, &replayed(&fixture.log), &replayed(&compacted_log)] {
                let id = group();
                let all = groups.all_committed(&id).map(|(key, at)| (key.clone(), at.clone()));
                let all: BTreeMap<_, _> = all.collect();
                assert_eq!(all, expected, "seed {seed}, step {step}: {:?}", fixture.log);
                for partition in 0..3 {
                    let is_pending = fixture.groups.is_pending(&group(), &key(partition));
                    assert_eq!(
                        groups.is_pending(&group(), &key(partition)),
                        is_pending,
                        "seed {seed}, step {step}"
                    );
                }
            }
            if random.random_range(0..10) == 0 {
                fixture.log = compacted_log;
            }
        }
    }
}

impl Fixture {
    /// Copies the same offset to three partitions.
    fn mirror(&mut self, offset: u64) -> Vec<MovedOffset> {
        let offset = Offset::new(offset);
        let value = OffsetAndMetadata {
            offset,
            leader_epoch: None,
            metadata: "".into(),
            at_ms: 0,
            expires_ms: None,
            topic_id: None,
            is_mirrored: true,
            source: Some(SourceOffset { offset, is_assumed: false }),
        };
        let offsets = (0..3).map(|partition| (key(partition), value.clone())).collect();
        self.run(|groups, _, output| groups.mirror_offsets(&group(), offsets, output))
            .expect("it is a consumer group")
    }
}

#[test]
fn a_mirror_notices_commits_at_the_source_after_a_group_has_moved() {
    let mut fixture = Fixture::new();
    fixture.mirror(10);
    fixture.commit(None, 0, 50).unwrap();
    fixture.commit_in(producer(1, 0), 0, 100);
    fixture.end(1, true);
    let changes = [10, 30, 30, 100].map(|source| fixture.mirror(source)[0].has_source_changed);
    assert_eq!(changes, [false, true, true, false]);
}

#[test]
fn an_offset_of_unknown_origin_is_not_trusted() {
    let mut fixture = Fixture::new();
    fixture.commit(None, 0, 100).unwrap();
    assert!(fixture.mirror(10)[0].has_source_changed);
}

#[test]
fn a_mirror_replaces_only_its_own_offsets_and_they_do_not_expire() {
    let mut fixture = Fixture::new();
    let mirror =
        |fixture: &mut Fixture, offset| Vec::from_iter(fixture.mirror(offset).into_iter().map(|it| it.key));
    assert_eq!(mirror(&mut fixture, 5), []);
    mirror(&mut fixture, 5);
    assert_eq!(fixture.log.len(), 3, "unchanged offsets are not written again");

    fixture.commit(None, 0, 6).unwrap();
    fixture.commit_in(producer(1, 0), 1, 7);
    assert_eq!(mirror(&mut fixture, 2), [key(0), key(1)]);
    fixture.end(1, true);
    assert_eq!([0, 1, 2].map(|partition| fixture.offset(partition)), [Some(6), Some(7), Some(2)]);

    fixture.run(|groups, _, output| groups.mark_offsets_mirrored(|it| *it == key(1), output));
    fixture.run(|groups, _, output| groups.expire(i64::MAX, |_, _| false, output));
    assert_eq!([0, 1, 2].map(|partition| fixture.offset(partition)), [None, Some(7), Some(2)]);
}
