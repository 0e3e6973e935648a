//! The lag of groups in topics with transactions, and the reason reported for it.

use serde_json::{Value, json};
use vltava_tests::cluster::http_get;
use vltava_tests::fixtures::groups::Member;
use vltava_tests::fixtures::support::{RECOVERY, create};
use vltava_tests::fixtures::transactional_producer::{Producer, Protocol, wait_for_markers};
use vltava_tests::{Cluster, ClusterOptions, Role, wait};

const GROUP: &str = "billing";
const TOPIC: &str = "payments";

/// Lag and its reason in the topic's only partition.
fn lag(cluster: &Cluster) -> (Value, Value) {
    let described = cluster.cli(&["groups", "describe", GROUP, "--output", "json"]).json();
    let partition = &described["groups"][0]["partitions"][0];
    (partition["lag"].clone(), partition["lag_reason"].clone())
}

#[test]
fn markers_and_aborted_records_are_no_lag_and_a_real_one_has_its_reason() {
    let mut cluster = Cluster::with(ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() });
    create(&cluster, TOPIC, 1, 1, &[]);
    let mut producer = Producer::begin(&cluster, Protocol::V2, "pay", TOPIC);
    producer.write(&cluster, 1, "committed");
    producer.end(&cluster, true);
    wait_for_markers(&cluster, TOPIC);
    // After the only record come a marker, an aborted record and its marker.
    let mut member = Member::join(&cluster, GROUP, TOPIC, 1);
    member.commit(TOPIC, 0, 1);
    assert_eq!(lag(&cluster), (json!(0), Value::Null));
    producer.write(&cluster, 1, "aborted");
    producer.end(&cluster, false);
    wait_for_markers(&cluster, TOPIC);
    assert_eq!(lag(&cluster), (json!(0), Value::Null));

    producer.write(&cluster, 1, "open");
    cluster.cli_with(&["produce", TOPIC], b"behind it\n").ok();
    assert_eq!(lag(&cluster), (json!(2), json!("open-transaction")));
    let named =
        format!("vltava_group_lag_reason_records{{group=\"{GROUP}\",topic=\"{TOPIC}\",partition=\"0\"");
    let shown = wait::until("the reason among the metrics", RECOVERY, || {
        let page = http_get(cluster.node(1).http, "/metrics")?;
        let is_shown =
            |line: &str| line.starts_with(&named) && line.ends_with("reason=\"open-transaction\"} 2");
        if page.lines().any(is_shown) { Ok(()) } else { Err(page) }
    });
    shown.unwrap_or_else(|error| panic!("{error}"));
    producer.end(&cluster, true);
    wait_for_markers(&cluster, TOPIC);
    let (records, reason) = lag(&cluster);
    assert_eq!(records, json!(2), "the last marker is none either");
    assert_ne!(reason, json!("open-transaction"), "the member may read now");
    cluster.assert_healthy();
}
