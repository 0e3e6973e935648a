//! Finds the topics and partitions that were created after the copy to which a cluster was rolled back.

use futures_util::{StreamExt, TryStreamExt};
use vltava_metadata::Image;
use vltava_model::{ClusterId, PartitionIndex, TopicId, TopicPartition};
use vltava_proto::v1::StoreFinding;
use vltava_remote_log::layout::{self, LogFolder};
use vltava_remote_log::{Manifest, Store, StoreError};

use super::survey::topic_folders;

const TOPICS_AT_ONCE: usize = 16;

/// Returns one finding for each such topic. None counts as data loss, because an adoption leaves their objects alone.
pub async fn find(store: &Store, cluster: ClusterId, image: &Image) -> Result<Vec<StoreFinding>, StoreError> {
    let topics = futures_util::stream::iter(topic_folders(store, cluster).await?);
    let findings: Vec<_> = topics
        .map(|topic| examine(store, cluster, image, topic))
        .buffered(TOPICS_AT_ONCE)
        .try_collect()
        .await?;
    Ok(findings.into_iter().flatten().collect())
}

async fn examine(
    store: &Store,
    cluster: ClusterId,
    image: &Image,
    topic: TopicId,
) -> Result<Option<StoreFinding>, StoreError> {
    let folders = store.folders(&layout::topic(cluster, topic)).await?;
    let Some(last) = folders.iter().filter_map(|name| name.parse::<u32>().ok()).max() else {
        return Ok(None);
    };
    let partition = TopicPartition::new(topic, PartitionIndex::new(last));
    if image.partition(partition).is_some() {
        return Ok(None);
    }
    let count = u64::from(last) + 1;
    let finding = StoreFinding { partition: Some(last), ..StoreFinding::default() };
    Ok(Some(match image.stored_topic(topic) {
        Some(known) => StoreFinding {
            topic: known.name.to_string(),
            problem: format!("the store has {count} partitions of this topic, but the cluster has fewer"),
            action: format!(
                "They stay in the store. To serve them, run `vltava topics alter --partitions {count}` for the topic, then adopt the store."
            ),
            ..finding
        },
        None => StoreFinding {
            topic: Manifest::load(store, &LogFolder::of(cluster, partition)).await?.topic().name.clone(),
            problem: "the store has this topic, but the cluster does not".to_owned(),
            action: format!(
                "It stays in the store. To serve it, run `vltava backup restore --from STORE --backup {cluster} --topic {topic}`."
            ),
            ..finding
        },
    }))
}
