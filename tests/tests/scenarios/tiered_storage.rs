//! Topics with `remote.storage.enable`: what clients read, what leaves the disks and the store, and a store that fails.
//!
//! The store is a directory. Where the objects do not matter, `VLTAVA_STORE_URL` can name a bucket: `tests/tiers/run` does.

use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::RngExt;
use tokio::runtime::Runtime;
use vltava_client::{Client, Record, TransactionalOptions, TransactionalProducer};
use vltava_model::batch::{BatchBuilder, Compression, ProducerStamp};
use vltava_model::{ProducerEpoch, ProducerId, Sequence};
use vltava_tests::fixtures::requests;
use vltava_tests::fixtures::scheduled_delivery::{eventually, now_ms, single};
use vltava_tests::fixtures::support::{conclude, create, progress, rng, three, wait_in_sync};
use vltava_tests::fixtures::tiered_storage::{
    ENABLE, TIERED, TOPIC, alter, any_store, assert_records, directory, list_offset, local_bytes, metric,
    produce, value, wait_remote,
};
use vltava_tests::fixtures::transactional_producer::count_committed;
use vltava_tests::fixtures::warnings::{wait_cleared, wait_warned};
use vltava_tests::kafka::Connection;
use vltava_tests::load::{Load, LoadOptions};
use vltava_tests::{Cluster, ClusterOptions};

pub fn segments(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()) {
        found.extend(if path.extension().is_some_and(|it| it == "segment") {
            vec![path]
        } else {
            segments(&path)
        });
    }
    found.sort();
    found
}

#[test]
fn aborted_records_stay_hidden_and_open_transactions_stay_local() {
    let (_store, config) = any_store();
    let mut cluster = single(&config);
    create(&cluster, TOPIC, 1, 1, TIERED);
    let runtime = Runtime::new().expect("threads can be started");
    let _entered = runtime.enter();
    let client = Client::connect(&cluster.servers()).expect("the addresses are sound");
    let producer = runtime.block_on(TransactionalProducer::new(client, TransactionalOptions::new("writer")));
    let mut producer = producer.expect("the node runs");
    for (value, is_committed) in [("first", true), ("aborted", false), ("last", true)] {
        let stable = list_offset(&cluster, -1).expect("it leads");
        let mut transaction = runtime.block_on(producer.begin()).expect("the last one has ended");
        for count in 1..=5 {
            let record = Record::new(TOPIC).key(vec![0; 9_000]).value(value);
            runtime.block_on(transaction.send(record)).expect("there is room");
            // So each has a segment of its own.
            cluster.wait_partition(TOPIC, 0, "the record", |it| {
                (it["high_watermark"] == stable + count).then_some(())
            });
        }
        let last = cluster.eventually("the tier to be loaded", || {
            list_offset(&cluster, -5).map_err(|code| format!("{code:?}"))
        });
        assert!(last < stable, "an open transaction is in the store");
        let ended = if is_committed {
            runtime.block_on(transaction.commit())
        } else {
            runtime.block_on(transaction.abort())
        };
        assert_eq!(ended, Ok(()));
        wait_remote(&cluster, stable as u64 + 6);
    }
    cluster.restart(1);
    assert_eq!(count_committed(&cluster, TOPIC), [("first".to_owned(), 5), ("last".to_owned(), 5)].into());
    cluster.assert_healthy();
}

#[test]
fn leaders_that_are_killed_or_stand_still_lose_no_record() {
    const PARTITIONS: u32 = 3;
    let (_store, config) = any_store();
    let (mut cluster, mut rng) = (three(&config), rng("tiered storage"));
    create(
        &cluster,
        TOPIC,
        PARTITIONS,
        3,
        &[TIERED, &["segment.bytes=65536", "min.insync.replicas=2"]].concat(),
    );
    wait_in_sync(&cluster, TOPIC, PARTITIONS, 3);
    let options =
        LoadOptions { size: 500, pace: Duration::from_millis(2), ..LoadOptions::new(TOPIC, PARTITIONS) };
    let load = Load::start(&cluster.servers(), &options);
    for round in 0..vltava_tests::fixtures::support::number("VLTAVA_ROUNDS", 3) {
        progress(&cluster, &load, rng.random_range(300..1_500));
        let leader = cluster.leader(TOPIC, rng.random_range(0..PARTITIONS as usize));
        if round % 3 == 1 {
            cluster.pause(leader);
            progress(&cluster, &load, 1_000);
            cluster.resume(leader);
        } else {
            cluster.kill(leader);
            progress(&cluster, &load, 1_000);
            cluster.spawn(leader);
        }
        cluster.wait_ready();
        wait_in_sync(&cluster, TOPIC, PARTITIONS, 3);
    }
    wait_remote(&cluster, load.acked() / u64::from(2 * PARTITIONS));
    conclude(&mut cluster, load, "tiered storage", TOPIC, PARTITIONS);
    for node in cluster.ids() {
        eventually(&cluster, "followers to delete, too", || match local_bytes(&cluster, node) {
            ..=65_536 => Ok(()),
            bytes => Err(format!("node {node} has {bytes} bytes")),
        });
    }
}

