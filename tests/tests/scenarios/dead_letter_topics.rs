//! Dead-letter topics keep open dead letters or warn before they expire, and never feed themselves.

use vltava_client::AcknowledgeType::Reject;
use vltava_tests::Cluster;
use vltava_tests::fixtures::dead_letters::{
    COPY, FAILED, TOPIC_NAME, create_dead_letter_topic, produce, read, reject, run, wait_count,
};
use vltava_tests::fixtures::scheduled_delivery::{eventually, wait_waiting};
use vltava_tests::fixtures::share_consumers::Worker;
use vltava_tests::fixtures::share_groups::{JOBS, WORKERS, configure, single, wait_position};
use vltava_tests::fixtures::support::{create, three};
use vltava_tests::fixtures::warnings::{wait_cleared, wait_warned};

#[track_caller]
fn wait_metric(cluster: &Cluster, name: &str, is_wanted: fn(f64) -> bool) {
    let series = format!(r#"vltava_dead_letters_{name}{{group="workers",topic="failed",partition="0"}} "#);
    eventually(cluster, &series, || {
        let page = cluster.page(1, "/metrics").expect("it is served");
        let value = page.lines().find_map(|line| line.strip_prefix(&series)?.parse::<f64>().ok());
        if value.is_some_and(is_wanted) { Ok(()) } else { Err(format!("{value:?}")) }
    });
}

#[test]
fn a_created_topic_inherits_no_default_that_loses_dead_letters() {
    let cluster = three(
        "offsets.topic.num.partitions = 1\nerrors.deadletterqueue.auto.create.topics.enable = true\n\
         default.replication.factor = 1\nlog.cleanup.policy = \"compact\"\nlog.retention.bytes = 1000000",
    );
    create(&cluster, JOBS, 1, 3, &[]);
    produce(&cluster, "a:1\n");
    configure(&cluster, WORKERS, &["errors.deadletterqueue.topic.name=dlq.workers", COPY]);
    reject(&cluster, WORKERS, 1);
    wait_count(&cluster, 1);
    let topic = eventually(&cluster, "the topic", || cluster.describe("dlq.workers"));
    assert_eq!(topic["replication_factor"], 3, "{topic}");
    for (name, value) in [("retention.ms", "-1"), ("retention.bytes", "-1"), ("cleanup.policy", "delete")] {
        assert_eq!(topic["configs"][name], value, "{topic}");
    }
}

#[test]
fn compaction_of_a_dead_letter_topic_is_refused_however_it_is_configured() {
    const ENABLE: &str = "errors.deadletterqueue.group.enable=true";
    const COMPACT: &str = "cleanup.policy=compact,delete";
    let cluster = single("");
    create_dead_letter_topic(&cluster);
    create(&cluster, "table", 1, 1, &[COMPACT]);
    for command in [
        &["topics", "create", "both", "--config", ENABLE, "--config", COMPACT][..],
        &["topics", "alter", FAILED, "--config", COMPACT],
        &["topics", "alter", "table", "--config", ENABLE],
        &["configs", "alter", "--cluster", "--add-config", "log.cleanup.policy=compact"],
    ] {
        let refused = cluster.cli(command);
        assert!(refused.err.contains("a dead-letter topic can't be compacted"), "{command:?}: {refused:?}");
    }
    // A backup of an earlier release can have the combination.
    create(&cluster, "restored", 1, 1, &[ENABLE, COMPACT, "restore.in.progress=true"]);
    cluster.cli(&["topics", "alter", "restored", "--delete-config", "restore.in.progress"]).ok();
    cluster.cli(&["topics", "alter", "restored", "--config", "retention.ms=-1"]).ok();
}

#[test]
fn open_dead_letters_are_counted_and_outlast_handled_ones() {
    let cluster = single("log.retention.check.interval.ms = 100");
    create(
        &cluster,
        FAILED,
        1,
        1,
        &["errors.deadletterqueue.group.enable=true", "retention.ms=1h", "segment.ms=1"],
    );
    for (key, count) in [("a", 1), ("b", 2)] {
        produce(&cluster, &format!("{key}:job\n"));
        for group in ["others", WORKERS] {
            configure(&cluster, group, &[TOPIC_NAME, COPY]);
            reject(&cluster, group, 1);
            wait_position(&cluster, group, (count, 0));
        }
    }
    wait_metric(&cluster, "open", |count| count == 2.0);
    wait_metric(&cluster, "oldest_seconds", |age| age > 0.0);
    wait_metric(&cluster, "expiring", |flag| flag == 1.0);
    wait_warned(
        &cluster,
        "dead-letters-expiring",
        "4 in others, workers; topic failed has retention.ms=3600000",
    );

    cluster
        .cli(&[
            "topics",
            "alter",
            FAILED,
            "--config",
            "retention.until.consumed=workers,others",
            "--config",
            "retention.ms=1",
        ])
        .ok();
    wait_cleared(&cluster, "dead-letters-expiring");
    cluster.cli(&["dead-letters", "discard", "others"]).ok();
    assert_eq!(run(&cluster, "discard", &["--key", "a", "--since", "1h30m"])["done"], 1);
    wait_metric(&cluster, "open", |count| count == 1.0);
    eventually(&cluster, "retention", || {
        let left = cluster.cli(&["consume", FAILED, "--from-beginning", "--to-end", "--format", "%o "]).out;
        if left == "3 " { Ok(()) } else { Err(left) }
    });
}

#[test]
fn a_group_does_not_dead_letter_its_own_dead_letters() {
    let cluster = single("");
    create_dead_letter_topic(&cluster);
    produce(&cluster, "a:1\n");
    configure(&cluster, WORKERS, &[TOPIC_NAME, COPY]);
    reject(&cluster, WORKERS, 1);
    wait_count(&cluster, 1);
    let mut member = Worker::join(&cluster, WORKERS, FAILED);
    member.work(1, |_| Reject);
    member.close();
    wait_position(&cluster, WORKERS, (1, 0));
    assert_eq!(read(&cluster, FAILED).len(), 1);
    let refused = cluster.cli(&["work", FAILED, "--group", WORKERS, "--", "false"]);
    assert!(refused.code != Some(0) && refused.err.contains("in a loop"), "{refused:?}");

    // An application that forwards the headers to an ordinary topic still gets a dead letter.
    cluster.cli_with(&["produce", JOBS, "--header", "__dlq.errors.group=workers"], b"forwarded\n").ok();
    reject(&cluster, WORKERS, 1);
    wait_count(&cluster, 2);
}

#[test]
fn a_loop_through_two_groups_ends_even_without_copies() {
    let cluster = single("");
    create_dead_letter_topic(&cluster);
    cluster.cli(&["topics", "alter", JOBS, "--config", "errors.deadletterqueue.group.enable=true"]).ok();
    configure(&cluster, WORKERS, &[TOPIC_NAME]);
    configure(&cluster, "others", &["errors.deadletterqueue.topic.name=jobs"]);
    produce(&cluster, "a:1\n");
    for (group, topic) in [(WORKERS, JOBS), ("others", FAILED), (WORKERS, JOBS)] {
        let mut member = Worker::join(&cluster, group, topic);
        member.work(1, |_| Reject);
        member.close();
    }
    wait_position(&cluster, WORKERS, (2, 0));
    assert_eq!(read(&cluster, FAILED).len(), 1);
}

#[test]
fn the_remedy_for_a_deleted_topic_is_to_undelete_it() {
    let cluster = single("");
    create_dead_letter_topic(&cluster);
    cluster.cli(&["topics", "delete", FAILED, "--yes"]).ok();
    produce(&cluster, "a:1\n");
    configure(&cluster, WORKERS, &[TOPIC_NAME]);
    reject(&cluster, WORKERS, 1);
    wait_warned(&cluster, "dead-letters", "1 wait in workers");
    let health = cluster.cli(&["cluster", "health"]).out;
    assert!(health.contains("vltava topics undelete failed"), "{health}");
    cluster.cli(&["topics", "undelete", FAILED]).ok();
    wait_count(&cluster, 1);
}

#[test]
fn a_forwarding_topic_stops_after_the_last_round_whatever_headers_a_job_has() {
    let cluster = three("offsets.topic.num.partitions = 1");
    // With different leaders, the dead letters cross the network.
    for (topic, broker) in [(JOBS, "1"), (FAILED, "2")] {
        cluster.cli(&["topics", "create", topic, "--replica-assignment", broker]).ok();
    }
    for config in ["errors.deadletterqueue.group.enable=true", &format!("deliver.to={JOBS}")] {
        cluster.cli(&["topics", "alter", FAILED, "--config", config]).ok();
    }
    configure(&cluster, WORKERS, &[TOPIC_NAME, COPY]);
    wait_warned(&cluster, "dead-letter-rounds", "deliver.to: workers");
    configure(&cluster, WORKERS, &["errors.deadletterqueue.max.rounds=2"]);
    wait_cleared(&cluster, "dead-letter-rounds");
    for header in ["deliver-at=tomorrow", "deliver-replace=true"] {
        cluster.cli_with(&["produce", JOBS, "--header", header], b"job").ok();
    }
    reject(&cluster, WORKERS, 6);
    wait_position(&cluster, WORKERS, (6, 0));
    wait_waiting(&cluster, FAILED, 0);
    assert_eq!(run(&cluster, "list", &["--reason", "no rounds left"])["count"], 2);
    assert_eq!(run(&cluster, "redrive", &[])["done"], 2);
    wait_position(&cluster, WORKERS, (6, 2));
}
