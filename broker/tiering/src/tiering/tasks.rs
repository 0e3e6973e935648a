//! Gives each replica of a topic that uses the remote store a task, for as long as its duty stays the same.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::time::Instant;
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_core::state::{BrokerState, Configs};
use vltava_broker_core::supervisor::partitions::TopicSelection;
use vltava_broker_core::supervisor::{self, Handover, Service};
use vltava_model::configs::Tiering;
use vltava_model::{LeaderEpoch, TopicPartition};

use super::replica::TieredReplica;
use super::{follower, leader, repair};

#[derive(Clone, Copy, PartialEq, Eq)]
enum TierRole {
    Leader,
    Follower,
    /// The leader of a topic that no longer uses the store.
    Clearing,
}

struct Duty {
    role: TierRole,
    epoch: LeaderEpoch,
    handle: PartitionHandle,
}

impl PartialEq for Duty {
    fn eq(&self, other: &Self) -> bool {
        (self.role, self.epoch) == (other.role, other.epoch)
            && Arc::ptr_eq(self.handle.shared(), other.handle.shared())
    }
}

/// Runs for as long as the broker does.
pub async fn run(state: Arc<BrokerState>) {
    let topics = TopicSelection::new(|config| config.tiering != Tiering::Off);
    supervisor::run(state.metadata_published(), TieringService { state, topics }).await;
}

struct TieringService {
    state: Arc<BrokerState>,
    topics: TopicSelection,
}

impl Service for TieringService {
    type Duty = Duty;

    /// A request to the store can hang, and every step already has to tolerate a crash.
    const HANDOVER: Handover = Handover::Abort;

    fn duties(&mut self) -> BTreeMap<TopicPartition, Duty> {
        duties(&self.state, self.topics.current(&self.state))
    }

    fn start(&mut self, duty: &Duty) -> BoxFuture<'static, ()> {
        task(&self.state, duty)
    }

    fn release(&mut self, duty: &Duty) {
        duty.handle.shared().tier().forget();
    }
}

/// A deleted topic that can be restored has none: its objects stay as they are.
fn duties(state: &BrokerState, tiered: &Configs) -> BTreeMap<TopicPartition, Duty> {
    let image = state.image();
    let mut duties = BTreeMap::new();
    for (topic, tiering) in tiered.iter().filter_map(|(id, config)| Some((image.topic(*id)?, config.tiering)))
    {
        for (index, led) in topic.partitions() {
            let partition = topic.topic_partition(index);
            let role = match (tiering.is_enabled(), led.leader == Some(state.node_id)) {
                (true, true) => TierRole::Leader,
                (true, false) => TierRole::Follower,
                (false, true) if state.remote.is_some() => TierRole::Clearing,
                (false, _) => continue,
            };
            duties.extend(
                state
                    .partition(partition)
                    .map(|handle| (partition, Duty { role, epoch: led.leader_epoch, handle })),
            );
        }
    }
    duties
}

/// It never ends by itself.
fn task(state: &Arc<BrokerState>, duty: &Duty) -> BoxFuture<'static, ()> {
    let Some(remote) = state.remote.clone() else {
        let why = format!(
            "node {} has no store: set remote.log.storage.url in its config file, and start it again",
            state.node_id
        );
        duty.handle.shared().tier().update_status(|status| status.hold = Some((Instant::now(), why)));
        return Box::pin(std::future::pending());
    };
    let replica = TieredReplica::new(state.clone(), remote, duty.handle.clone(), duty.epoch);
    match duty.role {
        TierRole::Leader => Box::pin(async move {
            tokio::join!(leader::run(replica.clone()), repair::run(replica));
        }),
        TierRole::Follower => Box::pin(follower::run(replica)),
        TierRole::Clearing => Box::pin(async move {
            leader::clear(replica).await;
            std::future::pending().await
        }),
    }
}
