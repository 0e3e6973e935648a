//! What operators and platforms do to machines on purpose: rollouts, boots without a volume, clones, and reverts to
//! snapshots. Each starts in a cluster that has all of its replicas and votes.

use rand::RngExt;
use vltava_metadata::ConfigTarget;
use vltava_storage::MemoryStorage;

use super::{Fault, FaultContext, Injection};
use crate::clock::{self, Millis};
use crate::healing;
use crate::host::HostId;
use crate::machine::{Machine, Role, Termination};
use crate::world::World;

/// It stands in for disks that take long to copy.
const REBUILD_THROTTLE: &str = "follower.rebuild.throttled.rate";

fn is_whole(world: &World) -> bool {
    let mut nodes = world.machines.iter().filter(|machine| machine.role != Role::Client);
    nodes.all(|machine| machine.is_up() && !machine.disk.has_faults())
        && healing::has_all_voters(world)
        && healing::has_all_replicas(world)
}

fn pick_in_whole_cluster(context: &mut FaultContext<'_>) -> Option<HostId> {
    is_whole(context.world).then(|| context.any_node())?
}

/// What `/health/ready` says.
fn is_ready(machine: &Machine) -> bool {
    let handles = machine.handles();
    let has_ready_broker = handles
        .broker
        .as_ref()
        .is_some_and(|broker| broker.check_ready().is_ok() && broker.check_rebuilt().is_ok());
    (has_ready_broker || !machine.is_broker())
        && (handles.controller.as_ref().is_some_and(|it| it.is_ready()) || !machine.is_controller())
}

/// One machine after another is replaced by an empty one, each as soon as the previous one is ready.
#[derive(Default)]
pub struct Rollout {
    /// The next one last.
    remaining: Vec<HostId>,
    current: Option<HostId>,
}

impl Fault for Rollout {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        pick_in_whole_cluster(context)?;
        self.remaining = context.world.cluster();
        if context.random.random_bool(0.3) {
            self.remaining.reverse();
        }
        context.operator.configure(ConfigTarget::Cluster, REBUILD_THROTTLE, "20000");
        Some(Injection { hosts: self.remaining.clone(), detail: String::new() })
    }

    fn tick(&mut self, context: &mut FaultContext<'_>) {
        if self.current.is_none_or(|host| is_ready(context.world.machine(host)))
            && let Some(next) = self.remaining.pop()
        {
            context.damage.snapshots.remove(&next);
            context.world.replace_disk(next, MemoryStorage::new(), context.random.random_range(1..500));
            self.current = Some(next);
        }
    }

    fn heal(&mut self, context: &mut FaultContext<'_>) {
        context.operator.configure(ConfigTarget::Cluster, REBUILD_THROTTLE, "-1");
    }
}

/// A machine boots on its empty mount point. The volume is mounted again once that has taken over.
#[derive(Default)]
pub struct MissingVolume {
    volume: Option<(HostId, MemoryStorage)>,
}

impl Fault for MissingVolume {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let host = pick_in_whole_cluster(context)?;
        self.volume = Some((host, context.world.machine(host).disk.snapshot(context.random)));
        context.world.replace_disk(host, MemoryStorage::new(), context.random.random_range(1..2000));
        Some(Injection::one(host, ""))
    }

    fn tick(&mut self, context: &mut FaultContext<'_>) {
        if let Some((host, volume)) = self.volume.take_if(|_| is_whole(context.world)) {
            context.world.replace_disk(host, volume, context.random.random_range(1..2000));
        }
    }

    fn heal(&mut self, context: &mut FaultContext<'_>) {
        context.damage.snapshots.extend(self.volume.take());
    }
}

/// A second machine boots from a copy of a running one's disk, mostly the active controller's, with its config.
#[derive(Default)]
pub struct CloneMachine {
    clone: Option<HostId>,
}

impl Fault for CloneMachine {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let any = pick_in_whole_cluster(context)?;
        let is_leader =
            |it: &Machine| it.handles().controller.as_ref().is_some_and(|it| it.quorum().is_leader);
        let original = if context.random.random_bool(0.6) { context.pick_node(is_leader)? } else { any };
        self.clone = Some(context.world.start_clone(original));
        Some(Injection::one(original, ""))
    }

    fn heal(&mut self, context: &mut FaultContext<'_>) {
        if let Some(clone) = self.clone {
            context.world.terminate(clone, Termination::Kill, None);
        }
    }
}

/// A machine is snapshotted, and restarted in a third of the cases. Later the whole cluster stops, that machine last, and it
/// comes back first with the snapshot. Without the restart, only the longer logs of the others reveal that.
#[derive(Default)]
pub struct RevertedDisk {
    snapshot: Option<Snapshot>,
}

struct Snapshot {
    host: HostId,
    contents: MemoryStorage,
    /// The end of its Raft log.
    last_index: Option<u64>,
    revert_at: Millis,
}

impl Snapshot {
    /// Whether every controller knows that this one has stored later entries.
    fn is_outdated(&self, world: &mut World) -> bool {
        let Some(directory) = world.machine(self.host).directory() else { return true };
        let images = world
            .machines
            .iter()
            .filter_map(|it| Some(it.handles().controller.as_ref()?.published().image()));
        images.into_iter().all(|image| {
            let mut progress = image.healing().voter_progress.iter();
            progress.any(|it| it.directory_id == directory.to_wire() && Some(it.index) > self.last_index)
        })
    }
}

impl Fault for RevertedDisk {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let host = pick_in_whole_cluster(context)?;
        let machine = context.world.machine(host);
        let last_index = machine.handles().controller.as_ref().and_then(|it| it.quorum().last_index);
        let contents = machine.disk.snapshot(context.random);
        let revert_at = clock::now() + context.random.random_range(1..3000);
        self.snapshot = Some(Snapshot { host, contents, last_index, revert_at });
        if context.random.random_ratio(1, 3) {
            context.world.terminate(host, Termination::Kill, Some(1));
        }
        Some(Injection::one(host, ""))
    }

    fn tick(&mut self, context: &mut FaultContext<'_>) {
        let is_due = |snapshot: &mut Snapshot| {
            clock::now() >= snapshot.revert_at
                && is_whole(context.world)
                && snapshot.is_outdated(context.world)
        };
        let Some(Snapshot { host, contents, .. }) = self.snapshot.take_if(is_due) else { return };
        let is_broker = context.world.machine(host).is_broker();
        for other in context.others(host) {
            let machine = context.world.machine(other);
            if if is_broker { machine.is_broker() } else { machine.is_controller() } {
                context.world.terminate(
                    other,
                    Termination::Kill,
                    Some(context.random.random_range(1000..6000)),
                );
            }
        }
        context.world.replace_disk(host, contents, context.random.random_range(1..2000));
    }

    fn heal(&mut self, _: &mut FaultContext<'_>) {}
}
