//! Resource limits that an operator changes while a broker runs.

use std::time::Duration;

use vltava_kafka::messages::api_versions_request::ApiVersionsRequest;
use vltava_tests::fixtures::compaction::{CONFIGS, TOPIC, rounds, wait_small, write};
use vltava_tests::fixtures::damage::metric;
use vltava_tests::fixtures::support::create;
use vltava_tests::kafka::Connection;
use vltava_tests::{Cluster, ClusterOptions, Role};

fn alter(cluster: &Cluster, config: &str) {
    cluster.cli(&["configs", "alter", "--cluster", "--add-config", config]).ok();
}

fn wait_for_metric(cluster: &Cluster, name: &str, is_expected: impl Fn(u64) -> bool) {
    cluster.eventually(name, || match metric(cluster, 1, name)? {
        value if is_expected(value) => Ok(()),
        value => Err(format!("it is {value}")),
    });
}

#[test]
fn limits_apply_without_a_restart_and_backlogs_are_visible() {
    let extra = "log.cleaner.backoff.ms = \"1d\"\nlog.cleaner.io.max.bytes.per.second = \"64KiB\"\n\
                 log.retention.check.interval.ms = 1000\nproducer.id.warning.threshold = 1";
    let mut cluster = Cluster::with(ClusterOptions {
        nodes: vec![Role::Both],
        extra: extra.to_owned(),
        ..ClusterOptions::default()
    });
    create(&cluster, TOPIC, 1, 1, CONFIGS);
    // At the config file's rate, compacting these 7 MB would take more than three minutes.
    write(&cluster, rounds(0..300));
    write(&cluster, rounds(300..600));

    alter(&cluster, "log.cleaner.backoff.ms=200");
    wait_for_metric(&cluster, "vltava_compaction_backlog_bytes", |bytes| bytes > 5_000_000);
    alter(&cluster, "log.cleaner.io.max.bytes.per.second=-1");
    wait_small(&cluster, [1], 100_000);
    wait_for_metric(&cluster, "vltava_compaction_backlog_bytes", |bytes| bytes == 0);

    wait_for_metric(&cluster, "vltava_broker_producer_ids", |ids| ids == 2);
    assert!(cluster.cli(&["cluster", "health"]).ok().contains("remembers 2 producer ids"));

    let port = cluster.node(1).kafka[0];
    let request = ApiVersionsRequest::default();
    let mut open = Connection::open(port).expect("it listens");
    open.call(0, &request).expect("it responds");
    for limit in ["max.connections", "max.connections.per.ip"] {
        alter(&cluster, &format!("{limit}=1"));
        assert!(Connection::open(port).expect("it listens").end(Duration::from_secs(60)), "{limit}");
        open.call(0, &request).expect("an open connection stays");
        // The command comes from the same address, and must not be locked out.
        cluster.cli(&["configs", "alter", "--cluster", "--delete-config", limit]).ok();
    }
    cluster.assert_healthy();
}
