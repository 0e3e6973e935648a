//! A power cut: the process is killed, and its disk loses all or some unsynced data.

use rand::RngExt;
use rand::rngs::StdRng;

use super::{DataLoss, Fallible, Fault, Injection, Testbed};
use crate::cluster::Role;
use crate::disk::Loss;

#[derive(Clone, Copy, Debug)]
pub enum PowerCutScope {
    One,
    /// Every node at the same moment.
    All,
}

pub struct PowerCut {
    scope: PowerCutScope,
    nodes: Vec<u32>,
}

impl PowerCut {
    pub fn new(scope: PowerCutScope) -> Self {
        Self { scope, nodes: Vec::new() }
    }
}

/// A torn write can corrupt a sled store, and its repair needs a quorum of intact voters. So while one controller's
/// log may be lost, the others only lose their unsynced writes whole.
fn limit_for_sled(testbed: &mut Testbed, node: u32, loss: Loss) -> Loss {
    let is_sled_voter = testbed.has_sled && testbed.cluster.node(node).has_role(Role::Controller);
    if is_sled_voter && matches!(loss, Loss::Torn) {
        if testbed.has_data_loss(Role::Controller) {
            return Loss::Everything;
        }
        testbed.data_losses.push(DataLoss::SledStore { node });
    }
    loss
}

impl Fault for PowerCut {
    fn inject(&mut self, testbed: &mut Testbed, rng: &mut StdRng) -> Fallible<Option<Injection>> {
        let loss = if rng.random_bool(0.5) { Loss::Everything } else { Loss::Torn };
        let nodes: Vec<u32> = match self.scope {
            PowerCutScope::One => testbed.claim(None, "power cut", rng).into_iter().collect(),
            // Includes nodes that other faults have claimed, whatever state they are in.
            PowerCutScope::All => testbed.cluster.nodes().iter().map(|node| node.id).collect(),
        };
        if nodes.is_empty() {
            return Ok(None);
        }
        self.nodes = nodes.iter().copied().filter(|node| testbed.cluster.is_running(*node)).collect();
        // A node that exited by itself just before must not be taken for killed.
        let exits = testbed.cluster.exits()?;
        testbed.record_exits(exits);
        testbed.cluster.kill_at_once(&nodes)?;
        let mut unsynced = 0;
        for node in nodes {
            let loss = limit_for_sled(testbed, node, loss);
            unsynced += testbed.cluster.node_mut(node).disk.power_cut(loss, rng)?;
        }
        let description = match loss {
            Loss::Everything => "all lost",
            Loss::Torn => "torn",
        };
        Ok(Some(Injection::new(
            self.nodes.clone(),
            format!("{} KiB unsynced, {description}", unsynced / 1024),
        )))
    }

    fn heal(&mut self, testbed: &mut Testbed, _: &mut StdRng) -> Fallible<()> {
        for node in std::mem::take(&mut self.nodes) {
            testbed.cluster.start(node)?;
            if matches!(self.scope, PowerCutScope::One) {
                testbed.release(node);
            }
        }
        Ok(())
    }
}
