//! The size and speed of scheduled delivery. `.ci/all` runs these. By themselves, with `VLTAVA_BIN` set to a release binary:
//! `cargo test --workspace --test scenarios -- --ignored --nocapture --test-threads 1 schedule_figures`.

use std::time::{Duration, Instant};

use bytes::Bytes;
use vltava_client::{Client, Consumer, ConsumerOptions, Producer, ProducerOptions, Record, StartAt};
use vltava_model::batch::{BatchBuilder, Compression, RecordHeader};
use vltava_tests::Cluster;
use vltava_tests::fixtures::requests;
use vltava_tests::fixtures::scheduled_delivery::{LATER, ORDERS, TO_ORDERS, now_ms, single, wait_waiting};
use vltava_tests::fixtures::support::{RECOVERY, create};
use vltava_tests::kafka::Connection;

const BATCH_RECORDS: u64 = 1_000;
const CONNECTIONS: u64 = 4;
const VALUE: [u8; 100] = [b'x'; 100];

/// Records with keys of their own, from this number on.
fn batch(first: u64, delay_ms: impl Fn(u64) -> u64) -> Bytes {
    let mut batch = BatchBuilder::new(Compression::None);
    for number in first..first + BATCH_RECORDS {
        let value = Some(format!("{}ms", delay_ms(number)).into());
        let header = RecordHeader { key: "deliver-after".into(), value };
        batch.append(now_ms(), Some(&number.to_be_bytes()), Some(&VALUE), &[header]).expect("it fits");
    }
    batch.build()
}

/// Writes the batches with these numbers by Kafka's protocol, and returns how long that took.
fn produce(cluster: &Cluster, topic: &str, batches: u64, batch: impl Fn(u64) -> Bytes + Sync) -> Duration {
    let (port, began_at, batch) = (cluster.node(1).kafka[0], Instant::now(), &batch);
    std::thread::scope(|scope| {
        for first in 0..CONNECTIONS {
            scope.spawn(move || {
                let mut connection = Connection::open(port).expect("it listens");
                for number in (first..batches).step_by(CONNECTIONS as usize) {
                    let response = connection.call(9, &requests::produce(topic, [0; 16], 0, batch(number)));
                    assert_eq!(
                        response.expect("it answers").responses[0].partition_responses[0].error_code,
                        0
                    );
                }
            });
        }
    });
    began_at.elapsed()
}

/// Schedules 1,000 records a second, and returns the 99th percentile of the time from when one is due until a consumer has it.
fn lateness_ms(cluster: &Cluster, seconds: i64) -> i64 {
    let count = seconds * 1_000;
    tokio::runtime::Runtime::new().expect("threads can be started").block_on(async {
        let client = || Client::connect(&cluster.servers()).expect("the addresses are well formed");
        let mut consumer = Consumer::new(client(), ConsumerOptions::default());
        consumer.assign(ORDERS, 0, StartAt::Latest).await.expect("the topic is there");
        let (producer, first_ms) = (Producer::new(client(), ProducerOptions::default()), now_ms() + 2_000);
        tokio::spawn(async move {
            let mut ticks = tokio::time::interval(Duration::from_millis(1));
            for due_ms in first_ms..first_ms + count {
                ticks.tick().await;
                let record =
                    Record::new(LATER).value(due_ms.to_string()).header("deliver-at", due_ms.to_string());
                drop(producer.send(record).await.expect("it is queued"));
            }
            producer.flush().await;
        });
        let mut late_ms = Vec::new();
        while late_ms.len() < count as usize {
            assert!(now_ms() < first_ms + count + RECOVERY.as_millis() as i64, "{} came", late_ms.len());
            for copy in consumer.poll(Duration::from_secs(1)).await.expect("the node runs") {
                let due_ms = String::from_utf8_lossy(&copy.value.unwrap_or_default()).parse::<i64>();
                late_ms.push(now_ms() - due_ms.expect("it is a time"));
            }
        }
        late_ms.sort_unstable();
        assert!(late_ms[0] >= 0, "one came {} ms early", -late_ms[0]);
        late_ms[late_ms.len() * 99 / 100]
    })
}

