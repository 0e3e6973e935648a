//! Reassignments: their effect on producers of other partitions, and their speed on an idle cluster.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use vltava_client::{Admin, Client, Producer, ProducerOptions, Record};
use vltava_proto::v1::{
    NamedPartition, NewTopic, PartitionReassignment, ReassignPartitionsRequest, ReplicaAssignment,
};

use super::Bench;
use crate::cluster::Cluster;
use crate::load::{self, OpenLoopOptions, OpenLoopResult, Span};
use crate::report::{Figure, Row, Target};
use crate::{Fallible, idle_disk, topics};

/// Records per second of the steady load.
const RATE: u32 = 1_000;
const LIVE_PARTITIONS: u32 = 4;

/// The total size of the partitions that move.
const MOVED_BYTES: u64 = 3_000_000_000;
pub const MOVED_BYTES_QUICK: u64 = 1_000_000_000;
pub const MOVED: &str = "moved";
/// The original broker of each partition; never node 4.
pub const SOURCE_BROKERS: [u32; 6] = [1, 2, 3, 1, 2, 3];
/// The broker that the partitions move to and back from.
pub const TARGET_BROKER: u32 = 4;

/// How long a move may take.
const TIMEOUT: Duration = Duration::from_secs(900);

fn is_quick(bench: &Bench) -> bool {
    bench.span.measured < Duration::from_secs(10)
}

fn moved_bytes(bench: &Bench) -> u64 {
    if is_quick(bench) { MOVED_BYTES_QUICK } else { MOVED_BYTES }
}

/// Starts four nodes and fills the topic to move, with no replica on node 4.
fn prepare(bench: &Bench) -> Fallible<Cluster> {
    let cluster = Cluster::start(&bench.site, 4)?;
    let servers = cluster.servers();
    let assignments = SOURCE_BROKERS.map(|source| ReplicaAssignment { brokers: vec![source] }).to_vec();
    let topic = NewTopic { name: MOVED.to_owned(), assignments, ..NewTopic::default() };
    topics::create(&bench.runtime, &servers, topic)?;
    let sent = bench.runtime.block_on(fill(&servers, moved_bytes(bench)))?;
    topics::verify(&bench.runtime, &servers, MOVED, sent)?;
    Ok(cluster)
}

/// Writes `bytes` bytes in large batches, round-robin over the partitions. Returns the number of records.
pub async fn fill(servers: &str, bytes: u64) -> Fallible<u64> {
    let options = ProducerOptions { batch_size: 256 * 1024, ..ProducerOptions::default() };
    let producer = Producer::new(Client::connect(servers)?, options);
    let value = load::value();
    let records = bytes / load::RECORD_BYTES as u64;
    let partitions = SOURCE_BROKERS.len() as u64;
    for n in 0..records {
        let partition = u32::try_from(n % partitions)?;
        let record = Record::new(MOVED).value(value.clone()).partition(partition);
        // A failed record shows when the end offsets are verified.
        producer.send_with(record, Box::new(drop)).await?;
    }
    producer.flush().await;
    Ok(records)
}

#[derive(Clone, Copy)]
enum Direction {
    ToTarget,
    ToSource,
}

async fn reassign(servers: &str, direction: Direction) -> Fallible<Duration> {
    let target = |source| match direction {
        Direction::ToTarget => vec![TARGET_BROKER],
        Direction::ToSource => vec![source],
    };
    reassign_to(servers, target).await
}

