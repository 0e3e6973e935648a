//! A controller's sled store forgets everything, while its witness survives. Power cuts cause that too rarely to
//! test the repair.

use std::fs::{self, File};

use rand::rngs::StdRng;

use super::{DataLoss, Fallible, Fault, Injection, Testbed};
use crate::cluster::Role;

#[derive(Default)]
pub struct SledLoss {
    node: Option<u32>,
}

impl Fault for SledLoss {
    fn inject(&mut self, testbed: &mut Testbed, rng: &mut StdRng) -> Fallible<Option<Injection>> {
        if testbed.has_data_loss(Role::Controller) {
            return Ok(None);
        }
        let Some(node) = testbed.claim(Some(Role::Controller), "sled loss", rng) else { return Ok(None) };
        self.node = Some(node);
        testbed.cluster.kill(node)?;
        let metadata = testbed.cluster.node(node).disk.path().join("metadata");
        fs::remove_dir_all(metadata.join("log"))
            .map_err(|error| format!("sled-loss needs --sled: {error}"))?;
        File::open(metadata)?.sync_all()?;
        testbed.data_losses.push(DataLoss::SledStore { node });
        Ok(Some(Injection::new(vec![node], "")))
    }

    fn heal(&mut self, testbed: &mut Testbed, _: &mut StdRng) -> Fallible<()> {
        if let Some(node) = self.node.take() {
            testbed.cluster.start(node)?;
            testbed.release(node);
        }
        Ok(())
    }
}
