//! The main path of the `replicas` scenarios.

use vltava_model::ErrorCode;
use vltava_tests::fixtures::api::{Api, append};
use vltava_tests::fixtures::support::{conclude, create, progress, wait_in_sync};
use vltava_tests::load::{Load, LoadOptions};

const TOPIC: &str = "replicas";
const SOME: u64 = 200;

/// With live controllers the ISR shrinks to one, and appends fail with `NOT_ENOUGH_REPLICAS`.
#[test]
fn too_few_in_sync_replicas_refuse_appends_and_recover() {
    use vltava_tests::{Cluster, ClusterOptions, Role};
    let nodes = vec![Role::Controller, Role::Broker, Role::Broker, Role::Broker];
    let mut cluster = Cluster::with(ClusterOptions { nodes, ..ClusterOptions::default() });
    create(&cluster, TOPIC, 1, 3, &["min.insync.replicas=2"]);
    let load = Load::start(&cluster.servers(), &LoadOptions::new(TOPIC, 1));
    progress(&cluster, &load, SOME);
    let leader = cluster.leader(TOPIC, 0);
    let others: Vec<u32> = [2, 3, 4].into_iter().filter(|id| *id != leader).collect();
    cluster.kill(others[0]);
    cluster.wait_isr(TOPIC, 0, 2);
    progress(&cluster, &load, SOME);
    cluster.kill(others[1]);
    cluster.wait_isr(TOPIC, 0, 1);
    let api = Api::new(cluster.node(leader).grpc);
    let refused = api.append(append(TOPIC, 0, b"too few"));
    assert_eq!(refused.map_err(|error| error.code()), Err(ErrorCode::NotEnoughReplicas));
    let before = load.acked();
    // Only `acks=all` is refused, so the load got no acks meanwhile.
    cluster.spawn(others[1]);
    progress(&cluster, &load, SOME);
    assert!(load.acked() > before);
    cluster.spawn(others[0]);
    wait_in_sync(&cluster, TOPIC, 1, 3);
    conclude(&mut cluster, load, "too few", TOPIC, 1);
}