#[test]
fn a_replica_that_begins_at_the_local_log_start_serves_all_records_and_knows_their_producers() {
    let (_store, config) = any_store();
    let mut cluster = three(&config);
    create(&cluster, TOPIC, 1, 1, TIERED);
    let stamp = ProducerStamp {
        id: ProducerId::new(7),
        epoch: ProducerEpoch::new(0),
        base_sequence: Sequence::new(0),
    };
    let mut first = BatchBuilder::new(Compression::None).producer(stamp);
    (0..10).for_each(|offset| {
        first.append(now_ms(), None, Some(value(offset).as_bytes()), &[]).expect("it fits")
    });
    let request = requests::produce(TOPIC, [0; 16], 0, first.build());
    let send_first = |node: u32| {
        eventually(&cluster, "an acknowledgement", || {
            let mut connection = Connection::open(cluster.node(node).kafka[0]).expect("it listens");
            let response =
                &connection.call(9, &request).expect("it answers").responses[0].partition_responses[0];
            if response.error_code == 0 { Ok(response.base_offset) } else { Err(format!("{response:?}")) }
        })
    };
    let old = cluster.leader(TOPIC, 0);
    assert_eq!(send_first(old), 0);
    produce(&cluster, 10..100, now_ms() - 1_000);
    wait_remote(&cluster, 100);
    let new = old % 3 + 1;
    cluster.cli(&["topics", "reassign", TOPIC, "--to", &new.to_string()]).ok();
    cluster.wait_partition(TOPIC, 0, "the move", |partition| {
        (partition["replicas"] == serde_json::json!([new])).then_some(())
    });
    assert_eq!(send_first(new), 0, "a batch that is sent again is stored twice");
    assert_eq!(local_bytes(&cluster, new), 0);
    assert_records(&cluster, 0..100);
    cluster.assert_healthy();
}

#[test]
fn a_store_that_fails_keeps_records_on_the_disk_and_is_named() {
    let (store, config) = directory();
    let mut cluster = single(&config);
    create(&cluster, TOPIC, 1, 1, TIERED);
    produce(&cluster, 0..50, now_ms() - 1_000);
    wait_remote(&cluster, 50);

    let (object, aside) = (segments(store.path()).remove(2), cluster.scratch().join("aside"));
    std::fs::rename(&object, &aside).expect("it is there");
    let read = cluster.cli(&[
        "--timeout",
        "2s",
        "consume",
        TOPIC,
        "--from-beginning",
        "--to-end",
        "--timeout-ms",
        "2000",
    ]);
    assert_eq!(read.out.lines().count(), 20, "nothing behind the missing segment is read: {}", read.err);
    wait_warned(&cluster, "remote-read", &format!("{} is missing", object.display()));
    std::fs::rename(&aside, &object).expect("it is there");

    // A file in its place: the tests may run as root, whom no permission stops.
    assert_eq!(cluster.terminate(1), Some(0));
    std::fs::rename(store.path(), &aside).expect("it is there");
    std::fs::write(store.path(), "").expect("its place is free");
    cluster.spawn(1);
    cluster.wait_ready();
    produce(&cluster, 50..100, now_ms() - 1_000);
    wait_warned(&cluster, "remote-store", TOPIC);
    assert_eq!(list_offset(&cluster, -2), Err(78), "the earliest offset is not known, and not the local one");
    assert!(local_bytes(&cluster, 1) > 50_000);
    std::fs::remove_file(store.path()).expect("it is there");
    std::fs::rename(&aside, store.path()).expect("its place is free");
    wait_cleared(&cluster, "remote-store");
    wait_remote(&cluster, 100);
    assert_records(&cluster, 0..100);
    cluster.assert_healthy();
}

#[test]
fn a_directory_that_is_not_shared_costs_space_and_no_records() {
    let stores = [directory(), directory(), directory()];
    let mut cluster = Cluster::prepare(ClusterOptions::default());
    for (node, (_, config)) in (1..).zip(&stores) {
        cluster.configure(node, config);
        cluster.spawn(node);
    }
    cluster.wait_ready();
    create(&cluster, TOPIC, 1, 3, TIERED);
    wait_in_sync(&cluster, TOPIC, 1, 3);
    produce(&cluster, 0..50, now_ms() - 1_000);
    // Only the directory of the broker that came first is the cluster's store.
    wait_warned(&cluster, "remote-store", "identity");
    let complete = cluster.ids().into_iter().filter(|node| local_bytes(&cluster, *node) > 50_000);
    assert!(complete.count() >= 2, "a broker without the store has deleted records");
    cluster.kill(cluster.leader(TOPIC, 0));
    cluster.leader(TOPIC, 0);
    assert_records(&cluster, 0..50);
}

