//! Deletes backups, and then the objects that only they needed. The whole store is checked before anything is deleted.
//!
//! | module | contents |
//! |---|---|
//! | `displacement` | which backups `--keep` deletes |
//! | `garbage` | which objects of a partition are known to be unneeded |

mod displacement;
mod garbage;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::ops::{Range, RangeInclusive};

use serde::Serialize;
use vltava_model::TopicPartition;
use vltava_proto::v1::Catalog;
use vltava_remote_log::catalog::Catalogs;
use vltava_remote_log::layout::{BACKUP_TOPICS, LogFolder};

use self::displacement::{BackupContents, Displacement, displace};
use self::garbage::{Evidence, PartitionObjects, by_partition};
use crate::backup::{Backup, BackupId, ListedBackup, list_numbered, no_backups, not_found, partition_of};
use crate::error::some_of;
use crate::job::{REQUESTS_AT_ONCE, try_each};
use crate::lock::{Lock, LockKind};
use crate::{BackupError, Job};

#[derive(Clone, Copy, Default, Debug)]
pub struct PruneOptions {
    pub is_dry_run: bool,
    /// The user confirms that no catalog is missing, so that objects without one are unneeded.
    pub deletes_orphans: bool,
}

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
    /// Of objects that no backup lists, but that are not known to be unneeded.
    pub orphaned_bytes: u64,
    pub dry_run: bool,
    pub notes: Vec<String>,
}

/// A backup without a readable summary is neither counted nor deleted, unless it is named.
async fn select_deleted(
    job: &Job,
    listed: &[ListedBackup],
    rule: &PruneRule,
) -> Result<Displacement, BackupError> {
    let count = match rule {
        PruneRule::Delete(numbers) => {
            let deleted = numbers.iter().copied().map(BackupId::Number).collect();
            return Ok(Displacement { deleted, notes: Vec::new() });
        }
        PruneRule::KeepNewest(count) => count.get(),
    };
    let mut backups = Vec::new();
    for (id, summary) in listed.iter().filter_map(|it| Some((it.id, it.summary.as_ref().ok()?))) {
        let catalog = match Backup::open(job, id).await {
            Ok(backup) => backup.catalog,
            Err(error) if error.root().may_pass() => return Err(error),
            // If it is kept, `read_references` reports it before anything is deleted.
            Err(_) => Catalog::default(),
        };
        backups.push(BackupContents::new(id, summary, &catalog));
    }
    Ok(displace(&backups, count))
}

pub async fn prune(job: &Job, rule: &PruneRule, options: PruneOptions) -> Result<PruneReport, BackupError> {
    // Not retried: a wrong address should fail at once.
    if Catalogs::of_backups(job.store.clone()).numbers().await?.is_empty()
        && (!options.deletes_orphans || job.store.folders(BACKUP_TOPICS).await?.is_empty())
    {
        return Err(no_backups(&job.store).await);
    }
    match options.is_dry_run {
        true => run(job, rule, options, None).await,
        false => {
            Lock::hold(job, LockKind::Prune, async |lock| Box::pin(run(job, rule, options, Some(lock))).await)
                .await
        }
    }
}

/// Changes nothing without the lock.
async fn run(
    job: &Job,
    rule: &PruneRule,
    options: PruneOptions,
    lock: Option<&Lock<'_>>,
) -> Result<PruneReport, BackupError> {
    let catalogs = Catalogs::of_backups(job.store.clone());
    let listed = list_numbered(job).await?;
    let Displacement { deleted: selected, notes } = select_deleted(job, &listed, rule).await?;
    if let Some(id) = selected.iter().find(|id| listed.iter().all(|it| it.id != **id)) {
        return Err(not_found(&job.store, *id));
    }
    let (deleted, kept): (Vec<_>, Vec<_>) =
        listed.iter().map(|it| it.id).partition(|id| selected.contains(id));
    let logs = read_references(job, &kept, &deleted).await?;
    let pruned = job.retry(async || catalogs.pruned().await).await?;
    if !options.deletes_orphans {
        check_no_catalog_is_missing(job, &listed, &pruned, &logs)?;
    }
    let entries = job.retry(async || catalogs.entries().await).await?;
    let evidence = Evidence {
        now_ms: match lock {
            Some(lock) => lock.confirm().await?,
            None => job.now_ms(),
        },
        newest_created_ms: listed.iter().filter_map(created_ms).max().unwrap_or(0),
        newest_written_ms: entries.last().map_or(0, |entry| entry.written_ms),
        deletes_orphans: options.deletes_orphans,
    };
    job.progress().partitions = logs.len() as u64;
    let plans = try_each(logs, REQUESTS_AT_ONCE, async |(partition, objects)| {
        let plan = objects.plan(job, LogFolder::of_backups(partition), &evidence).await?;
        job.progress().partitions_done += 1;
        Ok(plan)
    })
    .await
    .map_err(|error| error.within("nothing was deleted"))?;
    let corrupted: BTreeMap<_, _> = plans.iter().flat_map(|plan| &plan.corrupted).collect();
    if let Some(cause) = corrupted.values().next() {
        return Err(BackupError::Incomplete(format!(
            "nothing was deleted, because backups that would be kept are incomplete ({}): {cause}. Finish copying the \
             store or put the objects back, or delete those backups with --backup",
            some_of(corrupted.keys())
        )));
    }
    if let Some(lock) = lock {
        let numbers: Vec<_> = deleted.iter().filter_map(|id| id.number()).collect();
        let last =
            listed.iter().filter_map(|it| it.id.number()).chain(pruned.iter().map(|it| *it.end())).max();
        let ranges = ranges_without(&kept, last.unwrap_or(0));
        job.retry(async || catalogs.mark_pruned(&ranges).await).await?;
        lock.confirm().await?;
        job.retry(async || catalogs.delete(&numbers).await).await?;
        job.progress().partitions_done = 0;
        let freed = try_each(&plans, REQUESTS_AT_ONCE, async |plan| {
            let _until_deleted = job.defer_interrupt().await;
            let delete = async || {
                Ok::<_, BackupError>(
                    plan.garbage.delete(&job.store, &plan.folder, lock.confirm().await?).await?,
                )
            };
            job.retry(delete).await?;
            job.progress().partitions_done += 1;
            Ok(())
        });
        freed.await.map_err(|error| error.within("not all space was freed; a later run frees the rest"))?;
    }
    Ok(PruneReport {
        deleted,
        kept,
        freed_bytes: plans.iter().map(|plan| plan.garbage.bytes).sum(),
        orphaned_bytes: plans.iter().map(|plan| plan.orphaned_bytes).sum(),
        dry_run: lock.is_none(),
        notes,
    })
}

