//! Keys keep their partitions, order and cancellations when partitions are added and transactions are open.

use vltava_client::AcknowledgeType::Accept;
use vltava_kafka::messages::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use vltava_model::ErrorCode;
use vltava_tests::fixtures::scheduled_delivery::{
    LATER, ORDERS, TO_ORDERS, eventually, now_ms, produce, record, records, values, wait_waiting,
};
use vltava_tests::fixtures::share_consumers::Worker;
use vltava_tests::fixtures::share_groups::{self, JOBS, WORKERS, configure, single, wait_position};
use vltava_tests::fixtures::support::create;
use vltava_tests::fixtures::transactional_producer::{Producer, Protocol, ask};
use vltava_tests::fixtures::warnings::{wait_cleared, wait_warned};
use vltava_tests::fixtures::workers::Pool;

const REPLACE: [(&str, &str); 1] = [("deliver-replace", "")];

#[test]
fn a_scheduled_topic_matches_its_target_and_grows_only_while_nothing_waits() {
    let cluster = single("");
    create(&cluster, ORDERS, 2, 1, &[]);
    let created = cluster.cli(&["topics", "create", LATER, "--config", TO_ORDERS]);
    assert!(created.out.contains("2 partitions") && !created.err.contains("warning"), "{created:?}");
    produce(&cluster, LATER, &[record(Some("a"), Some("waits"), &[("deliver-after", "1h")])]);
    let grow = |topic| cluster.cli(&["topics", "alter", topic, "--partitions", "6"]);
    let refused = grow(LATER);
    assert!(refused.code != Some(0) && refused.err.contains("scheduled records are waiting"), "{refused:?}");
    let topics = vec![CreatePartitionsTopic { name: LATER.to_owned(), count: 6, assignments: None }];
    let request = CreatePartitionsRequest { topics, timeout_ms: 10_000, validate_only: false };
    let response = ask(&cluster, || Ok(1), 3, &request, |response| response.results[0].error_code);
    assert_eq!(response.results[0].error_code, ErrorCode::PolicyViolation.number());

    let grown = grow(ORDERS);
    assert!(grown.code == Some(0) && grown.err.contains("partitioner=murmur2_random"), "{grown:?}");
    produce(&cluster, LATER, &[record(Some("a"), None, &REPLACE)]);
    wait_waiting(&cluster, LATER, 0);
    let grown = grow(LATER);
    assert!(grown.code == Some(0) && !grown.err.contains("warning"), "{grown:?}");

    const OVERRIDE: &str = "unsafe.partition.growth.enable=true";
    assert!(refused.err.contains(OVERRIDE), "{refused:?}");
    produce(&cluster, LATER, &[record(None, Some("has no key"), &[("deliver-after", "1h")])]);
    cluster.cli(&["topics", "alter", LATER, "--partitions", "7", "--config", OVERRIDE]).ok();
}

#[test]
fn a_topic_grows_only_when_its_key_ordered_groups_have_caught_up() {
    let cluster = single("");
    create(&cluster, ORDERS, 1, 1, &[]);
    configure(&cluster, WORKERS, &["share.key.order=true"]);
    configure(&cluster, "never started", &["share.key.order=true"]);
    let mut worker = Worker::join(&cluster, WORKERS, JOBS);
    share_groups::produce(&cluster, "first\n");
    worker.work(1, |_| Accept);
    share_groups::produce(&cluster, "second\n");
    let grow = |topic| cluster.cli(&["topics", "alter", topic, "--partitions", "3"]);
    let refused = grow(JOBS);
    assert!(refused.code != Some(0) && refused.err.contains("'workers' has share.key.order"), "{refused:?}");
    grow(ORDERS).ok();
    worker.work(1, |_| Accept);
    worker.close();
    wait_position(&cluster, WORKERS, (2, 0));
    grow(JOBS).ok();
}

#[test]
fn a_cancellation_behind_an_open_transaction_applies_and_the_hold_is_reported() {
    let mut cluster = single("");
    // Until the target exists, nothing is delivered, however slowly this test runs.
    create(&cluster, LATER, 1, 1, &[TO_ORDERS]);
    let due = now_ms().to_string();
    produce(
        &cluster,
        LATER,
        &["cancelled", "kept"].map(|key| record(Some(key), Some(key), &[("deliver-at", &due)])),
    );
    let mut producer = Producer::begin(&cluster, Protocol::V2, "slow", LATER);
    producer.write(&cluster, 1, "aborted");
    produce(&cluster, LATER, &[record(Some("cancelled"), None, &REPLACE), record(None, Some("behind"), &[])]);
    cluster.restart(1);
    let first_count = eventually(&cluster, "the schedule to be loaded", || {
        let schedule = cluster.describe(LATER)?["schedule"].take();
        if schedule["is_complete"] == true { Ok(schedule) } else { Err(schedule.to_string()) }
    });
    assert_eq!(first_count["waiting"], 4, "{first_count}");
    create(&cluster, ORDERS, 1, 1, &[]);
    assert_eq!(values(&records(&cluster, ORDERS, 1)), ["kept"]);
    eventually(&cluster, "the transaction to be named", || {
        let schedule = wait_waiting(&cluster, LATER, 2).to_string();
        if schedule.contains("open transaction at offset 2") { Ok(()) } else { Err(schedule) }
    });
    wait_warned(&cluster, "delivery-held", LATER);

    producer.end(&cluster, false);
    wait_waiting(&cluster, LATER, 0);
    wait_cleared(&cluster, "delivery-held");
    assert_eq!(values(&records(&cluster, ORDERS, 2)), ["kept", "behind"]);
    cluster.assert_healthy();
}

#[test]
fn commands_warn_when_they_bypass_a_schedule() {
    let cluster = single("");
    let send = || cluster.cli_with(&["produce", JOBS, "--header", "deliver-after=1h"], b"job\n").err;
    assert!(send().contains("deliver-after has no effect"));
    cluster.cli(&["topics", "alter", JOBS, "--config", TO_ORDERS]).ok();
    assert!(!send().contains("warning"));
    wait_waiting(&cluster, JOBS, 1);

    let pool = Pool::start(&cluster, &[], "true");
    pool.wait_for_output(&cluster, "run before they are due");

    for command in [["topics", "alter", JOBS, "--dry-run"], ["configs", "alter", "--topic", JOBS]] {
        let unset = cluster.cli(&[&command[..], &["--delete-config", "deliver.to"]].concat());
        assert!(unset.code == Some(0) && unset.err.contains("records are waiting in jobs"), "{unset:?}");
    }
}
