//! Clean shutdowns, restarts of whole clusters, and replaced disks.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use vltava_kafka::messages::api_versions_request::ApiVersionsRequest;
use vltava_tests::cluster::http_get;
use vltava_tests::fixtures::restarts::{PARTITIONS, SOME, TOPIC, wipe};
use vltava_tests::fixtures::scheduled_delivery::single;
use vltava_tests::fixtures::support::{
    RECOVERY, assert_replicas_agree, conclude, create, progress, three, wait_in_sync,
};
use vltava_tests::kafka::Connection;
use vltava_tests::load::{Load, LoadOptions};
use vltava_tests::{Cluster, ClusterOptions, Role, wait};

#[test]
fn a_cluster_keeps_everything_across_a_clean_shutdown() {
    let mut cluster = three("");
    create(&cluster, TOPIC, 1, 3, &[]);
    let lines: String = (0..5_000).map(|line| format!("line {line}\n")).collect();
    cluster.cli_with(&["produce", TOPIC], lines.as_bytes()).ok();
    for id in cluster.ids() {
        assert_eq!(cluster.terminate(id), Some(0), "node {id}\n{}", cluster.logs());
    }
    for id in cluster.ids() {
        cluster.spawn(id);
    }
    cluster.wait_ready();
    let read = cluster
        .cli(&["consume", TOPIC, "--from-beginning", "--max-messages", "5000", "--timeout-ms", "20000"])
        .ok();
    assert!(read == lines, "{} bytes of {}\n{}", read.len(), lines.len(), cluster.logs());
    wait_in_sync(&cluster, TOPIC, 1, 3);
    cluster.assert_healthy();
}

/// A controller that starts from a snapshot has no earlier records to send, and this one has several parts.
#[test]
fn a_restarted_broker_loads_a_large_metadata_snapshot() {
    const MANY: u32 = 2_500;
    let mut cluster = single("metadata.log.max.records.between.snapshots = 1000");
    create(&cluster, TOPIC, MANY, 1, &[]);
    let partitions = [0, MANY - 1].map(|partition| partition.to_string());
    for partition in &partitions {
        cluster.cli_with(&["produce", TOPIC, "--partition", partition], b"kept\n").ok();
    }
    let snapshots = cluster.data(1).join("metadata/snapshots");
    let is_snapshot = |entry: std::fs::DirEntry| entry.path().extension().is_some_and(|it| it == "snapshot");
    wait::until("a snapshot", RECOVERY, || {
        let entries = std::fs::read_dir(&snapshots).map_err(|error| error.to_string())?;
        entries.flatten().any(is_snapshot).then_some(()).ok_or_else(|| "there is none".to_owned())
    })
    .unwrap();
    cluster.kill(1);
    cluster.spawn(1);
    cluster.wait_ready();
    for partition in &partitions {
        let consume = ["consume", TOPIC, "--partition", partition, "--from-beginning", "--max-messages", "1"];
        assert_eq!(cluster.cli(&consume).ok(), "kept\n");
    }
    cluster.assert_healthy();
}

/// The log start offset lies within a batch. A replica that lost its disk copies that whole batch and
/// everything after it.
#[test]
fn a_replaced_disk_is_filled_from_a_log_that_begins_within_a_batch() {
    let mut cluster = three("");
    create(&cluster, TOPIC, 1, 3, &[]);
    let lines: String = (0..50).map(|line| format!("line {line}\n")).collect();
    // Each run of the command is one batch.
    for _ in 0..3 {
        cluster
            .cli_with(&["produce", TOPIC, "--partition", "0", "--linger-ms", "300"], lines.as_bytes())
            .ok();
    }
    wait_in_sync(&cluster, TOPIC, 1, 3);
    cluster.cli(&["topics", "delete-records", TOPIC, "--partition", "0", "--before-offset", "20"]).ok();
    let leader = cluster.leader(TOPIC, 0);
    let other = cluster.ids().into_iter().find(|id| *id != leader).expect("there are three");
    cluster.kill(other);
    wipe(&cluster.log_dirs(other));
    cluster.wait_isr(TOPIC, 0, 2);
    cluster.spawn(other);
    cluster.wait_ready();
    wait_in_sync(&cluster, TOPIC, 1, 3);
    assert_replicas_agree(&mut cluster, "log start within a batch", TOPIC, 1);
}

/// A broker whose disk was replaced returns while the rest of the cluster is down: it must not lead with its
/// empty log.
#[test]
fn an_empty_disk_never_leads_over_those_that_have_the_records() {
    let mut cluster = three("leader.imbalance.check.interval.seconds = 1");
    create(&cluster, TOPIC, 1, 3, &[]);
    let load = Load::start(&cluster.servers(), &LoadOptions { watch: false, ..LoadOptions::new(TOPIC, 1) });
    progress(&cluster, &load, SOME);
    let leader = cluster.leader(TOPIC, 0);
    for id in cluster.ids() {
        cluster.kill(id);
    }
    wipe(&cluster.log_dirs(leader));
    cluster.spawn(leader);
    let others: Vec<u32> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    // A quorum of controllers, and one broker with the records.
    cluster.spawn(others[0]);
    cluster.wait_ready();
    cluster.spawn(others[1]);
    cluster.wait_ready();
    wait_in_sync(&cluster, TOPIC, 1, 3);
    progress(&cluster, &load, SOME);
    conclude(&mut cluster, load, "empty disk", TOPIC, 1);
}

