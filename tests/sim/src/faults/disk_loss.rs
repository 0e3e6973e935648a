//! Disks whose contents are lost: replaced by empty ones, or rolled back.

use rand::RngExt;
use vltava_model::NodeId;

use super::damage::{self, DamageKind, Tier};
use super::{Fault, FaultContext, Injection};
use crate::host::HostId;
use crate::machine::{Role, Termination};

/// A running broker whose disk may be damaged now.
fn damageable(context: &mut FaultContext<'_>) -> Option<HostId> {
    let candidates = context.damage.damageable(context.world, Tier::Brokers);
    context.pick_node(|machine| candidates.contains(&machine.id))
}

/// A broker's disk is replaced by an empty one.
pub struct WipeBroker;

impl Fault for WipeBroker {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let host = damageable(context)?;
        damage::replace(context, host);
        Some(Injection::one(host, ""))
    }

    fn heal(&mut self, _: &mut FaultContext<'_>) {}
}

/// A controller's disk is replaced by an empty one, and the operator makes it a voter again.
pub struct ReplaceController;

impl Fault for ReplaceController {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        if !context.damage.is_intact(Tier::Controllers) {
            return None;
        }
        let host = context.pick_node(|machine| {
            Tier::of(machine) == Some(Tier::Controllers) && machine.directory().is_some()
        })?;
        damage::replace(context, host);
        Some(Injection::one(host, ""))
    }

    fn heal(&mut self, _: &mut FaultContext<'_>) {}
}

/// A broker that is down comes back with an old snapshot of its disk.
///
/// The snapshot may be from its last process, so that nothing on it reveals its age. The other replicas must then
/// contradict it: see [`damage::is_outvoted`].
#[derive(Default)]
pub struct RollBack {
    /// The machine, its node id, and its count of starts.
    down: Option<(HostId, NodeId, u32)>,
}

impl Fault for RollBack {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        if !context.damage.is_intact(Tier::Brokers) {
            return None;
        }
        let host = damageable(context).filter(|host| !context.world.machine(*host).is_combined())?;
        let machine = context.world.machine(host);
        let (Role::Broker(node), starts) = (machine.role, machine.starts) else { return None };
        if !context.damage.snapshots.contains_key(&host) {
            // A snapshot has only synced data.
            let snapshot = machine.disk.snapshot(context.random);
            context.damage.snapshots.insert(host, snapshot);
            return None;
        }
        context.world.terminate(host, Termination::Kill, None);
        context.damage.record(context.world, host, DamageKind::PendingRollback);
        self.down = Some((host, NodeId::new(node), starts));
        Some(Injection::one(host, ""))
    }

    fn heal(&mut self, context: &mut FaultContext<'_>) {
        let Some((host, node, starts)) = self.down.take() else { return };
        let machine = context.world.machine(host);
        let was_down = !machine.is_up() && machine.starts == starts;
        // The disk may have been replaced meanwhile.
        if !context.damage.has_pending_rollback(host) {
            return;
        }
        let downtime = context.random.random_range(1..3000);
        if !was_down || !damage::is_outvoted(context, node) {
            context.damage.clear(context.world, host);
            return context.world.machine(host).resume();
        }
        if let Some(snapshot) = context.damage.snapshots.remove(&host) {
            context.world.replace_disk(host, snapshot, downtime);
            context.world.invariants.forgotten_topics.note_old_disk(node);
            context.damage.record(context.world, host, DamageKind::Lost { start: starts });
        }
    }
}
