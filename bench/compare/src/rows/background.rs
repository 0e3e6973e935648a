//! The effect of background work on the latency of a steady producer.

use std::cell::OnceCell;
use std::time::{Duration, Instant};

use super::{Load, bare, clients};
use crate::Fallible;

/// Records per second of the steady load.
const RATE: u32 = 1_000;
/// How long the work may take.
const TIMEOUT: Duration = Duration::from_secs(900);

/// The ratio of the p99 during some work to the p99 before it, both in ms, and the work's duration.
pub fn beside(
    load: &Load<'_, '_>,
    start: impl Fn() -> Fallible<()> + Sync,
    is_done: impl Fn() -> Fallible<bool> + Sync,
) -> Fallible<Vec<f64>> {
    let p99 = |should_continue: &dyn Fn(Duration) -> bool| -> Fallible<f64> {
        Ok(bare::quantiles(&clients::steady(load, RATE, load.cluster.count(), should_continue)?.latencies)[1])
    };
    let work = || -> Fallible<f64> {
        let began = Instant::now();
        start()?;
        // The question may fail while files or leaders are being replaced.
        loop {
            match is_done() {
                Ok(true) => return Ok(began.elapsed().as_secs_f64()),
                last if began.elapsed() > TIMEOUT => {
                    return Err(format!("not done after {TIMEOUT:?}: {last:?}").into());
                }
                _ => std::thread::sleep(Duration::from_millis(50)),
            }
        }
    };
    // Keeps the writeback of the preparations out of the measurement.
    rustix::fs::sync();
    let before = p99(&|elapsed| elapsed < 2 * load.span.time)?;
    std::thread::scope(|scope| {
        // The work starts with the first measured record, or it could end while the producer connects.
        let working = OnceCell::new();
        let during = p99(&|_| !working.get_or_init(|| scope.spawn(work)).is_finished())?;
        let working = working.into_inner().ok_or("the producer sent nothing")?;
        Ok(vec![during / before, before, during, working.join().expect("the thread does not panic")?])
    })
}
