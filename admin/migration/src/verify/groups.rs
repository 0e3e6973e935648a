//! Compares the committed offsets of consumer groups.

use std::collections::{BTreeMap, BTreeSet};

use vltava_kafka_client::{CommittedOffset, TopicPartition};
use vltava_model::Offset;
use vltava_proto::v1::{
    GroupPartition, MirrorDescription, MirrorPartitionStatus, MirrorProblem, MirrorProblemKind,
};

use super::{Findings, Report};

pub type Offsets = BTreeMap<TopicPartition, CommittedOffset>;

/// Collects one offset of each partition in a mirror's status, where it is known.
pub fn status_offsets(
    description: &MirrorDescription,
    field: fn(&MirrorPartitionStatus) -> Option<u64>,
) -> BTreeMap<TopicPartition, Offset> {
    let mut offsets = BTreeMap::new();
    for topic in &description.topics {
        for status in &topic.partitions {
            let partition =
                TopicPartition { topic: topic.name.clone(), partition: status.partition.cast_signed() };
            offsets.extend(field(status).map(|offset| (partition, Offset::new(offset))));
        }
    }
    offsets
}

/// The offsets of a group that has not moved, in the order of [`super::Readings`].
pub struct GroupReadings<'a> {
    pub before: &'a Offsets,
    pub local: &'a [GroupPartition],
    pub after: &'a Offsets,
}

pub fn compare(
    group: &str,
    readings: &GroupReadings<'_>,
    source_ends: &BTreeMap<TopicPartition, Offset>,
    report: &mut Report,
) {
    let copy: BTreeMap<_, _> =
        readings.local.iter().map(|it| ((it.topic.as_str(), it.partition.cast_signed()), it)).collect();
    let is_committing = readings.before != readings.after;
    let mut findings = Findings::default();
    for (partition, committed) in readings.before {
        let offset = committed.offset.get();
        let latest = readings.after.get(partition).map(|it| it.offset.get().max(offset));
        let subject = format!("group {group} is at offset {offset} of {partition} in the source");
        let local = copy.get(&(partition.topic.as_str(), partition.partition));
        // Kafka accepts commits beyond the end of the log, and the mirror stores them as that end.
        let expected = source_ends.get(partition).map_or(offset, |end| offset.min(end.get()));
        match local.and_then(|local| Some((local.committed_offset?, local))) {
            Some((found, local)) if found == expected && local.metadata == committed.metadata => {
                findings.identical += 1
            }
            // The source has deleted the offset in the meantime.
            _ if latest.is_none() => {}
            // Commits explain a copy that is behind, but not one that is ahead or absent, which would skip records.
            Some((found, _)) if is_committing && Some(found) <= latest => {}
            Some((found, _)) if found == expected => {
                findings.differences.push(format!("{subject}, with different metadata"))
            }
            Some((_, local)) if local.log_end_offset.is_some_and(|end| end < offset) => {
                findings.not_compared.push(format!("{subject}, which the mirror has not reached"));
            }
            Some((found, _)) => findings.differences.push(format!("{subject}, and at {found} in the mirror")),
            None => findings.differences.push(format!("{subject}, and has no offset in the mirror")),
        }
    }
    if findings.has_failed() || findings.identical == readings.before.len() as u64 {
        report.groups.add(group, findings);
    } else {
        report
            .notes
            .push(format!("group {group} is committing at the source; stop it to compare its offsets"));
    }
}

/// Only the brokers know whether a group went on at the source after it moved, and which groups they cannot copy.
pub fn add_problems(problems: &[MirrorProblem], topics: &BTreeSet<&str>, report: &mut Report) {
    for problem in problems.iter().filter(|problem| !problem.group_id.is_empty()) {
        let group = &problem.group_id;
        if topics.contains(problem.topic.as_str()) {
            report.groups.entry(group).differences.push(format!("{}: {}", problem.topic, problem.cause));
        } else if problem.topic.is_empty() && problem.kind() == MirrorProblemKind::NotCopied {
            report
                .groups
                .entry(group)
                .warnings
                .push(format!("group {group} is not copied: {}", problem.cause));
        }
    }
}

#[cfg(test)]
mod tests {
    use vltava_kafka_client::Reservation;

    use super::*;

    fn partition() -> TopicPartition {
        TopicPartition { topic: "t".to_owned(), partition: 0 }
    }

    fn at(offset: u64) -> Offsets {
        let offset = Offset::new(offset);
        [(partition(), CommittedOffset { offset, metadata: String::new(), memory: Reservation::default() })]
            .into()
    }

    #[test]
    fn commits_at_the_source_excuse_only_a_copy_that_skips_nothing() {
        for (case, before, committed_offset, after, source_end, expected) in [
            ("idle", 5, Some(5), 5, 20, Some("equal")),
            ("stale", 5, Some(4), 5, 20, Some("different")),
            ("beyond the source's end", 500, Some(20), 500, 20, Some("equal")),
            ("beyond the mirror's end", 500, Some(20), 500, 600, Some("incomplete")),
            ("committing", 5, Some(7), 9, 20, None),
            ("committing and ahead", 5, Some(10), 9, 20, Some("different")),
            ("committing and absent", 5, None, 9, 20, Some("different")),
        ] {
            let local = GroupPartition {
                topic: "t".to_owned(),
                committed_offset,
                log_end_offset: Some(20),
                ..GroupPartition::default()
            };
            let readings = GroupReadings { before: &at(before), local: &[local], after: &at(after) };
            let mut report = Report::default();
            compare("g", &readings, &[(partition(), Offset::new(source_end))].into(), &mut report);
            assert_eq!(report.groups.0.get("g").map(Findings::result), expected, "{case}");
            assert_eq!(report.notes.is_empty(), expected.is_some(), "{case}");
        }
    }

    #[test]
    fn a_group_that_diverges_in_a_compared_topic_is_different() {
        for (kind, topic, expected) in [
            (MirrorProblemKind::Warning, "t", Some("different")),
            (MirrorProblemKind::Warning, "other", None),
            (MirrorProblemKind::NotCopied, "", Some("warning")),
        ] {
            let problem = MirrorProblem {
                kind: kind.into(),
                topic: topic.to_owned(),
                group_id: "g".to_owned(),
                ..Default::default()
            };
            let mut report = Report::default();
            add_problems(&[problem], &["t"].into(), &mut report);
            assert_eq!(report.groups.0.get("g").map(Findings::result), expected);
        }
    }
}
