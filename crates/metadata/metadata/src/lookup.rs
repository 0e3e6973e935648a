//! Queries on an image: by name, by id, by broker. Adds no state of its own.

use std::collections::BTreeSet;
use std::sync::Arc;

use vltava_model::access::acl::ANY;
use vltava_model::access::{PatternType, ResourceType};
use vltava_model::configs::{
    self, BrokerConfig, BrokerLimits, ClusterConfig, ConfigError, ConfigScope, Layer, TopicConfig,
};
use vltava_model::{BrokerEpoch, ClusterId, Level, NodeId, ProducerId, TopicId, TopicPartition};

use crate::image::{
    AccessImage, BrokerImage, BrokerState, ConfigTarget, ConfigsImage, Deletion, FeaturesImage, Image,
    PartitionImage, TopicImage,
};

/// Drops a value that only a later release can parse, so that it does not invalidate the other configs.
fn readable<'a>(scope: ConfigScope, name: &str, value: Option<&'a str>) -> Option<&'a str> {
    value.filter(|value| configs::validate(scope, name, value).is_ok())
}

impl Image {
    /// The mirrors, and the states of their topics.
    pub fn mirrors(&self) -> &crate::image::MirrorsImage {
        &self.mirrors
    }

    pub fn tiers(&self) -> &crate::image::TiersImage {
        &self.tiers
    }

