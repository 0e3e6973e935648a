//! Streams groups (KIP-1071). `.ci/long streams-groups` runs a real application.

use vltava_tests::Cluster;
use vltava_tests::fixtures::groups::describe;
use vltava_tests::fixtures::streams_member::StreamsMember;
use vltava_tests::fixtures::transactional_producer::{GROUP, coordinator};

#[test]
fn tasks_and_offsets_survive_a_killed_coordinator() {
    let mut cluster = Cluster::start();
    cluster.cli(&["topics", "create", "lines", "--partitions", "2"]).ok();
    for config in ["streams.num.standby.replicas=1", "streams.initial.rebalance.delay.ms=0"] {
        cluster.cli(&["configs", "alter", "--group", "app", "--add-config", config]).ok();
    }
    let [mut first, mut second] = ["a", "b"]
        .map(|id| StreamsMember::new(&cluster, "app", id, "lines").with_changelog("app-log", "compact"));
    cluster.eventually("all tasks", || first.expect_tasks(2, 0));
    let changelog = cluster.eventually("the changelog", || cluster.describe("app-log"));
    assert_eq!(changelog["configs"]["cleanup.policy"], "compact");
    cluster.eventually("a rebalance", || second.expect_tasks(1, 1).and(first.expect_tasks(1, 1)));
    assert_eq!(first.active, second.standby);
    first.commit(0, 7).unwrap();
    assert_eq!(second.commit(0, 9), Err("error 113".to_owned()));

    let epoch = first.epoch;
    cluster.kill(coordinator(&cluster, GROUP, "app").unwrap());
    assert_eq!(cluster.eventually("a new coordinator", || first.heartbeat()).member_epoch, epoch);
    let group = describe(&cluster, "app");
    assert!(group["type"] == "streams" && group["state"] == "Stable", "{group}");
    assert_eq!(group["partitions"][0]["committed_offset"], 7);
    cluster.eventually("a leave", || second.leave());
    cluster.eventually("the promoted standby", || first.expect_tasks(2, 0));
    cluster.assert_healthy();
}