/// Lists the objects of each partition, and notes which backups refer to its manifests.
async fn read_references(
    job: &Job,
    kept: &[BackupId],
    deleted: &[BackupId],
) -> Result<BTreeMap<TopicPartition, PartitionObjects>, BackupError> {
    let mut logs = by_partition(job.retry(async || job.store.list(BACKUP_TOPICS).await).await?);
    for id in kept.iter().chain(deleted) {
        let is_kept = kept.contains(id);
        let backup = match Backup::open(job, *id).await {
            Ok(backup) => backup,
            Err(error) if error.root().may_pass() => return Err(error),
            Err(error) if is_kept => {
                return Err(error.within(format!(
                    "nothing was deleted, because backup {id} is unreadable (--backup {id} deletes it)"
                )));
            }
            // Its objects become orphans.
            Err(_) => continue,
        };
        for topic in &backup.catalog.topics {
            for (index, partition) in topic.partitions.iter().enumerate() {
                let log = logs.entry(partition_of(topic, index)).or_default();
                if is_kept {
                    log.kept.entry(partition.manifest).or_default().push(*id);
                } else {
                    log.released.insert(partition.manifest);
                }
            }
        }
    }
    Ok(logs)
}

fn created_ms(backup: &ListedBackup) -> Option<u64> {
    u64::try_from(backup.summary.as_ref().ok()?.created_ms).ok()
}

/// The numbers up to `last` that none of the backups has. The backups are sorted.
fn ranges_without(backups: &[BackupId], last: u64) -> Vec<RangeInclusive<u64>> {
    let mut ranges = Vec::new();
    let mut first = 1;
    for number in backups.iter().filter_map(|id| id.number()) {
        ranges.push(first..=number.saturating_sub(1));
        first = number + 1;
    }
    ranges.push(first..=last);
    ranges.retain(|range| !range.is_empty());
    ranges
}

/// A gap in the numbering needs a prune marker. Release 0.3.0 wrote none, but it also left no manifests from the time
/// of the gap. The number of a manifest is the time at which it was written.
fn check_no_catalog_is_missing(
    job: &Job,
    listed: &[ListedBackup],
    pruned: &[RangeInclusive<u64>],
    logs: &BTreeMap<TopicPartition, PartitionObjects>,
) -> Result<(), BackupError> {
    let has_orphans = |period: Range<u64>| {
        logs.values().flat_map(PartitionObjects::unreferenced_manifests).any(|it| period.contains(&it))
    };
    let mut expected = 1;
    let mut since_ms = 0;
    for (number, backup) in listed.iter().filter_map(|it| Some((it.id.number()?, it))) {
        while let Some(range) = pruned.iter().find(|range| range.contains(&expected)) {
            expected = range.end() + 1;
        }
        if expected < number && has_orphans(since_ms..created_ms(backup).unwrap_or(u64::MAX)) {
            return Err(BackupError::Incomplete(format!(
                "nothing was deleted, because {} lacks the catalog of backup {expected}, but has records from its time: \
                 finish copying the store, or use --delete-orphans if the missing backups are not needed",
                job.store.url()
            )));
        }
        expected = number + 1;
        since_ms = created_ms(backup).unwrap_or(since_ms);
    }
    Ok(())
}
