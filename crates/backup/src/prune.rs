//! Deletes backups, and then whatever the others don't need.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;

use serde::Serialize;
use vltava_model::{PartitionIndex, TopicPartition};
use vltava_remote_log::ObjectInfo;
use vltava_remote_log::backup_log::{Garbage, manifests};
use vltava_remote_log::catalog::Catalogs;
use vltava_remote_log::layout::{BACKUP_TOPICS, LogFolder};

use crate::backup::{Backup, BackupId, ListedBackup, list_numbered, not_found, partition_of};
use crate::job::{REQUESTS_AT_ONCE, try_each};
use crate::lock::{Lock, LockKind};
use crate::{BackupError, Job};

/// For so long, what an interrupted backup has copied waits for the next one.
const UNFINISHED_KEPT_MS: i64 = 24 * 3_600_000;

#[derive(Clone, Debug)]
pub enum PruneRule {
    /// So many stay of each cluster and choice of topics.
    KeepNewest(NonZeroUsize),
    Delete(BTreeSet<u64>),
}

#[derive(Serialize, Debug)]
pub struct PruneReport {
    pub deleted: Vec<BackupId>,
    pub kept: Vec<BackupId>,
    /// Of records and manifests.
    pub freed_bytes: u64,
    pub dry_run: bool,
}

type ManifestNumbers = BTreeMap<TopicPartition, BTreeSet<u64>>;

/// A backup that can't be read is neither counted nor deleted, unless it is named.
fn doomed(listed: &[ListedBackup], rule: &PruneRule) -> BTreeSet<BackupId> {
    let count = match rule {
        PruneRule::Delete(numbers) => return numbers.iter().copied().map(BackupId::Number).collect(),
        PruneRule::KeepNewest(count) => count.get(),
    };
    let mut series: BTreeMap<_, Vec<BackupId>> = BTreeMap::new();
    for (id, summary) in listed.iter().rev().filter_map(|it| Some((it.id, it.summary.as_ref().ok()?))) {
        series.entry((summary.cluster_id, &summary.selection)).or_default().push(id);
    }
    series.into_values().flat_map(|ids| ids.into_iter().skip(count)).collect()
}

pub async fn prune(job: &Job, rule: &PruneRule, is_dry_run: bool) -> Result<PruneReport, BackupError> {
    // Not tried again: a wrong address is to fail at once.
    if Catalogs::of_backups(job.store.clone()).numbers().await?.is_empty()
        && job.store.folders(BACKUP_TOPICS).await?.is_empty()
    {
        return Err(BackupError::NotFound(format!("{} has no backup", job.store.url())));
    }
    match is_dry_run {
        true => run(job, rule, None).await,
        false => Lock::hold(job, LockKind::Prune, async |lock| run(job, rule, Some(lock)).await).await,
    }
}

/// Changes nothing without the lock.
async fn run(job: &Job, rule: &PruneRule, lock: Option<&Lock<'_>>) -> Result<PruneReport, BackupError> {
    let listed = list_numbered(job).await?;
    let doomed = doomed(&listed, rule);
    if let Some(id) = doomed.iter().find(|id| listed.iter().all(|it| it.id != **id)) {
        return Err(not_found(job, *id));
    }
    let (deleted, kept): (Vec<_>, Vec<_>) = listed.iter().map(|it| it.id).partition(|id| doomed.contains(id));
    let (mut needed, mut finished) = (ManifestNumbers::new(), ManifestNumbers::new());
    for id in &kept {
        let backup = Backup::open(job, *id).await.map_err(|error| match error.root().may_pass() {
            true => error,
            false => error.within(format!(
                "nothing was deleted, since nobody knows what backup {id} needs (--backup {id} gives it up)"
            )),
        })?;
        add_manifests(&mut needed, &backup);
    }
    for id in &deleted {
        // Without it, its newest records stay for a day longer.
        if let Ok(backup) = Backup::open(job, *id).await {
            add_manifests(&mut finished, &backup);
        }
    }
    let confirm = async || match lock {
        Some(lock) => lock.confirm().await,
        None => Ok(crate::job::now_ms()),
    };
    if lock.is_some() {
        let numbers = deleted
            .iter()
            .filter_map(|id| if let BackupId::Number(number) = id { Some(*number) } else { None });
        let (catalogs, numbers) = (Catalogs::of_backups(job.store.clone()), Vec::from_iter(numbers));
        confirm().await?;
        job.retry(async || catalogs.delete(&numbers).await).await?;
    }
    let logs = by_partition(job.retry(async || job.store.list(BACKUP_TOPICS).await).await?);
    job.progress().partitions = logs.len() as u64;
    let freed = try_each(logs, REQUESTS_AT_ONCE, async |(partition, objects)| {
        let (folder, now_ms) = (LogFolder::of_backups(partition), confirm().await?);
        let mut kept = needed.get(&partition).cloned().unwrap_or_default();
        let is_unfinished = |(number, object): &(u64, &ObjectInfo)| {
            now_ms.saturating_sub(object.written_ms) < UNFINISHED_KEPT_MS
                && !finished.get(&partition).is_some_and(|it| it.contains(number))
        };
        let find = async |kept: &BTreeSet<u64>| {
            job.retry(async || Garbage::find(&job.store, &folder, &objects, kept).await).await
        };
        let unfinished = manifests(&objects).max_by_key(|(number, _)| *number).filter(is_unfinished);
        let is_added = unfinished.is_some_and(|(number, _)| kept.insert(number));
        let garbage = match (find(&kept).await, unfinished) {
            (Err(BackupError::Store(_)), Some((number, _))) if is_added && kept.remove(&number) => {
                find(&kept).await?
            }
            (found, _) => found?,
        };
        if lock.is_some() {
            let delete =
                async || Ok::<_, BackupError>(garbage.delete(&job.store, &folder, confirm().await?).await?);
            job.retry(delete).await?;
        }
        job.progress().partitions_done += 1;
        Ok(garbage.bytes)
    });
    let explain = |error: BackupError| {
        match error.root().may_pass() {
        true => error.within("not all space was freed, which the next run does"),
        false => error.within("not all space was freed; `vltava backup verify` names damaged backups, and --backup deletes them"),
    }
    };
    let freed_bytes = freed.await.map_err(explain)?.into_iter().sum();
    Ok(PruneReport { deleted, kept, freed_bytes, dry_run: lock.is_none() })
}

fn add_manifests(numbers: &mut ManifestNumbers, backup: &Backup) {
    for topic in &backup.catalog.topics {
        for (index, partition) in topic.partitions.iter().enumerate() {
            numbers.entry(partition_of(topic, index)).or_default().insert(partition.manifest);
        }
    }
}

/// With their names within the partition's folder. Objects of others are left out.
fn by_partition(objects: Vec<ObjectInfo>) -> BTreeMap<TopicPartition, Vec<ObjectInfo>> {
    let split = |object: ObjectInfo| {
        let (topic, rest) = object.name.split_once('/')?;
        let (index, name) = rest.split_once('/')?;
        let partition = TopicPartition::new(topic.parse().ok()?, PartitionIndex::new(index.parse().ok()?));
        Some((partition, ObjectInfo { name: name.to_owned(), ..object }))
    };
    let mut logs: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (partition, object) in objects.into_iter().filter_map(split) {
        logs.entry(partition).or_default().push(object);
    }
    logs
}
