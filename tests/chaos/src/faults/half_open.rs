//! Half-open connections: a node is cut off, killed and restarted, so its peers keep connections that are
//! dead.

use rand::rngs::StdRng;

use super::{Fallible, Fault, Injection, Testbed};
use crate::net::Endpoint;

#[derive(Default)]
pub struct HalfOpen {
    node: Option<u32>,
    cuts: Vec<(Endpoint, Endpoint)>,
}

impl Fault for HalfOpen {
    fn inject(&mut self, testbed: &mut Testbed, rng: &mut StdRng) -> Fallible<Option<Injection>> {
        let Some(node) = testbed.claim(None, "half-open", rng) else { return Ok(None) };
        self.node = Some(node);
        let here = Endpoint::Node(node);
        let nodes = testbed.cluster.nodes().iter().map(|other| Endpoint::Node(other.id));
        let others: Vec<Endpoint> = nodes.filter(|other| *other != here).chain([Endpoint::Clients]).collect();
        for other in others {
            self.cuts.extend([(here, other), (other, here)]);
        }
        for (from, to) in &self.cuts {
            testbed.cluster.net.cut(*from, *to)?;
        }
        testbed.cluster.kill(node)?;
        testbed.cluster.start(node)?;
        Ok(Some(Injection::new(vec![node], "")))
    }

    fn heal(&mut self, testbed: &mut Testbed, _: &mut StdRng) -> Fallible<()> {
        for (from, to) in std::mem::take(&mut self.cuts) {
            testbed.cluster.net.restore(from, to)?;
        }
        if let Some(node) = self.node.take() {
            testbed.release(node);
        }
        Ok(())
    }
}
