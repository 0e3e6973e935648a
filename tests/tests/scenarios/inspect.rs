//! `vltava inspect` on every file that a cluster leaves: while it runs, after `kill -9`, and after a clean
//! shutdown.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use vltava_tests::fixtures::support::create;
use vltava_tests::releases::Fixture;
use vltava_tests::{Cluster, ClusterOptions, Role, cli};

const TOPIC: &str = "inspected";
const LINES: u64 = 30_000;

/// All files below a directory.
fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).expect("it can be listed").flatten();
    entries
        .flat_map(|entry| if entry.path().is_dir() { files(&entry.path()) } else { vec![entry.path()] })
        .collect()
}

/// The JSON output of `vltava inspect WHAT PATH`, which must report no damage.
fn inspect(what: &str, path: &Path) -> Value {
    let path = path.to_str().expect("it is text");
    let view = cli::run("127.0.0.1:1", &["--output", "json", "inspect", what, path], b"").json();
    assert!(view.get("damage").is_none_or(Value::is_null), "{view}");
    cli::run("127.0.0.1:1", &["inspect", what, path], b"").ok();
    view
}

/// The subcommand that inspects a file; `None` for files with nothing to show.
fn command(path: &Path) -> Option<&'static str> {
    let name = path.file_name()?.to_str()?;
    let bytes = fs::read(path).unwrap_or_default();
    match path.extension().and_then(|suffix| suffix.to_str()) {
        // A running node may be replacing a file at this moment, and a killed one leaves it half written.
        Some("tmp") => None,
        Some("log") => Some("segment"),
        Some("check" | "index" | "timeindex") => Some("index"),
        None if name == "aborted-transactions" => Some("aborted"),
        None if name.starts_with("schedule-run-") => Some("schedule"),
        Some("snapshot") if !bytes.starts_with(b"VLSNAP") => Some("snapshot"),
        _ if bytes.starts_with(b"VLTC") => Some("checkpoint"),
        // The journal and Raft's files are inspected as whole directories.
        Some("journal" | "wal" | "snapshot") => None,
        _ => {
            let known = ["lock", "vltava.lock", "identity", "db", "conf", "witness", "has-log-state"];
            let is_known = known.contains(&name)
                || path.components().any(|part| {
                    ["reserve", "log", "blobs", "remote-cache"].iter().any(|dir| part.as_os_str() == *dir)
                });
            assert!(is_known, "nothing explains {}", path.display());
            None
        }
    }
}

/// Inspects all files below a log directory, and returns the number of records in its segments.
fn inspect_all(log_dir: &Path, is_stopped: bool) -> u64 {
    let mut records = 0;
    for path in files(log_dir) {
        let Some(command) = command(&path) else { continue };
        let view = inspect(command, &path);
        if command == "segment" {
            records += view["records"].as_u64().expect("a number");
            let placed =
                view["listed"].as_array().expect("a list").iter().all(|batch| batch["placed"] == true);
            assert!(placed || !is_stopped, "{view}");
            assert!(view["torn_end"].is_null() || !is_stopped, "{view}");
        }
        if command == "checkpoint" {
            let content = view["content"].as_array().expect("a list");
            let is_hex =
                |line: &Value| line.as_str().is_some_and(|it| it.bytes().all(|c| c.is_ascii_hexdigit()));
            assert!(!content.iter().any(is_hex), "not explained: {view}");
        }
    }
    inspect("journal", log_dir);
    records
}

