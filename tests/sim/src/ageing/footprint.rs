//! The resources that must not grow with a cluster's age.

use super::{VETERAN, disks};
use crate::allocator;
use crate::host::HostId;
use crate::world::World;

/// How much the last month's footprint may exceed that of the first.
const GROWTH_MAX_PERCENT: u64 = 20;

/// A broker keeps its channels and its replication task for a peer that is lost, and adds others for the replacement.
const PEER_BYTES_MAX: u64 = 48 << 10;

#[derive(Clone, Copy, Debug, Default)]
pub struct Footprint {
    /// Of all running nodes.
    files: u64,
    descriptors: u64,
    /// Of the broker that is never restarted.
    broker_bytes: u64,
    /// Of the largest controller. Each one grows once, when it first becomes active.
    controller_bytes: u64,
}

impl Footprint {
    pub fn measure(world: &World, brokers: &[HostId]) -> Self {
        let mut footprint = Self::default();
        for machine in world.machines.iter().filter(|it| it.is_controller() || brokers.contains(&it.id)) {
            footprint.files += disks::paths(machine.disk.contents()).len() as u64;
            footprint.descriptors += machine.disk.contents().open_files() as u64;
            let bytes = allocator::live_bytes(machine.id);
            if machine.is_controller() {
                footprint.controller_bytes = footprint.controller_bytes.max(bytes);
            } else if machine.role == VETERAN {
                footprint.broker_bytes = bytes;
            }
        }
        footprint
    }

    pub fn max(self, other: Self) -> Self {
        Self {
            files: self.files.max(other.files),
            descriptors: self.descriptors.max(other.descriptors),
            broker_bytes: self.broker_bytes.max(other.broker_bytes),
            controller_bytes: self.controller_bytes.max(other.controller_bytes),
        }
    }

    pub fn check_growth(&self, baseline: &Self, lost_brokers: usize) -> Result<(), String> {
        let is_level = |now: u64, before: u64| now * 100 <= before * (100 + GROWTH_MAX_PERCENT);
        if is_level(self.files, baseline.files)
            && is_level(self.descriptors, baseline.descriptors)
            && is_level(self.broker_bytes, baseline.broker_bytes + lost_brokers as u64 * PEER_BYTES_MAX)
            && is_level(self.controller_bytes, baseline.controller_bytes)
        {
            return Ok(());
        }
        Err(format!("the cluster has grown from {baseline:?} to {self:?}"))
    }
}