#[test]
fn separate_brokers_and_controllers_survive_kills() {
    let nodes =
        vec![Role::Controller, Role::Controller, Role::Controller, Role::Broker, Role::Broker, Role::Broker];
    let mut cluster = Cluster::with(ClusterOptions { nodes, ..ClusterOptions::default() });
    create(&cluster, TOPIC, PARTITIONS, 3, &[]);
    let load = Load::start(&cluster.servers(), &LoadOptions::new(TOPIC, PARTITIONS));
    progress(&cluster, &load, SOME);
    let (leader, controller) = (cluster.leader(TOPIC, 0), cluster.controller());
    load.longest_gap();
    cluster.kill(controller);
    cluster.kill(leader);
    progress(&cluster, &load, SOME);
    eprintln!("active controller and leader were killed: no acks for {:?}", load.longest_gap());
    cluster.spawn(controller);
    cluster.spawn(leader);
    cluster.wait_ready();
    // Without any controller the brokers go on with what they know.
    for id in [1, 2, 3] {
        cluster.kill(id);
    }
    progress(&cluster, &load, SOME);
    for id in [1, 2, 3] {
        cluster.spawn(id);
    }
    cluster.wait_ready();
    wait_in_sync(&cluster, TOPIC, PARTITIONS, 3);
    progress(&cluster, &load, SOME);
    conclude(&mut cluster, load, "apart", TOPIC, PARTITIONS);
}

/// The last in-sync replica returns with an empty disk. The others lack records that it acknowledged alone,
/// and it lacks all: no replica may lead until an operator decides what to lose.
#[test]
fn the_last_replica_in_sync_does_not_lead_with_an_empty_disk() {
    let nodes = vec![Role::Controller, Role::Broker, Role::Broker];
    let mut cluster = Cluster::with(ClusterOptions { nodes, ..ClusterOptions::default() });
    create(&cluster, TOPIC, 1, 2, &["min.insync.replicas=1"]);
    cluster.cli_with(&["produce", TOPIC], b"both have this\n").ok();
    let leader = cluster.leader(TOPIC, 0);
    let other = if leader == 2 { 3 } else { 2 };
    cluster.kill(other);
    cluster.wait_isr(TOPIC, 0, 1);
    cluster.cli_with(&["produce", TOPIC], b"only one has this\n").ok();
    cluster.kill(leader);
    wipe(&cluster.log_dirs(leader));
    cluster.spawn(leader);
    cluster.spawn(other);
    cluster.wait_ready();
    let partition = cluster.describe(TOPIC).expect("it is there")["partitions"][0].clone();
    assert!(
        partition["leader"].is_null(),
        "{partition} has a leader that lacks a record\n{}",
        cluster.logs()
    );
    // The operator decides. Whoever is chosen, the two agree from then on.
    cluster.cli(&["topics", "elect-leaders", TOPIC, "--partition", "0", "--election-type", "unclean"]).ok();
    cluster.wait_isr(TOPIC, 0, 2);
    cluster.cli_with(&["produce", TOPIC], b"from now on\n").ok();
    let read = ["consume", TOPIC, "--from-beginning", "--timeout-ms", "1000"];
    let first = cluster.cli(&read).ok();
    assert!(first.ends_with("from now on\n"), "{first}");
    let elected = cluster.leader(TOPIC, 0);
    cluster.kill(elected);
    cluster.leader(TOPIC, 0);
    assert_eq!(cluster.cli(&read).ok(), first, "two replicas, two histories\n{}", cluster.logs());
    cluster.assert_healthy();
}

/// Rolling restarts rely on `/health/ready`: a node whose broker still replays its journal must not report
/// ready.
#[test]
fn a_node_is_not_ready_before_its_broker_has_started() {
    let mut cluster = three("");
    create(&cluster, TOPIC, 1, 3, &[]);
    let lines = format!("{}\n", "x".repeat(999)).repeat(60_000);
    cluster.cli_with(&["produce", TOPIC, "--batch-size", "262144"], lines.as_bytes()).ok();
    wait_in_sync(&cluster, TOPIC, 1, 3);
    cluster.restart(1);
    let http = cluster.node(1).http;
    let mut reasons = BTreeSet::new();
    let ready = wait::until("node 1 to be ready", RECOVERY, || {
        let page = http_get(http, "/health/ready")?;
        if page.starts_with("HTTP/1.1 200") {
            return Ok(page);
        }
        reasons.insert(page.lines().last().unwrap_or_default().to_owned());
        Err(page)
    });
    let page = ready.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    assert!(page.contains(r#""broker":{"ready":true}"#), "ready without a broker: {page}");
    assert!(reasons.iter().all(|page| page.contains(r#""broker":"#)), "{reasons:#?}");
}

/// Several client libraries pass a broken connection on to the application, but all retry NOT_LEADER_OR_FOLLOWER.
#[test]
fn a_stopping_broker_answers_kafka_clients_after_its_hand_over() {
    let mut cluster = three("");
    let mut connection = Connection::open(cluster.node(1).kafka[0]).expect("it listens");
    connection.call(0, &ApiVersionsRequest::default()).expect("it responds");
    let began = Instant::now();
    let asking = std::thread::spawn(move || {
        wait::until("the broker to close the connection", RECOVERY, || {
            match connection.call(0, &ApiVersionsRequest::default()) {
                Ok(_) => Err("it still answers".to_owned()),
                Err(_) => Ok(began.elapsed()),
            }
        })
    });
    assert_eq!(cluster.terminate(1), Some(0));
    let answered_for = asking.join().unwrap().unwrap();
    assert!(answered_for > Duration::from_secs(3), "it answered for {answered_for:?}");
}