#[test]
fn intact_files_are_reported_as_intact_and_damaged_ones_as_damaged() {
    let extra =
        "log.journal.file.bytes = \"1MiB\"\nmetadata.log.max.records.between.snapshots = 100".to_owned();
    let mut cluster =
        Cluster::with(ClusterOptions { nodes: vec![Role::Both], extra, ..ClusterOptions::default() });
    create(&cluster, TOPIC, 2, 1, &["segment.bytes=1MiB"]);
    // Enough metadata changes to cause a snapshot.
    for bytes in 0..100 {
        cluster
            .cli(&[
                "configs",
                "alter",
                "--topic",
                TOPIC,
                "--add-config",
                &format!("retention.bytes={}GiB", bytes + 1),
            ])
            .ok();
    }
    let lines: String = (0..LINES).map(|line| format!("{line}: {}\n", "x".repeat(100))).collect();
    let produce = ["produce", TOPIC, "--key-separator", ":", "--batch-size", "4KiB"];
    cluster.cli_with(&produce, lines.as_bytes()).ok();
    let delete = ["topics", "delete-records", TOPIC, "--partition", "0", "--before-offset", "2"];
    cluster.cli(&delete).ok();
    let log_dir = cluster.log_dirs(1)[0].clone();
    assert_eq!(inspect_all(&log_dir, false), LINES);
    cluster.kill(1);
    assert_eq!(inspect_all(&log_dir, true), LINES);
    cluster.spawn(1);
    cluster.wait_ready();
    assert_eq!(cluster.terminate(1), Some(0));
    assert_eq!(inspect_all(&log_dir, true), LINES);
    let raft = cluster.data(1).join("metadata");
    let view = inspect("raft", &raft);
    let snapshots = view["snapshots"].as_array().expect("a list");
    assert!(!snapshots.is_empty() && !view.to_string().contains("DAMAGED"), "{view}");
    let topics = inspect("image", &raft)["topics"].as_array().expect("a list").len();
    assert_eq!(topics, 1);

    // Damage is reported.
    let segments =
        files(&log_dir).into_iter().filter(|path| path.extension().is_some_and(|suffix| suffix == "log"));
    let largest =
        segments.max_by_key(|path| fs::metadata(path).map_or(0, |meta| meta.len())).expect("there are some");
    let mut bytes = fs::read(&largest).expect("it can be read");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&largest, &bytes).expect("it can be written");
    let ran = cli::run("127.0.0.1:1", &["inspect", "segment", largest.to_str().expect("text")], b"");
    assert!(ran.code == Some(1) && ran.err.contains("is corrupted"), "{}{}", ran.out, ran.err);
}

#[test]
fn files_of_earlier_releases_are_explained() {
    let variants = ["killed-wal", "stopped-wal", "killed-sled", "stopped-sled"];
    let mut schedule_runs = 0;
    for fixture in variants.into_iter().flat_map(Fixture::of_every_release) {
        let data = fixture.path("node");
        let records: u64 = ["log0", "log1"].iter().map(|name| inspect_all(&data.join(name), true)).sum();
        assert!(records > 0, "{}", fixture.name);
        let metadata = data.join("metadata");
        assert!(!inspect("raft", &metadata).to_string().contains("DAMAGED"));
        assert!(!inspect("image", &metadata)["topics"].as_array().expect("a list").is_empty());
        for run in files(&data).iter().filter(|path| command(path) == Some("schedule")) {
            check_schedule_run(run);
            schedule_runs += 1;
        }
    }
    assert!(schedule_runs > 0);
}

/// A run has as many entries as its checkpoint says, and a changed bit in it is reported.
fn check_schedule_run(path: &Path) {
    let view = inspect("schedule", path);
    let checkpoint = inspect("checkpoint", &path.with_file_name("schedule")).to_string();
    let name = path.file_name().expect("it is a file").display();
    assert!(checkpoint.contains(&format!("{name}: {} entries", view["entries"])), "{view}\n{checkpoint}");
    let mut bytes = fs::read(path).expect("it can be read");
    bytes[0] ^= 1;
    fs::write(path, bytes).expect("it can be written");
    let ran = cli::run("127.0.0.1:1", &["inspect", "schedule", path.to_str().expect("it is text")], b"");
    assert!(ran.code == Some(1) && ran.err.contains("checksum"), "{ran:?}");
}
