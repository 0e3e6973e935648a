//! The decisions of tiered storage that need a broker's configs or metadata. They make no request and read no clock.
//! Those that need only manifests are in the crate `remote-log`.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;
use vltava_broker_core::remote_store::{ExpectedStore, IdentityVerdict};
use vltava_metadata::Image;
use vltava_model::configs::{CopyConfig, TopicConfig};
use vltava_model::{Offset, StoreId, TopicId, TopicPartition};
use vltava_remote_log::StoreError;
use vltava_remote_log::policy::{Retention, UploadPolicy};

use super::error::{IdentityMismatch, TieringError};

pub fn upload_policy(config: &TopicConfig, copy: CopyConfig) -> UploadPolicy {
    UploadPolicy {
        // A restore waits for its uploads, so they must not be held back.
        lag_ms: if config.is_restoring { 0 } else { copy.lag_ms.unwrap_or(u64::MAX) },
        lag_bytes: copy.lag_bytes.unwrap_or(u64::MAX),
        active_ms: config.segment_ms.min(copy.local_retention_ms.unwrap_or(u64::MAX)),
    }
}

#[derive(Clone, Copy)]
pub struct ClusterTime {
    pub now_ms: i64,
    /// `None` while the time is in doubt.
    pub certain_ms: Option<i64>,
}

/// `None` if retention deletes nothing in the store. `consumed` is how far the groups that retention waits for have read,
/// if that is known.
pub fn retention(config: &TopicConfig, time: ClusterTime, consumed: Option<Offset>) -> Option<Retention> {
    // The defaults stand in for the config of a topic that was just deleted, and may be restored.
    (config.tiering.is_enabled() && config.cleanup.delete).then(|| Retention {
        now_ms: time.now_ms,
        appended_before_ms: time
            .certain_ms
            .zip(config.retention_ms)
            .map(|(now_ms, ms)| now_ms.saturating_sub_unsigned(ms)),
        bytes: config.retention_bytes,
        unread_from: if config.retention_until_consumed.is_empty() {
            Offset::MAX
        } else {
            consumed.unwrap_or_default()
        },
        unread_bytes_max: config.retention_until_consumed_max_bytes,
    })
}

pub fn identity_mismatch(recorded: StoreId, found: Option<StoreId>) -> Option<IdentityMismatch> {
    match found {
        Some(found) => (found != recorded).then_some(IdentityMismatch::Foreign),
        None => Some(IdentityMismatch::Missing),
    }
}

pub struct NextVerdict {
    pub verdict: IdentityVerdict,
    /// Whether it is the first for this store, or the opposite of the last one.
    pub is_new: bool,
}

/// The verdict after a check of the store's identity. `None` keeps the last one.
pub fn next_verdict(
    last: Option<&IdentityVerdict>,
    expected: ExpectedStore,
    error: Option<&TieringError>,
    now: Instant,
) -> Option<NextVerdict> {
    let last = last.filter(|it| it.expected == expected);
    let is_outage = matches!(error, Some(TieringError::Store(StoreError::Failed { .. })));
    if is_outage && last.is_some_and(|it| it.error.is_none()) {
        // An outage says nothing about the identity, and local retention has to free the disks meanwhile.
        return None;
    }
    let since = last.filter(|it| it.error.is_some() == error.is_some()).map(|it| it.since);
    let verdict =
        IdentityVerdict { expected, error: error.map(ToString::to_string), since: since.unwrap_or(now) };
    Some(NextVerdict { verdict, is_new: since.is_none() })
}

/// What a store has in the folder of this cluster's id.
pub struct StoreContents {
    /// The topics that have a folder, or are in the newest catalog.
    pub topics: BTreeSet<TopicId>,
    /// The topics that are marked for deletion.
    pub deleted: BTreeSet<TopicId>,
    pub has_identity: bool,
    pub has_catalog: bool,
}

impl StoreContents {
    /// Topic ids are random, so one that both the store and the metadata know proves a common history.
    pub fn are_of_earlier_cluster(&self, is_own: impl Fn(TopicId) -> bool) -> bool {
        let topics = || self.topics.difference(&self.deleted);
        // An identity without any other content is left by a claim that is under way or was interrupted.
        let is_used = topics().next().is_some() || (self.has_identity && self.has_catalog);
        is_used && !topics().any(|id| is_own(*id))
    }
}

/// A topic that is gone from the metadata for good.
pub struct RemovedTopic {
    pub id: TopicId,
    /// The numbers of the manifests that were last recorded; empty if no store was recorded.
    manifests: BTreeMap<TopicPartition, u64>,
    /// How many later manifests this cluster may have written itself.
    unseen_max: u64,
}

impl RemovedTopic {
    pub fn new(id: TopicId, before: &Image) -> Self {
        let partitions = before
            .stored_topic(id)
            .into_iter()
            .flat_map(|topic| topic.partitions().map(|(index, _)| topic.topic_partition(index)));
        // A leader writes one manifest before it records it. The last record of a topic that was in use until now may also
        // have arrived together with its removal.
        let unseen_max = if before.topic(id).is_some() { 2 } else { 1 };
        Self {
            id,
            unseen_max,
            manifests: partitions
                .filter_map(|of| Some((of, before.tiers().progress(of)?.manifest.number)))
                .collect(),
        }
    }

    pub fn partitions(&self) -> Vec<TopicPartition> {
        self.manifests.keys().copied().collect()
    }

