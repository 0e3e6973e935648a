//! Combines the catalog of a backup with that of the same cluster's tiered storage. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use vltava_proto::v1::{CatalogPartition, CatalogTopic};

use super::RestoreOptions;
use crate::backup::{Backup, id_of};
use crate::schemas;

/// The newer catalog decides which topics, groups and users exist, and their configs. With `--until` the backup's does,
/// because the tier's catalog may already reflect the accident.
pub(super) fn merge(backup: &mut Backup, tier: &Backup, options: &RestoreOptions, notes: &mut Vec<String>) {
    let is_tier_newer = tier.summary.created_ms >= backup.summary.created_ms && options.until_ms.is_none();
    let is_selection = !backup.summary.selection.is_empty();
    let saved = backup.catalog.clone();
    if is_tier_newer || is_selection {
        backup.catalog = tier.catalog.clone();
    }
    let catalog = &mut backup.catalog;
    // Records come from both sources, so the schemas of both are needed.
    let mut by_age = [&tier.catalog.schemas, &saved.schemas];
    if tier.summary.created_ms < backup.summary.created_ms {
        by_age.reverse();
    }
    let [newer, older] = by_age;
    catalog.schemas.clone_from(if newer.is_empty() { older } else { newer });
    schemas::add_deleted(&mut catalog.schemas, &schemas::as_side_copy(older));
    if catalog.credentials.is_empty() {
        catalog.credentials =
            saved.credentials.iter().filter(|it| catalog.users.contains(&it.name)).cloned().collect();
        if !catalog.credentials.is_empty() && options.topics.is_empty() {
            notes.push("passwords are those of the backup, because the tiered storage has none".to_owned());
        }
    }
    if !is_tier_newer {
        let names: BTreeSet<_> = saved.topics.iter().map(|it| &it.name).collect();
        let others = tier.catalog.topics.iter().filter(|it| !names.contains(&it.name));
        catalog.topics = saved.topics.iter().chain(others).cloned().collect();
        // A deleted topic can come back under another name.
        let mut ids = BTreeSet::new();
        catalog.topics.retain(|it| ids.insert(id_of(it)));
    }
    let mut known: BTreeSet<_> = catalog.topics.iter().map(id_of).collect();
    backup.leftovers =
        saved.topics.iter().chain(&tier.leftovers).filter(|it| known.insert(id_of(it))).cloned().collect();

    let in_backup: BTreeMap<_, _> = saved.topics.iter().map(|it| (id_of(it), it)).collect();
    let in_tier: BTreeMap<_, _> =
        tier.catalog.topics.iter().chain(&tier.leftovers).map(|it| (id_of(it), it)).collect();
    for topic in catalog.topics.iter_mut().chain(&mut backup.leftovers) {
        let id = id_of(topic);
        topic.partitions = partitions(in_backup.get(&id).copied(), in_tier.get(&id).copied(), is_tier_newer);
    }
    super::groups::add_missing(&mut catalog.groups, if is_tier_newer { &[] } else { &saved.groups });
    super::groups::add_missing(&mut catalog.groups, &tier.catalog.groups);
}

/// Schedule progress is always the backup's: the results of newer progress may be in neither source.
fn partitions(
    in_backup: Option<&CatalogTopic>,
    in_tier: Option<&CatalogTopic>,
    is_tier_newer: bool,
) -> Vec<CatalogPartition> {
    let mut partitions = in_backup.map(|topic| topic.partitions.clone()).unwrap_or_default();
    let tiered = in_tier.map_or(&[][..], |topic| &topic.partitions);
    partitions.resize(partitions.len().max(tiered.len()), CatalogPartition::default());
    for (partition, tiered) in partitions.iter_mut().zip(tiered) {
        // The number can decrease when an operator adopts an older store.
        if is_tier_newer || tiered.tier_manifest > partition.tier_manifest {
            partition.tier_manifest = tiered.tier_manifest;
            partition.tier_end_offset = tiered.tier_end_offset;
        }
    }
    partitions
}
