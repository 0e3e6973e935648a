//! Removes deleted topics for good when their time is over, or a broker needs their disk space.
//!
//! The time is the one that the brokers agree on: this controller's clock may be the wrong one.

use std::collections::BTreeSet;

use vltava_metadata::{Deletion, record};
use vltava_model::{BrokerEpoch, NodeId, TopicId};
use vltava_proto::v1::{ExpireDeletedTopicsRequest, ExpireDeletedTopicsResponse};

use super::{Decision, Refusal, View, offset_after};

/// Removes deleted topics, and gives the current time to deletions that lack a plausible one.
///
/// # Errors
/// STALE_BROKER_EPOCH.
pub fn decide(
    view: &View,
    request: &ExpireDeletedTopicsRequest,
) -> Result<Decision<ExpireDeletedTopicsResponse>, Refusal> {
    view.check_epoch(NodeId::new(request.broker_id), BrokerEpoch::new(request.broker_epoch))?;
    let to_free: BTreeSet<_> =
        request.topics_to_free.iter().filter_map(|id| TopicId::from_slice(id)).collect();
    let retention_ms = view.cluster_config().deleted_topic_retention_ms;
    let mut records = Vec::new();
    let mut response = ExpireDeletedTopicsResponse::default();
    for (topic, deletion) in view.image.deleted_topics() {
        if deletion.time_left_ms(retention_ms, request.time_ms) == 0 {
            records.push(record::topic_removed(topic.id));
            response.expired.push(topic.name.to_string());
        } else if to_free.contains(&topic.id) {
            records.push(record::topic_removed(topic.id));
            response.freed.push(topic.name.to_string());
        } else if request.time_ms.is_some_and(|now_ms| deletion.needs_time(now_ms)) {
            let deletion = Deletion { time_ms: request.time_ms, ..deletion.clone() };
            records.push(record::topic_state(topic.id, &topic.name, Some(&deletion), &topic.former_names));
        }
    }
    response.metadata_offset = offset_after(view, records.len()).get();
    Ok(Decision { records, response })
}
