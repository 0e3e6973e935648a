//! Disks whose fsyncs take long: which replicas leave their ISRs, and what `vltava cluster health` says.

use std::time::Duration;

use serde_json::Value;
use vltava_tests::fixtures::health::{TOPIC, wait_health};
use vltava_tests::fixtures::support::{assert_replicas_agree, conclude, create, progress, wait_in_sync};
use vltava_tests::fixtures::warnings::wait_cleared;
use vltava_tests::load::{Load, LoadOptions};
use vltava_tests::{Clocks, Cluster, ClusterOptions};

const PARTITIONS: u32 = 6;

fn cluster_under_load() -> (Cluster, Load) {
    let extra = "leader.imbalance.check.interval.seconds = 600".to_owned();
    let cluster = Cluster::with(ClusterOptions {
        extra,
        log_dirs: 2,
        clocks: Clocks::Shifted,
        ..ClusterOptions::default()
    });
    create(&cluster, TOPIC, PARTITIONS, 3, &["min.insync.replicas=2"]);
    wait_in_sync(&cluster, TOPIC, PARTITIONS, 3);
    let options = LoadOptions { pace: Duration::from_millis(20), ..LoadOptions::new(TOPIC, PARTITIONS) };
    let load = Load::start(&cluster.servers(), &options);
    progress(&cluster, &load, 50);
    (cluster, load)
}

/// The texts of the problems or warnings of a kind.
fn texts<'a>(list: &'a Value, kind: &str) -> Vec<&'a str> {
    let of_kind = list.as_array().into_iter().flatten().filter(|it| it["kind"] == kind);
    of_kind.filter_map(|it| it["what"].as_str()).collect()
}

fn leaders_and_isrs(cluster: &Cluster) -> Vec<[Value; 3]> {
    let topic = cluster.eventually("the topic's description", || cluster.describe(TOPIC));
    let partitions = topic["partitions"].as_array().expect("it is a list").iter();
    partitions.map(|it| ["leader", "leader_epoch", "isr"].map(|field| it[field].clone())).collect()
}

#[test]
fn one_slow_node_is_named_and_left_out_until_it_recovers() {
    let (mut cluster, load) = cluster_under_load();
    let slow = cluster.controller();
    cluster.delay_fsyncs(slow, Duration::from_millis(1_200));
    wait_in_sync(&cluster, TOPIC, PARTITIONS, 2);
    for [_, _, isr] in leaders_and_isrs(&cluster) {
        assert!(!isr.as_array().expect("it is a list").contains(&slow.into()), "{isr}");
    }
    create(&cluster, "next", 1, 2, &[]);
    assert_ne!(cluster.controller(), slow);
    wait_health(&cluster, "the slow disk to be named", |health| {
        let named =
            [texts(&health["warnings"], "slow-disk"), texts(&health["problems"], "slow-disk")].concat();
        !named.is_empty() && named.iter().all(|text| text.contains(&format!("of broker {slow} ")))
    });
    progress(&cluster, &load, 200);

    cluster.delay_fsyncs(slow, Duration::ZERO);
    wait_in_sync(&cluster, TOPIC, PARTITIONS, 3);
    wait_cleared(&cluster, "slow-disk");
    conclude(&mut cluster, load, "one slow node", TOPIC, PARTITIONS);
    assert_replicas_agree(&mut cluster, "one slow node", TOPIC, PARTITIONS);
}

#[test]
fn equally_slow_nodes_keep_their_roles_and_health_names_their_disks() {
    let (mut cluster, load) = cluster_under_load();
    let before = (cluster.controller(), leaders_and_isrs(&cluster));
    cluster.ids().into_iter().for_each(|id| cluster.delay_fsyncs(id, Duration::from_millis(2_500)));
    let health = wait_health(&cluster, "all disks and the writes to be slow", |health| {
        let slow = texts(&health["problems"], "slow-disk");
        (1..=3).all(|id| slow.iter().any(|text| text.contains(&format!("of broker {id} "))))
            && !texts(&health["problems"], "slow-writes").is_empty()
    });
    assert!(health["state"] == "slow" && health["healthy"] == false, "{health}");
    progress(&cluster, &load, 200);
    assert_eq!((cluster.controller(), leaders_and_isrs(&cluster)), before, "{}", cluster.logs());

    cluster.ids().into_iter().for_each(|id| cluster.delay_fsyncs(id, Duration::ZERO));
    wait_cleared(&cluster, "slow-disk");
    conclude(&mut cluster, load, "equally slow nodes", TOPIC, PARTITIONS);
}
