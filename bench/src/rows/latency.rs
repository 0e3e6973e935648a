//! How long a record takes to be acknowledged, and to be read.

use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use vltava_client::{Client, Consumer, ConsumerOptions, StartAt};
use vltava_model::Offset;

use super::Bench;
use crate::Fallible;
use crate::cluster::Cluster;
use crate::floors;
use crate::load::{self, Latencies, OpenLoopOptions, OpenLoopResult, Span};
use crate::report::{Figure, Row, Target};
use crate::topics;

pub fn one_in_flight(bench: &Bench, row: &mut Row) -> Fallible<()> {
    row.setting = "acks=all, synced, linger 0, 1 record a batch, 1 partition, 1 connection; floor: the lower of before and after".to_owned();
    row.measures = vec![
        Figure::new("p50", "ms", Target::AtMost(0.45)),
        Figure::new("p99", "ms", Target::AtMost(0.75)),
        Figure::new("p50 / (gRPC trip+sync)", "x", Target::AtMost(4.0)),
    ];
    let cluster = bench.start_three_nodes()?;
    let servers = cluster.servers();
    for n in 0..bench.repetitions {
        let topic = format!("one-{n}");
        topics::create(&bench.runtime, &servers, topics::replicated(&topic, 1))?;
        let before = floors::durable_trip_ms(&bench.site.dir)?;
        let (result, sent) = load::one_in_flight(&bench.runtime, &servers, &topic, bench.span)?;
        let floor = before.min(floors::durable_trip_ms(&bench.site.dir)?);
        topics::verify(&bench.runtime, &servers, &topic, sent)?;
        add_samples(row, &[result.ms(0.5), result.ms(0.99)]);
        let ratio = result.ms(0.5) / floor;
        if ratio >= 1.0 {
            row.measures[2].samples.push(ratio);
        } else {
            // No ack is faster than its own sync: such a floor would flatter the result.
            row.notes.push(format!(
                "a ratio of {ratio:.2} to a floor of {floor:.2} ms was dropped: others used the disk"
            ));
        }
    }
    Ok(())
}

/// Adds one sample to each of the row's figures.
fn add_samples(row: &mut Row, samples: &[f64]) {
    for (measure, sample) in row.measures.iter_mut().zip(samples) {
        measure.samples.push(*sample);
    }
}

fn run_open_loop(
    bench: &Bench,
    cluster: &Cluster,
    topic: &str,
    pace: OpenLoopOptions,
) -> Fallible<OpenLoopResult> {
    let servers = cluster.servers();
    topics::create(&bench.runtime, &servers, topics::replicated(topic, pace.partitions))?;
    let value = load::value();
    let result = load::open_loop(&bench.runtime, &servers, topic, pace, |_| value.clone())?;
    topics::verify(&bench.runtime, &servers, topic, result.sent)?;
    Ok(result)
}

pub fn open_1k(bench: &Bench, row: &mut Row) -> Fallible<()> {
    row.setting =
        "acks=all, synced, linger 0, batch.size 16384, 1 partition, 1 connection; from the intended time"
            .to_owned();
    row.measures =
        vec![Figure::new("p50", "ms", Target::Unset), Figure::new("p99", "ms", Target::AtMost(2.0))];
    let cluster = bench.start_three_nodes()?;
    let mut lag = Duration::ZERO;
    for n in 0..bench.repetitions {
        let pace = OpenLoopOptions { rate: 1_000, partitions: 1, producers: 1, span: bench.span };
        let result = run_open_loop(bench, &cluster, &format!("open-{n}"), pace)?;
        add_samples(row, &[result.latencies.ms(0.5), result.latencies.ms(0.99)]);
        lag = lag.max(result.worst_lag);
    }
    row.notes.push(format!("the sender was up to {lag:.1?} behind its schedule; that counts"));
    Ok(())
}

/// The time in which 5,000 records per second fill a journal file, after which their segments are synced. A
/// shorter load may miss the effect of that.
const JOURNAL_FILE: Duration = Duration::from_secs(15);

