//! Finds the positions to which groups return when `--until` cuts off records.
//!
//! A backup holds all results of its positions. They are therefore safe if none of its records is cut off. Comparing
//! offsets proves that, whereas a backup's date says nothing about the timestamps that producers chose.

use std::collections::BTreeMap;

use vltava_model::Offset;
use vltava_proto::v1::{CatalogGroup, CatalogTopic};

use super::choice::covers;
use super::groups::{Rewind, RewindMode};
use super::plan::PlannedTopic;
use super::source::{Source, relevant_gaps};
use super::{Outcome, RestoreOptions, RestoreReport};
use crate::backup::{Backup, id_of};
use crate::error::some_of;
use crate::job::{REQUESTS_AT_ONCE, try_each};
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
    cuts: &[CutPartition<'_>],
    options: &RestoreOptions,
    notes: &mut Vec<String>,
) -> Result<Rewind<'a>, BackupError> {
    let mode = match &source.earlier {
        _ if !options.keeps_positions => RewindMode::Always,
        Some(earlier) => RewindMode::To(&earlier.catalog.groups),
        None => RewindMode::To(&source.consistent_groups),
    };
    Ok(Rewind { safe: safe_positions(job, source, cuts, options, notes).await?.into(), mode })
}

/// The positions of the newest backup that is restored completely, or none.
async fn safe_positions(
    job: &Job,
    source: &Source,
    cuts: &[CutPartition<'_>],
    options: &RestoreOptions,
    notes: &mut Vec<String>,
) -> Result<Vec<CatalogGroup>, BackupError> {
    let mut obstacle = "there is no earlier backup".to_owned();
    for id in &source.history {
        let checked = async {
            let backup = Backup::open(job, *id).await?;
            Ok::<_, BackupError>((find_obstacle(job, &backup, cuts, options).await?, backup))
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
