//! Consumer groups and share groups whose next records are only in the remote store.

use std::path::Path;
use std::time::Duration;

use rustix::fs::{CWD, FileType, Mode, mknodat};
use serde_json::Value;
use vltava_tests::Cluster;
use vltava_tests::fixtures::scheduled_delivery::{eventually, now_ms, single};
use vltava_tests::fixtures::share_groups::{self, JOBS, WORKERS, configure};
use vltava_tests::fixtures::share_member::{ACCEPT, ShareMember};
use vltava_tests::fixtures::support::create;
use vltava_tests::fixtures::tiered_storage::{TIERED, TOPIC, alter, directory, produce, wait_remote};
use vltava_tests::fixtures::transactional_producer::{Producer, Protocol};
use vltava_tests::fixtures::warnings::wait_warned;
use vltava_tests::kafka::Connection;

use crate::tiered_storage::segments;

const DAY_SECONDS: f64 = 86_400.0;
const DAY_MS: i64 = 86_400_000;

/// Replaces an object by a named pipe, which blocks whoever opens it.
fn make_hang(object: &Path) {
    std::fs::remove_file(object).expect("it exists");
    mknodat(CWD, object, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0).expect("the directory is writable");
}

fn days(seconds: Option<f64>) -> Option<u32> {
    seconds.map(|seconds| (seconds / DAY_SECONDS).round() as u32)
}

/// Commits an offset, and waits until the metric and both commands show the group so many days behind.
fn assert_days_behind(cluster: &Cluster, offset: &str, expected: u32) {
    cluster.cli(&["groups", "reset-offsets", "audit", "--topic", TOPIC, "--to-offset", offset]).ok();
    eventually(cluster, "the lag in seconds", || {
        let page = cluster.page(1, "/metrics")?;
        let series = page.lines().find(|line| line.starts_with("vltava_group_lag_seconds{"));
        let metric = series.and_then(|line| line.rsplit(' ').next()?.parse().ok());
        let described = cluster.cli(&["groups", "describe", "audit", "--output", "json"]).json();
        let listed = cluster.cli(&["groups", "list", "--output", "json"]).json();
        let [described, listed] =
            [described, listed].map(|it: Value| it["groups"][0]["lag_seconds"].as_f64());
        let found = [metric, described, listed].map(days);
        if found == [Some(expected); 3] { Ok(()) } else { Err(format!("{found:?} days")) }
    });
}

#[test]
fn the_age_of_remote_records_is_exact_and_a_lower_bound_while_the_store_hangs() {
    let (store, config) = directory();
    let cluster = single(&config);
    // Each segment has two batches, a day apart.
    create(&cluster, TOPIC, 1, 1, &["segment.bytes=25000", "file.delete.delay.ms=0"]);
    for (first, age_days) in [(0, 4), (10, 3), (20, 2), (30, 1)] {
        produce(&cluster, first..first + 10, now_ms() - age_days * DAY_MS);
    }
    alter(&cluster, TIERED).ok();
    assert_eq!(wait_remote(&cluster, 40)["remote"]["segments"], 2);
    make_hang(&segments(store.path())[0]);
    assert_days_behind(&cluster, "25", 2);
    wait_warned(&cluster, "abandoned-group", "audit");
    assert_days_behind(&cluster, "5", 3);
}

#[test]
fn remote_transaction_markers_are_no_lag() {
    // More than are downloaded at once.
    const PARTITIONS: u32 = 12;
    let (_store, config) = directory();
    let cluster = single(&config);
    create(&cluster, TOPIC, PARTITIONS, 1, TIERED);
    let mut producer = Producer::begin(&cluster, Protocol::V2, "writer", TOPIC);
    producer.write(&cluster, PARTITIONS as i32, "committed");
    producer.end(&cluster, true);
    for partition in 0..PARTITIONS as usize {
        cluster.wait_partition(TOPIC, partition, "the upload", |it| {
            (it["remote"]["local_log_start_offset"] == 2).then_some(())
        });
    }
    cluster.cli(&["groups", "reset-offsets", "audit", "--topic", TOPIC, "--to-offset", "1"]).ok();
    eventually(&cluster, "no lag", || {
        let page = cluster.page(1, "/metrics")?;
        let is_zero = |line: &&str| line.starts_with("vltava_group_lag_seconds{") && line.ends_with(" 0");
        let described = cluster.cli(&["groups", "describe", "audit", "--output", "json"]).json();
        let has_no_lag =
            page.lines().filter(is_zero).count() == PARTITIONS as usize && described["groups"][0]["lag"] == 0;
        if has_no_lag { Ok(()) } else { Err(described.to_string()) }
    });
}

#[test]
fn a_share_fetch_returns_local_records_without_waiting_for_a_hanging_store() {
    let (store, config) = directory();
    let cluster = share_groups::single(&config);
    create(&cluster, TOPIC, 1, 1, TIERED);
    produce(&cluster, 0..20, now_ms() - 1_000);
    wait_remote(&cluster, 20);
    make_hang(&segments(store.path())[1]);
    configure(&cluster, WORKERS, &[]);
    let mut tiered = ShareMember::join(&cluster, WORKERS, "tiered", TOPIC);
    let mut delivered = 0;
    while delivered < 10 {
        let records = tiered.fetch(&cluster);
        delivered += records.len();
        tiered.acknowledge(records.iter().map(|it| (it.offset, ACCEPT))).expect("it holds them");
    }

    let member = ShareMember::join(&cluster, WORKERS, "both", JOBS);
    let mut connection = Connection::open(cluster.node(1).kafka[0]).expect("it listens");
    let mut epochs = 0..;
    share_groups::produce(&cluster, "job\n");
    eventually(&cluster, "the local record", || {
        let mut request = member.fetch_request(epochs.next().expect("it is endless"), Duration::ZERO);
        request.topics.extend(tiered.fetch_request(0, Duration::ZERO).topics);
        let response = connection.call(2, &request).expect("it responds");
        let partitions = || response.responses.iter().flat_map(|topic| &topic.partitions);
        // A fetch that had waited for the store would report its timeout.
        assert!(partitions().all(|partition| partition.error_code == 0), "{response:?}");
        partitions().any(|it| !it.acquired_records.is_empty()).then_some(()).ok_or(format!("{response:?}"))
    });
}
