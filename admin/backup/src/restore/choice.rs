//! Chooses the backup to restore when the user names none. Does no I/O.

use std::collections::BTreeSet;

use vltava_model::ClusterId;
use vltava_remote_log::catalog::CatalogSummary;

use crate::BackupError;
use crate::backup::{BackupId, ListedBackup};

/// Whether a backup was made of all these topics, or of the whole cluster if none is named.
pub(super) fn covers(summary: &CatalogSummary, topics: &[String]) -> bool {
    let omissions = &summary.omissions;
    let is_selected = summary.selection.is_empty()
        || (!topics.is_empty() && topics.iter().all(|name| summary.selection.contains(name)));
    is_selected
        && !omissions
            .excluded_topics
            .iter()
            .chain(&omissions.missing_topics)
            .any(|name| topics.contains(name))
}

/// The first backup of the topics after `until_ms`, otherwise the newest. Fails if they are of several clusters.
/// `own` is the cluster that is to be filled: it may have begun to write to the same store.
pub(crate) fn choose(
    listed: &[ListedBackup],
    topics: &[String],
    until_ms: Option<i64>,
    own: ClusterId,
    url: &str,
) -> Result<BackupId, BackupError> {
    let mut all: Vec<_> = listed.iter().filter(|it| it.id != BackupId::Cluster(own)).collect();
    if all.is_empty() {
        all.extend(listed);
    }
    let ambiguous = |why: &str| {
        BackupError::Usage(format!("{url} has {why}: choose one of `vltava backup list` with --backup"))
    };
    // A damaged one may be the newest.
    let is_wanted = |it: &&ListedBackup| it.summary.as_ref().map_or(true, |summary| covers(summary, topics));
    let wanted: Vec<_> = all.iter().copied().filter(is_wanted).collect();
    let origin = |it: &&ListedBackup| {
        Some((matches!(it.id, BackupId::Number(_)), it.summary.as_ref().ok()?.cluster_id))
    };
    let selection = |it: &&ListedBackup| Some(it.summary.as_ref().ok()?.selection.clone());
    let candidates = match wanted.is_empty() {
        false => wanted,
        true if all.is_empty() => return Err(BackupError::NotFound(format!("{url} has no backup"))),
        true if !topics.is_empty() => {
            return Err(BackupError::NotFound(format!(
                "no backup in {url} has {}: see `vltava backup list`",
                topics.join(" and ")
            )));
        }
        true if all.iter().filter_map(selection).collect::<BTreeSet<_>>().len() > 1 => {
            return Err(ambiguous("backups of different topics, and none of the whole cluster"));
        }
        true => all,
    };
    let origins: BTreeSet<_> = candidates.iter().filter_map(origin).collect();
    // Searches from the newest, so that an unreadable backup is chosen only if it may be the right one.
    let later = candidates.iter().rev().take_while(|it| {
        until_ms.is_some_and(|until_ms| it.summary.as_ref().map_or(true, |it| it.created_ms >= until_ms))
    });
    match later.last().or(candidates.last()) {
        Some(chosen) if origins.len() <= 1 => Ok(chosen.id),
        _ => Err(ambiguous(
            "backups or tiered storage of several clusters, or both backups and tiered storage of one cluster",
        )),
    }
}
