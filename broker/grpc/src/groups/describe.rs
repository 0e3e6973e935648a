//! Describes a group: members and committed offsets from its coordinator, lag from the partitions' leaders.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_broker_core::requests::backlog::{self, Backlog, Query};
use vltava_broker_core::requests::{Caller, Operation, Resource, may};
use vltava_broker_groups::groups::reader::{Readers, reported_reason};
use vltava_broker_groups::groups::topic;
use vltava_broker_queues::queues::{Queues, status};
use vltava_coordinator::streams::StreamsGroupDescription;
use vltava_coordinator::{GroupId, GroupType, MemberDescription, OffsetKey, Position};
use vltava_model::{Refusal, TopicPartition};
use vltava_proto::v1::{
    DescribeGroupRequest, DescribeGroupResponse, GroupMember, GroupPartition, LagReason, ListedGroup,
    NamedPartition,
};

use super::{query_existing, unknown};

/// The protocol type whose assignments have a known format.
const CONSUMER: &str = "consumer";

/// Describes a group that this broker coordinates, without the topics that the caller may not describe.
pub async fn describe(
    queues: &Arc<Queues>,
    caller: &Caller,
    request: DescribeGroupRequest,
) -> Result<DescribeGroupResponse, Refusal> {
    let (state, groups) = (&queues.state, &queues.groups);
    let group = GroupId::from(request.group_id);
    let id = group.clone();
    let description = query_existing(groups, caller, Operation::Describe, &group, move |turn| {
        let committed: BTreeMap<_, _> = turn.groups.positions(&id).collect();
        Some((turn.groups.describe(&id)?, turn.groups.describe_streams_group(&id), committed))
    });
    let (description, streams, mut committed) = description.await?.ok_or_else(|| unknown(&group))?;
    let image = state.image();
    let may_describe = |key: &OffsetKey| may(caller, Operation::Describe, &Resource::Topic(&key.topic));
    committed.retain(|key, at| !topic::is_gone(&image, key, &at.committed) && may_describe(key));
    // Other protocol types, such as that of Kafka Connect's workers, have their own formats.
    let is_consumer = *description.protocol_type == *CONSUMER || description.group_type != GroupType::Classic;
    let owned = description.members.iter().map(|member| {
        let mut owned = if is_consumer { member.partitions() } else { Vec::new() };
        owned.retain(may_describe);
        owned
    });
    let owned: Vec<_> = owned.collect();
    let keys: BTreeSet<_> = committed.keys().chain(owned.iter().flatten()).cloned().collect();
    let readers = Readers::of(&description);
    let query = |key: OffsetKey| {
        let partition = TopicPartition::new(image.topic_named(&key.topic)?.id, key.partition);
        let from = committed.get(&key).map(|at| at.committed.offset);
        let client_id = readers.of_partition(&key).client_id();
        Some((key, Query { partition, from, client_id }))
    };
    let (keys, queries): (Vec<_>, Vec<_>) = keys.into_iter().filter_map(query).unzip();
    let shared =
        queries.iter().map(|query| query.partition).filter(|_| description.group_type == GroupType::Share);
    let shared: Vec<_> = shared.collect();
    let (backlogs, mut statuses) =
        tokio::join!(backlog::measure(state, &queries), status::of_group(queues, &group, &shared));
    let now_ms = state.clock.now_ms();
    let partitions = keys.iter().zip(&queries).zip(backlogs).map(|((key, query), backlog)| {
        let mut queue = statuses.remove(&query.partition);
        if let Some(queue) = &mut queue {
            queue.blocking_key.take_if(|_| !may(caller, Operation::Read, &Resource::Topic(&key.topic)));
        }
        GroupPartition { queue, ..partition((key, &readers), committed.get(key), backlog.as_ref(), now_ms) }
    });
    Ok(DescribeGroupResponse {
        partitions: partitions.collect(),
        group: Some(ListedGroup {
            group_id: group.to_string(),
            r#type: description.group_type.name().to_owned(),
            state: description.state.to_string(),
            protocol_type: description.protocol_type.to_string(),
            coordinator_id: state.node_id.get(),
        }),
        not_ready_reason: streams.and_then(|streams| not_ready_reason(caller, streams)),
        protocol: description.protocol.to_string(),
        members: description
            .members
            .into_iter()
            .zip(owned)
            .map(|(description, owned)| {
                let revoking = description.consumer.iter().flat_map(|consumer| &consumer.revoking);
                let key = |it: &TopicPartition| {
                    Some(OffsetKey { topic: image.topic(it.topic)?.name.clone(), partition: it.partition })
                };
                let revoking = revoking.filter_map(key).filter(may_describe).collect();
                member(description, owned, revoking)
            })
            .collect(),
    })
}

fn not_ready_reason(caller: &Caller, group: StreamsGroupDescription) -> Option<String> {
    let reason = group.not_ready_reason?;
    let is_visible =
        group.topology.topics().all(|name| may(caller, Operation::Describe, &Resource::Topic(name)));
    Some(if is_visible { reason } else { "to see the cause, get Describe on all its topics".to_owned() })
}

fn member(description: MemberDescription, owned: Vec<OffsetKey>, revoking: Vec<OffsetKey>) -> GroupMember {
    GroupMember {
        member_id: description.member.to_string(),
        instance_id: description.instance.map(|instance| instance.to_string()),
        client_id: description.client_id.to_string(),
        client_host: description.client_host.to_string(),
        partitions: owned.into_iter().map(named_partition).collect(),
        revoking: revoking.into_iter().map(named_partition).collect(),
    }
}

fn named_partition(key: OffsetKey) -> NamedPartition {
    NamedPartition { topic: key.topic.to_string(), partition: key.partition.get() }
}

fn partition(
    (key, readers): (&OffsetKey, &Readers),
    position: Option<&Position>,
    backlog: Option<&Backlog>,
    now_ms: i64,
) -> GroupPartition {
    let (committed, finished) = position.map_or((None, 0), |it| (Some(&it.committed), it.finished));
    let both = committed.zip(backlog);
    GroupPartition {
        topic: key.topic.to_string(),
        partition: key.partition.get(),
        committed_offset: committed.map(|at| at.offset.get()),
        committed_at_ms: committed.map(|at| at.at_ms),
        metadata: committed.map(|at| at.metadata.to_string()).unwrap_or_default(),
        log_start_offset: backlog.map(|backlog| backlog.log_start.get()),
        log_end_offset: backlog.map(|backlog| backlog.end.get()),
        lag: both.map(|(at, backlog)| backlog.unfinished(at.offset, finished)),
        lag_ms: both.and_then(|(at, backlog)| backlog.age_ms(at.offset, now_ms)),
        lag_reason: both
            .map_or(LagReason::None, |(at, backlog)| {
                readers.of_partition(key).lag_reason(at.offset, reported_reason(&at.metadata), backlog)
            })
            .into(),
        queue: None,
    }
}
