//! Removes deleted topics for good, on request.

use vltava_metadata::record;
use vltava_proto::v1::{PurgeTopicRequest, PurgeTopicResponse};

use super::undelete_topic::find;
use super::{Decision, Refusal, View, offset_after};

/// Removes the deleted topics of a name, or one of them.
///
/// # Errors
/// UNKNOWN_TOPIC_OR_PARTITION when no such topic is kept.
pub fn decide(view: &View, request: &PurgeTopicRequest) -> Result<Decision<PurgeTopicResponse>, Refusal> {
    let found = find(view, &request.name, &request.topic_id)?;
    let records: Vec<_> = found.iter().map(|(topic, _)| record::topic_removed(topic.id)).collect();
    let topic_ids = found.iter().map(|(topic, _)| topic.id.to_wire()).collect();
    let metadata_offset = offset_after(view, records.len()).get();
    Ok(Decision { records, response: PurgeTopicResponse { topic_ids, metadata_offset } })
}
