//! Compares committed offsets. The source's are read before and after the mirror copies them, so a group that
//! commits in the meantime causes no false difference.

use std::collections::BTreeMap;

use vltava_kafka_client::{CommittedOffset, Error, GroupKind, TopicPartition};
use vltava_mirror::Selection;
use vltava_model::ErrorCode;
use vltava_proto::v1::{DescribeMirrorRequest, GroupPartition, MirrorGroupState, MirrorRecord};

use super::reader::Clusters;
use super::report::{Findings, Report};
use crate::exit::{CliError, CliResult};
use crate::migration::source::SourceCluster;

type Offsets = BTreeMap<TopicPartition, CommittedOffset>;
type SourceEnds = BTreeMap<TopicPartition, u64>;

pub async fn compare(
    clusters: &Clusters,
    mirror: &MirrorRecord,
    topics: &[&str],
    report: &mut Report,
) -> CliResult {
    let Clusters { source, admin, .. } = clusters;
    let selection = Selection::new(&mirror.groups, &mirror.exclude_groups).map_err(CliError::failed)?;
    let before = source.retry(async || source_offsets(source, &selection, topics).await).await?;
    let request =
        DescribeMirrorRequest { name: mirror.name.clone(), refresh_groups: true, refresh_ends: true };
    let description = admin.describe_mirror(request).await?;
    let mut source_ends = SourceEnds::new();
    for topic in &description.topics {
        for status in &topic.partitions {
            let partition =
                TopicPartition { topic: topic.name.clone(), partition: status.partition.cast_signed() };
            source_ends.extend(status.source_end_offset.map(|end| (partition, end)));
        }
    }
    let statuses = description.groups;
    let states: BTreeMap<_, _> = statuses.iter().map(|group| (&group.group_id, group.state())).collect();
    let mut copies = Vec::new();
    for group in before.keys() {
        copies.push(match admin.describe_group(group).await {
            Err(error) if error.code() == ErrorCode::GroupIdNotFound => Ok(Vec::new()),
            result => result.map(|group| group.partitions).map_err(|error| error.to_string()),
        });
    }
    let after = source.retry(async || source_offsets(source, &selection, topics).await).await?;
    for ((group, original), copy) in before.iter().zip(copies) {
        let state = states.get(group).copied();
        if state == Some(MirrorGroupState::Moved) {
            report.notes.push(format!("group {group} has moved, so its offsets are no longer copied"));
            continue;
        }
        let (offsets, copy) = match (original.as_ref().map_err(explain), copy) {
            (Ok(offsets), Ok(copy)) => (offsets, copy),
            (Err(reason), _) | (_, Err(reason)) => {
                report
                    .groups
                    .entry(group.clone())
                    .or_default()
                    .not_compared
                    .push(format!("group {group}: {reason}"));
                continue;
            }
        };
        let findings = compare_offsets(group, offsets, &copy, &source_ends);
        let is_committing = after.get(group) != Some(original) && after.get(group).is_none_or(Result::is_ok);
        if is_committing && findings.records < offsets.len() as u64 {
            report
                .notes
                .push(format!("group {group} is committing at the source; stop it to compare its offsets"));
        } else {
            report.groups.entry(group.clone()).or_default().merge(findings);
        }
    }
    Ok(())
}

fn explain(error: &Error) -> String {
    if error.code() == Some(ErrorCode::GroupAuthorizationFailed) {
        format!(
            "{error}: grant Describe on the group, or leave it out with `vltava mirror alter --exclude-groups`"
        )
    } else {
        error.to_string()
    }
}

/// Share groups have no committed offsets. A lasting error affects only its own group.
async fn source_offsets(
    source: &SourceCluster,
    selection: &Selection,
    topics: &[&str],
) -> Result<BTreeMap<String, Result<Offsets, Error>>, Error> {
    let metadata = source.cluster.metadata(Some(&[])).await?;
    let mut groups = BTreeMap::new();
    for group in source.cluster.list_groups(&metadata).await? {
        if group.kind != GroupKind::Share && selection.matches(&group.id) {
            match source.cluster.group_offsets(&group, false).await {
                Ok(mut offsets) => {
                    offsets.retain(|partition, _| topics.contains(&partition.topic.as_str()));
                    if !offsets.is_empty() {
                        groups.insert(group.id, Ok(offsets));
                    }
                }
                Err(error) if error.is_retriable() => return Err(error),
                Err(error) => _ = groups.insert(group.id, Err(error)),
            }
        }
    }
    Ok(groups)
}

fn compare_offsets(
    group: &str,
    source: &Offsets,
    copy: &[GroupPartition],
    source_ends: &SourceEnds,
) -> Findings {
    let copy: BTreeMap<_, _> =
        copy.iter().map(|it| ((it.topic.as_str(), it.partition.cast_signed()), it)).collect();
    let mut findings = Findings::default();
    for (partition, committed) in source {
        let offset = committed.offset.get();
        let subject = format!("group {group} is at offset {offset} of {partition} in the source");
        let local = copy.get(&(partition.topic.as_str(), partition.partition));
        // Kafka accepts commits beyond the end of the log, and the mirror stores them as that end.
        let expected = source_ends.get(partition).map_or(offset, |end| offset.min(*end));
        match local.and_then(|local| Some((local.committed_offset?, local))) {
            Some((found, local)) if found == expected && local.metadata == committed.metadata => {
                findings.records += 1
            }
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
    findings
}

#[cfg(test)]
mod tests {
    use vltava_kafka_client::Reservation;
    use vltava_model::Offset;

    use super::*;

    #[test]
    fn a_commit_beyond_the_end_of_the_source_matches_that_end() {
        let partition = TopicPartition { topic: "t".to_owned(), partition: 0 };
        let committed = CommittedOffset {
            offset: Offset::new(500),
            metadata: String::new(),
            memory: Reservation::default(),
        };
        let source = Offsets::from([(partition.clone(), committed)]);
        let copy = [GroupPartition {
            topic: "t".to_owned(),
            committed_offset: Some(20),
            log_end_offset: Some(20),
            ..GroupPartition::default()
        }];
        for (source_end, identical, not_compared) in [(20, 1, 0), (600, 0, 1)] {
            let source_ends = SourceEnds::from([(partition.clone(), source_end)]);
            let findings = compare_offsets("g", &source, &copy, &source_ends);
            assert_eq!((findings.records, findings.not_compared.len()), (identical, not_compared));
        }
    }
}
