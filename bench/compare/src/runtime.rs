//! Runs the asynchronous gRPC clients for the rows, which are synchronous, and waits for conditions.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;

use crate::Fallible;

const TIMEOUT: Duration = Duration::from_secs(180);

pub static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().expect("threads can be started"));

/// Heartbeats keep a stalled stream open, so every step has a timeout.
pub fn run_step<T, E>(step: impl Future<Output = Result<T, E>>) -> Fallible<T>
where
    E: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    RUNTIME.block_on(async { tokio::time::timeout(TIMEOUT, step).await })?.map_err(Into::into)
}

/// Errors are retried, because a degraded cluster may not respond.
pub fn wait_until(what: &str, mut condition: impl FnMut() -> Fallible<bool>) -> Fallible<()> {
    let began = Instant::now();
    loop {
        match condition() {
            Ok(true) => return Ok(()),
            last if began.elapsed() > TIMEOUT => {
                return Err(format!("waited {TIMEOUT:?} for {what}: {last:?}").into());
            }
            _ => std::thread::sleep(Duration::from_millis(20)),
        }
    }
}