#[test]
fn cached_blocks_leave_the_disk_like_the_journals_copies() {
    let (_store, config) = directory();
    let cluster = single(&config);
    create(&cluster, TOPIC, 1, 1, TIERED);
    produce(&cluster, 0..30, now_ms() - 1_000);
    wait_remote(&cluster, 30);
    assert_records(&cluster, 0..30);
    let wait_for_cache = |has_blocks: bool| {
        eventually(&cluster, "the cache to change", || {
            let count =
                std::fs::read_dir(cluster.log_dirs(1)[0].join("remote-cache")).map_or(0, Iterator::count);
            ((count > 0) == has_blocks).then_some(()).ok_or(format!("it has {count} blocks"))
        });
    };
    wait_for_cache(true);
    cluster.cli(&["configs", "alter", "--cluster", "--add-config", "log.journal.max.age.ms=1000"]).ok();
    wait_for_cache(false);
}

#[test]
fn objects_go_with_their_topic_or_on_request_and_not_before() {
    let (store, config) = directory();
    let mut cluster = single(&config);
    let wait_empty = |cluster: &Cluster| {
        eventually(cluster, "an empty store", || {
            segments(store.path()).first().map_or(Ok(()), |it| Err(format!("{it:?}")))
        });
    };
    create(&cluster, TOPIC, 1, 1, TIERED);
    produce(&cluster, 0..30, now_ms() - 1_000);
    wait_remote(&cluster, 30);
    cluster.cli(&["topics", "delete", TOPIC, "--yes"]).ok();
    cluster.restart(1);
    cluster.cli(&["topics", "undelete", TOPIC]).ok();
    for (config, said) in [
        ("remote.storage.enable=false", "remote.log.delete.on.disable=true"),
        ("cleanup.policy=compact", "not compacted"),
        ("deliver.to=orders", "exclude each other"),
        ("retention.ms=100", "keeps more than retention.ms"),
        ("remote.log.copy.disable=true", "local.retention.ms to -2"),
    ] {
        let refused = alter(&cluster, &[config]);
        assert!(refused.code != Some(0) && refused.err.contains(said), "{config}: {refused:?}");
    }
    alter(&cluster, &["remote.log.copy.disable=true", "local.retention.ms=-2"]).ok();
    produce(&cluster, 30..60, now_ms() - 1_000);
    assert_records(&cluster, 0..60);
    assert_eq!(segments(store.path()).len(), 3);

    alter(&cluster, &["remote.storage.enable=false", "remote.log.delete.on.disable=true"]).ok();
    wait_empty(&cluster);
    assert_records(&cluster, 30..60);
    alter(&cluster, &[ENABLE, "remote.log.copy.disable=false", "local.retention.ms=200"]).ok();
    wait_remote(&cluster, 60);
    assert_records(&cluster, 30..60);
    cluster.cli(&["topics", "delete", TOPIC, "--yes", "--now"]).ok();
    wait_empty(&cluster);
    cluster.assert_healthy();
}

#[test]
fn a_node_without_a_store_refuses_tiered_topics_and_bad_addresses() {
    let mut cluster = single("");
    let refused = cluster.cli(&["topics", "create", TOPIC, "--config", ENABLE]);
    assert!(refused.code != Some(0) && refused.err.contains("set remote.log.storage.url"), "{refused:?}");
    assert_eq!(cluster.terminate(1), Some(0));
    let refused = cluster.try_server(1, &["remote.log.storage.url=s3://key:Moldau@logs".to_owned()]);
    assert!(refused.err.contains("AWS_ACCESS_KEY_ID") && !refused.err.contains("Moldau"), "{refused:?}");
}

#[test]
#[ignore = "needs a bucket that can't be used as VLTAVA_STORE_URL, and its answer as VLTAVA_STORE_SAYS"]
fn a_bucket_that_refuses_holds_up_no_producer_and_gets_few_requests() {
    let (_store, config) = any_store();
    let (mut cluster, began_at) = (single(&config), std::time::Instant::now());
    create(&cluster, TOPIC, 200, 1, TIERED);
    produce(&cluster, 0..50, now_ms() - 1_000);
    wait_warned(&cluster, "remote-store", &std::env::var("VLTAVA_STORE_SAYS").expect("it is set"));
    assert_records(&cluster, 0..50);
    let (requests, seconds) =
        (metric(&cluster, "vltava_remote_requests_total"), began_at.elapsed().as_secs());
    assert!(requests <= 20 + 5 * seconds, "{requests} requests in {seconds} s");
    cluster.assert_healthy();
}
