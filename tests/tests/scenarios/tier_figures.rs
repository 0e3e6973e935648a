//! The speed of tiered storage. `tests/tiers/run` runs this with a release binary and a bucket.

use std::time::{Duration, Instant};

use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use vltava_model::batch::{BatchBuilder, BatchHeader, Compression};
use vltava_model::store_url::StoreUrl;
use vltava_remote_log::Store;
use vltava_tests::Cluster;
use vltava_tests::kafka::Connection;

use crate::requests;
use crate::scheduled_delivery::{now_ms, single};
use crate::support::create;
use crate::tiered_storage::{ENABLE, TOPIC, alter, any_store, metric, wait_remote};

const BATCH_RECORDS: u64 = 500;
const RECORD_BYTES: usize = 1_000;
const RECORDS: u64 = 1_000_000;
pub const PROBED: &str = "probed";

pub fn connect(cluster: &Cluster) -> Connection {
    Connection::open(cluster.node(1).kafka[0]).expect("it listens")
}

fn append(connection: &mut Connection, topic: &str, records: u64) {
    let mut batch = BatchBuilder::new(Compression::None);
    (0..records).for_each(|_| batch.append(now_ms(), None, Some(&[7; RECORD_BYTES]), &[]).expect("it fits"));
    let response =
        connection.call(9, &requests::produce(topic, [0; 16], 0, batch.build())).expect("it answers");
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

/// The 99th percentile of the time that single records take, one every 2 ms, for as long as `goes_on`.
pub fn produce_p99(cluster: &Cluster, mut goes_on: impl FnMut() -> bool) -> Duration {
    let (mut connection, mut times) = (connect(cluster), Vec::new());
    while times.len() % 100 != 0 || goes_on() {
        let began_at = Instant::now();
        append(&mut connection, PROBED, 1);
        times.push(began_at.elapsed());
        std::thread::sleep(Duration::from_millis(2));
    }
    times.sort_unstable();
    times[times.len() * 99 / 100]
}

/// One fetch of at most so many bytes. Returns the next offset, and the bytes.
fn fetch(connection: &mut Connection, offset: u64, partition_max_bytes: i32) -> (u64, usize) {
    let partitions = vec![FetchPartition {
        fetch_offset: offset as i64,
        partition_max_bytes,
        ..FetchPartition::default()
    }];
    let topics = vec![FetchTopic { topic: TOPIC.to_owned(), partitions, ..FetchTopic::default() }];
    let request = FetchRequest { topics, min_bytes: 1, max_wait_ms: 500, ..FetchRequest::default() };
    let response =
        connection.call(11, &request).expect("it answers").responses.remove(0).partitions.remove(0);
    assert_eq!(response.error_code, 0);
    let batches = response.records.unwrap_or_default();
    let (mut next, mut rest) = (offset, &batches[..]);
    while let Ok(Some(header)) = BatchHeader::peek(rest) {
        (next, rest) = (header.end_offset().get(), &rest[header.length..]);
    }
    (next, batches.len())
}

/// Megabytes a second at which the store sends whole segments, one after the other.
fn store_rate(url: &str) -> f64 {
    let store =
        Store::open(&StoreUrl::parse(url, "/".as_ref()).expect("it is valid")).expect("it has settings");
    tokio::runtime::Runtime::new().expect("threads can be started").block_on(async {
        let objects = store.list("").await.expect("it answers");
        let (began_at, mut bytes) = (Instant::now(), 0);
        for segment in objects.iter().filter(|it| it.name.ends_with(".segment")) {
            bytes += store.get(&segment.name, u64::MAX).await.expect("it is there").len();
        }
        bytes as f64 / 1e6 / began_at.elapsed().as_secs_f64()
    })
}

#[test]
#[ignore = "needs a release binary as VLTAVA_BIN, and an empty store as VLTAVA_STORE_URL"]
fn a_gigabyte_goes_to_the_store_and_comes_back() {
    let (url, (_, config)) = (std::env::var("VLTAVA_STORE_URL").expect("it is set"), any_store());
    let mut cluster = single(&format!("{config}\nremote.log.manager.copy.max.bytes.per.second = 100000000"));
    create(&cluster, TOPIC, 1, 1, &["segment.bytes=67108864"]);
    create(&cluster, PROBED, 1, 1, &[]);
    let mut connection = connect(&cluster);
    (0..RECORDS / BATCH_RECORDS).for_each(|_| append(&mut connection, TOPIC, BATCH_RECORDS));
    rustix::fs::sync();

    let began_at = Instant::now();
    let quiet = produce_p99(&cluster, || began_at.elapsed() < Duration::from_secs(10));
    alter(&cluster, &[ENABLE]).ok();
    let (began_at, sealed_bytes) = (Instant::now(), 900_000_000);
    let busy = produce_p99(&cluster, || metric(&cluster, "vltava_remote_bytes") < sealed_bytes);
    let upload_rate = sealed_bytes as f64 / 1e6 / began_at.elapsed().as_secs_f64();
    eprintln!("a producer's p99 is {quiet:.1?}, and {busy:.1?} while {upload_rate:.0} MB/s are uploaded");

    alter(&cluster, &["local.retention.ms=1", "file.delete.delay.ms=0"]).ok();
    wait_remote(&cluster, RECORDS);
    let gets = || metric(&cluster, "vltava_remote_requests_total{kind=\"get\"}");
    let before = gets();
    while fetch(&mut connection, 0, 1).1 == 0 {}
    assert_eq!(gets() - before, 2, "requests for the first old record");
    let (began_at, mut next, mut bytes) = (Instant::now(), 0, 0);
    while next < RECORDS {
        let (after, more) = fetch(&mut connection, next, 1 << 20);
        (next, bytes) = (after, bytes + more);
    }
    let rate = bytes as f64 / 1e6 / began_at.elapsed().as_secs_f64();
    let own_rate = store_rate(&url);
    eprintln!("one consumer reads {rate:.0} MB/s, {:.2} of the store's {own_rate:.0} MB/s", rate / own_rate);
    cluster.assert_healthy();
}
