//! A broker is lost for good, with its disk. The operator unregisters it.

use super::damage::{DamageKind, Tier};
use super::{Fault, FaultContext, Injection};
use crate::machine::Role;

pub struct LoseBroker;

impl Fault for LoseBroker {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        // Two of three replicas are left, and both are needed: no other disk may be damaged from now on.
        if !context.world.gone().is_empty() {
            return None;
        }
        let candidates = context.damage.damageable(context.world, Tier::Brokers);
        let host = context.pick_node(|machine| candidates.contains(&machine.id) && !machine.is_combined())?;
        let Role::Broker(node) = context.world.machine(host).role else { return None };
        context.world.lose_for_good(host);
        let task = context.operator.unregister(node);
        context.damage.record(context.world, host, DamageKind::Gone(task));
        Some(Injection::one(host, ""))
    }

    fn heal(&mut self, _: &mut FaultContext<'_>) {}
}
