//! Checks what the source's clients depend on: groups, ACLs, quotas and users.

use futures_util::{StreamExt, stream};
use vltava_client::Admin;
use vltava_kafka_client::{Error, GroupKind};
use vltava_mirror::Selection;

use super::CONCURRENT_REQUESTS;
use super::report::Report;
use super::report::Severity::{Note, Warning};
use crate::migration::access;
use crate::migration::source::SourceCluster;
use crate::output::counted;

const SYNC_REMEDY: &str = "Copy them with `vltava mirror sync-access`.";
const MANUAL_REMEDY: &str =
    "`vltava mirror sync-access` cannot copy these. Re-create what you need in Vltava.";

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
        let (selected, others): (Vec<_>, Vec<_>) =
            offsets.keys().partition(|it| report.topics.contains_key(&it.topic));
        if selected.is_empty() {
            continue;
        }
        names.push(group.id.clone());
        if let Some(other) = others.first() {
            let remedy = "A consumer connects to one cluster. Mirror all topics that the group still reads.";
            report.add(
                Warning,
                "partial_groups",
                format!("{} also has offsets in {}", group.id, other.topic),
                remedy,
            );
        }
        match group.kind {
            GroupKind::Streams => {
                let remedy = "Vltava lacks the streams rebalance protocol. Restart the application with group.protocol=classic.";
                report.add(Warning, "streams_groups", &group.id, remedy);
            }
            GroupKind::Share => {
                let configs = source.cluster.group_configs(std::slice::from_ref(&group.id)).await;
                report.require(configs.and_then(|configs| configs[&group.id].clone()));
                let remedy = "Move them after the promotion. From Kafka, acknowledged records above the start offset are delivered again.";
                report.add(Note, "share_groups", &group.id, remedy);
            }
            GroupKind::Consumer | GroupKind::Other => {}
        }
    }
    report.groups = Some(names);
}

pub async fn check_access(source: &SourceCluster, target: Option<&Admin>, report: &mut Report) {
    match access::acls(&source.cluster).await {
        Ok(Some(acls)) => report_entries("ACL", acls.supported.len(), &acls.unsupported, report),
        Ok(None) => {}
        Err(error) => report_unreadable(&error, report),
    }
    match access::quotas(&source.cluster).await {
        Ok(Some(quotas)) => report_entries("quota", quotas.supported.len(), &quotas.unsupported, report),
        Ok(None) => report.add(Warning, "access", "the source cannot list its quotas", MANUAL_REMEDY),
        Err(error) => report_unreadable(&error, report),
    }
    let mut users = match access::users(&source.cluster).await {
        Ok(Some(users)) => users,
        Ok(None) => return report.add(Warning, "access", "the source cannot list its users", MANUAL_REMEDY),
        Err(error) => return report_unreadable(&error, report),
    };
    // If the target's users cannot be read, all of the source's are listed.
    if let Some(admin) = target
        && let Ok(existing) = admin.describe_users(Vec::new()).await
    {
        for user in existing {
            users.remove(&user.name);
        }
    }
    for user in users {
        report.add(
            Warning,
            "users_to_create",
            user,
            "Kafka does not export passwords. Add each user with `vltava users create`. From a Vltava source, copy \
             them with `vltava mirror sync-access --with-passwords`.",
        );
    }
}

fn report_entries(noun: &str, supported: usize, unsupported: &[String], report: &mut Report) {
    if supported > 0 {
        report.add(
            Note,
            "access",
            format!("the source has {}", counted(supported as u64, noun)),
            SYNC_REMEDY,
        );
    }
    for entry in unsupported {
        report.add(Warning, "access", entry, MANUAL_REMEDY);
    }
}

fn report_unreadable(error: &Error, report: &mut Report) {
    let remedy =
        "The mirror does not need this. Run `vltava mirror sync-access` as a user who may read them.";
    report.add(Warning, "access", error, remedy);
}
