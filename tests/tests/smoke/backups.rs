//! The main path of the `backups` scenarios.

use tokio::runtime::Runtime;
use vltava_client::AcknowledgeType::{Accept, Reject, Release};
use vltava_client::{Admin, Client, Record, TransactionalOptions, TransactionalProducer};
use vltava_tests::fixtures::backups::{any_store, assert_fails, backup, numbered, produce, records, shape};
use vltava_tests::fixtures::dead_letters::{TOPIC_NAME, create_dead_letter_topic, wait_count};
use vltava_tests::fixtures::scheduled_delivery::{
    LATER, ORDERS, TO_ORDERS, eventually, single, wait_waiting,
};
use vltava_tests::fixtures::share_consumers::Worker;
use vltava_tests::fixtures::share_groups::{self, JOBS, WORKERS, configure, wait_position};
use vltava_tests::fixtures::support::create;

#[test]
fn transactions_compaction_and_deleted_records_keep_their_offsets() {
    let (_dir, url) = any_store();
    let mut old = single(
        "log.cleaner.backoff.ms = 100\nlog.cleanup.policy = \"compact\"\nlog.retention.ms = -1\ntransaction.state.log.num.partitions = 1",
    );
    create(
        &old,
        "table",
        1,
        1,
        &["segment.bytes=16384", "min.cleanable.dirty.ratio=0", "delete.protection=true"],
    );
    create(
        &old,
        ORDERS,
        2,
        1,
        &["cleanup.policy=delete", "message.timestamp.type=LogAppendTime", "compression.type=zstd"],
    );
    for round in 0..4 {
        produce(&old, "table", numbered(40 * round..40 * round + 40));
    }
    eventually(&old, "compaction", || match records(&old, "table").len() {
        ..=47 => Ok(()),
        count => Err(format!("{count} records are left")),
    });
    produce(&old, ORDERS, numbered(0..40));
    old.cli(&["topics", "delete-records", ORDERS, "--partition", "0", "--before-offset", "3"]).ok();
    let runtime = Runtime::new().expect("threads can be started");
    let _entered = runtime.enter();
    let client = Client::connect(&old.servers()).expect("the addresses are sound");
    let mut producer = runtime
        .block_on(TransactionalProducer::new(client, TransactionalOptions::new("writer")))
        .expect("the node runs");
    let mut written = |value: &'static str, count| {
        let mut transaction = runtime.block_on(producer.begin()).expect("the last one has ended");
        runtime
            .block_on(transaction.send(Record::new(ORDERS).partition(1).value(value)))
            .expect("there is room");
        old.wait_partition(ORDERS, 1, "the record", |it| (it["high_watermark"] == count).then_some(()));
        let ended = if value == "aborted" {
            runtime.block_on(transaction.abort())
        } else {
            runtime.block_on(transaction.commit())
        };
        ended.expect("it ends");
        old.wait_partition(ORDERS, 1, "the marker", |it| (it["high_watermark"] == count + 1).then_some(()));
    };
    let end = shape(&old, ORDERS)[0][1][1].as_u64().expect("it has an end");
    written("committed", end + 1);
    written("aborted", end + 3);
    let expected = ["table", ORDERS].map(|topic| (records(&old, topic), shape(&old, topic)[0].take()));
    let mut open = runtime.block_on(producer.begin()).expect("the last one has ended");
    runtime.block_on(open.send(Record::new(ORDERS).partition(1).value("open"))).expect("there is room");
    old.wait_partition(ORDERS, 1, "the record", |it| (it["high_watermark"] == end + 5).then_some(()));
    let refused = backup(&old, "create", &url, &["--timeout", "2s"]);
    let blocker = format!("orders-1 at offset {} (transactional id 'writer')", end + 4);
    assert!(refused.code == Some(1) && refused.err.contains(&blocker), "{refused:?}");
    let partial = backup(&old, "create", &url, &["--timeout", "2s", "--allow-partial"]).ok();
    assert!(partial.contains("Created backup 1") && partial.contains(&blocker), "{partial}");
    old.assert_healthy();

    let mut new = single("");
    assert_fails(backup(&new, "restore", &url, &[]), 1, "backup 1 is partial");
    let restored = backup(&new, "restore", &url, &["--allow-partial"]).ok();
    assert!(
        restored
            .contains("table keeps the defaults of its old cluster: cleanup.policy=compact retention.ms=-1."),
        "{restored}"
    );
    new.restart(1);
    new.wait_ready();
    assert_eq!(["table", ORDERS].map(|topic| (records(&new, topic), shape(&new, topic)[0].take())), expected);
    let uncommitted =
        new.cli(&["consume", ORDERS, "--partition", "1", "--offset", &end.to_string(), "--to-end"]);
    assert_eq!(uncommitted.ok(), "committed\n");
    assert_ne!(new.cli(&["topics", "delete", "table", "--yes"]).code, Some(0), "it is protected");
    new.cli_with(&["produce", ORDERS, "--partition", "1"], b"new\n").ok();
    assert!(records(&new, ORDERS).last().is_some_and(|last| last["offset"] == end + 4));
    new.assert_healthy();
}

