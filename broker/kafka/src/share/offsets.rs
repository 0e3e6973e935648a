//! DescribeShareGroupOffsets, AlterShareGroupOffsets and DeleteShareGroupOffsets. A share group's offset of a
//! partition is that of its first record that is not finished.

use std::collections::{BTreeMap, BTreeSet};

use vltava_broker_core::requests::backlog::{self, Query};
use vltava_broker_core::requests::{Operation, Resource, TopicRef, authorise, may, target};
use vltava_broker_groups::groups::{offset_changes, requests as groups};
use vltava_coordinator::{GroupId, OffsetKey, Position};
use vltava_kafka::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequest;
use vltava_kafka::messages::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponse, AlterShareGroupOffsetsResponsePartition as AlteredPartition,
    AlterShareGroupOffsetsResponseTopic as AlteredTopic,
};
use vltava_kafka::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequest;
use vltava_kafka::messages::delete_share_group_offsets_response::{
    DeleteShareGroupOffsetsResponse, DeleteShareGroupOffsetsResponseTopic as DeletedTopic,
};
use vltava_kafka::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup as RequestedGroup,
};
use vltava_kafka::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponse, DescribeShareGroupOffsetsResponseGroup as DescribedGroup,
    DescribeShareGroupOffsetsResponsePartition as DescribedPartition,
    DescribeShareGroupOffsetsResponseTopic as DescribedTopic,
};
use vltava_model::{ErrorCode, Offset, Refusal, TopicId, TopicPartition};

use super::invalid;
use crate::context::Context;
use crate::{errors, fields};

/// For an offset, an epoch or a lag that is not known.
const UNKNOWN: i64 = -1;

pub async fn describe(
    context: &Context,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let mut groups = Vec::with_capacity(request.groups.len());
    for requested in request.groups {
        let group_id = requested.group_id.clone();
        let topics = describe_group(context, requested).await;
        let (error_code, error_message) = errors::code_and_message(&topics);
        groups.push(DescribedGroup {
            group_id,
            topics: topics.unwrap_or_default(),
            error_code,
            error_message,
        });
    }
    DescribeShareGroupOffsetsResponse { groups, ..DescribeShareGroupOffsetsResponse::default() }
}

async fn describe_group(
    context: &Context,
    requested: RequestedGroup,
) -> Result<Vec<DescribedTopic>, Refusal> {
    let (state, caller) = (&context.state, &context.caller);
    state.require_metadata()?;
    let group = GroupId::from(requested.group_id);
    let id = group.clone();
    let positions = groups::ask(context.groups(), caller, Operation::Describe, &group, move |turn| {
        let is_share_group = turn.groups.is_share_group(&id);
        turn.groups.positions(&id).filter(|_| is_share_group).collect::<BTreeMap<OffsetKey, Position>>()
    });
    let mut positions = positions.await?;
    positions.retain(|key, _| may(caller, Operation::Describe, &Resource::Topic(&key.topic)));
    let mut wanted: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    match requested.topics {
        Some(topics) => {
            topics.into_iter().for_each(|it| wanted.entry(it.topic_name).or_default().extend(it.partitions))
        }
        None => positions
            .keys()
            .for_each(|it| wanted.entry(it.topic.to_string()).or_default().push(it.partition.get() as i32)),
    }
    let query = |(key, position): (&OffsetKey, &Position)| {
        let partition = TopicPartition::new(position.committed.topic_id.unwrap_or_default(), key.partition);
        Query { partition, from: Some(position.committed.offset), client_id: None }
    };
    let backlogs = backlog::measure(state, &positions.iter().map(query).collect::<Vec<_>>()).await;
    let known: BTreeMap<_, _> =
        positions.into_iter().zip(backlogs).map(|((key, at), backlog)| (key, (at, backlog))).collect();
    let image = state.image();
    let topic = |(topic_name, indexes): (String, Vec<i32>)| {
        let allowed = authorise(caller, Operation::Describe, &Resource::Topic(&topic_name));
        let (error_code, error_message) = errors::code_and_message(&allowed);
        let partition = |partition_index| {
            let key = fields::partition(partition_index)
                .map(|partition| OffsetKey { topic: (*topic_name).into(), partition });
            let found = key.ok().and_then(|key| known.get(&key));
            let lag = found.and_then(|(at, backlog)| {
                Some(backlog.as_ref()?.unfinished(at.committed.offset, at.finished))
            });
            DescribedPartition {
                partition_index,
                start_offset: found.map_or(UNKNOWN, |(at, _)| fields::offset(at.committed.offset)),
                leader_epoch: found
                    .and_then(|(at, _)| at.committed.leader_epoch)
                    .map_or(UNKNOWN as i32, |it| it.get() as i32),
                lag: lag.and_then(|lag| i64::try_from(lag).ok()).unwrap_or(UNKNOWN),
                error_code,
                error_message: error_message.clone(),
            }
        };
        let partitions = indexes.into_iter().map(partition).collect();
        let topic = image.topic_named(&topic_name).filter(|_| allowed.is_ok());
        DescribedTopic {
            topic_id: topic.map(|topic| topic.id.to_bytes()).unwrap_or_default(),
            topic_name,
            partitions,
        }
    };
    Ok(wanted.into_iter().map(topic).collect())
}

