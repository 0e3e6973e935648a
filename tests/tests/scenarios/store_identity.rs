//! A remote store that is empty, older, moved, or ahead of its cluster, and the commands that resolve each case.

use std::fs;
use std::path::{Path, PathBuf};

use tokio::runtime::Runtime;
use vltava_client::{Client, Record, TransactionalOptions, TransactionalProducer};
use vltava_tests::fixtures::backups::backup;
use vltava_tests::fixtures::scheduled_delivery::{eventually, now_ms, single};
use vltava_tests::fixtures::store_identity::{
    adopt, assert_refused, copy, empty, entries, tiered_node, upload, while_stopped,
};
use vltava_tests::fixtures::support::{create, wait_in_sync};
use vltava_tests::fixtures::tiered_storage::{
    TIERED, TOPIC, alter, assert_records, directory, produce, wait_remote,
};
use vltava_tests::fixtures::transactional_producer::count_committed;
use vltava_tests::fixtures::warnings::{wait_cleared, wait_warned};
use vltava_tests::{Cluster, ClusterOptions, Role};

use crate::tiered_storage::segments;

#[test]
fn an_older_store_is_refused_and_can_be_refilled_from_the_disk() {
    let (store, config) = directory();
    let mut cluster = tiered_node(&config);
    let older = cluster.scratch().join("older");
    alter(&cluster, &["local.retention.ms=3600000"]).ok();
    while_stopped(&mut cluster, || copy(store.path(), &older));
    produce(&cluster, 30..60, now_ms() - 1_000);
    cluster.wait_partition(TOPIC, 0, "uploads", |it| (it["remote"]["segments"] == 5).then_some(()));
    while_stopped(&mut cluster, || copy(&older, store.path()));
    alter(&cluster, &["local.retention.ms=200"]).ok();
    wait_warned(&cluster, "remote-store", "older than the cluster");
    assert_eq!(segments(store.path()).len(), 3);
    adopt(&cluster, store.path(), &[]).ok();
    wait_remote(&cluster, 60);
    assert_records(&cluster, 0..60);
}

#[test]
fn a_moved_store_must_be_complete_and_its_adoption_retires_the_old_one() {
    let (old, old_config) = directory();
    let (new, new_config) = directory();
    let mut cluster =
        Cluster::prepare(ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() });
    cluster.configure(1, &old_config);
    cluster.spawn(1);
    cluster.wait_ready();
    create(&cluster, TOPIC, 1, 1, TIERED);
    upload(&cluster, 0..30);
    assert_refused(&adopt(&cluster, new.path(), &[]), "set remote.log.storage.url on every broker");
    cluster.configure(1, &new_config);
    while_stopped(&mut cluster, || {
        copy(old.path(), new.path());
        fs::remove_file(&segments(new.path())[1]).expect("the segment was copied");
    });
    wait_warned(&cluster, "remote-store", "the store is incomplete");
    assert_refused(&adopt(&cluster, new.path(), &[]), "offsets 10 to 19");
    while_stopped(&mut cluster, || copy(old.path(), new.path()));
    adopt(&cluster, new.path(), &[]).ok();
    upload(&cluster, 30..50);
    assert_records(&cluster, 0..50);
    cluster.configure(1, &old_config);
    cluster.restart(1);
    wait_warned(&cluster, "remote-store", "abandoned copy");
}

#[test]
fn a_corrupted_identity_or_manifest_is_named_and_nothing_is_deleted() {
    let (store, config) = directory();
    let mut cluster = tiered_node(&config);
    let identity = entries(store.path()).remove(0).join("identity.json");
    let manifests = segments(store.path())[0].parent().unwrap().with_file_name("manifests");
    for is_identity in [true, false] {
        assert_eq!(cluster.terminate(1), Some(0));
        let file = if is_identity { identity.clone() } else { entries(&manifests).pop().unwrap() };
        let name = file.file_name().unwrap().to_str().unwrap();
        let intact = fs::read(&file).unwrap();
        fs::write(&file, &intact[..intact.len() / 2]).unwrap();
        cluster.spawn(1);
        cluster.wait_ready();
        wait_warned(&cluster, "remote-store", name);
        assert_refused(&cluster.cli(&["store", "check"]), name);
        if !is_identity {
            assert_refused(&adopt(&cluster, store.path(), &[]), name);
        }
        assert_eq!(segments(store.path()).len(), 3);
        while_stopped(&mut cluster, || fs::write(&file, &intact).unwrap());
        wait_remote(&cluster, 30);
        assert_records(&cluster, 0..30);
    }
}