    /// Whether the number of a partition's newest manifest shows that another copy of the cluster has continued the topic.
    /// Its objects are then not this cluster's to delete.
    pub fn is_continued(&self, partition: TopicPartition, newest: u64) -> bool {
        newest > self.manifests[&partition].saturating_add(self.unseen_max)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use vltava_model::PartitionIndex;
    use vltava_model::configs::Tiering;

    use super::*;

    const COPY: CopyConfig = CopyConfig {
        local_retention_ms: Some(500),
        local_retention_bytes: None,
        lag_ms: Some(100),
        lag_bytes: None,
    };
    const CERTAIN: ClusterTime = ClusterTime { now_ms: 9_000, certain_ms: Some(9_000) };
    const STORE: ExpectedStore = ExpectedStore::Recorded(StoreId::new(1));

    fn tiered() -> TopicConfig {
        TopicConfig { tiering: Tiering::Copying(COPY), retention_ms: Some(1_000), ..TopicConfig::default() }
    }

    #[test]
    fn uploads_keep_up_with_local_retention_and_with_a_restore() {
        assert_eq!(
            upload_policy(&tiered(), COPY),
            UploadPolicy { lag_ms: 100, lag_bytes: u64::MAX, active_ms: 500 }
        );
        assert_eq!(upload_policy(&TopicConfig { is_restoring: true, ..tiered() }, COPY).lag_ms, 0);
    }

    #[test]
    fn nothing_expires_by_an_uncertain_time_or_by_the_defaults_of_a_deleted_topic() {
        let cutoff = |time| retention(&tiered(), time, None).unwrap().appended_before_ms;
        assert_eq!(cutoff(CERTAIN), Some(8_000));
        assert_eq!(cutoff(ClusterTime { certain_ms: None, ..CERTAIN }), None);
        assert_eq!(retention(&TopicConfig::default(), CERTAIN, None), None);
        let mut kept = tiered();
        kept.cleanup.delete = false;
        assert_eq!(retention(&kept, CERTAIN, None), None);
    }

    #[test]
    fn records_count_as_unread_while_the_groups_offsets_are_unknown() {
        let waiting = TopicConfig { retention_until_consumed: ["audit".into()].into(), ..tiered() };
        let unread_from = |config, consumed| retention(config, CERTAIN, consumed).unwrap().unread_from;
        assert_eq!(unread_from(&waiting, Some(Offset::new(7))), Offset::new(7));
        assert_eq!(unread_from(&waiting, None), Offset::ZERO);
        assert_eq!(unread_from(&tiered(), None), Offset::MAX);
    }

    #[test]
    fn a_store_without_an_identity_is_not_taken_for_the_clusters_own() {
        let mismatch = |found: Option<u128>| identity_mismatch(StoreId::new(1), found.map(StoreId::new));
        let expected = [None, Some(IdentityMismatch::Foreign), Some(IdentityMismatch::Missing)];
        assert_eq!([Some(1), Some(2), None].map(mismatch), expected);
    }

    #[test]
    fn an_outage_keeps_an_acceptance_but_never_creates_one() {
        let outage = TieringError::Store(StoreError::Failed {
            verb: "read",
            object: String::new(),
            cause: String::new(),
        });
        let missing = TieringError::Identity { folder: String::new(), mismatch: IdentityMismatch::Missing };
        let first = Instant::now();
        let later = first + Duration::from_secs(1);
        let accepted = next_verdict(None, STORE, None, first).unwrap().verdict;
        assert!(next_verdict(Some(&accepted), STORE, Some(&outage), later).is_none());

        let adopted = ExpectedStore::Recorded(StoreId::new(2));
        for (last, expected, error) in
            [(None, STORE, &outage), (Some(&accepted), adopted, &outage), (Some(&accepted), STORE, &missing)]
        {
            let refused = next_verdict(last, expected, Some(error), later).unwrap();
            assert!(refused.is_new && refused.verdict.error.is_some());
        }
        let repeated = next_verdict(Some(&accepted), STORE, None, later).unwrap();
        assert_eq!((repeated.is_new, repeated.verdict.since), (false, first));
    }

    #[test]
    fn a_store_is_an_earlier_clusters_if_it_is_used_and_shares_no_topic() {
        let is_foreign = |topics: &[u128], deleted: &[u128], has_catalog| {
            let ids = |numbers: &[u128]| numbers.iter().copied().map(TopicId::new).collect();
            let contents =
                StoreContents { topics: ids(topics), deleted: ids(deleted), has_identity: true, has_catalog };
            contents.are_of_earlier_cluster(|id| id == TopicId::new(1))
        };
        assert!(!is_foreign(&[], &[], false), "a claim was interrupted");
        assert!(!is_foreign(&[1, 2], &[], true));
        assert!(!is_foreign(&[2], &[2], false));
        assert!(is_foreign(&[2], &[], false));
        assert!(is_foreign(&[], &[], true));
    }

    #[test]
    fn a_removed_topic_is_kept_if_the_store_has_more_manifests_than_this_cluster_can_have_written() {
        let partition = TopicPartition::new(TopicId::new(1), PartitionIndex::new(0));
        let topic =
            RemovedTopic { id: partition.topic, manifests: BTreeMap::from([(partition, 5)]), unseen_max: 1 };
        assert_eq!([4, 6, 7].map(|newest| topic.is_continued(partition, newest)), [false, false, true]);
    }
}
