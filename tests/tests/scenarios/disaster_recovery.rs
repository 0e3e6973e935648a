//! Restores from the tiered storage of a lost cluster, alone or together with a backup.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use serde_json::json;
use vltava_tests::fixtures::backups::{
    assert_fails, backup, directory, numbered, positions, produce, records, report,
};
use vltava_tests::fixtures::scheduled_delivery::{ORDERS, eventually, now_ms, single};
use vltava_tests::fixtures::support::create;
use vltava_tests::fixtures::tiered_storage::{QUICK, TIERED};
use vltava_tests::{Cluster, ClusterOptions, Role};

use crate::backups::files;

fn tiered(url: &str, extra: &str) -> Cluster {
    single(&format!("{QUICK}remote.log.catalog.interval.ms = 100\nremote.log.storage.url = {url:?}\n{extra}"))
}

fn upload(cluster: &Cluster, topic: &str, numbers: Range<u32>) {
    produce(cluster, topic, numbered(numbers));
    cluster.wait_partition(topic, 0, "local deletion", |it| {
        (it["remote"]["local_log_start_offset"].as_u64()? == it["high_watermark"]).then_some(())
    });
}

/// Waits for a catalog that has all earlier changes. Only a change makes the cluster write one.
fn wait_catalog(cluster: &Cluster, url: &str) {
    let since_ms = now_ms();
    eventually(cluster, "a new catalog", || {
        cluster
            .cli(&["quotas", "set", "--client-id", "tick", &format!("consumer_byte_rate={}", now_ms())])
            .ok();
        let listed = report(cluster, "list", url, &[]);
        let is_written = listed
            .as_array()
            .expect("the list is an array")
            .iter()
            .any(|it| it["created_ms"].as_i64() > Some(since_ms));
        is_written.then_some(()).ok_or_else(|| listed.to_string())
    });
}

#[test]
fn one_command_restores_a_backup_and_the_newer_tier() {
    let (_backups_dir, backups) = directory();
    let (_tier_dir, tier) = directory();
    let old = tiered(&tier, "");
    create(&old, ORDERS, 1, 1, TIERED);
    create(&old, "quiet", 1, 1, &["remote.storage.enable=true"]);
    create(&old, "local", 1, 1, &[]);
    create(&old, "dropped", 1, 1, &[]);
    for topic in [ORDERS, "quiet", "local"] {
        produce(&old, topic, numbered(0..5));
    }
    for user in ["alice", "bob"] {
        old.cli_with(&["users", "create", user], b"old password").ok();
    }
    let commit = |group| old.cli(&["groups", "reset-offsets", group, "--topic", ORDERS, "--to-latest"]).ok();
    commit("billing");
    backup(&old, "create", &backups, &["--with-passwords"]).ok();
    upload(&old, ORDERS, 5..20);
    create(&old, "newer", 1, 1, TIERED);
    upload(&old, "newer", 0..3);
    commit("billing");
    commit("newcomer");
    old.cli(&["users", "delete", "bob"]).ok();
    old.cli(&["topics", "delete", "dropped", "--yes"]).ok();
    wait_catalog(&old, &tier);
    let topics = [ORDERS, "quiet", "local", "newer"];
    let expected = topics.map(|topic| records(&old, topic));
    drop(old);

    let new = tiered(&tier, "");
    let alone = backup(&new, "restore", &tier, &["--dry-run"]);
    assert!(alone.out.contains("if needed: billing, newcomer"), "{alone:?}");
    assert_fails(alone, 1, "topic quiet has no records, because none had been uploaded");
    assert_fails(backup(&new, "restore", &backups, &["--tier", &backups]), 3, "has no tiered storage");
    let restored = report(&new, "restore", &backups, &["--tier", &tier]);
    assert!(topics.map(|topic| records(&new, topic)) == expected, "{restored}");
    assert!(new.describe("dropped").is_err());
    let users = new.cli(&["users", "list"]).ok();
    assert!(users.contains("alice") && !users.contains("bob"), "{users}");
    assert_eq!(positions(&new, "billing"), [(ORDERS.to_owned(), 0, 5)]);
    assert_eq!(restored["unverified_groups"], json!(["newcomer"]));
    assert!(restored["notes"].to_string().contains("quiet needs 1 MB of disk space"), "{restored}");
    backup(&new, "restore", &backups, &["--tier", &tier]).ok();
}

