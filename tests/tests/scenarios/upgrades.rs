//! A cluster's feature level, and the upgrade of data from below the lowest one. `tests/upgrades/finalize` tests nodes of two
//! releases.

use std::fs;
use std::path::PathBuf;

use vltava_tests::releases::Fixture;
use vltava_tests::{Cluster, ClusterOptions, Role};

use crate::backups::files;

fn level(cluster: &Cluster) -> u64 {
    let described = cluster.cli(&["cluster", "describe", "--output", "json"]).json();
    described["features"]["metadata.version"].as_u64().expect("the level is a number")
}

fn values(cluster: &Cluster, topic: &str) -> String {
    cluster.cli(&["consume", topic, "--from-beginning", "--to-end"]).ok()
}

fn one_node() -> ClusterOptions {
    ClusterOptions { nodes: vec![Role::Both], ..ClusterOptions::default() }
}

/// Starts a stopped node, which must exit with this code and say why.
#[track_caller]
fn assert_refuses(cluster: &mut Cluster, id: u32, code: i32, reason: &str) {
    cluster.spawn(id);
    assert_eq!(cluster.wait_end(id), Some(code), "{}", cluster.logs());
    assert!(cluster.log(id).contains(reason), "{}", cluster.logs());
}

#[test]
fn a_node_that_is_away_does_not_matter_to_a_cluster_at_the_highest_level() {
    let mut cluster = Cluster::start();
    cluster.kill(3);
    let found = cluster.cli(&["upgrade", "check", "--timeout", "10", "--output", "json"]).json();
    assert_eq!((&found["ready"], &found["level"]), (&true.into(), &found["highest_level"]));
    cluster.cli(&["upgrade", "finalize", "--timeout", "10"]).ok();
    cluster.assert_healthy();
}

#[test]
#[ignore = "needs the binary of release 0.6.0 as VLTAVA_EARLIER_BIN"]
fn a_cluster_with_older_data_is_upgraded_only_with_consent_and_can_go_back_until_then() {
    let earlier = PathBuf::from(std::env::var_os("VLTAVA_EARLIER_BIN").expect("VLTAVA_EARLIER_BIN is set"));
    for old_level in 1..=5 {
        let fixture = Fixture::of(&format!("0.{old_level}.0"), "killed-wal");
        let mut cluster = fixture.prepare(ClusterOptions {
            nodes: vec![Role::Both, Role::Broker, Role::Broker, Role::Controller],
            ..one_node()
        });
        fixture.install(&cluster);
        let start_earlier = |cluster: &mut Cluster, ids: &[u32]| {
            for id in ids {
                cluster.run_with(*id, Some(&earlier));
                cluster.spawn(*id);
                cluster.run_with(*id, None);
            }
            cluster.wait_ready();
            assert_eq!(level(cluster), old_level);
        };
        start_earlier(&mut cluster, &[1, 2, 3, 4]);
        let records = values(&cluster, "plain");
        cluster.cli(&["topics", "create", "added", "--replica-assignment", "2"]).ok();
        cluster.cli_with(&["produce", "added"], b"kept\n").ok();

        // A rolling upgrade, and then one with all nodes stopped.
        cluster.kill(2);
        assert_refuses(&mut cluster, 2, 79, "upgrade finalize");
        cluster.kill(4);
        assert_refuses(&mut cluster, 4, 78, "upgrade finalize");
        cluster.kill(1);
        cluster.kill(3);
        assert_refuses(&mut cluster, 1, 78, "--upgrade-data");
        start_earlier(&mut cluster, &[1, 2]);
        assert_eq!([values(&cluster, "plain"), values(&cluster, "added")], [&records, "kept\n"]);

        // Nodes 3 and 4 are lost, and broker 2 starts before its controller.
        cluster.kill(1);
        cluster.restart(2);
        cluster.spawn_with(1, &["--upgrade-data"]);
        cluster.wait_ready();
        assert_eq!(level(&cluster), 6);
        assert_eq!([values(&cluster, "plain"), values(&cluster, "added")], [&records, "kept\n"]);
    }
}

#[test]
fn a_variable_that_older_data_has_survived_needs_consent() {
    let fixture = Fixture::of("0.2.0", "stopped-wal");
    let environment = vec![("KAFKA_LOG_RETENTION_BYTES", "1000000000".to_owned())];
    let mut cluster = fixture.prepare(ClusterOptions { environment, ..one_node() });
    fixture.install(&cluster);
    assert_refuses(&mut cluster, 1, 78, "log.retention.bytes were ignored so far");
    cluster.spawn_with(1, &["--upgrade-data"]);
    cluster.wait_ready();
    assert_eq!(level(&cluster), 6);
}

/// Release 0.3.0 recorded nothing about its store.
#[test]
fn only_the_whole_store_of_older_data_is_adopted() {
    let fixture = Fixture::of("0.3.0", "stopped-wal");
    let mut cluster = fixture.prepare(one_node());
    fixture.install(&cluster);
    let (store, aside) = (cluster.scratch().join("store"), cluster.scratch().join("aside"));
    let assert_refused = |cluster: &mut Cluster, warning: &str| {
        cluster.spawn(1);
        cluster.wait_ready();
        cluster.eventually(warning, || {
            let health = cluster.cli(&["cluster", "health"]);
            health.out.contains(warning).then_some(()).ok_or(health.out)
        });
        cluster.kill(1);
        assert!(files(&store, "json").iter().all(|file| !file.ends_with("identity.json")));
    };

    fs::rename(&store, &aside).unwrap();
    fs::create_dir(&store).unwrap();
    assert_refused(&mut cluster, "the store has no manifest");
    fs::remove_dir(&store).expect("nothing was written to the empty store");
    fs::rename(&aside, &store).unwrap();

    let mut manifests = files(&store, "json");
    manifests.sort();
    let newer = Vec::from_iter(manifests[2..].iter().map(|file| (file, fs::read(file).unwrap())));
    manifests[2..].iter().try_for_each(fs::remove_file).unwrap();
    assert_refused(&mut cluster, "older than the cluster");
    newer.into_iter().try_for_each(|(file, content)| fs::write(file, content)).unwrap();

    cluster.spawn(1);
    cluster.wait_ready();
    cluster.eventually("the store to be adopted", || {
        let checked = cluster.cli(&["store", "check"]);
        (checked.code == Some(0)).then_some(()).ok_or(checked.err)
    });
    assert_eq!(values(&cluster, "tiered").lines().count(), 200);
}
