//! A cluster that is switched off for weeks at a time, by shifting the clocks of its stopped nodes.

use std::fs;
use std::path::PathBuf;

use vltava_tests::fixtures::restarts::wipe;
use vltava_tests::{Clocks, Cluster, ClusterOptions, Role};

const DAY_S: i64 = 86_400;
const RECORDS: u64 = 100;
const SECRET: &str = "a secret value";

/// The files of a topic's first partition on all brokers.
fn files(cluster: &Cluster, topic: &str) -> Result<Vec<PathBuf>, String> {
    let described = cluster.describe(topic)?;
    let folder = format!("{}-0", described["topic_id"].as_str().expect("a topic has an id"));
    let folders = (1..=3).flat_map(|node| cluster.log_dirs(node)).map(|dir| dir.join(&folder));
    let entries = folders.filter_map(|folder| fs::read_dir(folder).ok()).flatten();
    Ok(entries.flatten().map(|entry| entry.path()).collect())
}

/// Every ten days a disk is replaced, and its new replica leads. Records must still be deleted after 25 days, with all their files.
#[test]
fn records_expire_on_time_although_their_disks_are_replaced_more_often() {
    let mut cluster = Cluster::with(ClusterOptions {
        nodes: vec![Role::Both, Role::Broker, Role::Broker],
        extra: "log.retention.check.interval.ms = 200\nlog.segment.delete.delay.ms = 0\nlog.cleaner.backoff.ms = 200".to_owned(),
        clocks: Clocks::Shifted,
        ..ClusterOptions::default()
    });
    let create = |topic, first, second| {
        cluster
            .cli(&[
                "topics",
                "create",
                topic,
                "--replica-assignment",
                "2:3:1",
                "--config",
                first,
                "--config",
                second,
            ])
            .ok();
    };
    create("events", "retention.ms=25d", "segment.ms=1d");
    create("profiles", "cleanup.policy=compact", "max.compaction.lag.ms=5d");
    cluster
        .cli_with(
            &["produce", "profiles", "--key-separator", ":"],
            format!("user:{SECRET}\nuser:new\n").as_bytes(),
        )
        .ok();
    let lines = "event\n".repeat(RECORDS as usize);
    cluster.cli_with(&["produce", "events"], lines.as_bytes()).ok();

    for round in 1..=4_u64 {
        for node in [3, 2, 1] {
            cluster.terminate(node);
        }
        wipe(&cluster.log_dirs(2));
        for node in 1..=3 {
            cluster.shift_clock(node, round as i64 * 10 * DAY_S);
            cluster.spawn(node);
        }
        cluster.wait_ready();
        cluster.wait_isr("events", 0, 3);
        cluster.cli(&["topics", "elect-leaders", "events"]).ok();
        cluster.wait_partition("events", 0, "the copy to lead", |it| (it["leader"] == 2).then_some(()));
        cluster.cli_with(&["produce", "events"], lines.as_bytes()).ok();

        let start = round.saturating_sub(2) * RECORDS;
        cluster
            .wait_partition("events", 0, "retention", |it| (it["log_start_offset"] == start).then_some(()));
        let first = format!("{start:020}");
        cluster.eventually("the files of deleted segments to be removed", || {
            let is_obsolete =
                |path: &PathBuf| path.file_name().is_some_and(|name| *name.to_string_lossy() < *first);
            files(&cluster, "events")?
                .into_iter()
                .find(is_obsolete)
                .map_or(Ok(()), |path| Err(path.display().to_string()))
        });
    }

    cluster.eventually("the idle topic to be compacted", || {
        let has_secret =
            |path: &PathBuf| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).contains(SECRET);
        files(&cluster, "profiles")?
            .into_iter()
            .find(has_secret)
            .map_or(Ok(()), |path| Err(path.display().to_string()))
    });
    cluster.assert_healthy();
}
