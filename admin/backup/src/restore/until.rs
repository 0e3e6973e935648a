//! Point-in-time restore: checks that a later backup still has the records of that time, and takes back the progress
//! whose results are cut off.

use std::collections::{BTreeMap, BTreeSet};

use vltava_model::Offset;
use vltava_model::batch::Record;
use vltava_model::configs::table::DELIVER_TO;
use vltava_proto::v1::{CatalogTopic, ScheduleProgress};
use vltava_remote_log::RemoteReader;

use super::cursor::RecordCursor;
use super::records::StoredLog;
use super::rewind_point::CutPartition;
use super::source::Source;
use super::targets::{PartitionLog, Target};
use super::{RestoreOptions, RestoreReport};
use crate::backup::{Backup, ListedBackup, id_of};
use crate::error::some_of;
use crate::job::{PARTITIONS_AT_ONCE, try_each};
use crate::{BackupError, Job};

/// Two histories of a log that is not compacted differ in all records after they part, so comparing the last is enough.
pub(super) const COMPARED_OFFSETS: u64 = 1_000;
/// How far after the cut a partition is searched for records with earlier timestamps.
const SCAN_BYTES: usize = 8 << 20;
/// The header in which a delivered record carries its due time.
const DELIVERED_AT: &str = "delivered-at";

/// Opens the last backup before `--until`, if `chosen` is later. Unless the user named `chosen`, fails if the earlier
/// one holds records that it lacks. `others` has the newest first.
pub(super) async fn earlier_backup(
    job: &Job,
    reader: &RemoteReader,
    chosen: &Backup,
    options: &RestoreOptions,
    others: &[ListedBackup],
) -> Result<Option<Backup>, BackupError> {
    let Some(until_ms) =
        options.until_ms.filter(|ms| chosen.id.number().is_some() && *ms <= chosen.summary.created_ms)
    else {
        return Ok(None);
    };
    let Some(listed) = others.iter().find(|it| it.summary.as_ref().is_ok_and(|it| it.created_ms < until_ms))
    else {
        return Ok(None);
    };
    let explain = |error: BackupError| {
        error.within(format!(
            "backups {} and {} cannot be compared (choose one with --backup)",
            listed.id, chosen.id
        ))
    };
    let earlier = match Backup::open(job, listed.id).await {
        // Its groups are then reported as unverified.
        Err(error) if error.is_corruption() && options.backup.is_some() => return Ok(None),
        opened => opened.map_err(explain)?,
    };
    if options.backup.is_some() {
        return Ok(Some(earlier));
    }
    let later_topics: BTreeMap<_, _> = chosen.catalog.topics.iter().map(|it| (id_of(it), it)).collect();
    let topics = earlier
        .catalog
        .topics
        .iter()
        .filter(|it| options.topics.is_empty() || options.topics.contains(&it.name));
    let partitions = topics.flat_map(|topic| (0..topic.partitions.len()).map(move |index| (topic, index)));
    let missing = try_each(partitions, PARTITIONS_AT_ONCE, async |(topic, index): (&CatalogTopic, usize)| {
        let Some(later) = later_topics.get(&id_of(topic)).filter(|it| index < it.partitions.len()) else {
            return Ok(Some(format!("topic {}", topic.name)));
        };
        let old =
            StoredLog::open((job, reader), earlier.log(job, topic, index).await?, Some(until_ms)).await?;
        let new = StoredLog::open((job, reader), chosen.log(job, later, index).await?, None).await?;
        let offset = first_missing(job, reader, &old, &new, topic.is_cleaned || later.is_cleaned).await?;
        Ok(offset.map(|offset| format!("{}-{index} from offset {offset}", topic.name)))
    });
    let missing: BTreeSet<_> = missing.await.map_err(explain)?.into_iter().flatten().collect();
    if missing.is_empty() {
        return Ok(Some(earlier));
    }
    Err(BackupError::Usage(format!(
        "nothing was restored: backup {new} is the first after that time, but lacks records that backup {old} holds ({}). \
         Use --backup {old} to get them, or --backup {new} to get the records that were written after backup {old}",
        some_of(missing),
        old = earlier.id,
        new = chosen.id
    )))
}

