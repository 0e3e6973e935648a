//! Bit flips in synced data, under a running process or while it is down.

use std::path::Path;

use rand::RngExt;

use super::damage::Tier;
use super::{Fault, FaultContext, Injection};
use crate::machine::Termination;
use crate::{programs, replica_files};

pub struct BitFlip {
    tier: Tier,
}

impl BitFlip {
    pub fn new(tier: Tier) -> Self {
        Self { tier }
    }
}

fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "log")
}

impl Fault for BitFlip {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let tier = self.tier;
        let candidates = context.damage.damageable(context.world, tier);
        let host = context.pick_node(|machine| {
            // Replacing a controller needs the id of its old directory.
            candidates.contains(&machine.id) && (tier == Tier::Brokers || machine.directory().is_some())
        })?;
        if context.damage.is_replacing(host) {
            return None;
        }
        let segments_only = context.random.random_bool(0.5);
        let machine = context.world.machine(host);
        let disk = machine.disk.clone();
        let awaiting = replica_files::awaiting_recovery_point(machine);
        let exempt: Vec<_> =
            awaiting.into_iter().filter_map(|it| replica_files::folder(machine, it)).collect();
        let is_in_tier =
            |path: &Path| path.starts_with(programs::METADATA_DIR) == (tier == Tier::Controllers);
        let is_eligible = |path: &Path| match is_segment(path) {
            true => !exempt.iter().any(|folder| path.starts_with(folder)),
            false => !segments_only,
        };
        let rot = disk.flip_bit(context.random, &|path| is_in_tier(path) && is_eligible(path))?;
        let restart = context.random.random_bool(0.5);
        let detail = format!("byte {} of {}, restart: {restart}", rot.at, rot.path.display());
        context.damage.add_bit_flip(context.world, host, rot);
        if restart {
            context.world.terminate(host, Termination::Kill, Some(context.duration));
        }
        Some(Injection::one(host, detail))
    }

    fn heal(&mut self, _: &mut FaultContext<'_>) {}
}
