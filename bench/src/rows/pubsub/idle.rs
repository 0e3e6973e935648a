//! The cluster's memory for subscribers that wait for records.

use std::convert::Infallible;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::task::JoinSet;
use vltava_proto::pubsub::PublishRequest;

use super::subscribe::Subscriber;
use super::{TOPIC, TopicCluster, run_step};
use crate::report::{Row, Target};
use crate::rows::Bench;
use crate::rows::memory::SETTLING_TIME;
use crate::{Fallible, topics};

/// One at each leader, with one record each.
const PARTITIONS: u32 = 3;
/// How many subscribers join at a time.
const WAVE_SIZE: usize = 10;

type IdleSubscribers = JoinSet<Fallible<Infallible>>;

pub fn memory(bench: &Bench, row: &mut Row) -> Fallible<()> {
    row.setting = format!(
        "3 nodes; subscribers at one broker, each with its own connection, its own group and {PARTITIONS} partitions, \
         {SETTLING_TIME:?} after reading a record from each; the anonymous memory of all nodes above that with \
         {WAVE_SIZE} subscribers"
    );
    // The usual soft limit of 1,024 open files is too low for the connections.
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;
    let nodes = TopicCluster::start(bench, PARTITIONS)?;
    let request = PublishRequest::new(TOPIC, nodes.records());
    run_step(bench, async { Ok(nodes.connect_pubsub()?.publish(request).await?) })?;
    topics::verify(&bench.runtime, &nodes.cluster.servers(), TOPIC, PARTITIONS.into())?;
    let mut subscribers = IdleSubscribers::new();
    let mut megabytes_with = |count| -> Fallible<f64> {
        while subscribers.len() < count {
            run_step(bench, add_wave(&nodes, &mut subscribers))?;
        }
        std::thread::sleep(SETTLING_TIME);
        if let Some(ended) = subscribers.try_join_next() {
            ended??;
        }
        Ok(nodes.cluster.usage()?.iter().map(|usage| usage.anonymous_mb).sum())
    };
    // The first subscribers create `__consumer_offsets`, which is a fixed cost.
    let baseline = megabytes_with(WAVE_SIZE)?;
    for count in [100, 1_000] {
        let added = megabytes_with(WAVE_SIZE + count)? - baseline;
        row.record(&format!("each of {count}"), "kB", Target::AtMost(200.0), added * 1e3 / count as f64);
    }
    Ok(())
}

/// Returns when the new subscribers have received all records, which proves that they have their partitions.
async fn add_wave(nodes: &TopicCluster, subscribers: &mut IdleSubscribers) -> Fallible<()> {
    let mut joining = JoinSet::new();
    for index in subscribers.len()..subscribers.len() + WAVE_SIZE {
        let pubsub = nodes.connect_pubsub()?;
        joining.spawn(async move {
            let mut subscriber = Subscriber::join(pubsub, &format!("idle-{index}")).await?;
            let mut records = 0;
            while records < PARTITIONS as usize {
                records += subscriber.acknowledge_next().await?.records.len();
            }
            Fallible::Ok(subscriber)
        });
    }
    for subscriber in joining.join_all().await {
        let mut subscriber = subscriber?;
        subscribers.spawn(async move {
            while subscriber.acknowledge_next().await?.records.is_empty() {}
            Err("a record was delivered twice".into())
        });
    }
    Ok(())
}
