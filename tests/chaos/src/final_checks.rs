//! The end of a run: all faults are healed, and the cluster must recover within a timeout, with no data
//! missing.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;
use vltava_history::replicas;
use vltava_load::moves::ExpectedReplicas;
use vltava_proto::v1::{Repair, RepairState};

use crate::Fallible;
use crate::cluster::Role;
use crate::cluster_view::PartitionView;
use crate::faults::{DataLoss, Testbed};
use crate::load::{Load, LoadOptions, Topic, UNTRIMMED_TOPIC, read_everything};
use crate::run_log::RunLog;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How often the log says what is still pending.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// For the final read.
const READ_TIMEOUT: Duration = Duration::from_secs(240);
/// The length of a topic id in the name of a replica's directory.
const TOPIC_ID_DIGITS: usize = 32;
/// For a node's clean shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(60);

/// Restores all links and disks, and resumes or starts every node.
pub fn heal(testbed: &mut Testbed) -> Fallible<()> {
    testbed.cluster.net.restore_all()?;
    let nodes: Vec<u32> = testbed.cluster.nodes().iter().map(|node| node.id).collect();
    for node in nodes {
        testbed.cluster.node(node).disk.update_faults(|faults| *faults = Default::default());
        testbed.cluster.resume(node)?;
        testbed.may_exit.remove(&node);
        testbed.cluster.start(node)?;
    }
    Ok(())
}

