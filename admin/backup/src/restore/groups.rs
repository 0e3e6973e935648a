//! The positions of groups in the restored topics.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::Serialize;
use vltava_client::Admin;
use vltava_model::{Offset, OffsetRanges};
use vltava_proto::v1::{CatalogGroup, GroupPosition, ShareRecordStates};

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

/// A group that processes restored records a second time.
#[derive(Serialize, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct RewoundGroup {
    pub group: String,
    /// Counts offsets, so it includes transaction markers and records that compaction removed.
    pub repeated_records: u64,
}

/// How far groups go back from their saved positions.
#[derive(Default)]
pub(super) struct Rewind<'a> {
    /// The positions whose results are all restored.
    pub safe: Cow<'a, [CatalogGroup]>,
    pub mode: RewindMode<'a>,
}

#[derive(Clone, Copy, Default)]
pub(super) enum RewindMode<'a> {
    /// A position without a safe one stays.
    #[default]
    IfKnown,
    /// A position without a safe one returns to the start.
    Always,
    /// Groups return to these positions even if they are not safe, and others stay.
    To(&'a [CatalogGroup]),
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
#[derive(Default)]
pub(super) struct RestoredGroups {
    pub rewound: Vec<RewoundGroup>,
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

/// Adds the positions that were deleted from `groups` since `earlier`. Without one, a group may start at the end.
pub(super) fn add_deleted_positions(groups: &mut [CatalogGroup], earlier: &[CatalogGroup]) {
    let earlier: BTreeMap<_, _> = earlier.iter().map(|group| (&group.group_id, group)).collect();
    for group in groups {
        let Some(old) = earlier.get(&group.group_id).filter(|it| it.is_share_group == group.is_share_group)
        else {
            continue;
        };
        let known: BTreeSet<_> = group.positions.iter().map(|it| PositionKey::of(old, it)).collect();
        group
            .positions
            .extend(old.positions.iter().filter(|it| !known.contains(&PositionKey::of(old, it))).cloned());
    }
}

/// A position of the same kind that has finished nothing from `offset` on.
fn restarted(position: &GroupPosition, offset: u64) -> GroupPosition {
    let records = position
        .records
        .as_ref()
        .map(|_| ShareRecordStates { end_offset: offset, ..ShareRecordStates::default() });
    GroupPosition { partition: position.partition, offset, records, ..GroupPosition::default() }
}

/// Returns to `earlier`, unless the group was reset to a lower offset since.
fn rewound(saved: &GroupPosition, earlier: &GroupPosition) -> GroupPosition {
    let done_dead_letters = earlier.done_dead_letters.clone();
    match (&saved.records, &earlier.records) {
        (Some(_), None) => GroupPosition { done_dead_letters, ..restarted(saved, 0) },
        _ if first_unfinished(earlier) <= first_unfinished(saved) => earlier.clone(),
        (Some(_), Some(_)) => {
            GroupPosition { done_dead_letters, ..restarted(saved, first_unfinished(saved)) }
        }
        (None, _) => GroupPosition { done_dead_letters, ..saved.clone() },
    }
}

/// How many of these offsets the group has finished.
fn count_finished(position: &GroupPosition, offsets: &Range<u64>) -> u64 {
    let overlap = |start: u64, end: u64| end.min(offsets.end).saturating_sub(start.max(offsets.start));
    let Some(records) = &position.records else { return overlap(0, position.offset) };
    let unfinished = records
        .unfinished
        .iter()
        .map(|run| overlap(run.first_offset, run.first_offset.saturating_add(run.count.into())));
    overlap(0, records.end_offset).saturating_sub(unfinished.sum())
}

#[derive(PartialEq, Debug)]
struct Choice {
    position: GroupPosition,
    is_verified: bool,
}

/// `requested` is the position of [`RewindMode::To`], and `start` is the first restored offset.
fn choose(
    saved: &GroupPosition,
    safe: Option<&GroupPosition>,
    requested: Option<&GroupPosition>,
    mode: RewindMode<'_>,
    start: u64,
) -> Choice {
    let verified = safe.map_or_else(|| restarted(saved, 0), |safe| rewound(saved, safe));
    let mut position = match mode {
        RewindMode::IfKnown if safe.is_none() => {
            return Choice { position: saved.clone(), is_verified: false };
        }
        RewindMode::IfKnown | RewindMode::Always => verified.clone(),
        RewindMode::To(_) => rewound(saved, requested.unwrap_or(saved)),
    };
    // Input that was consumed and then deleted cannot be processed again.
    let is_input_deleted = count_finished(&position, &(0..start)) < count_finished(saved, &(0..start));
    let is_verified = position == verified && !is_input_deleted;
    if is_input_deleted && !matches!(mode, RewindMode::To(_)) {
        // Below the log start, a consumer would apply `auto.offset.reset`, whose default skips to the end.
        position.offset = position.offset.max(start);
        if let Some(records) = &mut position.records {
            records.end_offset = records.end_offset.max(start);
        }
    }
    Choice { position, is_verified }
}

pub(super) fn positions(
    groups: &[CatalogGroup],
    rewind: &Rewind<'_>,
    targets: &[Target<'_>],
) -> RestoredGroups {
    let earlier_groups = if let RewindMode::To(groups) = rewind.mode { groups } else { &rewind.safe[..] };
    let known_groups: BTreeSet<_> = earlier_groups.iter().map(|group| &group.group_id).collect();
    let earlier = by_key(earlier_groups);
    let safe = by_key(&rewind.safe);
    let by_old_id: BTreeMap<_, _> =
        targets.iter().map(|target| (&target.plan.source.topic_id, target)).collect();
    let mut restored = RestoredGroups::default();
    for group in groups {
        let id = &group.group_id;
        let goes_back = matches!(rewind.mode, RewindMode::Always) || known_groups.contains(id);
        let mut positions = Vec::new();
        let mut repeated_records = 0_u64;
        for saved in &group.positions {
            let Some(target) = by_old_id.get(&saved.topic_id) else { continue };
            let Some(log) = target.logs.get(saved.partition as usize) else { continue };
            let offsets = log.stored.offsets.start.get()..log.stored.offsets.end.get();
            let key = PositionKey::of(group, saved);
            // The group had handled none of these dead letters at that time. They must be open again, because
            // their redriven records may be cut off.
            if group.is_share_group && saved.records.is_none() && goes_back && !earlier.contains_key(&key) {
                continue;
            }
            let Choice { mut position, is_verified } = choose(
                saved,
                safe.get(&key).copied(),
                earlier.get(&key).copied(),
                rewind.mode,
                offsets.start,
            );
            if !is_verified {
                restored.unverified.insert(id.clone());
            }
            let repeated =
                count_finished(saved, &offsets).saturating_sub(count_finished(&position, &offsets));
            repeated_records = repeated_records.saturating_add(repeated);
            position.topic_id = target.id.to_wire();
            restored.moved.extend(truncate(&mut position, offsets.end).map(|from| MovedPosition {
                group: id.clone(),
                topic: target.plan.name.clone(),
                partition: saved.partition,
                from,
                to: offsets.end,
            }));
            positions.push(position);
        }
        if repeated_records > 0 {
            restored.rewound.push(RewoundGroup { group: id.clone(), repeated_records });
        }
        if !positions.is_empty() {
            restored.groups.push(CatalogGroup {
                group_id: id.clone(),
                is_share_group: group.is_share_group,
                positions,
            });
        }
    }
    restored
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
    use vltava_proto::v1::{DeadLetterReason, UnfinishedRecords};

    use super::*;

    fn committed(offset: u64) -> GroupPosition {
        GroupPosition { offset, ..GroupPosition::default() }
    }

    #[test]
    fn a_group_returns_to_a_safe_position_or_is_unverified() {
        use RewindMode::{Always, IfKnown, To};
        for (case, safe, requested, mode, start, offset, is_verified) in [
            ("a safe position", Some(4), None, Always, 2, 4, true),
            ("a new group", None, None, Always, 0, 0, true),
            ("a new group's deleted input", None, None, Always, 3, 3, false),
            ("deleted input", Some(4), None, Always, 6, 6, false),
            ("input that the group never read", Some(9), None, Always, 12, 9, true),
            ("a reset", Some(20), None, Always, 0, 9, true),
            ("tiered storage", None, None, IfKnown, 0, 9, false),
            ("a kept new group", None, None, To(&[]), 0, 9, false),
            ("a kept unsafe position", Some(4), Some(6), To(&[]), 0, 6, false),
            ("a kept safe position", Some(4), Some(4), To(&[]), 0, 4, true),
        ] {
            let [safe, requested] = [safe, requested].map(|offset| offset.map(committed));
            let choice = choose(&committed(9), safe.as_ref(), requested.as_ref(), mode, start);
            assert_eq!(choice, Choice { position: committed(offset), is_verified }, "{case}");
        }
    }

    #[test]
    fn a_queue_repeats_the_jobs_that_it_finished_after_an_unfinished_one() {
        let queue = |first_offset, end_offset| {
            let unfinished =
                vec![UnfinishedRecords { first_offset, count: 1, ..UnfinishedRecords::default() }];
            let records = Some(ShareRecordStates { end_offset, unfinished, reasons: Vec::new() });
            GroupPosition { records, ..GroupPosition::default() }
        };
        let saved = queue(2, 20);
        assert_eq!(count_finished(&saved, &(1..10)), 8);
        for (safe, finished) in [(None, 0), (Some(queue(2, 5)), 4), (Some(queue(7, 9)), 2)] {
            let position = choose(&saved, safe.as_ref(), None, RewindMode::Always, 0).position;
            assert!(position.records.is_some());
            assert_eq!(count_finished(&position, &(0..30)), finished);
        }
        assert!(!choose(&saved, Some(&queue(2, 5)), None, RewindMode::Always, 8).is_verified);
    }

    #[test]
    fn a_deleted_position_comes_back() {
        let group = |positions| CatalogGroup { positions, ..CatalogGroup::default() };
        let deleted = GroupPosition { partition: 1, ..committed(3) };
        let mut groups = [group(vec![committed(9)])];
        add_deleted_positions(&mut groups, &[group(vec![committed(4), deleted.clone()])]);
        assert_eq!(groups[0].positions, [committed(9), deleted]);
    }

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
