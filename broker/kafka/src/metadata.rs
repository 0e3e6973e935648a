//! Metadata and DescribeTopicPartitions: brokers, topics and leaders, with the addresses of the client's
//! listener.

use std::collections::BTreeSet;

use vltava_broker_core::requests::{Caller, Operation, Resource, TopicRef, admin, may, target};
use vltava_kafka::messages::describe_topic_partitions_request::DescribeTopicPartitionsRequest;
use vltava_kafka::messages::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponse, DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
};
use vltava_kafka::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use vltava_kafka::messages::metadata_response::{
    MetadataResponse, MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use vltava_kafka::messages::{fetch_response, produce_response};
use vltava_metadata::{BrokerImage, BrokerState, ConfigTarget, Image, PartitionImage, TopicImage};
use vltava_model::configs::{ConfigKey, table};
use vltava_model::{ErrorCode, NodeId, PartitionIndex, Refusal, TopicId, topic_name};
use vltava_proto::v1::{self, CreateTopicsRequest, NewTopic};
use vltava_transport::client_log;

use super::authorized_operations;
use super::context::Context;
use super::errors::{self, NONE};
use super::fields::node_id;

/// The most partitions in one DescribeTopicPartitions response.
const PARTITIONS_MAX: usize = 2000;

/// No version of Metadata has an error for the mutation quota.
const NEVER_STRICT: i16 = i16::MAX;

/// A broker's address on one listener.
pub struct BrokerEndpoint {
    pub id: i32,
    pub host: String,
    pub port: i32,
    pub rack: Option<String>,
}

impl BrokerEndpoint {
    /// `None` for a broker without that listener.
    pub fn new(broker: &BrokerImage, listener: &str) -> Option<Self> {
        let endpoint = broker.endpoint(listener)?;
        let host = endpoint.host.clone();
        let port = endpoint.port.into();
        let rack = broker.rack.clone();
        Some(Self { id: node_id(broker.node_id), host, port, rack })
    }
}

impl From<BrokerEndpoint> for produce_response::NodeEndpoint {
    fn from(node: BrokerEndpoint) -> Self {
        Self { node_id: node.id, host: node.host, port: node.port, rack: node.rack }
    }
}

impl From<BrokerEndpoint> for fetch_response::NodeEndpoint {
    fn from(node: BrokerEndpoint) -> Self {
        Self { node_id: node.id, host: node.host, port: node.port, rack: node.rack }
    }
}

/// The addresses of these brokers, without duplicates.
pub fn endpoints(context: &Context, nodes: &[NodeId]) -> impl Iterator<Item = BrokerEndpoint> {
    let image = context.state.image();
    let nodes: BTreeSet<_> = nodes.iter().copied().collect();
    let listener = context.caller.listener.clone();
    nodes.into_iter().filter_map(move |node| BrokerEndpoint::new(image.broker(node)?, &listener))
}

/// Responds from the published image, after auto-creating the named topics if the cluster allows that. A
/// topic that the caller may not describe looks the same whether it exists or not.
pub async fn handle(context: &Context, request: MetadataRequest) -> MetadataResponse {
    let caller = &context.caller;
    let wants_all = match &request.topics {
        None => true,
        Some(topics) => topics.is_empty() && context.version == 0,
    };
    let requested = request.topics.unwrap_or_default();
    let forbidden = match request.allow_auto_topic_creation {
        true => create_missing(context, &requested).await,
        false => BTreeSet::new(),
    };
    let image = context.state.image();
    let mut topics: Vec<_> = if wants_all {
        let may_see = |topic: &&std::sync::Arc<TopicImage>| may_describe(caller, &topic.name);
        image.topics().filter(may_see).map(|topic| describe(context, &image, topic)).collect()
    } else {
        requested.into_iter().map(|topic| requested_topic(context, &image, topic, &forbidden)).collect()
    };
    if request.include_topic_authorized_operations {
        for topic in topics.iter_mut().filter(|topic| topic.error_code == NONE) {
            let name = topic.name.as_deref().unwrap_or_default();
            topic.topic_authorized_operations = authorized_operations::for_topic(caller, name);
        }
    }
    MetadataResponse {
        brokers: image
            .live_brokers()
            .filter_map(|broker| BrokerEndpoint::new(broker, &context.caller.listener))
            .map(|node| MetadataResponseBroker {
                node_id: node.id,
                host: node.host,
                port: node.port,
                rack: node.rack,
            })
            .collect(),
        cluster_id: Some(context.state.cluster_id_text()),
        // Every broker forwards admin requests to the controller, so clients need no other one.
        controller_id: node_id(context.state.node_id),
        topics,
        cluster_authorized_operations: match request.include_cluster_authorized_operations {
            true => authorized_operations::for_cluster(caller),
            false => authorized_operations::OMITTED,
        },
        ..MetadataResponse::default()
    }
}

fn may_describe(caller: &Caller, topic: &str) -> bool {
    may(caller, Operation::Describe, &Resource::Topic(topic))
}

/// Auto-creates topics. Returns the names of those that the caller may not create.
async fn create_missing(context: &Context, requested: &[MetadataRequestTopic]) -> BTreeSet<String> {
    let mut forbidden = BTreeSet::new();
    let state = &context.state;
    let image = state.image();
    let file = |name: &str| state.options.static_configs.get(name).map(String::as_str);
    let is_enabled = image.cluster_config(&file).is_ok_and(|config| config.auto_create_topics);
    if !is_enabled || state.check_current(&image).is_err() {
        return forbidden;
    }
    let names = requested.iter().filter_map(|topic| topic.name.as_deref());
    let missing = names.filter(|name| {
        may_describe(&context.caller, name)
            && image.topic_named(name).is_none()
            && topic_name::validate(name).is_ok()
            // The clients of a topic that was deleted by mistake would take its name at once.
            && !image.deleted_topics_named(name).any(|(_, deletion)| deletion.holds_name(state.clock.now_ms()))
    });
    // As in Kafka, this broker's file applies, because separate controllers often lack these properties.
    let own = |key: &ConfigKey| {
        let is_dynamic = image.configs().value(&ConfigTarget::Cluster, key.name()).is_some();
        file(key.name()).filter(|_| !is_dynamic).and_then(|count| count.parse().ok()).unwrap_or_default()
    };
    let topics = missing.map(|name| NewTopic {
        name: name.to_owned(),
        partition_count: own(&table::NUM_PARTITIONS),
        replication_factor: own(&table::DEFAULT_REPLICATION_FACTOR),
        ..NewTopic::default()
    });
    let mut topics: Vec<_> = topics.collect();
    for feature in context.server.services.features.iter() {
        feature.remove_reserved(&mut topics);
    }
    if topics.is_empty() {
        return forbidden;
    }
    let created = admin::create_topics(
        state,
        &context.caller,
        CreateTopicsRequest { topics, validate_only: false, topic_ids: Vec::new() },
    );
    match created.await {
        Ok(response) => {
            if response.topics.iter().any(|topic| has_error(topic, ErrorCode::TopicAlreadyExists)) {
                // A client of another broker created it first.
                state.read_index.catch_up().await;
            }
            let created = response.topics.iter().filter(|topic| topic.error.is_none());
            context.record_mutation(NEVER_STRICT, created.map(|topic| topic.partition_count as usize).sum());
            for topic in response.topics {
                match &topic.error {
                    None => tracing::info!(topic = topic.name, "auto-created a topic"),
                    // It is in the audit log.
                    Some(_) if has_error(&topic, ErrorCode::TopicAuthorizationFailed) => {
                        forbidden.insert(topic.name);
                    }
                    Some(error) => {
                        if let Some(left_out) = client_log::admit(context.caller.host) {
                            tracing::info!(
                                topic = topic.name,
                                error = error.message,
                                "cannot auto-create a topic{left_out}"
                            );
                        }
                    }
                }
            }
        }
        Err(refusal) => {
            if let Some(left_out) = client_log::admit(context.caller.host) {
                tracing::info!(%refusal, "the request to auto-create topics failed{left_out}");
            }
        }
    }
    forbidden
}

fn has_error(topic: &v1::CreatedTopic, code: ErrorCode) -> bool {
    topic.error.as_ref().is_some_and(|error| error.code == i32::from(code.number()))
}

fn requested_topic(
    context: &Context,
    image: &Image,
    requested: MetadataRequestTopic,
    forbidden: &BTreeSet<String>,
) -> MetadataResponseTopic {
    let id = TopicId::from_slice(&requested.topic_id).filter(|_| requested.topic_id != [0; 16]);
    let name = requested.name.unwrap_or_default();
    match find(context, image, TopicRef { id, name: &name }) {
        Ok(topic) => describe(context, image, topic),
        Err(refusal) => MetadataResponseTopic {
            error_code: match forbidden.contains(&name) {
                true => ErrorCode::TopicAuthorizationFailed.number(),
                false => errors::code(&refusal),
            },
            name: if id.is_some() && name.is_empty() { None } else { Some(name) },
            topic_id: requested.topic_id,
            ..MetadataResponseTopic::default()
        },
    }
}

fn find<'a>(
    context: &Context,
    image: &'a Image,
    requested: TopicRef<'_>,
) -> Result<&'a std::sync::Arc<TopicImage>, Refusal> {
    if requested.id.is_none()
        && let Err(error) = topic_name::validate(requested.name)
    {
        return Err(Refusal::new(ErrorCode::InvalidTopicException, error.to_string()));
    }
    target::topic(&context.state, image, &context.caller, Operation::Describe, requested)
}