/// The offset of a record that is restored from `old`, and that `new` lacks.
async fn first_missing(
    job: &Job,
    reader: &RemoteReader,
    old: &StoredLog,
    new: &StoredLog,
    is_cleaned: bool,
) -> Result<Option<Offset>, BackupError> {
    let end = old.offsets.end;
    let deleted = old.offsets.start..new.offsets.start.min(end);
    if let Some(record) = RecordCursor::new(job, reader, old, deleted).next().await? {
        return Ok(Some(record.offset));
    }
    let shared: BTreeSet<_> = new.manifest.segments().map(|it| it.id).collect();
    let Some(unshared) = old.manifest.segments().find(|it| !shared.contains(&it.id)) else { return Ok(None) };
    let from = match is_cleaned {
        true => unshared.base(),
        false => Offset::new(end.get().saturating_sub(COMPARED_OFFSETS)),
    };
    let mut expected = RecordCursor::new(job, reader, old, from..end);
    let mut actual = RecordCursor::new(job, reader, new, from..end);
    while let Some(record) = expected.next().await? {
        let mut found = actual.next().await?;
        while found.as_ref().is_some_and(|it| it.offset < record.offset) {
            found = actual.next().await?;
        }
        if found.as_ref() != Some(&record) {
            return Ok(Some(record.offset));
        }
    }
    Ok(None)
}

/// What a partition has after its cut.
#[derive(Default)]
struct CutOff {
    /// The offset of the first committed record.
    first_lost: Option<Offset>,
    /// How many records have a timestamp up to `--until`, at least.
    earlier_records: u64,
    /// The earliest due time of a delivered record.
    first_due_ms: Option<i64>,
}

fn due_ms(record: &Record) -> Option<i64> {
    let header = record.headers.iter().rfind(|it| it.key == DELIVERED_AT)?;
    std::str::from_utf8(header.value.as_deref()?).ok()?.parse().ok()
}

async fn scan_cut_off(
    job: &Job,
    log: &PartitionLog<'_>,
    until_ms: i64,
    is_delivery_target: bool,
) -> Result<CutOff, BackupError> {
    let mut cursor = RecordCursor::new(job, log.reader, &log.stored, log.stored.offsets.end..Offset::MAX);
    let mut cut_off = CutOff::default();
    while is_delivery_target || cursor.bytes_read < SCAN_BYTES {
        let record = match cursor.next().await {
            Ok(Some(record)) => record,
            Ok(None) => break,
            // Corruption after the cut must not prevent the restore, but any delivery may have been there.
            Err(error) if error.is_corruption() => {
                let first_lost = cut_off.first_lost.or(Some(log.stored.offsets.end));
                return Ok(CutOff { first_lost, first_due_ms: Some(0), ..cut_off });
            }
            Err(error) => return Err(error),
        };
        cut_off.first_lost.get_or_insert(record.offset);
        cut_off.earlier_records += u64::from(record.timestamp_ms <= until_ms);
        cut_off.first_due_ms = cut_off.first_due_ms.into_iter().chain(due_ms(&record)).min();
    }
    Ok(cut_off)
}

fn delivery_target(topic: &CatalogTopic) -> Option<&str> {
    topic.configs.get(DELIVER_TO.name()).map(|name| name.trim())
}

