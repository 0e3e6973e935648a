//! The whole state at one metadata offset.
//!
//! An image is immutable to its readers: a replay creates a new one, which shares all unchanged parts. It
//! must not know who reads it, or what the records are used for.

mod access;
mod activations;
mod brokers;
mod clock_history;
mod cluster;
mod configs;
mod convert;
mod deletion;
mod features;
mod healing;
mod index;
mod log_truncations;
mod mirrors;
mod partitions;
mod producer_ids;
mod removed_topics;
mod tiers;
mod topics;
mod used_epochs;

use std::sync::Arc;

use vltava_model::configs::table::GROUPS_CLAIM;
use vltava_model::{LeaderEpoch, Level, MetadataOffset, TopicId};
use vltava_proto::v1::{MetadataRecord, TopicStateRecord, metadata_record::Record};

use crate::delta::Delta;
use crate::error::{RecordError, ReplayError};

pub use access::AccessImage;
pub use brokers::{
    BrokerImage, BrokerState, BrokersImage, Endpoint, stored_epochs_from_proto, stored_epochs_to_proto,
};
pub use cluster::ClusterImage;
pub use configs::{ConfigTarget, ConfigsImage};
pub use deletion::{Deletion, FormerName};
pub use features::{FeaturesImage, METADATA_VERSION};
pub use index::ReplicaIndex;
pub use log_truncations::{LogTruncation, LogTruncations};
pub use mirrors::{Mirror, MirroredTopic, MirrorsImage, MissedRange};
pub use partitions::{DamagedReplica, LeaderRecovery, MissingDirectory, PartitionImage};
pub use producer_ids::ProducerIdsImage;
pub use removed_topics::RemovedTopics;
pub use tiers::{RecordedStore, RecordedTier, TiersImage};
pub use topics::{TopicImage, TopicSet, TopicsImage, UnfinishedTopic};
pub use used_epochs::UsedEpochs;

/// Whether records continue a log or rebuild a state from nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReplaySource {
    /// Each record is checked against the previous state.
    Log,
    /// Partitions appear with their current epochs.
    Snapshot,
}

vltava_model::send_and_sync! {
    /// The cluster's state after a prefix of the metadata log. Cloning shares everything.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct Image {
        pub(crate) offset: MetadataOffset,
        pub(crate) cluster: ClusterImage,
        pub(crate) features: FeaturesImage,
        pub(crate) brokers: BrokersImage,
        pub(crate) topics: TopicsImage,
        pub(crate) configs: ConfigsImage,
        pub(crate) producer_ids: ProducerIdsImage,
        pub(crate) tiers: TiersImage,
        pub(crate) mirrors: MirrorsImage,
        pub(crate) healing: healing::HealingImage,
        pub(crate) removed_topics: RemovedTopics,
        pub(crate) used_epochs: UsedEpochs,
        pub(crate) activations: activations::Activations,
        pub(crate) clock_history: Option<Arc<clock_history::ClockHistory>>,
        /// Readers keep an index of it, and compare the pointer to see whether that is still valid.
        pub(crate) access: Arc<AccessImage>,
    }
}

impl Image {
    /// The state before any record.
    pub fn empty() -> Self {
        Self::default()
    }

    /// How many records were applied: the base that the next records must have.
    pub fn offset(&self) -> MetadataOffset {
        self.offset
    }

    pub fn removed_topics(&self) -> &RemovedTopics {
        &self.removed_topics
    }

    pub fn used_epochs(&self) -> &UsedEpochs {
        &self.used_epochs
    }

    /// Applies records that follow at `base`, all or none: after an error the image is unchanged.
    pub fn apply(&mut self, base: MetadataOffset, records: &[MetadataRecord]) -> Result<Delta, ReplayError> {
        let before = self.clone();
        let after = self.replayed(base, records)?;
        *self = after.clone();
        Ok(Delta::of_records(before, after, records))
    }

    /// The state after records that follow at `base`. Like [`Self::apply`], without computing a delta.
    pub fn replayed(&self, base: MetadataOffset, records: &[MetadataRecord]) -> Result<Image, ReplayError> {
        if base != self.offset {
            return Err(ReplayError::WrongBase { expected: self.offset, given: base });
        }
        let mut after = self.clone();
        for record in records {
            after.replay(record, ReplaySource::Log)?;
        }
        Ok(after)
    }

    /// Applies one record and advances the offset. After an error the image must be discarded.
    pub(crate) fn replay(
        &mut self,
        record: &MetadataRecord,
        source: ReplaySource,
    ) -> Result<(), ReplayError> {
        let at = self.offset;
        let Some(record) = &record.record else {
            return Err(ReplayError::UnknownRecord { at });
        };
        self.replay_record(record, source).map_err(|reason| ReplayError::Inconsistent { at, reason })?;
        self.offset = at.next();
        Ok(())
    }

