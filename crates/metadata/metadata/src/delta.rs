//! The difference between two images, with old and new values. Knows none of its readers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_model::{NodeId, PartitionIndex, TopicId, TopicPartition};
use vltava_proto::v1::{MetadataRecord, metadata_record::Record};

use crate::image::{BrokerImage, ConfigTarget, Image, PartitionImage, TopicImage};
use crate::local::LocalChanges;

/// The change of one topic, partition or broker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change<T> {
    Added(T),
    Removed(T),
    Changed { before: T, after: T },
}

impl<T> Change<T> {
    /// `None` if it was added.
    pub fn before(&self) -> Option<&T> {
        match self {
            Self::Added(_) => None,
            Self::Removed(before) | Self::Changed { before, .. } => Some(before),
        }
    }

    /// `None` if it was removed.
    pub fn after(&self) -> Option<&T> {
        match self {
            Self::Removed(_) => None,
            Self::Added(after) | Self::Changed { after, .. } => Some(after),
        }
    }

    fn between(before: Option<T>, after: Option<T>) -> Option<Self>
    where
        T: PartialEq,
    {
        match (before, after) {
            (None, Some(after)) => Some(Self::Added(after)),
            (Some(before), None) => Some(Self::Removed(before)),
            (Some(before), Some(after)) if before != after => Some(Self::Changed { before, after }),
            _ => None,
        }
    }
}

/// All that differs between two images. What was changed and changed back is not in it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Delta {
    before: Image,
    after: Image,
    topics: BTreeMap<TopicId, Change<Arc<TopicImage>>>,
    partitions: BTreeMap<TopicPartition, Change<Arc<PartitionImage>>>,
    brokers: BTreeMap<NodeId, Change<Arc<BrokerImage>>>,
    configs: BTreeSet<ConfigTarget>,
}

/// The keys whose values may differ between two images.
#[derive(Default)]
struct TouchedKeys {
    topics: BTreeSet<TopicId>,
    partitions: BTreeSet<TopicPartition>,
    brokers: BTreeSet<NodeId>,
    configs: BTreeSet<ConfigTarget>,
}

impl TouchedKeys {
    fn add_record(&mut self, before: &Image, after: &Image, record: &Record) {
        match record {
            Record::Broker(record) => {
                self.brokers.insert(NodeId::new(record.node_id));
            }
            Record::BrokerRemoved(record) => {
                let node = NodeId::new(record.node_id);
                self.brokers.insert(node);
                self.configs.insert(ConfigTarget::Broker(node));
            }
            Record::Topic(record) => self.add_topic(before, after, TopicId::from_slice(&record.topic_id)),
            Record::TopicRemoved(record) => {
                self.add_topic(before, after, TopicId::from_slice(&record.topic_id))
            }
            Record::TopicState(record) => {
                self.add_topic(before, after, TopicId::from_slice(&record.topic_id))
            }
            Record::Partition(record) => {
                let topic = TopicId::from_slice(&record.topic_id);
                let partition = PartitionIndex::new(record.partition);
                self.partitions.extend(topic.map(|topic| TopicPartition::new(topic, partition)));
            }
            Record::Config(record) => {
                self.configs.extend(ConfigTarget::from_proto(record.resource, &record.resource_name));
            }
            Record::Cluster(_) | Record::Feature(_) | Record::Level(_) | Record::ProducerIds(_) => {}
            // Readers look these up in the image when they need them.
            Record::RemoteStore(_)
            | Record::Tier(_)
            | Record::Mirror(_)
            | Record::MirrorRemoved(_)
            | Record::Healing(_)
            | Record::Activation(_)
            | Record::UsedEpochs(_)
            | Record::Clock(_)
            | Record::RemovedTopic(_)
            | Record::RemovalsConfirmed(_) => {}
            Record::MirroredTopic(record) => self.topics.extend(TopicId::from_slice(&record.topic_id)),
            // Readers compare `Image::access` of before and after.
            Record::Acl(_)
            | Record::AclRemoved(_)
            | Record::Scram(_)
            | Record::ScramRemoved(_)
            | Record::Quota(_)
            | Record::LoginSecret(_) => {}
        }
    }

