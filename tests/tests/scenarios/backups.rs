//! `vltava backup`: restored clusters are compared with the lost ones, and with what their clients were told.
//!
//! The store is a directory. Where the objects do not matter, `VLTAVA_STORE_URL` can name a bucket: `tests/tiers/run` does.

use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Duration;

use rand::RngExt;
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use vltava_client::{Admin, Client, ErrorCode};
use vltava_model::batch::Batch;
use vltava_model::{LeaderEpoch, Offset, TopicId};
use vltava_proto::v1::ImportBatchesRequest;
use vltava_tests::cli::{self, CommandOutput};
use vltava_tests::fixtures::backups::{
    any_store, arguments, assert_fails, backup, directory, numbered, positions, produce, records, report,
    shape,
};
use vltava_tests::fixtures::scheduled_delivery::{ORDERS, eventually, single};
use vltava_tests::fixtures::support::{
    assert_replicas_agree, create, number, progress, rng, three, wait_in_sync,
};
use vltava_tests::fixtures::tiered_storage::TIERED;
use vltava_tests::fixtures::warnings::{wait_cleared, wait_warned};
use vltava_tests::load::{Load, LoadOptions};
use vltava_tests::{Cluster, ClusterOptions, Role};

const FEW_GROUP_PARTITIONS: &str = "offsets.topic.num.partitions = 3\n";

pub fn copy_folder(from: &Path, to: &Path) {
    assert!(std::process::Command::new("cp").arg("-a").args([from, to]).status().expect("cp runs").success());
}

/// At about 65 kB a second.
pub fn spawn_slow(cluster: &Cluster, verb: &str, url: &str) -> Child {
    cli::command(&cluster.servers(), &arguments(verb, url, &["--rate", "64KiB"]))
        .spawn()
        .expect("the binary runs")
}

pub fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut found: Vec<_> = entries
        .flat_map(|path| {
            if path.extension().is_some_and(|it| it == extension) {
                vec![path]
            } else {
                files(&path, extension)
            }
        })
        .collect();
    found.sort();
    found
}

#[test]
fn backups_and_restores_outlast_kills_and_lose_no_acknowledged_record() {
    const PARTITIONS: u32 = 4;
    let ((_dir, url), mut rng) = (any_store(), rng("backups"));
    let mut old = three(FEW_GROUP_PARTITIONS);
    create(&old, ORDERS, PARTITIONS, 3, &["min.insync.replicas=2", "segment.bytes=65536"]);
    wait_in_sync(&old, ORDERS, PARTITIONS, 3);
    let options =
        LoadOptions { size: 300, pace: Duration::from_millis(2), ..LoadOptions::new(ORDERS, PARTITIONS) };
    let load = Load::start(&old.servers(), &options);
    let mut acknowledged = Vec::new();
    for _ in 0..number("VLTAVA_ROUNDS", 2) {
        progress(&old, &load, rng.random_range(300..1_000));
        let (acked, leader) = (load.acked(), old.leader(ORDERS, rng.random_range(0..PARTITIONS as usize)));
        let flags = ["--rate", "400KiB", "--output", "json"];
        let running = cli::command(&old.servers(), &arguments("create", &url, &flags))
            .spawn()
            .expect("the binary runs");
        progress(&old, &load, rng.random_range(1..200));
        old.kill(leader);
        let created = CommandOutput::from(running.wait_with_output().expect("it ends")).json();
        acknowledged.push((created["backup"].as_str().expect("it has a number").to_owned(), acked));
        old.spawn(leader);
        old.wait_ready();
        wait_in_sync(&old, ORDERS, PARTITIONS, 3);
    }
    let history = load.finish();
    old.cli(&["consume", ORDERS, "--group", "billing", "--from-beginning", "--max-messages", "500"]).ok();
    let last = report(&old, "create", &url, &[]);
    assert!(last["copied_bytes"].as_u64() < last["bytes"].as_u64(), "{last}");
    let expected = (records(&old, ORDERS), shape(&old, ORDERS), positions(&old, "billing"));
    old.assert_healthy();
    drop(old);

    let mut new = three(FEW_GROUP_PARTITIONS);
    let mut killed = spawn_slow(&new, "restore", &url);
    new.wait_partition(ORDERS, 0, "the first records", |it| {
        (it["high_watermark"].as_u64()? > 0).then_some(())
    });
    killed.kill().and_then(|()| killed.wait()).expect("it is ours");
    for refused in [
        new.cli_with(&["--timeout", "1s", "produce", ORDERS], b"too early\n"),
        new.cli(&["--timeout", "1s", "consume", ORDERS, "--from-beginning", "--to-end"]),
    ] {
        assert!(
            refused.code != Some(0) && refused.out.is_empty() && refused.err.contains("is being restored"),
            "{refused:?}"
        );
    }
    let other = backup(&new, "restore", &url, &["--backup", "1"]);
    assert!(other.code == Some(4) && other.err.contains("is partly restored from backup-"), "{other:?}");
    let leader = new.leader(ORDERS, 0);
    let running =
        cli::command(&new.servers(), &arguments("restore", &url, &[])).spawn().expect("the binary runs");
    new.kill(leader);
    CommandOutput::from(running.wait_with_output().expect("it ends")).ok();
    new.spawn(leader);
    new.wait_ready();
    assert_eq!((records(&new, ORDERS), shape(&new, ORDERS), positions(&new, "billing")), expected);
    let counts = history.verify(&new, ORDERS, PARTITIONS, 0);
    assert!(counts.acked > 0 && counts.verified == counts.acked);
    assert_eq!(report(&new, "restore", &url, &[])["topics"][0]["outcome"], "already_restored");

    // A backup from the middle of the load has all that was acknowledged when it began.
    let (first, acked) = &acknowledged[0];
    backup(
        &new,
        "restore",
        &url,
        &["--backup", first, "--topic", ORDERS, "--as", "earlier", "--replication-factor", "2"],
    )
    .ok();
    let earlier = records(&new, "earlier");
    assert!(earlier.len() as u64 >= *acked && earlier.len() < expected.0.len());
    let all: std::collections::HashSet<_> = expected.0.iter().collect();
    assert!(earlier.iter().all(|record| all.contains(record)));
    wait_in_sync(&new, ORDERS, PARTITIONS, 3);
    new.assert_healthy();
    assert_replicas_agree(&mut new, "backups", ORDERS, PARTITIONS);
}

