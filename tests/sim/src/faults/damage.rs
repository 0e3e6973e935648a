//! Tracks disks that have lost synced data until the cluster has repaired them. The product tolerates only
//! one such broker and one such controller at a time.
//!
//! It inspects processes and images directly, so its knowledge is never stale.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_metadata::{Image, PartitionImage};
use vltava_model::{DirectoryId, NodeId, TopicPartition};
use vltava_storage::{MemoryStorage, Rot};

use super::FaultContext;
use super::operator::Task;
use crate::host::HostId;
use crate::invariants;
use crate::machine::{ExitCause, Machine, Role};
use crate::world::World;

/// The nodes whose damaged disks are counted together.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Tier {
    Brokers,
    Controllers,
}

impl Tier {
    /// `None` for clients.
    pub fn of(machine: &Machine) -> Option<Self> {
        match machine.role {
            Role::Broker(_) => Some(Self::Brokers),
            Role::Controller(_) => Some(Self::Controllers),
            Role::Client => None,
        }
    }
}

#[derive(Debug)]
pub enum DamageKind {
    /// It is about to be rolled back.
    PendingRollback,
    /// Some or all of its contents are lost.
    Lost {
        /// The machine's last start with the old contents.
        start: u32,
    },
    /// Flipped bits that are still there, or whose replica has not been seen in sync since.
    BitFlips(Vec<Rot>),
    /// A segment of this replica was deleted or truncated after the machine's start with this number.
    SegmentLost {
        partition: TopicPartition,
        start: u32,
    },
    Unreadable,
    /// A controller is not a voter until the operator's task is done.
    NotVoter(Task),
    /// It is lost for good; the operator's task unregisters the broker.
    Gone(Task),
}

#[derive(Debug)]
struct DamagedDisk {
    tier: Tier,
    host: HostId,
    kind: DamageKind,
    /// The directory id that a controller voted with before the damage.
    directory: Option<DirectoryId>,
    /// How many processes had exited on the machine before the damage.
    exits: usize,
}

#[derive(Default)]
pub struct DamageTracker {
    /// Old states of disks, for rollbacks.
    pub snapshots: BTreeMap<HostId, MemoryStorage>,
    disks: Vec<DamagedDisk>,
    /// The newest metadata that any controller has published.
    image: Option<Arc<Image>>,
}

/// How often a process may exit on a corrupt disk before the disk is replaced.
const EXITS_MAX: usize = 2;

impl DamageTracker {
    /// Whether this machine's disk may be damaged: no other one of its tier is.
    pub fn may_damage(&self, tier: Tier, host: HostId) -> bool {
        self.disks.iter().all(|disk| disk.tier != tier || disk.host == host)
    }

    /// Whether a broker is the only one in the ISR and ELR of some partition, or the only one that it waits for.
    pub fn has_only_copy(&mut self, world: &World, node: NodeId) -> bool {
        self.refresh_image(world);
        self.image.as_ref().is_none_or(|image| {
            let is_only_copy = |known: &PartitionImage| {
                let mut counts = known.isr.iter().chain(&known.elr).peekable();
                match counts.peek() {
                    Some(_) => counts.all(|other| *other == node),
                    None => known.last_known_elr == [node],
                }
            };
            image.stored_partitions().any(|(_, known)| is_only_copy(known))
        })
    }

    /// The machines of a tier whose disks may be damaged now.
    pub fn damageable(&mut self, world: &World, tier: Tier) -> Vec<HostId> {
        let of_tier = world.machines.iter().filter(|machine| Tier::of(machine) == Some(tier));
        let candidates = of_tier.filter(|machine| match machine.role {
            Role::Broker(node) => {
                self.may_damage(tier, machine.id) && !self.has_only_copy(world, NodeId::new(node))
            }
            Role::Controller(_) | Role::Client => self.may_damage(tier, machine.id),
        });
        candidates.map(|machine| machine.id).collect()
    }

    pub fn is_intact(&self, tier: Tier) -> bool {
        self.disks.iter().all(|disk| disk.tier != tier)
    }