pub fn open_5k(bench: &Bench, row: &mut Row) -> Fallible<()> {
    row.setting =
        "acks=all, synced, linger 0, batch.size 16384, 1 connection a broker; from the intended time"
            .to_owned();
    row.measures = vec![
        Figure::new("6 partitions p50", "ms", Target::Unset),
        Figure::new("6 partitions p99", "ms", Target::AtMost(6.0)),
        Figure::new("500 partitions p50", "ms", Target::Unset),
        Figure::new("500 partitions p99", "ms", Target::Unset),
        Figure::new("p99, 500 / 6 partitions", "x", Target::AtMost(3.0)),
    ];
    let span = Span { measured: bench.span.measured.max(JOURNAL_FILE), ..bench.span };
    let cluster = bench.start_three_nodes()?;
    let mut lag = Duration::ZERO;
    for n in 0..bench.repetitions {
        let pace = OpenLoopOptions { rate: 5_000, partitions: 6, producers: 1, span };
        let few = run_open_loop(bench, &cluster, &format!("few-{n}"), pace)?;
        let pace = OpenLoopOptions { partitions: 500, ..pace };
        let many = run_open_loop(bench, &cluster, &format!("many-{n}"), pace)?;
        lag = lag.max(few.worst_lag).max(many.worst_lag);
        let few = few.latencies;
        let many = many.latencies;
        add_samples(
            row,
            &[few.ms(0.5), few.ms(0.99), many.ms(0.5), many.ms(0.99), many.ms(0.99) / few.ms(0.99)],
        );
    }
    row.notes.push(format!("the sender was up to {lag:.1?} behind its schedule; that counts"));
    Ok(())
}

pub fn end_to_end(bench: &Bench, row: &mut Row) -> Fallible<()> {
    row.setting =
        "acks=all, synced, linger 0, 1 partition, 1 producer and 1 consumer; from the intended time to poll"
            .to_owned();
    row.measures =
        vec![Figure::new("p50", "ms", Target::Unset), Figure::new("p99", "ms", Target::AtMost(3.0))];
    let cluster = bench.start_three_nodes()?;
    let servers = cluster.servers();
    for n in 0..bench.repetitions {
        let topic = format!("read-{n}");
        topics::create(&bench.runtime, &servers, topics::replicated(&topic, 1))?;
        let base = Instant::now();
        let pace = OpenLoopOptions { rate: 1_000, partitions: 1, producers: 1, span: bench.span };
        let skip = u64::try_from(bench.span.warm_up.as_millis())?;
        let total = skip + u64::try_from(bench.span.measured.as_millis())?;
        let reading = bench.runtime.spawn(read(servers.clone(), topic.clone(), base, skip, total));
        let filler = load::value();
        let sent = load::open_loop(&bench.runtime, &servers, &topic, pace, |due| stamp(due - base, &filler))?;
        let result = bench.runtime.block_on(reading)??;
        topics::verify(&bench.runtime, &servers, &topic, sent.sent)?;
        add_samples(row, &[result.ms(0.5), result.ms(0.99)]);
    }
    Ok(())
}

/// A value that begins with the time when it was due.
fn stamp(due: Duration, filler: &Bytes) -> Bytes {
    let mut value = BytesMut::from(&u64::try_from(due.as_nanos()).unwrap_or(u64::MAX).to_be_bytes()[..]);
    value.extend_from_slice(&filler[8..]);
    value.freeze()
}

/// Reads `total` records, and times all but the first `skip`.
async fn read(servers: String, topic: String, base: Instant, skip: u64, total: u64) -> Fallible<Latencies> {
    let mut consumer = Consumer::new(Client::connect(&servers)?, ConsumerOptions::default());
    consumer.assign(&topic, 0, StartAt::Offset(Offset::ZERO)).await?;
    let mut latencies = Latencies::new()?;
    let mut seen = 0;
    while seen < total {
        let records = consumer.poll(Duration::from_secs(20)).await?;
        if records.is_empty() {
            return Err(format!("{seen} of {total} records were read").into());
        }
        let now = base.elapsed();
        for record in records {
            let stamped =
                record.value.as_deref().and_then(<[u8]>::first_chunk).ok_or("a record without value")?;
            if record.offset.get() != seen {
                return Err(format!("offset {} came where {seen} was due", record.offset).into());
            }
            if seen >= skip {
                latencies.record(now.saturating_sub(Duration::from_nanos(u64::from_be_bytes(*stamped))));
            }
            seen += 1;
        }
    }
    Ok(latencies)
}
