//! Deletes a topic and creates its new copy in one entry.
//!
//! If the name were free in between, a client that still uses this cluster would create a writable topic under it, and a
//! crash would lose the settings that the copy inherits.

use vltava_metadata::Mirror;
use vltava_proto::v1::metadata_record::Record;
use vltava_proto::v1::{CreatedTopic, DeleteTopicsRequest, TopicReplacement};

use super::{invalid, new_topics};
use crate::decide::{Decision, Refusal, View, delete_topics};

pub(super) fn decide(
    view: &View,
    mirror: &Mirror,
    request: &TopicReplacement,
) -> Result<Decision<Vec<CreatedTopic>>, Refusal> {
    let copy = request.copy.as_ref().ok_or_else(|| invalid("the replacement has no topic"))?;
    let create = |view: &View| new_topics::create(view, mirror, std::slice::from_ref(copy));
    let existing = copy.topic.as_ref().and_then(|topic| view.image.topic_named(&topic.name));
    // A retry finds the copy, and any other topic of that name is refused.
    let Some(old) = existing.filter(|topic| request.topic_id == topic.id.to_bytes()[..]) else {
        return Ok(create(view));
    };
    let deletion = DeleteTopicsRequest { time_ms: request.time_ms, ..DeleteTopicsRequest::default() };
    let mut trial = Vec::new();
    delete_topics::delete(view, &deletion, &[old], &mut trial);
    let image = view.image.replayed(view.image.offset(), &trial).map_err(invalid)?;
    let Decision { mut records, response } = create(&View { image: &image, ..*view });
    // The new partitions come first, because they can fill several entries.
    let Some(at) = records.iter().position(|it| matches!(it.record, Some(Record::Topic(_)))) else {
        return Ok(Decision::unchanged(response));
    };
    let new_topic = records.split_off(at);
    delete_topics::delete(view, &deletion, &[old], &mut records);
    records.extend(new_topic);
    Ok(Decision { records, response })
}
