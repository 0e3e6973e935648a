//! Transactions as administrators see and abort them: one whose producer is gone, and a hanging one that no
//! coordinator knows.

use serde_json::{Value, json};
use vltava_tests::fixtures::support::create;
use vltava_tests::fixtures::transactional_producer::{Producer, Protocol, committed};
use vltava_tests::fixtures::transactions::{part, write};
use vltava_tests::{Cluster, ClusterOptions, Role};

/// A producer id that no broker has allocated.
const UNKNOWN_PRODUCER: u64 = 1 << 40;

fn ask(cluster: &Cluster, args: &[&str]) -> Value {
    cluster.cli(&[&["transactions"][..], args, &["--output", "json"]].concat()).json()
}

#[test]
fn transactions_that_block_readers_are_shown_and_aborted() {
    let mut cluster = Cluster::with(ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() });
    assert_eq!(ask(&cluster, &["list"]), json!({"transactions": []}), "nobody has had any");
    let none = cluster.cli(&["transactions", "describe", "billing"]);
    assert_eq!(none.code, Some(3), "{none:?}");

    create(&cluster, "orders", 1, 1, &[]);
    cluster.cli_with(&["produce", "orders"], b"first\n").ok();
    write(&mut cluster, &[part(UNKNOWN_PRODUCER, 0, "hangs")]);
    cluster.cli_with(&["produce", "orders"], b"behind it\n").ok();
    create(&cluster, "payments", 1, 1, &[]);
    let mut billing = Producer::begin(&cluster, Protocol::V2, "billing", "payments");
    billing.write(&cluster, 1, "left open");
    let producer = billing.identity.0;
    cluster.cli_with(&["produce", "payments"], b"behind it\n").ok();

    // Open transactions and their ages.
    let listed = ask(&cluster, &["list", "--open-for", "0"]);
    let listed = listed["transactions"].as_array().expect("it is a list");
    assert_eq!(listed.len(), 1, "{listed:?}");
    assert_eq!(
        (&listed[0]["transactional_id"], &listed[0]["state"], &listed[0]["producer_id"]),
        (&json!("billing"), &json!("Ongoing"), &json!(producer))
    );
    assert_eq!(ask(&cluster, &["list", "--open-for", "1h"]), json!({"transactions": []}));
    assert_eq!(ask(&cluster, &["list", "--state", "Empty"]), json!({"transactions": []}));
    let described = ask(&cluster, &["describe"]);
    let partition = json!({
        "topic": "payments", "partition": 0, "has_marker": null, "readers_wait_at": 0, "error": null,
    });
    assert_eq!(described["transactions"][0]["partitions"], json!([partition]));

    // The transactions that block a topic's readers.
    let held = ask(&cluster, &["describe", "--topic", "orders", "--topic", "payments"]);
    let (orders, payments) = (&held["partitions"][0], &held["partitions"][1]);
    assert_eq!((&orders["last_stable_offset"], &orders["high_watermark"]), (&json!(1), &json!(3)));
    let holder = |partition: &Value| {
        let open = &partition["transactions"][0];
        (open["transactional_id"].clone(), open["producer_id"].clone(), open["hanging"].clone())
    };
    assert_eq!(holder(orders), (Value::Null, json!(UNKNOWN_PRODUCER), json!(true)), "{held}");
    assert_eq!(holder(payments), (json!("billing"), json!(producer), json!(false)), "{held}");

    // A transaction that its coordinator may still commit can't be aborted in a single partition.
    let producer_id = producer.to_string();
    let refused =
        cluster.cli(&["transactions", "abort", "--topic", "payments:0", "--producer-id", &producer_id]);
    assert_eq!(refused.code, Some(1), "{refused:?}");
    assert!(refused.err.contains("belongs to the transactional id 'billing'"), "{refused:?}");

    let aborted = ask(&cluster, &["abort", "billing"]);
    assert_eq!(aborted["aborted"][0]["producer_id"], json!(producer));
    assert_eq!(committed(&cluster, "payments"), ["behind it"]);
    assert_ne!(billing.try_end(&cluster, true), 0, "the producer is fenced");
    let again = cluster.cli(&["transactions", "abort", "billing"]);
    assert_eq!(again.code, Some(1), "{again:?}");
    assert!(again.err.contains("no open transaction"), "{again:?}");

    let stranger = UNKNOWN_PRODUCER.to_string();
    let hanging = ["transactions", "abort", "--topic", "orders", "--producer-id", &stranger];
    assert!(cluster.cli(&hanging).ok().contains("orders-0, from offset 1 on"));
    assert_eq!(committed(&cluster, "orders"), ["first", "behind it"]);
    let again = cluster.cli(&hanging);
    assert_eq!(again.code, Some(3), "{again:?}");
    cluster.assert_healthy();
}