    fn replay_record(&mut self, record: &Record, source: ReplaySource) -> Result<(), RecordError> {
        match record {
            Record::Cluster(record) => self.cluster.replay(record),
            Record::Feature(record) => self.features.replay(record),
            Record::Level(record) => {
                self.features.replay_level(record)?;
                self.access_mut().level = Some(self.level());
                Ok(())
            }
            Record::Broker(record) => {
                self.healing.replay_broker(record);
                self.brokers.replay(record)
            }
            Record::Healing(record) => {
                self.healing.replay(record);
                Ok(())
            }
            Record::BrokerRemoved(record) => {
                let node = self.brokers.replay_removed(record)?;
                self.configs.forget(&ConfigTarget::Broker(node));
                Ok(())
            }
            Record::Topic(record) => self.topics.replay(record),
            Record::TopicRemoved(record) => {
                let id = convert::identity(&record.topic_id, "topic id", TopicId::from_slice)?;
                self.tiers.forget(id);
                self.mirrors.forget(id);
                if self.level() >= Level::REMOVED_TOPICS {
                    self.removed_topics.insert(self.offset, id);
                }
                // The configs under the name of a deleted topic are another topic's.
                if let Some(topic) = self.topics.replay_removed(record)?.filter(|topic| !topic.is_deleted()) {
                    self.release_name(&topic);
                }
                Ok(())
            }
            Record::RemovedTopic(record) => {
                let id = convert::identity(&record.topic_id, "topic id", TopicId::from_slice)?;
                self.removed_topics.insert(MetadataOffset::new(record.metadata_offset), id);
                Ok(())
            }
            Record::RemovalsConfirmed(record) => {
                self.removed_topics.forget_before(MetadataOffset::new(record.metadata_offset));
                Ok(())
            }
            Record::UsedEpochs(record) => {
                let level = self.level();
                if level < Level::RECREATED_TOPIC_EPOCHS {
                    let what = "the leader epoch of a deleted topic";
                    return Err(RecordError::TooEarly { what, needs: Level::RECREATED_TOPIC_EPOCHS, level });
                }
                let epoch = LeaderEpoch::new(record.leader_epoch);
                self.used_epochs.insert(
                    record.name.as_str().into(),
                    epoch,
                    MetadataOffset::new(record.metadata_offset),
                );
                Ok(())
            }
            Record::Activation(record) => {
                self.replay_activation(record);
                Ok(())
            }
            Record::Clock(record) => self.replay_clock(record),
            Record::TopicState(record) => self.replay_topic_state(record, source),
            Record::Partition(record) => {
                let level = self.level();
                if record.is_growing && level < Level::REPLICA_GROWTH {
                    let what = "a partition that gains replicas";
                    return Err(RecordError::TooEarly { what, needs: Level::REPLICA_GROWTH, level });
                }
                self.topics.replay_partition(record, source, level)
            }
            Record::Config(record) => {
                let target = ConfigTarget::from_record(record)?;
                if let ConfigTarget::Topic(name) = &target
                    && self.topics.id_of(name).is_none()
                {
                    return Err(RecordError::Missing(format!("topic {name}")));
                }
                if target == ConfigTarget::Cluster && record.name == GROUPS_CLAIM.name() {
                    self.access_mut().groups_claim =
                        record.value.as_deref().filter(|name| !name.is_empty()).map(Arc::from);
                }
                self.configs.replay(target, record);
                Ok(())
            }
            Record::ProducerIds(record) => self.producer_ids.replay(record),
            Record::Acl(record) => self.access_mut().replay_acl(record),
            Record::AclRemoved(record) => self.access_mut().replay_acl_removed(record),
            Record::Scram(record) => self.access_mut().replay_scram(record),
            Record::ScramRemoved(record) => self.access_mut().replay_scram_removed(record),
            Record::Quota(record) => self.access_mut().replay_quota(record),
            Record::LoginSecret(record) => self.access_mut().replay_login_secret(record),
            Record::RemoteStore(record) => {
                self.tiers.set_store(RecordedStore::from_record(record)?);
                Ok(())
            }
            Record::Tier(record) => {
                let tier = RecordedTier::from_record(record)?;
                if self.partition(tier.partition).is_none() {
                    return Err(RecordError::Missing(format!("partition {}", tier.partition)));
                }
                self.tiers.set_progress(tier);
                Ok(())
            }
            Record::Mirror(record) => self.mirrors.replay(record),
            Record::MirrorRemoved(record) => self.mirrors.replay_removed(&record.name),
            Record::MirroredTopic(record) => {
                let topic = MirroredTopic::from_record(record)?;
                if self.stored_topic(topic.id).is_none() {
                    return Err(RecordError::Missing(format!("topic id {}", topic.id)));
                }
                self.mirrors.set_topic(topic)
            }
        }
    }

    /// A topic and its configs change together, so that no broker ever applies the default retention to it.
    fn replay_topic_state(
        &mut self,
        record: &TopicStateRecord,
        source: ReplaySource,
    ) -> Result<(), RecordError> {
        let Some(before) = self.topics.replay_state(record, source)? else { return Ok(()) };
        match &before.deletion {
            None => self.release_name(&before),
            Some(deletion) if record.deletion.is_none() => {
                self.configs.restore(ConfigTarget::Topic(record.name.as_str().into()), &deletion.configs);
            }
            Some(_) => {}
        }
        Ok(())
    }

    /// Prepares the name of a live topic that is being deleted for its next holder.
    fn release_name(&mut self, topic: &TopicImage) {
        self.configs.forget(&ConfigTarget::Topic(topic.name.clone()));
        if self.level() >= Level::RECREATED_TOPIC_EPOCHS
            && let Some(epoch) = topic.partitions().map(|(_, partition)| partition.leader_epoch).max()
        {
            self.used_epochs.insert(topic.name.clone(), epoch, self.offset);
        }
    }

    fn access_mut(&mut self) -> &mut AccessImage {
        Arc::make_mut(&mut self.access)
    }
}

#[cfg(test)]
mod tests;
