//! The main path of the `configs` scenarios.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde_json::Value;
use vltava_model::batch::{BatchHeader, Compression};
use vltava_model::configs::{self, ConfigScope};
use vltava_tests::Cluster;
use vltava_tests::fixtures::support::{three, wait_in_sync};

/// All configs of a target, by name.
fn described(cluster: &Cluster, target: &[&str]) -> BTreeMap<String, Value> {
    let args = [&["configs", "describe", "--all", "--output", "json"], target].concat();
    let configs = cluster.cli(&args).json()["configs"].take();
    let all = configs.as_array().expect("a list").iter();
    all.map(|config| (config["name"].as_str().expect("a name").to_owned(), config.clone())).collect()
}

/// The segments of all partitions of a node.
fn segments(cluster: &Cluster, id: u32) -> Vec<PathBuf> {
    let inside =
        |dir: &Path| std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let partitions = cluster.log_dirs(id).into_iter().flat_map(|dir| inside(&dir).collect::<Vec<_>>());
    let files = partitions.flat_map(|dir| inside(&dir).collect::<Vec<_>>());
    files.filter(|path| path.extension().is_some_and(|extension| extension == "log")).collect()
}

/// Sets every dynamic config to its example value, all at once.
#[test]
fn dynamic_configs_reach_every_node_and_take_effect() {
    let mut cluster = three("log.retention.ms = \"2d\"\nqueued.max.requests = 99");
    let before = described(&cluster, &["--broker", "2"]);
    assert_eq!(
        (&before["log.retention.ms"]["value"], &before["log.retention.ms"]["source"]),
        (&"172800000".into(), &"file".into())
    );
    assert_eq!((&before["node.id"]["value"], &before["node.id"]["read_only"]), (&"2".into(), &true.into()));
    assert_eq!(
        (&before["queued.max.requests"]["value"], &before["queued.max.requests"]["source"]),
        (&"99".into(), &"file".into())
    );
    let mut all = configs::all(ConfigScope::Cluster);
    // This cluster has no racks.
    all.retain(|(name, _)| *name != "min.insync.racks");
    let changes: Vec<String> = all.iter().map(|(name, key)| format!("{name}={}", key.example)).collect();
    let mut args = vec!["configs", "alter", "--cluster"];
    changes.iter().for_each(|change| args.extend(["--add-config", change]));
    cluster.cli(&args).ok();
    for id in cluster.ids() {
        let after = described(&cluster, &["--broker", &id.to_string()]);
        for (name, key) in &all {
            let config = &after[*name];
            assert_eq!(config["source"], "cluster", "{config}");
            assert!(key.parse(config["value"].as_str().expect("a value")).is_ok(), "{config}");
        }
        assert_eq!(after["log.retention.ms"]["value"], "2592000000");
        assert_eq!(after["queued.max.requests"]["value"], "99");
    }
    // Check the numbers of partitions and replicas, compression, and preallocation. The records have no keys,
    // which a compacted topic would refuse.
    let own = ["--config", "segment.bytes=1MiB", "--config", "cleanup.policy=delete"];
    cluster.cli(&[&["topics", "create", "t"], &own[..]].concat()).ok();
    wait_in_sync(&cluster, "t", 6, 3);
    let line = format!("{}\n", "r".repeat(999));
    cluster.cli_with(&["produce", "t"], line.repeat(100).as_bytes()).ok();
    let read = cluster.cli(&["consume", "t", "--from-beginning", "--max-messages", "100"]).ok();
    assert_eq!(read, line.repeat(100));
    let written: Vec<PathBuf> = segments(&cluster, 1)
        .into_iter()
        .filter(|path| std::fs::metadata(path).is_ok_and(|found| found.len() > 0))
        .collect();
    assert!(!written.is_empty());
    for path in written {
        let name = path.display().to_string();
        let bytes = std::fs::read(&path).expect("it is there");
        let header = BatchHeader::peek(&bytes).expect("it begins with a batch").expect("a whole one");
        assert_eq!(header.compression, Compression::Zstd, "{name}");
        let taken = std::fs::metadata(&path).expect("it is there").blocks() * 512;
        assert!(taken >= 1 << 20, "{name} has {taken} bytes of room");
    }
    cluster.assert_healthy();
}
