//! Finds and opens what can be restored: backups, and the remote stores of clusters with tiered storage.

mod deleted;
mod tiered;

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use prost::Message;
use vltava_model::{ClusterId, PartitionIndex, TopicId, TopicPartition};
use vltava_proto::v1::{Catalog, CatalogTopic};
use vltava_remote_log::catalog::{CatalogSummary, Catalogs};
use vltava_remote_log::layout::{self, LogFolder};
use vltava_remote_log::{Manifest, Store, StoreError};

pub(crate) use self::tiered::is_tiered;
use crate::job::{REQUESTS_AT_ONCE, try_each};
use crate::{BackupError, Job};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum BackupId {
    /// What `create` has made.
    Number(u64),
    /// What a cluster with tiered storage has uploaded.
    Cluster(ClusterId),
}

/// A catalog that can't be read is listed, too.
#[derive(Debug)]
pub struct ListedBackup {
    pub id: BackupId,
    pub summary: Result<CatalogSummary, StoreError>,
}

pub(crate) struct Backup {
    pub store: Store,
    pub id: BackupId,
    pub summary: CatalogSummary,
    /// Its topics have valid ids.
    pub catalog: Catalog,
    /// Of a cluster's store: the topics that have records there.
    tiered: BTreeSet<TopicId>,
    /// Topics in a cluster's store that had gone from the cluster, as it seems. They are restored only if they are named.
    pub leftovers: Vec<CatalogTopic>,
    /// Of a cluster's store: the evidence that objects are missing, apart from that in single partitions.
    pub defects: Vec<String>,
}

impl BackupId {
    pub(crate) const fn number(self) -> Option<u64> {
        match self {
            Self::Number(number) => Some(number),
            Self::Cluster(_) => None,
        }
    }
}

impl fmt::Display for BackupId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(out),
            Self::Cluster(cluster) => cluster.fmt(out),
        }
    }
}

impl serde::Serialize for BackupId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl FromStr for BackupId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.len() {
            32 => text.parse().ok().map(Self::Cluster),
            _ => text.parse().ok().map(Self::Number),
        }
        .ok_or("write a backup's number or a cluster's id, as `vltava backup list` shows them")
    }
}

pub(crate) fn id_of(topic: &CatalogTopic) -> TopicId {
    TopicId::from_slice(&topic.topic_id).unwrap_or_default()
}

pub(crate) fn partition_of(topic: &CatalogTopic, index: usize) -> TopicPartition {
    TopicPartition::new(id_of(topic), PartitionIndex::new(index as u32))
}

async fn listed(
    job: &Job,
    id: BackupId,
    catalogs: &Catalogs,
    number: u64,
) -> Result<Option<ListedBackup>, BackupError> {
    match job.retry(async || catalogs.summary(number).await).await {
        Ok(summary) => Ok(Some(ListedBackup { id, summary: Ok(summary) })),
        // It was pruned meanwhile.
        Err(BackupError::Store(StoreError::Missing(_))) => Ok(None),
        Err(BackupError::Store(error @ (StoreError::Damaged { .. } | StoreError::NewerFormat(_)))) => {
            Ok(Some(ListedBackup { id, summary: Err(error) }))
        }
        Err(error) => Err(error),
    }
}

/// The oldest first.
pub(crate) async fn list_numbered(job: &Job) -> Result<Vec<ListedBackup>, BackupError> {
    let catalogs = Catalogs::of_backups(job.store.clone());
    let numbers = job.retry(async || catalogs.numbers().await).await?;
    let all = try_each(numbers, REQUESTS_AT_ONCE, async |it| {
        listed(job, BackupId::Number(it), &catalogs, it).await
    });
    Ok(all.await?.into_iter().flatten().collect())
}

/// Backups, the oldest first; then clusters.
pub async fn list(job: &Job) -> Result<Vec<ListedBackup>, BackupError> {
    // Not tried again: a wrong address is to fail at once.
    job.store.check_exists().await?;
    let mut clusters: Vec<ClusterId> =
        job.store.folders("").await?.iter().filter_map(|name| name.parse().ok()).collect();
    clusters.sort_unstable();
    let mut all = list_numbered(job).await?;
    for cluster in clusters {
        let catalogs = Catalogs::of_cluster(job.store.clone(), cluster);
        if let Some(number) = job.retry(async || catalogs.numbers().await).await?.pop() {
            all.extend(listed(job, BackupId::Cluster(cluster), &catalogs, number).await?);
        }
    }
    Ok(all)
}

