//! The gaps that failures leave in a steady stream of acknowledgements.

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use vltava_client::{Admin, Producer, ProducerOptions, Record};
use vltava_kafka::messages::describe_quorum_request::{DescribeQuorumRequest, TopicData};
use vltava_model::ErrorCode;
use vltava_proto::v1::NewTopic;

use super::{Load, bare};
use crate::Fallible;
use crate::connection::Connection;
use crate::runtime::{RUNTIME, run_step, wait_until};
use crate::systems::Cluster;
use crate::topics::{Topic, led_by};

/// Longer than the default of `broker.session.timeout.ms`.
const OBSERVED_TIME: Duration = Duration::from_secs(4);

/// The longest time in seconds between two acknowledgements during and after `disturb`. A default Rust producer
/// sends a record per millisecond to the topic's only partition, and none may be lost or duplicated.
pub fn longest_gap(
    load: &mut Load<'_, '_>,
    topic: &Topic,
    disturb: impl FnOnce(&mut Cluster<'_>) -> Fallible<()>,
) -> Fallible<f64> {
    let _entered = RUNTIME.enter();
    let producer = Producer::new(load.cluster.client()?, ProducerOptions::default());
    let (outcomes, received) = mpsc::channel();
    let is_over = AtomicBool::new(false);
    let send = || -> Fallible<()> {
        while !is_over.load(Ordering::Relaxed) {
            let outcomes = outcomes.clone();
            // The receiver is gone only if the row has already failed.
            let on_ack = move |outcome: Result<_, _>| drop(outcomes.send(outcome.map(|_| Instant::now())));
            run_step(
                producer.send_with(Record::new(&topic.name).value(bare::VALUE.clone()), Box::new(on_ack)),
            )?;
            std::thread::sleep(Duration::from_millis(1));
        }
        RUNTIME.block_on(producer.flush());
        Ok(())
    };
    let disturbed_at = std::thread::scope(|scope| {
        let sending = scope.spawn(send);
        wait_before_fault(load);
        let began = Instant::now();
        let disturbed = disturb(load.cluster);
        std::thread::sleep(OBSERVED_TIME);
        is_over.store(true, Ordering::Relaxed);
        disturbed.and(sending.join().expect("the thread does not panic")).map(|()| began)
    })?;
    let acks = received.try_iter().collect::<Result<Vec<_>, _>>()?;
    bare::expect(&Topic::wait_for(load.cluster, &topic.name, 1)?, acks.len() as u64)?;
    let gaps = acks.windows(2).filter(|pair| pair[1] > disturbed_at).map(|pair| pair[1] - pair[0]);
    Ok(gaps.max().ok_or("nothing was acknowledged")?.as_secs_f64())
}

/// The jitter keeps the fault from always coming at the same point between two heartbeats.
pub fn wait_before_fault(load: &Load<'_, '_>) {
    let jitter = Duration::from_millis(RandomState::new().hash_one(0) % 500);
    std::thread::sleep(load.span.time + jitter);
}

/// The three nodes, starting with the active controller.
pub fn controller_first(cluster: &Cluster<'_>) -> Fallible<Vec<usize>> {
    Ok(led_by(quorum_leader(cluster)?.node))
}

pub struct QuorumLeader {
    pub node: usize,
    pub term: i32,
}

pub fn quorum_leader(cluster: &Cluster<'_>) -> Fallible<QuorumLeader> {
    let topic =
        TopicData { topic_name: "__cluster_metadata".to_owned(), partitions: vec![Default::default()] };
    let response =
        Connection::open(cluster.address())?.call(1, &DescribeQuorumRequest { topics: vec![topic] })?;
    let log = response.topics.first().and_then(|topic| topic.partitions.first());
    let log = log.filter(|log| log.error_code == 0 && log.leader_id > 0);
    let log = log.ok_or_else(|| format!("no controller is active: {response:?}"))?;
    Ok(QuorumLeader { node: log.leader_id as usize, term: log.leader_epoch })
}

#[derive(Clone, Copy)]
pub enum FaultTarget {
    Leader,
    Follower,
    /// A leader that is also the active controller.
    LeaderAndController,
}

pub fn kill(load: &mut Load<'_, '_>, victim: FaultTarget) -> Fallible<Vec<f64>> {
    fail(load, victim, |cluster, id| {
        cluster.kill(id);
        Ok(())
    })
}

pub fn stop(load: &mut Load<'_, '_>, victim: FaultTarget) -> Fallible<Vec<f64>> {
    fail(load, victim, |cluster, id| cluster.pause(id, true))
}

fn fail(
    load: &mut Load<'_, '_>,
    victim: FaultTarget,
    fault: fn(&mut Cluster<'_>, usize) -> Fallible<()>,
) -> Fallible<Vec<f64>> {
    let nodes = controller_first(load.cluster)?;
    let leader = if matches!(victim, FaultTarget::LeaderAndController) { nodes[0] } else { nodes[1] };
    let failing = if matches!(victim, FaultTarget::Follower) { nodes[2] } else { leader };
    let topic = Topic::create_assigned(load.cluster, "probed", &[led_by(leader)])?;
    Ok(vec![longest_gap(load, &topic, |cluster| fault(cluster, failing))?])
}

pub fn rolling_restart(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let topic = Topic::create_assigned(load.cluster, "probed", &[led_by(1)])?;
    let gap = longest_gap(load, &topic, |cluster| {
        (1..=cluster.count()).try_for_each(|id| {
            cluster.terminate(id)?;
            cluster.spawn(id)?;
            cluster.wait_ready()?;
            topic.wait_for_replicas(cluster, |_| true)
        })
    })?;
    Ok(vec![gap])
}

pub fn kill_controller(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let admin = Admin::new(load.cluster.client()?);
    run_step(admin.describe_cluster())?;
    wait_before_fault(load);
    let controller = controller_first(load.cluster)?[0];
    let began = Instant::now();
    load.cluster.kill(controller);
    // Two replicas, so that the surviving nodes can hold them.
    let topic = NewTopic {
        name: "next".to_owned(),
        partition_count: 1,
        replication_factor: 2,
        ..NewTopic::default()
    };
    wait_until("a new topic", || match RUNTIME.block_on(admin.create_topic(topic.clone())) {
        Err(error) if error.code() != ErrorCode::TopicAlreadyExists => Err(error.into()),
        _ => Ok(true),
    })?;
    Ok(vec![began.elapsed().as_secs_f64()])
}