/// Reassigns each partition to the target for its original broker, and waits for completion. Returns the time taken.
pub async fn reassign_to(servers: &str, target: impl Fn(u32) -> Vec<u32>) -> Fallible<Duration> {
    let admin = Admin::new(Client::connect(servers)?);
    let partitions = (0..).zip(SOURCE_BROKERS).map(|(partition, source)| PartitionReassignment {
        partition: Some(NamedPartition { topic: MOVED.to_owned(), partition }),
        target: Some(ReplicaAssignment { brokers: target(source) }),
    });
    let request = ReassignPartitionsRequest { partitions: partitions.collect(), ..Default::default() };
    let began = Instant::now();
    let response = admin.reassign_partitions(request).await?;
    if let Some(error) = response.results.into_iter().find_map(|result| result.error) {
        return Err(format!("the move was refused: {}", error.message).into());
    }
    while began.elapsed() < TIMEOUT {
        let left = admin.list_reassignments(Vec::new()).await?;
        if left.is_empty() {
            return Ok(began.elapsed());
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Err(format!("the partitions have not arrived after {TIMEOUT:?}").into())
}

pub fn beside(bench: &Bench, row: &mut Row) -> Fallible<()> {
    let megabytes = moved_bytes(bench) / 1_000_000;
    row.setting = format!(
        "acks=all, synced, linger 0, {RATE} records/s to {LIVE_PARTITIONS} partitions with 3 replicas on 4 nodes; in turns alone and while {megabytes} MB of other partitions move to node 4, or back from it"
    );
    row.measures = vec![
        Figure::new("p99 alone", "ms", Target::Unset),
        Figure::new("p99 beside moves", "ms", Target::Unset),
        Figure::new("p99, beside / alone", "x", Target::AtMost(1.5)),
        Figure::new("moved", "MB/s", Target::Unset),
    ];
    let cluster = prepare(bench)?;
    let servers = cluster.servers();
    topics::create(&bench.runtime, &servers, topics::replicated("live", LIVE_PARTITIONS))?;
    let mut sent = 0;
    for n in 0..bench.repetitions {
        row.notes.extend(idle_disk::wait(&bench.site.dir)?);
        let alone = steady(bench, &servers, |elapsed| elapsed < bench.span.warm_up + bench.span.measured)?;
        let direction = if n % 2 == 0 { Direction::ToTarget } else { Direction::ToSource };
        let moving = bench.runtime.spawn({
            let servers = servers.clone();
            async move { reassign(&servers, direction).await }
        });
        let beside = steady(bench, &servers, |_| !moving.is_finished())?;
        let took = bench.runtime.block_on(moving)??;
        sent += alone.sent + beside.sent;
        topics::verify(&bench.runtime, &servers, "live", sent)?;
        let alone = alone.latencies.ms(0.99);
        let beside = beside.latencies.ms(0.99);
        let samples = [alone, beside, beside / alone, megabytes as f64 / took.as_secs_f64()];
        row.measures.iter_mut().zip(samples).for_each(|(measure, sample)| measure.samples.push(sample));
    }
    Ok(())
}

/// Runs the steady load while `should_continue` accepts the elapsed time.
fn steady(
    bench: &Bench,
    servers: &str,
    should_continue: impl Fn(Duration) -> bool,
) -> Fallible<OpenLoopResult> {
    let span = Span { warm_up: bench.span.warm_up.min(Duration::from_secs(2)), measured: TIMEOUT };
    let pace = OpenLoopOptions { rate: RATE, partitions: LIVE_PARTITIONS, producers: 1, span };
    let value = load::value();
    load::open_loop_while(&bench.runtime, servers, "live", pace, should_continue, |_| value.clone())
}

pub fn alone(bench: &Bench, row: &mut Row) -> Fallible<()> {
    let bytes = moved_bytes(bench);
    row.setting = format!(
        "{} MB in {} partitions with one replica move to node 4, and back from it; nobody produces. The disk: a file of that size written and synced in the same place, the mean of before and after",
        bytes / 1_000_000,
        SOURCE_BROKERS.len()
    );
    row.measures = vec![
        Figure::new("moved", "MB/s", Target::Unset),
        Figure::new("the disk writes", "MB/s", Target::Unset),
        Figure::new("moved / written", "x", Target::AtLeast(0.7)),
        Figure::new("brokers", "CPU-s/GB", Target::Unset),
    ];
    let cluster = prepare(bench)?;
    let servers = cluster.servers();
    for n in 0..bench.repetitions {
        row.notes.extend(idle_disk::wait(&bench.site.dir)?);
        let before = write_rate(&bench.site.dir, bytes)?;
        row.notes.extend(idle_disk::wait(&bench.site.dir)?);
        let direction = if n % 2 == 0 { Direction::ToTarget } else { Direction::ToSource };
        let cpu_before = cluster.cpu_seconds()?;
        let took = bench.runtime.block_on(reassign(&servers, direction))?;
        let cpu = (cluster.cpu_seconds()? - cpu_before) / (bytes as f64 / 1e9);
        row.notes.extend(idle_disk::wait(&bench.site.dir)?);
        let written = f64::midpoint(before, write_rate(&bench.site.dir, bytes)?);
        let moved = bytes as f64 / 1e6 / took.as_secs_f64();
        let samples = [moved, written, moved / written, cpu];
        row.measures.iter_mut().zip(samples).for_each(|(measure, sample)| measure.samples.push(sample));
    }
    Ok(())
}

/// The disk's write throughput to a new file in MB/s, including the final sync.
fn write_rate(dir: &Path, bytes: u64) -> Fallible<f64> {
    let piece = vec![9_u8; 1 << 20];
    let mut file: File = tempfile::tempfile_in(dir)?;
    let began = Instant::now();
    for _ in 0..bytes / piece.len() as u64 {
        file.write_all(&piece)?;
    }
    file.sync_all()?;
    Ok(bytes as f64 / 1e6 / began.elapsed().as_secs_f64())
}
