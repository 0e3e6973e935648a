//! Commands that wait for long work survive the loss of the only server that they were given, at each of their steps.

use serde_json::{Value, json};
use vltava_tests::cli::{self, CommandOutput};
use vltava_tests::dying_server::DyingServer;
use vltava_tests::fixtures::scheduled_delivery::{eventually, single};
use vltava_tests::fixtures::support::{create, three};
use vltava_tests::{Cluster, Role};

const TOPIC: &str = "orders";
const THROTTLE: &str = "leader.replication.throttled.rate";

/// Runs a command that must succeed although its server dies at this call of `method`.
#[track_caller]
fn run_losing_server(cluster: &Cluster, command: &str, method: &str, call: usize) -> String {
    // With stale metadata, the command could find nothing to do and never make the call.
    cluster.wait_for_propagation();
    let server = DyingServer::start(cluster.node(1).grpc, method, call);
    let ran = cli::run(&server.address, &command.split(' ').collect::<Vec<_>>(), b"");
    assert_eq!(ran.code, Some(0), "`{command}` at call {call} of {method}: {ran:?}");
    // Metadata requests are hedged, so the command may end before the proxy has seen its last one.
    eventually(cluster, &format!("call {call} of {method}"), || {
        server.has_died().then_some(()).ok_or_else(|| format!("{ran:?}"))
    });
    ran.out
}

fn move_to(brokers: &str) -> String {
    format!("topics reassign {TOPIC} --partition 0 --to {brokers}")
}

fn run(cluster: &Cluster, command: &str) -> CommandOutput {
    cluster.cli(&command.split(' ').collect::<Vec<_>>())
}

fn wait_replicas(cluster: &Cluster, replicas: &Value) {
    cluster.wait_partition(TOPIC, 0, "the planned replicas and leader", |partition| {
        (partition["replicas"] == *replicas && partition["leader"] == replicas[0]).then_some(())
    });
}

#[test]
fn a_move_completes_whichever_response_is_lost() {
    let mut cluster = three("");
    create(&cluster, TOPIC, 1, 1, &[]);
    for (method, call) in [
        ("ListReassignments", 1),
        ("Metadata", 2),
        ("DescribeLogDirs", 1),
        ("ReassignPartitions", 1),
        ("DescribeConfigs", 1),
        ("AlterConfigs", 1),
        ("ReassignPartitions", 2),
        ("ListReassignments", 2),
        ("ElectLeaders", 1),
        ("AlterConfigs", 2),
        ("Metadata", 3),
    ] {
        let target = cluster.leader(TOPIC, 0) % 3 + 1;
        run_losing_server(
            &cluster,
            &format!("{} --throttle 50MB", move_to(&target.to_string())),
            method,
            call,
        );
        wait_replicas(&cluster, &json!([target]));
        // The command may have removed it through another broker than the one that responds here.
        eventually(&cluster, &format!("no throttle after call {call} of {method}"), || {
            let configs = run(&cluster, "configs describe --cluster").ok();
            if configs.contains(THROTTLE) { Err(configs) } else { Ok(()) }
        });
    }
    cluster.assert_healthy();
}

#[test]
fn changes_of_brokers_and_voters_complete_when_a_response_is_lost() {
    let mut cluster = three("");
    create(&cluster, TOPIC, 6, 2, &[]);
    let added = cluster.add_node(Role::Broker);
    cluster.spawn(added);
    cluster.wait_ready();
    run_losing_server(&cluster, "rebalance", "ElectLeaders", 1);
    run_losing_server(&cluster, &format!("brokers drain {added}"), "AlterConfigs", 1);
    let report = run_losing_server(&cluster, &format!("brokers decommission {added}"), "UnregisterBroker", 1);
    assert!(report.contains("has left the cluster"), "{report}");
    run_losing_server(&cluster, "upgrade finalize", "FinalizeUpgrade", 2);
    run_losing_server(&cluster, "cluster health --wait", "DescribeCluster", 1);

    let voters = || run(&cluster, "quorum describe --output json").json()["voters"].as_array().map(Vec::len);
    let follower = cluster.controller() % 3 + 1;
    run_losing_server(&cluster, &format!("quorum remove {follower}"), "RemoveVoter", 1);
    assert_eq!(voters(), Some(2));
    let add = format!("quorum add {follower}@127.0.0.1:{}", cluster.node(follower).controller);
    run_losing_server(&cluster, &add, "AddVoter", 1);
    assert_eq!(voters(), Some(3));
    // Mistakes are still errors.
    assert!(run(&cluster, &add).err.contains("DUPLICATE_VOTER"));
    assert!(run(&cluster, "quorum remove 9").err.contains("VOTER_NOT_FOUND"));
}

#[test]
fn a_move_completes_when_its_server_is_the_active_controller_and_is_killed() {
    let mut cluster = three("");
    create(&cluster, TOPIC, 1, 1, &[]);
    let server = cluster.controller();
    let source = server % 3 + 1;
    let target = source % 3 + 1;
    run(&cluster, &move_to(&source.to_string())).ok();
    let lines = format!("{}\n", "x".repeat(1_000)).repeat(5_000);
    cluster.cli_with(&["produce", TOPIC], lines.as_bytes()).ok();
    // The move can't end before the throttle is lifted.
    run(&cluster, &format!("configs alter --cluster --add-config {THROTTLE}=1024")).ok();
    let address = format!("127.0.0.1:{}", cluster.node(server).grpc);
    let command = move_to(&target.to_string());
    let child =
        cli::command(&address, &command.split(' ').collect::<Vec<_>>()).args(["--timeout", "60"]).spawn();
    eventually(&cluster, "the move to begin", || {
        let listed = run(&cluster, "topics reassign --list --output json").json();
        if listed["partitions"][0].is_object() { Ok(()) } else { Err(listed.to_string()) }
    });
    cluster.kill(server);
    run(&cluster, "topics reassign --list --wait --throttle 1GB").ok();
    CommandOutput::from(child.expect("it starts").wait_with_output().expect("it ends")).ok();
    wait_replicas(&cluster, &json!([target]));
}

#[test]
fn a_backup_and_a_restore_complete_when_a_response_is_lost() {
    let cluster = single("");
    create(&cluster, TOPIC, 1, 1, &[]);
    cluster.cli_with(&["produce", TOPIC], b"a\nb\n").ok();
    let directory = tempfile::tempdir().expect("there is room");
    let store = directory.path().display();
    run_losing_server(&cluster, &format!("backup create --to {store}"), "ExportCatalog", 1);
    for (method, call) in [("CreateTopics", 1), ("ImportBatches", 2), ("AlterConfigs", 1)] {
        run_losing_server(
            &cluster,
            &format!("backup restore --from {store} --topic {TOPIC} --as {method}"),
            method,
            call,
        );
        assert_eq!(run(&cluster, &format!("consume {method} --from-beginning --to-end")).ok(), "a\nb\n");
    }
}
