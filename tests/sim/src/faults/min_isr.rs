//! All brokers but one stop for longer than their sessions, so that its partitions fall below their minimum ISR.

use rand::RngExt;

use super::{Fault, FaultContext, Injection};
use crate::clock::Millis;
use crate::host::HostId;
use crate::machine::{Machine, Termination};

/// How much longer the others stay away if the remaining broker is restarted.
const RESTART_TIME: Millis = 4_000;

#[derive(Default)]
pub struct BelowMinIsr {
    /// The remaining broker, if it is to be restarted: it then leads without hearing from any follower.
    to_restart: Option<HostId>,
}

impl Fault for BelowMinIsr {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let remaining = context.pick_node(Machine::is_broker)?;
        let others = context
            .world
            .machines
            .iter()
            .filter(|machine| machine.is_broker() && machine.is_up() && machine.id != remaining);
        let hosts: Vec<HostId> = others.map(|machine| machine.id).collect();
        if hosts.is_empty() {
            return None;
        }
        self.to_restart = context.random.random_ratio(1, 3).then_some(remaining);
        let downtime = context.duration + self.to_restart.map_or(0, |_| RESTART_TIME);
        for host in &hosts {
            if context.random.random_bool(0.5) {
                context.world.machine(*host).pause(downtime);
            } else {
                context.world.terminate(*host, Termination::Kill, Some(downtime));
            }
        }
        Some(Injection { hosts, detail: format!("{remaining} remains") })
    }

    fn heal(&mut self, context: &mut FaultContext<'_>) {
        if let Some(host) = self.to_restart.filter(|host| context.world.machine(*host).is_up()) {
            context.world.terminate(host, Termination::Kill, Some(1));
        }
    }
}