#[test]
fn a_store_is_not_adopted_while_one_broker_is_configured_with_another() {
    let (store, config) = directory();
    let (other, other_config) = directory();
    let mut cluster = Cluster::prepare(ClusterOptions {
        nodes: vec![Role::Both, Role::Broker],
        ..ClusterOptions::default()
    });
    for node in [1, 2] {
        cluster.configure(node, &config);
        cluster.spawn(node);
    }
    cluster.wait_ready();
    create(&cluster, TOPIC, 1, 2, TIERED);
    upload(&cluster, 0..30);
    cluster.configure(2, &other_config);
    cluster.restart(2);
    wait_warned(&cluster, "remote-store", "not mounted");
    assert_ne!(cluster.cli(&["store", "check"]).code, Some(0));
    assert_refused(&adopt(&cluster, other.path(), &["--accept-data-loss"]), "remote.log.storage.url");
    assert_eq!(entries(other.path()), Vec::<PathBuf>::new());
    assert_eq!(segments(store.path()).len(), 3);
}

/// Puts back a copy of the node from before it uploaded records 30 to 59.
fn rolled_back_node(config: &str, restarts: usize) -> Cluster {
    let mut cluster = tiered_node(config);
    let data = cluster.data(1);
    let saved = cluster.scratch().join("saved");
    while_stopped(&mut cluster, || copy(&data, &saved));
    (0..restarts).for_each(|_| cluster.restart(1));
    upload(&cluster, 30..60);
    while_stopped(&mut cluster, || copy(&saved, &data));
    wait_warned(&cluster, "remote-store", "rolled back");
    cluster
}

#[test]
fn a_node_that_was_rolled_back_resumes_after_the_stores_records() {
    let (store, config) = directory();
    let mut cluster = rolled_back_node(&config, 2);
    create(&cluster, "later", 1, 1, &[&format!("deliver.to={TOPIC}")]);
    cluster.cli_with(&["produce", "later", "--header", "deliver-after=1ms"], b"60").ok();
    wait_warned(&cluster, "delivery-held", "later");
    assert!(adopt(&cluster, store.path(), &[]).ok().contains("resumes at offset 60"));
    wait_remote(&cluster, 61);
    upload(&cluster, 61..71);
    cluster.kill(1);
    cluster.spawn(1);
    cluster.wait_ready();
    assert_records(&cluster, 0..71);
}

#[test]
fn records_written_after_a_rollback_replace_the_stores_only_on_request() {
    let (store, config) = directory();
    // Without further restarts, both histories use the same leader epoch for offset 30.
    let cluster = rolled_back_node(&config, 0);
    produce(&cluster, 30..40, now_ms() - 1_000);
    assert_refused(&adopt(&cluster, store.path(), &[]), "offsets 30 to 59 conflict");
    let abandoned = cluster.scratch().join("abandoned");
    copy(store.path(), &abandoned);
    adopt(&cluster, store.path(), &["--accept-data-loss"]).ok();
    wait_remote(&cluster, 40);
    assert_records(&cluster, 0..40);
    assert_eq!(segments(store.path()).len(), 7, "superseded segments stay");

    let (_directory, backups) = vltava_tests::fixtures::backups::directory();
    backup(&cluster, "create", &backups, &[]).ok();
    let mixed = [
        "--tier",
        abandoned.to_str().expect("the path is UTF-8"),
        "--topic",
        TOPIC,
        "--as",
        "copy",
        "--allow-partial",
        "--dry-run",
    ];
    let report = backup(&cluster, "restore", &backups, &mixed).ok();
    assert!(report.contains("different records at offset 39"), "{report}");
}