    pub fn has_pending_rollback(&self, host: HostId) -> bool {
        self.disks.iter().any(|disk| disk.host == host && matches!(disk.kind, DamageKind::PendingRollback))
    }

    /// Whether a machine has damage other than bit flips.
    pub fn is_replacing(&self, host: HostId) -> bool {
        self.disks.iter().any(|disk| disk.host == host && !matches!(disk.kind, DamageKind::BitFlips(_)))
    }

    /// Records the damage of a disk, in place of any earlier one.
    pub fn record(&mut self, world: &mut World, host: HostId, kind: DamageKind) {
        let Some(tier) = Tier::of(world.machine(host)) else { return };
        assert!(self.may_damage(tier, host), "no other disk is damaged");
        self.clear(world, host);
        if let DamageKind::BitFlips(_) | DamageKind::Unreadable | DamageKind::SegmentLost { .. } = kind {
            world.machine(host).allow_exit(ExitCause::Damage);
        }
        let directory = world.machine(host).directory();
        let exits = world.exit_count(host);
        self.disks.push(DamagedDisk { tier, host, kind, directory, exits });
    }

    pub fn add_bit_flip(&mut self, world: &mut World, host: HostId, rot: Rot) {
        let before = self.disks.iter_mut().find(|disk| disk.host == host);
        match before {
            Some(DamagedDisk { kind: DamageKind::BitFlips(flips), .. }) => flips.push(rot),
            _ => self.record(world, host, DamageKind::BitFlips(vec![rot])),
        }
    }

    /// Marks a machine's disk as intact.
    pub fn clear(&mut self, world: &mut World, host: HostId) {
        if self.disks.iter().any(|disk| disk.host == host) {
            world.machine(host).disallow_exit(ExitCause::Damage);
        }
        self.disks.retain(|disk| disk.host != host);
    }

    /// Reads work again, but what was discarded because of them must still be repaired.
    pub fn mark_readable(&mut self, host: HostId) {
        let disk = self.disks.iter_mut().find(|disk| disk.host == host);
        if let Some(disk) = disk.filter(|disk| matches!(disk.kind, DamageKind::Unreadable)) {
            disk.kind = DamageKind::BitFlips(Vec::new());
        }
    }

    /// Describes the remaining damage, except unnoticed bit flips and lost brokers that are unregistered.
    pub fn pending_repairs(&self, tier: Tier) -> Vec<String> {
        let lacks = |disk: &&DamagedDisk| match &disk.kind {
            DamageKind::BitFlips(_) => false,
            DamageKind::Gone(task) => !task.is_done(),
            DamageKind::PendingRollback
            | DamageKind::Lost { .. }
            | DamageKind::SegmentLost { .. }
            | DamageKind::Unreadable
            | DamageKind::NotVoter(_) => true,
        };
        self.disks
            .iter()
            .filter(|disk| disk.tier == tier)
            .filter(lacks)
            .map(|disk| format!("{} is not repaired yet: {:?}", disk.host, disk.kind))
            .collect()
    }

    fn refresh_image(&mut self, world: &World) {
        for machine in &world.machines {
            let Some(controller) = &machine.handles().controller else { continue };
            let image = controller.published().image();
            if self.image.as_ref().is_none_or(|newest| newest.offset() < image.offset()) {
                self.image = Some(image);
            }
        }
    }
}

/// Clears repaired damage, and replaces disks that processes refuse to use.
pub fn repair_disks(context: &mut FaultContext<'_>) {
    if context.damage.disks.is_empty() {
        return;
    }
    context.damage.refresh_image(context.world);
    let hosts: Vec<HostId> = context.damage.disks.iter().map(|disk| disk.host).collect();
    for host in hosts {
        if is_repaired(context, host) {
            context.damage.clear(context.world, host);
        } else if keeps_exiting(context, host) {
            replace(context, host);
        }
    }
}

