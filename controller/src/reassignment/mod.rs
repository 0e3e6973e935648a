//! The replica set of a partition during a reassignment (KIP-455), and when the reassignment is complete.
//!
//! Pure, and independent of elections: `elections` checks at each ISR change whether it completes the
//! reassignment.
//!
//! | replicas | in `adding` | in `removing` | afterwards |
//! |---|---|---|---|
//! | stay | | | kept |
//! | are new | yes | | kept |
//! | leave | | yes | dropped |
//! | added by a superseded request | yes | yes | dropped; at once if they have nothing that others lack |
//!
//! So `replicas` without `removing` is the target, and without `adding` the original assignment. A cancelled
//! reassignment is one whose target is the original assignment. It does not wait for all of the old replicas,
//! which may be down, but only for `min.insync.replicas` and `min.insync.racks`.

use vltava_metadata::PartitionImage;
use vltava_model::racks::BrokerRacks;
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{DirectoryId, NodeId};
use vltava_proto::v1::RepairKind;

use crate::election_rules::ElectionRules;

/// The partition with the replica set that it has while it moves to `target`. Its ISR and leader are
/// unchanged; new replicas do not count until they have been in sync. `directory` gives the directory of a
/// new replica, if known.
pub fn towards(
    before: &PartitionImage,
    target: &[NodeId],
    directory: impl Fn(NodeId) -> Option<DirectoryId>,
) -> PartitionImage {
    let original: Vec<NodeId> = before.original().collect();
    let mut replicas = merged(&original, target);
    let superseded = before.adding.iter().copied().filter(|node| !target.contains(node));
    replicas.extend(superseded.filter(|node| may_be_needed(before, *node)));
    let outside =
        |of: &[NodeId]| replicas.iter().copied().filter(|node| !of.contains(node)).collect::<Vec<_>>();
    let adding = outside(&original);
    let removing = outside(target);
    let has_existing_replica = |node: &NodeId| before.has_replica(*node);
    let directory = |node: &NodeId| {
        if has_existing_replica(node) { before.directory_of(*node) } else { directory(*node) }
    };
    let mut after = before.clone();
    after.directories = replicas.iter().map(directory).collect();
    after.emptied.extend(replicas.iter().filter(|node| !has_existing_replica(node)));
    after.emptied.retain(|node| replicas.contains(node));
    after.damaged.retain(|damaged| replicas.contains(&damaged.node));
    (after.replicas, after.adding, after.removing) = (replicas, adding, removing);
    after.repair = before.repair.filter(|_| after.is_reassigning());
    after
}

/// Merges both assignments so that each keeps its order, unless replicas that stay change places: then the
/// new order wins. Leaving replicas come before new ones, so that the preferred leader changes last.
fn merged(original: &[NodeId], target: &[NodeId]) -> Vec<NodeId> {
    let staying: Vec<NodeId> = target.iter().copied().filter(|node| original.contains(node)).collect();
    if !original.iter().filter(|node| target.contains(node)).eq(&staying) {
        let leaving = original.iter().copied().filter(|node| !target.contains(node));
        return target.iter().copied().chain(leaving).collect();
    }
    let mut old = original.iter().copied();
    let mut new = target.iter().copied();
    let mut merged = Vec::with_capacity(original.len() + target.len());
    for kept in staying {
        merged.extend(old.by_ref().take_while(|node| *node != kept));
        merged.extend(new.by_ref().take_while(|node| *node != kept));
        merged.push(kept);
    }
    merged.extend(old.chain(new));
    merged
}

/// Whether a replica has, or may have, committed records that others lack.
fn may_be_needed(partition: &PartitionImage, node: NodeId) -> bool {
    let PartitionImage { isr, elr, last_known_elr, damaged, .. } = partition;
    [isr, elr, last_known_elr].iter().any(|set| set.contains(&node))
        || damaged.iter().any(|damaged| damaged.node == node && damaged.was_eligible)
}

/// Whether the reassignment can complete: all target replicas are in sync or, if it was cancelled, as many as
/// the partition needs.
///
/// A move off a full disk does not wait for replicas that stay, because their disks may be full too until other moves
/// complete. It needs its new replicas, and must not shrink the ISR or leave it too small.
pub fn is_complete(partition: &PartitionImage, rules: ElectionRules, racks: &BrokerRacks) -> bool {
    if !partition.is_reassigning() {
        return false;
    }
    let PartitionImage { isr, adding, removing, .. } = partition;
    let in_sync: Vec<NodeId> = partition.target().filter(|node| isr.contains(node)).collect();
    let all = partition.target().count();
    let is_cancelled = adding.len() == removing.len() && adding.iter().all(|node| removing.contains(node));
    let has_replaced = partition.repair == Some(RepairKind::FullDisk)
        && partition.target().all(|node| isr.contains(&node) || !adding.contains(&node))
        && in_sync.len() >= partition.original().filter(|node| isr.contains(node)).count();
    let is_enough =
        in_sync.len() == all || ((is_cancelled || has_replaced) && rules.is_enough(&in_sync, all, racks));
    is_enough || seeded(SeededBug::ArrivesOutOfSync)
}

/// Completes the reassignment: keeps the target replicas and forgets all state of the others.
pub fn complete(partition: &mut PartitionImage) {
    let target: Vec<NodeId> = partition.target().collect();
    partition.directories = target.iter().map(|node| partition.directory_of(*node)).collect();
    partition.isr.retain(|node| target.contains(node));
    partition.emptied.retain(|node| target.contains(node));
    partition.damaged.retain(|damaged| target.contains(&damaged.node));
    partition.is_growing &= target.len() < PartitionImage::DEFAULT_REPLICAS as usize;
    partition.replicas = target;
    partition.repair = None;
    for set in
        [&mut partition.adding, &mut partition.removing, &mut partition.elr, &mut partition.last_known_elr]
    {
        set.clear();
    }
}

#[cfg(test)]
mod tests;
