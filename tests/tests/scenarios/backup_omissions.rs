//! Backups and restores that cannot be complete say so, and are partial only on request.

use std::io::{BufRead, BufReader};
use std::process::Command;

use serde_json::json;
use vltava_tests::cli::{self, CommandOutput};
use vltava_tests::fixtures::backups::{
    arguments, assert_fails, backup, directory, numbered, positions, produce, records, report,
};
use vltava_tests::fixtures::scheduled_delivery::{ORDERS, eventually, single};
use vltava_tests::fixtures::share_groups::{WORKERS, configure};
use vltava_tests::fixtures::support::create;
use vltava_tests::s3_server::{BUCKET_URL, S3Fault, S3Server};
use vltava_tests::{Cluster, ClusterOptions, Role};

use crate::backups::{files, spawn_slow};

#[test]
fn an_offline_topic_is_left_out_only_on_request() {
    let (_dir, url) = directory();
    let mut cluster = Cluster::with(ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() });
    create(&cluster, ORDERS, 1, 1, &[]);
    produce(&cluster, ORDERS, numbered(0..3));
    let broker = cluster.add_node(Role::Broker);
    cluster.spawn(broker);
    cluster.wait_ready();
    create(&cluster, "spread", 8, 1, &[]);
    cluster.cli(&["quotas", "set", "--client-id", "greedy", "consumer_byte_rate=1MiB"]).ok();
    backup(&cluster, "create", &url, &[]).ok();
    cluster.kill(broker);
    eventually(&cluster, "an offline partition", || {
        let topic = cluster.describe("spread")?;
        let is_offline = topic["partitions"].as_array().unwrap().iter().any(|it| it["leader"].is_null());
        is_offline.then_some(()).ok_or_else(|| topic.to_string())
    });
    assert_fails(
        backup(&cluster, "create", &url, &["--timeout", "2s"]),
        5,
        "--exclude-topic or --allow-partial",
    );
    assert_eq!(report(&cluster, "create", &url, &["--exclude-topic", "spread"])["gaps"], json!([]));
    let partial = report(&cluster, "create", &url, &["--timeout", "2s", "--allow-partial"]);
    assert_eq!(partial["missing_topics"], json!(["spread"]));
    let listed = backup(&cluster, "list", &url, &[]).ok();
    assert!(listed.contains("except spread") && listed.contains("(partial)"), "{listed}");
    assert_eq!(report(&cluster, "prune", &url, &["--keep", "1"])["deleted"], json!([]));

    let new = single("");
    assert_fails(backup(&new, "restore", &url, &[]), 1, "backup 3 is partial (topic spread is missing");
    assert_eq!(report(&new, "restore", &url, &["--allow-partial"])["quotas"], 1);
    assert_eq!(records(&new, ORDERS).len(), 3);
    assert_eq!(report(&new, "restore", &url, &["--topic", "spread"])["backup"], "1");
}

#[test]
fn a_topic_that_lacks_restored_records_is_reported_everywhere() {
    let (dir, url) = directory();
    let cluster = single("");
    create(&cluster, ORDERS, 1, 1, &[]);
    produce(&cluster, ORDERS, numbered(0..9));
    cluster.cli(&["groups", "reset-offsets", "billing", "--topic", ORDERS, "--to-offset", "7"]).ok();
    backup(&cluster, "create", &url, &[]).ok();
    let restore_as = |name, flags: &[&str]| {
        backup(&cluster, "restore", &url, &[&["--topic", ORDERS, "--as", name], flags].concat())
    };
    restore_as("emptied", &[]).ok();
    assert_eq!(positions(&cluster, "billing"), [(ORDERS.to_owned(), 0, 7)], "a copy adds no lag");
    assert!(restore_as("emptied", &[]).ok().contains("restored before"));
    cluster.cli(&["topics", "delete-records", "emptied", "--partition", "0", "--before-offset", "9"]).ok();
    assert_fails(restore_as("emptied", &[]), 1, "has offsets 9 to 9 instead of 0 to 9");
    restore_as("emptied", &["--skip", "existing"]).ok();

    std::fs::remove_file(&files(dir.path(), "segment")[0]).unwrap();
    assert_fails(restore_as("broken", &["--dry-run"]), 1, ".segment is missing");
    assert_fails(restore_as("broken", &[]), 1, ".segment is missing");
    assert_fails(cluster.cli(&["cluster", "health"]), 1, "restore of broken has not finished");
    assert!(cluster.cli(&["topics", "list"]).ok().ends_with("completes: broken\n"));
    let (_other_dir, other) = directory();
    assert_fails(backup(&cluster, "create", &other, &[]), 1, "restore of broken has not finished");
    assert_eq!(report(&cluster, "create", &other, &["--allow-partial"])["missing_topics"], json!(["broken"]));
    backup(&cluster, "create", &other, &["--exclude-topic", "broken"]).ok();
    cluster.cli(&["configs", "alter", "--topic", "broken", "--delete-config", "restore.in.progress"]).ok();
    assert_fails(restore_as("broken", &[]), 1, "has offsets 0 to 0 instead of 0 to 9");
}

