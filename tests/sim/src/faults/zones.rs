//! The loss of a whole zone, and cuts that separate nodes from each other while clients reach all of them.

use rand::RngExt;

use super::{Fault, FaultContext, Injection};
use crate::host::HostId;
use crate::machine::{Machine, Role, Termination};
use crate::net::{self, Traffic};
use crate::world::World;

/// All nodes of a zone lose power at once.
pub struct ZoneLoss;

impl Fault for ZoneLoss {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let host = context.any_node()?;
        let rack = context.world.machine(host).rack?;
        let hosts = nodes(context.world, |machine| machine.rack == Some(rack));
        for host in &hosts {
            let mode = context.crash_mode();
            let downtime = context.duration + context.random.random_range(0..2000);
            context.world.terminate(*host, Termination::PowerCut(mode), Some(downtime));
        }
        Some(Injection { hosts, detail: format!("rack {rack}") })
    }

    fn heal(&mut self, _: &mut FaultContext<'_>) {}
}

#[derive(Clone, Copy, Debug)]
pub enum CutScope {
    /// Separates a zone from both others.
    Zone,
    /// Separates two zones, which both still reach the third.
    ZonePair,
    /// Separates a broker from all other nodes.
    Broker,
    /// Separates a broker from the other brokers. It keeps its controller session.
    Replication,
}

pub struct NodeCut {
    scope: CutScope,
    inside: Vec<HostId>,
    outside: Vec<HostId>,
}

impl NodeCut {
    pub fn new(scope: CutScope) -> Self {
        Self { scope, inside: Vec::new(), outside: Vec::new() }
    }

    fn set_traffic(&self, traffic: Traffic) {
        for inside in &self.inside {
            for outside in &self.outside {
                net::change_link(*inside, *outside, |link| link.traffic = traffic);
                net::change_link(*outside, *inside, |link| link.traffic = traffic);
            }
        }
    }
}

impl Fault for NodeCut {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let host = context.pick_node(Machine::is_broker)?;
        let rack = context.world.machine(host).rack;
        self.inside = match self.scope {
            CutScope::Zone | CutScope::ZonePair => nodes(context.world, |machine| machine.rack == rack),
            CutScope::Broker | CutScope::Replication => vec![host],
        };
        self.outside = match self.scope {
            CutScope::Zone | CutScope::Broker => {
                nodes(context.world, |machine| !self.inside.contains(&machine.id))
            }
            CutScope::ZonePair => {
                let other = context.pick_node(|machine| machine.rack != rack)?;
                let other_rack = context.world.machine(other).rack;
                nodes(context.world, |machine| machine.rack == other_rack)
            }
            CutScope::Replication => {
                nodes(context.world, |machine| machine.id != host && machine.is_broker())
            }
        };
        self.set_traffic(Traffic::Stalls);
        let outside: Vec<String> = self.outside.iter().map(ToString::to_string).collect();
        Some(Injection { hosts: self.inside.clone(), detail: format!("from {}", outside.join(", ")) })
    }

    fn heal(&mut self, _: &mut FaultContext<'_>) {
        self.set_traffic(Traffic::Flows);
    }
}

fn nodes(world: &World, is_wanted: impl Fn(&Machine) -> bool) -> Vec<HostId> {
    let nodes = world.machines.iter().filter(|machine| machine.role != Role::Client && is_wanted(machine));
    nodes.map(|machine| machine.id).collect()
}
