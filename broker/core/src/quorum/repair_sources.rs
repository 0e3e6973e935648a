//! Confirms that a partition's leader is serving before this broker deletes its damaged replica.
//!
//! The metadata are not enough: the controller can elect a broker that is down or has yet to report its own damage.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use vltava_metadata::Image;
use vltava_model::{ErrorCode, NodeId, Refusal, TopicPartition};
use vltava_proto::status::code_of;
use vltava_proto::v1::OffsetQuery;

use crate::damage_tracker::RepairAction;
use crate::state::BrokerState;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs until the task is aborted.
pub async fn run(state: Arc<BrokerState>) {
    loop {
        state.damages.wait_for_damage().await;
        tokio::time::sleep(POLL_INTERVAL).await;
        let image = state.image();
        let mut by_leader = BTreeMap::<NodeId, Vec<TopicPartition>>::new();
        for id in state.damages.partitions() {
            if let Some(partition) = image.partition(id)
                && let Some(leader) = partition.leader
                && state.damages.action(id, state.node_id, partition) == RepairAction::AwaitingLeader
            {
                by_leader.entry(leader).or_default().push(id);
            }
        }
        let checks =
            by_leader.into_iter().map(|(leader, partitions)| check(&state, &image, leader, partitions));
        for refusal in join_all(checks).await.into_iter().filter_map(Result::err) {
            tracing::debug!(?refusal, "keeping corrupted replicas until their leader responds");
        }
    }
}

/// The partitions must be sorted by topic.
async fn check(
    state: &BrokerState,
    image: &Image,
    leader: NodeId,
    partitions: Vec<TopicPartition>,
) -> Result<(), Refusal> {
    let confirm = |id: TopicPartition| {
        if let Some(partition) = image.partition(id) {
            state.damages.confirm_leader(id, partition.leader_epoch);
        }
    };
    let topics: Vec<_> = partitions.chunk_by(|a, b| a.topic == b.topic).collect();
    for ids in topics {
        let Some(topic) = image.topic(ids[0].topic) else {
            // Leaders do not serve a deleted topic, so only the metadata can decide.
            ids.iter().copied().for_each(confirm);
            continue;
        };
        let queries = ids.iter().map(|id| OffsetQuery { partition: id.partition.get(), at: None }).collect();
        let results = state.peers.list_offsets(leader, topic, queries).await?;
        for (id, result) in ids.iter().zip(results) {
            // The leader may need this replica before it knows its high watermark.
            if result.error.is_none_or(|error| code_of(&error) == ErrorCode::OffsetNotAvailable) {
                confirm(*id);
            }
        }
    }
    Ok(())
}
