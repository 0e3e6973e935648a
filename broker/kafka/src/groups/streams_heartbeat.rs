//! StreamsGroupHeartbeat: members of Kafka Streams applications whose tasks the coordinator assigns (KIP-1071).

use std::sync::Arc;
use std::time::Duration;

use vltava_broker_core::requests::{Operation, Resource, authorise};
use vltava_broker_groups::groups::{requests as groups, streams_requests};
use vltava_coordinator::streams::{
    CopartitionGroup, EndpointDirectory, InternalTopicSpec, PartitionsByTopic, QueryEndpoint,
    SUBTOPOLOGIES_MAX, SUBTOPOLOGY_ID_BYTES_MAX, StreamsHeartbeat, Subtopology, TASKS_MAX, Task, TaskId,
    TaskOffsets, TaskRole, Tasks, Topology, by_subtopology,
};
use vltava_coordinator::{GroupId, MemberStatus};
use vltava_kafka::messages::streams_group_heartbeat_request::{
    self as request, StreamsGroupHeartbeatRequest,
};
use vltava_kafka::messages::streams_group_heartbeat_response::{
    self as response, StreamsGroupHeartbeatResponse,
};
use vltava_model::{ErrorCode, Refusal};

use super::consumers::member_status;
use super::instance;
use crate::context::Context;
use crate::errors;

/// Kafka's default for how often members report their tasks' offsets.
const TASK_OFFSET_INTERVAL_MS: i32 = 60_000;
/// Kafka's default. It concerns only warm-up tasks, which the sticky assignor does not use.
const ACCEPTABLE_RECOVERY_LAG: i32 = 10_000;
const CLIENT_TAGS_MAX: usize = 100;

/// Unlike a [`Refusal`], it can have a code that only this protocol knows.
struct HeartbeatError {
    code: i16,
    message: String,
}

impl From<Refusal> for HeartbeatError {
    fn from(refusal: Refusal) -> Self {
        Self { code: errors::code(&refusal), message: refusal.message }
    }
}

pub async fn handle(
    context: &Context,
    request: Box<StreamsGroupHeartbeatRequest>,
) -> StreamsGroupHeartbeatResponse {
    respond(context, *request).await.unwrap_or_else(|error| StreamsGroupHeartbeatResponse {
        error_code: error.code,
        error_message: Some(format!("{:.1000}", error.message)),
        ..StreamsGroupHeartbeatResponse::default()
    })
}

async fn respond(
    context: &Context,
    request: StreamsGroupHeartbeatRequest,
) -> Result<StreamsGroupHeartbeatResponse, HeartbeatError> {
    authorise(&context.caller, Operation::Read, &Resource::Group(&request.group_id))?;
    let group = GroupId::from(&*request.group_id);
    let member_id = request.member_id.clone();
    let member_epoch = request.member_epoch;
    let endpoints_epoch = request.endpoint_information_epoch;
    let heartbeat = parse_heartbeat(context, request)?;
    let result = streams_requests::heartbeat(context.groups(), &context.caller, &group, heartbeat).await?;
    let [active_tasks, standby_tasks] = [TaskRole::Active, TaskRole::Standby].map(|role| {
        let lists = by_subtopology(result.assignment.as_ref()?, role);
        Some(
            lists
                .map(|(subtopology_id, partitions)| response::TaskIds { subtopology_id, partitions })
                .collect(),
        )
    });
    let statuses = result
        .statuses
        .into_iter()
        .map(|it| response::Status { status_code: it.code as i8, status_detail: it.detail });
    Ok(StreamsGroupHeartbeatResponse {
        member_id,
        member_epoch: result.epoch.unwrap_or(member_epoch),
        heartbeat_interval_ms: i32::try_from(result.interval.as_millis()).unwrap_or(i32::MAX),
        acceptable_recovery_lag_legacy: if context.version == 0 { ACCEPTABLE_RECOVERY_LAG } else { 0 },
        acceptable_recovery_lag: ACCEPTABLE_RECOVERY_LAG.into(),
        task_offset_interval_ms: TASK_OFFSET_INTERVAL_MS,
        // After null, clients would keep their last status.
        status: Some(statuses.collect()),
        active_tasks,
        standby_tasks,
        warmup_tasks: result.assignment.map(|_| Vec::new()),
        endpoint_information_epoch: result.endpoints.as_ref().map_or(endpoints_epoch, |it| it.epoch),
        partitions_by_user_endpoint: result.endpoints.as_deref().map(endpoints),
        ..StreamsGroupHeartbeatResponse::default()
    })
}

fn endpoints(directory: &EndpointDirectory) -> Vec<response::EndpointToPartitions> {
    let entries = directory.endpoints.iter().map(|(endpoint, partitions)| response::EndpointToPartitions {
        user_endpoint: response::Endpoint { host: endpoint.host.clone(), port: endpoint.port },
        active_partitions: topic_partitions(&partitions.active),
        standby_partitions: topic_partitions(&partitions.standby),
    });
    entries.collect()
}

fn topic_partitions(topics: &PartitionsByTopic) -> Vec<response::TopicPartition> {
    let topics = topics.iter().map(|(name, indexes)| response::TopicPartition {
        topic: name.to_string(),
        partitions: indexes.iter().map(|index| index.cast_signed()).collect(),
    });
    topics.collect()
}

fn require(is_met: bool, rule: &str) -> Result<(), Refusal> {
    if is_met { Ok(()) } else { Err(Refusal::new(ErrorCode::InvalidRequest, rule)) }
}

