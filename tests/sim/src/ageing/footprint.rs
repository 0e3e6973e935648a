//! The resources that must not grow with a cluster's age.

use super::{VETERAN, disks};
use crate::allocator;
use crate::host::HostId;
use crate::world::World;

/// How much the last month's footprint may exceed that of the first.
const GROWTH_MAX_PERCENT: u64 = 20;

#[derive(Clone, Copy, Debug, Default)]
pub struct Footprint {
    /// Of all running nodes.
    files: u64,
    descriptors: u64,
    /// Of the nodes that are never restarted: the controllers and one broker.
    memory_bytes: u64,
}

impl Footprint {
    pub fn measure(world: &World, brokers: &[HostId]) -> Self {
        let mut footprint = Self::default();
        for machine in world.machines.iter().filter(|it| it.is_controller() || brokers.contains(&it.id)) {
            footprint.files += disks::paths(machine.disk.contents()).len() as u64;
            footprint.descriptors += machine.disk.contents().open_files() as u64;
            if machine.is_controller() || machine.role == VETERAN {
                footprint.memory_bytes += allocator::live_bytes(machine.id);
            }
        }
        footprint
    }

    pub fn max(self, other: Self) -> Self {
        Self {
            files: self.files.max(other.files),
            descriptors: self.descriptors.max(other.descriptors),
            memory_bytes: self.memory_bytes.max(other.memory_bytes),
        }
    }

    pub fn check_growth(&self, baseline: &Self) -> Result<(), String> {
        let is_level = |now: u64, before: u64| now * 100 <= before * (100 + GROWTH_MAX_PERCENT);
        if is_level(self.files, baseline.files)
            && is_level(self.descriptors, baseline.descriptors)
            && is_level(self.memory_bytes, baseline.memory_bytes)
        {
            return Ok(());
        }
        Err(format!("the cluster has grown from {baseline:?} to {self:?}"))
    }
}