#[test]
fn queues_dead_letters_and_schedules_go_on_where_they_were() {
    let (_dir, url) = any_store();
    let old = share_groups::single("");
    create_dead_letter_topic(&old);
    share_groups::produce(&old, "bad\nworse\nflaky\ngood\n");
    configure(&old, WORKERS, &[TOPIC_NAME]);
    configure(&old, "auditors", &[]);
    let mut worker = Worker::join(&old, WORKERS, JOBS);
    worker.work(4, |value| match value {
        "bad" | "worse" => Reject,
        "flaky" => Release,
        _ => Accept,
    });
    worker.close();
    wait_count(&old, 2);
    old.cli(&["dead-letters", "redrive", WORKERS, "--id", "0:0"]).ok();
    wait_position(&old, WORKERS, (2, 2));
    create(&old, ORDERS, 1, 1, &[]);
    create(&old, LATER, 1, 1, &[TO_ORDERS]);
    for (value, after) in [("waits", "1h"), ("delivered", "1ms")] {
        old.cli_with(&["produce", LATER, "--header", &format!("deliver-after={after}")], value.as_bytes())
            .ok();
    }
    wait_waiting(&old, LATER, 1);
    // The end of a step is saved a moment later. Before, its record would be delivered again.
    let runtime = Runtime::new().expect("threads can be started");
    let admin = runtime
        .block_on(async { Admin::new(Client::connect(&old.servers()).expect("the addresses are sound")) });
    eventually(&old, "the saved schedule", || {
        let request =
            vltava_proto::v1::ExportCatalogRequest { topics: vec![LATER.to_owned()], with_passwords: false };
        let catalog = runtime
            .block_on(admin.export_catalog(request))
            .map_err(|error| error.to_string())?
            .catalog
            .unwrap_or_default();
        let saved = catalog.topics[0].partitions[0].schedule.clone().unwrap_or_default();
        if saved.finished == 1 && saved.step.is_none() { Ok(()) } else { Err(format!("{saved:?}")) }
    });
    backup(&old, "create", &url, &[]).ok();
    let delivered = records(&old, ORDERS);
    drop(old);

    let mut new = single(&share_groups::CONFIG.replace("offsets.topic.num.partitions = 2\n", ""));
    backup(&new, "restore", &url, &[]).ok();
    wait_position(&new, WORKERS, (2, 2));
    wait_count(&new, 1);
    new.cli(&["dead-letters", "redrive", WORKERS]).ok();
    let mut worker = Worker::join(&new, WORKERS, JOBS);
    let mut worked = worker.work(3, |_| Accept);
    worked.sort();
    assert!(
        worked.iter().map(|(value, count)| (value.as_str(), *count > 1)).eq([
            ("bad", false),
            ("flaky", true),
            ("worse", false)
        ]),
        "{worked:?}"
    );
    share_groups::produce(&new, "new\n");
    let audited = new.cli(&["consume", JOBS, "--share-group", "auditors", "--max-messages", "5"]).ok();
    assert_eq!(audited, "bad\nworse\nflaky\ngood\nnew\n", "other groups skip what was redriven");
    wait_waiting(&new, LATER, 1);
    assert_eq!((delivered.len(), records(&new, ORDERS)), (1, delivered));

    let copy = backup(&new, "restore", &url, &["--topic", LATER, "--as", "copy"]).ok();
    assert!(copy.contains("copy has no deliver.to"), "{copy}");
    new.assert_healthy();
}
