//! A remote store that refuses requests, or loses objects.

use std::time::Instant;

use vltava_tests::fixtures::scheduled_delivery::{eventually, now_ms, single};
use vltava_tests::fixtures::support::{create, three, wait_in_sync};
use vltava_tests::fixtures::tiered_storage::{
    ENABLE, QUICK, TIERED, TOPIC, alter, assert_records, directory, local_bytes, produce, wait_remote,
};
use vltava_tests::fixtures::warnings::{wait_cleared, wait_warned};
use vltava_tests::s3_server::{BUCKET_URL, S3Fault, S3Server};
use vltava_tests::{Cluster, ClusterOptions, Role};

use crate::tiered_storage::segments;

pub fn single_with(server: &S3Server, config: &str) -> Cluster {
    Cluster::with(ClusterOptions {
        nodes: vec![Role::Both],
        extra: format!("{QUICK}remote.log.storage.url = {BUCKET_URL:?}\n{config}"),
        environment: server.environment(),
        ..ClusterOptions::default()
    })
}

#[test]
fn a_bucket_that_is_missing_overloaded_or_full_is_named_and_costs_no_record() {
    let server = S3Server::start();
    server.set_fault(Some(S3Fault::NoBucket));
    let mut cluster = single_with(&server, "");
    create(&cluster, TOPIC, 1, 1, TIERED);
    for (first, fault, cause) in [
        (0, S3Fault::NoBucket, "NoSuchBucket"),
        (50, S3Fault::Overload, "SlowDown"),
        (100, S3Fault::NoSpace, "StorageFull"),
    ] {
        server.set_fault(Some(fault));
        let began_at = Instant::now();
        let earlier_requests = server.requests();
        produce(&cluster, first..first + 50, now_ms() - 1_000);
        wait_warned(&cluster, "remote-store", cause);
        assert!(local_bytes(&cluster, 1) > 50_000, "{fault:?}");
        let requests = server.requests() - earlier_requests;
        let seconds = began_at.elapsed().as_secs();
        assert!(requests <= 20 + 5 * seconds, "{fault:?}: {requests} requests in {seconds} s");
        server.set_fault(None);
        wait_cleared(&cluster, "remote-store");
        wait_remote(&cluster, first + 50);
    }
    cluster.assert_healthy();
}

#[test]
fn lost_segments_are_uploaded_again_by_any_leader_that_has_their_records() {
    let (store, config) = directory();
    let mut cluster = three(&format!("{config}\nremote.log.check.interval.ms = 200"));
    create(&cluster, TOPIC, 1, 3, &[ENABLE, "segment.bytes=16384"]);
    wait_in_sync(&cluster, TOPIC, 1, 3);
    produce(&cluster, 0..50, now_ms() - 1_000);
    cluster.wait_partition(TOPIC, 0, "the uploads", |it| (it["remote"]["end_offset"] == 40).then_some(()));
    cluster.kill(cluster.leader(TOPIC, 0));

    let objects = segments(store.path());
    let contents = || objects.iter().map(|object| std::fs::read(object).ok()).collect::<Vec<_>>();
    let uploaded = contents();
    std::fs::remove_file(&objects[0]).expect("it is there");
    std::fs::write(&objects[2], "cut off").expect("it is ours");
    eventually(&cluster, "the repair", || {
        if contents() == uploaded { Ok(()) } else { Err("they differ".to_owned()) }
    });
    alter(&cluster, TIERED).ok();
    wait_remote(&cluster, 50);
    assert_records(&cluster, 0..50);
    assert!(cluster.log(cluster.leader(TOPIC, 0)).contains(&*objects[0].to_string_lossy()));
    cluster.assert_healthy();
}

#[test]
fn a_lost_segment_that_cannot_be_uploaded_again_is_named_and_stays_on_the_disk() {
    let (store, config) = directory();
    let mut cluster = single(&format!("{config}\nremote.log.check.interval.ms = 200"));
    create(&cluster, TOPIC, 1, 1, &[ENABLE, "segment.bytes=16384"]);
    produce(&cluster, 0..50, now_ms() - 1_000);
    cluster.wait_partition(TOPIC, 0, "the uploads", |it| (it["remote"]["end_offset"] == 40).then_some(()));

    // No upload can replace a directory.
    assert_eq!(cluster.terminate(1), Some(0));
    let object = segments(store.path()).remove(2);
    std::fs::remove_file(&object).expect("it is there");
    std::fs::create_dir(&object).expect("its place is free");
    cluster.spawn(1);
    cluster.wait_ready();
    wait_warned(&cluster, "remote-store", &format!("{} is lost", object.display()));
    alter(&cluster, TIERED).ok();
    let local_start = cluster.wait_partition(TOPIC, 0, "local retention", |it| {
        let start = it["remote"]["local_log_start_offset"].as_u64();
        start.filter(|start| *start >= 20 && it["remote"]["end_offset"] == 50)
    });
    assert_eq!(local_start, 20);
    assert_records(&cluster, 0..50);

    std::fs::remove_dir(&object).expect("it is there");
    wait_cleared(&cluster, "remote-store");
    wait_remote(&cluster, 50);
    assert_records(&cluster, 0..50);
    cluster.assert_healthy();
}