#[test]
fn a_transaction_that_is_aborted_after_a_rollback_takes_no_offset_from_the_store() {
    let (store, config) = directory();
    let mut cluster = tiered_node(&config);
    let data = cluster.data(1);
    let saved = cluster.scratch().join("saved");
    create(&cluster, "plain", 1, 1, &[]);
    let runtime = Runtime::new().expect("threads can be started");
    let _entered = runtime.enter();
    let connect = |cluster: &Cluster| {
        let client = Client::connect(&cluster.servers()).expect("the addresses are valid");
        TransactionalProducer::new(client, TransactionalOptions::new("writer"))
    };
    let wait_end = |cluster: &Cluster, topic, end: u64| {
        cluster.wait_partition(topic, 0, "the append", |it| (it["high_watermark"] == end).then_some(()));
    };
    let mut producer = runtime.block_on(connect(&cluster)).expect("the node runs");
    let mut transaction = runtime.block_on(producer.begin()).expect("no other is open");
    for (topic, end) in [(TOPIC, 31), ("plain", 1)] {
        runtime.block_on(transaction.send(Record::new(topic).value("30"))).expect("there is room");
        wait_end(&cluster, topic, end);
    }
    while_stopped(&mut cluster, || copy(&data, &saved));
    assert_eq!(runtime.block_on(transaction.commit()), Ok(()));
    wait_remote(&cluster, 32);
    upload(&cluster, 32..42);
    while_stopped(&mut cluster, || copy(&saved, &data));
    // A new producer makes the coordinator abort the open transaction, as its timeout would.
    let successor = runtime.spawn(connect(&cluster));
    wait_end(&cluster, "plain", 2);
    assert!(adopt(&cluster, store.path(), &[]).ok().contains("resumes at offset 42"));
    assert!(runtime.block_on(successor).expect("it does not panic").is_ok());
    assert_eq!(count_committed(&cluster, TOPIC).len(), 41);
}

#[test]
fn an_adoption_names_what_changed_after_the_copy_of_a_node() {
    let (store, config) = directory();
    let mut cluster = tiered_node(&config);
    let data = cluster.data(1);
    let saved = cluster.scratch().join("saved");
    create(&cluster, "late", 1, 1, &["remote.log.delete.on.disable=true", "local.retention.ms=200"]);
    create(&cluster, "dropped", 1, 1, TIERED);
    while_stopped(&mut cluster, || copy(&data, &saved));
    alter(&cluster, &["retention.ms=-1"]).ok();
    cluster.cli(&["topics", "alter", TOPIC, "--partitions", "2"]).ok();
    cluster.cli(&["configs", "alter", "--topic", "late", "--add-config", TIERED[0]]).ok();
    create(&cluster, "new", 1, 1, TIERED);
    for end in 1..=3 {
        for topic in ["late", "new", "dropped"] {
            cluster.cli_with(&["produce", topic], b"record").ok();
            cluster
                .wait_partition(topic, 0, "the upload", |it| (it["remote"]["segments"] == end).then_some(()));
        }
    }
    upload(&cluster, 30..40);
    while_stopped(&mut cluster, || copy(&saved, &data));
    cluster.cli(&["topics", "delete", "dropped", "--yes", "--now"]).ok();
    let refused = adopt(&cluster, store.path(), &[]);
    for text in
        ["retention.ms=-1", "remote.storage.enable=true", "--partitions 2", "new-0: the store has this topic"]
    {
        assert_refused(&refused, text);
    }
    adopt(&cluster, store.path(), &["--accept-data-loss"]).ok();
    eventually(&cluster, "the deleted topic to be spared", || {
        let count = segments(store.path()).len();
        let is_spared = cluster.log(1).contains("the objects of a deleted topic stay");
        if count == 13 && is_spared { Ok(()) } else { Err(format!("{count} segments")) }
    });
    wait_cleared(&cluster, "remote-store");
}

#[test]
fn an_accepted_gap_is_reported_until_it_is_skipped() {
    let (store, config) = directory();
    let mut cluster = tiered_node(&config);
    let older = cluster.scratch().join("older");
    while_stopped(&mut cluster, || copy(store.path(), &older));
    upload(&cluster, 30..50);
    while_stopped(&mut cluster, || copy(&older, store.path()));
    adopt(&cluster, store.path(), &["--accept-data-loss"]).ok();
    assert_refused(&cluster.cli(&["store", "check"]), "--before-offset 50");
    upload(&cluster, 50..60);
    assert_refused(&cluster.cli(&["store", "check"]), "--before-offset 50");
    cluster.cli(&["topics", "delete-records", TOPIC, "--partition", "0", "--before-offset", "50"]).ok();
    cluster.cli(&["store", "check"]).ok();
    assert_records(&cluster, 50..60);
}