/// Has a group without members begin anew in partitions. Creates the group if it does not exist.
pub async fn alter(
    context: &Context,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let altered = alter_group(context, request).await;
    let (error_code, error_message) = errors::code_and_message(&altered);
    let responses = altered.unwrap_or_default();
    AlterShareGroupOffsetsResponse { error_code, error_message, responses, ..Default::default() }
}

async fn alter_group(
    context: &Context,
    request: AlterShareGroupOffsetsRequest,
) -> Result<Vec<AlteredTopic>, Refusal> {
    let (state, caller) = (&context.state, &context.caller);
    state.require_metadata()?;
    let image = state.image();
    let (mut responses, mut offsets, mut names) = (Vec::new(), Vec::new(), Vec::new());
    for requested in request.topics {
        let topic =
            target::topic(state, &image, caller, Operation::Read, TopicRef::named(&requested.topic_name));
        let mut partitions = Vec::with_capacity(requested.partitions.len());
        for new in requested.partitions {
            let checked = topic.clone().and_then(|topic| {
                let index = fields::partition(new.partition_index)?;
                topic.partition(index).ok_or_else(|| {
                    let message = format!("topic '{}' has no partition {index}", topic.name);
                    Refusal::new(ErrorCode::UnknownTopicOrPartition, message)
                })?;
                let offset = Offset::from_wire(new.start_offset)
                    .ok_or_else(|| invalid("an offset must not be negative"))?;
                offsets.push((topic.topic_partition(index), offset));
                names.push(format!("{}-{index}", topic.name));
                Ok(())
            });
            let (error_code, error_message) = errors::code_and_message(&checked);
            partitions.push(AlteredPartition {
                partition_index: new.partition_index,
                error_code,
                error_message,
            });
        }
        let topic_id = topic.map(|topic| topic.id.to_bytes()).unwrap_or_default();
        responses.push(AlteredTopic { topic_name: requested.topic_name, topic_id, partitions });
    }
    let group = GroupId::from(request.group_id);
    let id = group.clone();
    let changes = groups::ask(context.groups(), caller, Operation::Read, &group, move |turn| {
        let change = |((partition, offset), name): (&(TopicPartition, Offset), String)| {
            let before =
                turn.groups.share_progress(&id, *partition).map(|before| before.records.start().get());
            offset_changes::describe_change(&name, before, Some(offset.get()))
        };
        let changes: Vec<String> = offsets.iter().zip(names).map(change).collect();
        if !offsets.is_empty() {
            turn.groups.reset_share_offsets(&mut turn.context, &id, &offsets, turn.output)?;
        }
        Ok::<_, Refusal>(changes)
    });
    offset_changes::log(caller, "alter_share_group_offsets", &group, &changes.await??);
    Ok(responses)
}

/// Has a group without members forget topics.
pub async fn delete(
    context: &Context,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    let deleted = delete_topics(context, request).await;
    let (error_code, error_message) = errors::code_and_message(&deleted);
    let responses = deleted.unwrap_or_default();
    DeleteShareGroupOffsetsResponse { error_code, error_message, responses, ..Default::default() }
}

async fn delete_topics(
    context: &Context,
    request: DeleteShareGroupOffsetsRequest,
) -> Result<Vec<DeletedTopic>, Refusal> {
    let (state, caller) = (&context.state, &context.caller);
    state.require_metadata()?;
    let image = state.image();
    let find = |name: &str| {
        target::topic(state, &image, caller, Operation::Read, TopicRef::named(name)).map(|it| it.id)
    };
    let topics: Vec<_> = request.topics.into_iter().map(|it| (find(&it.topic_name), it.topic_name)).collect();
    let ids: BTreeSet<_> = topics.iter().filter_map(|(id, _)| id.clone().ok()).collect();
    let group = GroupId::from(request.group_id);
    let id = group.clone();
    let deleted = groups::ask(context.groups(), caller, Operation::Delete, &group, move |turn| {
        if !turn.groups.is_share_group(&id) {
            return Err(Refusal::new(ErrorCode::GroupIdNotFound, format!("there is no share group '{id}'")));
        }
        let is_named =
            |(_, at): &(OffsetKey, Position)| at.committed.topic_id.is_some_and(|topic| ids.contains(&topic));
        let keys: Vec<OffsetKey> = turn.groups.positions(&id).filter(is_named).map(|(key, _)| key).collect();
        match turn.groups.delete_offsets(&id, keys.clone(), turn.output) {
            Ok(_) => Ok(keys.into_iter().map(|key| key.topic).collect::<BTreeSet<_>>()),
            Err(code) => Err(Refusal::new(code, format!("share group '{id}' has members: stop them first"))),
        }
    });
    let deleted = deleted.await??;
    let changes: Vec<_> = deleted.iter().map(|topic| format!("offsets of {topic} deleted")).collect();
    offset_changes::log(caller, "delete_share_group_offsets", &group, &changes);
    let response = |(id, topic_name): (Result<TopicId, Refusal>, String)| {
        let id = id.and_then(|id| match deleted.contains(topic_name.as_str()) {
            true => Ok(id),
            false => {
                let message = format!("share group '{group}' has no offsets of topic '{topic_name}'");
                Err(Refusal::new(ErrorCode::UnknownTopicOrPartition, message))
            }
        });
        let (error_code, error_message) = errors::code_and_message(&id);
        DeletedTopic {
            topic_name,
            topic_id: id.map(TopicId::to_bytes).unwrap_or_default(),
            error_code,
            error_message,
        }
    };
    Ok(topics.into_iter().map(response).collect())
}
