//! Disks that fail, fill up, slow down, hang or flip bits.

use std::path::Path;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;

use super::{DataLoss, Fallible, Fault, Injection, Testbed};
use crate::cluster::Role;
use crate::disk::{Hang, Loss, Slowdown};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskFaultKind {
    /// Writes, syncs or both fail with EIO. Healing restarts the node as a reboot would: data that failed to
    /// sync is lost.
    Errors,
    Full,
    Slow,
    /// Syncs, or syncs and writes, block.
    Hangs,
}

pub struct DiskFault {
    kind: DiskFaultKind,
    node: Option<u32>,
}

impl DiskFault {
    pub fn new(kind: DiskFaultKind) -> Self {
        Self { kind, node: None }
    }
}

fn inject_errors(testbed: &mut Testbed, node: u32, rng: &mut StdRng) -> String {
    let (syncs, writes, description) = match rng.random_range(0..3) {
        0 => (true, false, "syncs fail"),
        1 => (false, true, "writes fail"),
        _ => (true, true, "writes and syncs fail"),
    };
    testbed.may_exit.insert(node, format!("its disk failed: {description}"));
    testbed.cluster.node(node).disk.update_faults(|faults| {
        faults.fail_syncs = syncs;
        faults.fail_writes = writes;
    });
    description.to_owned()
}

fn fill(testbed: &mut Testbed, node: u32, rng: &mut StdRng) -> String {
    let left = rng.random_range(0..2 << 20);
    testbed.may_exit.insert(node, "its disk was full".to_owned());
    testbed.filled_disks.insert(node);
    let disk = &testbed.cluster.node(node).disk;
    let capacity = disk.used() + left;
    disk.update_faults(|faults| faults.capacity = Some(capacity));
    format!("{} KiB left", left / 1024)
}

fn slow_down(testbed: &Testbed, node: u32, rng: &mut StdRng) -> String {
    let slow = Slowdown {
        sync: Duration::from_millis(rng.random_range(20..1_500)),
        bytes_per_second: rng.random_range(200_000..4_000_000),
    };
    testbed.cluster.node(node).disk.update_faults(|faults| faults.slow = Some(slow));
    format!("{} ms a sync, {} bytes/s", slow.sync.as_millis(), slow.bytes_per_second)
}

fn hang_disk(testbed: &Testbed, node: u32, rng: &mut StdRng) -> String {
    let (hang, description) = match rng.random_bool(0.5) {
        true => (Hang::Syncs, "syncs hang"),
        false => (Hang::Writes, "writes and syncs hang"),
    };
    testbed.cluster.node(node).disk.update_faults(|faults| faults.hang = Some(hang));
    description.to_owned()
}

impl Fault for DiskFault {
    fn inject(&mut self, testbed: &mut Testbed, rng: &mut StdRng) -> Fallible<Option<Injection>> {
        let Some(node) = testbed.claim(None, "disk", rng) else { return Ok(None) };
        self.node = Some(node);
        let detail = match self.kind {
            DiskFaultKind::Errors => inject_errors(testbed, node, rng),
            DiskFaultKind::Full => fill(testbed, node, rng),
            DiskFaultKind::Slow => slow_down(testbed, node, rng),
            DiskFaultKind::Hangs => hang_disk(testbed, node, rng),
        };
        Ok(Some(Injection::new(vec![node], detail)))
    }

    fn heal(&mut self, testbed: &mut Testbed, rng: &mut StdRng) -> Fallible<()> {
        let Some(node) = self.node.take() else { return Ok(()) };
        testbed.cluster.node(node).disk.update_faults(|faults| *faults = Default::default());
        if self.kind == DiskFaultKind::Errors {
            testbed.cluster.kill(node)?;
            let loss = if rng.random_bool(0.5) { Loss::Everything } else { Loss::Torn };
            testbed.cluster.node_mut(node).disk.power_cut(loss, rng)?;
        }
        // The node may have exited since the last check.
        let exits = testbed.cluster.exits()?;
        testbed.record_exits(exits);
        testbed.may_exit.remove(&node);
        testbed.cluster.start(node)?;
        testbed.release(node);
        Ok(())
    }
}

/// Flips a bit in a synced part of a segment while its broker is down.
#[derive(Default)]
pub struct BitFlip {
    node: Option<u32>,
}

fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "log") && path.starts_with("log")
}

impl Fault for BitFlip {
    fn inject(&mut self, testbed: &mut Testbed, rng: &mut StdRng) -> Fallible<Option<Injection>> {
        if testbed.has_data_loss(Role::Broker) {
            return Ok(None);
        }
        let Some(node) = testbed.claim(Some(Role::Broker), "bit flip", rng) else { return Ok(None) };
        self.node = Some(node);
        testbed.cluster.kill(node)?;
        let flipped = testbed.cluster.node_mut(node).disk.flip_bit(is_segment, rng)?;
        let detail = match flipped {
            Some(flipped_bit) => {
                let detail = format!(
                    "bit {} of byte {} of {}",
                    flipped_bit.bit,
                    flipped_bit.at,
                    flipped_bit.path.display()
                );
                testbed.data_losses.push(DataLoss::FlippedBit { node, flipped_bit });
                detail
            }
            None => "nothing to flip".to_owned(),
        };
        Ok(Some(Injection::new(vec![node], detail)))
    }

    fn heal(&mut self, testbed: &mut Testbed, _: &mut StdRng) -> Fallible<()> {
        if let Some(node) = self.node.take() {
            testbed.cluster.start(node)?;
            testbed.release(node);
        }
        Ok(())
    }
}
