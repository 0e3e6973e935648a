//! SIGSTOP and SIGCONT: the process resumes with stale state.

use rand::rngs::StdRng;

use super::{Fallible, Fault, Injection, Testbed};

#[derive(Default)]
pub struct Pause {
    node: Option<u32>,
}

impl Fault for Pause {
    fn inject(&mut self, testbed: &mut Testbed, rng: &mut StdRng) -> Fallible<Option<Injection>> {
        let Some(node) = testbed.claim(None, "pause", rng) else { return Ok(None) };
        self.node = Some(node);
        testbed.cluster.pause(node)?;
        Ok(Some(Injection::new(vec![node], "")))
    }

    fn heal(&mut self, testbed: &mut Testbed, _: &mut StdRng) -> Fallible<()> {
        if let Some(node) = self.node.take() {
            // A power cut of all nodes may have restarted it in the meantime.
            testbed.cluster.resume(node)?;
            testbed.release(node);
        }
        Ok(())
    }
}
