//! Records of streams groups (KIP-1071), in Kafka's formats: keys 17 and 19 to 23.

use std::sync::Arc;

use bytes::Bytes;
use vltava_coordinator::streams::TaskRole::{self, Active, Standby};
use vltava_coordinator::streams::{
    CopartitionGroup, InternalTopicSpec, QueryEndpoint, StreamsGroupFact, StreamsGroupRecord,
    StreamsMemberMetadata, Subtopology, Task, TaskAssignment, TaskEpochs, Tasks, Topology, by_subtopology,
};
use vltava_coordinator::{AssignmentRecord, GroupId, ReconciliationState};
use vltava_kafka::messages::streams_group_current_member_assignment_key::StreamsGroupCurrentMemberAssignmentKey as CurrentKey;
use vltava_kafka::messages::streams_group_current_member_assignment_value::{
    self as current, StreamsGroupCurrentMemberAssignmentValue as CurrentValue,
};
use vltava_kafka::messages::streams_group_member_metadata_key::StreamsGroupMemberMetadataKey as MemberKey;
use vltava_kafka::messages::streams_group_member_metadata_value::{
    self as member, StreamsGroupMemberMetadataValue as MemberValue,
};
use vltava_kafka::messages::streams_group_metadata_key::StreamsGroupMetadataKey as GroupKey;
use vltava_kafka::messages::streams_group_metadata_value::StreamsGroupMetadataValue as GroupValue;
use vltava_kafka::messages::streams_group_target_assignment_member_key::StreamsGroupTargetAssignmentMemberKey as TargetKey;
use vltava_kafka::messages::streams_group_target_assignment_member_value::{
    self as target, StreamsGroupTargetAssignmentMemberValue as TargetValue,
};
use vltava_kafka::messages::streams_group_target_assignment_metadata_key::StreamsGroupTargetAssignmentMetadataKey as AssignmentKey;
use vltava_kafka::messages::streams_group_target_assignment_metadata_value::StreamsGroupTargetAssignmentMetadataValue as AssignmentValue;
use vltava_kafka::messages::streams_group_topology_key::StreamsGroupTopologyKey as TopologyKey;
use vltava_kafka::messages::streams_group_topology_value::{
    self as topology, StreamsGroupTopologyValue as TopologyValue,
};
use vltava_kafka::{DecodeError, GroupRecordKey, Versioned};

use super::consumer_records::{encode_pair, from_millis, to_millis};

/// Kafka's numbers for a member's reconciliation state, which differ from those of consumer groups.
const PROGRESS: [(i8, ReconciliationState); 3] =
    [(1, ReconciliationState::Stable), (2, ReconciliationState::Revoking), (3, ReconciliationState::Waiting)];

/// A record's key and value; a missing value is a tombstone.
pub fn encode(group: &GroupId, fact: StreamsGroupFact) -> (Bytes, Option<Bytes>) {
    let group_id = group.to_string();
    match fact {
        StreamsGroupFact::Topology(value) => {
            encode_pair(&TopologyKey { group_id }, value.as_deref().map(topology_value))
        }
        StreamsGroupFact::Group(value) => {
            let value = value.map(|it| GroupValue {
                epoch: it.epoch,
                metadata_hash: it.topics_hash.cast_signed(),
                validated_topology_epoch: if it.has_been_ready { 0 } else { -1 },
                ..GroupValue::default()
            });
            encode_pair(&GroupKey { group_id }, value)
        }
        StreamsGroupFact::Assignment(value) => {
            let value = value
                .map(|it| AssignmentValue { assignment_epoch: it.epoch, assignment_timestamp: it.at_ms });
            encode_pair(&AssignmentKey { group_id }, value)
        }
        StreamsGroupFact::Member(id, value) => encode_pair(
            &MemberKey { group_id, member_id: id.to_string() },
            value.as_deref().map(member_value),
        ),
        StreamsGroupFact::Target(id, value) => encode_pair(
            &TargetKey { group_id, member_id: id.to_string() },
            value.as_deref().map(target_value),
        ),
        StreamsGroupFact::Current(id, value) => encode_pair(
            &CurrentKey { group_id, member_id: id.to_string() },
            value.as_deref().map(current_value),
        ),
    }
}

