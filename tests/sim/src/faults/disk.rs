//! Disks that are slow, fail, can't be read or are full, while processes run on them.

use std::io::ErrorKind;

use rand::RngExt;
use vltava_storage::{Fault as StorageFault, FaultPoint};

use super::damage::{DamageKind, Tier};
use super::{Fault, FaultContext, Injection};
use crate::clock::Millis;
use crate::disk::{DiskFaults, HangingCalls, SyncLatency};
use crate::host::HostId;
use crate::machine::{ExitCause, Machine, Termination};
use crate::settings;

/// A drawn sync latency above this makes the disk hang instead.
const SLOW_MAX: Millis = 2_000;

/// Syncs are slow; or they, and perhaps writes too, hang until the fault is healed.
#[derive(Default)]
pub struct Slow {
    host: Option<HostId>,
}

impl Fault for Slow {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let host = context.any_node()?;
        let slow_max = context.random.random_range(20..3000);
        let machine = context.world.machine(host);
        self.host = Some(host);
        if slow_max <= SLOW_MAX {
            machine.disk.set_sync_latency(SyncLatency { slow_permille: 900, slow_min: 1, slow_max });
            return Some(Injection::one(host, format!("up to {slow_max} ms")));
        }
        let hanging = if slow_max % 2 == 0 { HangingCalls::Syncs } else { HangingCalls::Changes };
        machine.allow_exit(ExitCause::DiskHangs);
        machine.set_hanging(hanging);
        Some(Injection::one(host, format!("{hanging:?} hang")))
    }

    fn heal(&mut self, context: &mut FaultContext<'_>) {
        if let Some(host) = self.host {
            let sync_latency = context.world.sync_latency;
            let machine = context.world.machine(host);
            machine.disallow_exit(ExitCause::DiskHangs);
            machine.disk.set_sync_latency(sync_latency);
            machine.set_hanging(HangingCalls::Nothing);
        }
    }
}

fn has_healthy_disk(machine: &Machine) -> bool {
    let causes = machine.allowed_exits();
    let disk_faults = [ExitCause::DiskErrors, ExitCause::CachedErrors, ExitCause::DiskFull];
    !machine.disk.has_faults() && !causes.iter().any(|cause| disk_faults.contains(cause))
}

/// Writes, syncs or renames fail: once, a few times or always. Then either the machine is rebooted and loses
/// unsynced data; or only the process is restarted, as by a service manager, on a page cache that still has
/// that data until another fault cuts the power. Directory syncs fail only in the first case: a file system
/// that can't write its journal accepts no writes until it is remounted.
#[derive(Default)]
pub struct Errors {
    injection: Option<(HostId, ExitCause)>,
}

impl Fault for Errors {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let host = context.pick_node(has_healthy_disk)?;
        let points: &[FaultPoint] = match context.random.random_range(0..4) {
            0 => &[FaultPoint::SyncData],
            1 => &[FaultPoint::Write],
            2 => &[FaultPoint::SyncDir, FaultPoint::Name],
            _ => &[FaultPoint::SyncData, FaultPoint::SyncDir, FaultPoint::Write, FaultPoint::Name],
        };
        let reboots = points.contains(&FaultPoint::SyncDir) || context.random.random_bool(0.3);
        let cause = if reboots { ExitCause::DiskErrors } else { ExitCause::CachedErrors };
        let times = [1, context.random.random_range(2..6), u64::MAX][context.random.random_range(0..3)];
        let after = context.random.random_range(0..20);
        let fault = |at: &FaultPoint| StorageFault {
            at: *at,
            path: String::new(),
            after,
            times,
            error: ErrorKind::Other,
        };
        let faults = points.iter().map(fault).collect();
        let machine = context.world.machine(host);
        machine.allow_exit(cause);
        machine.disk.set_faults(DiskFaults { faults, capacity: None });
        self.injection = Some((host, cause));
        Some(Injection::one(host, format!("{points:?} fail {times} times after {after}, {cause:?}")))
    }

    fn heal(&mut self, context: &mut FaultContext<'_>) {
        let Some((host, cause)) = self.injection else { return };
        let mode = context.crash_mode();
        let downtime = context.random.random_range(1..2000);
        let machine = context.world.machine(host);
        machine.disallow_exit(cause);
        machine.disk.set_faults(DiskFaults::default());
        let termination =
            if cause == ExitCause::DiskErrors { Termination::PowerCut(mode) } else { Termination::Kill };
        context.world.terminate(host, termination, Some(downtime));
    }
}