    fn add_topic(&mut self, before: &Image, after: &Image, id: Option<TopicId>) {
        let Some(id) = id else { return };
        self.topics.insert(id);
        for topic in [before.stored_topic(id), after.stored_topic(id)].into_iter().flatten() {
            self.configs.insert(ConfigTarget::Topic(topic.name.clone()));
            self.partitions.extend(topic.partitions().map(|(index, _)| topic.topic_partition(index)));
        }
    }

    fn add_all(&mut self, image: &Image) {
        self.brokers.extend(image.brokers.iter().map(|broker| broker.node_id));
        self.configs.extend(image.configs.targets().cloned());
        for topic in image.topics.iter_stored() {
            self.topics.insert(topic.id);
            self.partitions.extend(topic.partitions().map(|(index, _)| topic.topic_partition(index)));
        }
    }
}

impl Delta {
    /// The changes made by the records that lead from one image to the other; compares only what they name.
    pub(crate) fn of_records(before: Image, after: Image, records: &[MetadataRecord]) -> Self {
        let mut touched = TouchedKeys::default();
        for record in records.iter().filter_map(|record| record.record.as_ref()) {
            touched.add_record(&before, &after, record);
        }
        Self::of_touched(before, after, touched)
    }

    /// The difference between any two images; compares everything.
    pub fn between(before: Image, after: Image) -> Self {
        let mut touched = TouchedKeys::default();
        touched.add_all(&before);
        touched.add_all(&after);
        Self::of_touched(before, after, touched)
    }

    fn of_touched(before: Image, after: Image, touched: TouchedKeys) -> Self {
        // A topic's mirror state is a part of its effective config.
        let mirrored: Vec<_> = touched
            .topics
            .iter()
            .filter(|id| before.mirrors.state(**id) != after.mirrors.state(**id))
            .filter_map(|id| after.topic(*id))
            .map(|topic| ConfigTarget::Topic(topic.name.clone()))
            .collect();
        let topics = touched.topics.into_iter().filter_map(|id| {
            let change = match (before.stored_topic(id).cloned(), after.stored_topic(id).cloned()) {
                (Some(old), Some(new)) if old.name == new.name && old.deletion == new.deletion => {
                    return None;
                }
                (before, after) => Change::between(before, after)?,
            };
            Some((id, change))
        });
        let partitions = touched.partitions.into_iter().filter_map(|of| {
            Change::between(before.partition(of).cloned(), after.partition(of).cloned())
                .map(|change| (of, change))
        });
        let brokers = touched.brokers.into_iter().filter_map(|node| {
            Change::between(before.brokers.get(node).cloned(), after.brokers.get(node).cloned())
                .map(|change| (node, change))
        });
        let configs = touched
            .configs
            .into_iter()
            .filter(|target| !before.configs.has_same_values(&after.configs, target));
        Self {
            topics: topics.collect(),
            partitions: partitions.collect(),
            brokers: brokers.collect(),
            configs: configs.chain(mirrored).collect(),
            before: before.clone(),
            after: after.clone(),
        }
    }

    pub fn before(&self) -> &Image {
        &self.before
    }

    pub fn after(&self) -> &Image {
        &self.after
    }

    /// Topics that are new, deleted, restored, or gone for good. A topic whose partitions changed is not in it.
    pub fn topics(&self) -> &BTreeMap<TopicId, Change<Arc<TopicImage>>> {
        &self.topics
    }

    /// Partitions that are new, gone or changed, those of new and removed topics among them. Partitions of a
    /// deleted topic stay until it is removed for good.
    pub fn partitions(&self) -> &BTreeMap<TopicPartition, Change<Arc<PartitionImage>>> {
        &self.partitions
    }

    /// Brokers that are new, gone or changed.
    pub fn brokers(&self) -> &BTreeMap<NodeId, Change<Arc<BrokerImage>>> {
        &self.brokers
    }

    /// Targets whose own values changed, and live topics whose mirror state changed.
    pub fn configs(&self) -> &BTreeSet<ConfigTarget> {
        &self.configs
    }

    /// Whether nothing in it concerns topics, brokers or configs.
    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
            && self.partitions.is_empty()
            && self.brokers.is_empty()
            && self.configs.is_empty()
    }

    /// The effects on the replicas of one broker.
    pub fn local_changes(&self, node: NodeId) -> LocalChanges {
        LocalChanges::of(self, node)
    }
}
