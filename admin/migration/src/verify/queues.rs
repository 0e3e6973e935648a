//! Compares the progress of a share group: its finished jobs, delivery counts and resolved dead letters.

use std::collections::{BTreeMap, BTreeSet};

use vltava_kafka_client::TopicPartition;
use vltava_model::{Offset, OffsetRanges};
use vltava_proto::v1::{GroupPosition, ShareRecordStates};

use super::{Findings, Readings};
use crate::counted;

pub type Positions = BTreeMap<TopicPartition, GroupPosition>;

/// Kafka reports only the start offset.
pub fn position_at(start: Offset) -> GroupPosition {
    let records = ShareRecordStates { end_offset: start.get(), ..ShareRecordStates::default() };
    GroupPosition { records: Some(records), ..GroupPosition::default() }
}

#[derive(Default)]
struct Progress<'a> {
    records: Option<&'a ShareRecordStates>,
    finished: OffsetRanges,
    /// The dead letters that were redriven or discarded.
    resolved: OffsetRanges,
}

impl<'a> Progress<'a> {
    /// `None` if the position is malformed.
    fn decode(position: Option<&'a GroupPosition>) -> Option<Self> {
        let Some(position) = position else { return Some(Self::default()) };
        let records = position.records.as_ref();
        let delivered: OffsetRanges =
            records.iter().map(|it| Offset::ZERO..Offset::new(it.end_offset)).collect();
        let unfinished = records.iter().flat_map(|it| &it.unfinished).map(|run| {
            let first = Offset::new(run.first_offset);
            Some(first..first.checked_add(run.count.into())?)
        });
        let finished = delivered.without(&unfinished.collect::<Option<OffsetRanges>>()?);
        Some(Self { records, finished, resolved: OffsetRanges::from_distances(&position.done_dead_letters)? })
    }
}

/// `log_starts` are the source's. It never delivers the records below them, so the mirror can't skip these.
pub fn compare(
    group: &str,
    readings: &Readings<'_, Positions>,
    log_starts: &BTreeMap<TopicPartition, Offset>,
) -> Findings {
    let mut findings = Findings::default();
    for partition in BTreeSet::from_iter(readings.before.keys().chain(readings.local.keys())) {
        let subject = format!("queue {group} in {partition}");
        let states =
            [readings.before, readings.local, readings.after].map(|it| Progress::decode(it.get(partition)));
        let [Some(before), Some(local), Some(after)] = &states else {
            findings.not_compared.push(format!("{subject}: its state is malformed"));
            continue;
        };
        let log_start = log_starts.get(partition).copied().unwrap_or(Offset::ZERO);
        findings.merge(compare_partition(&subject, &Readings { before, local, after }, log_start));
    }
    findings
}

fn compare_partition(subject: &str, readings: &Readings<'_, Progress<'_>>, log_start: Offset) -> Findings {
    let Readings { before, local, after } = readings;
    let mut findings = Findings::default();
    if before.records.is_some() && local.records.is_none() {
        findings
            .differences
            .push(format!("{subject}: the mirror has no state, so a failover may skip waiting jobs"));
        return findings;
    }
    for (noun, [before, local, after]) in [
        ("job", [&before.finished, &local.finished, &after.finished]),
        ("dead letter", [&before.resolved, &local.resolved, &after.resolved]),
    ] {
        let skipped = local.without(before).without(after).within(log_start..Offset::MAX);
        // A reset at the source reopens what was finished before.
        let outstanding = before.without(&before.without(after)).without(local);
        if let Some(first) = skipped.first() {
            let count = counted(skipped.count(), noun);
            findings.differences.push(format!(
                "{subject}: a failover would skip {count} that the source has not finished, the first at offset {first}"
            ));
        } else if outstanding.count() > 0 {
            let count = counted(outstanding.count(), noun);
            findings.not_compared.push(format!("{subject}: the outcome of {count} is not copied yet"));
        }
    }
    let is_idle = before.records.is_some() && before.records == after.records;
    let has_same_attempts = local.records.map(|it| &it.unfinished) == before.records.map(|it| &it.unfinished);
    if is_idle && !has_same_attempts && !findings.has_failed() {
        findings.not_compared.push(format!("{subject}: the delivery counts are not copied yet"));
    }
    findings.identical = u64::from(!findings.has_failed());
    findings
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::UnfinishedRecords;

    use super::*;

    fn at(end: u64) -> GroupPosition {
        position_at(Offset::new(end))
    }

    /// Of ten jobs, one is unfinished.
    fn retrying(first_offset: u64, delivery_count: u32) -> GroupPosition {
        let mut position = at(10);
        let run = UnfinishedRecords { first_offset, count: 1, delivery_count, ..Default::default() };
        position.records.as_mut().unwrap().unfinished.push(run);
        position
    }

    fn resolved(distances: &[u64]) -> GroupPosition {
        GroupPosition { done_dead_letters: distances.to_vec(), ..GroupPosition::default() }
    }

    #[test]
    fn a_copy_must_lie_between_the_readings_of_the_source() {
        let none = GroupPosition::default;
        let partition = TopicPartition { topic: "t".to_owned(), partition: 0 };
        let log_starts = BTreeMap::from([(partition.clone(), Offset::new(2))]);
        for (case, positions, expected) in [
            ("idle", [at(5), at(5), at(5)], "equal"),
            ("running", [at(5), at(7), at(9)], "equal"),
            ("reset meanwhile", [at(9), at(3), at(3)], "equal"),
            ("behind", [at(5), at(4), at(9)], "incomplete"),
            ("ahead", [at(5), at(10), at(9)], "different"),
            ("no state", [at(0), none(), at(0)], "different"),
            ("deleted at the source", [none(), at(5), none()], "different"),
            ("at the log start", [at(0), at(2), at(0)], "equal"),
            ("a retry is lost", [retrying(6, 1), at(10), retrying(6, 1)], "different"),
            ("an attempt is missing", [retrying(6, 2), retrying(6, 1), retrying(6, 2)], "incomplete"),
            ("redriven", [resolved(&[3, 1]), none(), resolved(&[3, 1])], "incomplete"),
            ("resolved only here", [none(), resolved(&[3, 1]), none()], "different"),
            ("malformed", [retrying(u64::MAX, 1), at(10), at(10)], "incomplete"),
        ] {
            let [before, local, after] = &positions.map(|it| Positions::from([(partition.clone(), it)]));
            let findings = compare("g", &Readings { before, local, after }, &log_starts);
            assert_eq!(findings.result(), expected, "{case}: {findings:?}");
        }
    }
}