#[test]
fn a_lost_cluster_is_rebuilt_from_its_remote_store() {
    const PARTITIONS: u32 = 3;
    let (_dir, url) = any_store();
    let config = format!(
        "{FEW_GROUP_PARTITIONS}log.retention.check.interval.ms = 200\nremote.log.manager.task.interval.ms = 50\n\
         remote.log.catalog.interval.ms = 200\nremote.log.storage.url = {url:?}"
    );
    let mut old = three(&config);
    create(
        &old,
        ORDERS,
        PARTITIONS,
        3,
        &[TIERED, &["min.insync.replicas=2", "segment.bytes=65536"]].concat(),
    );
    for topic in ["local", "deleted"] {
        create(&old, topic, 1, 3, if topic == "local" { &["retention.ms=1234567"] } else { TIERED });
        produce(&old, topic, numbered(0..10));
    }
    wait_in_sync(&old, ORDERS, PARTITIONS, 3);
    let options =
        LoadOptions { size: 300, pace: Duration::from_millis(2), ..LoadOptions::new(ORDERS, PARTITIONS) };
    let load = Load::start(&old.servers(), &options);
    progress(&old, &load, 700);
    // The keeper of the catalog.
    old.kill(1);
    progress(&old, &load, 700);
    let history = load.finish();
    old.cli(&["topics", "delete", "deleted", "--yes"]).ok();
    old.cli(&["configs", "alter", "--cluster", "--add-config", "num.partitions=7"]).ok();
    old.cli(&["quotas", "set", "--client-id", "greedy", "consumer_byte_rate=1MiB"]).ok();
    old.cli(&["consume", ORDERS, "--group", "billing", "--from-beginning", "--max-messages", "500"]).ok();
    old.cli(&["groups", "reset-offsets", "audit", "--topic", "local", "--to-latest"]).ok();
    for partition in 0..PARTITIONS as usize {
        old.wait_partition(ORDERS, partition, "all uploads", |it| {
            (it["remote"]["end_offset"] == it["high_watermark"]).then_some(())
        });
    }
    eventually(&old, "a catalog with both groups", || {
        let listed = report(&old, "list", &url, &[]);
        if listed[0]["groups"] == 2 { Ok(()) } else { Err(listed.to_string()) }
    });
    let expected = (records(&old, ORDERS), shape(&old, ORDERS), positions(&old, "billing"));
    let quotas = old.cli(&["quotas", "list"]).ok();
    drop(old);

    let mut new = three(&config);
    eventually(&new, "the new cluster's own catalog", || {
        let listed = backup(&new, "list", &url, &[]).ok();
        if listed.matches("tiered storage").count() == 2 { Ok(()) } else { Err(listed) }
    });
    assert_fails(backup(&new, "restore", &url, &["--dry-run"]), 1, "topic local has no records");
    let restored = report(&new, "restore", &url, &["--allow-partial"]);
    assert_eq!(restored["unverified_groups"], json!(["audit", "billing"]));
    let outcomes = restored["topics"].as_array().unwrap().iter().map(|it| json!([it["name"], it["outcome"]]));
    assert_eq!(Value::from_iter(outcomes), json!([["local", "empty"], [ORDERS, "restored"]]));
    assert_eq!(
        restored["moved_positions"],
        json!([{"group": "audit", "topic": "local", "partition": 0, "from": 10, "to": 0}])
    );
    // Its records go to the store again, and leave the disks.
    new.wait_partition(ORDERS, 0, "local deletion", |it| {
        (it["remote"]["local_log_start_offset"] == it["high_watermark"]).then_some(())
    });
    assert_eq!((records(&new, ORDERS), shape(&new, ORDERS), positions(&new, "billing")), expected);
    let counts = history.verify(&new, ORDERS, PARTITIONS, 0);
    assert!(counts.acked > 0 && counts.verified == counts.acked);
    assert_eq!(shape(&new, "local"), json!([[[0, 0]], {"retention.ms": "1234567"}]));
    assert_eq!(new.cli(&["quotas", "list"]).ok(), quotas);
    assert!(new.cli(&["configs", "describe", "--cluster"]).ok().contains("num.partitions"));
    assert_eq!(backup(&new, "verify", &url, &[]).ok().matches("is intact").count(), 2);
    new.assert_healthy();
}

