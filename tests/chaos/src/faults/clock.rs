//! Steps a node's wall clock forward or back, and later corrects it.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;

use super::{Fallible, Fault, Injection, Testbed};
use crate::cluster::Role;
use crate::disk::pick;

#[derive(Default)]
pub struct ClockStep {
    node: Option<u32>,
}

/// The largest of the steps with which a clock still agrees with the others, and a second for the messages that tell of it.
pub const UNNOTICED_CLOCK_STEP: Duration = Duration::from_secs(21);

const SECOND: i64 = 1_000_000_000;
const DAY: i64 = 86_400 * SECOND;

/// From the error of a bad time server to that of a dead battery. The last one outlasts every certificate.
const STEPS: [(i64, &str); 6] = [
    (SECOND / 2, "half a second"),
    (20 * SECOND, "20 s"),
    (600 * SECOND, "10 min"),
    (7_200 * SECOND, "2 h"),
    (30 * DAY, "30 days"),
    (3_650 * DAY, "10 years"),
];

impl Fault for ClockStep {
    fn inject(&mut self, testbed: &mut Testbed, rng: &mut StdRng) -> Fallible<Option<Injection>> {
        if !testbed.cluster.can_shift_clocks() {
            return Ok(None);
        }
        let stepped = &testbed.stepped_clocks;
        let brokers = testbed.cluster.ids(Role::Broker);
        // Retention is correct only while a majority of the brokers has the right time.
        let is_minority = (brokers.iter().filter(|id| stepped.contains(id)).count() + 1) * 2 < brokers.len();
        let nodes =
            testbed.cluster.nodes().iter().filter(|node| node.role == Role::Controller || is_minority);
        let nodes: Vec<u32> = nodes.map(|node| node.id).filter(|id| !stepped.contains(id)).collect();
        let steps = if testbed.cluster.provider.is_some() {
            // Beyond the allowed skew, a node cannot tell valid tokens and tickets from expired ones.
            &STEPS[..2]
        } else if testbed.cluster.is_secured() {
            &STEPS[..STEPS.len() - 1]
        } else {
            &STEPS[..]
        };
        let (Some(&node), Some(&(step, description))) = (pick(&nodes, rng), pick(steps, rng)) else {
            return Ok(None);
        };
        let (nanos, way) = if rng.random_bool(0.5) { (step, "forward") } else { (-step, "back") };
        testbed.cluster.shift_clock(node, nanos)?;
        testbed.stepped_clocks.insert(node);
        self.node = Some(node);
        Ok(Some(Injection::new(vec![node], format!("{description} {way}"))))
    }

    fn heal(&mut self, testbed: &mut Testbed, _: &mut StdRng) -> Fallible<()> {
        if let Some(node) = self.node.take() {
            testbed.cluster.shift_clock(node, 0)?;
            testbed.stepped_clocks.remove(&node);
        }
        Ok(())
    }
}
