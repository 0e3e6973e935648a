//! All followers of a partition are paused, for longer than clients wait for a response. Its leader keeps
//! batches that it can't commit, and refuses new ones once the ISR has shrunk.

use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::{Fallible, Fault, Injection, Testbed};

#[derive(Default)]
pub struct BelowMinIsr {
    followers: Vec<u32>,
}

impl Fault for BelowMinIsr {
    fn inject(&mut self, testbed: &mut Testbed, rng: &mut StdRng) -> Fallible<Option<Injection>> {
        let mut partitions = testbed.view.partitions().unwrap_or_default();
        partitions.shuffle(rng);
        for partition in partitions {
            let Some(leader) = partition.leader else { continue };
            let followers: Vec<u32> = partition.replicas.into_iter().filter(|node| *node != leader).collect();
            let claimed: Vec<u32> = followers
                .iter()
                .filter_map(|node| testbed.claim_node(*node, "below the minimum ISR"))
                .collect();
            if claimed != followers {
                claimed.into_iter().for_each(|node| testbed.release(node));
                continue;
            }
            for node in &followers {
                testbed.cluster.pause(*node)?;
            }
            self.followers = claimed;
            let detail = format!("{leader} is left alone with {}-{}", partition.topic, partition.index);
            return Ok(Some(Injection::new(followers, detail)));
        }
        Ok(None)
    }

    fn heal(&mut self, testbed: &mut Testbed, _: &mut StdRng) -> Fallible<()> {
        for node in std::mem::take(&mut self.followers) {
            testbed.cluster.resume(node)?;
            testbed.release(node);
        }
        Ok(())
    }
}