#[test]
fn a_tier_that_lacks_manifests_or_catalogs_fails() {
    let (dir, url) = directory();
    let old = tiered(&url, "");
    create(&old, ORDERS, 1, 1, TIERED);
    upload(&old, ORDERS, 0..5);
    let topic_files = |extension| {
        Vec::from_iter(
            files(dir.path(), extension).into_iter().filter(|it| it.iter().any(|part| part == "topics")),
        )
    };
    let earlier = [topic_files("json"), topic_files("segment")].concat();
    upload(&old, ORDERS, 5..10);
    upload(&old, ORDERS, 10..15);
    wait_catalog(&old, &url);
    drop(old);

    let new = single("");
    let untiered = ["--config", "remote.storage.enable=false"];
    let both_fail = |text| {
        assert_fails(backup(&new, "verify", &url, &[]), 1, text);
        assert_fails(backup(&new, "restore", &url, &untiered), 1, text);
        assert!(new.describe(ORDERS).is_err());
    };
    backup(&new, "verify", &url, &[]).ok();
    // Without the newer segments, only the catalog shows that the store is outdated.
    for extension in ["json", "segment"] {
        for file in topic_files(extension).iter().filter(|it| !earlier.contains(it)) {
            std::fs::remove_file(file).unwrap();
        }
        both_fail("incomplete or outdated copy");
    }
    backup(
        &new,
        "restore",
        &url,
        &[&untiered[..], &["--allow-partial", "--topic", ORDERS, "--as", "rest"]].concat(),
    )
    .ok();
    assert_eq!(records(&new, "rest").len(), 5);
    topic_files("json").iter().try_for_each(std::fs::remove_file).unwrap();
    both_fail("incomplete or outdated copy");
    files(dir.path(), "catalog").iter().try_for_each(std::fs::remove_file).unwrap();
    both_fail("but no catalog");
}

#[test]
fn a_shared_store_does_not_give_another_clusters_topic() {
    let (_dir, url) = directory();
    let [own, _other] = [3, 5].map(|count| {
        let cluster = tiered(&url, "");
        create(&cluster, ORDERS, 1, 1, TIERED);
        upload(&cluster, ORDERS, 0..count);
        wait_catalog(&cluster, &url);
        cluster
    });
    let refused = backup(&own, "restore", &url, &["--topic", ORDERS, "--as", "copy"]);
    assert_eq!(refused.code, Some(2), "{refused:?}");
    let id = &refused.err.split_once("of this cluster with --backup ").unwrap().1[..32];
    backup(&own, "restore", &url, &["--topic", ORDERS, "--as", "copy", "--backup", id]).ok();
    assert_eq!(records(&own, "copy").len(), 3);
}

#[test]
fn deleted_topics_are_restored_by_name_also_where_compaction_is_the_default() {
    let (_dir, url) = directory();
    let old = tiered(&url, "");
    // No kept catalog lists the first topic.
    for (topic, later_catalogs) in [("earlier", 10), (ORDERS, 1)] {
        create(&old, topic, 1, 1, TIERED);
        upload(&old, topic, 0..5);
        old.cli(&["groups", "reset-offsets", "billing", "--topic", topic, "--to-offset", "2"]).ok();
        wait_catalog(&old, &url);
        old.cli(&["topics", "delete", topic, "--yes"]).ok();
        (0..later_catalogs).for_each(|_| wait_catalog(&old, &url));
    }
    drop(old);

    let new = tiered(&url, "log.cleanup.policy = \"compact\"");
    let said = backup(&new, "restore", &url, &[]).ok();
    assert!(said.contains("deleted topics: earlier (id") && new.describe(ORDERS).is_err(), "{said}");
    backup(&new, "restore", &url, &["--topic", "earlier,orders"]).ok();
    assert_eq!(["earlier", ORDERS].map(|topic| records(&new, topic).len()), [5, 5]);
    assert_eq!(positions(&new, "billing"), [(ORDERS.to_owned(), 0, 2)]);
}

