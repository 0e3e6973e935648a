//! A node's wall clock steps away, and back later.

use rand::RngExt;
use rand::rngs::StdRng;

use super::{Fallible, Fault, Field, Struck};
use crate::cluster::Role;
use crate::disk::pick;

/// See the module.
#[derive(Default)]
pub struct Step {
    node: Option<u32>,
}

const SECOND: i64 = 1_000_000_000;
const DAY: i64 = 86_400 * SECOND;

/// From what a bad time server does to what a dead battery does. No certificate holds for as long as the last one.
const STEPS: [(i64, &str); 6] = [
    (SECOND / 2, "half a second"),
    (20 * SECOND, "20 s"),
    (600 * SECOND, "10 min"),
    (7_200 * SECOND, "2 h"),
    (30 * DAY, "30 days"),
    (3_650 * DAY, "10 years"),
];

impl Fault for Step {
    fn strike(&mut self, field: &mut Field, rng: &mut StdRng) -> Fallible<Option<Struck>> {
        if !field.cluster.can_shift_clocks() {
            return Ok(None);
        }
        let stepped = &field.stepped_clocks;
        let brokers = field.cluster.ids(Role::Broker);
        // Records are kept as long as a majority of the brokers knows the time.
        let is_minority = (brokers.iter().filter(|id| stepped.contains(id)).count() + 1) * 2 < brokers.len();
        let nodes = field.cluster.nodes().iter().filter(|node| node.role == Role::Controller || is_minority);
        let nodes: Vec<u32> = nodes.map(|node| node.id).filter(|id| !stepped.contains(id)).collect();
        let steps = if field.cluster.is_secured() { &STEPS[..STEPS.len() - 1] } else { &STEPS[..] };
        let (Some(&node), Some(&(step, words))) = (pick(&nodes, rng), pick(steps, rng)) else {
            return Ok(None);
        };
        let (nanos, way) = if rng.random_bool(0.5) { (step, "on") } else { (-step, "back") };
        field.cluster.shift_clock(node, nanos)?;
        field.stepped_clocks.insert(node);
        self.node = Some(node);
        Ok(Some(Struck::new(vec![node], format!("{words} {way}"))))
    }

    fn heal(&mut self, field: &mut Field, _: &mut StdRng) -> Fallible<()> {
        if let Some(node) = self.node.take() {
            field.cluster.shift_clock(node, 0)?;
            field.stepped_clocks.remove(&node);
        }
        Ok(())
    }
}
