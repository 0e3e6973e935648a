//! Waiting for conditions.

use std::time::{Duration, Instant};

/// The pause between two checks is this fraction of the time waited so far, within the limits below. Many checks start a
/// process, and would take the CPU from the nodes that they wait for.
const PAUSE_DIVISOR: u32 = 20;
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(200);

/// Polls `check` until it succeeds. After `limit`, fails with `what` and the last error.
pub fn until<T>(
    what: &str,
    limit: Duration,
    mut check: impl FnMut() -> Result<T, String>,
) -> Result<T, String> {
    let began = Instant::now();
    loop {
        match check() {
            Ok(found) => return Ok(found),
            Err(reason) if began.elapsed() > limit => {
                return Err(format!("waited {limit:?} in vain for {what}: {reason}"));
            }
            Err(_) => std::thread::sleep((began.elapsed() / PAUSE_DIVISOR).clamp(PAUSE_MIN, PAUSE_MAX)),
        }
    }
}