/// Explains why a store lists no backup.
pub(crate) async fn no_backups(store: &Store) -> BackupError {
    let url = store.url();
    let explain = async {
        if !store.folders(layout::BACKUP_TOPICS).await?.is_empty() {
            return Ok(BackupError::Incomplete(format!(
                "{url} has records of backups, but no catalog: finish copying the store, or complete the first `vltava \
                 backup create`; `vltava backup prune --keep 1 --delete-orphans` deletes the records"
            )));
        }
        let folders = store.folders("").await?;
        for cluster in folders.iter().filter_map(|name| name.parse::<ClusterId>().ok()) {
            if Catalogs::of_cluster(store.clone(), cluster).numbers().await?.is_empty()
                && !store.folders(&layout::topics(cluster)).await?.is_empty()
            {
                return Ok(BackupError::Incomplete(format!(
                    "{url} has tiered records of cluster {cluster}, but no catalog: finish copying the store, or restore \
                     only the records with --backup {cluster} --allow-partial"
                )));
            }
        }
        let remedy = match folders.iter().any(|name| name == "catalogs") {
            true => "it is a folder inside a store, so use its parent",
            false => "check the address, and that the disk is mounted",
        };
        Ok::<_, StoreError>(BackupError::NotFound(format!("{url} has no backup: {remedy}")))
    };
    explain.await.unwrap_or_else(BackupError::Store)
}

async fn load_catalog(
    job: &Job,
    store: &Store,
    catalogs: &Catalogs,
    number: u64,
) -> Result<(CatalogSummary, Catalog), BackupError> {
    let (summary, content) = job.retry(async || catalogs.load(number).await).await?;
    let is_valid = |catalog: &Catalog| {
        catalog
            .topics
            .iter()
            .all(|it| TopicId::from_slice(&it.topic_id).is_some() && !it.partitions.is_empty())
    };
    let catalog = Catalog::decode(content).ok().filter(is_valid);
    Ok((summary, catalog.ok_or_else(|| store.damaged(&catalogs.name(number), "its content is malformed"))?))
}

impl Backup {
    pub async fn open(job: &Job, id: BackupId) -> Result<Self, BackupError> {
        job.store.check_exists().await?;
        let number = match id {
            BackupId::Number(number) => number,
            BackupId::Cluster(cluster) => return Self::open_tier(job, &job.store, cluster).await,
        };
        match load_catalog(job, &job.store, &Catalogs::of_backups(job.store.clone()), number).await {
            Ok((summary, catalog)) => Ok(Self {
                store: job.store.clone(),
                defects: Vec::new(),
                id,
                summary,
                catalog,
                tiered: BTreeSet::new(),
                leftovers: Vec::new(),
            }),
            Err(BackupError::Store(StoreError::Missing(_))) => Err(not_found(&job.store, id)),
            Err(error) => Err(error),
        }
    }

    pub async fn open_tier(job: &Job, store: &Store, cluster: ClusterId) -> Result<Self, BackupError> {
        Box::pin(tiered::open(job, store, cluster)).await
    }

    /// By name or id. A topic in the catalog comes before the newest deleted one of that name.
    pub fn topic(&self, name: &str) -> Option<&CatalogTopic> {
        let id = name.parse().ok();
        self.catalog
            .topics
            .iter()
            .chain(self.leftovers.iter().rev())
            .find(|it| it.name == name || Some(id_of(it)) == id)
    }

    /// The evidence that a cluster's store lacks the newest manifest of a partition.
    pub async fn manifest_defect(
        &self,
        job: &Job,
        topic: &CatalogTopic,
        index: usize,
    ) -> Result<Option<String>, BackupError> {
        match self.id {
            BackupId::Cluster(cluster) if is_tiered(&topic.configs) => {
                tiered::manifest_defect(job, &self.store, cluster, topic, index).await
            }
            _ => Ok(None),
        }
    }

    /// Whether the records of a topic are missing, since it was not tiered.
    pub fn lacks_records(&self, topic: &CatalogTopic) -> bool {
        matches!(self.id, BackupId::Cluster(_)) && !self.tiered.contains(&id_of(topic))
    }

    pub async fn log(
        &self,
        job: &Job,
        topic: &CatalogTopic,
        index: usize,
    ) -> Result<(LogFolder, Manifest), BackupError> {
        let (store, partition) = (&self.store, partition_of(topic, index));
        let (folder, number) = match self.id {
            BackupId::Number(_) => (LogFolder::of_backups(partition), Some(topic.partitions[index].manifest)),
            BackupId::Cluster(cluster) => {
                (LogFolder::of(cluster, partition), self.lacks_records(topic).then_some(0))
            }
        };
        let load = async || match number {
            Some(number) => Manifest::load_numbered(store, &folder, number).await,
            None => Manifest::load(store, &folder).await,
        };
        let manifest = job.retry(load).await?;
        Ok((folder, manifest))
    }
}

pub(crate) fn not_found(store: &Store, id: BackupId) -> BackupError {
    BackupError::NotFound(format!("{} has no backup {id}: see `vltava backup list`", store.url()))
}
