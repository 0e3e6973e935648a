//! What the queues of a share group hold, for administrators: only their leaders know.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;
use vltava_broker_core::peers::Route;
use vltava_coordinator::GroupId;
use vltava_model::{NodeId, Offset, PartitionIndex, TopicId, TopicPartition};
use vltava_proto::v1::{DescribeQueuesRequest, DescribedQueue, QueueStatus, UnwrittenDeadLetters};

use super::dead_letters::leaders;
use super::queue::Queue;
use super::registry::Queues;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// A blocking key is cut to this length.
const KEY_BYTES_MAX: usize = 256;
/// Each takes a read of the log.
const KEYS_MAX: usize = 100;
/// How many groups with unwritten dead letters are reported.
const GROUPS_MAX: usize = 100;

/// Asks the leaders of these partitions. Those of a leader that does not respond are missing.
pub async fn of_group(
    queues: &Arc<Queues>,
    group: &GroupId,
    partitions: &[TopicPartition],
) -> BTreeMap<TopicPartition, QueueStatus> {
    let image = queues.state.image();
    let leaders: BTreeSet<NodeId> = partitions.iter().filter_map(|it| image.partition(*it)?.leader).collect();
    let mut tasks = JoinSet::new();
    for leader in leaders {
        tasks.spawn(on(queues.clone(), leader, group.clone()));
    }
    let entry = |queue: DescribedQueue| {
        let topic = TopicId::from_slice(&queue.topic_id)?;
        Some((TopicPartition::new(topic, PartitionIndex::new(queue.partition)), queue.status?))
    };
    tasks.join_all().await.into_iter().flatten().filter_map(entry).collect()
}

async fn on(queues: Arc<Queues>, leader: NodeId, group: GroupId) -> Vec<DescribedQueue> {
    if leader == queues.state.node_id {
        return local(&queues, &group).await;
    }
    let call = async |route: Route| {
        route.group_peer().describe_queues(DescribeQueuesRequest { group_id: group.to_string() }).await
    };
    match queues.state.peers.request(leader, RESPONSE_TIMEOUT, call).await {
        Ok(response) => response.queues,
        Err(refusal) => {
            tracing::debug!(%leader, %refusal, "a leader does not describe its queues");
            Vec::new()
        }
    }
}

pub async fn local(queues: &Queues, group: &GroupId) -> Vec<DescribedQueue> {
    let (mut described, mut keys) = (Vec::new(), 0);
    for queue in queues.of_group(group) {
        let Some(summary) = queue.summary() else { continue };
        let blocking_key = match summary.blocking_record.filter(|_| keys < KEYS_MAX) {
            Some(offset) => {
                keys += 1;
                key_at(queues, &queue, offset).await
            }
            None => None,
        };
        let status = QueueStatus {
            in_progress: summary.in_progress,
            delayed: summary.delayed,
            given_up: summary.dead_letters,
            attempts: summary.counters.deliveries,
            rejections: summary.counters.rejected,
            expiries: summary.counters.expired,
            is_full: summary.is_full,
            blocking_offset: summary.blocking_record.map(Offset::get),
            blocking_key,
        };
        let TopicPartition { topic, partition } = queue.handle.partition();
        let topic_id = topic.to_wire();
        described.push(DescribedQueue { topic_id, partition: partition.get(), status: Some(status) });
    }
    described
}

/// `None` if it can't be read: the offset says enough then.
async fn key_at(queues: &Queues, queue: &Queue, offset: Offset) -> Option<Bytes> {
    let read = leaders::read(&queues.state, queue.handle.partition(), offset).await.ok()?;
    let key = read.records.into_iter().find(|record| record.offset == offset)?.key?;
    Some(Bytes::copy_from_slice(&key[..key.len().min(KEY_BYTES_MAX)]))
}

/// The groups whose dead letters this broker can't write.
pub fn unwritten_dead_letters(queues: &Queues) -> Vec<UnwrittenDeadLetters> {
    let of_group = |queues: &[Arc<Queue>]| {
        let count = queues.iter().filter_map(|queue| queue.summary()).map(|it| it.dead_letters).sum();
        let cause = queues.iter().find_map(|queue| queue.dead_letter_error.load_full())?.message.clone();
        (count > 0).then(|| UnwrittenDeadLetters { group_id: queues[0].group.to_string(), count, cause })
    };
    let failing = queues.with_dead_letter_errors();
    failing.chunk_by(|a, b| a.group == b.group).filter_map(of_group).take(GROUPS_MAX).collect()
}
