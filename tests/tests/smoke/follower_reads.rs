//! The main path of the `follower_reads` scenarios.

use tokio::runtime::Runtime;
use vltava_client::{Client, Record, TransactionalOptions, TransactionalProducer};
use vltava_tests::fixtures::follower_reads::{
    FAR, LEADER, NEAR, RACK, TOPIC, consume, create, sent_bytes, start,
};
use vltava_tests::fixtures::scheduled_delivery::now_ms;
use vltava_tests::fixtures::support::PATIENT;
use vltava_tests::fixtures::tiered_storage;

#[test]
fn followers_serve_groups_transactions_and_compacted_and_tiered_topics() {
    let (_store, tiering) = tiered_storage::directory();
    let mut cluster = start(&format!("{PATIENT}\n{tiering}\nlog.cleaner.backoff.ms = 200"), |_| ());

    create(&cluster, TOPIC, &[]);
    Runtime::new().unwrap().block_on(async {
        let client = Client::connect(&cluster.servers()).unwrap();
        let mut producer =
            TransactionalProducer::new(client, TransactionalOptions::new("writer")).await.unwrap();
        for value in ["first", "aborted", "last"] {
            let mut transaction = producer.begin().await.unwrap();
            transaction.send(Record::new(TOPIC).value(value)).await.unwrap();
            // An abort would discard a record that is not sent yet.
            cluster.eventually("the record at the follower", || {
                let values = consume(&cluster, TOPIC, &["--to-end"]);
                if values.contains(value) { Ok(()) } else { Err(values) }
            });
            match value {
                "aborted" => transaction.abort().await.unwrap(),
                _ => transaction.commit().await.unwrap(),
            }
        }
    });
    assert_eq!(consume(&cluster, TOPIC, &["--to-end"]), "first\naborted\nlast\n");
    let in_group = ["--group", "billing", "--isolation", "read_committed", "--max-messages", "2"];
    assert_eq!(consume(&cluster, TOPIC, &in_group), "first\nlast\n");
    let mistyped = cluster.cli(&["consume", TOPIC, "--from-beginning", "--to-end", "--rack", "z"]);
    assert!(
        mistyped.err.contains("no broker is in rack 'z'") && mistyped.err.contains("a, b, c"),
        "{mistyped:?}"
    );
    assert_eq!(mistyped.ok().lines().count(), 3);
    let file = cluster.scratch().join("client.properties");
    std::fs::write(&file, "client.rack = c \n").unwrap();
    let read = ["consume", TOPIC, "--from-beginning", "--to-end"];
    cluster.eventually("records from the file's rack", || {
        cluster.cli_as(Some(&file), &read, b"").ok();
        if sent_bytes(&cluster, FAR, "fetch", "c") > 0 { Ok(()) } else { Err("it has sent none".into()) }
    });
    let overridden = cluster.cli_as(Some(&file), &[&read[..], &["--rack", "z"]].concat(), b"");
    assert!(overridden.err.contains("no broker is in rack 'z'"), "{overridden:?}");

    create(
        &cluster,
        "table",
        &["cleanup.policy=compact", "segment.bytes=16384", "min.cleanable.dirty.ratio=0.01"],
    );
    let updates: String = (0..1000).map(|version| format!("key:{version:0100}\n")).collect();
    let args = ["produce", "table", "--key-separator", ":", "--batch-size", "4000"];
    cluster.cli_with(&args, format!("other:kept\n{updates}").as_bytes()).ok();
    cluster.eventually("a compacted follower", || {
        let values = consume(&cluster, "table", &["--to-end"]);
        assert!(values.starts_with("kept\n") && values.ends_with("999\n"), "{values}");
        if values.lines().count() < 500 { Ok(()) } else { Err("it has most versions".into()) }
    });
    assert_eq!(sent_bytes(&cluster, LEADER, "fetch", RACK), 0);

    // One stream starts in the remote store, which only the leader reads, and continues at the follower.
    let tiered = tiered_storage::TOPIC;
    create(&cluster, tiered, &[tiered_storage::ENABLE, "segment.bytes=16384", "local.retention.bytes=40000"]);
    tiered_storage::produce(&cluster, 0..200, now_ms());
    tiered_storage::wait_remote(&cluster, 100);
    // Replicas apply local retention independently, and the leader serves all records while its log starts earlier.
    cluster.eventually("the local records from the follower", || {
        let sent_by = |node| sent_bytes(&cluster, node, "fetch", RACK);
        let leader_before = sent_by(LEADER);
        let follower_before = sent_by(NEAR);
        let values = consume(&cluster, tiered, &["--to-end"]);
        assert!(values.lines().map(|line| line.parse::<u64>().unwrap()).eq(0..200));
        assert!(sent_by(LEADER) >= leader_before + 100_000);
        if sent_by(NEAR) > follower_before { Ok(()) } else { Err("it has sent none".into()) }
    });
    cluster.assert_healthy();
}
