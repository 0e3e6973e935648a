//! Deletes topics with their records and configs.

use std::collections::BTreeSet;

use vltava_metadata::{TopicImage, record};
use vltava_model::{ErrorCode, TopicId};
use vltava_proto::v1::{DeleteTopicsRequest, DeleteTopicsResponse, TopicResult};

use super::{Decision, Refusal, View};

fn check_deletable(view: &View, topic: &TopicImage) -> Result<TopicId, Refusal> {
    if topic.is_internal {
        return Err(Refusal::internal_topic(&topic.name));
    }
    let config = view.image.topic_config(&topic.name, None, &|name| view.settings.in_file(name));
    let unreadable = |error| {
        let what =
            format!("whether topic {} is protected against deletion can't be read: {error}", topic.name);
        Refusal::new(ErrorCode::InvalidConfig, what)
    };
    if config.map_err(unreadable)?.is_delete_protected {
        let what = format!(
            "topic {name} is protected against deletion: to delete it all the same, first run `vltava configs alter --topic {name} \
             --delete-config delete.protection`",
            name = topic.name
        );
        return Err(Refusal::new(ErrorCode::PolicyViolation, what));
    }
    Ok(topic.id)
}

fn find_by_name(view: &View, name: &str) -> Result<TopicId, Refusal> {
    check_deletable(view, view.image.topic_named(name).ok_or_else(|| Refusal::unknown_topic(name))?)
}

/// The topic's name, empty if it does not exist, and its id.
fn find_by_id(view: &View, id: &[u8]) -> (String, Result<TopicId, Refusal>) {
    let Some(id) = TopicId::from_slice(id) else {
        return (String::new(), Err(Refusal::new(ErrorCode::InvalidRequest, "a topic id has 16 bytes")));
    };
    match view.image.topic(id) {
        Some(topic) => (topic.name.to_string(), check_deletable(view, topic)),
        None => {
            let missing = Refusal::new(
                ErrorCode::UnknownTopicId,
                format!("This server does not host this topic ID: no topic has id {id}"),
            );
            (String::new(), Err(missing))
        }
    }
}

/// Deletes topics by name or id; each succeeds or fails by itself, and the request as a whole never fails.
pub fn decide(view: &View, request: &DeleteTopicsRequest) -> Result<Decision<DeleteTopicsResponse>, Refusal> {
    let mut taken = BTreeSet::new();
    let mut records = Vec::new();
    let mut topics = Vec::with_capacity(request.names.len() + request.topic_ids.len());
    let by_name = request.names.iter().map(|name| (name.clone(), find_by_name(view, name)));
    let by_id = request.topic_ids.iter().map(|id| find_by_id(view, id));
    for (name, found) in by_name.chain(by_id) {
        let taken = found.and_then(|id| {
            let twice = || Refusal::new(ErrorCode::InvalidRequest, format!("topic {name} is named twice"));
            if taken.insert(id) { Ok(id) } else { Err(twice()) }
        });
        let error = taken.map(|id| records.push(record::topic_removed(id))).err();
        topics.push(TopicResult { name, error: error.map(Into::into) });
    }
    let mut decision = Decision { records, response: DeleteTopicsResponse { topics, metadata_offset: 0 } };
    decision.response.metadata_offset = decision.offset_after(view).get();
    Ok(decision)
}