/// Reads of segments, or of all files, fail with EIO: once, a few times or always.
///
/// An unreadable replica is discarded and copied from a peer, so only one broker and one controller may have
/// this fault at a time.
#[derive(Default)]
pub struct Unreadable {
    host: Option<HostId>,
}

impl Fault for Unreadable {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let tier = if context.random.random_bool(0.7) { Tier::Brokers } else { Tier::Controllers };
        // Healing this fault would hide other damage of the same disk.
        if !context.damage.is_intact(tier) {
            return None;
        }
        let candidates = context.damage.damageable(context.world, tier);
        let host = context.pick_node(|machine| {
            // Replacing a controller needs the id of its old directory.
            let is_known = tier == Tier::Brokers || machine.directory().is_some();
            candidates.contains(&machine.id) && has_healthy_disk(machine) && is_known
        })?;
        let path = if context.random.random_bool(0.5) { ".log" } else { "" };
        let path = if context.world.machine(host).is_combined() { settings::LOG_DIR_PREFIX } else { path };
        let times = [1, context.random.random_range(2..6), u64::MAX][context.random.random_range(0..3)];
        let after = context.random.random_range(0..20);
        let fault =
            StorageFault { at: FaultPoint::Read, path: path.into(), after, times, error: ErrorKind::Other };
        let machine = context.world.machine(host);
        machine.allow_exit(ExitCause::Unreadable);
        machine.disk.set_faults(DiskFaults { faults: vec![fault], capacity: None });
        context.damage.record(context.world, host, DamageKind::Unreadable);
        self.host = Some(host);
        Some(Injection::one(host, format!("{times} times after {after}, of files like '*{path}*'")))
    }

    fn heal(&mut self, context: &mut FaultContext<'_>) {
        let Some(host) = self.host else { return };
        let machine = context.world.machine(host);
        machine.disallow_exit(ExitCause::Unreadable);
        machine.disk.set_faults(DiskFaults::default());
        // A directory that could not be opened stays offline until the restart that its log message asks for.
        let needs_restart = machine.handles().broker.as_ref().is_some_and(|broker| {
            !broker.directories.are_all_online() && broker.failed_directories().is_empty()
        });
        if needs_restart {
            context.world.terminate(host, Termination::Kill, Some(1));
        }
        context.damage.mark_readable(host);
    }
}

/// The disk has very little free space until it is healed.
#[derive(Default)]
pub struct Full {
    host: Option<HostId>,
}

impl Fault for Full {
    fn inject(&mut self, context: &mut FaultContext<'_>) -> Option<Injection> {
        let host = context.pick_node(has_healthy_disk)?;
        let left_max = [1 << 10, 16 << 10, 256 << 10][context.random.random_range(0..3)];
        let left = context.random.random_range(0..left_max);
        let machine = context.world.machine(host);
        machine.allow_exit(ExitCause::DiskFull);
        let capacity = Some(machine.disk.used() + left);
        machine.disk.set_faults(DiskFaults { faults: Vec::new(), capacity });
        self.host = Some(host);
        Some(Injection::one(host, format!("{left} bytes left")))
    }

    fn heal(&mut self, context: &mut FaultContext<'_>) {
        let Some(host) = self.host else { return };
        let machine = context.world.machine(host);
        machine.disallow_exit(ExitCause::DiskFull);
        machine.disk.set_faults(DiskFaults::default());
    }
}
