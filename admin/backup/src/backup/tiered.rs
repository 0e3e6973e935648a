//! The remote store of a cluster, read as a backup: its newest catalog, and the topics and partitions that came after it.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use vltava_model::configs::table::REMOTE_STORAGE_ENABLE;
use vltava_model::{ClusterId, PartitionIndex, TopicId, TopicPartition};
use vltava_proto::v1::{Catalog, CatalogPartition, CatalogTopic};
use vltava_remote_log::backup_log::{data_objects, list_objects};
use vltava_remote_log::catalog::{CatalogSummary, Catalogs};
use vltava_remote_log::layout::{self, LogFolder};
use vltava_remote_log::{Manifest, Store};

use super::{Backup, BackupId, deleted, id_of, load_catalog, not_found, partition_of};
use crate::job::{REQUESTS_AT_ONCE, try_each};
use crate::{BackupError, Job};

/// More than a cluster can have: a folder with a larger number is somebody else's.
const PARTITIONS_MAX: u32 = 1_000_000;

pub(crate) fn is_tiered(configs: &HashMap<String, String>) -> bool {
    configs.get(REMOTE_STORAGE_ENABLE.name()).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

pub(super) async fn open(job: &Job, store: &Store, cluster: ClusterId) -> Result<Backup, BackupError> {
    let id = BackupId::Cluster(cluster);
    let mut defects = Vec::new();
    let catalogs = Catalogs::of_cluster(store.clone(), cluster);
    let newest = job.retry(async || catalogs.entries().await).await?.pop();
    let folders = job.retry(async || store.folders(&layout::topics(cluster)).await).await?;
    let (summary, mut catalog) = match newest {
        Some(entry) => load_catalog(job, store, &catalogs, entry.number).await?,
        None if folders.is_empty() => return Err(not_found(store, id)),
        None => {
            defects.push(format!(
                "{} has no catalog, so groups, settings and untiered topics are missing",
                store.address(&cluster.to_string())
            ));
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
    let gone: BTreeSet<TopicId> = marks.iter().filter_map(|mark| mark.name.parse().ok()).collect();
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

    let omitted = catalog.omitted_topic_ids.iter().filter_map(|id| TopicId::from_slice(id));
    let omitted = omitted.filter_map(|id| stored.remove_entry(&id)).collect();
    let mut leftovers = deleted::recover(job, store, cluster, omitted, &mut catalog).await?;

    let unknown = try_each(stored, REQUESTS_AT_ONCE, async |(topic, indexes)| {
        describe(job, store, cluster, topic, &indexes).await
    });
    let mut unknown: Vec<_> = unknown.await?.into_iter().flatten().collect();
    unknown.sort_by_key(|(written_ms, _)| *written_ms);
    for (written_ms, topic) in unknown {
        // A topic that the catalog lacks was created after it, or else was deleted while the store could not be reached.
        if newest.is_none_or(|entry| written_ms >= entry.written_ms) {
            leftovers.extend(catalog.topics.extract_if(.., |earlier| earlier.name == topic.name));
            catalog.topics.push(topic);
        } else {
            leftovers.push(topic);
        }
    }
    Ok(Backup { store: store.clone(), id, summary, catalog, tiered, leftovers, defects })
}

/// Compares a tiered partition's newest manifest with what the catalog records, and with the segments beside it.
pub(super) async fn manifest_defect(
    job: &Job,
    store: &Store,
    cluster: ClusterId,
    topic: &CatalogTopic,
    index: usize,
) -> Result<Option<String>, BackupError> {
    let folder = LogFolder::of(cluster, partition_of(topic, index));
    // Before the manifest is read: the cluster may still be uploading.
    let objects = job.retry(async || list_objects(store, &folder).await).await?;
    let manifest = job.retry(async || Manifest::load(store, &folder).await).await?;
    let recorded = &topic.partitions[index];
    // A segment that begins at the end may be waiting for its manifest, and one of an earlier epoch may be superseded.
    let unlisted = data_objects(&objects)
        .find(|(id, _)| id.base > manifest.end() && id.epoch >= manifest.leader_epoch());
    let evidence = if manifest.number() < recorded.tier_manifest {
        format!(
            "lacks manifest {}, which the cluster had written up to offset {}",
            recorded.tier_manifest, recorded.tier_end_offset
        )
    } else if manifest.number() == 0 {
        // A leader writes a manifest before it uploads anything.
        "has no manifest, although the topic is tiered".to_owned()
    } else if let Some((id, _)) = unlisted {
        format!("ends at offset {}, but the store has a segment from offset {}", manifest.end(), id.base)
    } else {
        return Ok(None);
    };
    Ok(Some(format!(
        "{} {evidence}: the store is an incomplete or outdated copy",
        store.address(&folder.manifests())
    )))
}

/// A topic as its newest manifest describes it, and when that was written.
pub(super) async fn describe(
    job: &Job,
    store: &Store,
    cluster: ClusterId,
    topic: TopicId,
    indexes: &BTreeSet<u32>,
) -> Result<Option<(i64, CatalogTopic)>, BackupError> {
    let mut newest = None;
    for index in indexes {
        let folder = LogFolder::of(cluster, TopicPartition::new(topic, PartitionIndex::new(*index)));
        let manifests = job.retry(async || store.list(&folder.manifests()).await).await?;
        newest = newest.max(manifests.iter().map(|it| (it.written_ms, folder.clone())).max());
    }
    let (Some((written_ms, folder)), Some(last)) = (newest, indexes.last()) else { return Ok(None) };
    let info = job.retry(async || Manifest::load(store, &folder).await).await?.topic().clone();
    let topic = CatalogTopic {
        name: info.name,
        topic_id: topic.to_wire(),
        replication_factor: info.replication_factor,
        configs: info.configs.into_iter().collect(),
        partitions: vec![CatalogPartition::default(); *last as usize + 1],
        ..CatalogTopic::default()
    };
    // A leader whose topic has just been deleted knows no name.
    Ok((!topic.name.is_empty()).then_some((written_ms, topic)))
}