#[test]
fn a_signal_releases_the_lock_and_keeps_the_progress() {
    let (dir, url) = directory();
    let cluster = single("");
    create(&cluster, ORDERS, 1, 1, &[]);
    create(&cluster, "small", 1, 1, &[]);
    backup(&cluster, "create", &url, &[]).ok();
    produce(&cluster, ORDERS, numbered(0..9_000));
    let mut running = spawn_slow(&cluster, "create", &url);
    let mut progress = BufReader::new(running.stderr.as_mut().unwrap()).lines();
    assert!(progress.any(|line| line.unwrap().contains("1 of 2 partitions")));
    assert!(Command::new("kill").args(["-INT", &running.id().to_string()]).status().unwrap().success());
    assert_fails(running.wait_with_output().unwrap().into(), 130, "run it again to resume");
    backup(&cluster, "prune", &url, &["--keep", "1"]).ok();
    assert_eq!(files(dir.path(), "segment").len(), 1);
    let resumed = report(&cluster, "create", &url, &[]);
    assert!(resumed["copied_bytes"].as_u64() < resumed["bytes"].as_u64(), "{resumed}");
    backup(&cluster, "verify", &url, &[]).ok();
}

#[test]
fn a_backup_needs_the_permission_to_write_but_not_to_delete() {
    let server = S3Server::start();
    let cluster = single("");
    create(&cluster, ORDERS, 1, 1, &[]);
    produce(&cluster, ORDERS, numbered(0..3));
    let create_with = |fault| {
        server.set_fault(Some(fault));
        let mut command = cli::command(&cluster.servers(), &arguments("create", BUCKET_URL, &[]));
        CommandOutput::from(command.envs(server.environment()).output().unwrap())
    };
    assert_fails(create_with(S3Fault::ReadOnly), 1, "refuses access");
    assert!(create_with(S3Fault::DeniesDeletes).ok().starts_with("Created backup 1"));
}

#[test]
fn a_wrong_empty_or_half_copied_store_is_named_and_left_alone() {
    let (dir, url) = directory();
    let cluster = single("");
    let all_fail = |url: &str, code, text| {
        for (verb, flags) in [("restore", &[][..]), ("verify", &[]), ("prune", &["--keep", "1"])] {
            assert_fails(backup(&cluster, verb, url, flags), code, text);
        }
    };
    all_fail(&url, 3, "that the disk is mounted");
    create(&cluster, ORDERS, 1, 1, &[]);
    produce(&cluster, ORDERS, numbered(0..3));
    backup(&cluster, "create", &url, &[]).ok();
    all_fail(&format!("{url}/backups"), 3, "use its parent");
    std::fs::remove_dir_all(dir.path().join("backups/catalogs")).unwrap();
    all_fail(&url, 1, "finish copying the store");
    assert_eq!(files(dir.path(), "segment").len(), 1);
    backup(&cluster, "prune", &url, &["--keep", "1", "--delete-orphans"]).ok();
    assert_eq!(files(dir.path(), "segment").len(), 0);
}

#[test]
fn a_restore_names_the_share_groups_whose_configs_it_omits() {
    let (_dir, url) = directory();
    let cluster = single("");
    create(&cluster, ORDERS, 1, 1, &[]);
    produce(&cluster, ORDERS, numbered(0..1));
    configure(&cluster, WORKERS, &[]);
    cluster.cli(&["consume", ORDERS, "--share-group", WORKERS, "--max-messages", "1"]).ok();
    let new = single("");
    let has_note = |flags: &[&str]| {
        report(&new, "restore", &url, flags)["notes"].to_string().contains("share groups: workers")
    };
    backup(&cluster, "create", &url, &[]).ok();
    assert!(!has_note(&["--dry-run"]));
    assert!(has_note(&["--dry-run", "--topic", ORDERS]));
    backup(&cluster, "create", &url, &["--topic", ORDERS]).ok();
    assert!(has_note(&["--backup", "2"]));
}
