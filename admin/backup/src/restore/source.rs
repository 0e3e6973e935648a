//! Opens what a restore reads: a backup, a cluster's tiered storage, or both.

use std::collections::{BTreeMap, BTreeSet};

use vltava_model::configs::table::RESTORE_SOURCE;
use vltava_model::{ClusterId, TopicId};
use vltava_proto::v1::{CatalogGroup, CatalogTopic, TopicDescription};
use vltava_remote_log::RemoteReader;

use super::choice::{choose, covers};
use super::{Part, RestoreOptions, merge, until};
use crate::backup::{self, Backup, BackupId, ListedBackup, id_of};
use crate::error::some_of;
use crate::verify::READER_BYTES;
use crate::{BackupError, Job, schemas};

const IMPORT_ADVICE: &str = "unless the cluster has them, import them before any schema is registered, or their ids are \
                             assigned again and restored records are decoded wrongly";

pub(super) struct Source {
    /// With `tier`, its catalog combines both.
    pub backup: Backup,
    pub reader: RemoteReader,
    pub tier: Option<TierSource>,
    /// The last backup before `--until`, if `backup` is later.
    pub earlier: Option<Backup>,
    /// `backup` and the earlier backups of the same topics, the newest first. Empty for tiered storage.
    pub history: Vec<BackupId>,
    /// The positions whose results are all in `backup`. Tiered storage has no such positions.
    pub consistent_groups: Vec<CatalogGroup>,
    /// The topics that a numbered backup holds, with their partition counts.
    pub saved_topics: BTreeMap<TopicId, usize>,
}

pub(super) struct TierSource {
    pub backup: Backup,
    pub reader: RemoteReader,
}

impl Source {
    /// `own` is the cluster to restore into, and `existing` are its topics.
    pub async fn open(
        job: &Job,
        options: &RestoreOptions,
        own: ClusterId,
        existing: &[TopicDescription],
        notes: &mut Vec<String>,
    ) -> Result<Self, BackupError> {
        let mut listed = backup::list(job).await?;
        listed.retain(|it| options.tier.is_none() || it.id.number().is_some());
        let id = match options.backup {
            Some(id) => id,
            None if listed.is_empty() => return Err(backup::no_backups(&job.store).await),
            None => choose(&listed, &options.topics, options.until_ms, own, job.store.url())?,
        };
        let mut backup = Backup::open(job, id).await?;
        if options.backup.is_none() && backup.summary.cluster_id != own {
            check_not_own(job, &backup, options, own, existing).await?;
        }
        let reader = RemoteReader::new(job.store.clone(), READER_BYTES, None);
        if options.backup.is_none() && options.topics.is_empty() && options.until_ms.is_none() {
            notes.extend(newer_selections_note(&backup, &listed));
        }
        // From here on: the other backups of the same cluster and topics, the newest first.
        listed.reverse();
        listed.retain(|it| {
            it.id != id
                && it.id.number().is_some()
                && it.summary.as_ref().is_ok_and(|it| {
                    it.cluster_id == backup.summary.cluster_id
                        && (covers(it, &options.topics) || it.selection == backup.summary.selection)
                })
        });
        check_complete(&backup, options, &listed)?;
        let warnings = backup.summary.omissions.mirror_warnings.iter();
        notes.extend(warnings.map(|warning| format!("when the backup was created, {warning}")));
        let earlier = until::earlier_backup(job, &reader, &backup, options, &listed).await?;
        let is_numbered = id.number().is_some();
        let older = listed.iter().map(|it| it.id).filter(|other| *other < id);
        let history = std::iter::once(id).chain(older).filter(|_| is_numbered).collect();
        let consistent_groups = if is_numbered { backup.catalog.groups.clone() } else { Vec::new() };
        let saved_topics = backup
            .catalog
            .topics
            .iter()
            .filter(|_| is_numbered)
            .map(|topic| (id_of(topic), topic.partitions.len()))
            .collect();
        let tier = open_tier(job, &backup, options).await?;
        if let Some(tier) = &tier {
            merge::merge(&mut backup, &tier.backup, options, notes);
        }
        if let Some(earlier) = &earlier {
            schemas::add_deleted(&mut backup.catalog.schemas, &earlier.catalog.schemas);
        }
        check_topics(job, &backup, options, &listed).await?;
        if !options.skipped.contains(&Part::Schemas) {
            Box::pin(replace_missing_schemas(job, &mut backup, &listed, notes)).await;
            notes.extend(add_subjects_of_copy(&mut backup, options, existing));
        }
        Ok(Self { backup, reader, tier, earlier, history, consistent_groups, saved_topics })
    }

