//! Dynamic configs, and the configs that a node reports.

use vltava_tests::fixtures::support::{create, three};

#[test]
fn invalid_config_changes_are_refused_with_advice() {
    let mut cluster = three("");
    create(&cluster, "t", 1, 3, &[]);
    for (target, change, expected) in [
        (&["--cluster"][..], "queued.max.requests=5", "set it in the node's config file"),
        (&["--broker", "1"], "node.id=5", "set it in the node's config file"),
        (&["--broker", "1"], "num.partitions=5", "set it for the cluster"),
        (&["--cluster"], "broker.heartbeat.interval.ms=30s", "at least twice broker.heartbeat.interval.ms"),
        (&["--cluster"], "retention.ms=5", "did you mean \"log.retention.ms\"?"),
        (
            &["--topic", "t"],
            "compression.type=brotli",
            "one of producer, uncompressed, gzip, snappy, lz4, zstd",
        ),
    ] {
        let ran = cluster.cli(&[&["configs", "alter", "--add-config", change], target].concat());
        assert!(ran.code != Some(0) && ran.err.contains(expected), "{change}: {ran:?}");
    }
    cluster.kill(3);
    let silent = cluster.cli(&["configs", "describe", "--broker", "3"]);
    assert!(silent.code != Some(0) && silent.err.contains("only broker 3 knows"), "{silent:?}");
}