#[test]
fn permissions_come_back_and_passwords_only_when_asked_for() {
    let (dir, url) = directory();
    let closed = || {
        let extra = FEW_GROUP_PARTITIONS.to_owned();
        Cluster::with(ClusterOptions {
            nodes: vec![Role::Both],
            closed: true,
            extra,
            ..ClusterOptions::default()
        })
    };
    let old = closed();
    create(&old, ORDERS, 1, 1, &[]);
    produce(&old, ORDERS, numbered(0..3));
    for user in ["alice", "bob"] {
        old.cli_with(&["users", "create", user], b"old password").ok();
    }
    old.cli(&["acls", "add", "--allow", "alice", "--operation", "read", "--topic", ORDERS]).ok();
    let alice = old.login("alice", "old password");
    let refused = old.cli_as(Some(&alice), &arguments("create", &url, &[]), b"");
    assert!(refused.code == Some(1) && refused.err.contains("AUTHORIZATION_FAILED"), "{refused:?}");
    assert_eq!(files(dir.path(), "catalog"), [] as [PathBuf; 0]);
    assert!(backup(&old, "create", &url, &[]).ok().contains("--with-passwords saves those of 2 users"));
    backup(&old, "create", &url, &["--with-passwords"]).ok();
    let acls = old.cli(&["acls", "list"]).ok();

    let open = single("");
    let refused = backup(&open, "restore", &url, &[]);
    assert!(
        refused.code == Some(1) && refused.err.contains("--skip acls") && open.describe(ORDERS).is_err(),
        "{refused:?}"
    );

    let mut new = closed();
    new.cli_with(&["users", "create", "bob"], b"new password").ok();
    assert_eq!(
        report(&new, "restore", &url, &["--backup", "1", "--dry-run"])["users_without_password"],
        json!(["alice"])
    );
    assert!(new.describe(ORDERS).is_err(), "a dry run has created it");
    assert!(backup(&new, "restore", &url, &[]).ok().contains("With 1 user, 1 ACL.\n"));
    assert_eq!(new.cli(&["acls", "list"]).ok(), acls);
    let read = |user, password| {
        new.cli_as(
            Some(&new.login(user, password)),
            &["consume", ORDERS, "--from-beginning", "--to-end"],
            b"",
        )
    };
    assert_eq!(read("alice", "old password").ok().lines().count(), 3);
    assert!(
        read("bob", "new password").err.contains("TOPIC_AUTHORIZATION_FAILED"),
        "he has kept his password"
    );
    new.assert_healthy();
}

