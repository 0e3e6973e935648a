//! The main path of the `scheduled_delivery` scenarios.

use serde_json::json;
use vltava_tests::fixtures::scheduled_delivery::{
    LATER, ORDERS, TO_ORDERS, alter, now_ms, produce, record, records, single, values, wait_waiting,
};
use vltava_tests::fixtures::support::create;

#[test]
fn records_appear_when_they_are_due_unless_they_are_replaced() {
    let mut cluster = single("");
    create(&cluster, ORDERS, 1, 1, &[]);
    create(&cluster, LATER, 1, 1, &[]);
    produce(&cluster, LATER, &[record(None, Some("from before"), &[("deliver-after", "whenever")])]);
    alter(&cluster, LATER, TO_ORDERS).ok();
    wait_waiting(&cluster, LATER, 0);

    let (due_ms, in_an_hour) = (now_ms() + 1_500, [("deliver-after", "1h")]);
    produce(
        &cluster,
        LATER,
        &[
            record(Some("a"), Some("at"), &[("trace", "7"), ("deliver-at", &due_ms.to_string())]),
            record(Some("a"), Some("overdue"), &[("deliver-at", "2001-02-03T04:05:06+01:00")]),
            record(None, Some("far"), &[("deliver-at", "2999-01-01T00:00:00Z")]),
            record(Some("b"), Some("replaced"), &in_an_hour),
            record(Some("c"), Some("cancelled"), &in_an_hour),
            record(Some("c"), Some("cancelled, too"), &in_an_hour),
        ],
    );
    let copies = records(&cluster, ORDERS, 2);
    assert_eq!(values(&copies), ["overdue", "at"]);
    let headers =
        json!([{"key": "trace", "value": "7"}, {"key": "delivered-at", "value": due_ms.to_string()}]);
    assert_eq!((&copies[1]["key"], &copies[1]["headers"]), (&json!("a"), &headers));
    assert!(copies[1]["timestamp_ms"].as_i64() >= Some(due_ms), "{copies:?}");
    let schedule = wait_waiting(&cluster, LATER, 4);
    assert_eq!(schedule["last_due_ms"], 32_472_144_000_000_i64);
    assert!(schedule["next_due_ms"].as_i64().is_some_and(|next| (next - due_ms - 3_600_000).abs() < 60_000));

    let replace = [("deliver-replace", "")];
    produce(&cluster, LATER, &[record(Some("c"), None, &replace), record(Some("b"), Some("new"), &replace)]);
    wait_waiting(&cluster, LATER, 1);
    let described = cluster.cli(&["topics", "describe", LATER]).ok();
    assert!(described.contains("Delivers to: orders  Waiting: 1  Next: 2999-"), "{described}");
    let metrics = cluster.page(1, "/metrics").expect("it is served");
    assert!(
        metrics.contains(r#"vltava_schedule_waiting_records{topic="later",partition="0"} 1"#),
        "{metrics}"
    );

    // A ladder, whose last rung was there before the restart.
    cluster.restart(1);
    create(&cluster, "retry", 1, 1, &["deliver.to=later", "deliver.after.ms=300"]);
    let sent_ms = now_ms();
    produce(&cluster, "retry", &[record(None, Some("climbed"), &[])]);
    let copies = records(&cluster, ORDERS, 4);
    assert_eq!(values(&copies), ["overdue", "at", "new", "climbed"]);
    assert!(copies[3]["timestamp_ms"].as_i64() >= Some(sent_ms + 300), "{copies:?}");
    wait_waiting(&cluster, LATER, 1);
    cluster.assert_healthy();
}
