//! Asks the active controller to remove deleted topics for good: when their time is over, and when this
//! broker's disks run short. Only brokers know the time, the free space, and the size of replicas.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tonic::Status;
use vltava_metadata::Image;
use vltava_model::{DirectoryId, MetadataOffset, TopicId};
use vltava_proto::v1::{ExpireDeletedTopicsRequest, ExpireDeletedTopicsResponse};

use crate::configs;
use crate::state::BrokerState;

/// The pause between two checks while there are deleted topics.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Limits a request together with the wait for its metadata.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs until the task is aborted.
pub async fn run(state: Arc<BrokerState>) {
    let mut published = state.metadata_published();
    loop {
        published.borrow_and_update();
        let image = state.image();
        if image.deleted_topics().next().is_none() {
            if published.changed().await.is_err() {
                return;
            }
            continue;
        }
        let now_ms = state.clock.certain_ms().ok();
        let (own_state, own_image) = (state.clone(), image.clone());
        // An error means that the runtime is shutting down.
        let Ok(to_free) = vltava_threads::offload(move || in_the_way(&own_state, &own_image)).await else {
            return;
        };
        let retention_ms = configs::cluster(&image, &state.options).deleted_topic_retention_ms;
        if !to_free.is_empty() || is_due(&image, retention_ms, now_ms) {
            match tokio::time::timeout(REQUEST_TIMEOUT, expire(&state, now_ms, &to_free)).await {
                Ok(Ok(())) => {}
                Ok(Err(status)) => tracing::debug!(%status, "cannot have deleted topics removed yet"),
                Err(_) => tracing::debug!("the removal of deleted topics takes long"),
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

fn is_due(image: &Image, retention_ms: u64, now_ms: Option<i64>) -> bool {
    image.deleted_topics().any(|(_, deletion)| {
        deletion.time_left_ms(retention_ms, now_ms) == 0 || now_ms.is_some_and(|now| deletion.needs_time(now))
    })
}

/// The deleted topics whose space is needed here. Blocks.
fn in_the_way(state: &BrokerState, image: &Image) -> Vec<TopicId> {
    if state.directories.is_freeing() {
        // That may be enough.
        return Vec::new();
    }
    let shortfalls = state.directories.shortfalls();
    if shortfalls.is_empty() {
        return Vec::new();
    }
    let replica = |partition| {
        let reader = state.partition(partition)?.shared().reader();
        // A replica that can't be measured counts as empty: more topics go than necessary, never too few.
        let bytes = reader.and_then(|reader| reader.size_bytes().ok()).unwrap_or(0);
        Some((state.directories.of(partition)?, bytes))
    };
    let topics = image.deleted_topics_oldest_first().into_iter().map(|(topic, _)| {
        (
            topic.id,
            topic.partitions().filter_map(|(index, _)| replica(topic.topic_partition(index))).collect(),
        )
    });
    choose(shortfalls, topics)
}

/// The first topics that make up for the shortfalls. Each comes with the directories and sizes of its local
/// replicas; one that would free nothing where it is needed stays.
fn choose(
    mut shortfalls: BTreeMap<DirectoryId, u64>,
    topics: impl Iterator<Item = (TopicId, Vec<(DirectoryId, u64)>)>,
) -> Vec<TopicId> {
    let mut chosen = Vec::new();
    for (topic, replicas) in topics {
        if !replicas.iter().any(|(directory, _)| shortfalls.contains_key(directory)) {
            continue;
        }
        chosen.push(topic);
        for (directory, bytes) in replicas {
            shortfalls.entry(directory).and_modify(|lacking| *lacking = lacking.saturating_sub(bytes));
        }
        shortfalls.retain(|_, lacking| *lacking > 0);
        if shortfalls.is_empty() {
            break;
        }
    }
    chosen
}

/// Returns once this broker has acted on the removals, so that the next check sees their effect.
async fn expire(state: &BrokerState, time_ms: Option<i64>, to_free: &[TopicId]) -> Result<(), Status> {
    let request = ExpireDeletedTopicsRequest {
        broker_id: state.node_id.get(),
        broker_epoch: state.broker_epoch().get(),
        time_ms,
        topics_to_free: to_free.iter().map(|id| id.to_wire()).collect(),
    };
    let ExpireDeletedTopicsResponse { expired, freed, metadata_offset } =
        state.controller.controller().await?.expire_deleted_topics(request).await?.into_inner();
    if let Some(first) = expired.first() {
        tracing::info!(
            topics = expired.len(),
            first,
            "deleted topics are purged: their retention has expired"
        );
    }
    if let Some(first) = freed.first() {
        tracing::warn!(
            topics = freed.len(),
            first,
            "deleted topics are purged early: less than twice log.dir.free.bytes.min is free, and they can \
             no longer be undeleted. Free some space or enlarge the disk"
        );
    }
    state.wait_for_metadata(MetadataOffset::new(metadata_offset)).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_as_many_of_the_oldest_topics_go_as_the_full_disks_need() {
        let [full, other] = [1, 2].map(DirectoryId::new);
        let topics = [
            vec![(other, 900)],
            vec![(full, 30), (full, 30), (other, 5)],
            vec![],
            vec![(full, 40)],
            vec![(full, 900)],
        ];
        let chosen = |shortfalls: &[(DirectoryId, u64)]| {
            let topics = (0..).map(TopicId::new).zip(topics.clone());
            choose(shortfalls.iter().copied().collect(), topics)
        };
        let ids = |numbers: &[u128]| numbers.iter().copied().map(TopicId::new).collect::<Vec<_>>();
        assert_eq!(chosen(&[(full, 60)]), ids(&[1]));
        assert_eq!(chosen(&[(full, 61)]), ids(&[1, 3]));
        assert_eq!(chosen(&[(full, u64::MAX)]), ids(&[1, 3, 4]));
        assert_eq!(chosen(&[(full, 1), (other, 1)]), ids(&[0, 1]));
    }
}