    /// Two restores with the same label give a topic the same records, except those that a cluster uploaded meanwhile.
    pub fn label(&self, until_ms: Option<i64>) -> String {
        let until = until_ms.map_or_else(String::new, |ms| format!("-until-{ms}"));
        let tier = if self.tier.is_some() { "-with-tier" } else { "" };
        match self.backup.id {
            BackupId::Number(number) => {
                format!("backup-{number}-of-{}{tier}{until}", self.backup.summary.created_ms)
            }
            BackupId::Cluster(cluster) => format!("cluster-{cluster}{until}"),
        }
    }

    /// What is known to be missing before any partition is read.
    pub fn gaps(&self, options: &RestoreOptions) -> Vec<String> {
        let of_tier = self.tier.iter().flat_map(|tier| &tier.backup.defects);
        relevant_gaps(&self.backup, options)
            .iter()
            .chain(&self.backup.defects)
            .chain(of_tier)
            .cloned()
            .collect()
    }
}

/// An empty registry would assign the ids in the restored records again. `others` are sorted with the newest first.
async fn replace_missing_schemas(
    job: &Job,
    backup: &mut Backup,
    others: &[ListedBackup],
    notes: &mut Vec<String>,
) {
    let has_gap = backup.summary.omissions.gaps.iter().any(|gap| gap.starts_with(schemas::GAP));
    if backup.summary.omissions.without_schemas && backup.catalog.schemas.is_empty() {
        notes.push(format!("the backup was created with --without-schemas: {IMPORT_ADVICE}"));
    }
    if !has_gap || !backup.catalog.schemas.is_empty() {
        return;
    }
    for listed in others {
        let id = listed.id;
        match Backup::open(job, id).await {
            Ok(other) if other.catalog.schemas.is_empty() => {}
            Ok(other) => {
                backup.catalog.schemas = other.catalog.schemas;
                notes.push(format!("the schemas come from backup {id}; any that it lacks stay unknown"));
                return;
            }
            Err(error) => notes.push(format!("backup {id} could not be searched for schemas: {error}")),
        }
    }
    notes.push(format!("no backup of these topics has schemas: {IMPORT_ADVICE}"));
}

/// Returns a note if the copy needs subjects of its own. Next to its original, it makes no other subject live.
fn add_subjects_of_copy(
    backup: &mut Backup,
    options: &RestoreOptions,
    existing: &[TopicDescription],
) -> Option<String> {
    let copy = options.new_name.as_deref()?;
    let original = backup.topic(options.topics.first()?)?;
    let versions = schemas::versions_for_copy(&backup.catalog.schemas, &original.name, copy);
    if existing.iter().any(|topic| topic.name == original.name) {
        backup.catalog.schemas = schemas::as_side_copy(&backup.catalog.schemas);
    }
    if versions.is_empty() {
        return None;
    }
    backup.catalog.schemas.extend(versions);
    Some(format!(
        "{copy} gets its own subjects in the original's schema context, so that readers find its schemas"
    ))
}

fn newer_selections_note(chosen: &Backup, listed: &[ListedBackup]) -> Option<String> {
    let summaries = listed.iter().filter_map(|it| it.summary.as_ref().ok());
    let newer = summaries
        .filter(|it| it.cluster_id == chosen.summary.cluster_id && it.created_ms > chosen.summary.created_ms);
    let topics = some_of(BTreeSet::from_iter(newer.flat_map(|it| &it.selection)));
    (!topics.is_empty()).then(|| {
format!("these topics have newer backups of their own; to use them, restore them with --topic and the rest with --skip existing: {topics}")
})
}

/// Topics that a backup lacks do not affect the restore of other topics by name. Each has one gap.
pub(super) fn relevant_gaps<'a>(backup: &'a Backup, options: &RestoreOptions) -> &'a [String] {
    let omissions = &backup.summary.omissions;
    match !options.topics.is_empty() && omissions.gaps.len() == omissions.missing_topics.len() {
        true => &[],
        false => &omissions.gaps,
    }
}

