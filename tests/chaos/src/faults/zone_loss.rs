//! A zone goes silent and loses power, so neither its peers nor its clients get a connection reset.

use rand::rngs::StdRng;

use super::partition::{Partition, PartitionKind};
use super::{Fallible, Fault, Injection, Testbed};
use crate::disk::Loss;

pub struct ZoneLoss {
    partition: Partition,
    killed: Vec<u32>,
}

impl ZoneLoss {
    pub fn new() -> Self {
        Self { partition: Partition::new(PartitionKind::SilentZone), killed: Vec::new() }
    }
}

impl Fault for ZoneLoss {
    fn inject(&mut self, testbed: &mut Testbed, rng: &mut StdRng) -> Fallible<Option<Injection>> {
        let Some(Injection { nodes, .. }) = self.partition.inject(testbed, rng)? else { return Ok(None) };
        // A node that cannot be claimed is only cut off, which looks the same from outside.
        self.killed = nodes.iter().filter_map(|node| testbed.claim_node(*node, "zone loss")).collect();
        testbed.cluster.kill_at_once(&self.killed)?;
        for node in &self.killed {
            let disk = &mut testbed.cluster.node_mut(*node).disk;
            if disk.is_lossy() {
                disk.power_cut(Loss::Everything, rng)?;
            }
        }
        Ok(Some(Injection::new(nodes, format!("{:?} lose power", self.killed))))
    }

    fn heal(&mut self, testbed: &mut Testbed, rng: &mut StdRng) -> Fallible<()> {
        self.partition.heal(testbed, rng)?;
        for node in std::mem::take(&mut self.killed) {
            testbed.cluster.start(node)?;
            testbed.release(node);
        }
        Ok(())
    }
}
