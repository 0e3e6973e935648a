//! Gives each replica of a topic that uses the remote store a task, for as long as its duty stays the same.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_core::state::{BrokerState, Configs};
use vltava_model::configs::Tiering;
use vltava_model::{LeaderEpoch, TopicId, TopicPartition};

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

impl Duty {
    fn is_same(&self, other: &Self) -> bool {
        (self.role, self.epoch) == (other.role, other.epoch)
            && Arc::ptr_eq(self.handle.shared(), other.handle.shared())
    }
}

/// Runs for as long as the broker does. A task may be aborted anywhere, as a process may be killed. Its partition gets the
/// next one only when it has ended.
pub async fn run(state: Arc<BrokerState>) {
    let mut published = state.metadata_published();
    let mut tasks = JoinSet::new();
    let mut running: BTreeMap<TopicPartition, (Duty, AbortHandle)> = BTreeMap::new();
    let mut tiered: (Arc<Configs>, Vec<(TopicId, Tiering)>) = Default::default();
    loop {
        published.borrow_and_update();
        let configs = state.configs.load_full();
        if !configs.ptr_eq(&tiered.0) {
            let topics = configs.iter().map(|(id, config)| (*id, config.tiering));
            tiered = (configs.clone(), topics.filter(|(_, tiering)| *tiering != Tiering::Off).collect());
        }
        let duties = duties(&state, &tiered.1);
        running.retain(|partition, (duty, task)| {
            if !duties.get(partition).is_some_and(|now| now.is_same(duty)) {
                task.abort();
            }
            let has_ended = task.is_finished();
            if has_ended {
                duty.handle.shared().tier().forget();
            }
            !has_ended
        });
        for (partition, duty) in duties {
            running.entry(partition).or_insert_with(|| {
                let task = tasks.spawn(task(&state, &duty));
                (duty, task)
            });
        }
        tokio::select! {
            biased;
            Some(ended) = tasks.join_next(), if !tasks.is_empty() => {
                for ended in std::iter::once(ended).chain(std::iter::from_fn(|| tasks.try_join_next())) {
                    if let Some(panic) = ended.err().and_then(|error| error.try_into_panic().ok()) {
                        std::panic::resume_unwind(panic);
                    }
                }
            }
            changed = published.changed() => if changed.is_err() {
                return;
            },
        }
    }
}

/// A deleted topic that can be restored has none: its objects stay as they are.
fn duties(state: &BrokerState, tiered: &[(TopicId, Tiering)]) -> BTreeMap<TopicPartition, Duty> {
    let image = state.image();
    let mut duties = BTreeMap::new();
    for (topic, tiering) in tiered.iter().filter_map(|(id, tiering)| Some((image.topic(*id)?, *tiering))) {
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
