//! Queries on an image: by name, by id, by broker. Adds no state of its own.

use std::sync::Arc;

use vltava_model::configs::{BrokerConfig, ClusterConfig, ConfigError, Layer, TopicConfig};
use vltava_model::{BrokerEpoch, ClusterId, Level, NodeId, ProducerId, TopicId, TopicPartition};

use crate::image::{
    AccessImage, BrokerImage, BrokerState, ConfigTarget, ConfigsImage, FeaturesImage, Image, PartitionImage,
    TopicImage,
};

impl Image {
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
        self.topics.get(id)
    }

    pub fn topic_named(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topics.get(self.topics.id_of(name)?)
    }

    /// All topics, by name.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.topics.iter_by_name()
    }

    /// The names of topics that were created, deleted or given more partitions since an earlier image. Visits
    /// only the differences.
    pub fn topics_resized_since(&self, before: &Image) -> Vec<Arc<str>> {
        self.topics.resized_since(&before.topics)
    }

    /// The names of topics whose ACLs differ from an earlier image: other principals may see them now.
    pub fn topics_reauthorised_since(&self, before: &Image) -> Vec<Arc<str>> {
        if Arc::ptr_eq(&self.access, &before.access) {
            return Vec::new();
        }
        let changed: Vec<_> = self.access.topic_acls_changed_since(&before.access).collect();
        let is_changed = |name: &str| changed.iter().any(|acl| acl.names(name));
        let named = self.topics().filter(|topic| !changed.is_empty() && is_changed(&topic.name));
        named.map(|topic| topic.name.clone()).collect()
    }

    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    pub fn partition_count(&self) -> usize {
        self.topics.partition_count()
    }

    pub fn partition(&self, of: TopicPartition) -> Option<&Arc<PartitionImage>> {
        self.topics.get(of.topic)?.partition(of.partition)
    }

    /// All partitions of all topics, by topic id and number.
    pub fn partitions(&self) -> impl Iterator<Item = (TopicPartition, &Arc<PartitionImage>)> {
        self.topics.iter().flat_map(|topic| {
            topic.partitions().map(|(index, partition)| (topic.topic_partition(index), partition))
        })
    }

    /// Partitions with a replica on a broker.
    pub fn partitions_on(&self, node: NodeId) -> impl Iterator<Item = TopicPartition> {
        self.topics.index().held_by(node)
    }

    /// Partitions that a broker leads.
    pub fn partitions_led_by(&self, node: NodeId) -> impl Iterator<Item = TopicPartition> {
        self.topics.index().led_by(node)
    }

    /// How many replicas a broker holds.
    pub fn replica_count(&self, node: NodeId) -> usize {
        self.topics.index().held_count(node)
    }

    /// How many partitions a broker leads.
    pub fn leader_count(&self, node: NodeId) -> usize {
        self.topics.index().led_count(node)
    }

    /// Partitions that have a leader, but not the preferred one.
    pub fn imbalanced_partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.topics.index().displaced()
    }

    pub fn leaderless_partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.topics.index().leaderless()
    }

    /// Partitions with a reassignment in progress.
    pub fn reassigning_partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.topics.index().reassigned()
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
        let is_registered = |node: &NodeId| self.broker(*node).is_some();
        let has_spare_broker = |partition: &PartitionImage| {
            let has = |node: NodeId| partition.target().any(|holder| holder == node);
            self.brokers().any(|broker| !has(broker.node_id) && !self.is_cordoned(broker.node_id))
        };
        topic.partitions().any(|(_, partition)| {
            partition.target().filter(is_registered).count() < wanted as usize && has_spare_broker(partition)
        })
    }

    /// Topics whose partitions were written, but not their own record: left behind by a controller that died.
    pub fn unfinished_topics(&self) -> impl Iterator<Item = TopicId> {
        self.topics.unfinished().map(|(id, _)| id)
    }

    /// A topic's effective config: values set on the topic, then on one broker, then on the cluster, then in
    /// the config file. The topic need not exist. The controller passes no broker: the configs that it reads
    /// cannot be set on a single one.
    ///
    /// # Errors
    /// When a value was recorded that this version does not understand.
    pub fn topic_config<'a>(
        &'a self,
        topic: &str,
        node: Option<NodeId>,
        file: Layer<'_, 'a>,
    ) -> Result<TopicConfig, ConfigError> {
        let target = ConfigTarget::Topic(topic.into());
        let own = |name: &str| self.configs.value(&target, name);
        let of_node = |name: &str| self.configs.value(&ConfigTarget::Broker(node?), name);
        let of_cluster = |name: &str| self.configs.value(&ConfigTarget::Cluster, name);
        TopicConfig::resolve(&own, &[&of_node, &of_cluster, &|name| file(name)])
    }

    /// A broker's effective config: values set on it, then on the cluster. Falls back to the defaults if this
    /// version does not understand a value.
    pub fn broker_config(&self, node: NodeId) -> BrokerConfig {
        let of_node = |name: &str| self.configs.value(&ConfigTarget::Broker(node), name);
        let of_cluster = |name: &str| self.configs.value(&ConfigTarget::Cluster, name);
        BrokerConfig::resolve(&[&of_node, &of_cluster]).unwrap_or_default()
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
