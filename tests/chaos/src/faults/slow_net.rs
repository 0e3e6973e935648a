//! Throttles a node's link in both directions.

use rand::RngExt;
use rand::rngs::StdRng;

use super::{Fallible, Fault, Injection, Testbed};
use crate::disk::pick;
use crate::net::Throttle;

#[derive(Default)]
pub struct SlowNet {
    node: Option<u32>,
}

impl Fault for SlowNet {
    fn inject(&mut self, testbed: &mut Testbed, rng: &mut StdRng) -> Fallible<Option<Injection>> {
        let slow = &testbed.slow_links;
        let nodes: Vec<u32> =
            testbed.cluster.nodes().iter().map(|node| node.id).filter(|id| !slow.contains(id)).collect();
        let Some(&node) = pick(&nodes, rng) else { return Ok(None) };
        let throttle = Throttle {
            bytes_per_second: rng.random_range(20_000..400_000),
            delay_ms: rng.random_range(20..300),
        };
        testbed.cluster.net.backend().throttle(node, Some(throttle))?;
        testbed.slow_links.insert(node);
        self.node = Some(node);
        Ok(Some(Injection::new(vec![node], format!("{} bytes/s", throttle.bytes_per_second))))
    }

    fn heal(&mut self, testbed: &mut Testbed, _: &mut StdRng) -> Fallible<()> {
        if let Some(node) = self.node.take() {
            testbed.cluster.net.backend().throttle(node, None)?;
            testbed.slow_links.remove(&node);
        }
        Ok(())
    }
}
