//! The cluster's memory for subscribers that wait for records.

use std::convert::Infallible;

use tokio::task::JoinSet;
use vltava_proto::pubsub::PublishRequest;

use super::subscribe::Subscriber;
use super::{TOPIC, TopicCluster};
use crate::Fallible;
use crate::rows::wide::SETTLING_TIME;
use crate::rows::{Load, bare};
use crate::runtime::run_step;

/// One at each leader, with one record each.
const PARTITIONS: u32 = 3;
/// How many subscribers join at a time.
const WAVE_SIZE: usize = 10;

type IdleSubscribers = JoinSet<Fallible<Infallible>>;

pub fn memory(load: &mut Load<'_, '_>) -> Fallible<Vec<f64>> {
    let nodes = TopicCluster::new(load.cluster, PARTITIONS)?;
    let request = PublishRequest::new(TOPIC, nodes.records());
    run_step(async { Fallible::Ok(nodes.connect_pubsub()?.publish(request).await?) })?;
    bare::expect(&nodes.topic, PARTITIONS.into())?;
    let mut subscribers = IdleSubscribers::new();
    let mut kilobytes_with = |count| -> Fallible<f64> {
        while subscribers.len() < count {
            run_step(add_wave(&nodes, &mut subscribers))?;
        }
        std::thread::sleep(SETTLING_TIME);
        if let Some(ended) = subscribers.try_join_next() {
            ended??;
        }
        Ok(nodes.cluster.memory_kb("RssAnon")?.iter().sum())
    };
    // The first subscribers create `__consumer_offsets`, which is a fixed cost.
    let baseline = kilobytes_with(WAVE_SIZE)?;
    [100, 1_000]
        .into_iter()
        .map(|count| Ok((kilobytes_with(WAVE_SIZE + count)? - baseline) / count as f64))
        .collect()
}

/// Returns when the new subscribers have received all records, which proves that they have their partitions.
async fn add_wave(nodes: &TopicCluster<'_>, subscribers: &mut IdleSubscribers) -> Fallible<()> {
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
