//! Clusters with racks: health, repair, maintenance of a whole rack, and acknowledgements that span racks.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use vltava_tests::cli::CommandOutput;
use vltava_tests::fixtures::support::{conclude, create, progress, wait_in_sync};
use vltava_tests::load::{Load, LoadOptions};
use vltava_tests::{Cluster, ClusterOptions, Role};

const TOPIC: &str = "orders";

/// Starts nodes with these roles, each in the rack that its letter names.
fn in_racks(roles: &[Role], racks: &str) -> Cluster {
    let extra = "leader.imbalance.check.interval.seconds = 1".to_owned();
    let mut cluster =
        Cluster::prepare(ClusterOptions { nodes: roles.to_vec(), extra, ..ClusterOptions::default() });
    for (id, rack) in (1..).zip(racks.chars()) {
        cluster.configure(id, &format!("broker.rack = \"{rack}\""));
        cluster.spawn(id);
    }
    cluster.wait_ready();
    cluster
}

fn three_racks() -> Cluster {
    in_racks(&[[Role::Both; 3], [Role::Broker; 3]].concat(), "abcabc")
}

/// At full speed, six nodes can starve a small machine. A leader that stalls then stays demoted for 30 seconds or more.
fn paced_load(cluster: &Cluster) -> Load {
    let options = LoadOptions { window: 10, pace: Duration::from_millis(10), ..LoadOptions::new(TOPIC, 6) };
    Load::start(&cluster.servers(), &options)
}

