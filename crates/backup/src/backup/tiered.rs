//! The remote store of a cluster, read as a backup: its newest catalog, and the topics and partitions that came after it.

use std::collections::{BTreeMap, BTreeSet};

use vltava_model::{ClusterId, PartitionIndex, TopicId, TopicPartition};
use vltava_proto::v1::{Catalog, CatalogPartition, CatalogTopic};
use vltava_remote_log::Manifest;
use vltava_remote_log::catalog::{CatalogSummary, Catalogs};
use vltava_remote_log::layout::{self, LogFolder};

use super::{Backup, BackupId, id_of, load_catalog, not_found};
use crate::job::{REQUESTS_AT_ONCE, try_each};
use crate::{BackupError, Job};

/// More than a cluster can have: a folder with a larger number is somebody else's.
const PARTITIONS_MAX: u32 = 1_000_000;

pub(super) async fn open(job: &Job, cluster: ClusterId) -> Result<Backup, BackupError> {
    let (store, id) = (&job.store, BackupId::Cluster(cluster));
    let catalogs = Catalogs::of_cluster(store.clone(), cluster);
    let newest = job.retry(async || catalogs.entries().await).await?.pop();
    let folders = job.retry(async || store.folders(&layout::topics(cluster)).await).await?;
    let (summary, mut catalog) = match newest {
        Some(entry) => load_catalog(job, &catalogs, entry.number).await?,
        None if folders.is_empty() => return Err(not_found(job, id)),
        None => {
            let empty = CatalogSummary {
                cluster_id: cluster,
                created_ms: 0,
                selection: Vec::new(),
                topics: 0,
                groups: 0,
                bytes: None,
                omissions: Default::default(),
            };
            (empty, Catalog::default())
        }
    };
    let marks = job.retry(async || store.list(&layout::deletion_marks(cluster)).await).await?;
    let mut gone: BTreeSet<TopicId> = marks.iter().filter_map(|mark| mark.name.parse().ok()).collect();
    gone.extend(catalog.omitted_topic_ids.iter().filter_map(|id| TopicId::from_slice(id)));
    catalog.topics.retain(|topic| !gone.contains(&id_of(topic)));

    let ids = folders.iter().filter_map(|name| name.parse().ok()).filter(|id| !gone.contains(id));
    let indexes = try_each(ids, REQUESTS_AT_ONCE, async |topic| {
        let names = job.retry(async || store.folders(&layout::topic(cluster, topic)).await).await?;
        Ok((
            topic,
            names.iter().filter_map(|name| name.parse().ok()).filter(|it| *it < PARTITIONS_MAX).collect(),
        ))
    });
    let mut stored: BTreeMap<TopicId, BTreeSet<u32>> = indexes.await?.into_iter().collect();
    let tiered = stored.keys().copied().collect();
    for topic in &mut catalog.topics {
        let count =
            stored.remove(&id_of(topic)).and_then(|indexes| indexes.last().map(|last| *last as usize + 1));
        topic.partitions.resize(topic.partitions.len().max(count.unwrap_or(0)), CatalogPartition::default());
    }

    let unknown = try_each(stored, REQUESTS_AT_ONCE, async |(topic, indexes)| {
        describe(job, cluster, topic, &indexes).await
    });
    let mut unknown: Vec<_> = unknown.await?.into_iter().flatten().collect();
    unknown.sort_by_key(|(written_ms, _)| *written_ms);
    let mut leftovers = Vec::new();
    for (written_ms, topic) in unknown {
        // A topic that the catalog lacks was created after it, or else was deleted while the store could not be reached.
        let list = if newest.is_none_or(|entry| written_ms >= entry.written_ms) {
            &mut catalog.topics
        } else {
            &mut leftovers
        };
        list.retain(|earlier| earlier.name != topic.name);
        list.push(topic);
    }
    leftovers.retain(|old| catalog.topics.iter().all(|topic| topic.name != old.name));
    Ok(Backup { id, summary, catalog, tiered, leftovers })
}

/// A topic as its newest manifest describes it, and when that was written.
async fn describe(
    job: &Job,
    cluster: ClusterId,
    topic: TopicId,
    indexes: &BTreeSet<u32>,
) -> Result<Option<(i64, CatalogTopic)>, BackupError> {
    let mut newest = None;
    for index in indexes {
        let folder = LogFolder::of(cluster, TopicPartition::new(topic, PartitionIndex::new(*index)));
        let manifests = job.retry(async || job.store.list(&folder.manifests()).await).await?;
        newest = newest.max(manifests.iter().map(|it| (it.written_ms, folder.clone())).max());
    }
    let (Some((written_ms, folder)), Some(last)) = (newest, indexes.last()) else { return Ok(None) };
    let info = job.retry(async || Manifest::load(&job.store, &folder).await).await?.topic().clone();
    let topic = CatalogTopic {
        name: info.name,
        topic_id: topic.to_bytes().to_vec().into(),
        replication_factor: info.replication_factor,
        configs: info.configs.into_iter().collect(),
        partitions: vec![CatalogPartition::default(); *last as usize + 1],
        ..CatalogTopic::default()
    };
    // A leader whose topic has just been deleted knows no name.
    Ok((!topic.name.is_empty()).then_some((written_ms, topic)))
}
