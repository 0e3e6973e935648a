//! A standby keeps what its source loses, and neither its backups nor a failover hide what it lacks.

use serde_json::json;
use vltava_tests::Cluster;
use vltava_tests::fixtures::backups::{assert_fails, backup, directory, numbered, produce, records, report};
use vltava_tests::fixtures::mirror_cutover::{
    Sites, assert_warns, catch_up, json_of, named, run, wait_status,
};
use vltava_tests::fixtures::support::create;
use vltava_tests::fixtures::tiered_storage::{self, TIERED, TOPIC, assert_records, wait_remote};
use vltava_tests::fixtures::transactional_producer::{Producer, Protocol, wait_for_markers};

fn wait_failed(west: &Cluster, topic: &str) {
    wait_status(west, "east", "the copy to fail", |it| named(&it["topics"], topic)["state"] == "failed");
}

fn delete_in_both(east: &Cluster, west: &Cluster, before: usize, end: usize) {
    run(east, &format!("topics delete-records {TOPIC} --partition 0 --before-offset {before}")).ok();
    west.eventually("the deletion to be copied", || {
        let count = run(west, &format!("consume {TOPIC} --from-beginning --to-end")).out.lines().count();
        (count == end - before).then_some(()).ok_or(count.to_string())
    });
}

#[test]
fn deletions_are_copied_but_the_loss_of_a_store_is_not() {
    let (store, config) = tiered_storage::directory();
    let mut sites = Sites::with_config(1, &format!("{config}\n"));
    let Sites { east, west, .. } = &mut sites;
    create(east, TOPIC, 1, 1, TIERED);
    tiered_storage::produce(east, 0..100, 1);
    run(west, "mirror create east --topics .*").ok();
    catch_up(west, "east");
    wait_remote(east, 100);
    delete_in_both(east, west, 10, 100);
    let (_nightly, nightly) = directory();
    backup(east, "create", &nightly, &[]).ok();

    let cluster_id = json_of(east, "cluster describe")["cluster_id"].as_str().unwrap().to_owned();
    east.kill(1);
    std::fs::remove_dir_all(store.path().join(cluster_id)).unwrap();
    east.spawn(1);
    east.wait_ready();
    run(east, &format!("store adopt {} --accept-data-loss", store.path().display())).ok();
    wait_failed(west, TOPIC);
    run(west, "mirror resume east").ok();
    wait_failed(west, TOPIC);
    assert_fails(run(west, "mirror resync east --yes"), 1, "last copy");
    assert_records(west, 10..100);
    let plan = json_of(west, "mirror failover east --dry-run");
    assert!(plan["warnings"].to_string().contains("had failed"), "{plan}");
    assert_eq!(plan["partitions"][0]["last_known_lag"], json!(null));

    // This is the remedy that the failure names.
    let (_backups, url) = directory();
    assert_fails(backup(west, "create", &url, &[]), 1, "has failed");
    backup(west, "create", &url, &["--allow-partial"]).ok();
    run(west, &format!("mirror resync east --topic {TOPIC} --yes")).ok();
    tiered_storage::produce(east, 100..120, 1);
    catch_up(west, "east");
    delete_in_both(east, west, 110, 120);
    for _ in 0..2 {
        backup(east, "create", &nightly, &[]).ok();
    }
    let pruned = report(east, "prune", &nightly, &["--keep", "1"]);
    assert_eq!(pruned["deleted"].as_array().unwrap().len(), 1);
    assert!(pruned["notes"][0].as_str().unwrap().starts_with("Backup 1 is kept"), "{pruned}");
    backup(west, "restore", &url, &["--allow-partial", "--topic", TOPIC, "--as", "saved"]).ok();
    assert_eq!(records(west, "saved").len(), 90);
}

