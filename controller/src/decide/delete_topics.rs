//! Deletes topics with their records and configs.
//!
//! A topic that is kept loses only its name. All rules for leaders and in-sync replicas go on applying to its
//! partitions, so there is nothing to decide about them when it is restored.

use std::collections::BTreeSet;

use vltava_metadata::{ConfigTarget, Deletion, TopicImage, record};
use vltava_model::{ErrorCode, TopicId};
use vltava_proto::v1::{DeleteTopicsRequest, DeleteTopicsResponse, MetadataRecord, TopicResult};

use super::mirror_rules::MirrorExclusions;
use super::{Decision, Refusal, View, offset_after, reassign_partitions};

/// The most partitions that deleted topics may have together: each costs the brokers what a live one does.
pub const KEPT_PARTITIONS_MAX: usize = 10_000;

fn check_deletable<'a>(view: &View, topic: &'a TopicImage) -> Result<&'a TopicImage, Refusal> {
    if topic.is_internal {
        return Err(Refusal::internal_topic(&topic.name));
    }
    let config = view.image.topic_config(topic, None, &|name| view.settings.in_file(name));
    let unreadable = |error| {
        let what = format!("cannot read the deletion protection of topic {}: {error}", topic.name);
        Refusal::new(ErrorCode::InvalidConfig, what)
    };
    if config.map_err(unreadable)?.is_delete_protected {
        let what = format!(
            "topic {name} is protected against deletion: to delete it anyway, first run `vltava configs \
             alter --topic {name} --delete-config delete.protection`",
            name = topic.name
        );
        return Err(Refusal::new(ErrorCode::PolicyViolation, what));
    }
    Ok(topic)
}

fn find_by_name<'a>(view: &View<'a>, name: &str) -> Result<&'a TopicImage, Refusal> {
    let missing = || {
        let mut refusal = Refusal::unknown_topic(name);
        if view.image.last_deleted(name).is_some() {
            refusal.message +=
                &format!(". It is deleted already: `vltava topics purge {name}` frees its disk space");
        }
        refusal
    };
    check_deletable(view, view.image.topic_named(name).ok_or_else(missing)?)
}

/// The topic's name, empty if it does not exist, and its id.
fn find_by_id<'a>(view: &View<'a>, id: &[u8]) -> (String, Result<&'a TopicImage, Refusal>) {
    let Some(id) = TopicId::from_slice(id) else {
        return (String::new(), Err(Refusal::new(ErrorCode::InvalidRequest, "a topic id must be 16 bytes")));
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

/// Deletes topics by name or id; each succeeds or fails by itself, unless deletion is disabled.
pub fn decide(view: &View, request: &DeleteTopicsRequest) -> Result<Decision<DeleteTopicsResponse>, Refusal> {
    if !view.settings.can_delete_topics {
        return Err(Refusal::deletion_disabled());
    }
    let mut taken = BTreeSet::new();
    let mut exclusions = MirrorExclusions::default();
    let by_name = request.names.iter().map(|name| (name.clone(), find_by_name(view, name)));
    let by_id = request.topic_ids.iter().map(|id| find_by_id(view, id));
    let found: Vec<_> = (by_name.chain(by_id))
        .map(|(name, found)| {
            let twice = || Refusal::new(ErrorCode::InvalidRequest, format!("topic {name} is named twice"));
            let found = found.and_then(|topic| if taken.insert(topic.id) { Ok(topic) } else { Err(twice()) });
            (name, found.and_then(|topic| exclusions.add(view, topic).map(|()| topic)))
        })
        .collect();
    let deleted: Vec<_> = found.iter().filter_map(|(_, found)| found.as_ref().ok().copied()).collect();
    let mut records = exclusions.into_records(view);
    let kept = delete(view, request, &deleted, &mut records);
    let retention_ms = view.cluster_config().deleted_topic_retention_ms;
    let mut topics = Vec::with_capacity(found.len());
    for (name, found) in found {
        let mut result = TopicResult { name, ..TopicResult::default() };
        match found {
            Ok(topic) => result.restorable_ms = kept.contains(&topic.id).then_some(retention_ms),
            Err(refusal) => result.error = Some(refusal.into()),
        }
        topics.push(result);
    }
    let metadata_offset = offset_after(view, records.len()).get();
    Ok(Decision { records, response: DeleteTopicsResponse { topics, metadata_offset } })
}

/// Appends the deletions to the decision's records, and returns the topics that can be undeleted.
pub(super) fn delete(
    view: &View,
    request: &DeleteTopicsRequest,
    topics: &[&TopicImage],
    records: &mut Vec<MetadataRecord>,
) -> BTreeSet<TopicId> {
    let retention_ms = view.cluster_config().deleted_topic_retention_ms;
    let may_keep = retention_ms > 0 && !request.purge;
    let mut kept = topics.to_vec();
    // One that exceeds the limit by itself would only displace all others.
    kept.retain(|topic| may_keep && topic.partition_count() as usize <= KEPT_PARTITIONS_MAX);
    records.extend(make_room(view, &mut kept));
    let kept: BTreeSet<TopicId> = kept.iter().map(|topic| topic.id).collect();
    for topic in topics {
        if kept.contains(&topic.id) {
            keep(view, request, topic, records);
        } else {
            records.push(record::topic_removed(topic.id));
        }
    }
    kept
}

/// Enforces [`KEPT_PARTITIONS_MAX`]: returns the records that remove the oldest deleted topics. If that is
/// not enough, the first ones of `new` are not kept either.
fn make_room(view: &View, new: &mut Vec<&TopicImage>) -> Vec<MetadataRecord> {
    let added: usize = new.iter().map(|topic| topic.partition_count() as usize).sum();
    let mut excess = (view.image.deleted_partition_count() + added).saturating_sub(KEPT_PARTITIONS_MAX);
    if excess == 0 {
        return Vec::new();
    }
    let mut has_to_go = |topic: &TopicImage| {
        let is_in_excess = excess > 0;
        excess = excess.saturating_sub(topic.partition_count() as usize);
        is_in_excess
    };
    let old = view.image.deleted_topics_oldest_first().into_iter().take_while(|(topic, _)| has_to_go(topic));
    let records = old.map(|(topic, _)| record::topic_removed(topic.id)).collect();
    new.retain(|topic| !has_to_go(topic));
    records
}

fn keep(view: &View, request: &DeleteTopicsRequest, topic: &TopicImage, records: &mut Vec<MetadataRecord>) {
    // Nobody could see, throttle or cancel these copies any more.
    records.extend(reassign_partitions::cancel_all(view, topic));
    let target = ConfigTarget::Topic(topic.name.clone());
    let deletion = Deletion {
        offset: offset_after(view, records.len()),
        time_ms: request.time_ms,
        is_by_hand: request.by_hand,
        configs: view.image.configs().of(&target).map(|(name, value)| (name.into(), value.into())).collect(),
    };
    records.push(record::topic_state(topic.id, &topic.name, Some(&deletion), &topic.former_names));
}