/// Decodes a record; `None` if it does not belong to a streams group.
pub fn decode(
    key: &GroupRecordKey,
    value: Option<&Bytes>,
) -> Result<Option<(GroupId, StreamsGroupFact)>, DecodeError> {
    let (group, fact) = match key {
        GroupRecordKey::StreamsGroupTopology(key) => {
            (&key.group_id, StreamsGroupFact::Topology(read(value)?.map(read_topology)))
        }
        GroupRecordKey::StreamsGroupMetadata(key) => {
            let value = read(value)?.map(|it: GroupValue| StreamsGroupRecord {
                epoch: it.epoch,
                topics_hash: it.metadata_hash.cast_unsigned(),
                has_been_ready: it.validated_topology_epoch >= 0,
            });
            (&key.group_id, StreamsGroupFact::Group(value))
        }
        GroupRecordKey::StreamsGroupTargetAssignmentMetadata(key) => {
            let value = read(value)?.map(|it: AssignmentValue| AssignmentRecord {
                epoch: it.assignment_epoch,
                at_ms: it.assignment_timestamp,
            });
            (&key.group_id, StreamsGroupFact::Assignment(value))
        }
        GroupRecordKey::StreamsGroupMemberMetadata(MemberKey { group_id, member_id }) => {
            (group_id, StreamsGroupFact::Member(member_id.as_str().into(), read(value)?.map(read_member)))
        }
        GroupRecordKey::StreamsGroupTargetAssignmentMember(TargetKey { group_id, member_id }) => {
            (group_id, StreamsGroupFact::Target(member_id.as_str().into(), read(value)?.map(read_target)))
        }
        GroupRecordKey::StreamsGroupCurrentMemberAssignment(CurrentKey { group_id, member_id }) => {
            (group_id, StreamsGroupFact::Current(member_id.as_str().into(), read(value)?.map(read_current)))
        }
        _ => return Ok(None),
    };
    Ok(Some((group.as_str().into(), fact)))
}

fn read<V: Versioned>(value: Option<&Bytes>) -> Result<Option<V>, DecodeError> {
    value.cloned().map(V::from_bytes).transpose()
}

fn topology_value(value: &Topology) -> TopologyValue {
    let subtopologies = value.subtopologies.iter().map(|(id, it)| topology::Subtopology {
        subtopology_id: id.to_string(),
        source_topics: it.sources.iter().map(ToString::to_string).collect(),
        source_topic_regex: Vec::new(),
        state_changelog_topics: it.changelogs.iter().map(topic_value).collect(),
        repartition_sink_topics: it.repartition_sinks.iter().map(ToString::to_string).collect(),
        repartition_source_topics: it.repartition_sources.iter().map(topic_value).collect(),
        copartition_groups: Vec::from_iter(it.copartition_groups.iter().map(|group| {
            topology::CopartitionGroup {
                source_topics: group.sources.clone(),
                source_topic_regex: Vec::new(),
                repartition_source_topics: group.repartition_sources.clone(),
            }
        })),
    });
    TopologyValue { epoch: value.epoch, subtopologies: subtopologies.collect() }
}

fn read_topology(value: TopologyValue) -> Arc<Topology> {
    let subtopologies = value.subtopologies.into_iter().map(|it| {
        let groups = it.copartition_groups.into_iter().map(|group| CopartitionGroup {
            sources: group.source_topics,
            repartition_sources: group.repartition_source_topics,
        });
        let subtopology = Subtopology {
            sources: it.source_topics.into_iter().map(Into::into).collect(),
            repartition_sources: it.repartition_source_topics.into_iter().map(read_topic).collect(),
            repartition_sinks: it.repartition_sink_topics.into_iter().map(Into::into).collect(),
            changelogs: it.state_changelog_topics.into_iter().map(read_topic).collect(),
            copartition_groups: groups.collect(),
        };
        (it.subtopology_id.into(), subtopology)
    });
    Arc::new(Topology { epoch: value.epoch, subtopologies: subtopologies.collect() })
}

