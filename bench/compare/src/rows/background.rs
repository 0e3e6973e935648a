//! The effect of background work on the latency of a steady producer.

use std::cell::OnceCell;
use std::time::{Duration, Instant};

use super::{Load, clients};
use crate::Fallible;

/// Records per second of the steady load.
const RATE: u32 = 1_000;
/// How long the work may take.
const TIMEOUT: Duration = Duration::from_secs(900);

/// The ratio of the p99 during some work to the p99 before it, both in ms, the same ratio for the p90, and the work's
/// duration. On a host that pauses its guests, the p99 alone would hide the work's effect.
pub fn beside(
    load: &Load<'_, '_>,
    start: impl Fn() -> Fallible<()> + Sync,
    is_done: impl Fn() -> Fallible<bool> + Sync,
) -> Fallible<Vec<f64>> {
    let measure = |should_continue: &dyn Fn(Duration) -> bool| -> Fallible<_> {
        let latencies = clients::steady(load, RATE, load.cluster.count(), should_continue)?.latencies;
        Ok([0.9, 0.99].map(|quantile| latencies.value_at_quantile(quantile) as f64 / 1e3))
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
    let [idle_p90, idle_p99] = measure(&|elapsed| elapsed < 2 * load.span.time)?;
    std::thread::scope(|scope| {
        // The work starts with the first measured record, or it could end while the producer connects.
        let working = OnceCell::new();
        let [p90, p99] = measure(&|_| !working.get_or_init(|| scope.spawn(work)).is_finished())?;
        let working = working.into_inner().ok_or("the producer sent nothing")?;
        Ok(vec![
            p99 / idle_p99,
            idle_p99,
            p99,
            p90 / idle_p90,
            working.join().expect("the thread does not panic")?,
        ])
    })
}