#[test]
fn a_backup_of_a_standby_has_what_the_source_had_or_says_that_it_is_partial() {
    let sites = Sites::start(1);
    let Sites { east, west, .. } = &sites;
    let (_store, url) = directory();
    create(east, "out", 1, 1, &[]);
    run(west, "mirror create east --topics .*").ok();
    run(west, "mirror pause east --topic out").ok();
    produce(east, "out", numbered(0..100));
    assert_fails(backup(west, "create", &url, &["--timeout", "3s"]), 1, "out-0 is paused");
    assert_ne!(report(west, "create", &url, &["--timeout", "3s", "--allow-partial"])["gaps"], json!([]));

    run(west, "mirror resume east").ok();
    create(east, "new", 1, 1, &[]);
    produce(east, "new", numbered(0..5));
    let complete = report(west, "create", &url, &[]);
    assert_eq!(complete["gaps"], json!([]));
    for topic in ["out", "new"] {
        backup(west, "restore", &url, &["--topic", topic, "--as", &format!("{topic}-copy")]).ok();
        assert_eq!(records(west, &format!("{topic}-copy")).len(), records(east, topic).len());
    }

    let mut producer = Producer::begin(east, Protocol::V2, "pipeline", "out");
    producer.write(east, 1, "aborted");
    producer.end(east, false);
    wait_for_markers(east, "out");
    let copied = report(west, "create", &url, &["--topic", "out"])["copied_bytes"].as_u64().unwrap();
    assert!((1..500).contains(&copied), "an aborted transaction caused a copy of {copied} bytes");

    assert_eq!(complete["notes"], json!([]));
    run(west, "topics delete new --yes").ok();
    let created = report(west, "create", &url, &[]);
    let restored = report(west, "restore", &url, &["--topic", "out", "--as", "last"]);
    for report in [created, restored] {
        assert!(
            report["notes"].to_string().contains("topic new: the source's topic has no copy"),
            "{report}"
        );
    }
}

#[test]
fn a_mirror_that_has_failed_over_only_reports_the_topics_of_its_former_source() {
    let sites = Sites::start(1);
    let Sites { east, west, .. } = &sites;
    create(east, "orders", 1, 1, &[]);
    run(west, "mirror create east --topics .*").ok();
    assert_warns(run(west, "mirror failover east --yes"), "may be past input");
    create(east, "late", 1, 1, &[]);
    wait_status(west, "east", "the new topic to be reported", |it| {
        it["warnings"].to_string().contains("topic late")
    });
    assert!(!run(west, "topics list").ok().contains("late"));
    run(west, "topics delete orders --yes").ok();
    // The status runs a round.
    run(west, "mirror status east");
    assert!(!run(west, "topics list").ok().contains("late"));
    run(west, "mirror delete east").ok();
}

#[test]
fn after_a_partial_failover_the_source_configures_only_the_groups_of_its_own_topics() {
    let sites = Sites::start(1);
    let Sites { east, west, .. } = &sites;
    let configure = |ms: u32| {
        for group in ["moved", "staying", "idle"] {
            run(
                east,
                &format!("configs alter --group {group} --add-config consumer.session.timeout.ms={ms}"),
            )
            .ok();
        }
    };
    let has_timeout = |group: &str, ms: &str| {
        json_of(west, &format!("configs describe --group {group}")).to_string().contains(ms)
    };
    for name in ["moved", "staying"] {
        create(east, name, 1, 1, &[]);
        produce(east, name, numbered(0..1));
        run(east, &format!("consume {name} --group {name} --from-beginning --max-messages 1")).ok();
    }
    configure(51_001);
    run(west, "mirror create east --topics .*").ok();
    catch_up(west, "east");
    wait_status(west, "east", "the groups", |it| it["groups"].to_string().matches(r#""ready""#).count() == 2);
    run(west, "mirror failover east --topic moved --yes").ok();
    configure(52_002);
    wait_status(west, "east", "the kept configs", |it| {
        it["warnings"].to_string().contains("group idle, group moved")
    });
    assert!(has_timeout("staying", "52002") && has_timeout("moved", "51001") && has_timeout("idle", "51001"));

    run(west, "mirror pause east").ok();
    run(east, "topics delete staying --yes").ok();
    create(east, "staying", 1, 1, &[]);
    wait_failed(west, "staying");
}
