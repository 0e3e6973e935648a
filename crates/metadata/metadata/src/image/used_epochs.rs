//! The leader epochs that the names of deleted topics have used.
//!
//! Clients such as librdkafka remember a partition's leader epoch by the topic's name, and ignore metadata with a lower
//! one. They would never find the leaders of a recreated topic that started at epoch 0 again.

use std::sync::Arc;

use imbl::OrdMap;
use vltava_model::{LeaderEpoch, MetadataOffset};
use vltava_proto::v1::UsedEpochsRecord;

/// The most names that are remembered. The one that was deleted longest ago is forgotten first.
const NAMES_MAX: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct NameUse {
    highest_epoch: LeaderEpoch,
    deleted_at: MetadataOffset,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsedEpochs {
    by_name: OrdMap<Arc<str>, NameUse>,
    by_deletion: OrdMap<MetadataOffset, Arc<str>>,
}

impl UsedEpochs {
    /// The leader epoch with which a new partition starts under this name.
    pub fn first_unused(&self, name: &str) -> LeaderEpoch {
        self.by_name.get(name).map_or(LeaderEpoch::ZERO, |used| used.highest_epoch.next())
    }

    /// The offset of the latest deletion under this name.
    pub fn deleted_at(&self, name: &str) -> Option<MetadataOffset> {
        self.by_name.get(name).map(|used| used.deleted_at)
    }

    /// By name.
    pub fn to_records(&self) -> impl Iterator<Item = UsedEpochsRecord> {
        self.by_name.iter().map(|(name, used)| UsedEpochsRecord {
            name: name.to_string(),
            leader_epoch: used.highest_epoch.get(),
            metadata_offset: used.deleted_at.get(),
        })
    }

    pub(super) fn insert(&mut self, name: Arc<str>, epoch: LeaderEpoch, deleted_at: MetadataOffset) {
        let mut highest_epoch = epoch;
        if let Some(earlier) = self.by_name.remove(&*name) {
            self.by_deletion.remove(&earlier.deleted_at);
            highest_epoch = epoch.max(earlier.highest_epoch);
        }
        self.by_name.insert(name.clone(), NameUse { highest_epoch, deleted_at });
        self.by_deletion.insert(deleted_at, name);
        if self.by_name.len() > NAMES_MAX
            && let Some((offset, oldest)) = self.by_deletion.get_min().cloned()
        {
            self.by_deletion.remove(&offset);
            self.by_name.remove(&*oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_that_was_deleted_longest_ago_is_forgotten_beyond_the_limit() {
        let mut used = UsedEpochs::default();
        let count = NAMES_MAX as u64;
        for offset in 0..count {
            used.insert(offset.to_string().into(), LeaderEpoch::new(5), MetadataOffset::new(offset));
        }
        used.insert("0".into(), LeaderEpoch::new(2), MetadataOffset::new(count));
        used.insert("new".into(), LeaderEpoch::ZERO, MetadataOffset::new(count + 1));
        assert_eq!(["0", "1", "2", "new"].map(|name| used.first_unused(name).get()), [6, 0, 6, 1]);
        assert_eq!(used.to_records().count(), NAMES_MAX);
    }
}
