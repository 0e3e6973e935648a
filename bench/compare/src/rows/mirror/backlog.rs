//! The throughput and cost of copying a backlog.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use vltava_model::batch::{BatchBuilder, Compression};

use super::link::{Link, wait_for_records};
use super::{COMPRESSED, PARTITIONS};
use crate::Fallible;
use crate::load::{Meter, RequestBudget, Span};
use crate::rows::{Load, bare, events};
use crate::source::Route;
use crate::topics::Topic;

/// Distinct batches, so that MirrorMaker's larger ones do not compress better through repetition.
const DISTINCT_BATCHES: usize = 32;
const FILL_TIMEOUT: Duration = Duration::from_secs(25);

pub fn compressed(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    copy(load, COMPRESSED, 100, load.span.bytes / 8)
}

pub fn uncompressed(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    copy(load, Route { is_compressed: false, is_distant: false }, bare::RECORD, load.span.bytes / 4)
}

pub fn distant(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let rate =
        copy(load, Route { is_compressed: false, is_distant: true }, bare::RECORD, load.span.bytes / 4)?[0];
    Ok(vec![rate, rate / 40.0])
}

fn batches(route: Route, record_bytes: usize) -> Fallible<Vec<Bytes>> {
    let now = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis())?;
    let records = bare::BATCH / record_bytes;
    let batch = |at: usize| {
        let mut batch =
            BatchBuilder::new(if route.is_compressed { Compression::Lz4 } else { Compression::None });
        for number in at * records..(at + 1) * records {
            batch.append(now, None, Some(events::value(number, record_bytes)), &[])?;
        }
        Ok(batch.build())
    };
    (0..DISTINCT_BATCHES).map(batch).collect()
}

/// Writes the batches in turn with acks=all, over one connection per partition.
fn fill(topic: &Topic, batches: &[Bytes], span: Span) -> Fallible<()> {
    let write = |partition: usize| {
        let request = |batch: &Bytes| bare::request_with(&topic.name, partition, -1, batch.clone());
        let requests: Vec<_> = batches.iter().map(request).collect();
        let budget = RequestBudget::new(span, PARTITIONS * bare::BATCH);
        bare::pump_in_turn(&topic.leaders[partition], &requests, &budget).map(drop)
    };
    std::thread::scope(|scope| {
        let writing: Vec<_> =
            (0..PARTITIONS).map(|partition| scope.spawn(move || write(partition))).collect();
        writing.into_iter().try_for_each(|thread| thread.join().expect("the thread does not panic"))
    })
}

/// Rate and CPU in terms of uncompressed values, both relative to direct producers, and MirrorMaker's memory.
fn copy(load: &mut Load<'_, '_>, route: Route, record_bytes: usize, bytes: u64) -> Fallible<Vec<f64>> {
    let link = Link::open(load, route, PARTITIONS)?;
    let cluster = &*load.cluster;
    let batches = batches(route, record_bytes)?;
    link.pause(cluster, true)?;
    fill(link.topic(), &batches, Span { time: FILL_TIMEOUT, bytes })?;
    // Keeps writeback out of the measurement.
    rustix::fs::sync();
    let records = link.topic().records()?;
    let copied_before = wait_for_records(cluster, link.topic(), 0)?;
    let proxy = &cluster.source()?.proxy;
    proxy.iter().for_each(|proxy| proxy.set_delaying(true));
    let meter = Meter::start(cluster)?;
    link.pause(cluster, false)?;
    let copied = wait_for_records(cluster, link.topic(), records)?;
    let cost = meter.stop()?;
    proxy.iter().for_each(|proxy| proxy.set_delaying(false));
    if copied != records {
        return Err(format!("the source has {records} records, the copy {copied}").into());
    }
    let mirrored = cost.of_bytes((records - copied_before) * record_bytes as u64);
    let memory = cluster.mirror_maker().map_or(Ok(f64::NAN), |process| process.memory_kb("VmRSS"))? / 1e3;
    link.close(cluster)?;

    let mut direct = vec![f64::NAN; 2];
    if !cluster.uses_mirror_maker && !route.is_distant {
        let topic = Topic::create(cluster, "direct", PARTITIONS, load.is_synced)?;
        let meter = Meter::start(cluster)?;
        fill(&topic, &batches, Span { bytes, ..load.span })?;
        direct = meter.stop()?.of_bytes(topic.records()? * record_bytes as u64);
        topic.delete(cluster)?;
    }
    Ok(vec![mirrored[1], mirrored[0], mirrored[1] / direct[1], mirrored[0] / direct[0], memory])
}
