//! StreamsGroupDescribe: the topology, members and tasks of streams groups.

use std::collections::BTreeSet;

use vltava_broker_core::requests::{Operation, Resource, may};
use vltava_broker_groups::groups::requests as groups;
use vltava_coordinator::streams::{
    ASSIGNOR, InternalTopicSpec, StreamsGroupDescription, StreamsMember, Task, TaskOffsets, TaskRole,
    by_subtopology,
};
use vltava_coordinator::{GroupId, MemberId};
use vltava_kafka::messages::streams_group_describe_request::StreamsGroupDescribeRequest;
use vltava_kafka::messages::streams_group_describe_response::{
    Assignment, DescribedGroup, Endpoint, KeyValue, Member, StreamsGroupDescribeResponse, Subtopology,
    TaskIds, TaskOffset, TopicInfo, Topology,
};
use vltava_model::{ErrorCode, Refusal};

use crate::context::Context;
use crate::{authorized_operations, errors};

/// Kafka, too, stores the graph of processors only with a plugin.
const DESCRIPTION_NOT_STORED: i8 = 1;

pub async fn handle(context: &Context, request: StreamsGroupDescribeRequest) -> StreamsGroupDescribeResponse {
    let mut groups = Vec::new();
    let mut seen = BTreeSet::new();
    for id in &request.group_ids {
        // A repeated id would multiply a large topology in the response.
        if !seen.insert(id) {
            continue;
        }
        groups.push(describe(context, &request, id).await.unwrap_or_else(|refusal| DescribedGroup {
            error_code: errors::code(&refusal),
            error_message: Some(refusal.message),
            group_id: id.clone(),
            ..DescribedGroup::default()
        }));
    }
    StreamsGroupDescribeResponse { groups, ..StreamsGroupDescribeResponse::default() }
}

async fn describe(
    context: &Context,
    request: &StreamsGroupDescribeRequest,
    group_id: &str,
) -> Result<DescribedGroup, Refusal> {
    let caller = &context.caller;
    let group = GroupId::from(group_id);
    let id = group.clone();
    let description = groups::ask(context.groups(), caller, Operation::Describe, &group, move |turn| {
        turn.groups.describe_streams_group(&id)
    });
    let description = description.await?.ok_or_else(|| {
        Refusal::new(ErrorCode::GroupIdNotFound, format!("there is no streams group '{group_id}'"))
    })?;
    if !description.topology.topics().all(|name| may(caller, Operation::Describe, &Resource::Topic(name))) {
        let message = format!("group '{group_id}' uses topics that the client may not describe");
        return Err(Refusal::new(ErrorCode::TopicAuthorizationFailed, message));
    }
    Ok(DescribedGroup {
        group_id: group_id.to_owned(),
        group_state: description.state.to_string(),
        group_epoch: description.epochs.group,
        assignment_epoch: description.epochs.assignment,
        // Java's admin client fails without it, even while topics are missing.
        topology: Some(topology(&description)),
        members: description.members.iter().map(member).collect(),
        authorized_operations: match request.include_authorized_operations {
            true => authorized_operations::for_group(caller, group_id),
            false => authorized_operations::OMITTED,
        },
        topology_description_status: if request.include_topology_description {
            DESCRIPTION_NOT_STORED
        } else {
            0
        },
        assignor_name: Some(ASSIGNOR.to_owned()),
        ..DescribedGroup::default()
    })
}

fn topology(group: &StreamsGroupDescription) -> Topology {
    let topic = |topic: &InternalTopicSpec| TopicInfo {
        name: topic.name.to_string(),
        partitions: group.partitions.get(&topic.name).map_or(topic.partitions, |count| count.cast_signed()),
        replication_factor: topic.replication_factor,
        topic_configs: topic.configs.clone().into_iter().map(key_value).collect(),
    };
    let subtopologies = group.topology.subtopologies.iter().map(|(id, it)| Subtopology {
        subtopology_id: id.to_string(),
        source_topics: it.sources.iter().map(ToString::to_string).collect(),
        repartition_sink_topics: it.repartition_sinks.iter().map(ToString::to_string).collect(),
        state_changelog_topics: it.changelogs.iter().map(topic).collect(),
        repartition_source_topics: it.repartition_sources.iter().map(topic).collect(),
    });
    Topology { epoch: group.topology.epoch, subtopologies: Some(subtopologies.collect()) }
}

fn member((id, member): &(MemberId, StreamsMember)) -> Member {
    let metadata = &member.metadata;
    Member {
        member_id: id.to_string(),
        member_epoch: member.current.epoch,
        instance_id: metadata.instance.as_ref().map(ToString::to_string),
        rack_id: metadata.rack.as_ref().map(ToString::to_string),
        client_id: metadata.client_id.to_string(),
        client_host: metadata.client_host.to_string(),
        topology_epoch: metadata.topology_epoch,
        process_id: metadata.process.to_string(),
        user_endpoint: metadata.endpoint.clone().map(|it| Endpoint { host: it.host, port: it.port }),
        client_tags: metadata.tags.iter().cloned().map(key_value).collect(),
        task_offsets: offsets(&member.offsets),
        task_end_offsets: offsets(&member.end_offsets),
        assignment: assignment(member.current.assigned.keys()),
        target_assignment: assignment(member.target.iter()),
        is_classic: false,
    }
}

fn key_value((key, value): (String, String)) -> KeyValue {
    KeyValue { key, value }
}

fn offsets(offsets: &TaskOffsets) -> Vec<TaskOffset> {
    let offsets = offsets.iter().map(|(task, offset)| TaskOffset {
        subtopology_id: task.subtopology.to_string(),
        partition: task.partition.cast_signed(),
        offset: *offset,
    });
    offsets.collect()
}

fn assignment<'a>(tasks: impl Iterator<Item = &'a Task> + Clone) -> Assignment {
    let [active_tasks, standby_tasks] = [TaskRole::Active, TaskRole::Standby].map(|role| {
        by_subtopology(tasks.clone(), role)
            .map(|(subtopology_id, partitions)| TaskIds { subtopology_id, partitions })
            .collect()
    });
    Assignment { active_tasks, standby_tasks, warmup_tasks: Vec::new() }
}
