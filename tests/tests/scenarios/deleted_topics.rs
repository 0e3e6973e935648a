//! Deleted topics that are restored, expire, or make way on a full disk.

use std::fs;
use std::ops::Range;

use serde_json::{Value, json};
use vltava_kafka::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, ClusterOptions, Role, machine, wait};

use crate::affected_clients::on_terminal;
use crate::disks::SmallDisk;
use crate::support::{RECOVERY, create, three};
use crate::transactional_producer::{Producer, Protocol, committed};

/// Few partitions for the coordinators, so that nodes start quickly.
const SMALL: &str = "offsets.topic.num.partitions = 2\ntransaction.state.log.num.partitions = 2";

fn lines(numbers: Range<u32>) -> Vec<String> {
    numbers.map(|number| format!("line {number}")).collect()
}

fn produce(cluster: &Cluster, topic: &str, numbers: Range<u32>) {
    cluster.cli_with(&["produce", topic], lines(numbers).join("\n").as_bytes()).ok();
}

/// Reads as the group `billing`, and commits.
fn consume(cluster: &Cluster, topic: &str, count: u32) -> Vec<String> {
    let count = count.to_string();
    let args = ["consume", topic, "--group", "billing", "--from-beginning", "--max-messages", &count];
    cluster.cli(&args).ok().lines().map(str::to_owned).collect()
}

fn eventually<T>(cluster: &Cluster, what: &str, check: impl FnMut() -> Result<T, String>) -> T {
    wait::until(what, RECOVERY, check).unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()))
}

/// Waits until every running broker has the topic, and returns its id.
fn wait_known(cluster: &Cluster, topic: &str) -> String {
    let id_on = |node: u32| {
        let server = format!("127.0.0.1:{}", cluster.node(node).grpc);
        eventually(cluster, "the topic to be known", || {
            let ran =
                vltava_tests::cli::run(&server, &["topics", "describe", topic, "--output", "json"], b"");
            if ran.code == Some(0) { Ok(ran.json()["topics"][0]["topic_id"].clone()) } else { Err(ran.err) }
        })
    };
    let ids: Vec<Value> = cluster.ids().into_iter().filter(|node| cluster.runs(*node)).map(id_on).collect();
    ids[0].as_str().expect("it has an id").to_owned()
}

fn deleted(cluster: &Cluster) -> Vec<Value> {
    let listed = cluster.cli(&["topics", "list", "--deleted", "--output", "json"]).json();
    listed["topics"].as_array().expect("it is a list").clone()
}

fn deleted_names(cluster: &Cluster) -> Vec<Value> {
    deleted(cluster).iter().map(|topic| topic["name"].clone()).collect()
}

/// How many directories of the topic with this id are on all disks.
fn replicas_on_disks(cluster: &Cluster, id: &str) -> usize {
    let dirs = cluster.ids().into_iter().flat_map(|node| cluster.log_dirs(node));
    let entries = dirs.filter_map(|dir| fs::read_dir(dir).ok()).flatten().flatten();
    entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(id)).count()
}

fn wait_freed(cluster: &Cluster, id: &str) {
    eventually(cluster, "the files to go", || match replicas_on_disks(cluster, id) {
        0 => Ok(()),
        left => Err(format!("{left} replicas are left")),
    });
}

#[test]
fn a_deleted_topic_comes_back_whole_after_kills_and_beside_a_namesake() {
    let mut cluster = three(SMALL);
    create(&cluster, "orders", 1, 3, &["retention.ms=-1", "min.insync.replicas=2"]);
    let id = wait_known(&cluster, "orders");
    produce(&cluster, "orders", 0..100);
    assert_eq!(consume(&cluster, "orders", 40), lines(0..40));
    let mut committing = Producer::begin(&cluster, Protocol::V2, "committing", "orders");
    let mut aborting = Producer::begin(&cluster, Protocol::V1, "aborting", "orders");

    // One broker misses records, the deletion, and the ends of two transactions.
    let absent = cluster.leader("orders", 0) % 3 + 1;
    cluster.kill(absent);
    cluster.wait_isr("orders", 0, 2);
    produce(&cluster, "orders", 100..200);
    aborting.write(&cluster, 1, "aborted");
    committing.write(&cluster, 1, "line 200");
    let deletion = cluster.cli(&["topics", "delete", "orders"]);
    assert!(deletion.err.contains("within 24 h: vltava topics undelete orders\n"), "{deletion:?}");
    assert_eq!(deletion.ok(), "Deleted topic orders.\n");
    committing.end(&cluster, true);
    aborting.end(&cluster, false);

    // The others are killed too, and all start again.
    for node in cluster.ids() {
        if node != absent {
            cluster.kill(node);
        }
    }
    cluster.ids().into_iter().for_each(|node| cluster.spawn(node));
    cluster.wait_ready();
    let listed = deleted(&cluster);
    assert_eq!((listed.len(), &listed[0]["topic_id"]), (1, &json!(id)), "{listed:?}");
    let left_ms = listed[0]["time_left_ms"].as_u64().expect("it is a number");
    assert!((85_000_000..=86_400_000).contains(&left_ms), "{left_ms}");
    assert_eq!(cluster.cli(&["topics", "describe", "orders"]).code, Some(3));

    // An application takes the name, and its group commits there.
    create(&cluster, "orders", 1, 3, &[]);
    let namesake = wait_known(&cluster, "orders");
    produce(&cluster, "orders", 1_000..1_010);
    assert_eq!(consume(&cluster, "orders", 3), lines(1_000..1_003));
    let taken = cluster.cli(&["topics", "undelete", "orders"]);
    assert!(taken.code != Some(0) && taken.err.contains("undelete orders --as NAME"), "{taken:?}");

    cluster.cli(&["topics", "undelete", "orders", "--as", "rescued"]).ok();
    assert_eq!(wait_known(&cluster, "rescued"), id);
    cluster.wait_isr("rescued", 0, 3);
    let configs = cluster.describe("rescued").expect("it is there")["configs"].clone();
    assert_eq!(configs, json!({"retention.ms": "-1", "min.insync.replicas": "2"}));
    // A transaction under the new name reaches the partition under that name.
    let mut later = Producer::begin(&cluster, Protocol::V2, "later", "rescued");
    later.write(&cluster, 1, "line 201");
    later.end(&cluster, true);
    assert_eq!(committed(&cluster, "rescued"), lines(0..202));
    assert_eq!(consume(&cluster, "rescued", 5), lines(40..45));
    assert_eq!(consume(&cluster, "orders", 2), lines(1_003..1_005));

    cluster.cli(&["topics", "delete", "orders", "--now"]).ok();
    wait_freed(&cluster, &namesake);
    assert_eq!((deleted(&cluster).len(), replicas_on_disks(&cluster, &id)), (0, 3));
    cluster.assert_healthy();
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
