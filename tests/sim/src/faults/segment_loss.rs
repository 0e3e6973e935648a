//! A segment is deleted or truncated while its broker is down.

use std::io;
use std::path::Path;

use rand::RngExt;
use rand::seq::SliceRandom;
use vltava_model::mark_branch;
use vltava_storage::{MemoryStorage, Storage};

use super::damage::{DamageKind, Tier};
use super::{Fault, FaultContext, Injection};
use crate::machine::Termination;
use crate::random::Random;
use crate::replica_files::{self, SegmentFile};

pub struct SegmentLoss;

impl Fault for SegmentLoss {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        if !context.damage.is_intact(Tier::Brokers) {
            return None;
        }
        let candidates = context.damage.damageable(context.world, Tier::Brokers);
        let host =
            context.pick_node(|machine| candidates.contains(&machine.id) && !machine.disk.has_faults())?;
        let machine = context.world.machine(host);
        let start = machine.starts;
        let mut partitions: Vec<_> =
            machine.handles().broker.as_ref()?.partitions().keys().copied().collect();
        partitions.shuffle(context.random);
        let segments_min = context.random.random_range(1..=2);
        let (partition, segments) = partitions.into_iter().find_map(|partition| {
            let mut segments = replica_files::segments(
                machine.disk.contents(),
                machine.handles().broker.as_ref()?,
                partition,
                ..,
            );
            segments.retain(|segment| !segment.bytes.is_empty());
            (segments.len() >= segments_min).then_some((partition, segments))
        })?;
        context.world.terminate(host, Termination::Kill, Some(context.duration));
        let disk = context.world.machine(host).disk.contents();
        let detail = corrupt(disk, &segments, context.random).expect("the disk has no faults");
        context.damage.record(context.world, host, DamageKind::SegmentLost { partition, start });
        Some(Injection::one(host, detail))
    }

    fn heal(&mut self, _: &mut FaultContext<'_>) {}
}

/// Returns a description of what it did.
fn corrupt(disk: &MemoryStorage, segments: &[SegmentFile], random: &mut Random) -> io::Result<String> {
    let index = if random.random_bool(0.5) { 0 } else { random.random_range(0..segments.len()) };
    let SegmentFile { path, bytes } = &segments[index];
    if random.random_ratio(1, 3) {
        mark_branch!(SegmentTruncated);
        let len = if random.random_ratio(1, 4) { 0 } else { random.random_range(0..bytes.len()) };
        let file = disk.open(path)?;
        file.set_len(len as u64)?;
        file.sync_data()?;
        return Ok(format!("{} is truncated to {len} bytes", path.display()));
    }
    if index == 0 && segments.len() > 1 {
        mark_branch!(FirstSegmentLost);
    }
    let dir = path.parent().expect("a segment is in a directory");
    let has_lost_side_files = random.random_bool(0.5);
    disk.remove(path)?;
    for name in disk.list(dir)? {
        if has_lost_side_files && Path::new(&name).file_stem() == path.file_stem() {
            disk.remove(&dir.join(name))?;
        }
    }
    disk.sync_dir(dir)?;
    Ok(format!("{} is deleted, with its side files: {has_lost_side_files}", path.display()))
}
