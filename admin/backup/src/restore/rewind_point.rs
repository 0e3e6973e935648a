//! Finds the positions to which groups return when `--until` cuts off records.
//!
//! A backup holds all results of its positions. They are therefore safe if none of its records is cut off. Comparing
//! offsets proves that, whereas a backup's date says nothing about the timestamps that producers chose. The offsets must
//! still name the same records, which a truncation or an unclean election can have changed.

use std::collections::BTreeMap;

use vltava_model::Offset;
use vltava_proto::v1::{CatalogGroup, CatalogTopic};

use super::choice::covers;
use super::cursor::RecordCursor;
use super::groups::{Rewind, RewindMode};
use super::plan::PlannedTopic;
use super::records::StoredLog;
use super::source::{Source, relevant_gaps};
use super::targets::{PartitionLog, Target};
use super::until::COMPARED_OFFSETS;
use super::{Outcome, RestoreOptions, RestoreReport};
use crate::backup::{Backup, id_of};
use crate::error::some_of;
use crate::job::{PARTITIONS_AT_ONCE, REQUESTS_AT_ONCE, try_each};
use crate::{BackupError, Job};

/// A partition with committed records that are not restored.
pub(super) struct CutPartition<'a> {
    pub topic: &'a CatalogTopic,
    pub index: usize,
    pub first_lost: Offset,
}

/// A later run can cut an unreadable topic anywhere, and no longer changes the positions in the other topics.
pub(super) fn failed_partitions<'a>(
    planned: &[PlannedTopic<'a>],
    report: &RestoreReport,
) -> Vec<CutPartition<'a>> {
    let failed = planned.iter().zip(&report.topics).filter(|(_, topic)| topic.outcome == Outcome::Failed);
    let cuts = failed.map(|(plan, _)| plan.source).flat_map(|topic| {
        (0..topic.partitions.len()).map(move |index| CutPartition { topic, index, first_lost: Offset::ZERO })
    });
    cuts.collect()
}

pub(super) async fn rewind<'a>(
    job: &Job,
    source: &'a Source,
    targets: &[Target<'_>],
    cuts: &[CutPartition<'_>],
    options: &RestoreOptions,
    notes: &mut Vec<String>,
) -> Result<Rewind<'a>, BackupError> {
    let mode = match &source.earlier {
        _ if !options.keeps_positions => RewindMode::Always,
        Some(earlier) => RewindMode::To(&earlier.catalog.groups),
        None => RewindMode::To(&source.consistent_groups),
    };
    Ok(Rewind { safe: safe_positions(job, source, targets, cuts, options, notes).await?.into(), mode })
}