#[test]
fn a_new_cluster_with_the_old_id_leaves_the_old_folder_alone() {
    const ID: &str = "4f1d2c3b4a5968778695a4b3c2d1e0f9";
    let (store, config) = directory();
    let config = format!("{config}\ncluster.id = {ID:?}\nremote.log.catalog.interval.ms = 200");
    let folder = folder_of_lost_cluster(&config, store.path());
    let catalogs = entries(&folder.join("catalogs"));
    // Release 0.3.0 wrote no identity.
    for has_identity in [true, false] {
        if !has_identity {
            fs::remove_file(folder.join("identity.json")).expect("the lost cluster wrote it");
        }
        let cluster = single(&config);
        wait_warned(&cluster, "remote-store", "earlier cluster");
        assert_refused(&adopt(&cluster, store.path(), &[]), "--accept-data-loss");
        assert_eq!(entries(&folder.join("catalogs")), catalogs);
    }
}

fn folder_of_lost_cluster(config: &str, store: &Path) -> PathBuf {
    let mut cluster = tiered_node(config);
    let folder = entries(store).remove(0);
    eventually(&cluster, "a catalog", || entries(&folder.join("catalogs")).pop().ok_or(String::new()));
    cluster.kill(1);
    folder
}

/// Nodes 2 and 3 hold the replicas, so that their loss leaves the controller running.
fn replicated(config: &str) -> Cluster {
    let nodes = vec![Role::Both, Role::Broker, Role::Broker];
    let cluster = Cluster::with(ClusterOptions { nodes, extra: config.into(), ..ClusterOptions::default() });
    create(&cluster, TOPIC, 1, 2, TIERED);
    cluster.cli(&["topics", "reassign", TOPIC, "--to", "2,3"]).ok();
    cluster.wait_partition(TOPIC, 0, "the move", |it| {
        (!it["replicas"].as_array()?.contains(&1.into())).then_some(())
    });
    upload(&cluster, 0..30);
    cluster
}

fn kill_replicas(cluster: &mut Cluster) {
    cluster.kill(2);
    cluster.kill(3);
    cluster.wait_partition(TOPIC, 0, "the loss of the leader", |it| it["leader"].is_null().then_some(()));
}

fn replace_disks(cluster: &mut Cluster) {
    for node in [2, 3] {
        empty(&cluster.data(node));
        cluster.spawn(node);
    }
    cluster.wait_ready();
}

#[test]
fn a_partition_whose_replicas_are_all_lost_resumes_after_its_tier() {
    let (_store, config) = directory();
    let mut cluster = replicated(&config);
    let recover = ["store", "recover", TOPIC];
    assert_refused(&cluster.cli(&recover), "needs no recovery");
    kill_replicas(&mut cluster);
    assert_refused(&cluster.cli(&recover), "may still have all of its records");
    replace_disks(&mut cluster);
    cluster.cli(&recover).ok();
    wait_in_sync(&cluster, TOPIC, 1, 2);
    upload(&cluster, 30..40);
    assert_records(&cluster, 0..40);

    kill_replicas(&mut cluster);
    replace_disks(&mut cluster);
    cluster.cli(&["topics", "elect-leaders", TOPIC, "--partition", "0", "--election-type", "unclean"]).ok();
    wait_in_sync(&cluster, TOPIC, 1, 2);
    upload(&cluster, 40..50);
    assert_records(&cluster, 0..50);
}

#[test]
fn a_partition_whose_brokers_are_gone_is_recovered_on_another() {
    let (_store, config) = directory();
    let mut cluster = replicated(&config);
    kill_replicas(&mut cluster);
    let recover = ["store", "recover", TOPIC, "--accept-data-loss"];
    assert_refused(&cluster.cli(&recover), "vltava topics reassign");
    cluster
        .cli(&[
            "topics",
            "reassign",
            TOPIC,
            "--partition",
            "0",
            "--to",
            "1",
            "--no-wait",
            "--allow-fewer-replicas",
        ])
        .ok();
    cluster.cli(&recover).ok();
    upload(&cluster, 30..40);
    assert_records(&cluster, 0..40);
}

#[test]
fn a_default_that_would_compact_a_tiered_topic_is_refused() {
    let (_store, config) = directory();
    let cluster = tiered_node(&config);
    let compact = ["configs", "alter", "--cluster", "--add-config", "log.cleanup.policy=compact"];
    assert_refused(&cluster.cli(&compact), "set cleanup.policy=delete");
    alter(&cluster, &["cleanup.policy=delete"]).ok();
    cluster.cli(&compact).ok();
}
