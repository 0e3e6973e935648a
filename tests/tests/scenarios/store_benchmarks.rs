//! How uploads and slow or hanging stores affect producers, backups and restores. `tests/tiers/bench` runs these.

use std::time::{Duration, Instant};

use vltava_tests::Cluster;
use vltava_tests::fixtures::scheduled_delivery::{now_ms, single};
use vltava_tests::fixtures::support::create;
use vltava_tests::fixtures::tiered_storage::ENABLE;
use vltava_tests::hanging_directory::HangingDirectory;
use vltava_tests::s3_server::S3Server;

use crate::object_stores::{backup, block_an_upload, single_with_directory};
use crate::store_faults::single_with;
use crate::tier_figures::{PROBED, fill, produce_megabytes, produce_p99};
use crate::tiered_restores::{Backup, target_cluster};

fn steady_p99(cluster: &Cluster) -> Duration {
    rustix::fs::sync();
    let started_at = Instant::now();
    produce_p99(cluster, || started_at.elapsed() < Duration::from_secs(9))
}

#[test]
#[ignore = "a benchmark"]
fn upload_latency() {
    const SEALED_BYTES: u64 = 900_000_000;
    let server = S3Server::start();
    server.discard_segments();
    let mut cluster = single_with(&server, "remote.log.manager.copy.max.bytes.per.second = 100000000");
    create(&cluster, PROBED, 1, 1, &[]);
    for topic in ["first", "second", "third"] {
        fill(&cluster, topic);
        let earlier_bytes = server.segment_bytes();
        let quiet = steady_p99(&cluster);
        assert_eq!(server.segment_bytes(), earlier_bytes, "uploads ran during the baseline");
        let began_at = Instant::now();
        cluster.cli(&["configs", "alter", "--topic", topic, "--add-config", ENABLE]).ok();
        let busy = produce_p99(&cluster, || {
            assert!(began_at.elapsed() < Duration::from_secs(120), "the uploads stall\n{}", cluster.logs());
            server.segment_bytes() - earlier_bytes < SEALED_BYTES
        });
        let rate = (server.segment_bytes() - earlier_bytes) as f64 / 1e6 / began_at.elapsed().as_secs_f64();
        let ratio = busy.div_duration_f64(quiet);
        eprintln!(
            "a producer's p99 is {quiet:.2?}, and {ratio:.2} times that while {rate:.0} MB/s are uploaded"
        );
    }
    cluster.assert_healthy();
}

#[test]
#[ignore = "a benchmark"]
fn hanging_store() {
    for _ in 0..3 {
        let store = HangingDirectory::create();
        let cluster = single_with_directory(&store);
        let baseline = steady_p99(&cluster);
        block_an_upload(&cluster, &store);
        let ratio = steady_p99(&cluster).div_duration_f64(baseline);
        eprintln!("a producer's p99 is {baseline:.2?}, and {ratio:.2} times that while the store hangs");
    }
}

#[test]
#[ignore = "a benchmark"]
fn slow_link() {
    const LINK_BYTES_PER_SECOND: u64 = 10_000_000 / 8;
    const PARTITIONS: u64 = 8;
    const PARTITION_MEGABYTES: u64 = 10;
    let cluster = single("");
    for number in 0..PARTITIONS {
        let topic = format!("topic-{number}");
        create(&cluster, &topic, 1, 1, &[]);
        produce_megabytes(&cluster, &topic, PARTITION_MEGABYTES);
    }
    let server = S3Server::start();
    server.limit_uploads(LINK_BYTES_PER_SECOND);
    let started_at = Instant::now();
    backup(&cluster, &server, "create", &[]).ok();
    let seconds = started_at.elapsed().as_secs_f64();
    let megabytes = PARTITIONS * PARTITION_MEGABYTES;
    let utilization = megabytes as f64 * 1e6 / seconds / LINK_BYTES_PER_SECOND as f64;
    eprintln!("a backup of {megabytes} MB takes {seconds:.0} s, at {utilization:.2} of a 10 Mbit/s link");
    backup(&cluster, &server, "verify", &[]).ok();
}

#[test]
#[ignore = "a benchmark"]
fn restore_disk() {
    const SEGMENT_BYTES: u64 = 4 << 20;
    const RETAINED_SEGMENTS: u64 = 4;
    const HOUR_MS: i64 = 3_600_000;
    // One segment for each hour, so that both kinds of retention keep the same ones.
    let ages = (0..10 * RETAINED_SEGMENTS.cast_signed()).rev();
    let backup = Backup::create(SEGMENT_BYTES, ages.map(|hours| now_ms() - hours * HOUR_MS));
    for retention in [
        format!("local.retention.ms={RETAINED_SEGMENTS}h"),
        format!("local.retention.bytes={}", RETAINED_SEGMENTS * SEGMENT_BYTES),
    ] {
        let server = S3Server::start();
        server.limit_uploads(20_000_000);
        let cluster = target_cluster(&server, 3);
        let restore = backup.restore(&cluster, &["--config", &retention]);
        restore.output.ok();
        let excess = restore.peak_bytes as f64 / SEGMENT_BYTES as f64 - RETAINED_SEGMENTS as f64;
        eprintln!(
            "with {retention}, the largest of 3 replicas peaks at local retention {excess:+.1} segments"
        );
        backup.assert_restored(&cluster);
    }
}
