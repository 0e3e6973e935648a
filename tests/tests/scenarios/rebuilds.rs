//! The throttle for replicas that catch up outside the ISR.

use std::fs;

use vltava_tests::fixtures::damage::metric;
use vltava_tests::fixtures::support::{assert_replicas_agree, create, wait_in_sync};
use vltava_tests::{Cluster, ClusterOptions, Role};

const TOPIC: &str = "rebuilt";
const THROTTLE: &str = "follower.rebuild.throttled.rate";

#[test]
fn a_rebuild_obeys_its_throttle_until_that_is_removed() {
    let nodes = vec![Role::Controller, Role::Broker, Role::Broker];
    let mut cluster = Cluster::with(ClusterOptions { nodes, ..ClusterOptions::default() });
    create(&cluster, TOPIC, 1, 2, &[]);
    wait_in_sync(&cluster, TOPIC, 1, 2);
    cluster.cli(&["perf", "produce", TOPIC, "--records", "20000", "--batch-size", "16384"]).ok();
    let leader = cluster.leader(TOPIC, 0);
    let follower = 5 - leader;
    cluster.cli(&["configs", "alter", "--cluster", "--add-config", &format!("{THROTTLE}=65536")]).ok();

    cluster.kill(follower);
    cluster.wait_isr(TOPIC, 0, 1);
    cluster
        .log_dirs(follower)
        .iter()
        .for_each(|dir| fs::remove_dir_all(dir).expect("the disk can be emptied"));
    let began = std::time::Instant::now();
    cluster.spawn(follower);
    let copied = cluster.eventually("the rebuild to advance", || {
        match metric(&cluster, follower, "vltava_broker_replicated_bytes_total")? {
            bytes if bytes >= 4 * 65_536 => Ok(bytes),
            bytes => Err(format!("it has copied {bytes} bytes")),
        }
    });
    assert!(copied <= (began.elapsed().as_secs() + 2) * 65_536, "{copied} bytes in {:?}", began.elapsed());

    // At the throttled rate, the rest would take five minutes.
    cluster.cli(&["configs", "alter", "--cluster", "--delete-config", THROTTLE]).ok();
    wait_in_sync(&cluster, TOPIC, 1, 2);
    cluster.assert_healthy();
    assert_replicas_agree(&mut cluster, "rebuilds", TOPIC, 1);
}