fn describe(context: &Context, image: &Image, topic: &TopicImage) -> MetadataResponseTopic {
    MetadataResponseTopic {
        error_code: NONE,
        name: Some(topic.name.to_string()),
        topic_id: topic.id.to_bytes(),
        is_internal: topic.is_internal,
        partitions: topic
            .partitions()
            .map(|(index, partition)| {
                let PartitionStatus { error_code, leader_id, leader_epoch, offline } =
                    partition_status(context, image, partition);
                MetadataResponsePartition {
                    error_code,
                    partition_index: index.get() as i32,
                    leader_id,
                    leader_epoch,
                    replica_nodes: node_ids(&partition.replicas),
                    isr_nodes: node_ids(&partition.isr),
                    offline_replicas: offline,
                }
            })
            .collect(),
        ..MetadataResponseTopic::default()
    }
}

fn node_ids(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().copied().map(node_id).collect()
}

struct PartitionStatus {
    error_code: i16,
    leader_id: i32,
    leader_epoch: i32,
    offline: Vec<i32>,
}

/// A leader without an address on the client's listener counts as unavailable.
fn leader(context: &Context, image: &Image, partition: &PartitionImage) -> Result<NodeId, ErrorCode> {
    let leader = partition.leader.ok_or(ErrorCode::LeaderNotAvailable)?;
    match image.broker(leader).and_then(|broker| broker.endpoint(&context.caller.listener)) {
        Some(_) => Ok(leader),
        None => Err(ErrorCode::ListenerNotFound),
    }
}

