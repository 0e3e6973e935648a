//! When a damaged replica may be deleted, and which reports the controller gets for how long.

use vltava_metadata::{DamagedReplica, record};
use vltava_model::{ClusterId, PartitionIndex, TopicId};

use super::*;

const ME: NodeId = NodeId::new(1);

fn of() -> TopicPartition {
    TopicPartition::new(TopicId::new(7), PartitionIndex::ZERO)
}

/// The partition in these epochs, led by `leader`, with or without this broker's replica among the damaged.
fn partition(
    leader: Option<u32>,
    leader_epoch: u32,
    partition_epoch: u32,
    is_damaged: bool,
) -> PartitionImage {
    let damaged = DamagedReplica { node: ME, what: "a bit".into(), was_eligible: false };
    let leader = leader.map(NodeId::new);
    PartitionImage {
        replicas: vec![ME, NodeId::new(2)],
        isr: leader.into_iter().collect(),
        leader,
        leader_epoch: LeaderEpoch::new(leader_epoch),
        partition_epoch: PartitionEpoch::new(partition_epoch),
        directories: vec![None; 2],
        damaged: if is_damaged { vec![damaged] } else { Vec::new() },
        ..PartitionImage::default()
    }
}

/// An image that went through these states; the first is in epochs 0.
fn image(states: &[PartitionImage]) -> Image {
    let mut image = Image::empty();
    let formed = [record::cluster(ClusterId::new(9)), record::feature("metadata.version", 1)];
    image.apply(image.offset(), &formed).unwrap();
    let first = [record::partition(of(), &states[0]), record::topic(of().topic, "t")];
    image.apply(image.offset(), &first).unwrap();
    for state in &states[1..] {
        image.apply(image.offset(), &[record::partition(of(), state)]).unwrap();
    }
    image
}

fn conditions(damages: &DamageTracker, image: &Image) -> Vec<ReplicaCondition> {
    damages.pending(ME, image).iter().map(|report| report.condition).collect()
}

#[test]
fn nothing_is_deleted_before_a_newer_epoch_names_it_and_another_leads() {
    let damages = DamageTracker::default();
    assert_eq!(damages.action(of(), ME, &partition(Some(2), 5, 9, false)), RepairAction::Open);
    assert!(damages.record_damage(of(), Some(LeaderEpoch::new(5)), Cause::Damage, "a bit"));
    assert!(
        !damages.record_damage(of(), Some(LeaderEpoch::new(5)), Cause::Damage, "another bit"),
        "already known"
    );
    assert_eq!(damages.description(of()).as_deref(), Some("a bit"));
    damages.confirm_leader(of(), LeaderEpoch::new(6));
    let cases = [
        (partition(Some(2), 5, 9, false), RepairAction::Unrecorded),
        // Earlier damage, recorded in the epoch in which this log was followed.
        (partition(Some(2), 5, 9, true), RepairAction::Unrecorded),
        (partition(Some(2), 6, 10, false), RepairAction::Unrecorded),
        (partition(None, 6, 10, true), RepairAction::Leaderless),
        (partition(Some(2), 6, 10, true), RepairAction::Recreate),
        (partition(Some(3), 7, 11, true), RepairAction::AwaitingLeader),
    ];
    for (state, expected) in cases {
        assert_eq!(damages.action(of(), ME, &state), expected, "{state:?}");
    }
    damages.recreated(of(), PartitionEpoch::new(10));
    assert_eq!(damages.action(of(), ME, &partition(Some(2), 6, 10, true)), RepairAction::Open);
    assert_eq!((damages.description(of()), damages.count()), (None, 0));
}

#[test]
fn a_replica_of_a_later_release_is_reported_and_not_modified() {
    let damages = DamageTracker::default();
    assert!(damages.record_damage(of(), Some(LeaderEpoch::new(0)), Cause::NewerFormat, "version 2"));
    let recorded = partition(Some(2), 1, 1, true);
    let states = [partition(Some(1), 0, 0, false), recorded.clone()];
    assert_eq!(conditions(&damages, &image(&states[..1])), [ReplicaCondition::Damaged]);
    assert!(conditions(&damages, &image(&states)).is_empty());
    assert_eq!(damages.action(of(), ME, &recorded), RepairAction::KeepOffline);
    assert_eq!(damages.description(of()).as_deref(), Some("version 2"));
}

#[test]
fn a_new_process_trusts_the_damage_in_metadata() {
    let damages = DamageTracker::default();
    assert_eq!(damages.action(of(), ME, &partition(Some(2), 6, 10, true)), RepairAction::AwaitingLeader);
    assert_eq!(damages.action(of(), ME, &partition(None, 6, 10, true)), RepairAction::Leaderless);
}

#[test]
fn reports_repeat_until_metadata_confirm_them() {
    let first = partition(Some(1), 0, 0, false);
    let moved = partition(Some(2), 1, 1, false);
    let recorded = partition(Some(2), 2, 2, true);
    let cleared = partition(Some(2), 2, 3, false);
    let at =
        |count: usize| image(&[first.clone(), moved.clone(), recorded.clone(), cleared.clone()][..count]);
    let damages = DamageTracker::default();
    damages.record_damage(of(), Some(LeaderEpoch::new(1)), Cause::Damage, "a bit");
    assert!(conditions(&damages, &at(1)).is_empty(), "stale metadata cause no report");
    assert_eq!(conditions(&damages, &at(2)), [ReplicaCondition::Damaged]);
    assert!(conditions(&damages, &at(3)).is_empty());
    damages.recreated(of(), PartitionEpoch::new(2));
    assert!(conditions(&damages, &at(2)).is_empty(), "stale metadata do not end the repair");
    assert_eq!(conditions(&damages, &at(3)), [ReplicaCondition::BegunAnew]);
    // Damaged again before the controller knew that it was recreated.
    damages.record_damage(of(), Some(LeaderEpoch::new(2)), Cause::Damage, "another bit");
    assert_eq!(conditions(&damages, &at(3)), [ReplicaCondition::Damaged]);
    damages.restored(of(), PartitionEpoch::new(2));
    assert_eq!(conditions(&damages, &at(3)), [ReplicaCondition::Whole]);
    assert!(conditions(&damages, &at(4)).is_empty());
    assert!(lock(&damages.records).is_empty(), "the repair is finished");
}
