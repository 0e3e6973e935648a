//! SIGKILL, and a restart some time later.

use rand::rngs::StdRng;

use super::{Fallible, Fault, Injection, Testbed};

#[derive(Clone, Copy, Debug)]
pub enum KillTarget {
    AnyNode,
    /// A broker that leads at least one partition.
    Leader,
    ActiveController,
}

pub struct Kill {
    target: KillTarget,
    node: Option<u32>,
}

impl Kill {
    pub fn new(target: KillTarget) -> Self {
        Self { target, node: None }
    }
}

impl Fault for Kill {
    fn inject(&mut self, testbed: &mut Testbed, rng: &mut StdRng) -> Fallible<Option<Injection>> {
        let (node, detail) = match self.target {
            KillTarget::AnyNode => (testbed.claim(None, "kill", rng), String::new()),
            KillTarget::Leader => {
                let Some((leader, leads)) = testbed.random_leader(rng) else { return Ok(None) };
                (testbed.claim_node(leader, "kill"), format!("it leads {} partitions", leads.len()))
            }
            KillTarget::ActiveController => {
                let Some(active) = testbed.view.controller() else { return Ok(None) };
                (testbed.claim_node(active, "kill"), "the active controller".to_owned())
            }
        };
        let Some(node) = node else { return Ok(None) };
        self.node = Some(node);
        testbed.cluster.kill(node)?;
        Ok(Some(Injection::new(vec![node], detail)))
    }

    fn heal(&mut self, testbed: &mut Testbed, _: &mut StdRng) -> Fallible<()> {
        if let Some(node) = self.node.take() {
            testbed.cluster.start(node)?;
            testbed.release(node);
        }
        Ok(())
    }
}
