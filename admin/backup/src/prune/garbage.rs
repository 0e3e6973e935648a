//! Decides which objects of one partition are known to be unneeded.
//!
//! An object that no catalog refers to may belong to an interrupted backup, or to one whose catalog has not been copied
//! into this store yet. It is deleted only if a later backup has completed.

use std::collections::{BTreeMap, BTreeSet};

use vltava_model::{PartitionIndex, TopicPartition};
use vltava_remote_log::backup_log::{Garbage, check_segments, data_objects, manifests, referenced_objects};
use vltava_remote_log::layout::LogFolder;
use vltava_remote_log::{Manifest, ObjectInfo};

use crate::backup::BackupId;
use crate::{BackupError, Job};

/// The next backup has at least this long to reuse what an interrupted one copied.
const UNFINISHED_KEPT_MS: i64 = 24 * 3_600_000;

pub(super) struct Evidence {
    /// By the store's clock.
    pub now_ms: i64,
    /// When the newest backup began. It is comparable with the numbers of manifests, also in a copy of the store.
    pub newest_created_ms: u64,
    /// When the newest catalog was written, by the store's clock.
    pub newest_written_ms: i64,
    pub deletes_orphans: bool,
}

impl Evidence {
    fn is_recent(&self, object: &ObjectInfo) -> bool {
        self.now_ms.saturating_sub(object.written_ms) < UNFINISHED_KEPT_MS
    }
}

#[derive(Default)]
pub(super) struct PartitionObjects {
    /// Named relative to the partition's folder.
    objects: Vec<ObjectInfo>,
    /// The kept backups, by the manifest that they refer to.
    pub kept: BTreeMap<u64, Vec<BackupId>>,
    /// The manifests of the backups that are deleted.
    pub released: BTreeSet<u64>,
}

pub(super) struct DeletionPlan {
    pub folder: LogFolder,
    pub garbage: Garbage,
    pub orphaned_bytes: u64,
    /// The kept backups that lack objects. The plan is valid only if there are none.
    pub corrupted: BTreeMap<BackupId, BackupError>,
}

impl PartitionObjects {
    pub fn unreferenced_manifests(&self) -> impl Iterator<Item = u64> {
        let numbers = manifests(&self.objects).map(|(number, _)| number);
        numbers.filter(|number| !self.kept.contains_key(number) && !self.released.contains(number))
    }

    /// The unreferenced manifests that no completed backup has superseded.
    fn pending_manifests(&self, evidence: &Evidence) -> BTreeSet<u64> {
        let last_referenced = self.kept.keys().chain(&self.released).max();
        manifests(&self.objects)
            .filter(|(number, _)| !evidence.deletes_orphans && Some(number) > last_referenced)
            .filter(|(number, object)| *number >= evidence.newest_created_ms || evidence.is_recent(object))
            .map(|(number, _)| number)
            .collect()
    }

    pub async fn plan(
        &self,
        job: &Job,
        folder: LogFolder,
        evidence: &Evidence,
    ) -> Result<DeletionPlan, BackupError> {
        let store = &job.store;
        let pending = self.pending_manifests(evidence);
        let mut corrupted = BTreeMap::new();
        let mut kept_data = BTreeSet::new();
        let mut pending_data = BTreeSet::new();
        let mut released_data = BTreeSet::new();
        for number in BTreeSet::from_iter(self.kept.keys().chain(&self.released).chain(&pending)) {
            let backups = self.kept.get(number);
            let load = async || {
                let manifest = Manifest::load_numbered(store, &folder, *number).await?;
                if backups.is_some() {
                    check_segments(store, &folder, &manifest, &self.objects)?;
                }
                Ok::<_, BackupError>(manifest)
            };
            match job.retry(load).await {
                Ok(manifest) if backups.is_some() => kept_data.extend(referenced_objects(&manifest)),
                Ok(manifest) if pending.contains(number) => {
                    pending_data.extend(referenced_objects(&manifest))
                }
                Ok(manifest) => released_data.extend(referenced_objects(&manifest)),
                Err(error) if error.is_corruption() => {
                    corrupted.extend(backups.into_iter().flatten().map(|id| (*id, error.clone())));
                }
                Err(error) => return Err(error),
            }
        }
        let mut orphaned_bytes = 0;
        let mut data = Vec::new();
        for (id, object) in data_objects(&self.objects).filter(|(id, _)| !kept_data.contains(id)) {
            let is_abandoned = !evidence.is_recent(object) && object.written_ms < evidence.newest_written_ms;
            if !pending_data.contains(&id)
                && (released_data.contains(&id) || is_abandoned || evidence.deletes_orphans)
            {
                data.push(object);
            } else {
                orphaned_bytes += object.bytes;
            }
        }
        let unneeded: Vec<_> = manifests(&self.objects)
            .filter(|(number, _)| !self.kept.contains_key(number) && !pending.contains(number))
            .map(|(_, object)| object)
            .collect();
        Ok(DeletionPlan {
            garbage: Garbage::new(&folder, &unneeded, &data),
            folder,
            orphaned_bytes,
            corrupted,
        })
    }
}

/// Ignores objects that are in no partition's folder.
pub(super) fn by_partition(objects: Vec<ObjectInfo>) -> BTreeMap<TopicPartition, PartitionObjects> {
    let split = |object: ObjectInfo| {
        let (topic, rest) = object.name.split_once('/')?;
        let (index, name) = rest.split_once('/')?;
        let partition = TopicPartition::new(topic.parse().ok()?, PartitionIndex::new(index.parse().ok()?));
        Some((partition, ObjectInfo { name: name.to_owned(), ..object }))
    };
    let mut logs: BTreeMap<_, PartitionObjects> = BTreeMap::new();
    for (partition, object) in objects.into_iter().filter_map(split) {
        logs.entry(partition).or_default().objects.push(object);
    }
    logs
}
