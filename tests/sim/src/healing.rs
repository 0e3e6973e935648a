//! Runs without an operator: their settings, and the redundancy that the cluster has to restore by itself.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::OnceLock;

use rand::RngExt;
use vltava_metadata::PartitionImage;
use vltava_model::{NodeId, TopicPartition};

use crate::clock::Millis;
use crate::disk::VOLUME_BYTES;
use crate::machine::{Machine, Role};
use crate::random::{self, pick};
use crate::world::World;
use crate::{replica_files, settings};

pub const BROKER_DELAY: Millis = 5_000;
pub const DIRECTORY_DELAY: Millis = 2_000;

static RUN: OnceLock<HealingRun> = OnceLock::new();

#[derive(Clone, Copy, Debug)]
pub struct HealingRun {
    pub brokers: u32,
    pub duration: Millis,
    /// Whether an administrator interferes with moves of its own.
    pub has_manual_moves: bool,
    max_moves: u32,
    is_rebalance_enabled: bool,
}

/// Must be called before the settings are drawn.
pub fn enable(seed: u64, is_short: bool) -> HealingRun {
    let random = &mut random::stream(seed, "healing");
    *RUN.get_or_init(|| HealingRun {
        brokers: random.random_range(4..=5),
        duration: random.random_range(if is_short { 8_000..16_000 } else { 20_000..60_000 }),
        has_manual_moves: random.random_ratio(1, 3),
        max_moves: pick(random, &[1, 500]),
        is_rebalance_enabled: random.random_ratio(1, 3),
    })
}

pub fn is_enabled() -> bool {
    RUN.get().is_some()
}

/// Whether an administrator moves replicas between log directories.
pub fn has_manual_directory_moves() -> bool {
    settings::get().log_dirs.len() > 1 && RUN.get().is_none_or(|run| run.has_manual_moves)
}

pub fn has_overrides() -> bool {
    RUN.get().is_some_and(|run| run.has_manual_moves)
}

/// For the controllers' config file.
pub fn configs() -> Vec<(&'static str, String)> {
    let Some(run) = RUN.get() else { return Vec::new() };
    vec![
        ("self.healing.broker.delay.ms", BROKER_DELAY.to_string()),
        ("self.healing.directory.delay.ms", DIRECTORY_DELAY.to_string()),
        ("self.healing.max.moves.per.broker", run.max_moves.to_string()),
        ("self.healing.rebalance.enable", run.is_rebalance_enabled.to_string()),
    ]
}

/// Whether every replica is in sync on a working disk, so that any one of them may be lost.
pub fn has_all_replicas(world: &World) -> bool {
    let image = world.invariants.newest();
    // Even a lost broker without replicas counts towards an outage until its delay has expired.
    let is_evacuated =
        |node: &NodeId| image.healing().absences.iter().any(|it| it.node_id == node.get() && it.is_evacuated);
    world.gone().iter().all(is_evacuated)
        && image.stored_partitions().all(|(partition, known)| {
            // An automatic move has to cope with the loss of its target, but a manual one would wait for ever.
            (!known.is_reassigning() || known.repair.is_some())
                && known.original().all(|node| is_intact(world, partition, known, node))
        })
}

/// Whether every controller runs and votes, so that any one of them may be lost.
pub fn has_all_voters(world: &World) -> bool {
    controllers(world).all(|machine| is_voter(world, machine))
}

/// Describes what the cluster could repair and has not.
pub fn pending_repairs(world: &World) -> Vec<String> {
    let image = world.invariants.newest();
    let outsiders = controllers(world).filter(|machine| !machine.is_gone() && !is_voter(world, machine));
    let mut pending: Vec<_> = outsiders.map(|machine| format!("{} does not vote", machine.id)).collect();
    for (partition, known) in image.partitions() {
        if known.is_reassigning() {
            pending.push(format!("{partition} is still moving"));
            continue;
        }
        for &node in &known.replicas {
            let machine = broker(world, node);
            let needs_relief = burdens_full_disk(machine, partition)
                && !world.invariants.repairs.was_moved_back(partition, node);
            let is_misplaced = needs_relief || !is_intact(world, partition, known, node);
            if is_misplaced && has_other_place(world, known, node) {
                pending.push(format!("{partition} is missing, or on a full disk, on broker {node}"));
            }
        }
    }
    pending
}

/// The active controller's plan, for the report of a failure.
pub fn describe_plan(world: &World) -> String {
    let plan = controllers(world).find_map(|machine| machine.handles().controller.as_ref()?.healing());
    format!("{plan:?}")
}

fn controllers(world: &World) -> impl Iterator<Item = &Machine> {
    world.machines.iter().filter(|machine| machine.is_controller())
}

fn broker(world: &World, node: NodeId) -> &Machine {
    let found = world.machines.iter().find(|machine| machine.role == Role::Broker(node.get()));
    found.expect("replicas are on brokers")
}

/// Every remaining controller must know it, because a change that only some have can still be undone.
fn is_voter(world: &World, machine: &Machine) -> bool {
    let Some(directory) = machine.directory() else { return false };
    controllers(world).filter(|other| !other.is_gone()).all(|other| {
        let sets = other.handles().controller.as_ref().map(|controller| controller.voter_sets());
        matches!(sets.as_deref(), Some([voters]) if voters.iter().any(|(_, id)| *id == directory))
    })
}

/// The metadata lags behind a fault, so this also inspects the process and its disk.
fn is_intact(world: &World, partition: TopicPartition, known: &PartitionImage, node: NodeId) -> bool {
    let machine = broker(world, node);
    let Some(process) = machine.handles().broker.clone() else { return false };
    let registered = world.invariants.newest().broker(node);
    known.isr.contains(&node)
        && registered.is_some_and(|broker| broker.incarnation == process.registration.incarnation)
        && replica_files::folder(machine, partition).is_some_and(|dir| !machine.disk.is_failing(&dir))
}

/// A replica below a millionth of its disk is not worth a move.
fn burdens_full_disk(machine: &Machine, partition: TopicPartition) -> bool {
    replica_files::folder(machine, partition).is_some_and(|dir| machine.disk.is_filled(&dir))
        && machine.handles().broker.as_ref().is_some_and(|broker| {
            let segments = replica_files::segments(machine.disk.contents(), broker, partition, ..);
            segments.iter().map(|segment| segment.bytes.len() as u64).sum::<u64>() > VOLUME_BYTES / 1_000_000
        })
}

/// Whether this broker, or one without a replica, has a good disk. Only a lost replica is worth a rack.
fn has_other_place(world: &World, known: &PartitionImage, node: NodeId) -> bool {
    let image = world.invariants.newest();
    let racks_with = |new: NodeId| {
        let nodes = known.replicas.iter().map(|replica| if *replica == node { new } else { *replica });
        nodes.map(|node| image.rack_of(node)).collect::<BTreeSet<_>>().len()
    };
    let racks_min = if known.isr.contains(&node) { racks_with(node) } else { racks_with(node).min(2) };
    // A partition that lacks a replica cannot complete another move.
    let may_leave = known.replicas.iter().all(|other| *other == node || known.isr.contains(other));
    image.brokers().map(|broker| broker.node_id).any(|target| {
        let machine = broker(world, target);
        let is_good = |dir: &Path| !machine.disk.is_failing(dir) && !machine.disk.is_filled(dir);
        (target == node || (may_leave && !known.has_replica(target)))
            && !machine.is_gone()
            && settings::get().log_dirs.iter().map(Path::new).any(is_good)
            && racks_with(target) >= racks_min
    })
}
