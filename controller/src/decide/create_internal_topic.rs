//! Creates an internal topic, such as `__consumer_offsets`, when the first broker asks for it, on the brokers
//! registered by then. When more join, brokers ask again, and it gets more replicas.
//!
//! The schema registry's topic is created in the same way, but is an ordinary topic, so that mirrors copy it.

use vltava_metadata::TopicImage;
use vltava_model::{BrokerEpoch, ErrorCode, NodeId, schema_registry, topic_name};
use vltava_proto::v1::{CreateInternalTopicRequest, CreateInternalTopicResponse, MetadataRecord, NewTopic};

use super::create_topics::placement;
use super::grow_replicas::add_replicas;
use super::topic_rules::TopicRules;
use super::{Decision, Refusal, View, create_topics};

/// Creates the topic, or adds missing replicas: brokers ask without checking first.
///
/// # Errors
/// STALE_BROKER_EPOCH;  TOPIC_ALREADY_EXISTS
/// where a client made a topic of that name under an earlier release; INVALID_REQUEST for another name; as
/// for other topics from the placement.
pub fn decide(
    view: &View,
    request: &CreateInternalTopicRequest,
) -> Result<Decision<CreateInternalTopicResponse>, Refusal> {
    view.check_epoch(NodeId::new(request.broker_id), BrokerEpoch::new(request.broker_epoch))?;
    let name = &request.name;
    if !topic_name::RESERVED.contains(&name.as_str()) && name != schema_registry::TOPIC {
        let what = format!("{name} is not the name of an internal topic");
        return Err(Refusal::new(ErrorCode::InvalidRequest, what));
    }
    let records = match view.image.topic_named(name) {
        Some(topic) if topic.is_internal || view.image.schema_registry_owner(topic).is_some() => {
            add_missing_replicas(view, topic, request.replication_factor)
        }
        Some(_) => {
            let what = format!(
                "a client made topic {name} before the cluster needed it for itself: copy what you need of it, then run `vltava \
                 topics delete {name}`"
            );
            return Err(Refusal::new(ErrorCode::TopicAlreadyExists, what));
        }
        None => {
            let uncordoned = view.image.brokers().filter(|broker| !view.image.is_cordoned(broker.node_id));
            let brokers = u32::try_from(uncordoned.count()).unwrap_or(u32::MAX);
            // No user could correct a refusal here, so the topic gets a replica for each required rack.
            let replicas = request.replication_factor.max(TopicRules::of_new(view, &[]).min_insync_racks);
            create_topics::internal(
                view,
                &NewTopic {
                    name: name.clone(),
                    partition_count: request.partition_count.max(1),
                    replication_factor: replicas.clamp(1, brokers.max(1)),
                    configs: request.configs.clone(),
                    assignments: Vec::new(),
                },
            )?
        }
    };
    let mut decision = Decision { records, response: CreateInternalTopicResponse::default() };
    decision.response.metadata_offset = decision.offset_after(view).get();
    Ok(decision)
}

fn add_missing_replicas(view: &View, topic: &TopicImage, wanted: u32) -> Vec<MetadataRecord> {
    if !view.image.lacks_replicas(topic, wanted) {
        return Vec::new();
    }
    let indexes = topic.partitions().map(|(index, _)| index);
    add_replicas(view, &mut placement(view, &mut view.random()), topic, indexes, wanted)
}
