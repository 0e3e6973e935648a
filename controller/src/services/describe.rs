//! Descriptions from the image alone: a controller knows no offsets of partitions and no broker's config
//! file.

use vltava_metadata::{BrokerImage, ConfigTarget, DamagedReplica, Image, PartitionImage, TopicImage};
use vltava_model::{ErrorCode, NodeId, PartitionIndex};
use vltava_proto::status;
use vltava_proto::v1::{
    BrokerMetadata, ConfigDescription, ConfigEntry, ConfigSource, DescribeClusterResponse,
    DescribeConfigsRequest, DescribeConfigsResponse, DescribeTopicsRequest, DescribeTopicsResponse,
    PartitionDescription, PartitionMetadata, TopicDescription,
};

pub(super) fn cluster(image: &Image, controller: Option<NodeId>) -> DescribeClusterResponse {
    DescribeClusterResponse {
        cluster_id: image.cluster_id().map(|id| id.to_wire()).unwrap_or_default(),
        controller_id: controller.map(NodeId::get),
        brokers: image.brokers().map(|broker| self::broker(image, broker)).collect(),
        features: image.features().iter().map(|(name, level)| (name.to_owned(), level)).collect(),
        metadata_offset: image.offset().get(),
        topic_count: saturating_u32(image.topic_count()),
        partition_count: saturating_u32(image.partition_count()),
    }
}

fn saturating_u32(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

fn broker(image: &Image, broker: &BrokerImage) -> BrokerMetadata {
    BrokerMetadata {
        node_id: broker.node_id.get(),
        endpoints: broker.endpoints.iter().map(vltava_metadata::Endpoint::to_proto).collect(),
        rack: broker.rack.clone(),
        state: broker.state.to_proto().into(),
        broker_epoch: broker.broker_epoch.get(),
        is_cordoned: image.is_cordoned(broker.node_id),
        is_drained: image.broker_config(broker.node_id).is_drained,
    }
}

/// Topics, without the offsets that only brokers know.
pub(super) fn topics(
    image: &Image,
    request: &DescribeTopicsRequest,
    is_visible: impl Fn(&str) -> bool,
) -> DescribeTopicsResponse {
    let topics = if request.names.is_empty() {
        image.topics().filter(|it| is_visible(&it.name)).map(|it| topic(image, it)).collect()
    } else {
        request.names.iter().map(|name| topic_by_name(image, name, is_visible(name))).collect()
    };
    DescribeTopicsResponse { topics, metadata_offset: None }
}

fn topic_by_name(image: &Image, name: &str, is_visible: bool) -> TopicDescription {
    let error = match image.topic_named(name) {
        _ if !is_visible => status::detail(
            ErrorCode::TopicAuthorizationFailed,
            format!("you may not Describe on topic {name}"),
        ),
        Some(it) => return topic(image, it),
        None => status::detail(ErrorCode::UnknownTopicOrPartition, format!("topic {name} does not exist")),
    };
    TopicDescription { name: name.to_owned(), error: Some(error), ..TopicDescription::default() }
}

fn topic(image: &Image, topic: &TopicImage) -> TopicDescription {
    let target = ConfigTarget::Topic(topic.name.clone());
    TopicDescription {
        name: topic.name.to_string(),
        topic_id: topic.id.to_wire(),
        replication_factor: topic.replication_factor(),
        configs: image
            .configs()
            .of(&target)
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect(),
        partitions: topic.partitions().map(|(index, it)| partition(index, it)).collect(),
        error: None,
        internal: topic.is_internal,
        min_insync_replicas: None,
        min_insync_racks: None,
        leader_preferred_racks: image.preferred_racks(topic).iter().collect::<Vec<_>>().join(","),
    }
}

fn partition(index: PartitionIndex, partition: &PartitionImage) -> PartitionDescription {
    let metadata = PartitionMetadata {
        partition: index.get(),
        leader: partition.leader.map(NodeId::get),
        leader_epoch: partition.leader_epoch.get(),
        replicas: node_ids(&partition.replicas),
        isr: node_ids(&partition.isr),
        elr: node_ids(&partition.elr),
    };
    let damaged_replicas = partition.damaged.iter().map(DamagedReplica::to_proto).collect();
    let missing_directories = partition.missing_directories.iter().map(|it| it.to_proto()).collect();
    PartitionDescription {
        metadata: Some(metadata),
        damaged_replicas,
        missing_directories,
        ..PartitionDescription::default()
    }
}

pub(crate) fn node_ids(nodes: &[NodeId]) -> Vec<u32> {
    nodes.iter().map(|node| node.get()).collect()
}

/// Only values that were set: defaults and config files are known only to brokers.
pub(super) fn configs(image: &Image, request: DescribeConfigsRequest) -> DescribeConfigsResponse {
    let describe = |requested: vltava_proto::v1::ConfigTarget| {
        let target = ConfigTarget::from_proto(requested.resource, &requested.name);
        let (entries, error) = match &target {
            Ok(target) => (entries(image, target), None),
            Err(error) => (Vec::new(), Some(status::detail(ErrorCode::InvalidRequest, error.to_string()))),
        };
        ConfigDescription { target: Some(requested), entries, error }
    };
    DescribeConfigsResponse { targets: request.targets.into_iter().map(describe).collect() }
}

fn entries(image: &Image, target: &ConfigTarget) -> Vec<ConfigEntry> {
    let source = match target {
        ConfigTarget::Topic(_) => ConfigSource::Topic,
        ConfigTarget::Broker(_) => ConfigSource::Broker,
        ConfigTarget::Cluster => ConfigSource::Cluster,
        ConfigTarget::Group(_) => ConfigSource::Group,
        ConfigTarget::ClientMetrics(_) => ConfigSource::ClientMetrics,
    };
    let entry = |(name, value): (&str, &str)| ConfigEntry {
        name: name.to_owned(),
        value: value.to_owned(),
        source: source.into(),
        ..ConfigEntry::default()
    };
    image.configs().of(target).map(entry).collect()
}
