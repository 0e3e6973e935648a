//! `resync --truncate`, and the topics that it has to copy again.

use serde_json::{Value, json};
use vltava_client::AcknowledgeType::{Accept, Reject};
use vltava_tests::Cluster;
use vltava_tests::fixtures::backups::{
    assert_fails, backup, directory, numbered, positions, produce, records,
};
use vltava_tests::fixtures::dead_letters::{TOPIC_NAME, create_dead_letter_topic};
use vltava_tests::fixtures::mirror_cutover::{
    Background, Sites, assert_warns, catch_up, json_of, named, run,
};
use vltava_tests::fixtures::scheduled_delivery::{self, LATER, ORDERS, TO_ORDERS};
use vltava_tests::fixtures::share_consumers::Worker;
use vltava_tests::fixtures::share_groups::{self, JOBS, WORKERS, configure, wait_position};
use vltava_tests::fixtures::support::create;
use vltava_tests::fixtures::transactional_producer::{Producer, Protocol, wait_for_markers};

const TRUNCATE: &str = "mirror resync west --truncate --yes";

fn copy_and_fail_over(west: &Cluster) {
    run(west, "mirror create east --topics .*").ok();
    catch_up(west, "east");
    run(west, "mirror failover east --yes").ok();
}

fn saved(cluster: &Cluster, report: &Value, topic: &str) -> Vec<Value> {
    let name = named(&report["topics"], topic)["surplus_topic"].as_str();
    records(cluster, name.unwrap_or_else(|| panic!("{topic} was not truncated: {report}")))
}

#[test]
fn a_replica_that_was_offline_during_the_cut_serves_the_sources_records() {
    let mut sites = Sites::start(3);
    let Sites { east, west, .. } = &mut sites;
    create(east, "orders", 3, 3, &[]);
    produce(east, "orders", numbered(0..30));
    let common = records(east, "orders");
    copy_and_fail_over(west);
    produce(east, "orders", numbered(30..5_000));
    produce(west, "orders", numbered(9_000..9_020));
    let mut surplus = records(east, "orders");
    surplus.retain(|record| !common.contains(record));
    run(east, "mirror create west --topics .*").ok();

    east.kill(3);
    let report = json_of(east, TRUNCATE);
    catch_up(east, "west");
    east.kill(1);
    east.kill(2);
    (1..=3).for_each(|node| east.spawn(node));
    east.wait_ready();
    run(east, "cluster health --wait").ok();
    // Each broker then leads one partition.
    run(east, "topics elect-leaders orders").ok();
    assert_eq!(records(east, "orders"), records(west, "orders"));
    assert_eq!(saved(east, &report, "orders"), surplus);
    assert_eq!(json_of(east, TRUNCATE)["topics"], json!([]));
}

#[test]
fn the_surplus_is_saved_on_the_remaining_brokers_after_one_was_unregistered() {
    let mut sites = Sites::start(3);
    let Sites { east, west, .. } = &mut sites;
    create(east, "orders", 1, 3, &[]);
    produce(east, "orders", numbered(0..10));
    copy_and_fail_over(west);
    produce(east, "orders", numbered(10..15));
    produce(west, "orders", numbered(100..110));
    let surplus = records(east, "orders").split_off(10);
    run(east, "mirror create west --topics .*").ok();
    east.kill(3);
    east.eventually("the broker to be fenced and unregistered", || {
        let output = run(east, "brokers unregister 3 --force");
        (output.code == Some(0)).then_some(()).ok_or(output.err)
    });

    let output = run(east, &format!("{TRUNCATE} --output json"));
    assert!(output.out.contains("a replication factor of 2 instead of 3"), "{output:?}");
    assert_eq!(saved(east, &output.json(), "orders"), surplus);
    catch_up(east, "west");
    assert_eq!(records(east, "orders"), records(west, "orders"));
}

