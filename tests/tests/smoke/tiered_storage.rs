//! The main path of the `tiered_storage` scenarios.

use vltava_tests::fixtures::scheduled_delivery::{now_ms, single};
use vltava_tests::fixtures::support::create;
use vltava_tests::fixtures::tiered_storage::{
    TIERED, TOPIC, alter, any_store, assert_records, list_offset, local_bytes, produce, wait_remote,
};

#[test]
fn old_records_leave_the_disk_and_are_read_as_before() {
    let (_store, config) = any_store();
    let (mut cluster, first_ms) = (single(&config), now_ms() - 10_000);
    create(&cluster, TOPIC, 1, 1, &["segment.bytes=16384", "file.delete.delay.ms=0"]);
    produce(&cluster, 0..100, first_ms);
    assert_eq!([-4, -5, -6].map(|at| list_offset(&cluster, at)), [Ok(0), Ok(-1), Ok(-1)]);
    // An idle topic's active segment goes, too.
    alter(&cluster, TIERED).ok();
    assert_eq!(wait_remote(&cluster, 100)["remote"]["segments"], 10);
    assert_eq!(local_bytes(&cluster, 1), 0);
    alter(&cluster, &["local.retention.ms=3600000"]).ok();
    produce(&cluster, 100..110, first_ms - 50);
    assert_records(&cluster, 0..110);
    let times = [-2, -1, -3, -4, -5, -6, first_ms + 37, first_ms + 100];
    assert_eq!(times.map(|at| list_offset(&cluster, at)), [0, 110, 99, 100, 99, 100, 37, -1].map(Ok));
    let metrics = cluster.page(1, "/metrics").expect("it is served");
    assert!(metrics.contains(r#"vltava_remote_segments{topic="history",partition="0"} 10"#), "{metrics}");
    assert!(cluster.cli(&["topics", "describe", TOPIC]).ok().contains("REMOTE END"));

    cluster.cli(&["topics", "delete-records", TOPIC, "--partition", "0", "--before-offset", "35"]).ok();
    cluster.kill(1);
    cluster.spawn(1);
    cluster.wait_ready();
    assert_records(&cluster, 35..110);
    assert_eq!(list_offset(&cluster, 0), Ok(35));
    alter(&cluster, &["retention.bytes=45000"]).ok();
    cluster.wait_partition(TOPIC, 0, "retention", |partition| {
        (partition["log_start_offset"] == 60).then_some(())
    });
    assert_records(&cluster, 60..110);
    cluster.assert_healthy();
}
