//! Processes that end: by SIGKILL, by a power cut, or by SIGTERM.

use rand::RngExt;

use super::{Fault, FaultContext, Injection};
use crate::host::HostId;
use crate::machine::{ExitCause, Termination};

#[derive(Clone, Copy, Debug)]
pub enum TerminationKind {
    /// SIGKILL.
    Kill,
    PowerCut,
    /// A power cut with a quick reboot. Peers keep half-open connections to it, and never get a reset.
    Vanish,
}

/// One process ends and is restarted.
pub struct Terminate {
    kind: TerminationKind,
}

impl Terminate {
    pub fn new(kind: TerminationKind) -> Self {
        Self { kind }
    }
}

impl Fault for Terminate {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let host = context.any_node()?;
        let mode = context.crash_mode();
        let (termination, downtime) = match self.kind {
            TerminationKind::Kill => (Termination::Kill, context.duration),
            TerminationKind::PowerCut => (Termination::PowerCut(mode), context.duration),
            TerminationKind::Vanish => (Termination::Vanish(mode), context.random.random_range(1..500)),
        };
        context.world.terminate(host, termination, Some(downtime));
        Some(Injection::one(host, format!("{termination:?}, back after {downtime} ms")))
    }

    fn heal(&mut self, _: &mut FaultContext<'_>) {}
}

/// All machines of the cluster lose power at once.
pub struct Blackout;

impl Fault for Blackout {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let hosts = context.world.cluster();
        for host in hosts.clone() {
            let mode = context.crash_mode();
            let downtime = context.duration + context.random.random_range(0..2000);
            context.world.terminate(host, Termination::PowerCut(mode), Some(downtime));
        }
        Some(Injection { hosts, detail: String::new() })
    }

    fn heal(&mut self, _: &mut FaultContext<'_>) {}
}

/// SIGTERM; and SIGKILL if the process still runs when the fault is healed.
#[derive(Default)]
pub struct CleanStop {
    /// The machine, and its count of starts.
    target: Option<(HostId, u32)>,
}

impl Fault for CleanStop {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let host = context.pick_node(|machine| !machine.allowed_exits().contains(&ExitCause::Sigterm))?;
        let machine = context.world.machine(host);
        machine.allow_exit(ExitCause::Sigterm);
        machine.request_shutdown();
        self.target = Some((host, machine.starts));
        Some(Injection::one(host, ""))
    }

    fn heal(&mut self, context: &mut FaultContext<'_>) {
        let Some((host, start)) = self.target else { return };
        let machine = context.world.machine(host);
        machine.disallow_exit(ExitCause::Sigterm);
        if machine.starts == start && machine.is_up() {
            let downtime = context.random.random_range(1..3000);
            context.world.terminate(host, Termination::Kill, Some(downtime));
        }
    }
}