fn invalid_topology(message: String) -> HeartbeatError {
    HeartbeatError { code: errors::STREAMS_INVALID_TOPOLOGY, message }
}

/// Converts a request, and rejects invalid combinations of fields.
fn parse_heartbeat(
    context: &Context,
    request: StreamsGroupHeartbeatRequest,
) -> Result<StreamsHeartbeat, HeartbeatError> {
    let status =
        member_status(request.member_epoch, request.instance_id.as_deref(), request.rack_id.as_deref())?;
    require(!request.group_id.is_empty() && !request.member_id.is_empty(), "GroupId or MemberId is empty")?;
    require(
        request.client_tags.as_ref().is_none_or(|it| it.len() <= CLIENT_TAGS_MAX),
        "there are too many ClientTags",
    )?;
    let owned = match (request.active_tasks, request.standby_tasks, request.warmup_tasks) {
        (Some(active), Some(standby), Some(warmup)) => {
            require(warmup.iter().all(|it| it.partitions.is_empty()), "the group has no WarmupTasks")?;
            Some(parse_tasks(active, standby)?)
        }
        (active, standby, warmup) => {
            require(
                active.or(standby).or(warmup).is_none(),
                "the three task lists must be all null or all set",
            )?;
            None
        }
    };
    if status == MemberStatus::Joining {
        require(request.rebalance_timeout_ms >= 0, "a member that joins must set RebalanceTimeoutMs")?;
        require(
            owned.as_ref().is_some_and(Tasks::is_empty),
            "a member that joins must send empty task lists",
        )?;
    } else {
        require(request.topology.is_none(), "only a member that joins may send Topology")?;
    }
    Ok(StreamsHeartbeat {
        member: request.member_id.into(),
        status,
        instance: instance(request.instance_id),
        rack: request.rack_id.map(Into::into),
        client: groups::client(&context.caller),
        rebalance_timeout: u64::try_from(request.rebalance_timeout_ms).ok().map(Duration::from_millis),
        topology: request.topology.map(parse_topology).transpose()?,
        process: request.process_id.map(Into::into),
        endpoint: request.user_endpoint.map(|it| QueryEndpoint { host: it.host, port: it.port }),
        tags: request.client_tags.map(|tags| tags.into_iter().map(|it| (it.key, it.value)).collect()),
        owned,
        offsets: request.task_offsets.map(parse_offsets).transpose()?,
        end_offsets: request.task_end_offsets.map(parse_offsets).transpose()?,
        endpoints_epoch: request.endpoint_information_epoch,
        is_shutdown_requested: request.shutdown_application,
    })
}

fn parse_tasks(active: Vec<request::TaskIds>, standby: Vec<request::TaskIds>) -> Result<Tasks, Refusal> {
    let count: usize = active.iter().chain(&standby).map(|list| list.partitions.len()).sum();
    require(count <= TASKS_MAX, "the member reports more tasks than a group can have")?;
    let mut tasks = Tasks::new();
    for (role, lists) in [(TaskRole::Active, active), (TaskRole::Standby, standby)] {
        for list in lists {
            require(list.subtopology_id.len() <= SUBTOPOLOGY_ID_BYTES_MAX, "a SubtopologyId is too long")?;
            tasks.extend(Task::list(role, list.subtopology_id.into(), list.partitions));
        }
    }
    Ok(tasks)
}

fn parse_offsets(offsets: Vec<request::TaskOffset>) -> Result<TaskOffsets, Refusal> {
    require(offsets.len() <= TASKS_MAX, "the member reports offsets of more tasks than a group can have")?;
    let offsets = offsets.into_iter().map(|it| {
        (TaskId { subtopology: it.subtopology_id.into(), partition: it.partition.cast_unsigned() }, it.offset)
    });
    Ok(offsets.collect())
}

fn parse_topology(sent: request::Topology) -> Result<Arc<Topology>, HeartbeatError> {
    let mut topology = Topology { epoch: sent.epoch, ..Topology::default() };
    // One more than the limit is enough for the validation to fail.
    for it in sent.subtopologies.into_iter().take(SUBTOPOLOGIES_MAX + 1) {
        require(
            it.source_topic_regex.is_empty()
                && it.copartition_groups.iter().all(|group| group.source_topic_regex.is_empty()),
            "streams groups do not support source topic patterns: use group.protocol=classic",
        )?;
        let groups = it.copartition_groups.into_iter().map(|group| CopartitionGroup {
            sources: group.source_topics,
            repartition_sources: group.repartition_source_topics,
        });
        let subtopology = Subtopology {
            sources: it.source_topics.into_iter().map(Into::into).collect(),
            repartition_sources: it.repartition_source_topics.into_iter().map(parse_topic).collect(),
            repartition_sinks: it.repartition_sink_topics.into_iter().map(Into::into).collect(),
            changelogs: it.state_changelog_topics.into_iter().map(parse_topic).collect(),
            copartition_groups: groups.collect(),
        };
        if topology.subtopologies.insert(it.subtopology_id.into(), subtopology).is_some() {
            return Err(invalid_topology("two subtopologies have the same id".to_owned()));
        }
    }
    topology.validate().map_err(invalid_topology)?;
    Ok(Arc::new(topology))
}

fn parse_topic(topic: request::TopicInfo) -> InternalTopicSpec {
    InternalTopicSpec {
        name: topic.name.into(),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        configs: topic.topic_configs.into_iter().map(|it| (it.key, it.value)).collect(),
    }
}
