//! A running controller is removed from the voters, and added again later.

use vltava_model::NodeId;

use super::damage::{DamageKind, Tier};
use super::operator::Task;
use super::{Fault, FaultContext, Injection};
use crate::healing;
use crate::machine::Role;

#[derive(Default)]
pub struct RemoveVoter {
    task: Option<Task>,
}

impl Fault for RemoveVoter {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        // Two voters are left: neither may be lost.
        if !context.damage.is_intact(Tier::Controllers)
            || (healing::is_enabled() && !healing::has_all_voters(context.world))
        {
            return None;
        }
        let host = context.pick_node(|machine| Tier::of(machine) == Some(Tier::Controllers))?;
        let Role::Controller(node) = context.world.machine(host).role else { return None };
        context.world.invariants.voters.allow_removal(NodeId::new(node));
        let task = context.operator.remove(node);
        context.damage.record(context.world, host, DamageKind::NotVoter(task.clone()));
        self.task = Some(task);
        Some(Injection::one(host, ""))
    }

    fn heal(&mut self, context: &mut FaultContext<'_>) {
        if let Some(task) = &self.task {
            context.world.invariants.voters.allow_addition(NodeId::new(task.node));
            task.restore_voter();
        }
    }
}
