//! What must not change because nodes are slow.

use std::collections::BTreeSet;
use std::sync::Arc;

use vltava_metadata::Image;
use vltava_model::{NodeId, TopicPartition};

use crate::clock::{self, Millis};
use crate::world::World;

/// The longest time without an active controller.
const CONTROLLER_GAP_MAX: Millis = 10_000;

/// Which nodes are slow.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SlowNodes {
    All,
    One(NodeId),
}

pub struct Stability {
    slow_nodes: SlowNodes,
    image: Arc<Image>,
    first_term: u64,
    active_at: Millis,
    /// The partitions whose ISR the slow node has left.
    pub left: BTreeSet<TopicPartition>,
}

/// The highest term of an active controller.
pub fn active_controller(world: &World) -> Option<(u64, NodeId)> {
    let active = world.machines.iter().filter(|machine| machine.is_controller()).filter_map(|machine| {
        let handles = machine.handles();
        let controller = handles.controller.as_ref()?;
        Some((controller.metrics(), controller.node_id())).filter(|(metrics, _)| metrics.is_active)
    });
    active.map(|(metrics, node)| (metrics.term, node)).max()
}

impl Stability {
    pub fn new(world: &World, slow_nodes: SlowNodes, first_term: u64) -> Self {
        let image = world.invariants.newest().clone();
        Self { slow_nodes, image, first_term, active_at: clock::now(), left: BTreeSet::new() }
    }

    pub fn check(&mut self, world: &World) -> Result<(), String> {
        self.check_controller(world)?;
        let image = world.invariants.newest().clone();
        let previous = std::mem::replace(&mut self.image, image.clone());
        for (partition, before) in previous.partitions() {
            let Some(now) = image.partition(partition) else { continue };
            let change = || format!("{partition} changed from {before:?} to {now:?}");
            let is_slow_one = |node| self.slow_nodes == SlowNodes::One(node);
            if now.leader != before.leader && !before.leader.is_some_and(is_slow_one) {
                return Err(format!("a leader was replaced although no replica does better: {}", change()));
            }
            for node in before.isr.iter().filter(|node| !now.isr.contains(node)) {
                if !is_slow_one(*node) {
                    return Err(format!("broker {node} is no slower than its peers: {}", change()));
                }
                if !self.left.insert(partition) {
                    return Err(format!("the slow broker was left out again: {}", change()));
                }
            }
        }
        Ok(())
    }

    /// One slow controller may hand over once.
    fn check_controller(&mut self, world: &World) -> Result<(), String> {
        let last_term = self.first_term + u64::from(self.slow_nodes != SlowNodes::All);
        match active_controller(world) {
            Some((term, _)) if term > last_term => {
                return Err(format!("the controllers went from term {} to {term}", self.first_term));
            }
            Some(_) => self.active_at = clock::now(),
            None if clock::now() - self.active_at > CONTROLLER_GAP_MAX => {
                return Err(format!("no controller has been active since {} ms", self.active_at));
            }
            None => {}
        }
        Ok(())
    }
}