pub fn wait_ready(testbed: &mut Testbed, timeout: Duration) -> Fallible<()> {
    let deadline = Instant::now() + timeout;
    loop {
        let waiting = unready_nodes(testbed);
        if waiting.is_empty() {
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(format!("not ready within {timeout:?}: {}", waiting.join("; ")).into());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn unready_nodes(testbed: &Testbed) -> Vec<String> {
    testbed.cluster.nodes().iter().filter_map(|node| testbed.cluster.check_ready(node.id).err()).collect()
}

/// The conditions for a full recovery that are not met yet.
fn unmet_conditions(testbed: &Testbed, load: &Load, healed_at: vltava_history::At) -> Vec<String> {
    let mut unmet = unready_nodes(testbed);
    match testbed.view.quorum() {
        Ok(quorum) => {
            let controllers = testbed.cluster.ids(Role::Controller).len();
            if quorum.leader_id.is_none() || quorum.voters.len() != controllers {
                unmet.push(format!(
                    "the quorum has {} voters, leader {:?}",
                    quorum.voters.len(),
                    quorum.leader_id
                ));
            }
        }
        Err(error) => unmet.push(format!("the quorum can't be described: {error}")),
    }
    match testbed.view.partitions() {
        Ok(partitions) => {
            let broken = partitions.iter().filter(|partition| !partition.is_fully_replicated());
            unmet.extend(broken.map(|PartitionView { topic, index, leader, replicas, isr, .. }| {
                format!("{topic}-{index}: leader {leader:?}, in sync {isr:?} of {replicas:?}")
            }));
        }
        Err(error) => unmet.push(format!("the metadata request failed: {error}")),
    }
    match testbed.view.healing() {
        Ok(plan) => {
            // With an operator, the delays are longer than the run.
            let is_due = |repair: &Repair| match repair.state() {
                RepairState::Running => true,
                RepairState::Delayed | RepairState::Preparing => !testbed.has_operator,
                _ => false,
            };
            unmet.extend(plan.repairs.into_iter().filter(is_due).map(|repair| repair.description));
        }
        Err(error) => unmet.push(format!("self-healing can't be described: {error}")),
    }
    // A flipped bit that no node has read need not be repaired.
    let open = testbed.data_losses.iter().filter(|loss| !matches!(loss, DataLoss::FlippedBit { .. }));
    unmet.extend(open.map(|loss| format!("not repaired: {loss:?}")));
    unmet.extend(load.stalled_since(healed_at));
    if load.moves.as_ref().is_some_and(|moves| !moves.is_over()) {
        unmet.push("replicas are still being moved".to_owned());
    }
    unmet
}

/// Returns how long the cluster took to recover fully, or logs a violation if that takes longer than
/// `timeout`.
pub fn wait_recovered(
    testbed: &mut Testbed,
    load: &Load,
    run_log: &RunLog,
    timeout: Duration,
) -> Fallible<Option<Duration>> {
    let began = Instant::now();
    let healed_at = run_log.now();
    if let Some(moves) = &load.moves {
        testbed.filled_disks.iter().for_each(|node| moves.expected_replicas.note_full_disk(*node));
        moves.end();
    }
    let mut log_at = began + LOG_INTERVAL;
    loop {
        let exits = testbed.cluster.exits()?;
        testbed.record_exits(exits);
        std::mem::take(&mut testbed.unexpected_exits).iter().for_each(|exit| run_log.violation(exit));
        testbed.check_repairs()?;
        let unmet = unmet_conditions(testbed, load, healed_at);
        if unmet.is_empty() {
            run_log.log(&format!("recovered {:.1?} after the last fault", began.elapsed()));
            return Ok(Some(began.elapsed()));
        }
        if began.elapsed() > timeout {
            run_log.violation(&format!(
                "not recovered within {timeout:?} of the last fault: {}",
                unmet.join("; ")
            ));
            return Ok(None);
        }
        if Instant::now() > log_at {
            log_at += LOG_INTERVAL;
            run_log.log(&format!("not recovered yet: {}", unmet.join("; ")));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[derive(Default, Debug)]
pub struct ReplicaComparison {
    /// Records that all replicas of their partition agree on.
    pub records: u64,
    pub replicas: usize,
}

/// Stops the load, reads everything, shuts the nodes down cleanly and compares their disks.
pub fn verify(
    testbed: &mut Testbed,
    load: Load,
    options: &LoadOptions,
    run_log: &Arc<RunLog>,
    runtime: &Runtime,
) -> Fallible<ReplicaComparison> {
    run_log.log("stopping the load");
    let wishes = load.moves.as_ref().map(|moves| moves.expected_replicas.clone()).unwrap_or_default();
    let pubsub = load.pubsub.clone();
    let topics = runtime.block_on(load.end());
    if let Some(pubsub) = pubsub {
        runtime.block_on(async { Box::pin(pubsub.finish(tokio::time::Instant::now() + READ_TIMEOUT)).await });
        println!("PubSub: {}", pubsub.summary());
    }
    // Deleted topics have been kept through all faults. Their files have to be gone by the end of the read.
    if let Err(error) = testbed.view.purge_deleted_topics() {
        run_log.log(&format!("deleted topics can't be purged, so their files may be left: {error}"));
    }
    run_log.log("reading everything");
    runtime.block_on(read_everything(options, run_log, &topics, READ_TIMEOUT));
    run_log.finish()?;
    let partitions = testbed.view.partitions()?;
    run_log.log("shutting the nodes down, comparing replicas");
    let exits = testbed.cluster.exits()?;
    testbed.record_exits(exits);
    std::mem::take(&mut testbed.unexpected_exits).iter().for_each(|exit| run_log.violation(exit));
    // The controllers have the lowest ids, and brokers need them to shut down.
    let nodes: Vec<u32> = testbed.cluster.nodes().iter().rev().map(|node| node.id).collect();
    for node in nodes {
        match testbed.cluster.terminate(node, SHUTDOWN_TIMEOUT) {
            Ok(None | Some(0)) => {}
            Ok(code) => run_log.violation(&format!("node {node} exited with {code:?} after SIGTERM")),
            Err(error) => run_log.violation(&error.to_string()),
        }
    }
    for (node, line) in testbed.cluster.panics() {
        run_log.violation(&format!("node {node} panicked: {line}"));
    }
    for loss in std::mem::take(&mut testbed.data_losses) {
        if let DataLoss::FlippedBit { node, flipped_bit } = loss {
            run_log.log(&format!(
                "restoring an undetected flipped bit on node {node}: {}",
                flipped_bit.path.display()
            ));
            testbed.cluster.node_mut(node).disk.restore_bit(&flipped_bit)?;
        }
    }
    let brokers = testbed.cluster.ids(Role::Broker).into_iter();
    let dirs: Vec<(u32, PathBuf)> =
        brokers.map(|id| (id, testbed.cluster.node(id).disk.path().join("log"))).collect();
    check_placement(&dirs, &partitions, &wishes, run_log)?;
    if options.has_tiers {
        check_records_left_disks(&dirs, &topics, run_log);
    }
    Ok(compare_replicas(&dirs, &topics, run_log))
}

/// Otherwise the final read would have passed without the remote store.
fn check_records_left_disks(dirs: &[(u32, PathBuf)], topics: &[Topic], run_log: &RunLog) {
    let topic = topics.iter().find(|topic| topic.name == UNTRIMMED_TOPIC).expect("it is never deleted");
    for (index, (node, dir)) in
        (0..topic.partitions.len()).flat_map(|it| dirs.iter().map(move |dir| (it, dir)))
    {
        if dir.join(format!("{}-{index}/{:020}.log", topic.id, 0)).exists() {
            run_log.violation(&format!("node {node} still has the first segment of {}-{index}", topic.name));
        }
    }
}

/// Partitions must have the replicas that were requested last, and brokers must store no others.
fn check_placement(
    dirs: &[(u32, PathBuf)],
    partitions: &[PartitionView],
    wishes: &ExpectedReplicas,
    run_log: &RunLog,
) -> Fallible<()> {
    for PartitionView { topic, index, replicas, .. } in partitions {
        if let Some(objection) = wishes.find_mismatch(topic, index.get(), replicas) {
            run_log.violation(&objection);
        }
    }
    for (node, dir) in dirs {
        let assigned = partitions.iter().filter(|partition| partition.replicas.contains(node));
        let assigned: BTreeSet<String> =
            assigned.map(|partition| format!("{}-{}", partition.id, partition.index)).collect();
        let mut stored = BTreeSet::new();
        for entry in fs::read_dir(dir)? {
            let name = entry?.file_name().to_string_lossy().into_owned();
            // Other directories have no topic id in their names.
            if name.split_once('-').is_some_and(|(id, _)| id.len() == TOPIC_ID_DIGITS) {
                stored.insert(name);
            }
        }
        if stored != assigned {
            let extra: Vec<_> = stored.difference(&assigned).collect();
            let missing: Vec<_> = assigned.difference(&stored).collect();
            run_log.violation(&format!("node {node} still has {extra:?}, and lacks {missing:?}"));
        }
    }
    Ok(())
}

fn compare_replicas(dirs: &[(u32, PathBuf)], topics: &[Topic], run_log: &RunLog) -> ReplicaComparison {
    let mut comparison = ReplicaComparison::default();
    for topic in topics {
        for index in 0..topic.partitions.len() {
            match replicas::compare(dirs, &format!("{}-{index}", topic.id)) {
                Ok(agreed) => {
                    comparison.records += agreed.records;
                    comparison.replicas += agreed.replicas;
                }
                Err(error) => run_log.violation(&format!("replicas of {} differ: {error}", topic.name)),
            }
        }
    }
    comparison
}
