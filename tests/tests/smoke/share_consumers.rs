//! The main path of the `share_consumers` scenarios.

use serde_json::json;
use vltava_client::AcknowledgeType;
use vltava_tests::fixtures::share_consumers::{Worker, value};
use vltava_tests::fixtures::share_groups::{JOBS, WORKERS, configure, produce, single, wait_position};
use vltava_tests::fixtures::support::RECOVERY;
use vltava_tests::wait;

#[test]
fn an_attempt_counts_unless_the_member_closes() {
    let mut cluster = single("");
    produce(&cluster, "a\nb\nc\nd\ne\nf\ng\nh\ni\nj\n");
    configure(&cluster, WORKERS, &["share.delivery.count.limit=2"]);
    let first = |worker: &mut Worker| {
        worker.poll().iter().map(|it| (value(it), it.delivery_count)).collect::<Vec<_>>()
    };
    for _ in 0..3 {
        let mut worker = Worker::join(&cluster, WORKERS, JOBS);
        assert_eq!(first(&mut worker), [("a".to_owned(), 1)]);
        worker.close();
    }
    let mut crashing = Worker::join(&cluster, WORKERS, JOBS);
    assert_eq!(first(&mut crashing), [("a".to_owned(), 1)]);
    let described = cluster.cli(&["groups", "describe", WORKERS, "--output", "json"]).json();
    let queue = &described["groups"][0]["partitions"][0]["queue"];
    assert_eq!((&queue["in_progress"], &queue["waiting"]), (&json!(1), &json!(9)), "{described}");
    drop(crashing);
    wait::until("the end of its session", RECOVERY, || {
        let described = cluster.cli(&["groups", "describe", WORKERS]).ok();
        if described.contains("IN PROGRESS") { Err(described) } else { Ok(()) }
    })
    .unwrap();
    let mut worker = Worker::join(&cluster, WORKERS, JOBS);
    let held = worker.poll().remove(0);
    assert_eq!((value(&held), held.delivery_count), ("a".to_owned(), 2));
    for acknowledge_type in [AcknowledgeType::Renew, AcknowledgeType::Accept] {
        worker.consumer.acknowledge(&held, acknowledge_type);
        assert_eq!(worker.commit(), Ok(()));
    }
    worker.close();

    // The command gets more records than it prints, and must not use up their attempts.
    let consume =
        |count: &str| cluster.cli(&["consume", JOBS, "--share-group", WORKERS, "--max-messages", count]).ok();
    assert_eq!(["2", "2", "2", "3"].map(consume).concat(), "b\nc\nd\ne\nf\ng\nh\ni\nj\n");
    wait_position(&cluster, WORKERS, (10, 0));

    let new =
        cluster.cli(&["consume", JOBS, "--share-group", "new", "--from-beginning", "--max-messages", "1"]);
    assert!(new.err.contains("share.auto.offset.reset is earliest") && new.out == "a\n", "{new:?}");
    cluster.cli(&["groups", "reset-offsets", "plain", "--topic", JOBS, "--to-earliest"]).ok();
    let other_type = cluster.cli(&["consume", JOBS, "--share-group", "plain"]);
    assert!(other_type.code != Some(0) && other_type.err.contains("is a consumer group"), "{other_type:?}");
    cluster.assert_healthy();
}