fn topic_value(topic: &InternalTopicSpec) -> topology::TopicInfo {
    let configs = topic.configs.clone().into_iter().map(|(key, value)| topology::TopicConfig { key, value });
    topology::TopicInfo {
        name: topic.name.to_string(),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        topic_configs: configs.collect(),
    }
}

fn read_topic(topic: topology::TopicInfo) -> InternalTopicSpec {
    InternalTopicSpec {
        name: topic.name.into(),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        configs: topic.topic_configs.into_iter().map(|it| (it.key, it.value)).collect(),
    }
}

fn member_value(value: &StreamsMemberMetadata) -> MemberValue {
    MemberValue {
        instance_id: value.instance.as_ref().map(ToString::to_string),
        rack_id: value.rack.as_ref().map(ToString::to_string),
        client_id: value.client_id.to_string(),
        client_host: value.client_host.to_string(),
        rebalance_timeout_ms: to_millis(value.rebalance_timeout),
        topology_epoch: value.topology_epoch,
        process_id: value.process.to_string(),
        user_endpoint: value
            .endpoint
            .clone()
            .map(|QueryEndpoint { host, port }| member::Endpoint { host, port }),
        client_tags: value.tags.iter().cloned().map(|(key, value)| member::KeyValue { key, value }).collect(),
    }
}

fn read_member(value: MemberValue) -> Arc<StreamsMemberMetadata> {
    Arc::new(StreamsMemberMetadata {
        instance: value.instance_id.map(Into::into),
        rack: value.rack_id.map(Into::into),
        client_id: value.client_id.into(),
        client_host: value.client_host.into(),
        rebalance_timeout: from_millis(value.rebalance_timeout_ms).unwrap_or_default(),
        topology_epoch: value.topology_epoch,
        process: value.process_id.into(),
        endpoint: value.user_endpoint.map(|it| QueryEndpoint { host: it.host, port: it.port }),
        tags: value.client_tags.into_iter().map(|it| (it.key, it.value)).collect(),
    })
}

fn target_value(tasks: &Tasks) -> TargetValue {
    let [active_tasks, standby_tasks] = [Active, Standby].map(|role| {
        by_subtopology(tasks, role)
            .map(|(subtopology_id, partitions)| target::TaskIds { subtopology_id, partitions })
            .collect()
    });
    TargetValue { active_tasks, standby_tasks, warmup_tasks: Vec::new() }
}

fn read_target(value: TargetValue) -> Arc<Tasks> {
    let mut tasks = Tasks::new();
    for (role, lists) in [(Active, value.active_tasks), (Standby, value.standby_tasks)] {
        for list in lists {
            tasks.extend(Task::list(role, list.subtopology_id.into(), list.partitions));
        }
    }
    Arc::new(tasks)
}

fn current_value(value: &TaskAssignment) -> CurrentValue {
    let state = PROGRESS.iter().find(|(_, progress)| Some(*progress) == value.progress);
    CurrentValue {
        member_epoch: value.epoch,
        previous_member_epoch: value.previous_epoch,
        state: state.map_or(i8::MAX, |(number, _)| *number),
        active_tasks: with_epochs(&value.assigned, Active),
        standby_tasks: with_epochs(&value.assigned, Standby),
        active_tasks_pending_revocation: with_epochs(&value.revoking, Active),
        standby_tasks_pending_revocation: with_epochs(&value.revoking, Standby),
        ..CurrentValue::default()
    }
}

fn with_epochs(tasks: &TaskEpochs, role: TaskRole) -> Vec<current::TaskIds> {
    let mut epochs = tasks.iter().filter(|(task, _)| task.role == role).map(|(_, epoch)| *epoch);
    let lists = by_subtopology(tasks.keys(), role).map(|(subtopology_id, partitions)| {
        let assignment_epochs = Some(epochs.by_ref().take(partitions.len()).collect());
        current::TaskIds { subtopology_id, partitions, assignment_epochs }
    });
    lists.collect()
}

