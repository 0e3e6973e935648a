//! Deleted topics that are restored, expire, or make way on a full disk.

use std::fs;

use serde_json::Value;
use vltava_kafka::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use vltava_tests::fixtures::affected_clients::on_terminal;
use vltava_tests::fixtures::deleted_topics::{
    SMALL, consume, deleted, eventually, lines, produce, wait_freed, wait_known,
};
use vltava_tests::fixtures::support::create;
use vltava_tests::fixtures::transactional_producer::committed;
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, ClusterOptions, Role, machine};

use crate::disks::SmallDisk;

fn deleted_names(cluster: &Cluster) -> Vec<Value> {
    deleted(cluster).iter().map(|topic| topic["name"].clone()).collect()
}

/// Whether the topic exists after a Kafka client has asked for it.
fn use_first(cluster: &Cluster, topic: &str) -> bool {
    let topics = Some(vec![MetadataRequestTopic { name: Some(topic.to_owned()), ..Default::default() }]);
    let request = MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() };
    let mut connection = Connection::open(cluster.node(1).kafka[0]).expect("it listens");
    !connection.call(12, &request).expect("it responds").topics[0].partitions.is_empty()
}

#[test]
fn a_deleted_topic_keeps_its_name_and_records_until_its_time_is_over() {
    let extra = format!("{SMALL}\nlog.retention.check.interval.ms = 100");
    let mut cluster =
        Cluster::with(ClusterOptions { nodes: vec![Role::Both], extra, ..ClusterOptions::default() });
    for topic in ["by-hand", "by-script", "witness"] {
        create(&cluster, topic, 1, 1, &[]);
        produce(&cluster, topic, 0..10);
    }
    let ids = ["by-hand", "by-script"].map(|topic| wait_known(&cluster, topic));
    assert_eq!(consume(&cluster, "by-hand", 4), lines(0..4));
    assert_eq!(on_terminal(&cluster, "topics delete by-hand --yes", "").code, Some(0));
    cluster.cli(&["topics", "delete", "by-script"]).ok();
    assert_eq!([use_first(&cluster, "by-hand"), use_first(&cluster, "by-script")], [false, true]);
    let table = cluster.cli(&["topics", "list", "--deleted"]).ok();
    assert!(table.contains("23 h 5") && table.contains("name is taken"), "{table}");

    // Retention empties a live topic, and leaves the deleted one alone.
    cluster.cli(&["configs", "alter", "--cluster", "--add-config", "log.retention.ms=1"]).ok();
    cluster.wait_partition("witness", 0, "retention", |partition| {
        (partition["log_start_offset"] == 10).then_some(())
    });
    cluster.cli(&["configs", "alter", "--cluster", "--delete-config", "log.retention.ms"]).ok();
    assert_eq!(cluster.cli(&["topics", "undelete", "by-hand"]).ok(), "Restored topic by-hand.\n");
    assert_eq!(committed(&cluster, "by-hand"), lines(0..10));
    assert_eq!(consume(&cluster, "by-hand", 2), lines(4..6));

    // A request may take the name at once.
    assert_eq!(on_terminal(&cluster, "topics delete by-hand --yes", "").code, Some(0));
    create(&cluster, "by-hand", 1, 1, &[]);
    assert_eq!(deleted_names(&cluster), ["by-hand", "by-script"]);
    cluster.cli(&["configs", "alter", "--cluster", "--add-config", "deleted.topic.retention.ms=1"]).ok();
    ids.iter().for_each(|id| wait_freed(&cluster, id));
    let late = cluster.cli(&["topics", "undelete", "by-script", "--as", "late"]);
    assert!(late.code == Some(3) && late.err.contains("no deleted topic by-script is kept"), "{late:?}");
    cluster.assert_healthy();
}

#[test]
fn the_oldest_deleted_topic_makes_way_before_a_disk_refuses_writes() {
    const MIB: u64 = 1 << 20;
    if machine::has_passed_in_user_namespace() {
        return;
    }
    let extra = "log.journal.file.bytes = \"1MiB\"\nlog.dir.free.bytes.min = \"8MiB\"".to_owned();
    let mut cluster =
        Cluster::prepare(ClusterOptions { nodes: vec![Role::Both], extra, ..ClusterOptions::default() });
    let Some(disk) = SmallDisk::mount(&cluster.data(1), "128m") else {
        return machine::skip("this user can't mount a tmpfs");
    };
    cluster.spawn(1);
    cluster.wait_ready();
    let records = format!("{}\n", "x".repeat(500_000)).repeat(30);
    let ids = ["older", "newer"].map(|topic| {
        create(&cluster, topic, 1, 1, &[]);
        cluster.cli_with(&["produce", topic], records.as_bytes()).ok();
        wait_known(&cluster, topic)
    });
    cluster.cli(&["topics", "delete", "older", "newer"]).ok();
    assert_eq!(deleted_names(&cluster), ["newer", "older"]);
    let filler = vec![0; (disk.free_bytes() - 13 * MIB) as usize];
    fs::write(cluster.data(1).join("filler"), filler).expect("there is room");
    wait_freed(&cluster, &ids[0]);
    cluster.cli(&["topics", "undelete", "newer"]).ok();
    assert_eq!(committed(&cluster, "newer").len(), 30);
    let log = cluster.log(1);
    assert!(log.contains("purged early") && !log.contains("the disk is full"), "{log}");
    drop(cluster);
    drop(disk);
}

#[test]
fn a_restore_needs_its_permissions_and_is_audited() {
    let options = ClusterOptions { nodes: vec![Role::Both], closed: true, ..ClusterOptions::default() };
    let cluster = Cluster::with(options);
    cluster.cli_with(&["users", "create", "alice"], b"her password").ok();
    let login = cluster.login("alice", "her password");
    let alice = |args: &[&str]| cluster.cli_as(Some(&login), args, b"");
    let allow = |operation, topic| {
        cluster.cli(&["acls", "add", "--allow", "alice", "--operation", operation, "--topic", topic]).ok();
    };
    let assert_refused = |args: &[&str]| {
        let ran = alice(args);
        assert!(ran.code != Some(0) && ran.err.contains("may not"), "{args:?}: {ran:?}");
    };
    create(&cluster, "orders", 1, 1, &[]);
    cluster.cli(&["topics", "delete", "orders"]).ok();
    assert!(!alice(&["topics", "list", "--deleted"]).ok().contains("orders"));
    assert_refused(&["topics", "undelete", "orders"]);
    assert_refused(&["topics", "purge", "orders"]);
    allow("delete", "orders");
    allow("create", "mine");
    assert!(alice(&["topics", "list", "--deleted"]).ok().contains("orders"));
    assert_refused(&["topics", "undelete", "orders", "--as", "mine"]);
    allow("read", "orders");
    assert_refused(&["topics", "undelete", "orders", "--as", "theirs"]);
    alice(&["topics", "undelete", "orders", "--as", "mine"]).ok();
    eventually(&cluster, "the line of the audit log", || {
        let is_hers = |line: &str| line.contains("User:alice") && line.contains("restored as mine");
        cluster.log(1).lines().any(is_hers).then_some(()).ok_or_else(String::new)
    });
}
