//! Waiting for conditions.

use std::time::{Duration, Instant};

/// The interval between checks of a condition.
const POLL: Duration = Duration::from_millis(20);

/// Polls `check` until it succeeds. After `limit`, fails with `what` and the last error.
pub fn until<T>(
    what: &str,
    limit: Duration,
    mut check: impl FnMut() -> Result<T, String>,
) -> Result<T, String> {
    let deadline = Instant::now() + limit;
    loop {
        match check() {
            Ok(found) => return Ok(found),
            Err(reason) if Instant::now() > deadline => {
                return Err(format!("waited {limit:?} in vain for {what}: {reason}"));
            }
            Err(_) => std::thread::sleep(POLL),
        }
    }
}
