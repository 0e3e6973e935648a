//! Creates a mirror's topics, each with its configs and its state in one entry, and adds partitions to them.

use std::collections::BTreeSet;

use vltava_metadata::{Mirror, MirroredTopic, TopicImage, record};
use vltava_model::{ErrorCode, LeaderEpoch, MirrorState, TopicId};
use vltava_proto::v1::{
    self, CreatePartitionsRequest, CreatedTopic, MirroredTopicRecord, NewMirroredTopic, NewTopic,
};

use super::{FORMER_IDS_MAX, forbidden, invalid};
use crate::decide::create_topics::{TopicCreation, TopicCreator, check_not_reserved};
use crate::decide::mirror_rules::next_version;
use crate::decide::{Decision, Refusal, View, create_partitions};

pub(super) fn create(
    view: &View,
    mirror: &Mirror,
    requests: &[NewMirroredTopic],
) -> Decision<Vec<CreatedTopic>> {
    let topics: Vec<_> = requests.iter().map(|request| request.topic.clone().unwrap_or_default()).collect();
    let mut creator = TopicCreator::for_mirror(view, &topics);
    let mut names = BTreeSet::new();
    let mut decision = Decision::unchanged(Vec::new());
    for (request, topic) in requests.iter().zip(&topics) {
        let result = match view.image.topic_named(&topic.name) {
            _ if !names.insert(&topic.name) => Err(invalid(format!("topic {} is named twice", topic.name))),
            Some(existing) => check_same_topic(view, mirror, existing, request)
                .and_then(|()| grow(view, &mut creator, existing, topic)),
            None => create_one(view, mirror, &mut creator, request, topic),
        };
        match result {
            Ok(creation) => {
                decision.records.extend(creation.records);
                decision.response.push(creation.response);
            }
            Err(refusal) => decision.response.push(CreatedTopic {
                name: topic.name.clone(),
                error: Some(refusal.into()),
                ..CreatedTopic::default()
            }),
        }
    }
    decision
}

fn create_one(
    view: &View,
    mirror: &Mirror,
    creator: &mut TopicCreator,
    request: &NewMirroredTopic,
    topic: &NewTopic,
) -> Result<TopicCreation, Refusal> {
    let name = &topic.name;
    check_not_reserved(name)?;
    if mirror.deleted_topics.contains(name) {
        return Err(forbidden(format!(
            "topic {name} was deleted here, so mirror {} excludes it",
            mirror.name
        )));
    }
    let mut creation = creator.create(topic, None, false)?;
    let state = if mirror.is_paused { v1::MirrorState::Paused } else { v1::MirrorState::Following };
    let mirrored = MirroredTopic::from_record(&MirroredTopicRecord {
        topic_id: creation.response.topic_id.clone(),
        mirror: mirror.name.to_string(),
        state: state.into(),
        source_topic_id: request.source_topic_id.clone(),
        former_topic_ids: request.former_topic_ids.iter().take(FORMER_IDS_MAX).cloned().collect(),
        version: next_version(view),
        created_ms: view.wall_ms,
        ..MirroredTopicRecord::default()
    });
    creation.records.push(record::mirrored_topic(&mirrored.map_err(invalid)?));
    Ok(creation)
}

/// An existing topic is never adopted.
fn check_same_topic(
    view: &View,
    mirror: &Mirror,
    existing: &TopicImage,
    request: &NewMirroredTopic,
) -> Result<(), Refusal> {
    let is_same = view.image.mirrors().topic(existing.id).is_some_and(|mirrored| {
        mirrored.belongs_to(&mirror.name)
            && mirrored.state != MirrorState::Promoted
            && mirrored
                .source_topic_id
                .is_none_or(|id| Some(id) == TopicId::from_slice(&request.source_topic_id))
    });
    if is_same {
        return Ok(());
    }
    let what = format!(
        "topic {} exists here and does not follow the source's topic: delete it, or exclude it from mirror {}",
        existing.name, mirror.name
    );
    Err(Refusal::new(ErrorCode::TopicAlreadyExists, what))
}

fn grow(
    view: &View,
    creator: &mut TopicCreator,
    existing: &TopicImage,
    topic: &NewTopic,
) -> Result<TopicCreation, Refusal> {
    let mut response =
        creator.created_before(topic, existing.id).ok_or_else(|| Refusal::unknown_topic(&topic.name))?;
    let added = topic.partition_count.saturating_sub(existing.partition_count());
    if added == 0 {
        return Ok(TopicCreation { records: Vec::new(), response });
    }
    creator.reserve_partitions(added as usize)?;
    response.partition_count = topic.partition_count;
    let request = CreatePartitionsRequest {
        topic: topic.name.clone(),
        total_count: topic.partition_count,
        ..CreatePartitionsRequest::default()
    };
    Ok(TopicCreation {
        records: create_partitions::add(view, &request, LeaderEpoch::ZERO)?.records,
        response,
    })
}
