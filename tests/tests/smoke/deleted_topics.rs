//! The main path of the `deleted_topics` scenarios.

use serde_json::json;
use vltava_tests::fixtures::deleted_topics::{
    SMALL, consume, deleted, lines, produce, replicas_on_disks, wait_freed, wait_known,
};
use vltava_tests::fixtures::support::{create, three};
use vltava_tests::fixtures::transactional_producer::{Producer, Protocol, committed};

#[test]
fn a_deleted_topic_comes_back_whole_after_kills_and_beside_a_namesake() {
    let mut cluster = three(SMALL);
    create(&cluster, "orders", 1, 3, &["retention.ms=-1", "min.insync.replicas=2"]);
    let id = wait_known(&cluster, "orders");
    produce(&cluster, "orders", 0..100);
    assert_eq!(consume(&cluster, "orders", 40), lines(0..40));
    let mut committing = Producer::begin(&cluster, Protocol::V2, "committing", "orders");
    let mut aborting = Producer::begin(&cluster, Protocol::V1, "aborting", "orders");

    // One broker misses records, the deletion, and the ends of two transactions.
    let absent = cluster.leader("orders", 0) % 3 + 1;
    cluster.kill(absent);
    cluster.wait_isr("orders", 0, 2);
    produce(&cluster, "orders", 100..200);
    aborting.write(&cluster, 1, "aborted");
    committing.write(&cluster, 1, "line 200");
    let deletion = cluster.cli(&["topics", "delete", "orders"]);
    assert!(deletion.err.contains("within 24 h: vltava topics undelete orders\n"), "{deletion:?}");
    assert_eq!(deletion.ok(), "Deleted topic orders.\n");
    committing.end(&cluster, true);
    aborting.end(&cluster, false);

    // The others are killed too, and all start again.
    for node in cluster.ids() {
        if node != absent {
            cluster.kill(node);
        }
    }
    cluster.ids().into_iter().for_each(|node| cluster.spawn(node));
    cluster.wait_ready();
    let listed = deleted(&cluster);
    assert_eq!((listed.len(), &listed[0]["topic_id"]), (1, &json!(id)), "{listed:?}");
    let left_ms = listed[0]["time_left_ms"].as_u64().expect("it is a number");
    assert!((85_000_000..=86_400_000).contains(&left_ms), "{left_ms}");
    assert_eq!(cluster.cli(&["topics", "describe", "orders"]).code, Some(3));

    // An application takes the name, and its group commits there.
    create(&cluster, "orders", 1, 3, &[]);
    let namesake = wait_known(&cluster, "orders");
    produce(&cluster, "orders", 1_000..1_010);
    assert_eq!(consume(&cluster, "orders", 3), lines(1_000..1_003));
    let taken = cluster.cli(&["topics", "undelete", "orders"]);
    assert!(taken.code != Some(0) && taken.err.contains("undelete orders --as NAME"), "{taken:?}");

    cluster.cli(&["topics", "undelete", "orders", "--as", "rescued"]).ok();
    assert_eq!(wait_known(&cluster, "rescued"), id);
    cluster.wait_isr("rescued", 0, 3);
    let configs = cluster.describe("rescued").expect("it is there")["configs"].clone();
    assert_eq!(configs, json!({"retention.ms": "-1", "min.insync.replicas": "2"}));
    // A transaction under the new name reaches the partition under that name.
    let mut later = Producer::begin(&cluster, Protocol::V2, "later", "rescued");
    later.write(&cluster, 1, "line 201");
    later.end(&cluster, true);
    assert_eq!(committed(&cluster, "rescued"), lines(0..202));
    assert_eq!(consume(&cluster, "rescued", 5), lines(40..45));
    assert_eq!(consume(&cluster, "orders", 2), lines(1_003..1_005));

    cluster.cli(&["topics", "delete", "orders", "--now"]).ok();
    wait_freed(&cluster, &namesake);
    assert_eq!((deleted(&cluster).len(), replicas_on_disks(&cluster, &id)), (0, 3));
    cluster.assert_healthy();
}
