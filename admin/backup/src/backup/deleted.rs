//! Finds the deleted topics of a cluster whose records are still in its tiered storage.

use std::collections::{BTreeMap, BTreeSet};

use vltava_model::configs::table::RESTORE_IN_PROGRESS;
use vltava_model::{ClusterId, TopicId};
use vltava_proto::v1::{Catalog, CatalogGroup, CatalogPartition, CatalogTopic};
use vltava_remote_log::Store;
use vltava_remote_log::catalog::Catalogs;

use super::{id_of, load_catalog, tiered};
use crate::{BackupError, Job};

/// Describes the topics in `partitions`, the most recently deleted last, and adds the positions of their groups to
/// `catalog`. A corrupted object of a deleted topic must not prevent the restore of the others, so it is skipped.
pub(super) async fn recover(
    job: &Job,
    store: &Store,
    cluster: ClusterId,
    mut partitions: BTreeMap<TopicId, BTreeSet<u32>>,
    catalog: &mut Catalog,
) -> Result<Vec<CatalogTopic>, BackupError> {
    let catalogs = Catalogs::of_cluster(store.clone(), cluster);
    let mut topics = Vec::new();
    for number in job.retry(async || catalogs.numbers().await).await?.into_iter().rev() {
        if partitions.is_empty() {
            break;
        }
        let older = match load_catalog(job, store, &catalogs, number).await {
            Err(error) if error.is_corruption() => continue,
            loaded => loaded?.1,
        };
        for mut topic in older.topics {
            let Some(indexes) = partitions.remove(&id_of(&topic)) else { continue };
            let count = indexes.last().map_or(0, |last| *last as usize + 1).max(topic.partitions.len());
            topic.partitions.resize(count, CatalogPartition::default());
            add_positions(&mut catalog.groups, &older.groups, &topic);
            topics.push(topic);
        }
    }
    // No catalog that is still kept lists these.
    for (id, indexes) in partitions {
        let topic = match tiered::describe(job, store, cluster, id, &indexes).await {
            Err(error) if error.is_corruption() => continue,
            described => described?.map(|(_, topic)| topic),
        };
        topics.extend(topic.filter(|topic| !topic.configs.contains_key(RESTORE_IN_PROGRESS.name())));
    }
    topics.reverse();
    Ok(topics)
}

fn add_positions(groups: &mut Vec<CatalogGroup>, older: &[CatalogGroup], topic: &CatalogTopic) {
    for group in older {
        let positions =
            Vec::from_iter(group.positions.iter().filter(|it| it.topic_id == topic.topic_id).cloned());
        if positions.is_empty() {
            continue;
        }
        match groups.iter_mut().find(|it| it.group_id == group.group_id) {
            Some(known) if known.is_share_group != group.is_share_group => {}
            Some(known) => {
                known.positions.retain(|it| it.topic_id != topic.topic_id);
                known.positions.extend(positions);
            }
            None => groups.push(CatalogGroup {
                group_id: group.group_id.clone(),
                is_share_group: group.is_share_group,
                positions,
            }),
        }
    }
}
