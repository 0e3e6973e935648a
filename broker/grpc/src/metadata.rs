//! Metadata and WatchMetadata: brokers, topics and leaders as this broker knows them.

use std::sync::Arc;

use tokio::sync::mpsc;
use tonic::Status;
use vltava_broker_core::channel::GRPC;
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise, may};
use vltava_broker_core::state::BrokerState;
use vltava_metadata::{BrokerImage, Image, PartitionImage, TopicImage};
use vltava_model::{ErrorCode, MetadataOffset, NodeId, PartitionIndex, Refusal};
use vltava_proto::status;
use vltava_proto::v1::{
    BrokerMetadata, Endpoint, MetadataRequest, MetadataResponse, PartitionMetadata, TopicMetadata,
};

use super::login;

/// Responses that may wait for a watcher; further changes are merged into the next one.
const WATCH_QUEUE: usize = 1;

/// Responds from the published image. Without a controller session it names no controller, by which clients
/// can tell that a list of all topics or brokers may be stale. Fails if there is no metadata yet, or a topic
/// is missing from an image that is not current.
pub fn build_response(
    state: &BrokerState,
    caller: &Caller,
    request: &MetadataRequest,
) -> Result<MetadataResponse, Refusal> {
    // The list of brokers stays available: it tells a client whom else to ask.
    if !request.brokers_only && state.admission.is_isolated() {
        state.admit_client()?;
    }
    let image = state.image();
    let names = if request.brokers_only { &[][..] } else { &request.topics[..] };
    if image.offset() == MetadataOffset::ZERO || lacks_topic(&image, caller, names) {
        state.check_current(&image)?;
    }
    let topics = if request.brokers_only {
        Vec::new()
    } else if request.topics.is_empty() {
        visible_topics(&image, caller).map(|topic| topic_metadata(state, topic)).collect()
    } else {
        request.topics.iter().map(|name| named_topic_metadata(state, &image, caller, name)).collect()
    };
    Ok(MetadataResponse {
        cluster_id: state.cluster_id().to_wire(),
        controller_id: state.controller.node().map(NodeId::get),
        brokers: brokers(state, &image, caller),
        topics,
        metadata_offset: image.offset().get(),
        stale_ms: state.controller.lost_for().map(|lost| u64::try_from(lost.as_millis()).unwrap_or(u64::MAX)),
    })
}

/// All registered brokers, with the addresses for the caller's listener.
pub fn brokers(state: &BrokerState, image: &Image, caller: &Caller) -> Vec<BrokerMetadata> {
    let is_client_listener = state.options.client_grpc_listeners.iter().any(|it| **it == *caller.listener);
    let listener: &str = if is_client_listener { &caller.listener } else { GRPC };
    image
        .brokers()
        .map(|broker| BrokerMetadata {
            node_id: broker.node_id.get(),
            endpoints: endpoints(broker, listener),
            rack: broker.rack.clone(),
            state: broker.state.to_proto().into(),
            broker_epoch: broker.broker_epoch.get(),
            is_cordoned: image.is_cordoned(broker.node_id),
            is_drained: image.broker_config(broker.node_id).is_drained,
        })
        .collect()
}

/// Clients of all releases connect to the endpoint named `GRPC`, so that one gets the address of `listener`. It is
/// left out for a broker that lacks the listener.
fn endpoints(broker: &BrokerImage, listener: &str) -> Vec<Endpoint> {
    let endpoints = broker.endpoints.iter().filter_map(|endpoint| {
        let source = if endpoint.listener == GRPC { broker.endpoint(listener)? } else { endpoint };
        Some(Endpoint {
            listener: endpoint.listener.clone(),
            host: source.host.clone(),
            port: source.port.into(),
        })
    });
    endpoints.collect()
}

/// All topics that the caller may describe.
pub fn visible_topics<'a>(image: &'a Image, caller: &'a Caller) -> impl Iterator<Item = &'a Arc<TopicImage>> {
    image.topics().filter(|topic| may(caller, Operation::Describe, &Resource::Topic(&topic.name)))
}

