//! Reassignments under load, started by the administrator's commands, while nodes are killed.

use std::process::Child;
use std::time::{Duration, Instant};

use serde_json::Value;
use vltava_tests::cli::{self, CommandOutput};
use vltava_tests::fixtures::support::{
    RECOVERY, assert_replicas_agree, conclude, create, progress, three, wait_in_sync,
};
use vltava_tests::load::{Load, LoadOptions};
use vltava_tests::{Cluster, Role, wait};

const TOPIC: &str = "moves";
const PARTITIONS: u32 = 6;
/// Enough acks to show that a cluster makes progress.
const SOME: u64 = 200;

/// Starts a command, and returns once reassignments are in progress or it has finished.
fn begin(cluster: &Cluster, args: &[&str]) -> Child {
    let mut command = cli::command(&cluster.servers(), args).spawn().expect("it runs");
    let begun = wait::until("replicas to be on their way", RECOVERY, || {
        let listed = cluster.cli(&["topics", "reassign", "--list", "--output", "json"]);
        let listed: Value = serde_json::from_str(&listed.out).map_err(|error| error.to_string())?;
        let is_over = command.try_wait().is_ok_and(|ended| ended.is_some());
        let is_any = listed["partitions"].as_array().is_some_and(|all| !all.is_empty());
        (is_any || is_over).then_some(is_over).ok_or_else(|| listed.to_string())
    });
    let is_over = begun.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    if is_over {
        eprintln!("  {args:?} was over before anything else could happen");
    }
    command
}

/// Waits for all nodes first: replicas are planned only for live brokers.
fn decommission(cluster: &mut Cluster, id: u32, leaving: &[u32]) -> Child {
    // A broker that was decommissioned before may have left by now, and is not ready then.
    for node in cluster.ids().into_iter().filter(|node| !leaving.contains(node)) {
        cluster.wait_ready_node(node);
    }
    begin(cluster, &["brokers", "decommission", &id.to_string()])
}

/// Waits for a command, which must succeed.
fn finish(cluster: &Cluster, command: Child) {
    let ran = CommandOutput::from(command.wait_with_output().expect("it ends"));
    assert_eq!(ran.code, Some(0), "{}\n{}\n{}", ran.out, ran.err, cluster.logs());
}

/// Kills a node, checks that the load continues, and restarts it.
fn kill(cluster: &mut Cluster, load: &Load, id: u32) {
    let began = Instant::now();
    cluster.kill(id);
    progress(cluster, load, SOME);
    cluster.spawn(id);
    eprintln!("  node {id} was killed while replicas moved: {SOME} acks after {:.1?}", began.elapsed());
}

/// The number of a topic's replicas on a node's disk.
fn held(cluster: &Cluster, id: u32, topic_id: &str) -> usize {
    let names = cluster.log_dirs(id).into_iter().flat_map(|dir| dir.read_dir().expect("it is there"));
    let names = names.map(|name| name.expect("it can be read").file_name());
    names.filter(|name| name.to_string_lossy().starts_with(topic_id)).count()
}

/// Three nodes are both controller and broker. Two brokers join, get their share, and leave again. Meanwhile
/// each node is killed once, and so is one of the commands.
#[test]
fn a_cluster_grows_and_shrinks_under_load_while_each_node_is_killed_once() {
    let mut cluster = three("");
    create(&cluster, TOPIC, PARTITIONS, 3, &["segment.bytes=262144"]);
    let options =
        LoadOptions { size: 1_000, pace: Duration::from_millis(1), ..LoadOptions::new(TOPIC, PARTITIONS) };
    let load = Load::start(&cluster.servers(), &options);
    progress(&cluster, &load, 10 * SOME);
    let new = [cluster.add_node(Role::Broker), cluster.add_node(Role::Broker)];
    new.iter().for_each(|id| cluster.spawn(*id));
    cluster.wait_ready();
    let topic_id =
        cluster.describe(TOPIC).expect("it is there")["topic_id"].as_str().expect("text").to_owned();

    let rebalance = begin(&cluster, &["rebalance"]);
    kill(&mut cluster, &load, new[0]);
    kill(&mut cluster, &load, 1);
    finish(&cluster, rebalance);
    assert!(new.iter().all(|id| held(&cluster, *id, &topic_id) > 0), "new brokers have their share");

    // The command is killed midway; a second run finishes the rest.
    let mut command = decommission(&mut cluster, new[0], &[]);
    command.kill().expect("it can be killed");
    command.wait().expect("it ends");
    kill(&mut cluster, &load, 2);
    let again = decommission(&mut cluster, new[0], &new[..1]);
    let again = CommandOutput::from(again.wait_with_output().expect("it ends"));
    // On a busy machine the first run may have got to its end before it was killed.
    let had_left = again.err.contains(&format!("no broker {} is registered", new[0]));
    assert!(again.code == Some(0) || had_left, "{again:?}\n{}", cluster.logs());

    let command = decommission(&mut cluster, new[1], &new[..1]);
    kill(&mut cluster, &load, new[1]);
    kill(&mut cluster, &load, 3);
    finish(&cluster, command);

    // A decommissioned broker may have missed the removal of its last replicas. Taken back, it deletes them.
    for id in new {
        cluster.cli(&["brokers", "decommission", &id.to_string(), "--cancel"]).ok();
        let emptied =
            wait::until("replicas to be deleted", RECOVERY, || match held(&cluster, id, &topic_id) {
                0 => Ok(()),
                held => Err(format!("node {id} still has {held}")),
            });
        emptied.unwrap_or_else(|error| panic!("{error}\n{}", cluster.logs()));
    }
    wait_in_sync(&cluster, TOPIC, PARTITIONS, 3);
    conclude(&mut cluster, load, "grown and shrunk", TOPIC, PARTITIONS);
    assert_replicas_agree(&mut cluster, "grown and shrunk", TOPIC, PARTITIONS);
}
