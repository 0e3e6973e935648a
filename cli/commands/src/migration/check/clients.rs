//! Reads what the source's clients depend on: groups, ACLs, quotas and users.

use std::collections::BTreeSet;

use futures_util::{StreamExt, stream};
use vltava_client::Admin;
use vltava_kafka_client::GroupKind;
use vltava_migration::check::Severity::Warning;
use vltava_migration::check::{Report, clients};
use vltava_mirror::Selection;

use super::CONCURRENT_REQUESTS;
use crate::migration::source::SourceCluster;
use crate::migration::{access, enforcement};

pub async fn check_groups(source: &SourceCluster, selection: &Selection, report: &mut Report) {
    let groups = source.retry(async || source.cluster.list_groups(&source.metadata).await).await;
    let Some(mut groups) = report.require(groups) else { return };
    groups.retain(|group| selection.matches(&group.id));
    if groups.is_empty() {
        let remedy = "If there are consumers, grant Describe on their groups: the source hides the others.";
        report.add(Warning, "no_groups", "no group matches", remedy);
    }
    let requests = groups.iter().map(async |group| (group, source.cluster.group_offsets(group, false).await));
    let mut responses = stream::iter(requests).buffered(CONCURRENT_REQUESTS);
    let mut names = Vec::new();
    while let Some((group, offsets)) = responses.next().await {
        let Some(offsets) = report.require(offsets) else { continue };
        if !clients::check_group(group, &offsets, report) {
            continue;
        }
        names.push(group.id.clone());
        if group.kind == GroupKind::Share {
            let configs = source.cluster.group_configs(std::slice::from_ref(&group.id)).await;
            report.require(configs.and_then(|configs| configs[&group.id].clone()));
        }
    }
    report.groups = Some(names);
}

pub async fn check_access(source: &SourceCluster, target: Option<&Admin>, report: &mut Report) {
    let mut acls = access::acls(&source.cluster).await;
    if let Ok(Some(acls)) = &mut acls {
        // Without the permission to read it, the Deny ACLs of groups get a warning.
        acls.enforcement.groups_claim = enforcement::source_claim(&source.cluster).await.ok().flatten();
    }
    clients::check_acls(acls, report);
    clients::check_quotas(access::quotas(&source.cluster).await, report);
    let mut existing = BTreeSet::new();
    // If the target's users cannot be read, all of the source's are listed.
    if let Some(admin) = target
        && let Ok(users) = admin.describe_users(Vec::new()).await
    {
        existing.extend(users.into_iter().map(|user| user.name));
    }
    clients::check_users(access::users(&source.cluster).await, &existing, report);
}
