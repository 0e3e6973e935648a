//! A redrive refuses what would harm other readers, and accepts every record that fitted its topic.

use std::collections::BTreeSet;

use rand::RngExt;
use rand::distr::Alphanumeric;
use vltava_tests::fixtures::dead_letters::{
    COPY, FAILED, TOPIC_NAME, create_dead_letter_topic, produce, read, reject, run, wait_count,
};
use vltava_tests::fixtures::share_groups::{JOBS, WORKERS, configure, single, wait_position};
use vltava_tests::fixtures::support::{create, rng};
use vltava_tests::fixtures::transactional_producer::{Producer, Protocol, committed, wait_for_markers};
use vltava_tests::{Cluster, Role};

#[track_caller]
fn assert_refused(cluster: &Cluster, flags: &[&str], reason: &str) {
    let refused = cluster.cli(&[&["dead-letters", "redrive", WORKERS], flags].concat());
    assert!(refused.code == Some(1) && refused.err.contains(reason), "{flags:?}: {refused:?}");
}

#[test]
fn a_redrive_never_overwrites_a_newer_record() {
    let cluster = single("");
    cluster.cli(&["topics", "alter", JOBS, "--config", "cleanup.policy=compact"]).ok();
    create_dead_letter_topic(&cluster);
    create(&cluster, "retries", 1, 1, &[]);
    create(&cluster, "jobs.later", 1, 1, &["deliver.to=jobs"]);
    create(&cluster, "retries.later", 1, 1, &["deliver.to=retries"]);
    cluster.cli_with(&["produce", JOBS, "--key", "a", "--header", "deliver-replace=true"], b"old\n").ok();
    configure(&cluster, WORKERS, &[TOPIC_NAME, COPY]);
    reject(&cluster, WORKERS, 1);
    wait_count(&cluster, 1);
    produce(&cluster, "a:new\n");

    for flags in [&[][..], &["--to", JOBS], &["--to", "jobs.later"]] {
        assert_refused(&cluster, flags, "topic 'jobs' is compacted");
    }
    assert_refused(&cluster, &["--to", "retries.later"], "deliver-replace");
    let planned = cluster.cli(&["dead-letters", "redrive", WORKERS, "--dry-run"]);
    assert!(planned.err.contains("will be refused"), "{planned:?}");
    assert_eq!(run(&cluster, "redrive", &["--to", "retries"])["done"], 1);
    assert_eq!(read(&cluster, JOBS)[1..], ["a=new trace=7"]);

    reject(&cluster, WORKERS, 1);
    wait_count(&cluster, 1);
    assert_refused(&cluster, &[], "unsafe.redrive.enable=true");
    cluster.cli(&["topics", "alter", JOBS, "--config", "unsafe.redrive.enable=true"]).ok();
    assert_eq!(run(&cluster, "redrive", &[])["done"], 1);
}

#[test]
fn only_committed_records_are_redriven() {
    let mut cluster =
        single("offsets.topic.replication.factor = 1\ntransaction.state.log.replication.factor = 1");
    create_dead_letter_topic(&cluster);
    let mut producers = ["aborted early", "committed early", "unknown", "aborted late", "committed late"]
        .map(|name| {
            let mut producer = Producer::begin(&cluster, Protocol::V2, name, JOBS);
            producer.write(&cluster, 1, name);
            if name.ends_with("early") {
                producer.end(&cluster, name.starts_with("committed"));
                wait_for_markers(&cluster, JOBS);
            }
            producer
        });
    configure(&cluster, WORKERS, &[TOPIC_NAME, COPY]);
    reject(&cluster, WORKERS, 5);
    wait_count(&cluster, 5);
    assert_refused(&cluster, &["--id", "0:4"], "is still open");

    // The coordinator now has to ask another broker.
    let leader = cluster.add_node(Role::Broker);
    cluster.restart(leader);
    cluster.wait_ready_node(leader);
    cluster.cli(&["topics", "reassign", JOBS, "--partition", "0", "--to", &leader.to_string()]).ok();
    assert_refused(&cluster, &["--id", "0:4"], "is still open");
    for (producer, is_committed) in producers[2..].iter_mut().zip([false, false, true]) {
        producer.end(&cluster, is_committed);
    }
    wait_for_markers(&cluster, JOBS);
    // The first three records, and the markers of two.
    cluster.cli(&["topics", "delete-records", JOBS, "--partition", "0", "--before-offset", "5"]).ok();
    for (id, reason) in [("0:0", "was aborted"), ("0:2", "outcome is unknown"), ("0:3", "was aborted")] {
        assert_refused(&cluster, &["--id", id], reason);
    }
    assert_refused(&cluster, &[], "3 dead letters could not be handled");
    assert_eq!(committed(&cluster, JOBS), ["committed late", "committed early", "committed late"]);
}

