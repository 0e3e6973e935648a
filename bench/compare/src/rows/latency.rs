//! The latency of single records, beside that of the disk's own syncs.

use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use vltava_kafka::messages::produce_request::ProduceRequest;

use super::{Load, bare, clients};
use crate::Fallible;
use crate::connection::Connection;
use crate::load::Meter;
use crate::topics::Topic;

/// The p99.9 that is wanted where the disk is faster, in milliseconds.
const WANTED_MS: f64 = 5.0;

/// Latencies with one record in flight at a time.
pub fn one_in_flight(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let topic = Topic::create(load.cluster, "one", 1, load.is_synced)?;
    let request = bare::request(&topic.name, 0, -1, 1, false)?;
    let mut connection = Connection::open(&topic.leaders[0])?;
    let mut histogram = bare::latencies()?;
    let meter = Meter::start(load.cluster)?;
    let until = Instant::now() + load.span.time;
    while Instant::now() < until {
        let began = Instant::now();
        connection.send(&request)?;
        connection.response::<ProduceRequest, _>(bare::VERSION, |response| bare::check(&response))?;
        histogram.saturating_record(began.elapsed().as_micros() as u64);
    }
    meter.stop()?;
    bare::expect(&topic, histogram.len())?;
    topic.delete(load.cluster)?;
    let sync = disk_syncs(load, load.span.time / 10)?.map_or(f64::NAN, |syncs| millis(&syncs, 0.5));
    Ok(vec![millis(&histogram, 0.5), millis(&histogram, 0.99), sync])
}

/// Latencies of 1,000 records a second.
pub fn open_1k(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    // Long enough to meet what a broker does every few seconds.
    let time = 2 * load.span.time;
    let clients::OpenLoop { latencies, late_wakeups, .. } =
        clients::steady(load, 1_000, 1, &|elapsed| elapsed < time)?;
    let slowest_sync = disk_syncs(load, load.span.time)?.map_or(f64::NAN, |syncs| millis(&syncs, 1.0));
    let [p50, p99, p999] = [0.5, 0.99, 0.999].map(|quantile| millis(&latencies, quantile));
    Ok(vec![p50, p99, p999, slowest_sync, p999 / WANTED_MS.max(slowest_sync), millis(&late_wakeups, 0.999)])
}

fn millis(latencies: &Histogram<u64>, quantile: f64) -> f64 {
    latencies.value_at_quantile(quantile) as f64 / 1e3
}

/// What syncs take while the brokers are idle: in each millisecond, a thread for each node overwrites 1 KiB of
/// a file of its own and syncs it. `None` for a load without syncs.
fn disk_syncs(load: &Load<'_, '_>, time: Duration) -> Fallible<Option<Histogram<u64>>> {
    if !load.is_synced {
        return Ok(None);
    }
    let rounds = u32::try_from(time.as_millis())?;
    let create = |_| -> Fallible<_> {
        let file = tempfile::tempfile_in(load.cluster.dir())?;
        // Page by page: a sync writes the whole of a larger unit that the page cache has made.
        for page in 0..u64::from(rounds) / 4 + 1 {
            file.write_all_at(&[0; 4096], page * 4096)?;
        }
        file.sync_all()?;
        Ok(file)
    };
    let files = (0..load.cluster.count()).map(create).collect::<Fallible<Vec<_>>>()?;
    let began = Instant::now();
    let probe = |file: &std::fs::File| -> Fallible<Histogram<u64>> {
        let mut syncs = bare::latencies()?;
        for round in 0..rounds {
            let due = began + Duration::from_millis(1) * round;
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            file.write_all_at(&[b'v'; bare::RECORD], u64::from(round) * bare::RECORD as u64)?;
            let syncing = Instant::now();
            file.sync_data()?;
            syncs.saturating_record(syncing.elapsed().as_micros() as u64);
        }
        Ok(syncs)
    };
    std::thread::scope(|scope| {
        let probes: Vec<_> = files.iter().map(|file| scope.spawn(|| probe(file))).collect();
        let mut all = bare::latencies()?;
        for probe in probes {
            all.add(probe.join().expect("the thread does not panic")?)?;
        }
        Ok(Some(all))
    })
}
