//! The effect of compaction on producers: latencies of a steady load on one topic, before and while another
//! topic is compacted.

use std::time::{Duration, Instant};

use vltava_kafka::messages::describe_log_dirs_request::{DescribableLogDirTopic, DescribeLogDirsRequest};

use super::{Load, bare, clients};
use crate::Fallible;
use crate::connection::Connection;
use crate::load::{RequestBudget, Span};
use crate::topics::{Topic, configure};

/// Records per second of the steady load.
const RATE: u32 = 1_000;
/// How long the load runs before the compaction.
const BEFORE: Duration = Duration::from_secs(20);
/// Every batch has one record for each key.
const KEYS: usize = 900;
/// Three segments of 1 GiB and the start of an active one, which is not compacted.
const FILLED: Span = Span { time: Duration::from_secs(300), bytes: 3_300_000_000 };
/// A size in bytes above what remains after compaction, and below one segment.
const COMPACTED: i64 = 500_000_000;
/// The timeout for the compaction.
const TIMEOUT: Duration = Duration::from_secs(900);

/// Creates a topic of which compaction removes nearly all records.
fn fill(load: &Load<'_, '_>) -> Fallible<Topic> {
    let topic = Topic::create(load.cluster, "rewritten", 1, false)?;
    let request = bare::request(&topic.name, 0, 1, KEYS, true)?;
    let budget = RequestBudget::new(FILLED, KEYS * bare::RECORD);
    bare::pump(&topic.leaders[0], &request, &budget)?;
    bare::expect(&topic, FILLED.bytes / (KEYS * bare::RECORD) as u64 * KEYS as u64)?;
    // Keeps writeback out of the measurement.
    rustix::fs::sync();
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

/// Waits until the topic is compacted. Returns the time taken in seconds.
fn wait_compacted(topic: &Topic) -> Fallible<f64> {
    let began = Instant::now();
    loop {
        let found = size(topic);
        if found.as_ref().is_ok_and(|bytes| *bytes < COMPACTED) {
            return Ok(began.elapsed().as_secs_f64());
        }
        if began.elapsed() > TIMEOUT {
            return Err(format!("not compacted after {TIMEOUT:?}: {found:?}").into());
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// The ratio of the p99 during a compaction to the p99 before it, both in ms, and the compaction's duration.
pub fn beside(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let old = fill(load)?;
    let p99 = |should_continue: &dyn Fn(Duration) -> bool| -> Fallible<f64> {
        Ok(bare::quantiles(&clients::steady(load, RATE, 1, should_continue)?.latencies)[1])
    };
    let before = p99(&|elapsed| elapsed < BEFORE)?;
    configure(load.cluster, &old.name, "cleanup.policy", "compact")?;
    let (during, took) = std::thread::scope(|scope| {
        let compacting = scope.spawn(|| wait_compacted(&old));
        let during = p99(&|_| !compacting.is_finished());
        (during, compacting.join().expect("the thread does not panic"))
    });
    let during = during?;
    let took = took?;
    old.delete(load.cluster)?;
    Ok(vec![during / before, before, during, took])
}
