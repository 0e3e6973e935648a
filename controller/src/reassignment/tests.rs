//! Reassignments, written as `1 -2 +3`: 1 stays, 2 is being removed, 3 is being added, `+-4` was added by a
//! superseded request.

use super::*;

fn nodes(ids: &[u32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId::new).collect()
}

/// A partition without a reassignment, with all replicas in sync.
fn on(replicas: &[u32]) -> PartitionImage {
    PartitionImage {
        replicas: nodes(replicas),
        isr: nodes(replicas),
        leader: Some(NodeId::new(replicas[0])),
        directories: replicas.iter().map(|id| Some(DirectoryId::new((*id).into()))).collect(),
        ..PartitionImage::default()
    }
}

fn to(before: &PartitionImage, target: &[u32]) -> PartitionImage {
    let after = towards(before, &nodes(target), |node| Some(DirectoryId::new(node.get().into())));
    assert_eq!(after.contradiction(), None, "{after:?}");
    assert!(after.target().eq(nodes(target)), "wrong target: {after:?}");
    let in_place = |(node, directory): (&NodeId, &Option<DirectoryId>)| {
        *directory == Some(DirectoryId::new(node.get().into()))
    };
    assert!(after.replicas.iter().zip(&after.directories).all(in_place), "{after:?}");
    after
}

fn show(partition: &PartitionImage) -> String {
    let mark = |node: &NodeId| {
        let sign = |set: &[NodeId], sign| if set.contains(node) { sign } else { "" };
        format!("{}{}{node}", sign(&partition.adding, "+"), sign(&partition.removing, "-"))
    };
    partition.replicas.iter().map(mark).collect::<Vec<_>>().join(" ")
}

#[test]
fn both_orders_are_kept_and_the_preferred_leader_changes_last() {
    let cases: [(&[u32], &[u32], &str); 8] = [
        (&[1, 2, 3], &[4, 5, 6], "-1 -2 -3 +4 +5 +6"),
        (&[1, 2, 3], &[4, 2, 3], "-1 +4 2 3"),
        (&[1, 2, 3], &[1, 4, 3], "1 -2 +4 3"),
        (&[1, 2, 3], &[4, 1, 2], "+4 1 2 -3"),
        (&[1], &[2, 1, 3], "+2 1 +3"),
        (&[1, 2, 3], &[1], "1 -2 -3"),
        (&[1, 2, 3], &[3, 1, 2], "3 1 2"),
        // Only one order can hold where replicas change places.
        (&[1, 2, 3], &[3, 4, 1], "3 +4 1 -2"),
    ];
    for (before, target, expected) in cases {
        assert_eq!(show(&to(&on(before), target)), expected);
    }
    for (before, target, _) in &cases[..6] {
        assert!(
            to(&on(before), target).original().eq(nodes(before)),
            "the original assignment is lost: {before:?} {target:?}"
        );
    }
}

#[test]
fn a_new_target_drops_replicas_that_are_not_needed() {
    let mut moving = to(&on(&[1, 2]), &[1, 3, 4]);
    assert_eq!((show(&moving), &moving.emptied), ("1 -2 +3 +4".into(), &nodes(&[3, 4])));
    // 3 has been in sync since.
    moving.isr.push(NodeId::new(3));
    moving.emptied = nodes(&[4]);
    let other = to(&moving, &[1, 5]);
    assert_eq!((show(&other), &other.emptied), ("1 -2 +5 +-3".into(), &nodes(&[5])));
    let back = to(&moving, &[1, 2]);
    assert_eq!((show(&back), &back.emptied), ("1 2 +-3".into(), &nodes(&[])));
    // Without a leader, the last leader may be the only replica with all records.
    let mut dead = moving.clone();
    (dead.isr, dead.leader, dead.last_known_elr) = (Vec::new(), None, nodes(&[4]));
    assert_eq!(show(&to(&dead, &[1, 2])), "1 2 +-4");
}

#[test]
fn a_reassignment_completes_when_all_are_in_sync_and_a_cancelled_one_when_enough_are() {
    let rules = ElectionRules::clean(2);
    let completes = |partition: &PartitionImage, isr: &[u32]| {
        is_complete(&PartitionImage { isr: nodes(isr), ..partition.clone() }, rules, &BrokerRacks::NONE)
    };
    let moving = to(&on(&[1, 2, 3]), &[1, 2, 4]);
    assert!(!completes(&moving, &[1, 2, 3]) && !completes(&moving, &[2, 3, 4]));
    assert!(completes(&moving, &[1, 2, 4]) && completes(&moving, &[1, 2, 3, 4]));
    assert!(!completes(&on(&[1, 2]), &[1, 2]), "there is no reassignment");

    let mut back = to(&on(&[1, 2, 3]), &[4, 5, 6]);
    back.isr.push(NodeId::new(4));
    back.emptied = nodes(&[5, 6]);
    let back = to(&back, &[1, 2, 3]);
    assert_eq!(show(&back), "1 2 3 +-4");
    assert!(!completes(&back, &[1, 4]), "4 is needed until 2 or 3 is back");
    assert!(completes(&back, &[1, 2, 4]));
}

#[test]
fn a_completed_reassignment_leaves_no_trace() {
    let mut moving = to(&on(&[1, 2]), &[3, 2]);
    (moving.isr, moving.leader) = (nodes(&[2, 1, 3]), Some(NodeId::new(3)));
    moving.emptied.clear();
    complete(&mut moving);
    assert_eq!(moving, PartitionImage { isr: nodes(&[2, 3]), ..on(&[3, 2]) });
}