fn partition_status(context: &Context, image: &Image, partition: &PartitionImage) -> PartitionStatus {
    let is_offline = |node: &&NodeId| {
        let broker = image.broker(**node).filter(|broker| broker.state != BrokerState::Fenced);
        broker.is_none_or(|broker| !broker.serves_directory(partition.directory_of(**node)))
    };
    let leader = leader(context, image, partition);
    PartitionStatus {
        error_code: leader.map_or_else(ErrorCode::number, |_| NONE),
        leader_id: leader.map_or(-1, node_id),
        leader_epoch: partition.leader_epoch.get() as i32,
        offline: partition.replicas.iter().filter(is_offline).copied().map(node_id).collect(),
    }
}

/// Describes one page of partitions; the cursor says where the next page starts.
pub async fn partitions(
    context: &Context,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let image = context.state.image();
    let mut names: Vec<String> = if request.topics.is_empty() {
        let topics = image.topics().filter(|topic| may_describe(&context.caller, &topic.name));
        topics.map(|topic| topic.name.to_string()).collect()
    } else {
        request.topics.into_iter().map(|topic| topic.name).collect()
    };
    names.sort_unstable();
    names.dedup();
    let mut remaining =
        usize::try_from(request.response_partition_limit).unwrap_or(1).clamp(1, PARTITIONS_MAX);
    let (begin_at, mut first) = match request.cursor {
        Some(cursor) => (cursor.topic_name, u32::try_from(cursor.partition_index).unwrap_or(0)),
        None => (String::new(), 0),
    };
    let mut response = DescribeTopicPartitionsResponse { next_cursor: None, ..Default::default() };
    for name in names.into_iter().filter(|name| *name >= begin_at) {
        if name != begin_at {
            first = 0;
        }
        if remaining == 0 {
            response.next_cursor = Some(Cursor { topic_name: name, partition_index: 0 });
            break;
        }
        let topic = match find(context, &image, TopicRef::named(&name)) {
            Ok(topic) => topic,
            Err(refusal) => {
                response.topics.push(DescribeTopicPartitionsResponseTopic {
                    error_code: errors::code(&refusal),
                    name: Some(name),
                    ..DescribeTopicPartitionsResponseTopic::default()
                });
                continue;
            }
        };
        let mut rest = topic.partitions().skip_while(|(index, _)| index.get() < first);
        let partitions: Vec<_> = rest
            .by_ref()
            .take(remaining)
            .map(|(index, partition)| describe_partition(context, &image, index, partition))
            .collect();
        remaining -= partitions.len();
        response.topics.push(DescribeTopicPartitionsResponseTopic {
            name: Some(name.clone()),
            topic_id: topic.id.to_bytes(),
            is_internal: topic.is_internal,
            partitions,
            topic_authorized_operations: authorized_operations::for_topic(&context.caller, &name),
            ..DescribeTopicPartitionsResponseTopic::default()
        });
        if let Some((index, _)) = rest.next() {
            response.next_cursor = Some(Cursor { topic_name: name, partition_index: index.get() as i32 });
            break;
        }
    }
    response
}

fn describe_partition(
    context: &Context,
    image: &Image,
    index: PartitionIndex,
    partition: &PartitionImage,
) -> DescribeTopicPartitionsResponsePartition {
    let PartitionStatus { error_code, leader_id, leader_epoch, offline } =
        partition_status(context, image, partition);
    DescribeTopicPartitionsResponsePartition {
        error_code,
        partition_index: index.get() as i32,
        leader_id,
        leader_epoch,
        replica_nodes: node_ids(&partition.replicas),
        isr_nodes: node_ids(&partition.isr),
        eligible_leader_replicas: Some(node_ids(&partition.elr)),
        last_known_elr: Some(node_ids(&partition.last_known_elr)),
        offline_replicas: offline,
    }
}