#[test]
fn topics_that_come_or_go_during_an_export_are_restored_whole() {
    let (dir, url) = directory();
    let extra = format!(
        "{QUICK}remote.log.storage.url = {url:?}\nremote.log.catalog.interval.ms = 100\nbroker.session.timeout.ms = 60000\n\
         offsets.topic.num.partitions = 4\noffsets.topic.replication.factor = 1"
    );
    let old = Cluster::with(ClusterOptions {
        nodes: vec![Role::Both, Role::Broker],
        extra,
        ..ClusterOptions::default()
    });
    // One for each partition of the offsets.
    let groups = ["a", "b", "c", "d"];
    let create_on_keeper = |topic| {
        let configs = TIERED.iter().flat_map(|config| ["--config", config]);
        old.cli(&Vec::from_iter(
            ["topics", "create", topic, "--replica-assignment", "1"].into_iter().chain(configs),
        ))
        .ok();
        upload(&old, topic, 0..5);
    };
    for topic in ["deleted", "undeleted"] {
        create_on_keeper(topic);
        for group in groups {
            old.cli(&["groups", "reset-offsets", group, "--topic", topic, "--to-offset", "2"]).ok();
        }
    }
    old.cli(&["topics", "delete", "undeleted", "--yes"]).ok();
    wait_catalog(&old, &url);

    // The next export waits for this coordinator. Nothing shows that it has begun.
    old.pause(2);
    std::thread::sleep(Duration::from_secs(1));
    old.cli(&["topics", "delete", "deleted", "--yes"]).ok();
    old.cli(&["topics", "undelete", "undeleted"]).ok();
    create_on_keeper("created");
    let earlier = files(dir.path(), "catalog");
    old.resume(2);
    wait_catalog(&old, &url);
    drop(old);
    // The cluster is lost right after that export.
    let later =
        BTreeSet::from_iter(files(dir.path(), "catalog").into_iter().filter(|it| !earlier.contains(it)));
    later.iter().skip(1).try_for_each(std::fs::remove_file).unwrap();

    let new = tiered(&url, "");
    backup(&new, "restore", &url, &[]).ok();
    backup(&new, "restore", &url, &["--topic", "deleted"]).ok();
    assert_eq!(records(&new, "created").len(), 5);
    let expected = ["deleted", "undeleted"].map(|topic| (topic.to_owned(), 0, 2));
    for group in groups {
        assert_eq!(positions(&new, group), expected, "{group}");
    }
}

#[test]
fn a_backup_fills_holes_in_the_tier_and_differences_are_named() {
    let (_backups_dir, backups) = directory();
    let (tier_dir, tier) = directory();
    let old = tiered(&tier, "");
    create(&old, ORDERS, 1, 1, TIERED);
    upload(&old, ORDERS, 0..5);
    let first_segments = files(tier_dir.path(), "segment");
    for topic in ["trimmed", "idle"] {
        create(&old, topic, 1, 1, TIERED);
        upload(&old, topic, 0..5);
    }
    create(&old, "local", 1, 1, &[]);
    backup(&old, "create", &backups, &[]).ok();
    upload(&old, ORDERS, 5..10);
    upload(&old, "trimmed", 5..10);
    for topic in ["trimmed", "idle"] {
        old.cli(&["topics", "delete-records", topic, "--partition", "0", "--before-offset", "3"]).ok();
    }
    produce(&old, "local", numbered(0..5));
    old.cli(&["groups", "reset-offsets", "reader", "--topic", "local", "--to-latest"]).ok();
    old.cli(&["topics", "alter", "local", "--partitions", "2"]).ok();
    wait_catalog(&old, &tier);
    let expected = records(&old, ORDERS);
    drop(old);
    std::fs::remove_file(&first_segments[0]).unwrap();

    let new = tiered(&tier, "");
    let restored = backup(&new, "restore", &backups, &["--tier", &tier]);
    for text in [
        "trimmed-0: the tiered storage starts at offset 3",
        "idle-0: the backup brings back",
        "groups had read records of local",
    ] {
        assert!(restored.out.contains(text), "{text}: {restored:?}");
    }
    assert_fails(restored, 1, "no records from partition 1 on");
    assert_eq!(records(&new, ORDERS), expected);
    let repeated = backup(&new, "restore", &backups, &["--tier", &tier, "--allow-partial"]).ok();
    assert!(repeated.contains("changes neither the configs"), "{repeated}");
}
