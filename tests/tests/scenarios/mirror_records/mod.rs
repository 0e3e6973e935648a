//! The records of a mirror, copied from a model source. Comments name the bugs of other products that a step covers.

use vltava_model::batch::TransactionResult;
use vltava_tests::fixtures::mirror_records::Fixture;
use vltava_tests::fixtures::support::{assert_replicas_agree, wait_in_sync};
use vltava_tests::fixtures::tiered_storage::directory;

#[test]
fn the_log_start_follows_the_source_and_missed_offsets_are_reported() {
    let mut fixture = Fixture::start(1, false, "log.retention.check.interval.ms = 100");
    fixture.create_topics(&["orders", "new-producer"]);
    // Tombstones are at risk only if the copy is older than their retention, and a release build needs less than a second.
    fixture.source.state().create(
        "compacted",
        1,
        &[("cleanup.policy", "compact"), ("delete.retention.ms", "1")],
    );
    fixture.source.state().log("compacted", 0).produce(5);
    fixture.run("mirror create old --topics .* --config retention.ms=1 --config segment.ms=100");
    for topic in ["orders", "compacted"] {
        fixture.wait_until_equal(topic);
        // redpanda#30996: the partition is idle.
        fixture.source.state().log(topic, 0).start = 3;
        fixture.wait_until_equal(topic);
    }

    fixture.run("mirror pause old");
    {
        let mut state = fixture.source.state();
        state.log("orders", 0).produce(10);
        state.log("orders", 0).start = 17;
        state.log("compacted", 0).produce(20);
        state.log("compacted", 0).compact();
    }
    fixture.run("mirror resume old");
    // kafka#23091.
    fixture.wait_until_equal("orders");
    fixture.wait_for_metric("missed_offsets_total", Some(7));
    fixture.wait_for_problem("10 to 16");
    fixture.wait_for_problem("tombstones");
    let resumed = fixture.run("mirror resume old --dry-run --output json");
    assert!(resumed.contains("topic orders lacks records"), "{resumed}");

    // redpanda#31659: the cluster's first producer gets the id and the sequence of the last mirrored batch.
    fixture.source.state().log("new-producer", 0).produce(1);
    fixture.wait_until_equal("new-producer");
    fixture.run("mirror failover old --topic new-producer --yes");
    fixture.run("produce new-producer");
    assert_eq!(fixture.read("new-producer", 0).offsets.end, 12);
    fixture.cluster.wait_partition("new-producer", 0, "retention applies", |partition| {
        (partition["log_start_offset"].as_u64()? > 0).then_some(())
    });
    fixture.wait_until_equal("orders");
    fixture.cluster.assert_healthy();
}

#[test]
fn late_writes_are_still_reported_when_the_source_is_down() {
    let mut fixture = Fixture::start(1, false, "");
    fixture.create_topics(&["orders", "clicks"]);
    fixture.run("mirror create old --topics .*");
    fixture.wait_until_equal("orders");
    fixture.run("mirror failover old --topic orders --yes");
    fixture.source.state().log("orders", 0).produce(2);
    let late_writes = "offsets 10 to 11 of partition 0";
    fixture.wait_for_problem(late_writes);
    fixture.source.state().is_down = true;
    fixture.wait_for_problem("unreachable");
    fixture.run("mirror failover old --yes");
    fixture.wait_for_problem("if its source is retired");
    fixture.wait_for_problem(late_writes);
    fixture.cluster.restart(1);
    fixture.cluster.wait_ready();
    fixture.wait_for_problem(late_writes);
    let deletion = fixture.cluster.cli(&["mirror", "delete", "old"]);
    assert!(deletion.code == Some(0) && deletion.err.contains(late_writes), "{deletion:?}");
}

#[test]
fn a_changed_source_fails_only_the_affected_topics() {
    check_source_faults(false, "another id");
}

#[test]
fn a_changed_source_is_detected_without_topic_ids_and_leader_epochs() {
    check_source_faults(true, "differs from the copy at offset 9");
}

