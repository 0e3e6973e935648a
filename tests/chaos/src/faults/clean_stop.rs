//! SIGTERM: the node hands over its leaderships and shuts down cleanly. It is killed if that outlasts the
//! fault.

use rand::rngs::StdRng;

use super::{Fallible, Fault, Injection, Testbed};

#[derive(Default)]
pub struct CleanStop {
    node: Option<u32>,
}

impl Fault for CleanStop {
    fn inject(&mut self, testbed: &mut Testbed, rng: &mut StdRng) -> Fallible<Option<Injection>> {
        let Some(node) = testbed.claim(None, "clean stop", rng) else { return Ok(None) };
        self.node = Some(node);
        testbed.may_exit.insert(node, "it received SIGTERM".to_owned());
        testbed.cluster.request_shutdown(node)?;
        Ok(Some(Injection::new(vec![node], "")))
    }

    fn heal(&mut self, testbed: &mut Testbed, _: &mut StdRng) -> Fallible<()> {
        if let Some(node) = self.node.take() {
            testbed.cluster.kill(node)?;
            testbed.may_exit.remove(&node);
            testbed.cluster.start(node)?;
            testbed.release(node);
        }
        Ok(())
    }
}
