//! Decides which backups `--keep` deletes: those that enough newer ones replace in full.

use std::collections::{BTreeMap, BTreeSet};

use vltava_model::schema_registry;
use vltava_proto::v1::Catalog;
use vltava_remote_log::catalog::CatalogSummary;

use crate::backup::BackupId;

/// What a backup has. It is taken from the catalog, because releases up to 0.5.0 did not record all omissions.
pub(super) struct Coverage<'a> {
    id: BackupId,
    summary: &'a CatalogSummary,
    has_schemas: bool,
    has_users: bool,
    has_passwords: bool,
}

impl<'a> Coverage<'a> {
    pub fn new(id: BackupId, summary: &'a CatalogSummary, catalog: &Catalog) -> Self {
        let has_schema_topic = catalog.topics.iter().any(|topic| topic.name == schema_registry::TOPIC);
        Self {
            id,
            summary,
            has_schemas: has_schema_topic || !catalog.schemas.is_empty(),
            has_users: !catalog.users.is_empty(),
            has_passwords: !catalog.credentials.is_empty(),
        }
    }

    fn replaces(&self, older: &Self) -> bool {
        let own = &self.summary.omissions;
        let other = &older.summary.omissions;
        (own.gaps.is_empty() || !other.gaps.is_empty())
            && own.missing_topics.iter().all(|name| other.missing_topics.binary_search(name).is_ok())
            && (self.has_schemas || !older.has_schemas)
            && (self.has_passwords || !self.has_users || !older.has_passwords)
    }
}

/// The backups for which `count` newer ones of the same cluster and topics are kept. `backups` has the oldest first.
pub(super) fn displaced(backups: &[Coverage<'_>], count: usize) -> BTreeSet<BackupId> {
    let mut series: BTreeMap<_, Vec<&Coverage<'_>>> = BTreeMap::new();
    let mut deleted = BTreeSet::new();
    for backup in backups.iter().rev() {
        let summary = backup.summary;
        let kept = series
            .entry((summary.cluster_id, &summary.selection, &summary.omissions.excluded_topics))
            .or_default();
        if kept.iter().filter(|newer| newer.replaces(backup)).count() >= count {
            deleted.insert(backup.id);
        } else {
            kept.push(backup);
        }
    }
    deleted
}
