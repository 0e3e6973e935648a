//! The positions of groups in the restored topics.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::Serialize;
use vltava_client::Admin;
use vltava_model::{Offset, OffsetRanges};
use vltava_proto::v1::{CatalogGroup, GroupPosition};

use super::targets::Target;
use crate::error::some_of;
use crate::job::{REQUESTS_AT_ONCE, try_each};
use crate::positions::{PositionKey, by_key, first_unfinished};
use crate::{BackupError, Job};

/// With the longest texts, about 4 MB.
const POSITIONS_PER_REQUEST: usize = 1_000;

/// A group that had read further than the restored records go. It is put at their end.
#[derive(Serialize, PartialEq, Eq, Debug)]
pub struct MovedPosition {
    pub group: String,
    pub topic: String,
    pub partition: u32,
    pub from: u64,
    pub to: u64,
}

/// Has a position say nothing of the offsets from `end` on, which other records will get. Returns how far it had gone, if
/// that is further.
fn truncate(position: &mut GroupPosition, end: u64) -> Option<u64> {
    let read_to = position.records.as_ref().map_or(position.offset, |records| records.end_offset);
    position.offset = position.offset.min(end);
    if let Some(records) = &mut position.records {
        records.end_offset = records.end_offset.min(end);
        records.reasons.retain(|reason| reason.offset < end);
        records.unfinished.retain(|run| run.first_offset < end);
        for run in &mut records.unfinished {
            run.count = u64::from(run.count).min(end - run.first_offset) as u32;
        }
    }
    if let Some(done) = OffsetRanges::from_distances(&position.done_dead_letters) {
        position.done_dead_letters = done.within(Offset::ZERO..Offset::new(end)).distances().collect();
    }
    (read_to > end).then_some(read_to)
}

/// The groups that have positions in the targets, with those positions only.
pub(super) struct RestoredGroups {
    pub groups: Vec<CatalogGroup>,
    pub moved: Vec<MovedPosition>,
    /// The groups that may have processed input whose results are not restored.
    pub unverified: BTreeSet<String>,
}

/// Adds the groups that only `others` has.
pub(super) fn add_missing(groups: &mut Vec<CatalogGroup>, others: &[CatalogGroup]) {
    let known: BTreeSet<_> = groups.iter().map(|group| group.group_id.clone()).collect();
    groups.extend(others.iter().filter(|group| !known.contains(&group.group_id)).cloned());
}

/// Moves each position back to the one in `consistent`, whose results are all restored.
pub(super) fn positions(
    groups: &[CatalogGroup],
    consistent: &[CatalogGroup],
    targets: &[Target<'_>],
) -> RestoredGroups {
    let known_groups: BTreeSet<_> = consistent.iter().map(|group| &group.group_id).collect();
    let consistent = by_key(consistent);
    let mut unverified = BTreeSet::new();
    let by_old_id: BTreeMap<_, _> =
        targets.iter().map(|target| (&target.plan.source.topic_id, target)).collect();
    let (mut restored, mut moved) = (Vec::new(), Vec::new());
    for group in groups {
        let mut positions = Vec::new();
        for old in &group.positions {
            let Some(target) = by_old_id.get(&old.topic_id) else { continue };
            let Some(Range { start, end }) =
                target.logs.get(old.partition as usize).map(|log| &log.stored.offsets)
            else {
                continue;
            };
            let safe = consistent.get(&PositionKey::of(group, old)).copied();
            // The group had handled none of these dead letters at that time. They must be open again, because
            // their redriven records may be cut off.
            let is_only_dead_letters = group.is_share_group && old.records.is_none();
            if safe.is_none() && is_only_dead_letters && known_groups.contains(&group.group_id) {
                continue;
            }
            // Input that was consumed and then deleted cannot be processed again.
            if safe.is_none_or(|safe| first_unfinished(safe) < first_unfinished(old).min(start.get())) {
                unverified.insert(group.group_id.clone());
            }
            let old = safe.filter(|safe| first_unfinished(safe) <= first_unfinished(old)).unwrap_or(old);
            let mut position =
                GroupPosition { topic_id: target.id.to_bytes().to_vec().into(), ..old.clone() };
            moved.extend(truncate(&mut position, end.get()).map(|from| MovedPosition {
                group: group.group_id.clone(),
                topic: target.plan.name.clone(),
                partition: old.partition,
                from,
                to: end.get(),
            }));
            positions.push(position);
        }
        if !positions.is_empty() {
            restored.push(CatalogGroup {
                group_id: group.group_id.clone(),
                is_share_group: group.is_share_group,
                positions,
            });
        }
    }
    RestoredGroups { groups: restored, moved, unverified }
}

/// Returns a note on groups whose members have come too early.
pub(super) async fn import(
    job: &Job,
    admin: &Admin,
    groups: &[CatalogGroup],
) -> Result<Option<String>, BackupError> {
    let early = try_each(groups, REQUESTS_AT_ONCE, async |group| {
        let (admin, mut has_readers) = (admin.sticky(), false);
        for positions in group.positions.chunks(POSITIONS_PER_REQUEST) {
            let part = CatalogGroup {
                group_id: group.group_id.clone(),
                is_share_group: group.is_share_group,
                positions: positions.to_vec(),
            };
            let imported = job.retry(async || admin.import_group(part.clone()).await).await;
            let what =
                || format!("cannot restore the offsets of group {} (see --skip groups)", group.group_id);
            has_readers |= imported.map_err(|error| error.within(what()))?.has_readers;
        }
        Ok(has_readers.then_some(group.group_id.as_str()))
    });
    let early: Vec<_> = early.await?.into_iter().flatten().collect();
    let note = || {
        format!(
            "members had joined during the restore, and may not have found their positions; check where these groups read: {}",
            some_of(&early)
        )
    };
    Ok((!early.is_empty()).then(note))
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::{DeadLetterReason, ShareRecordStates, UnfinishedRecords};

    use super::*;

    #[test]
    fn positions_say_nothing_of_offsets_that_other_records_will_get() {
        let mut committed = GroupPosition { offset: 12, ..GroupPosition::default() };
        assert_eq!(
            [12, 10].map(|end| (truncate(&mut committed, end), committed.offset)),
            [(None, 12), (Some(12), 10)]
        );

        let run =
            |first_offset, count| UnfinishedRecords { first_offset, count, ..UnfinishedRecords::default() };
        let reason = |offset| DeadLetterReason { offset, reason: "bad".to_owned() };
        let shared = |end_offset, unfinished, reasons, done_dead_letters| GroupPosition {
            records: Some(ShareRecordStates { end_offset, unfinished, reasons }),
            done_dead_letters,
            ..GroupPosition::default()
        };
        let mut position = shared(
            20,
            vec![run(2, 1), run(8, 4), run(15, 2)],
            vec![reason(9), reason(10)],
            vec![1, 2, 5, 5, 3, 1],
        );
        assert_eq!(truncate(&mut position, 10), Some(20));
        assert_eq!(position, shared(10, vec![run(2, 1), run(8, 2)], vec![reason(9)], vec![1, 2, 5, 2]));
    }
}
