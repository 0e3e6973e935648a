//! A wall clock jumps, and keeps its new offset.

use rand::RngExt;

use super::{Fault, FaultContext, Injection};

pub struct ClockStep;

const DAY_MS: i64 = 86_400_000;

impl Fault for ClockStep {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let host = context.any_node()?;
        let offset = context.random.random_range(-3650 * DAY_MS..3650 * DAY_MS);
        context.world.machine(host).set_wall_offset(offset);
        Some(Injection::one(host, format!("{} days", offset / DAY_MS)))
    }

    fn heal(&mut self, _: &mut FaultContext<'_>) {}
}