#[test]
fn groups_and_queues_skip_none_of_the_records_that_replace_the_surplus() {
    let sites = Sites::start(1);
    let Sites { east, west, .. } = &sites;
    create(east, JOBS, 1, 1, &[]);
    share_groups::produce(east, "common\n");
    copy_and_fail_over(west);
    share_groups::produce(west, "new\nnewer\n");
    share_groups::produce(east, "lost\n");
    // The source does not know these groups, so the mirror never corrects them.
    configure(east, WORKERS, &[]);
    let mut worker = Worker::join(east, WORKERS, JOBS);
    worker.work(2, |_| Accept);
    worker.close();
    wait_position(east, WORKERS, (2, 0));
    run(east, &format!("consume {JOBS} --group billing --from-beginning --max-messages 2")).ok();
    run(east, "mirror create west --topics .*").ok();

    let _forgotten = Background::start(east, &format!("consume {JOBS} --group billing --max-messages 1"));
    east.eventually("the consumer to block the cut", || {
        let output = run(east, &format!("{TRUNCATE} --dry-run"));
        (output.code == Some(1)).then_some(()).ok_or(output.out)
    });
    assert_fails(run(east, TRUNCATE), 1, "group billing still reads it");
    share_groups::produce(east, "last\n");
    east.eventually("the consumer to leave", || {
        let output = run(east, TRUNCATE);
        (output.code == Some(0)).then_some(()).ok_or(output.err)
    });
    run(east, "mirror status west --wait 60s").ok();
    assert_eq!(positions(east, "billing"), [(JOBS.to_owned(), 0, 1)]);
    wait_position(east, WORKERS, (1, 2));
    run(east, "mirror failover west --yes").ok();
    assert_eq!(
        run(east, &format!("consume {JOBS} --share-group {WORKERS} --max-messages 2")).ok(),
        "new\nnewer\n"
    );
}

#[test]
fn a_point_in_time_restore_uses_no_positions_from_the_history_that_was_cut_off() {
    let (_store, url) = directory();
    let sites = Sites::start(1);
    let Sites { east, west, .. } = &sites;
    let commit =
        |offset| run(east, &format!("groups reset-offsets billing --topic orders --to-offset {offset}")).ok();
    create(east, "orders", 1, 1, &[]);
    create(east, "results", 1, 1, &[]);
    produce(east, "orders", numbered(0..10));
    commit(4);
    backup(east, "create", &url, &["--full"]).ok();
    copy_and_fail_over(west);
    produce(east, "orders", numbered(10..15));
    commit(15);
    backup(east, "create", &url, &["--full"]).ok();
    produce(west, "orders", numbered(100..110));
    run(east, "mirror create west --topics .*").ok();
    run(east, TRUNCATE).ok();
    catch_up(east, "west");
    run(east, "mirror failover west --yes").ok();
    let until = scheduled_delivery::now_ms().to_string();
    produce(east, "results", numbered(0..1));
    commit(20);
    backup(east, "create", &url, &["--full"]).ok();

    let new = scheduled_delivery::single("");
    backup(&new, "restore", &url, &["--until", &until, "--backup", "3"]).ok();
    assert_eq!(positions(&new, "billing"), [("orders".to_owned(), 0, 4)]);
}

#[test]
fn a_cut_splits_no_transaction() {
    let sites = Sites::start(1);
    let Sites { east, west, .. } = &sites;
    create(east, "orders", 1, 1, &[]);
    produce(east, "orders", numbered(0..2));
    let [mut first, mut second] =
        ["first", "second"].map(|id| Producer::begin(east, Protocol::V2, id, "orders"));
    first.write(east, 1, "copied");
    second.write(east, 1, "aborted");
    first.write(east, 1, "surplus");
    first.end(east, true);
    run(west, "mirror create east --topics .*").ok();
    run(west, "consume orders --from-beginning --max-messages 3").ok();
    run(west, "mirror failover east --yes").ok();
    produce(west, "orders", numbered(2..4));
    run(east, "mirror create west --topics .*").ok();
    assert_fails(run(east, TRUNCATE), 1, "open transaction");
    second.end(east, false);
    wait_for_markers(east, "orders");

    let report = json_of(east, TRUNCATE);
    assert_eq!(report["topics"][0]["cut_ends"], json!([2]));
    assert_eq!(Vec::from_iter(saved(east, &report, "orders").iter().map(|it| it["offset"].clone())), [4]);
    catch_up(east, "west");
    assert_eq!(records(east, "orders"), records(west, "orders"));
    // The former mirror does not pick up the surplus topic.
    catch_up(west, "east");
    run(west, "mirror delete east").ok();
}