/// The positions of the newest backup that is restored completely, or none.
async fn safe_positions(
    job: &Job,
    source: &Source,
    targets: &[Target<'_>],
    cuts: &[CutPartition<'_>],
    options: &RestoreOptions,
    notes: &mut Vec<String>,
) -> Result<Vec<CatalogGroup>, BackupError> {
    let mut obstacle = "there is no earlier backup".to_owned();
    for id in &source.history {
        let checked = async {
            let backup = Backup::open(job, *id).await?;
            let mut reason = find_obstacle(job, &backup, cuts, options).await?;
            if reason.is_none() && *id != source.backup.id {
                reason = Box::pin(find_other_history(job, source, &backup, targets)).await?;
            }
            Ok::<_, BackupError>((reason, backup))
        };
        match checked.await {
            Ok((None, backup)) => {
                notes.push(format!(
                    "backup {id} is the newest whose group positions have all their results restored"
                ));
                return Ok(backup.catalog.groups);
            }
            Ok((Some(reason), _)) => obstacle = format!("backup {id} {reason}"),
            Err(error) if error.is_corruption() => {
                notes.push(format!("the positions of backup {id} cannot be used: {error}"))
            }
            Err(error) => return Err(error.within(format!("the positions of backup {id} cannot be checked"))),
        }
    }
    notes.push(format!("no backup has group positions whose results are all restored: {obstacle}"));
    Ok(Vec::new())
}

/// Why results of the backup's positions may be cut off.
async fn find_obstacle(
    job: &Job,
    backup: &Backup,
    cuts: &[CutPartition<'_>],
    options: &RestoreOptions,
) -> Result<Option<String>, BackupError> {
    if !relevant_gaps(backup, options).is_empty() {
        return Ok(Some("is partial".to_owned()));
    }
    let saved: BTreeMap<_, _> = backup.catalog.topics.iter().map(|topic| (id_of(topic), topic)).collect();
    // A topic that is absent for no such reason did not exist yet.
    let omitted =
        cuts.iter().map(|cut| cut.topic).filter(|topic| !saved.contains_key(&id_of(topic))).find(|topic| {
            !covers(&backup.summary, std::slice::from_ref(&topic.name))
                || backup.catalog.omitted_topic_ids.contains(&topic.topic_id)
        });
    if let Some(topic) = omitted {
        return Ok(Some(format!("omits topic {}", topic.name)));
    }
    let affected = try_each(cuts, REQUESTS_AT_ONCE, async |cut| {
        let Some(topic) = saved.get(&id_of(cut.topic)).filter(|it| cut.index < it.partitions.len()) else {
            return Ok(None);
        };
        let (_, manifest) = backup.log(job, topic, cut.index).await?;
        Ok((manifest.end() > cut.first_lost).then(|| format!("{}-{}", topic.name, cut.index)))
    });
    let affected = some_of(affected.await?.into_iter().flatten());
    Ok((!affected.is_empty()).then(|| format!("has records of {affected} that are cut off")))
}

/// Names the partitions in which an earlier backup has other records than those that are restored.
async fn find_other_history(
    job: &Job,
    source: &Source,
    backup: &Backup,
    targets: &[Target<'_>],
) -> Result<Option<String>, BackupError> {
    let saved: BTreeMap<_, _> = backup.catalog.topics.iter().map(|topic| (id_of(topic), topic)).collect();
    let mut partitions = Vec::new();
    for target in targets {
        if let Some(topic) = saved.get(&id_of(target.plan.source)) {
            partitions.extend(
                (0..topic.partitions.len().min(target.logs.len())).map(|index| (target, *topic, index)),
            );
        }
    }
    let changed = try_each(partitions, PARTITIONS_AT_ONCE, async |(target, topic, index)| {
        let old = StoredLog::open((job, &source.reader), backup.log(job, topic, index).await?, None).await?;
        let is_cleaned = topic.is_cleaned || target.plan.source.is_cleaned;
        let differs = has_other_history(job, source, &old, &target.logs[index], is_cleaned).await?;
        Ok(differs.then(|| format!("{}-{index}", topic.name)))
    });
    let changed = some_of(changed.await?.into_iter().flatten());
    Ok((!changed.is_empty()).then(|| format!("has records of {changed} whose offsets were used again later")))
}

async fn has_other_history(
    job: &Job,
    source: &Source,
    old: &StoredLog,
    new: &PartitionLog<'_>,
    is_cleaned: bool,
) -> Result<bool, BackupError> {
    let last = old.manifest.segments().last();
    if last.is_none_or(|last| new.stored.manifest.segments().any(|it| it.id == last.id)) {
        return Ok(false);
    }
    let end = old.offsets.end.min(new.stored.offsets.end);
    let start = Offset::new(end.get().saturating_sub(COMPARED_OFFSETS)).max(old.offsets.start);
    let mut earlier = RecordCursor::new(job, &source.reader, old, start..end);
    let mut restored = RecordCursor::new(job, new.reader, &new.stored, start..end);
    let mut found = earlier.next().await?;
    while let Some(record) = restored.next().await? {
        while found.as_ref().is_some_and(|it| it.offset < record.offset) {
            found = earlier.next().await?;
        }
        // Each replica is compacted on its own, so the earlier backup may lack a record of the same history.
        if found.as_ref().filter(|it| it.offset == record.offset).map_or(!is_cleaned, |it| *it != record) {
            return Ok(true);
        }
    }
    Ok(false)
}
