//! SIGSTOP and SIGCONT.

use super::{Fault, FaultContext, Injection};

pub struct Pause;

impl Fault for Pause {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let host = context.any_node()?;
        context.world.machine(host).pause(context.duration);
        Some(Injection::one(host, ""))
    }

    fn heal(&mut self, _: &mut FaultContext<'_>) {}
}