/// Rewinds the schedules of the targets. Returns the partitions that lose records.
pub(super) async fn rewind<'a>(
    job: &Job,
    source: &Source,
    targets: &mut [Target<'a>],
    until_ms: i64,
    report: &mut RestoreReport,
) -> Result<Vec<CutPartition<'a>>, BackupError> {
    let RestoreReport { notes, gaps, .. } = report;
    let delivery_targets: BTreeSet<_> =
        targets.iter().filter_map(|it| delivery_target(it.plan.source)).collect();
    let partitions =
        targets.iter().flat_map(|target| (0..target.logs.len()).map(move |index| (target, index)));
    let scans = try_each(partitions, PARTITIONS_AT_ONCE, async |(target, index)| {
        let is_delivery_target = delivery_targets.contains(target.plan.source.name.as_str());
        Ok((target.plan, index, scan_cut_off(job, &target.logs[index], until_ms, is_delivery_target).await?))
    })
    .await?;
    let after_ms = until_ms.saturating_add(1);
    let mut undelivered_from = BTreeMap::new();
    for (plan, index, cut_off) in &scans {
        let due_ms = undelivered_from.entry(plan.source.name.as_str()).or_insert(after_ms);
        *due_ms = cut_off.first_due_ms.unwrap_or(after_ms).min(*due_ms);
        if cut_off.earlier_records > 0 {
            notes.push(format!(
                "{}-{index} lacks at least {} records with timestamps up to --until, because they follow a record with a \
                 later timestamp",
                plan.name, cut_off.earlier_records
            ));
        }
    }
    for target in targets.iter_mut() {
        let due_ms = delivery_target(target.plan.source)
            .and_then(|name| undelivered_from.get(name))
            .unwrap_or(&after_ms);
        for log in &mut target.logs {
            if let Some(schedule) = &mut log.schedule {
                rewind_schedule(schedule, *due_ms, log.stored.offsets.start);
            }
        }
    }

    let backup = &source.backup;
    let is_later = backup.summary.created_ms >= until_ms;
    let cleaned = some_of(targets.iter().filter(|it| it.plan.source.is_cleaned).map(|it| &it.plan.name));
    let lose_deliveries: BTreeSet<_> =
        (scans.iter().filter(|(_, _, cut_off)| cut_off.first_due_ms.is_some()))
            .map(|(plan, ..)| plan.source.name.as_str())
            .collect();
    for Target { plan, logs, .. } in targets.iter() {
        if let Some(target) = delivery_target(plan.source).filter(|name| lose_deliveries.contains(name))
            && lacks_records(job, logs).await?
        {
            gaps.push(format!(
                "deliveries to {target} are cut off, and {} does not repeat those whose scheduled records the cleaner \
                 had removed before the backup: to find them, restore {target} with --as and without --until, and look \
                 for the header {DELIVERED_AT}",
                plan.name
            ));
        }
    }
    if is_later && !cleaned.is_empty() {
        notes
            .push(format!("compaction may have removed records of {cleaned} between --until and the backup"));
    }
    if !is_later && backup.id.number().is_some() && source.tier.is_none() {
        notes.push(format!("backup {} is older than --until, and lacks the records in between", backup.id));
    }
    let cuts = scans.into_iter().filter_map(|(plan, index, cut_off)| {
        Some(CutPartition { topic: plan.source, index, first_lost: cut_off.first_lost? })
    });
    Ok(cuts.collect())
}

/// Whether any offset below the cuts has no record. A delivery does not name its scheduled record, so any removed one may
/// belong to a delivery that is cut off.
async fn lacks_records(job: &Job, logs: &[PartitionLog<'_>]) -> Result<bool, BackupError> {
    for log in logs {
        let mut cursor = RecordCursor::new(job, log.reader, &log.stored, log.stored.offsets.clone());
        for expected in 0..log.stored.offsets.end.get() {
            match cursor.next().await {
                Ok(Some(record)) if record.offset.get() == expected => {}
                // Corruption fails only this topic, when it is imported.
                Err(error) if !error.is_corruption() => return Err(error),
                _ => return Ok(true),
            }
        }
    }
    Ok(false)
}

/// Makes the records wait again that are due at `due_ms` or later.
fn rewind_schedule(schedule: &mut ScheduleProgress, due_ms: i64, log_start: Offset) {
    // Of marks with the same position, the last one covers the others.
    if let Some(last) = schedule.marks.iter().rposition(|mark| mark.due_ms >= due_ms) {
        schedule.marks.drain(..last);
        schedule.marks[0].due_ms = due_ms.max(0);
        schedule.marks[0].offset = 0;
    }
    // Also if no mark changes: a record waits again if its cancellation is cut off.
    schedule.waiting_from = log_start.get();
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::ScheduleMark;

    use super::*;

    #[test]
    fn rewound_marks_keep_their_order() {
        let mark = |end_offset, due_ms, offset| ScheduleMark { end_offset, due_ms, offset };
        let marks = vec![mark(10, 900, 4), mark(20, 500, 12), mark(30, 100, 25)];
        let mut schedule =
            ScheduleProgress { marks: marks.clone(), waiting_from: 9, ..ScheduleProgress::default() };
        rewind_schedule(&mut schedule, 901, Offset::new(2));
        assert_eq!((&schedule.marks, schedule.waiting_from), (&marks, 2));
        rewind_schedule(&mut schedule, 500, Offset::new(2));
        assert_eq!(schedule.marks, [mark(20, 500, 0), mark(30, 100, 25)]);
    }
}
