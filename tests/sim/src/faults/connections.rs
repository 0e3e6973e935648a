//! Single connections that are reset or stuck, while others between the same machines work.

use rand::RngExt;

use super::{Fault, FaultContext, Injection};
use crate::machine::Machine;
use crate::net;

/// Resets some connections of a machine.
pub struct Reset;

impl Fault for Reset {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let host = context.any_node()?;
        let permille = context.random.random_range(100..=1000);
        for other in context.others(host) {
            net::reset_connections(host, other, permille);
        }
        Some(Injection::one(host, format!("{permille} of 1000")))
    }

    fn heal(&mut self, _: &mut FaultContext<'_>) {}
}

/// Holds back the traffic of some connections of a machine. In the end it is delivered, or lost with its
/// connection.
#[derive(Default)]
pub struct StuckConnections {
    conns: Vec<u64>,
}

impl Fault for StuckConnections {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let host = context.any_node()?;
        let permille = context.random.random_range(100..=1000);
        for other in context.others(host) {
            self.conns.extend(net::stick_connections(host, other, permille));
        }
        (!self.conns.is_empty()).then(|| Injection::one(host, format!("{} connections", self.conns.len())))
    }

    fn heal(&mut self, context: &mut FaultContext<'_>) {
        net::unstick_connections(&self.conns, context.random.random_bool(0.5));
    }
}

/// Requests between brokers arrive after their senders have lost the connection and retried on another one.
#[derive(Default)]
pub struct LateData {
    conns: Vec<u64>,
}

impl Fault for LateData {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let host = context.pick_node(Machine::is_broker)?;
        let permille = context.random.random_range(300..=1000);
        let delay = context.duration + context.random.random_range(50..2000);
        for other in context.others(host) {
            if context.world.machine(other).is_broker() {
                self.conns.extend(net::delay_requests(host, other, permille, delay));
            }
        }
        let detail = format!("{} connections by {delay} ms", self.conns.len());
        (!self.conns.is_empty()).then(|| Injection::one(host, detail))
    }

    fn heal(&mut self, _: &mut FaultContext<'_>) {
        net::abandon_connections(&self.conns);
    }
}
