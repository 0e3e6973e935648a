//! Waits until the disk has finished the work left by the previous row.
//!
//! A file system mounted with `discard` trims the blocks of deleted files for seconds after the deletion, and
//! a sync takes up to 160 ms meanwhile. One row's cleanup would be measured in the next one.

use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use crate::Fallible;
use crate::load::Latencies;

/// The disk is idle after this long without a slow sync.
const IDLE_PERIOD: Duration = Duration::from_secs(3);
/// A sync is slow when it takes this many times the median.
const SLOW_FACTOR: f64 = 50.0;
/// The longest wait: other processes may use the disk all the time.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The interval between syncs.
const PAUSE: Duration = Duration::from_millis(2);

/// Probes with syncs below `dir`. Returns a note for the report if the disk does not become idle.
pub fn wait(dir: &Path) -> Fallible<Option<String>> {
    let file = tempfile::tempfile_in(dir)?;
    let mut syncs = Latencies::new()?;
    let began = Instant::now();
    let mut idle_since = began;
    while idle_since.elapsed() < IDLE_PERIOD {
        if began.elapsed() > TIMEOUT {
            return Ok(Some(format!("the disk was not calm before: for {TIMEOUT:?} there were slow syncs")));
        }
        let sync = Instant::now();
        file.write_all_at(&[1], 0)?;
        file.sync_data()?;
        let took = sync.elapsed();
        syncs.record(took);
        if took.as_secs_f64() * 1e3 > SLOW_FACTOR * syncs.ms(0.5) {
            idle_since = Instant::now();
        }
        thread::sleep(PAUSE);
    }
    Ok(None)
}