fn check_source_faults(is_legacy: bool, reason_if_recreated: &str) {
    let mut fixture = Fixture::start(1, is_legacy, "");
    let failures = [
        ("rewritten", "differs from the copy at offset 9"),
        ("shortened", "ends at offset 5 and the copy at 10"),
        ("deleted", "deleted at the source"),
        ("old-format", "format 1 at offset 10"),
        ("oversized", "bytes"),
        ("too-high", "only offsets up to"),
        // kafka#23091.
        ("recreated", reason_if_recreated),
    ];
    fixture.create_topics(&failures.map(|(topic, _)| topic));
    fixture.create_topics(&["intact"]);
    fixture.run("mirror create old --topics .*");
    fixture.wait_for_metric("copied_records_total", Some(80));
    {
        // No connection breaks, so that only the leader epoch reveals this.
        let mut state = fixture.source.state();
        state.log("rewritten", 0).truncate(5);
        (0..2).for_each(|_| state.log("rewritten", 0).produce(5));
    }
    fixture.wait_for_state("rewritten", "failed", "");
    {
        let mut state = fixture.source.state();
        state.log("shortened", 0).truncate(5);
        state.topics.remove("deleted");
        state.log("old-format", 0).trailing_bytes =
            [&10_i64.to_be_bytes()[..], &22_i32.to_be_bytes(), &[0, 0, 0, 0, 1], &[0; 17]].concat();
        state.oversized_topic = Some("oversized");
        state.log("too-high", 0).end = 1 << 50;
        state.log("too-high", 0).produce(1);
        state.recreate("recreated");
        state.log("recreated", 0).produce(30);
        state.log("recreated", 0).start = 4;
    }
    for (topic, reason) in failures {
        fixture.wait_for_state(topic, "failed", reason);
        assert_eq!(fixture.read(topic, 0).offsets, 0..10, "{topic} keeps its records");
    }

    fixture.wait_for_metric("lag_offsets", Some(0));
    fixture.source.state().is_down = true;
    fixture.wait_for_metric("lag_offsets", None);
    fixture.wait_for_metric("stalled_partitions", Some(1));
    fixture.wait_for_problem("unreachable");
    fixture.source.state().is_down = false;
    fixture.source.state().log("intact", 0).produce(1);
    fixture.wait_until_equal("intact");

    fixture.source.state().cluster_id = "another";
    fixture.source.state().disconnect();
    fixture.wait_for_state("intact", "failed", "different cluster");
    fixture.cluster.assert_healthy();
}

#[test]
fn the_copy_continues_at_a_new_leader_without_repeats_or_gaps() {
    let mut fixture = Fixture::start(3, false, "");
    fixture.source.state().create("orders", 3, &[]);
    for round in 0..600 {
        let mut state = fixture.source.state();
        let log = state.log("orders", round % 3);
        log.produce_in_transaction(4);
        log.produce_bytes(10_000);
        log.end_transaction([TransactionResult::Commit, TransactionResult::Abort][round % 2]);
        // redpanda#30785: a new leader must keep this start.
        log.start = 2;
    }
    fixture.run("mirror create old --topics orders --replication-factor 3 --rate 64KiB");
    let mut copied = 2;
    for _ in 0..2 {
        copied = fixture.cluster.wait_partition("orders", 0, "the copy advances", |partition| {
            partition["high_watermark"].as_u64().filter(|end| *end > copied)
        });
        let leader = fixture.cluster.leader("orders", 0);
        fixture.cluster.restart(leader);
        fixture.cluster.wait_ready();
        wait_in_sync(&fixture.cluster, "orders", 3, 3);
    }
    assert!(copied < 1_200, "the rate limit keeps the copy running during the kills");
    fixture.run("mirror alter old --rate 1GiB");
    fixture.wait_until_equal("orders");
    wait_in_sync(&fixture.cluster, "orders", 3, 3);
    assert_replicas_agree(&mut fixture.cluster, "mirror", "orders", 3);
}

#[test]
fn a_tiered_copy_uploads_and_waits_for_disk_space() {
    let (_store, config) = directory();
    let mut fixture = Fixture::start(1, false, &config);
    fixture.source.state().create("orders", 1, &[("segment.bytes", "1048576"), ("segment.ms", "500")]);
    (0..40).for_each(|_| fixture.source.state().log("orders", 0).produce_bytes(100_000));
    fixture.source.state().log("orders", 0).start = 5;
    fixture.run("mirror create old --topics orders --config remote.storage.enable=true --config local.retention.ms=100");
    fixture.cluster.wait_partition("orders", 0, "only the store has the records", |partition| {
        (partition["remote"]["local_log_start_offset"] == 40).then_some(())
    });

    fixture.cluster.configure(1, "log.dir.free.bytes.min = 1000000000000000");
    fixture.cluster.restart(1);
    fixture.source.state().log("orders", 0).produce(1);
    fixture.cluster.wait_ready();
    fixture.wait_for_problem("fetching is paused");

    // The comparison has to read its record from the store.
    fixture.cluster.configure(1, "");
    fixture.cluster.restart(1);
    fixture.source.state().log("orders", 0).start = 20;
    fixture.cluster.wait_ready();
    fixture.wait_until_equal("orders");
    fixture.cluster.assert_healthy();
}

#[test]
fn the_lag_stays_current_while_a_large_batch_exhausts_the_rate() {
    let fixture = Fixture::start(1, false, "");
    fixture.source.state().create("orders", 1, &[]);
    fixture.source.state().log("orders", 0).produce_bytes(8 << 20);
    fixture.run("mirror create old --topics orders --rate 64KiB");
    fixture.wait_for_metric("copied_records_total", Some(1));
    fixture.source.state().log("orders", 0).produce(7);
    fixture.wait_for_metric("lag_offsets", Some(7));
    fixture.run("mirror alter old --rate 1GiB");
    fixture.wait_until_equal("orders");
}
