//! Assesses what the source's clients depend on. A listing is `None` if the source does not support it.

use std::collections::BTreeSet;

use vltava_kafka_client::{Error, Group, GroupKind};

use super::Report;
use super::Severity::{Note, Warning};
use crate::access::{Enforcement, SourceAcls, SourceQuotas};
use crate::counted;
use crate::verify::groups::Offsets;

const SYNC_REMEDY: &str = "Copy them with `vltava mirror sync-access`.";
const MANUAL_REMEDY: &str =
    "`vltava mirror sync-access` cannot copy these. Re-create what you need in Vltava.";

/// Returns whether the group reads any of the report's topics.
pub fn check_group(group: &Group, offsets: &Offsets, report: &mut Report) -> bool {
    if !offsets.keys().any(|it| report.topics.contains_key(&it.topic)) {
        return false;
    }
    if let Some(other) = offsets.keys().find(|it| !report.topics.contains_key(&it.topic)) {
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
            let remedy = "Mirror its changelog and repartition topics too. Vltava assigns tasks without rack tags or custom assignors.";
            report.add(Note, "streams_groups", &group.id, remedy);
        }
        GroupKind::Share => {
            let remedy = "Move them after the promotion. From Kafka, acknowledged records above the start offset are delivered again.";
            report.add(Note, "share_groups", &group.id, remedy);
        }
        GroupKind::Consumer | GroupKind::Other => {}
    }
    true
}

pub fn check_acls(listing: Result<Option<SourceAcls>, Error>, report: &mut Report) {
    match listing {
        Ok(Some(mut acls)) => {
            acls.restrict_to(&Enforcement { has_subnets: true, ..acls.enforcement.clone() });
            report_entries("ACL", acls.supported.len(), &acls.unsupported, report);
        }
        Ok(None) => {}
        Err(error) => report_unreadable(&error, report),
    }
}

pub fn check_quotas(listing: Result<Option<SourceQuotas>, Error>, report: &mut Report) {
    match listing {
        Ok(Some(quotas)) => report_entries("quota", quotas.supported.len(), &quotas.unsupported, report),
        Ok(None) => report.add(Warning, "access", "the source cannot list its quotas", MANUAL_REMEDY),
        Err(error) => report_unreadable(&error, report),
    }
}

pub fn check_users(
    listing: Result<Option<BTreeSet<String>>, Error>,
    existing: &BTreeSet<String>,
    report: &mut Report,
) {
    match listing {
        Ok(Some(users)) => {
            let remedy = "Kafka does not export passwords. Add each user with `vltava users create`. From a Vltava source, \
                          copy them with `vltava mirror sync-access --with-passwords`.";
            for user in users.difference(existing) {
                report.add(Warning, "users_to_create", user, remedy);
            }
        }
        Ok(None) => report.add(Warning, "access", "the source cannot list its users", MANUAL_REMEDY),
        Err(error) => report_unreadable(&error, report),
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
