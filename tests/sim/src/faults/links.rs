//! Links between one machine and some of the others that stall or are slow.

use rand::RngExt;

use super::{Fault, FaultContext, Injection};
use crate::host::HostId;
use crate::net::{self, Traffic};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkFailure {
    /// Nothing passes in either direction.
    Partition,
    /// Traffic passes in one direction only.
    OneWay,
    Slow,
}

pub struct LinkFault {
    failure: LinkFailure,
    links: Vec<(HostId, HostId)>,
}

impl LinkFault {
    pub fn new(failure: LinkFailure) -> Self {
        Self { failure, links: Vec::new() }
    }
}

impl Fault for LinkFault {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let host = context.any_node()?;
        let thirds = context.random.random_range(1..=3u32);
        let is_outbound = context.random.random_bool(0.5);
        for other in context.others(host) {
            if context.random.random_range(0..3) >= thirds {
                continue;
            }
            match self.failure {
                LinkFailure::OneWay if is_outbound => self.links.push((host, other)),
                LinkFailure::OneWay => self.links.push((other, host)),
                LinkFailure::Partition | LinkFailure::Slow => {
                    self.links.extend([(host, other), (other, host)])
                }
            }
        }
        let extra = context.random.random_range(20..1500);
        for (from, to) in &self.links {
            net::change_link(*from, *to, |link| match self.failure {
                LinkFailure::Slow => link.extra = extra,
                LinkFailure::Partition | LinkFailure::OneWay => link.traffic = Traffic::Stalls,
            });
        }
        Some(Injection::one(host, format!("{} links", self.links.len())))
    }

    fn heal(&mut self, _: &mut FaultContext<'_>) {
        for (from, to) in &self.links {
            net::change_link(*from, *to, |link| {
                link.traffic = Traffic::Flows;
                link.extra = 0;
            });
        }
    }
}
