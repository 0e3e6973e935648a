//! The effect of compaction on producers: latencies of a steady load on one topic, before and while another
//! topic is compacted. Also whether compaction keeps up with a producer.

use std::time::{Duration, Instant};

use vltava_kafka::messages::describe_log_dirs_request::{DescribableLogDirTopic, DescribeLogDirsRequest};

use super::{Load, background, bare};
use crate::Fallible;
use crate::connection::Connection;
use crate::load::{RequestBudget, Span};
use crate::topics::{Topic, configure};

/// Every batch has one record for each key.
const KEYS: usize = 900;

/// Creates a topic of which compaction removes nearly all records.
fn fill(load: &Load<'_, '_>, segment_bytes: u64) -> Fallible<Topic> {
    let topic = Topic::create(load.cluster, "rewritten", 1, false)?;
    configure(load.cluster, &topic.name, "segment.bytes", &segment_bytes.to_string())?;
    let request = bare::request(&topic.name, 0, 1, KEYS, true)?;
    // Four segments and the start of an active one, which is not compacted.
    let filled = Span { time: Duration::from_secs(300), bytes: segment_bytes * 41 / 10 };
    bare::pump(&topic.leaders[0], &request, &RequestBudget::new(filled, KEYS * bare::RECORD))?;
    bare::expect(&topic, filled.bytes / (KEYS * bare::RECORD) as u64 * KEYS as u64)?;
    Ok(topic)
}

/// The size of the topic's only replica in bytes.
fn size(topic: &Topic) -> Fallible<i64> {
    let asked = DescribableLogDirTopic { topic: topic.name.clone(), partitions: vec![0] };
    let request = DescribeLogDirsRequest { topics: Some(vec![asked]) };
    let response = Connection::open(&topic.leaders[0])?.call(4, &request)?;
    let found =
        response.results.iter().flat_map(|dir| &dir.topics).flat_map(|topic| &topic.partitions).next();
    match found {
        Some(replica) if replica.partition_size >= 0 => Ok(replica.partition_size),
        other => Err(format!("{} has no size: {other:?}", topic.name).into()),
    }
}

pub fn beside(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    // Much smaller segments would hold too few batches to shrink.
    let segment_bytes = (load.span.bytes / 16).max(20_000_000);
    let old = fill(load, segment_bytes)?;
    let start = || configure(load.cluster, &old.name, "cleanup.policy", "compact");
    let figures = background::beside(load, start, || Ok(size(&old)? < segment_bytes as i64))?;
    old.delete(load.cluster)?;
    Ok(figures)
}

/// The largest size of a compacted topic that is written at 40 MB/s, in MB.
pub fn peak_size(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    const RATE: f64 = 40e6;
    const REQUEST_BYTES: u64 = (KEYS * bare::RECORD) as u64;
    let topic = Topic::create(load.cluster, "steady", 1, load.is_synced)?;
    configure(load.cluster, &topic.name, "segment.bytes", &(100 << 20).to_string())?;
    configure(load.cluster, &topic.name, "cleanup.policy", "compact")?;
    let request = bare::request(&topic.name, 0, 1, KEYS, true)?;
    let mut connection = Connection::open(&topic.leaders[0])?;
    let began = Instant::now();
    let mut peak = 0;
    for sent in 0..load.span.bytes / REQUEST_BYTES {
        let due = Duration::from_secs_f64((sent * REQUEST_BYTES) as f64 / RATE);
        std::thread::sleep(due.saturating_sub(began.elapsed()));
        bare::send(&mut connection, &request)?;
        if sent % 10 == 0 {
            peak = peak.max(size(&topic)?);
        }
    }
    let rate = load.span.bytes as f64 / 1e6 / began.elapsed().as_secs_f64();
    topic.delete(load.cluster)?;
    Ok(vec![peak as f64 / 1e6, rate])
}