/// Whether the image lacks one of the named topics that the caller may describe.
pub fn lacks_topic(image: &Image, caller: &Caller, names: &[String]) -> bool {
    let may_describe = |name: &str| may(caller, Operation::Describe, &Resource::Topic(name));
    names.iter().any(|name| image.topic_named(name).is_none() && may_describe(name))
}

/// Finds a topic that the caller may describe.
pub fn find_topic<'a>(image: &'a Image, caller: &Caller, name: &str) -> Result<&'a Arc<TopicImage>, Refusal> {
    authorise(caller, Operation::Describe, &Resource::Topic(name))?;
    let unknown = || Refusal::new(ErrorCode::UnknownTopicOrPartition, format!("no topic is named '{name}'"));
    image.topic_named(name).ok_or_else(unknown)
}

fn named_topic_metadata(state: &BrokerState, image: &Image, caller: &Caller, name: &str) -> TopicMetadata {
    match find_topic(image, caller, name) {
        Ok(topic) => topic_metadata(state, topic),
        Err(refusal) => {
            TopicMetadata { name: name.to_owned(), error: Some(refusal.into()), ..TopicMetadata::default() }
        }
    }
}

fn topic_metadata(state: &BrokerState, topic: &TopicImage) -> TopicMetadata {
    let max_bytes = state.topic_config(topic.id).max_message_bytes.min(state.options.max_batch_bytes as u64);
    TopicMetadata {
        name: topic.name.to_string(),
        topic_id: topic.id.to_wire(),
        partitions: topic
            .partitions()
            .map(|(index, partition)| partition_metadata(index, partition))
            .collect(),
        error: None,
        internal: topic.is_internal,
        max_message_bytes: Some(max_bytes),
    }
}

pub fn partition_metadata(index: PartitionIndex, partition: &PartitionImage) -> PartitionMetadata {
    PartitionMetadata {
        partition: index.get(),
        leader: partition.leader.map(NodeId::get),
        leader_epoch: partition.leader_epoch.get(),
        replicas: node_ids(&partition.replicas),
        isr: node_ids(&partition.isr),
        elr: node_ids(&partition.elr),
    }
}

fn node_ids(nodes: &[NodeId]) -> Vec<u32> {
    nodes.iter().map(|node| node.get()).collect()
}

/// Responds at once, and again whenever the response differs from the last one sent.
pub fn watch(
    state: Arc<BrokerState>,
    caller: Caller,
    request: MetadataRequest,
) -> mpsc::Receiver<Result<MetadataResponse, Status>> {
    let (out, responses) = mpsc::channel(WATCH_QUEUE);
    tokio::spawn(async move {
        let mut published = state.metadata_published();
        let mut last: Option<MetadataResponse> = None;
        loop {
            published.borrow_and_update();
            match build_response(&state, &caller, &request) {
                Ok(response) if last.as_ref().is_none_or(|last| differs(last, &response)) => {
                    last = Some(response.clone());
                    if out.send(Ok(response)).await.is_err() {
                        return;
                    }
                }
                Ok(_) => {}
                Err(refusal) if last.is_none() => {
                    // The client may have disconnected.
                    let _ = out.send(Err(status::from_refusal(refusal))).await;
                    return;
                }
                // A topic is missing while this broker catches up: the client is notified afterwards.
                Err(_) => {}
            }
            tokio::select! {
                changed = published.changed() => if changed.is_err() { return },
                () = out.closed() => return,
                status = login::end(&caller) => {
                    let _ = out.send(Err(status)).await;
                    return;
                }
            }
        }
    });
    responses
}

fn differs(last: &MetadataResponse, now: &MetadataResponse) -> bool {
    last.brokers != now.brokers || last.topics != now.topics || last.controller_id != now.controller_id
}
