//! Bit flips in synced data, under a running process or while it is down.
//!
//! No other disk can repair a partition's only copy. It must then be refused rather than shortened, and the operator
//! restores the file when the fault ends.

use std::io;
use std::path::Path;

use bytes::Bytes;
use rand::RngExt;
use vltava_model::{NodeId, mark_branch};
use vltava_storage::{MemoryStorage, Rot, Storage};

use super::damage::Tier;
use super::{Fault, FaultContext, Injection};
use crate::disk::DiskFaults;
use crate::host::HostId;
use crate::machine::{Role, Termination};
use crate::{programs, replica_files};

pub struct BitFlip {
    tier: Tier,
    restore: Option<Restore>,
}

/// What the operator needs to restore a file of an only copy.
struct Restore {
    host: HostId,
    rot: Rot,
    /// The file right after the flip.
    corrupted: Bytes,
}

impl BitFlip {
    pub fn new(tier: Tier) -> Self {
        Self { tier, restore: None }
    }
}

fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "log")
}

impl Fault for BitFlip {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let tier = self.tier;
        let hosts = context.world.cluster();
        let candidates: Vec<_> =
            hosts.into_iter().filter(|host| context.damage.may_damage(tier, *host)).collect();
        let host = context.pick_node(|machine| {
            // Replacing a controller needs the id of its old directory.
            Tier::of(machine) == Some(tier)
                && candidates.contains(&machine.id)
                && (tier == Tier::Brokers || machine.directory().is_some())
        })?;
        if context.damage.is_replacing(host) {
            return None;
        }
        let has_only_copy = match context.world.machine(host).role {
            Role::Broker(node) => context.damage.has_only_copy(context.world, NodeId::new(node)),
            Role::Controller(_) | Role::Client => false,
        };
        let segments_only = context.random.random_bool(0.5);
        let machine = context.world.machine(host);
        let disk = machine.disk.clone();
        let folders = replica_files::folders(machine);
        let is_eligible = |path: &Path| {
            path.starts_with(programs::METADATA_DIR) == (tier == Tier::Controllers)
                && (is_segment(path) || !segments_only)
                // The files of a whole log directory are corrupted by the crash tests, which have only one copy.
                && (!has_only_copy || folders.iter().any(|folder| path.starts_with(folder)))
        };
        let rot = disk.flip_bit(context.random, &is_eligible)?;
        let restart = context.random.random_bool(0.5);
        let detail = format!("byte {} of {}, restart: {restart}", rot.at, rot.path.display());
        if has_only_copy {
            mark_branch!(OnlyCopyCorrupted);
            self.restore =
                Some(Restore { host, corrupted: contents(disk.contents(), &rot.path), rot: rot.clone() });
        }
        context.damage.add_bit_flip(context.world, host, rot);
        if restart {
            // It runs with the corrupted file before that is restored.
            let downtime = if has_only_copy { context.duration / 4 + 1 } else { context.duration };
            context.world.terminate(host, Termination::Kill, Some(downtime));
        }
        Some(Injection::one(host, detail))
    }

    fn heal(&mut self, context: &mut FaultContext<'_>) {
        let Some(restore) = self.restore.take() else { return };
        if context.damage.is_replacing(restore.host) {
            return;
        }
        context.world.terminate(restore.host, Termination::Kill, Some(1));
        let disk = &context.world.machine(restore.host).disk;
        disk.set_faults(DiskFaults::default());
        restore.apply(disk.contents()).expect("the disk has no faults");
    }
}

impl Restore {
    fn apply(&self, disk: &MemoryStorage) -> io::Result<()> {
        let Rot { path, at, .. } = &self.rot;
        // Recovery or compaction may have replaced the file.
        if disk.has(&self.rot) && contents(disk, path).get(..*at) == self.corrupted.get(..*at) {
            disk.undo(&self.rot);
        }
        let folder = path.parent().expect("a file is in a folder");
        match disk.remove(&folder.join("damaged")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| disk.sync_dir(folder)),
        }
    }
}

/// Empty if the file is gone.
fn contents(disk: &MemoryStorage, path: &Path) -> Bytes {
    let files = path.parent().and_then(|folder| disk.files_in(folder, |name| path.ends_with(name)).ok());
    files.and_then(|mut files| files.pop()).map(|(_, bytes)| bytes.into()).unwrap_or_default()
}