fn read_current(value: CurrentValue) -> Arc<TaskAssignment> {
    let epoch = value.member_epoch;
    let read_tasks = |active: Vec<current::TaskIds>, standby| {
        let mut tasks = TaskEpochs::new();
        for (role, lists) in [(Active, active), (Standby, standby)] {
            for list in lists {
                let epochs = list.assignment_epochs.into_iter().flatten().chain(std::iter::repeat(epoch));
                tasks.extend(Task::list(role, list.subtopology_id.into(), list.partitions).zip(epochs));
            }
        }
        tasks
    };
    Arc::new(TaskAssignment {
        epoch,
        previous_epoch: value.previous_member_epoch,
        progress: PROGRESS.iter().find(|(number, _)| *number == value.state).map(|(_, progress)| *progress),
        assigned: read_tasks(value.active_tasks, value.standby_tasks),
        revoking: read_tasks(value.active_tasks_pending_revocation, value.standby_tasks_pending_revocation),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use vltava_coordinator::Record;

    use super::*;

    #[test]
    fn records_round_trip_within_their_estimated_size() {
        let topic = InternalTopicSpec {
            name: "r".into(),
            partitions: 3,
            replication_factor: 2,
            configs: [("retention.ms".to_owned(), "-1".to_owned())].into(),
        };
        let subtopology = Subtopology {
            sources: vec!["s".into()],
            changelogs: vec![InternalTopicSpec { name: "c".into(), ..topic.clone() }],
            repartition_sources: vec![topic],
            repartition_sinks: vec!["w".into()],
            copartition_groups: vec![CopartitionGroup { sources: vec![0], repartition_sources: vec![1] }],
        };
        let topology = Topology { epoch: 4, subtopologies: [("0".into(), subtopology)].into() };
        let member = StreamsMemberMetadata {
            instance: Some("i".into()),
            rack: Some("r".into()),
            client_id: "c".into(),
            client_host: "/127.0.0.1".into(),
            rebalance_timeout: Duration::from_secs(300),
            topology_epoch: 4,
            process: "p".into(),
            endpoint: Some(QueryEndpoint { host: "h".to_owned(), port: 65_000 }),
            tags: [("zone".to_owned(), "a".to_owned())].into(),
        };
        let lists = [(Active, "0"), (Active, "1"), (Standby, "1")].into_iter();
        let tasks: Tasks =
            lists.flat_map(|(role, id)| Task::list(role, id.into(), (0..500).collect())).collect();
        let (assigned, revoking) = tasks.iter().cloned().zip(1..).partition(|(_, epoch)| epoch % 3 == 0);
        let progress = Some(ReconciliationState::Revoking);
        let current = TaskAssignment { epoch: 7, previous_epoch: 6, progress, assigned, revoking };
        let group = StreamsGroupRecord { epoch: 7, topics_hash: u64::MAX, has_been_ready: false };
        for (number, fact) in [
            (17, StreamsGroupFact::Group(Some(group))),
            (17, StreamsGroupFact::Group(Some(StreamsGroupRecord { has_been_ready: true, ..group }))),
            (19, StreamsGroupFact::Member("m".into(), Some(member.into()))),
            (20, StreamsGroupFact::Assignment(Some(AssignmentRecord { epoch: 7, at_ms: 5 }))),
            (21, StreamsGroupFact::Target("m".into(), Some(tasks.into()))),
            (22, StreamsGroupFact::Current("m".into(), Some(current.into()))),
            (22, StreamsGroupFact::Current("m".into(), None)),
            (23, StreamsGroupFact::Topology(Some(topology.into()))),
        ] {
            let (key, value) = encode(&"g".into(), fact.clone());
            assert_eq!(key[1], number);
            let estimate = Record::Streams { group: "g".into(), fact: fact.clone() }.size();
            assert!(key.len() + value.as_ref().map_or(0, Bytes::len) <= estimate);
            let key = GroupRecordKey::from_bytes(key).unwrap();
            assert_eq!(decode(&key, value.as_ref()), Ok(Some(("g".into(), fact))));
        }
    }
}
