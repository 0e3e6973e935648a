//! The view of the cluster's metadata for group coordinators: topics, and group configs.

use std::sync::Arc;
use std::time::Duration;

use vltava_broker_core::options::GroupOptions;
use vltava_broker_core::options::groups::config;
use vltava_coordinator::{Cluster, GroupConfigs, GroupId, StreamsSettings, Topic};
use vltava_metadata::{ConfigTarget, Image};
use vltava_model::configs::table::{ASSIGNMENT_INTERVAL_MS, HEARTBEAT_INTERVAL_MS, SESSION_TIMEOUT_MS};
use vltava_model::configs::{ConfigKey, share, streams};
use vltava_model::{TopicId, TopicPartition};

/// A metadata image as a [`Cluster`].
#[derive(Debug)]
pub struct ClusterView {
    image: Arc<Image>,
    /// The lower and upper limits of group configs.
    allowed: (GroupConfigs, GroupConfigs),
}

impl ClusterView {
    pub fn new(image: &Arc<Image>, options: &GroupOptions) -> Arc<Self> {
        Arc::new(Self { image: image.clone(), allowed: options.allowed })
    }
}

impl Cluster for ClusterView {
    fn topic(&self, name: &str) -> Option<Topic> {
        let topic = self.image.topic_named(name)?;
        Some(Topic { id: topic.id, partitions: topic.partition_count() })
    }

    fn name(&self, topic: TopicId) -> Option<Arc<str>> {
        self.image.topic(topic).map(|topic| topic.name.clone())
    }

    fn names(&self) -> Box<dyn Iterator<Item = Arc<str>> + '_> {
        Box::new(self.image.topics().map(|topic| topic.name.clone()))
    }

    fn successor(&self, topic: TopicId) -> Option<Topic> {
        self.topic(&self.image.stored_topic(topic).filter(|topic| topic.is_deleted())?.name)
    }

    fn replica_racks(&self, partition: TopicPartition) -> Vec<&str> {
        let Some(partition) = self.image.partition(partition) else { return Vec::new() };
        // A replica that is still being copied serves no reads.
        let replicas = partition.replicas.iter().filter(|node| !partition.adding.contains(node));
        replicas.filter_map(|node| self.image.broker(*node)?.rack.as_deref()).collect()
    }

    fn leader_rack(&self, partition: TopicPartition) -> Option<&str> {
        self.image.broker(self.image.partition(partition)?.leader?)?.rack.as_deref()
    }

    fn version(&self) -> u64 {
        self.image.offset().get()
    }

    fn configs(&self, group: &GroupId) -> GroupConfigs {
        let configs = self.image.configs();
        // Fast path: this runs for each heartbeat, and there are nearly never any.
        if !configs.has_groups() {
            return GroupConfigs::default();
        }
        let target = ConfigTarget::Group(group.as_str().into());
        let read = |name: &str| {
            let value = configs.value(&target, name)?.parse().ok().map(Duration::from_millis)?;
            // It may have been set under wider limits.
            Some(value.clamp(config(&self.allowed.0, name)?, config(&self.allowed.1, name)?))
        };
        GroupConfigs {
            session_timeout: read(SESSION_TIMEOUT_MS.cluster_name),
            heartbeat_interval: read(HEARTBEAT_INTERVAL_MS.cluster_name),
            assignment_interval: read(ASSIGNMENT_INTERVAL_MS.cluster_name),
        }
    }

    fn streams_settings(&self, group: &GroupId, defaults: StreamsSettings) -> StreamsSettings {
        let target = ConfigTarget::Group(group.as_str().into());
        let read =
            |key: &ConfigKey| self.image.configs().value(&target, key.cluster_name)?.trim().parse().ok();
        let time = |key, default| read(key).map_or(default, Duration::from_millis);
        let standby_replicas =
            read(&streams::NUM_STANDBY_REPLICAS).map_or(defaults.standby_replicas, |count| count as usize);
        StreamsSettings {
            session_timeout: time(&streams::SESSION_TIMEOUT_MS, defaults.session_timeout),
            heartbeat_interval: time(&streams::HEARTBEAT_INTERVAL_MS, defaults.heartbeat_interval),
            assignment_interval: time(&streams::ASSIGNMENT_INTERVAL_MS, defaults.assignment_interval),
            initial_delay: time(&streams::INITIAL_REBALANCE_DELAY_MS, defaults.initial_delay),
            // It may have been set under a higher limit.
            standby_replicas: standby_replicas.min(defaults.standby_replicas_max),
            ..defaults
        }
    }

    fn share_configs(&self, group: &GroupId) -> GroupConfigs {
        let target = ConfigTarget::Group(group.as_str().into());
        let read =
            |name| self.image.configs().value(&target, name)?.trim().parse().ok().map(Duration::from_millis);
        GroupConfigs {
            session_timeout: read(share::SESSION_TIMEOUT_MS.cluster_name),
            heartbeat_interval: read(share::HEARTBEAT_INTERVAL_MS.cluster_name),
            assignment_interval: None,
        }
    }
}
