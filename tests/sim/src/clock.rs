//! Simulated time: one count of milliseconds for all hosts, and each host's wall clock.
//!
//! Everything happens at whole milliseconds, the resolution of tokio's timers. Knows no hosts: the clock is
//! set before one runs.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

/// Milliseconds since the simulation began.
pub type Millis = u64;

/// The monotonic clock at the start, in seconds: as if the machines had been up for a while.
const MONOTONIC_START_S: u64 = 1_000_000;
/// The wall clock at the start, in seconds since 1970: 1 January 2026.
const WALL_START_S: u64 = 1_767_225_600;

static NOW: AtomicU64 = AtomicU64::new(0);
static WALL_OFFSET: AtomicI64 = AtomicI64::new(0);

pub fn now() -> Millis {
    NOW.load(Ordering::Relaxed)
}

/// Sets the clock of the running host.
pub fn set(now: Millis) {
    NOW.store(now, Ordering::Relaxed);
}

/// Sets how far the wall clock of the running host is ahead.
pub fn set_wall_offset(offset_ms: i64) {
    WALL_OFFSET.store(offset_ms, Ordering::Relaxed);
}

/// The monotonic clock, as seconds and nanoseconds.
pub fn monotonic() -> (i64, i64) {
    split(MONOTONIC_START_S * 1000 + now())
}

/// The wall clock, as seconds and nanoseconds since 1970.
pub fn wall() -> (i64, i64) {
    split((WALL_START_S * 1000 + now()).saturating_add_signed(WALL_OFFSET.load(Ordering::Relaxed)))
}

fn split(millis: u64) -> (i64, i64) {
    ((millis / 1000) as i64, (millis % 1000 * 1_000_000) as i64)
}
