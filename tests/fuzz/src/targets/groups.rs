//! Records of groups, as a coordinator reads them from its log.
//!
//! Input: records, each a key and a value with their lengths in two bytes; a length of 0xffff is no value.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use vltava_broker_groups::groups::records;
use vltava_coordinator::{
    AssignmentRecord, ClassicMember, ConsumerGroupFact, ConsumerGroupRecord, ConsumerMember, Context,
    Coordinator, CurrentAssignment, Output, PatternRecord, Protocol, ReconciliationState, Record, Settings,
    ShareAssignment, ShareGroupFact, ShareMember,
};
use vltava_model::{PartitionIndex, Time, TopicId, TopicPartition};

const NO_VALUE: u16 = u16::MAX;

/// Takes a record off the front of an input.
pub(super) fn next(input: &mut Bytes) -> Option<(Bytes, Option<Bytes>)> {
    let key = input.try_get_u16().ok()?;
    let key = input.split_to(usize::from(key).min(input.len()));
    let value = input.try_get_u16().ok()?;
    let value = (value != NO_VALUE).then(|| input.split_to(usize::from(value).min(input.len())));
    Some((key, value))
}

/// Adds a record to an input.
pub(super) fn push(input: &mut Vec<u8>, (key, value): (Bytes, Option<Bytes>)) {
    let length = |bytes: &Bytes| (bytes.len() as u16).to_be_bytes();
    input.extend_from_slice(&length(&key));
    input.extend_from_slice(&key);
    input.extend_from_slice(&value.as_ref().map_or(NO_VALUE.to_be_bytes(), length));
    input.extend_from_slice(&value.unwrap_or_default());
}

pub(super) fn run(input: &[u8]) {
    let mut input = Bytes::copy_from_slice(input);
    let mut groups = Coordinator::new(Arc::new(Settings::default()));
    while let Some((key, value)) = next(&mut input) {
        let Ok(Some(record)) = records::decode(key, value) else { continue };
        let (key, value) = records::encode(record.clone());
        assert_eq!(
            records::decode(key, value),
            Ok(Some(record.clone())),
            "a record is read as it is written"
        );
        groups.replay(record);
    }
    groups.begin(Time::default());
    // Fire the timers that are due at once, then those due after all sessions have expired.
    for hours in [0, 1000] {
        let now = Time::new(Duration::from_secs(3600 * hours));
        let mut output = Output::default();
        let mut context = Context { now, wall_ms: 1, random: &mut || 0, members: 0 };
        groups.tick(&mut context, &mut output);
        let listed: Vec<_> = groups.list().map(|group| group.id).collect();
        listed.iter().for_each(|id| assert!(groups.describe(id).is_some()));
        groups.snapshot(None, usize::MAX);
    }
    assert_eq!(groups.member_count(), 0, "nobody has sent heartbeats for weeks");
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let partition = |index| TopicPartition::new(TopicId::new(1), PartitionIndex::new(index));
    let member = |pattern: Option<&str>, classic| {
        Some(Arc::new(ConsumerMember {
            client_id: "c".into(),
            topics: vec!["t".into()],
            pattern: pattern.map(Into::into),
            rebalance_timeout: Duration::from_secs(9),
            classic,
            ..ConsumerMember::default()
        }))
    };
    let protocols =
        vec![Protocol { name: "range".into(), metadata: Bytes::from_static(b"\0\0\0\0\0\x01\0\x01t") }];
    let classic = ClassicMember { session_timeout: Duration::from_secs(9), protocols };
    let holding = |assigned, revoking: Vec<_>| CurrentAssignment {
        epoch: 2,
        previous_epoch: 1,
        progress: Some(if revoking.is_empty() {
            ReconciliationState::Stable
        } else {
            ReconciliationState::Revoking
        }),
        assigned,
        revoking,
    };
    let facts = [
        ConsumerGroupFact::Group(Some(ConsumerGroupRecord { epoch: 2, topics_hash: 7 })),
        ConsumerGroupFact::Pattern(
            "t.*".into(),
            Some(PatternRecord { topics: vec!["t".into()], version: 3, at_ms: 4 }),
        ),
        ConsumerGroupFact::Member("a".into(), member(Some("t.*"), None)),
        ConsumerGroupFact::Member("b".into(), member(None, Some(classic))),
        ConsumerGroupFact::Target("a".into(), Some(vec![partition(0)])),
        ConsumerGroupFact::Assignment(Some(AssignmentRecord { epoch: 2, at_ms: 5 })),
        ConsumerGroupFact::Current(
            "a".into(),
            Some(holding(vec![(partition(0), 2)], vec![(partition(1), 1)])),
        ),
        ConsumerGroupFact::Current("b".into(), Some(holding(vec![(partition(1), 2)], vec![]))),
        ConsumerGroupFact::Member("a".into(), None),
    ];
    let mut seed = Vec::new();
    for fact in facts {
        push(&mut seed, records::encode(Record::Consumer { group: "g".into(), fact }));
    }
    let member = ShareMember { topics: vec!["t".into()], ..ShareMember::default() };
    let assignment = ShareAssignment { epoch: 2, previous_epoch: 1, partitions: [partition(0)].into() };
    let mut of_share_group = Vec::new();
    for fact in [
        ShareGroupFact::Group(Some(2)),
        ShareGroupFact::Member("a".into(), Some(Arc::new(member))),
        ShareGroupFact::Assignment("a".into(), Some(assignment)),
        ShareGroupFact::State(partition(0), Some(Arc::default())),
        ShareGroupFact::DeadLetters(partition(0), Some(Arc::default())),
    ] {
        push(&mut of_share_group, records::encode(Record::Share { group: "s".into(), fact }));
    }
    vec![seed, of_share_group]
}
