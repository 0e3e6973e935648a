//! An image as the records that rebuild it from nothing, in canonical order, and back: equal images give
//! equal bytes.
//!
//! The order: cluster, features by name, brokers by number, topics by id (each with its partitions before its
//! own record), deleted topics likewise, the partitions of unfinished topics, configs by target and name,
//! producer ids, the login secret, access control lists, users by name and mechanism, quotas by entity and
//! key, manifests by partition, the remote store, mirrors by name, mirrored topics by id, self-healing,
//! removed topics by offset, used epochs by name, activations, the time. It knows no file and no transport.

use vltava_model::{MetadataOffset, TopicPartition};
use vltava_proto::v1::{MetadataRecord, MetadataSnapshot, metadata_record::Record};

use crate::delta::Delta;
use crate::error::ReplayError;
use crate::image::{Image, METADATA_VERSION, ReplaySource};
use crate::record;

impl Image {
    /// The whole state as records.
    pub fn to_snapshot(&self) -> MetadataSnapshot {
        let mut records = Vec::with_capacity(self.partition_count() + self.topic_count() + 16);
        records.extend(self.cluster.id().map(record::cluster));
        let features = self.features.iter().map(|(name, level)| match name {
            METADATA_VERSION => record::level(self.level()),
            name => record::feature(name, level),
        });
        records.extend(features);
        records.extend(self.brokers.iter().map(|broker| record::broker(broker)));
        self.push_topics(&mut records);
        for target in self.configs.targets() {
            let values = self.configs.of(target);
            records.extend(values.map(|(name, value)| record::config(target, name, Some(value))));
        }
        records.extend(
            self.producer_ids.last().map(|last| MetadataRecord { record: Some(Record::ProducerIds(*last)) }),
        );
        self.push_access(&mut records);
        records.extend(self.tiers.iter().map(record::tier));
        records.extend(self.tiers.store().map(record::remote_store));
        records.extend(self.mirrors.iter().map(|mirror| record::mirror(mirror)));
        records.extend(self.mirrors.topics().map(|topic| record::mirrored_topic(topic)));
        if *self.healing() != Default::default() {
            records.push(record::healing(self.healing().clone()));
        }
        records.extend(self.removed_topics.iter().map(|(offset, id)| record::removed_topic(id, offset)));
        records.extend(self.used_epochs.to_records().map(record::used_epochs));
        records.extend(self.activations().map(record::activation));
        records.extend(self.clock_history.as_ref().map(|history| history.to_record()));
        MetadataSnapshot { offset: self.offset.get(), records }
    }

    fn push_access(&self, records: &mut Vec<MetadataRecord>) {
        let access = self.access();
        records.extend(access.login_secret().map(record::login_secret));
        records.extend(access.acls().map(record::acl));
        records.extend(access.users().map(|(name, credential)| record::scram(name, credential)));
        records.extend(access.quotas().map(|(entity, key, value)| record::quota(entity, key, Some(value))));
    }

    fn push_topics(&self, records: &mut Vec<MetadataRecord>) {
        for topic in self.topics.iter_stored() {
            let partitions = topic.partitions();
            records.extend(
                partitions.map(|(index, image)| record::partition(topic.topic_partition(index), image)),
            );
            records.push(match topic.lost_names().next() {
                None => record::topic_of_kind(topic.id, &topic.name, topic.is_internal),
                Some(_) => {
                    record::topic_state(topic.id, &topic.name, topic.deletion.as_deref(), &topic.former_names)
                }
            });
        }
        for (id, topic) in self.topics.unfinished() {
            let partitions = topic.partitions();
            records.extend(
                partitions.map(|(index, image)| record::partition(TopicPartition::new(id, index), image)),
            );
        }
    }

    /// Rebuilds a state from nothing.
    ///
    /// # Errors
    /// When a record is unknown or contradicts the others; the offset in the error is then the record's
    /// position.
    pub fn from_snapshot(snapshot: &MetadataSnapshot) -> Result<Self, ReplayError> {
        let mut image = Self::empty();
        for record in &snapshot.records {
            image.replay(record, ReplaySource::Snapshot)?;
        }
        image.offset = MetadataOffset::new(snapshot.offset);
        Ok(image)
    }

    /// Replaces the image by the snapshot. The delta removes what the snapshot lacks.
    ///
    /// # Errors
    /// When the snapshot is older than the image, or as [`Self::from_snapshot`]; the image is then unchanged.
    pub fn load_snapshot(&mut self, snapshot: &MetadataSnapshot) -> Result<Delta, ReplayError> {
        let end = MetadataOffset::new(snapshot.offset);
        if end < self.offset {
            return Err(ReplayError::SnapshotBehind { image: self.offset, snapshot: end });
        }
        let mut after = Self::from_snapshot(snapshot)?;
        if after.access == self.access {
            after.access = self.access.clone();
        }
        let before = std::mem::replace(self, after.clone());
        Ok(Delta::between(before, after))
    }
}