#[test]
fn topics_that_were_compacted_or_tiered_beyond_the_cut_are_replaced_and_keep_their_settings() {
    let (_store, url) = directory();
    let config = format!(
        "remote.log.storage.url = {url:?}\nremote.log.manager.task.interval.ms = 100\nlog.cleaner.backoff.ms = 100\n"
    );
    let sites = Sites::with_config(2, &config);
    let Sites { east, west, .. } = &sites;
    let topics = ["compacted", "tiered", "compacted-below", "tiered-below"];
    for topic in topics {
        let feature =
            if topic.starts_with("tiered") { "remote.storage.enable=true" } else { "cleanup.policy=compact" };
        create(
            east,
            topic,
            1,
            2,
            &[feature, "segment.bytes=16384", "flush.ms=77", "min.cleanable.dirty.ratio=0"],
        );
        (0..3).for_each(|_| produce(east, topic, numbered(0..20)));
    }
    copy_and_fail_over(west);
    topics.iter().for_each(|topic| produce(east, topic, numbered(20..21)));
    topics[..2].iter().for_each(|topic| produce(east, topic, numbered(30..50)));
    run(east, "mirror create west --topics .* --replication-factor 1").ok();
    east.eventually("the surplus to be compacted and tiered", || {
        let plan = json_of(east, &format!("{TRUNCATE} --dry-run"));
        let reason = |topic| named(&plan["topics"], topic)["replacement_reason"].to_string();
        topics[..2]
            .iter()
            .all(|topic| reason(topic).contains(&format!("was {topic}")))
            .then_some(())
            .ok_or(plan.to_string())
    });

    let report = json_of(east, TRUNCATE);
    assert_eq!(
        topics.map(|topic| named(&report["topics"], topic)["replaced"].clone()),
        [true, true, false, false]
    );
    assert_eq!(saved(east, &report, "tiered").len(), 21);
    assert!(saved(east, &report, "compacted").len() >= 7, "each key has a newer value");
    for topic in topics {
        produce(west, topic, numbered(60..62));
        let described = east.describe(topic).unwrap();
        assert_eq!(described["partitions"][0]["replicas"].as_array().map(Vec::len), Some(2), "{described}");
        assert_eq!(described["configs"]["flush.ms"], "77");
    }
    assert_eq!(east.describe("tiered").unwrap()["configs"]["remote.storage.enable"], "true");
    catch_up(east, "west");
    for topic in topics {
        east.eventually("equal compaction", || {
            (records(east, topic) == records(west, topic)).then_some(()).ok_or(topic.to_owned())
        });
    }
}

#[test]
fn work_whose_results_a_resync_removes_runs_again_after_the_next_failover() {
    for flags in ["--truncate --yes", "--yes"] {
        let sites = Sites::start(1);
        let Sites { east, west, .. } = &sites;
        create(east, JOBS, 1, 1, &[]);
        create(east, ORDERS, 1, 1, &[]);
        create(east, LATER, 1, 1, &[TO_ORDERS]);
        create_dead_letter_topic(east);
        configure(east, WORKERS, &[TOPIC_NAME]);
        // Open transactions keep the source's results from being copied.
        for topic in [ORDERS, TOPIC_NAME.split_once('=').unwrap().1] {
            Producer::begin(east, Protocol::V2, topic, topic).write(east, 1, "open");
        }
        let reject = |cluster: &Cluster| {
            let mut worker = Worker::join(cluster, WORKERS, JOBS);
            worker.work(1, |_| Reject);
            worker.close();
            wait_position(cluster, WORKERS, (1, 0));
        };
        share_groups::produce(east, "bad\n");
        reject(east);
        east.cli_with(&["produce", LATER, "--header", "deliver-after=0s"], b"due\n").ok();
        run(west, "mirror create east --topics .*").ok();
        run(west, &format!("mirror status east --topic {JOBS},{LATER} --wait 60s")).ok();
        wait_position(west, WORKERS, (0, 1));
        run(west, "mirror failover east --yes").ok();
        reject(west);
        scheduled_delivery::records(west, ORDERS, 1);
        create(west, "fresh", 1, 1, &[]);

        for topic in [ORDERS, TOPIC_NAME.split_once('=').unwrap().1] {
            let partial = format!("mirror resync east --undo-failover {flags} --dry-run --topic {topic}");
            assert_warns(run(west, &partial), "in the same command");
        }
        assert_warns(
            run(west, &format!("mirror resync east --undo-failover {flags}")),
            "fresh exists only here",
        );
        run(west, "mirror failover east --yes").ok();
        wait_position(west, WORKERS, (0, 1));
        assert_eq!(scheduled_delivery::records(west, ORDERS, 1)[0]["value"], "due");
    }
}