#[test]
fn mistakes_and_damage_are_named_and_cost_no_other_topic() {
    let (dir, url) = directory();
    let mut cluster = single("");
    let failure = |verb, url: &str, flags: &[&str], code, said: &str| {
        let ran = backup(&cluster, verb, url, flags);
        assert!(
            ran.code == Some(code)
                && (ran.err.contains(said) || ran.out.contains(said))
                && !ran.err.contains("Moldau"),
            "{verb} {flags:?}: {ran:?}"
        );
    };
    failure("restore", &url, &[], 3, "has no backup");
    failure("list", &format!("{url}/typo"), &[], 3, "there is no directory");
    failure("create", &format!("{url}/not/mounted"), &[], 1, "can't be created");
    failure("create", "s3://key:Moldau@backups", &[], 2, "AWS_ACCESS_KEY_ID");
    failure("create", &url, &["--topic", "nothing"], 3, "no topic is named 'nothing'");
    for topic in [ORDERS, "payments"] {
        create(&cluster, topic, 1, 1, &[]);
        cluster
            .cli_with(
                &["produce", topic, "--input", "json"],
                (1..=9)
                    .map(|at| format!("{}\n", json!({"value": at.to_string(), "timestamp_ms": at})))
                    .collect::<String>()
                    .as_bytes(),
            )
            .ok();
        cluster.cli(&["groups", "reset-offsets", "billing", "--topic", topic, "--to-offset", "7"]).ok();
        backup(&cluster, "create", &url, &[]).ok();
    }
    failure("restore", &url, &[], 4, "since the cluster has orders, payments");
    failure("restore", &url, &["--backup", "3"], 3, "has no backup 3");
    failure("restore", &url, &["--topic", "order"], 3, "its topics are: orders, payments");
    failure(
        "restore",
        &url,
        &["--topic", ORDERS, "--as", "copy", "--replication-factor", "3"],
        1,
        "see --replication-factor",
    );
    failure("prune", &url, &["--keep", "0"], 2, "--keep");
    let early = backup(
        &cluster,
        "restore",
        &url,
        &["--topic", ORDERS, "--as", "early", "--until", "4", "--with-groups", "--keep-positions"],
    )
    .ok();
    assert!(early.contains("billing in early-0: 7 -> 4"), "{early}");
    assert_eq!(records(&cluster, "early"), records(&cluster, ORDERS)[..4]);

    // No import touches a topic that is in use.
    let id: TopicId = cluster.describe(ORDERS).unwrap()["topic_id"].as_str().unwrap().parse().unwrap();
    let batches = Batch::gap_filler(Offset::new(9), Offset::new(10), LeaderEpoch::ZERO).into_bytes();
    let request =
        ImportBatchesRequest { topic_id: id.to_wire(), partition: 0, batches, log_start_offset: 10 };
    let imported = Runtime::new()
        .unwrap()
        .block_on(async { Admin::new(Client::connect(&cluster.servers())?).import_batches(request).await });
    assert_eq!(imported.map_err(|error| error.code()), Err(ErrorCode::PolicyViolation));

    let segment = files(&dir.path().join(format!("backups/topics/{id}")), "segment").remove(0);
    let whole = std::fs::read(&segment).expect("it is there");
    std::fs::write(&segment, [b"?", &whole[1..]].concat()).expect("it is ours");
    let damaged = format!("{} is corrupted", segment.display());
    failure("verify", &url, &[], 1, &damaged);
    cluster.cli(&["topics", "delete", ORDERS, "payments", "--yes"]).ok();
    failure("restore", &url, &[], 1, &damaged);
    assert_eq!(records(&cluster, "payments").len(), 9);
    std::fs::write(&segment, whole).expect("it is ours");
    backup(&cluster, "restore", &url, &[]).ok();
    assert_eq!(records(&cluster, ORDERS).len(), 9);
    assert!(backup(&cluster, "prune", &url, &["--keep", "1"]).ok().starts_with("Deleted 1 backup (1)"));
    assert_eq!(backup(&cluster, "verify", &url, &[]).ok().matches("is intact").count(), 1);
    cluster.assert_healthy();
}

#[test]
fn a_catalog_that_can_not_be_written_is_named_and_old_ones_go() {
    let (dir, url) = directory();
    let cluster = single(&format!("remote.log.catalog.interval.ms = 100\nremote.log.storage.url = {url:?}"));
    let wait_topics = |count| {
        eventually(&cluster, "the catalog", || {
            let listed = report(&cluster, "list", &url, &[]);
            if listed[0]["topics"] == count { Ok(()) } else { Err(listed.to_string()) }
        })
    };
    for count in 1..=12 {
        create(&cluster, &format!("topic-{count}"), 1, 1, &[]);
        wait_topics(count);
    }
    eventually(&cluster, "ten catalogs", || match files(dir.path(), "catalog") {
        kept if kept.len() == 10 => Ok(()),
        kept => Err(format!("{kept:?}")),
    });
    let aside = cluster.scratch().join("aside");
    std::fs::rename(dir.path(), &aside).expect("it is there");
    create(&cluster, ORDERS, 1, 1, &[]);
    wait_warned(&cluster, "remote-catalog", &url);
    std::fs::rename(&aside, dir.path()).expect("its place is free");
    wait_cleared(&cluster, "remote-catalog");
    wait_topics(13);
}