#[test]
#[ignore = "needs a release binary as VLTAVA_BIN"]
fn ten_million_records_wait_on_one_node() {
    const RECORDS: u64 = 10_000_000;
    const GROWTH_MAX_MB: u64 = 200;
    const RESTART_MAX: Duration = Duration::from_secs(5);
    /// Far above the usual figure: a machine that is busy must not fail this.
    const LATENESS_MAX_MS: i64 = 500;
    let mut cluster = single("");
    create(&cluster, ORDERS, 1, 1, &[]);
    create(&cluster, LATER, 1, 1, &[TO_ORDERS]);
    wait_waiting(&cluster, LATER, 0);
    let before = cluster.peak_memory(1);
    // In no order, over a year.
    let delay_ms = |number: u64| 3_600_000 + number.wrapping_mul(0x9E37_79B9_7F4A_7C15) % 31_536_000_000;
    produce(&cluster, LATER, RECORDS / BATCH_RECORDS, |number| batch(number * BATCH_RECORDS, delay_ms));
    wait_waiting(&cluster, LATER, RECORDS);
    let late_ms = lateness_ms(&cluster, 5);
    let grown_mb = (cluster.peak_memory(1) - before) * 1_024 / 1_000_000;
    eprintln!(
        "{RECORDS} records wait: the node has grown by {grown_mb} MB, and 99 % of others are at most {late_ms} ms late"
    );
    assert!(grown_mb <= GROWTH_MAX_MB && late_ms <= LATENESS_MAX_MS);

    for is_clean in [true, false] {
        if is_clean {
            assert_eq!(cluster.terminate(1), Some(0))
        } else {
            cluster.kill(1)
        }
        let began_at = Instant::now();
        cluster.spawn(1);
        wait_waiting(&cluster, LATER, RECORDS);
        let (took, late_ms) = (began_at.elapsed(), lateness_ms(&cluster, 1));
        let (end, memory_mb) =
            (if is_clean { "a shutdown" } else { "a kill" }, cluster.peak_memory(1) * 1_024 / 1_000_000);
        eprintln!("after {end} it delivers in {took:.1?}, {late_ms} ms late, and has {memory_mb} MB in all");
        assert!(took <= RESTART_MAX && late_ms <= LATENESS_MAX_MS);
    }
    cluster.assert_healthy();
}

#[test]
#[ignore = "needs a release binary as VLTAVA_BIN"]
fn scheduled_records_beside_plain_ones() {
    const BATCHES: u64 = 2_000;
    const ROUNDS: usize = 5;
    let mut cluster = single("");
    // First: after the rounds the disk is busy with gigabytes that were deleted.
    create(&cluster, ORDERS, 1, 1, &[]);
    create(&cluster, LATER, 1, 1, &[TO_ORDERS]);
    eprintln!(
        "at 1,000 a second, 99 % reach a consumer at most {} ms after they are due",
        lateness_ms(&cluster, 10)
    );
    let batches: Vec<Bytes> = (0..BATCHES).map(|number| batch(number * BATCH_RECORDS, |_| 0)).collect();
    let (mut accepted, mut delivered, mut rates) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        let [plain, source, target] = ["plain", "source", "target"].map(|name| format!("{name}-{round}"));
        create(&cluster, &plain, 1, 1, &[]);
        // The records are held back until their target is created.
        create(&cluster, &source, 1, 1, &[&format!("deliver.to={target}")]);
        wait_waiting(&cluster, &source, 0);
        let [plain_s, accepted_s] = [&plain, &source].map(|topic| {
            produce(&cluster, topic, BATCHES, |number| batches[number as usize].clone()).as_secs_f64()
        });
        wait_waiting(&cluster, &source, BATCHES * BATCH_RECORDS);
        create(&cluster, &target, 1, 1, &[]);
        wait_waiting(&cluster, &source, 0);
        let time_at = |offset: u64| {
            let place = ["--partition", "0", "--offset", &offset.to_string(), "--max-messages", "1"];
            let copy = cluster.cli(&[&["consume", &target, "--output", "json"][..], &place].concat()).json();
            copy["timestamp_ms"].as_f64().expect("it has one") / 1_000.0
        };
        accepted.push(plain_s / accepted_s);
        delivered.push(plain_s / (time_at(BATCHES * BATCH_RECORDS - 1) - time_at(0)));
        rates.push((BATCHES * BATCH_RECORDS) as f64 / plain_s);
        for topic in [plain, source, target] {
            cluster.cli(&["topics", "delete", &topic, "--yes"]).ok();
        }
    }
    let [accepted, delivered, rate] = [accepted, delivered, rates].map(|mut figures| {
        figures.sort_by(f64::total_cmp);
        figures[ROUNDS / 2]
    });
    eprintln!("of {rate:.0} plain records a second: {accepted:.2} are accepted, {delivered:.2} delivered");

    cluster.assert_healthy();
}