#[test]
fn an_aborted_original_is_not_redriven_without_a_copy_either() {
    let cluster = single("");
    create_dead_letter_topic(&cluster);
    let mut producer = Producer::begin(&cluster, Protocol::V2, "shop", JOBS);
    producer.write(&cluster, 1, "aborted");
    producer.end(&cluster, false);
    wait_for_markers(&cluster, JOBS);
    configure(&cluster, WORKERS, &[TOPIC_NAME]);
    reject(&cluster, WORKERS, 1);
    wait_count(&cluster, 1);
    assert_refused(&cluster, &[], "was aborted");
    assert!(committed(&cluster, JOBS).is_empty());
    assert_eq!(run(&cluster, "list", &[])["without_copy"], 1);
}

#[test]
fn records_at_the_size_limit_are_copied_and_redriven_repeatedly() {
    const LIMIT: &str = "max.message.bytes=10000";
    let cluster = single("");
    cluster.cli(&["topics", "alter", JOBS, "--config", LIMIT]).ok();
    create(&cluster, FAILED, 1, 1, &["errors.deadletterqueue.group.enable=true", LIMIT]);
    let mut random = rng("records at the size limit");
    let incompressible: Vec<u8> =
        (&mut random).random_iter().filter(|byte| !b"\r\n".contains(byte)).take(9_925).collect();
    // It fits with zstd, but not with LZ4.
    let text: Vec<u8> = (0..11_000).map(|_| random.sample(Alphanumeric)).collect();
    for (value, codec) in [(incompressible, "none"), (text, "zstd")] {
        cluster
            .cli_with(
                &["produce", JOBS, "--input", "bytes", "--compression", codec],
                &[b"x", &value[..]].concat(),
            )
            .ok();
    }
    let values = || {
        let records =
            cluster.cli(&["consume", JOBS, "--from-beginning", "--to-end", "--output", "json"]).ok();
        let records = records.lines().map(|line| line.parse::<serde_json::Value>().unwrap());
        records.map(|record| format!("{}{}", record["value"], record["value_base64"])).collect::<Vec<_>>()
    };
    let originals = values();
    assert!(originals.iter().all(|value| value.len() > 9_000));
    configure(&cluster, WORKERS, &[TOPIC_NAME, COPY]);
    for end in ["2", "4"] {
        reject(&cluster, WORKERS, 2);
        wait_count(&cluster, 2);
        cluster.cli(&["topics", "delete-records", JOBS, "--partition", "0", "--before-offset", end]).ok();
        assert_eq!(run(&cluster, "redrive", &[])["done"], 2);
        assert_eq!(values(), originals);
    }
}

#[test]
fn an_ordered_record_follows_its_key_to_an_added_partition() {
    const RECORDS: &str = "a:1\nb:1\nc:1\nd:1\n";
    let cluster = single("");
    create_dead_letter_topic(&cluster);
    configure(&cluster, WORKERS, &[TOPIC_NAME, COPY, "share.key.order=true"]);
    produce(&cluster, RECORDS);
    reject(&cluster, WORKERS, 4);
    wait_position(&cluster, WORKERS, (4, 0));
    cluster.cli(&["topics", "delete-records", JOBS, "--partition", "0", "--before-offset", "4"]).ok();
    cluster.cli(&["topics", "alter", JOBS, "--partitions", "4"]).ok();
    assert_eq!(run(&cluster, "redrive", &[])["done"], 4);
    produce(&cluster, RECORDS);
    let placed = cluster.cli(&["consume", JOBS, "--from-beginning", "--to-end", "--format", "%k %p\\n"]).ok();
    assert_eq!((placed.lines().count(), BTreeSet::from_iter(placed.lines()).len()), (8, 4), "{placed}");
}

#[test]
fn a_wrong_topic_name_does_not_hide_dead_letters_silently() {
    let cluster = single("");
    create_dead_letter_topic(&cluster);
    create(&cluster, "failed.later", 1, 1, &["deliver.to=failed"]);
    configure(&cluster, WORKERS, &[TOPIC_NAME, COPY]);
    produce(&cluster, "a:bad\n");
    reject(&cluster, WORKERS, 1);
    wait_count(&cluster, 1);
    for topic in [FAILED, "failed.later"] {
        assert_refused(&cluster, &["--to", topic], "'failed' is the dead-letter topic");
    }
    wait_count(&cluster, 1);

    configure(&cluster, WORKERS, &["errors.deadletterqueue.topic.name=typo"]);
    let listed = cluster.cli(&["dead-letters", "list", WORKERS]);
    assert!(listed.code == Some(0) && listed.err.contains("typo does not exist"), "{listed:?}");
}
