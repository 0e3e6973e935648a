//! Reads the committed offsets of consumer groups from both clusters.

use std::collections::{BTreeMap, BTreeSet};

use vltava_health::permissions::{Decision, Resource};
use vltava_kafka_client::{Error, Group, GroupKind};
use vltava_migration::verify::Report;
use vltava_migration::verify::groups::{self, GroupReadings, Offsets};
use vltava_mirror::Selection;
use vltava_model::ErrorCode;
use vltava_model::access::AclOperation;
use vltava_model::access::acl::ANY;
use vltava_proto::v1::{MirrorGroupState, MirrorRecord};

use super::reader::Clusters;
use crate::exit::{CliError, CliResult};
use crate::migration::source::SourceCluster;

pub async fn compare(
    clusters: &Clusters,
    mirror: &MirrorRecord,
    selection: &Selection,
    topics: &BTreeSet<&str>,
    report: &mut Report,
) -> CliResult {
    let Clusters { source, admin, .. } = clusters;
    let before = source.retry(async || source_offsets(source, selection, topics).await).await?;
    let description = clusters.refresh(mirror).await?;
    groups::add_problems(&description.problems, topics, report);
    let source_ends = groups::status_offsets(&description, |partition| partition.source_end_offset);
    let statuses: BTreeMap<_, _> = description.groups.iter().map(|group| (&group.group_id, group)).collect();
    let mut copies = Vec::new();
    for group in before.keys() {
        copies.push(match admin.describe_group(group).await {
            Err(error) if error.code() == ErrorCode::GroupIdNotFound => Ok(Vec::new()),
            result => result.map(|group| group.partitions).map_err(|error| error.to_string()),
        });
    }
    let mut after = source.retry(async || source_offsets(source, selection, topics).await).await?;
    for ((group, before), copy) in before.iter().zip(copies) {
        if let Some(status) = statuses.get(group).filter(|status| status.state() == MirrorGroupState::Moved) {
            let separator = if status.reason.is_empty() { "" } else { ": " };
            report.notes.push(format!(
                "group {group} has moved, so its offsets are no longer copied{separator}{}",
                status.reason
            ));
            continue;
        }
        let after = after.remove(group).unwrap_or_else(|| Ok(Offsets::new()));
        match (before.as_ref().map_err(explain), copy, after.as_ref().map_err(explain)) {
            (Ok(before), Ok(local), Ok(after)) => {
                groups::compare(group, &GroupReadings { before, local: &local, after }, &source_ends, report);
            }
            (Err(reason), ..) | (_, Err(reason), _) | (.., Err(reason)) => {
                report.groups.entry(group).not_compared.push(format!("group {group}: {reason}"));
            }
        }
    }
    let is_local = |group: &str| selection.matches(group) && !before.contains_key(group);
    if let Err(error) = warn_about_local_groups(clusters, is_local, topics, report).await {
        report.groups.entry("*").warnings.push(format!("this cluster's groups could not be read: {error}"));
    }
    Ok(())
}

/// After a cutover, a group with offsets only in this cluster would skip the records before them.
async fn warn_about_local_groups(
    clusters: &Clusters,
    is_local: impl Fn(&str) -> bool,
    topics: &BTreeSet<&str>,
    report: &mut Report,
) -> CliResult {
    // The list silently omits the groups that the caller may not describe.
    let all_groups = Decision::ask(&clusters.admin, AclOperation::Describe, Resource::Group(ANY)).await?;
    if !all_groups.is_allowed
        && !Decision::ask(&clusters.admin, AclOperation::Alter, Resource::Cluster).await?.is_allowed
    {
        return Err(CliError::failed("that needs Describe on all groups"));
    }
    let listed = clusters.admin.list_groups().await?;
    for group in listed.groups.iter().filter(|group| group.r#type != "share" && is_local(&group.group_id)) {
        let id = &group.group_id;
        let partitions = clusters.admin.describe_group(id).await?.partitions;
        if let Some(found) =
            partitions.iter().find(|it| it.committed_offset.is_some() && topics.contains(it.topic.as_str()))
        {
            report.groups.entry(id).warnings.push(format!(
                "group {id} has offsets in {} here, but none at the source: remove them with `vltava groups \
                 delete-offsets`, or leave the group out with `vltava mirror alter --exclude-groups`",
                found.topic
            ));
        }
    }
    listed.error.map_or(Ok(()), |error| Err(CliError::failed(error.message)))
}

/// The selected groups with their current coordinators.
pub async fn list(source: &SourceCluster, selection: &Selection) -> Result<Vec<Group>, Error> {
    let metadata = source.cluster.metadata(Some(&[])).await?;
    let mut groups = source.cluster.list_groups(&metadata).await?;
    groups.retain(|group| selection.matches(&group.id));
    Ok(groups)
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
    topics: &BTreeSet<&str>,
) -> Result<BTreeMap<String, Result<Offsets, Error>>, Error> {
    let mut groups = BTreeMap::new();
    for group in list(source, selection).await? {
        if group.kind != GroupKind::Share {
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
