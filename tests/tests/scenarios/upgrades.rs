//! A cluster's feature level, and the internal topics that it allows. `tests/releases/finalize` tests nodes of two
//! releases.

use vltava_tests::Cluster;

#[test]
fn a_node_that_is_away_does_not_matter_to_a_cluster_at_the_highest_level() {
    let mut cluster = Cluster::start();
    cluster.kill(3);
    let found = cluster.cli(&["upgrade", "check", "--timeout", "10", "--output", "json"]).json();
    assert_eq!((&found["ready"], &found["level"]), (&true.into(), &found["highest_level"]));
    cluster.cli(&["upgrade", "finalize", "--timeout", "10"]).ok();
    cluster.assert_healthy();
}
