//! The speed of tiered storage. `tests/tiers/run` runs this with a release binary and a bucket.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use vltava_model::batch::{BatchBuilder, BatchHeader, Compression};
use vltava_model::store_url::StoreUrl;
use vltava_remote_log::Store;
use vltava_tests::Cluster;
use vltava_tests::fixtures::requests;
use vltava_tests::fixtures::scheduled_delivery::{now_ms, single};
use vltava_tests::fixtures::support::create;
use vltava_tests::fixtures::tiered_storage::{
    ENABLE, TOPIC, alter, any_store, directory, metric, wait_remote,
};
use vltava_tests::kafka::Connection;

use crate::tiered_storage::segments;

const BATCH_RECORDS: u64 = 500;
const RECORD_BYTES: usize = 1_000;
const RECORDS: u64 = 1_000_000;
pub const PROBED: &str = "probed";

pub fn connect(cluster: &Cluster) -> Connection {
    Connection::open(cluster.node(1).kafka[0]).expect("it listens")
}

pub fn append(connection: &mut Connection, topic: &str, records: u64) {
    let mut batch = BatchBuilder::new(Compression::None);
    (0..records).for_each(|_| batch.append(now_ms(), None, Some(&[7; RECORD_BYTES]), &[]).expect("it fits"));
    let response =
        connection.call(9, &requests::produce(topic, [0; 16], 0, batch.build())).expect("it answers");
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

pub fn produce_megabytes(cluster: &Cluster, topic: &str, megabytes: u64) {
    let mut connection = connect(cluster);
    for _ in 0..megabytes * 1_000_000 / (BATCH_RECORDS * RECORD_BYTES as u64) {
        append(&mut connection, topic, BATCH_RECORDS);
    }
}

/// A new topic with a gigabyte.
pub fn fill(cluster: &Cluster, topic: &str) -> Connection {
    create(cluster, topic, 1, 1, &["segment.bytes=67108864"]);
    let mut connection = connect(cluster);
    (0..RECORDS / BATCH_RECORDS).for_each(|_| append(&mut connection, topic, BATCH_RECORDS));
    rustix::fs::sync();
    connection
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
    let mut cluster = single(&config);
    let mut connection = fill(&cluster, TOPIC);
    alter(&cluster, &[ENABLE, "local.retention.ms=1", "file.delete.delay.ms=0"]).ok();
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

fn write_checked(path: &Path, content: &Value) {
    let line = content.to_string();
    let text = format!("{line}\n{}\n", json!({"crc32c": crc32c::crc32c(line.as_bytes())}));
    std::fs::write(path, text).expect("the store is ours");
}

/// Adds a manifest that lists the partition's offsets as so many segments, which it would take hours to upload.
fn list_as_segments(folder: &Path, count: u64) {
    let manifests = std::fs::read_dir(folder.join("manifests")).expect("it has some").flatten();
    let newest = manifests.map(|it| it.path()).max().expect("it has some");
    let text = std::fs::read_to_string(newest).expect("it is there");
    let mut manifest: Value = text.lines().next().and_then(|line| line.parse().ok()).expect("it is JSON");
    let offsets = RECORDS / count;
    let name = |base: u64| format!("{base:020}-0-{count:016x}");
    let segment = |base: &u64| {
        let mut segment = manifest["segments"][0].clone();
        segment["name"] = name(*base).into();
        segment["end"] = (base + offsets).into();
        segment
    };
    let bases: Vec<u64> = (0..count).map(|number| number * offsets).collect();
    let (pages, rest) = bases.as_chunks::<256>();
    let rest: Value = rest.iter().map(segment).collect();
    let write_page = |bases: &[u64; 256]| {
        let page = json!({"format": 1, "segments": bases.iter().map(segment).collect::<Value>()});
        write_checked(&folder.join(format!("data/{}.json", name(bases[0]))), &page);
        name(bases[0])
    };
    manifest["pages"] = pages.iter().map(write_page).collect();
    manifest["segments"] = rest;
    let number = manifest["number"].as_u64().expect("it has one") + 1;
    manifest["number"] = number.into();
    write_checked(&folder.join(format!("manifests/{number:020}.json")), &manifest);
}

#[test]
#[ignore = "needs a release binary as VLTAVA_BIN"]
fn the_memory_of_a_hundred_thousand_remote_segments_and_of_a_million() {
    let (store, config) = directory();
    let mut cluster = single(&config);
    create(&cluster, TOPIC, 1, 1, &[]);
    cluster.cli_with(&["produce", TOPIC], "x\n".repeat(RECORDS as usize).as_bytes()).ok();
    alter(&cluster, &[ENABLE, "local.retention.ms=1", "file.delete.delay.ms=0"]).ok();
    wait_remote(&cluster, RECORDS);
    let object = segments(store.path()).remove(0);
    let folder = object.ancestors().nth(2).expect("it lies in its partition's data");
    let [few, usual, tenfold] = [1, 100_000, 1_000_000].map(|count| {
        assert_eq!(cluster.terminate(1), Some(0));
        list_as_segments(folder, count);
        let began_at = Instant::now();
        cluster.spawn(1);
        cluster
            .wait_partition(TOPIC, 0, "the manifest", |it| (it["remote"]["segments"] == count).then_some(()));
        let megabytes = cluster.peak_memory(1) * 1024 / 1_000_000;
        eprintln!(
            "with {count} remote segments a node has {megabytes} MB, and knows them {:.1?} after its start",
            began_at.elapsed()
        );
        megabytes
    });
    assert!(usual <= few + 50 && tenfold <= few + 500);
    cluster.assert_healthy();
}