    /// The cluster's id; `None` before the first record.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster.id()
    }

    /// The cluster's feature level: nothing above it may be written. Without metadata it is the first one.
    pub fn level(&self) -> Level {
        self.features.of_cluster()
    }

    /// Features that are on.
    pub fn features(&self) -> &FeaturesImage {
        &self.features
    }

    /// Configuration values that were set.
    pub fn configs(&self) -> &ConfigsImage {
        &self.configs
    }

    /// Access control lists, users and quotas. The same `Arc` as in the image before, unless a record was
    /// about them.
    pub fn access(&self) -> &Arc<AccessImage> {
        &self.access
    }

    /// The first producer id that is not allocated yet.
    pub fn next_producer_id(&self) -> ProducerId {
        self.producer_ids.next()
    }

    /// A registered broker.
    pub fn broker(&self, node: NodeId) -> Option<&Arc<BrokerImage>> {
        self.brokers.get(node)
    }

    /// All registered brokers, by node id.
    pub fn brokers(&self) -> impl Iterator<Item = &Arc<BrokerImage>> {
        self.brokers.iter()
    }

    /// Brokers that may lead, by node id.
    pub fn active_brokers(&self) -> impl Iterator<Item = &Arc<BrokerImage>> {
        self.brokers.iter().filter(|broker| broker.state == BrokerState::Active)
    }

    /// Brokers that serve clients: all that are not fenced.
    pub fn live_brokers(&self) -> impl Iterator<Item = &Arc<BrokerImage>> {
        self.brokers.iter().filter(|broker| broker.state != BrokerState::Fenced)
    }

    /// Whether a broker is given no new replicas.
    pub fn is_cordoned(&self, node: NodeId) -> bool {
        self.broker_config(node).is_cordoned
    }

    /// Whether a broker is registered under exactly this epoch.
    pub fn is_current(&self, node: NodeId, epoch: BrokerEpoch) -> bool {
        self.brokers.get(node).is_some_and(|broker| broker.broker_epoch == epoch)
    }

    pub fn topic(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.topics.live.get(id)
    }

    /// A live topic, or a deleted one that can be restored.
    pub fn stored_topic(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.topics.stored(id)
    }

    /// The live topics by id, then the deleted ones.
    pub fn stored_topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.topics.iter_stored()
    }

    /// The deleted topics that can be restored, by id.
    pub fn deleted_topics(&self) -> impl Iterator<Item = (&Arc<TopicImage>, &Deletion)> {
        self.topics.deleted.iter().filter_map(with_deletion)
    }

    /// [`Self::deleted_topics`] in the order of their deletion.
    pub fn deleted_topics_oldest_first(&self) -> Vec<(&Arc<TopicImage>, &Deletion)> {
        let mut deleted: Vec<_> = self.deleted_topics().collect();
        deleted.sort_by_key(|(_, deletion)| deletion.offset);
        deleted
    }

    /// The deleted topics that had a name when they were deleted, by id.
    pub fn deleted_topics_named<'a>(
        &'a self,
        name: &str,
    ) -> impl Iterator<Item = (&'a Arc<TopicImage>, &'a Deletion)> {
        self.topics.once_named(name).filter(move |topic| *topic.name == *name).filter_map(with_deletion)
    }

    /// The most recently deleted topic of a name.
    pub fn last_deleted(&self, name: &str) -> Option<(&Arc<TopicImage>, &Deletion)> {
        self.deleted_topics_named(name).max_by_key(|(_, deletion)| deletion.offset)
    }

    /// The stored topics that have a name among their [`TopicImage::lost_names`].
    pub fn topics_once_named<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Arc<TopicImage>> {
        self.topics.once_named(name)
    }

    /// Whether any topic is deleted and kept, or was restored under another name.
    pub fn has_lost_names(&self) -> bool {
        self.topics.has_lost_names()
    }

    /// How many partitions the deleted topics have.
    pub fn deleted_partition_count(&self) -> usize {
        self.topics.deleted.partition_count()
    }

    /// The names of topics that were deleted and kept, restored or purged since an earlier image. Visits only the
    /// differences.
    pub fn deleted_topics_changed_since(&self, before: &Image) -> Vec<Arc<str>> {
        self.topics.deleted.resized_since(&before.topics.deleted)
    }

    pub fn topic_named(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topic(self.topics.id_of(name)?)
    }

    /// All topics, by name.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.topics.iter_by_name()
    }

    /// The names of topics that were created, deleted, restored or given more partitions since an earlier
    /// image. Visits only the differences.
    pub fn topics_resized_since(&self, before: &Image) -> Vec<Arc<str>> {
        self.topics.live.resized_since(&before.topics.live)
    }

    /// The names of topics whose replicas may be in other racks than in an earlier image.
    pub fn topics_relocated_since(&self, before: &Image) -> Vec<Arc<str>> {
        if self.offset() == before.offset() {
            return Vec::new();
        }
        let has_other_rack = before
            .brokers()
            .any(|old| old.rack.as_ref() != self.broker(old.node_id).and_then(|new| new.rack.as_ref()));
        if has_other_rack {
            return self.topics().map(|topic| topic.name.clone()).collect();
        }
        if self.brokers().all(|broker| broker.rack.is_none()) {
            return Vec::new();
        }
        self.topics.live.reassigned_since(&before.topics.live)
    }

    /// The names of topics whose ACLs differ from an earlier image: other principals may see them now.
    pub fn topics_reauthorised_since(&self, before: &Image) -> Vec<Arc<str>> {
        let mut names = BTreeSet::new();
        let changed = self.access.acls_changed_since(&before.access);
        let patterns = changed.filter(|acl| acl.resource == ResourceType::Topic);
        let mut previous = None;
        // ACLs are sorted by their patterns.
        for acl in patterns
            .filter(|acl| previous.replace((acl.pattern, &acl.name)) != Some((acl.pattern, &acl.name)))
        {
            let first = if acl.pattern == PatternType::Literal && &*acl.name == ANY { "" } else { &acl.name };
            names.extend(self.topics.names_from(first).take_while(|name| acl.names(name)).cloned());
        }
        names.into_iter().collect()
    }

    pub fn topic_count(&self) -> usize {
        self.topics.live.topic_count()
    }

    pub fn partition_count(&self) -> usize {
        self.topics.live.partition_count()
    }

    /// A partition of a live or deleted topic.
    pub fn partition(&self, of: TopicPartition) -> Option<&Arc<PartitionImage>> {
        self.stored_topic(of.topic)?.partition(of.partition)
    }

    /// All partitions of all topics, by topic id and number.
    pub fn partitions(&self) -> impl Iterator<Item = (TopicPartition, &Arc<PartitionImage>)> {
        self.topics.live.iter().flat_map(|topic| partitions_of(topic))
    }

    /// [`Self::partitions`], then those of the deleted topics.
    pub fn stored_partitions(&self) -> impl Iterator<Item = (TopicPartition, &Arc<PartitionImage>)> {
        self.stored_topics().flat_map(|topic| partitions_of(topic))
    }

    /// Partitions of live and deleted topics with a replica on a broker, topic by topic.
    pub fn partitions_on(&self, node: NodeId) -> impl Iterator<Item = TopicPartition> {
        self.topics.live.index().held_by(node).chain(self.topics.deleted.index().held_by(node))
    }

    /// Partitions of live and deleted topics that a broker leads.
    pub fn partitions_led_by(&self, node: NodeId) -> impl Iterator<Item = TopicPartition> {
        self.topics.live.index().led_by(node).chain(self.topics.deleted.index().led_by(node))
    }

    /// How many replicas of live topics a broker holds.
    pub fn replica_count(&self, node: NodeId) -> usize {
        self.topics.live.index().held_count(node)
    }

    /// How many partitions of live topics a broker leads.
    pub fn leader_count(&self, node: NodeId) -> usize {
        self.topics.live.index().led_count(node)
    }

    pub fn leaderless_partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.topics.live.index().leaderless()
    }

    /// [`Self::leaderless_partitions`], then those of the deleted topics.
    pub fn stored_leaderless_partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.leaderless_partitions().chain(self.topics.deleted.index().leaderless())
    }

    /// Partitions with a reassignment in progress.
    pub fn reassigning_partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.topics.live.index().reassigned()
    }

    /// Partitions with fewer in-sync replicas than replicas. Scans every partition: for metrics, not for
    /// decisions.
    pub fn under_replicated_partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.partitions()
            .filter(|(_, partition)| partition.isr.len() < partition.replicas.len())
            .map(|(of, _)| of)
    }

    /// Whether a partition of the topic has, or will have, fewer than `wanted` replicas on registered
    /// brokers, and another broker could be given one.
    pub fn lacks_replicas(&self, topic: &TopicImage, wanted: u32) -> bool {
        topic.partitions().any(|(_, partition)| self.partition_lacks_replicas(partition, wanted))
    }

    fn partition_lacks_replicas(&self, partition: &PartitionImage, wanted: u32) -> bool {
        let is_spare =
            |node: NodeId| partition.target().all(|holder| holder != node) && !self.is_cordoned(node);
        partition.target().filter(|node| self.broker(*node).is_some()).count() < wanted as usize
            && self.brokers().any(|broker| is_spare(broker.node_id))
    }

    /// The growing partitions that another broker could be given a replica of, topic by topic.
    pub fn partitions_ready_to_grow(&self) -> impl Iterator<Item = TopicPartition> {
        self.topics.live.index().growing().filter(|of| {
            self.partition(*of).is_some_and(|partition| {
                self.partition_lacks_replicas(partition, PartitionImage::DEFAULT_REPLICAS)
            })
        })
    }

    /// Topics whose partitions were written, but not their own record: left behind by a controller that died.
    pub fn unfinished_topics(&self) -> impl Iterator<Item = TopicId> {
        self.topics.unfinished().map(|(id, _)| id)
    }

    /// A value that was set on a live or deleted topic itself.
    pub fn own_config<'a>(&'a self, topic: &'a TopicImage, name: &str) -> Option<&'a str> {
        match &topic.deletion {
            Some(deletion) => deletion.configs.get(name).map(|value| &**value),
            None => self.configs.value(&ConfigTarget::Topic(topic.name.clone()), name),
        }
    }

    /// A topic's effective config: values set on the topic, then on one broker, then on the cluster, then in
    /// the config file. The controller passes no broker: the configs that it reads cannot be set on a single
    /// one.
    ///
    /// # Errors
    /// When a value was recorded that this version does not understand.
    pub fn topic_config<'a>(
        &'a self,
        topic: &'a TopicImage,
        node: Option<NodeId>,
        file: Layer<'_, 'a>,
    ) -> Result<TopicConfig, ConfigError> {
        let own = |name: &str| self.own_config(topic, name);
        let of_node = |name: &str| self.configs.value(&ConfigTarget::Broker(node?), name);
        let of_cluster = |name: &str| self.configs.value(&ConfigTarget::Cluster, name);
        TopicConfig::resolve(&own, &[&of_node, &of_cluster, &|name| file(name)])
    }

    /// A broker's effective config: values set on it, then on the cluster. A value that this release cannot
    /// parse is skipped.
    pub fn broker_config(&self, node: NodeId) -> BrokerConfig {
        let of_node = |name: &str| {
            readable(ConfigScope::Broker, name, self.configs.value(&ConfigTarget::Broker(node), name))
        };
        let of_cluster = |name: &str| {
            readable(ConfigScope::Cluster, name, self.configs.value(&ConfigTarget::Cluster, name))
        };
        BrokerConfig::resolve(&[&of_node, &of_cluster]).unwrap_or_default()
    }

    /// A broker's resource limits: values set on it, then on the cluster, then in its config file. A value that
    /// this release cannot parse is skipped.
    pub fn broker_limits<'a>(&'a self, node: NodeId, file: Layer<'_, 'a>) -> BrokerLimits {
        let of_node = |name: &str| {
            readable(ConfigScope::Broker, name, self.configs.value(&ConfigTarget::Broker(node), name))
        };
        let of_cluster = |name: &str| {
            readable(ConfigScope::Cluster, name, self.configs.value(&ConfigTarget::Cluster, name))
        };
        BrokerLimits::resolve(&[&of_node, &of_cluster, &|name| file(name)]).unwrap_or_default()
    }

    /// The cluster's effective config: values set on it, then in the config file.
    ///
    /// # Errors
    /// When a value was recorded that this version does not understand.
    pub fn cluster_config<'a>(&'a self, file: Layer<'_, 'a>) -> Result<ClusterConfig, ConfigError> {
        let of_cluster = |name: &str| self.configs.value(&ConfigTarget::Cluster, name);
        ClusterConfig::resolve(&[&of_cluster, &|name| file(name)])
    }
}

fn with_deletion(topic: &Arc<TopicImage>) -> Option<(&Arc<TopicImage>, &Deletion)> {
    Some((topic, topic.deletion.as_deref()?))
}

fn partitions_of(topic: &TopicImage) -> impl Iterator<Item = (TopicPartition, &Arc<PartitionImage>)> {
    topic.partitions().map(|(index, partition)| (topic.topic_partition(index), partition))
}