fn is_repaired(context: &mut FaultContext<'_>, host: HostId) -> bool {
    let Some(disk) = context.damage.disks.iter().find(|disk| disk.host == host) else { return true };
    let machine = &context.world.machines[host.0 as usize - 1];
    let in_sync = |start| match machine.role {
        Role::Broker(node) => {
            machine.starts > start && has_caught_up(context.damage, machine, NodeId::new(node))
        }
        Role::Controller(_) | Role::Client => true,
    };
    match &disk.kind {
        DamageKind::PendingRollback | DamageKind::Unreadable | DamageKind::Gone(_) => false,
        DamageKind::Lost { start } => in_sync(*start),
        DamageKind::SegmentLost { partition, start } => {
            in_sync(*start) && !invariants::lacks_batches(machine, *partition)
        }
        DamageKind::BitFlips(flips) => {
            // A controller sets a damaged snapshot aside before it knows whether it can do without.
            let is_starting = disk.tier == Tier::Controllers && machine.directory().is_none();
            !flips.iter().any(|rot| machine.disk.has_flip(rot)) && !is_starting && in_sync(0)
        }
        DamageKind::NotVoter(task) => task.is_done(),
    }
}

/// Whether the machine's current process is the registered one, and every partition has all replicas in sync.
/// Those that a reassignment adds don't count: under a throttle they may never catch up with the producers.
fn has_caught_up(damage: &DamageTracker, machine: &Machine, node: NodeId) -> bool {
    let Some(image) = &damage.image else { return false };
    let handles = machine.handles();
    let Some(broker) = &handles.broker else { return false };
    let registered =
        image.broker(node).is_some_and(|known| known.incarnation == broker.registration.incarnation);
    // A replica that failed to open stays in the ISR until the controller has heard of that.
    let is_open =
        |partition| broker.partitions().get(&partition).is_some_and(|it| it.shared().reader().is_some());
    registered
        && image.stored_partitions().all(|(partition, known)| {
            let is_in_place = |replica| known.isr.contains(replica) || known.adding.contains(replica);
            known.leader.is_some()
                && known.replicas.iter().all(is_in_place)
                && (!known.isr.contains(&node) || is_open(partition))
        })
}

/// Whether every other replica has all committed records, in each partition that may elect this broker.
///
/// If the broker has lost records, any replica that follows it then shows that. A replica that lacks them too would
/// confirm its log instead, while the intact ones may be down.
pub fn is_outvoted(context: &mut FaultContext<'_>, node: NodeId) -> bool {
    context.damage.refresh_image(context.world);
    let Some(image) = &context.damage.image else { return false };
    image.stored_partitions().all(|(partition, known)| {
        let is_eligible = |node: &NodeId| known.isr.contains(node) || known.elr.contains(node);
        let mut others = known.replicas.iter().filter(|other| **other != node);
        let has_all_committed =
            |other: &NodeId| context.world.invariants.has_all_committed(*other, partition);
        !(is_eligible(&node) || known.last_known_elr.contains(&node))
            || (others.clone().any(is_eligible) && others.all(has_all_committed))
    })
}

/// Whether a machine's processes keep exiting on its corrupt disk.
fn keeps_exiting(context: &mut FaultContext<'_>, host: HostId) -> bool {
    let Some(disk) = context.damage.disks.iter().find(|disk| disk.host == host) else { return false };
    matches!(disk.kind, DamageKind::BitFlips(_)) && context.world.exit_count(host) >= disk.exits + EXITS_MAX
}

/// Replaces a machine's disk by an empty one; a controller is made a voter again. A combined node keeps its
/// metadata, as if that had a disk of its own.
pub fn replace(context: &mut FaultContext<'_>, host: HostId) {
    let machine = context.world.machine(host);
    let role = machine.role;
    let start = machine.starts;
    let known = context.damage.disks.iter().find(|disk| disk.host == host);
    let directory = machine.directory().or(known.and_then(|disk| disk.directory));
    let machine = context.world.machine(host);
    let contents = if machine.is_combined() {
        machine.disk.without_log_dirs(context.random)
    } else {
        MemoryStorage::new()
    };
    context.world.replace_disk(host, contents, context.duration.min(5000));
    let kind = match role {
        Role::Controller(node) => DamageKind::NotVoter(context.operator.replace(node, directory)),
        Role::Broker(_) | Role::Client => DamageKind::Lost { start },
    };
    context.damage.record(context.world, host, kind);
}