fn run(cluster: &Cluster, command: &str) -> CommandOutput {
    cluster.cli(&command.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn assert_fails(cluster: &Cluster, command: &str, code: i32, message: &str) {
    let ran = run(cluster, command);
    assert!(ran.code == Some(code) && ran.err.contains(message), "`{command}`: {ran:?}");
}

#[track_caller]
fn wait_health(cluster: &Cluster, what: &str, is_reached: impl Fn(&Value) -> bool) -> Value {
    cluster.eventually(what, || {
        let ran = run(cluster, "cluster health --output json");
        serde_json::from_str(&ran.out).ok().filter(&is_reached).ok_or_else(|| format!("{ran:?}"))
    })
}

fn has_kind(problems: &Value, kind: &str) -> bool {
    problems.as_array().into_iter().flatten().any(|problem| problem["kind"] == kind)
}

#[track_caller]
fn wait_leaders(cluster: &Cluster, expected: [u64; 2]) {
    cluster.eventually(&format!("leaders on {expected:?}"), || {
        let topic = cluster.describe(TOPIC)?;
        let partitions = topic["partitions"].as_array().into_iter().flatten();
        let leaders: BTreeSet<_> = partitions.map(|partition| partition["leader"].as_u64()).collect();
        (leaders == BTreeSet::from(expected.map(Some))).then_some(()).ok_or_else(|| topic.to_string())
    });
}

#[track_caller]
fn wait_under_spread_gauge(cluster: &Cluster, expected: usize) {
    cluster.eventually("the gauge of the rack spread", || {
        let metrics = cluster.page(1, "/metrics")?;
        let line = metrics.lines().find(|line| line.starts_with("vltava_controller_under_spread_partitions"));
        let value = line.and_then(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
        (value == Some(expected as f64)).then_some(()).ok_or_else(|| format!("{line:?}"))
    });
}

#[test]
fn after_a_rebalance_a_whole_rack_may_fail() {
    let mut cluster = three_racks();
    run(&cluster, "topics create orders --replica-assignment 1:4:2,2:5:3,3:6:4,4:1:5,5:2:6,6:3:1").ok();
    let health = wait_health(&cluster, "a healthy cluster", |health| health["healthy"] == true);
    assert!(has_kind(&health["warnings"], "rack-spread"), "{health}");
    assert_eq!(health["racks"]["any_may_fail"], false);
    wait_under_spread_gauge(&cluster, 6);
    for nodes in ["--rack a", "1,4", "1 4 --accept-pauses"] {
        assert_fails(&cluster, &format!("cluster health --before-stop {nodes}"), 1, "may not stop");
    }
    assert_fails(&cluster, "cluster health --before-stop --rack d", 3, "the racks are a, b, c");
    assert_fails(&cluster, "cluster health --before-stop", 2, "either node ids or --rack");

    let load = paced_load(&cluster);
    run(&cluster, "rebalance").ok();
    wait_under_spread_gauge(&cluster, 0);
    run(&cluster, "configs alter --cluster --add-config min.insync.racks=2").ok();
    wait_health(&cluster, "a rack to spare", |health| health["racks"]["any_may_fail"] == true);
    cluster.kill(3);
    cluster.kill(6);
    wait_health(&cluster, "the lost rack", |health| {
        health["problems"][0]["kind"] == "rack" && health["writable_partitions"] == 6
    });
    progress(&cluster, &load, 100);
    cluster.spawn(3);
    cluster.spawn(6);
    cluster.wait_ready();
    conclude(&mut cluster, load, "rack loss", TOPIC, 6);
}

#[test]
fn the_preferred_rack_is_drained_and_restarted_as_a_unit() {
    let mut cluster = three_racks();
    create(&cluster, TOPIC, 6, 3, &[]);
    let load = paced_load(&cluster);
    run(&cluster, "configs alter --cluster --add-config leader.preferred.racks=a,c").ok();
    wait_leaders(&cluster, [1, 4]);
    assert_fails(&cluster, "brokers drain --rack d", 3, "the racks are a, b, c");
    let drain = run(&cluster, "brokers drain --rack a --output json");
    assert!(!drain.err.contains("may still read"), "{drain:?}");
    assert_eq!(drain.json()["ids"], json!([1, 4]));
    wait_leaders(&cluster, [3, 6]);

    run(&cluster, "cluster health --before-stop --rack a --wait --timeout 60s").ok();
    assert_eq!([1, 4].map(|id| cluster.terminate(id)), [Some(0); 2]);
    progress(&cluster, &load, 100);
    cluster.spawn(1);
    cluster.spawn(4);
    cluster.wait_ready();
    wait_in_sync(&cluster, TOPIC, 6, 3);
    wait_leaders(&cluster, [3, 6]);
    run(&cluster, "brokers drain --rack a --undo").ok();
    wait_leaders(&cluster, [1, 4]);
    cluster.eventually("the planner to agree with the controller", || {
        let plan = run(&cluster, "rebalance --leaders-only --dry-run --output json").json();
        (plan["partitions"] == json!([])).then_some(()).ok_or_else(|| plan.to_string())
    });
    conclude(&mut cluster, load, "rack restart", TOPIC, 6);
}

#[test]
fn acknowledged_records_survive_when_one_rack_is_cut_off_and_the_other_destroyed() {
    let roles = [Role::Broker, Role::Broker, Role::Broker, Role::Broker, Role::Controller];
    let mut cluster = in_racks(&roles, "aabbc");
    let create = "topics create orders --config min.insync.racks=2 --replica-assignment";
    assert_fails(&cluster, &format!("{create} 1:2"), 1, "rack a (1, 2), rack b (3, 4)");
    run(&cluster, &format!("{create} 1:2:3:4")).ok();
    run(&cluster, "topics create pair --config min.insync.racks=2 --replica-assignment 1:3").ok();
    let preview = run(&cluster, "topics reassign pair --partition 0 --to 1,2 --dry-run");
    assert!(preview.err.contains("would be refused"), "{}", preview.err);
    run(&cluster, "topics delete pair").ok();
    cluster.cli_with(&["produce", TOPIC], b"acknowledged\n").ok();
    wait_health(&cluster, "the rack of the controller", |health| {
        health["racks"]["racks"][2]["nodes"] == json!([5])
    });

    cluster.pause(3);
    cluster.pause(4);
    let produce = ["produce", TOPIC, "--timeout", "3s"];
    assert_ne!(cluster.cli_with(&produce, b"in doubt\n").code, Some(0));
    wait_health(&cluster, "an ISR in one rack", |health| has_kind(&health["problems"], "under-min-racks"));
    let refused = cluster.cli_with(&produce, b"in doubt\n");
    assert!(refused.code != Some(0) && refused.err.contains("min.insync.racks"), "{}", refused.err);
    assert!(run(&cluster, "topics describe --only-problems").ok().contains("below-min-racks"));

    cluster.kill(1);
    cluster.kill(2);
    cluster.resume(3);
    cluster.resume(4);
    assert!(cluster.leader(TOPIC, 0) > 2);
    run(&cluster, "configs alter --topic orders --add-config min.insync.racks=1").ok();
    cluster.cli_with(&["produce", TOPIC], b"resumed\n").ok();
    let read = run(&cluster, "consume orders --from-beginning --to-end").ok();
    assert_eq!(read.replace("in doubt\n", ""), "acknowledged\nresumed\n");
    cluster.assert_healthy();
}
