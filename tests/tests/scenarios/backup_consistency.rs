//! A backup holds the results of all progress that it saves, from one history of each log.

use std::io::{BufRead, BufReader};

use serde_json::json;
use tokio::runtime::Runtime;
use vltava_client::AcknowledgeType::Reject;
use vltava_client::{Client, Record, TransactionalOptions, TransactionalProducer};
use vltava_tests::cli::{self, CommandOutput};
use vltava_tests::fixtures::backups::{arguments, backup, directory, numbered, positions, produce, records};
use vltava_tests::fixtures::dead_letters::{TOPIC_NAME, create_dead_letter_topic, wait_count};
use vltava_tests::fixtures::scheduled_delivery::{
    LATER, ORDERS, TO_ORDERS, eventually, single, wait_waiting,
};
use vltava_tests::fixtures::share_consumers::Worker;
use vltava_tests::fixtures::share_groups::{self, JOBS, WORKERS, configure, wait_position};
use vltava_tests::fixtures::support::create;

use crate::backups::{copy_folder, files};

#[test]
fn results_dead_letters_and_deliveries_after_an_open_transaction_are_saved() {
    let (_dir, url) = directory();
    let old = share_groups::single("");
    create_dead_letter_topic(&old);
    let (_, dead_letters) = TOPIC_NAME.split_once('=').unwrap();
    create(&old, ORDERS, 1, 1, &[]);
    create(&old, LATER, 1, 1, &[TO_ORDERS]);
    let runtime = Runtime::new().unwrap();
    let _entered = runtime.enter();
    let client = Client::connect(&old.servers()).unwrap();
    let mut producer =
        runtime.block_on(TransactionalProducer::new(client, TransactionalOptions::new("slow"))).unwrap();
    let mut open = runtime.block_on(producer.begin()).unwrap();
    for topic in [ORDERS, dead_letters] {
        runtime.block_on(open.send(Record::new(topic).partition(0).value("open"))).unwrap();
        old.wait_partition(topic, 0, "the record", |it| (it["high_watermark"] == 1).then_some(()));
    }
    share_groups::produce(&old, "job\n");
    old.cli_with(&["produce", ORDERS], b"result").ok();
    old.cli(&["groups", "reset-offsets", "app", "--topic", JOBS, "--to-latest"]).ok();
    old.cli_with(&["produce", LATER], b"reminder").ok();
    old.wait_partition(ORDERS, 0, "the delivery", |it| (it["high_watermark"] == 3).then_some(()));
    wait_waiting(&old, LATER, 0);
    configure(&old, WORKERS, &[TOPIC_NAME]);
    let mut worker = Worker::join(&old, WORKERS, JOBS);
    worker.work(1, |_| Reject);
    worker.close();
    wait_position(&old, WORKERS, (1, 0));

    let mut running = cli::command(&old.servers(), &arguments("create", &url, &[])).spawn().unwrap();
    let mut progress = BufReader::new(running.stderr.as_mut().unwrap()).lines();
    let has_waited = progress.any(|line| line.unwrap().contains("transactions are open in"));
    runtime.block_on(open.abort()).unwrap();
    CommandOutput::from(running.wait_with_output().unwrap()).ok();

    let new = single("");
    backup(&new, "restore", &url, &[]).ok();
    assert_eq!(positions(&new, "app"), [(JOBS.to_owned(), 0, 1)]);
    let results = new.cli(&["consume", ORDERS, "--from-beginning", "--to-end"]).ok();
    assert!(has_waited && results.starts_with("result\nreminder\n"), "{results}");
    wait_count(&new, 1);
}

#[test]
fn input_that_is_consumed_and_deleted_during_a_backup_has_its_results_in_it() {
    let (dir, url) = directory();
    let old = single("");
    // The input is larger than one read, and the rate limit delays the second read.
    for topic in ["input", "results"] {
        create(&old, topic, 1, 1, &[]);
    }
    produce(&old, "input", numbered(0..14_000));
    produce(&old, "results", numbered(0..1));
    old.cli(&["groups", "reset-offsets", "app", "--topic", "input", "--to-offset", "1"]).ok();
    let running =
        cli::command(&old.servers(), &arguments("create", &url, &["--rate", "512KiB"])).spawn().unwrap();
    eventually(&old, "the copy of the results", || {
        files(dir.path(), "segment").pop().ok_or_else(String::new)
    });
    produce(&old, "results", numbered(1..2));
    old.cli(&["groups", "reset-offsets", "app", "--topic", "input", "--to-latest"]).ok();
    old.cli(&["topics", "delete-records", "input", "--partition", "0", "--before-offset", "14000"]).ok();
    CommandOutput::from(running.wait_with_output().unwrap()).ok();

    let new = single("");
    backup(&new, "restore", &url, &[]).ok();
    assert!(records(&new, "results").len() == 2 || records(&new, "input").len() == 14_000);
}

#[test]
fn a_backup_after_a_rollback_has_only_the_new_history() {
    let (_dir, url) = directory();
    let mut cluster = single("");
    create(&cluster, ORDERS, 1, 1, &[]);
    produce(&cluster, ORDERS, numbered(0..10));
    let copy = cluster.scratch().join("copy");
    cluster.terminate(1);
    copy_folder(&cluster.data(1), &copy);
    cluster.spawn(1);
    cluster.wait_ready();
    produce(&cluster, ORDERS, numbered(10..20));
    backup(&cluster, "create", &url, &[]).ok();
    cluster.terminate(1);
    std::fs::remove_dir_all(cluster.data(1)).unwrap();
    std::fs::rename(&copy, cluster.data(1)).unwrap();
    cluster.spawn(1);
    cluster.wait_ready();
    produce(&cluster, ORDERS, numbered(20..30));
    let created = backup(&cluster, "create", &url, &[]).ok();
    backup(&cluster, "restore", &url, &["--topic", ORDERS, "--as", "copy"]).ok();
    assert!(records(&cluster, "copy") == records(&cluster, ORDERS));
    assert!(created.contains("its history has changed"), "{created}");
}

#[test]
fn defaults_that_differ_are_pinned_or_named() {
    let (_dir, url) = directory();
    let old = single(
        "log.retention.until.consumed = \"billing\"\nmessage.max.bytes = 5000000\nlog.segment.bytes = 65536\n\
         log.message.timestamp.type = \"LogAppendTime\"",
    );
    create(&old, ORDERS, 1, 1, &[]);
    old.cli(&["configs", "alter", "--cluster", "--add-config", "log.retention.ms=5000000"]).ok();
    backup(&old, "create", &url, &[]).ok();
    let new = single("log.cleaner.min.compaction.lag.ms = 7");
    for flags in [&["--dry-run"][..], &[]] {
        let said = backup(&new, "restore", &url, flags).ok();
        assert!(
            said.contains("retention.until.consumed=billing")
                && said.contains("segment.bytes=1073741824 (was 65536)"),
            "{said}"
        );
    }
    let mut configs = new.describe(ORDERS).unwrap()["configs"].take();
    configs.as_object_mut().unwrap().remove("restore.source");
    let pinned = json!({
        "max.message.bytes": "5000000",
        "message.timestamp.type": "LogAppendTime",
        "min.compaction.lag.ms": "0",
        "retention.until.consumed": "billing",
    });
    assert_eq!(configs, pinned, "the restored cluster config needs no pin");
}