fn check_complete(
    backup: &Backup,
    options: &RestoreOptions,
    others: &[ListedBackup],
) -> Result<(), BackupError> {
    let gaps = relevant_gaps(backup, options);
    if gaps.is_empty() || options.allows_partial {
        return Ok(());
    }
    let complete = others.iter().find(|it| it.summary.as_ref().is_ok_and(|it| it.omissions.gaps.is_empty()));
    Err(BackupError::Incomplete(format!(
        "nothing was restored, because backup {} is partial ({}): use --allow-partial{}",
        backup.id,
        some_of(gaps),
        complete
            .map_or_else(String::new, |it| format!(", or --backup {} for the newest complete one", it.id))
    )))
}

/// A cluster's own tiered storage is passed over, because a replacement cluster writes to the same store as the lost
/// one. That is wrong if the cluster has or had a requested topic of its own.
async fn check_not_own(
    job: &Job,
    chosen: &Backup,
    options: &RestoreOptions,
    own: ClusterId,
    existing: &[TopicDescription],
) -> Result<(), BackupError> {
    if options.topics.is_empty() {
        return Ok(());
    }
    let own_tier = match Backup::open(job, BackupId::Cluster(own)).await {
        Err(BackupError::NotFound(_)) => return Ok(()),
        opened => opened?,
    };
    let is_original = |topic: &CatalogTopic| !topic.configs.contains_key(RESTORE_SOURCE.name());
    let is_ambiguous = |name: &&String| match existing.iter().any(|topic| topic.name == **name) {
        true => options.new_name.is_some(),
        false => own_tier.topic(name).is_some_and(is_original),
    };
    options.topics.iter().find(is_ambiguous).map_or(Ok(()), |name| {
        Err(BackupError::Usage(format!(
            "{} is shared by several clusters: choose topic {name} of this cluster with --backup {own}, or of the other \
             one with --backup {}",
            job.store.url(),
            chosen.id
        )))
    })
}

async fn open_tier(
    job: &Job,
    backup: &Backup,
    options: &RestoreOptions,
) -> Result<Option<TierSource>, BackupError> {
    let Some(store) = &options.tier else { return Ok(None) };
    if backup.id.number().is_none() {
        return Err(BackupError::Usage("with --tier, --backup must be the number of a backup".to_owned()));
    }
    let cluster = backup.summary.cluster_id;
    // Not retried: a wrong address should fail at once.
    if !store.folders("").await?.contains(&cluster.to_string()) {
        return Err(BackupError::NotFound(format!(
            "{} has no tiered storage of cluster {cluster}: --tier must be that cluster's remote.log.storage.url",
            store.url()
        )));
    }
    let backup = Backup::open_tier(job, store, cluster).await?;
    Ok(Some(TierSource { backup, reader: RemoteReader::new(store.clone(), READER_BYTES, None) }))
}

/// Fails if the backup lacks a requested topic, and says where to find it.
async fn check_topics(
    job: &Job,
    backup: &Backup,
    options: &RestoreOptions,
    others: &[ListedBackup],
) -> Result<(), BackupError> {
    let id = backup.id;
    let known = || {
        some_of(BTreeSet::from_iter(backup.catalog.topics.iter().chain(&backup.leftovers).map(|it| &it.name)))
    };
    let is_unexplained = |topic: &CatalogTopic| !backup.catalog.omitted_topic_ids.contains(&topic.topic_id);
    if options.topics.is_empty()
        && !options.allows_partial
        && backup.catalog.topics.is_empty()
        && backup.leftovers.iter().any(is_unexplained)
    {
        return Err(BackupError::Incomplete(format!(
            "nothing was restored, because the newest catalog lists no topics, although the store has records of {}. A \
             new cluster with the same cluster.id may have written it: move that cluster's objects out of the folder \
             `catalogs`, or restore only the records with --topic",
            known()
        )));
    }
    let Some(name) = options.topics.iter().find(|name| backup.topic(name).is_none()) else { return Ok(()) };
    for other in others.iter().map(|it| it.id) {
        // This only improves the message, so an unreadable backup is passed over.
        if Backup::open(job, other).await.is_ok_and(|it| it.topic(name).is_some()) {
            return Err(BackupError::NotFound(format!(
                "backup {id} has no topic {name}: use --backup {other}, the newest that has it"
            )));
        }
    }
    if known().is_empty() {
        return Err(BackupError::NotFound(format!("backup {id} has no topic {name}, nor any other")));
    }
    Err(BackupError::NotFound(format!("backup {id} has no topic {name}; its topics are: {}", known())))
}
