//! Decides which backups `--keep` deletes: those that enough newer ones replace in full.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use vltava_model::schema_registry;
use vltava_proto::v1::Catalog;
use vltava_remote_log::catalog::CatalogSummary;

use crate::backup::BackupId;

/// What a backup has. It is taken from the catalog, because releases up to 0.5.0 did not record all omissions.
pub(super) struct BackupContents<'a> {
    id: BackupId,
    summary: &'a CatalogSummary,
    has_schemas: bool,
    has_users: bool,
    has_passwords: bool,
    /// By topic id, the sum of the offsets below which its partitions had lost records. Each loss raises it.
    losses: BTreeMap<Bytes, u128>,
}

impl<'a> BackupContents<'a> {
    pub fn new(id: BackupId, summary: &'a CatalogSummary, catalog: &Catalog) -> Self {
        let has_schema_topic = catalog.topics.iter().any(|topic| topic.name == schema_registry::TOPIC);
        let losses = catalog.topics.iter().map(|topic| {
            let sum = topic.partitions.iter().map(|partition| u128::from(partition.lost_below)).sum();
            (Bytes::copy_from_slice(&topic.topic_id), sum)
        });
        Self {
            id,
            summary,
            has_schemas: has_schema_topic || !catalog.schemas.is_empty(),
            has_users: !catalog.users.is_empty(),
            has_passwords: !catalog.credentials.is_empty(),
            losses: losses.collect(),
        }
    }

    /// What keeps this backup from replacing an older one.
    fn lacks(&self, older: &Self) -> Option<&'static str> {
        let own = &self.summary.omissions;
        let other = &older.summary.omissions;
        let mut losses = self.losses.iter().filter(|(_, sum)| **sum > 0);
        if losses.any(|(topic, sum)| older.losses.get(topic).is_some_and(|before| before < sum)) {
            Some("records that the cluster has lost since")
        } else if (!own.gaps.is_empty() && other.gaps.is_empty())
            || own.missing_topics.iter().any(|name| other.missing_topics.binary_search(name).is_err())
        {
            Some("data that the newer, partial backups lack")
        } else if older.has_schemas && !self.has_schemas {
            Some("schemas that newer backups lack")
        } else if older.has_passwords && self.has_users && !self.has_passwords {
            Some("passwords that newer backups lack")
        } else {
            None
        }
    }
}

#[derive(Default)]
pub(super) struct Displacement {
    pub deleted: BTreeSet<BackupId>,
    /// Why more backups are kept than were asked for.
    pub notes: Vec<String>,
}

/// Deletes the backups for which `count` newer ones of the same cluster and topics are kept. `backups` has the oldest first.
pub(super) fn displace(backups: &[BackupContents<'_>], count: usize) -> Displacement {
    let mut series: BTreeMap<_, Vec<&BackupContents<'_>>> = BTreeMap::new();
    let mut displacement = Displacement::default();
    for backup in backups.iter().rev() {
        let BackupContents { id, summary, .. } = backup;
        let kept = series
            .entry((summary.cluster_id, &summary.selection, &summary.omissions.excluded_topics))
            .or_default();
        let lacking = Vec::from_iter(kept.iter().filter_map(|newer| newer.lacks(backup)));
        if kept.len() - lacking.len() >= count {
            displacement.deleted.insert(*id);
            continue;
        }
        if let Some(what) = lacking.first().filter(|_| kept.len() >= count) {
            displacement
                .notes
                .push(format!("Backup {id} is kept, because it may have {what}: --backup {id} deletes it."));
        }
        kept.push(backup);
    }
    displacement
}
