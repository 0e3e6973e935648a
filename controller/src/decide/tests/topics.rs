//! Creation, growth and deletion of topics.

use std::collections::BTreeSet;

use vltava_metadata::{ConfigTarget, Image};
use vltava_model::{ErrorCode, NodeId, TopicId};
use vltava_proto::v1::{
    AlterConfigsRequest, ConfigResource, ConfigTarget as ProtoTarget, CreatePartitionsRequest,
    CreateTopicsRequest, DeleteTopicsRequest, NewTopic, ReplicaAssignment,
};

use super::cluster::*;
use crate::decide::*;

fn create(topics: Vec<NewTopic>) -> CreateTopicsRequest {
    CreateTopicsRequest { topics, validate_only: false, topic_ids: Vec::new() }
}

fn placed(name: &str, partition_count: u32, replication_factor: u32) -> NewTopic {
    NewTopic { name: name.into(), partition_count, replication_factor, ..NewTopic::default() }
}

fn errors(cluster: &Cluster, topics: Vec<NewTopic>) -> Vec<String> {
    let response = create_topics::decide(&cluster.view(), &create(topics)).unwrap().response;
    response.topics.iter().map(|topic| error_of(&topic.error).to_owned()).collect()
}

#[test]
fn each_topic_succeeds_or_fails_alone() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    cluster.topic("old", &[&[1]], &[]);
    cluster.topic("a.b", &[&[1]], &[]);
    let topics = vec![
        placed("good", 4, 3),
        placed("old", 1, 1),
        placed("b/d", 1, 1),
        placed("", 1, 1),
        placed("a_b", 1, 1),
        placed("x.y", 1, 1),
        placed("x_y", 1, 1),
        placed("twice", 1, 1),
        placed("twice", 1, 1),
        placed("wide", 1, 4),
        new_topic("config", &[&[1]], &[("retention.ms", "-2")]),
        placed("more", 2, 1),
    ];
    let expected = [
        "NONE",
        "TOPIC_ALREADY_EXISTS",
        "INVALID_TOPIC_EXCEPTION",
        "INVALID_TOPIC_EXCEPTION",
        "INVALID_TOPIC_EXCEPTION",
        "NONE",
        "INVALID_TOPIC_EXCEPTION",
        "INVALID_REQUEST",
        "INVALID_REQUEST",
        "INVALID_REPLICATION_FACTOR",
        "INVALID_CONFIG",
        "NONE",
    ];
    assert_eq!(errors(&cluster, topics.clone()), expected);
    let decision = create_topics::decide(&cluster.view(), &create(topics.clone())).unwrap();
    let response = cluster.commit(decision);
    assert_eq!(response.metadata_offset, cluster.image.offset().get());
    assert_eq!(cluster.image.topics().count(), 5);
    let good = cluster.image.topic_named("good").unwrap();
    assert_eq!((good.partition_count(), good.replication_factor()), (4, 3));
    for (_, partition) in good.partitions() {
        assert_eq!(partition.isr, partition.replicas);
        assert_eq!(partition.leader, partition.preferred_leader());
        assert!(partition.directories.iter().all(Option::is_some), "each broker has one directory");
    }

    let dry =
        CreateTopicsRequest { topics: vec![placed("dry", 1, 1)], validate_only: true, topic_ids: Vec::new() };
    let decision = create_topics::decide(&cluster.view(), &dry).unwrap();
    assert!(decision.records.is_empty() && decision.response.topics[0].error.is_none());
}

#[test]
fn a_retried_creation_is_recognised_by_its_topic_id() {
    let mut cluster = Cluster::of(&[1, 2]);
    let chosen = |id: Vec<u8>, name: &str| CreateTopicsRequest {
        topic_ids: vec![id.into()],
        ..create(vec![placed(name, 3, 2)])
    };
    let decision = create_topics::decide(&cluster.view(), &chosen(vec![7; 16], "t")).unwrap();
    let first = cluster.commit(decision);
    assert_eq!(first.topics[0].topic_id[..], [7; 16]);
    let again = create_topics::decide(&cluster.view(), &chosen(vec![7; 16], "t")).unwrap();
    assert_eq!((again.response.topics, again.records), (first.topics, vec![]));
    let other = create_topics::decide(&cluster.view(), &chosen(vec![8; 16], "t")).unwrap().response;
    assert_eq!(error_of(&other.topics[0].error), "TOPIC_ALREADY_EXISTS");
    // An id that is taken, or none, gets another.
    for id in [vec![7; 16], vec![0; 16], vec![1; 3]] {
        let given = create_topics::decide(&cluster.view(), &chosen(id.clone(), "other")).unwrap().response;
        let given = &given.topics[0];
        assert!(given.error.is_none() && given.topic_id[..] != id[..] && given.topic_id.len() == 16);
    }
}

#[test]
fn counts_that_are_left_out_come_from_the_configs() {
    let mut cluster = Cluster::of(&[1, 2]);
    cluster.settings.file = [("num.partitions", "3"), ("default.replication.factor", "2")]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into();
    let decision = create_topics::decide(&cluster.view(), &create(vec![placed("t", 0, 0)])).unwrap();
    let response = cluster.commit(decision);
    assert_eq!((response.topics[0].partition_count, response.topics[0].replication_factor), (3, 2));
}

#[test]
fn assignments_are_checked() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    cluster.fence(3);
    let bad: [&[&[u32]]; 5] = [&[&[]], &[&[1, 1]], &[&[1, 9]], &[&[1, 2], &[1]], &[&[3]]];
    for assignments in bad {
        let got = errors(&cluster, vec![new_topic("t", assignments, &[])]);
        assert_eq!(got, ["INVALID_REPLICA_ASSIGNMENT"], "{assignments:?}");
    }
    let counted = |partition_count, replication_factor| NewTopic {
        partition_count,
        replication_factor,
        ..new_topic("t", &[&[1, 2]], &[])
    };
    let got = errors(&cluster, vec![counted(2, 0)]);
    assert_eq!(got, ["INVALID_PARTITIONS"]);
    assert_eq!(errors(&cluster, vec![counted(1, 3)]), ["INVALID_REPLICATION_FACTOR"]);
    assert_eq!(errors(&cluster, vec![counted(1, 2)]), ["NONE"]);
    let topic = cluster.topic("t", &[&[3, 1, 2]], &[]);
    assert_eq!(cluster.summary(topic), (Some(1), vec![1, 2], vec![], 0), "3 is fenced");
}

#[test]
fn brokers_fenced_at_creation_are_eligible_if_the_isr_is_too_small() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    cluster.fence(2);
    cluster.fence(3);
    let min = |value| ("min.insync.replicas", value);
    let alone = cluster.topic("commits-alone", &[&[1, 2, 3]], &[min("1")]);
    assert_eq!(
        cluster.summary(alone),
        (Some(1), vec![1], vec![], 0),
        "1 may have committed what nobody else has"
    );
    let topic = cluster.topic("t", &[&[2, 1, 3]], &[min("2")]);
    assert_eq!(cluster.summary(topic), (Some(1), vec![1], vec![2, 3], 0));
    let more = CreatePartitionsRequest { topic: "t".into(), total_count: 2, ..Default::default() };
    let decision = create_partitions::decide(&cluster.view(), &more).unwrap();
    cluster.commit(decision);
    assert_eq!(cluster.partition(topic, 1).elr.len(), 2, "as for a topic's first partitions");

    cluster.fence(1);
    let decision = unfence_broker::decide(&cluster.view(), NodeId::new(3));
    cluster.commit(decision);
    assert_eq!(
        cluster.summary(topic),
        (Some(3), vec![3], vec![2, 1], 2),
        "1 took what it had with it: nothing"
    );
    assert_eq!(cluster.summary(alone).0, None);
}

#[test]
fn without_an_active_broker_the_error_is_broker_not_available() {
    let mut cluster = Cluster::of(&[1]);
    cluster.fence(1);
    assert_eq!(errors(&cluster, vec![placed("t", 1, 1)]), ["BROKER_NOT_AVAILABLE"]);
}

#[test]
fn a_large_topic_is_written_in_entries_and_appears_at_once() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    let request = create(vec![placed("large", 9_999, 3), placed("one", 1, 1), placed("over", 1, 1)]);
    let decision = create_topics::decide(&cluster.view(), &request).unwrap();
    let names = decision.response.topics.iter().map(|topic| error_of(&topic.error));
    assert_eq!(names.collect::<Vec<_>>(), ["NONE", "NONE", "POLICY_VIOLATION"]);
    let entries = entries(decision.records);
    assert!(entries.len() > 1);
    let mut seen = Vec::new();
    for entry in &entries {
        cluster.apply(entry);
        seen.push(cluster.image.topic_named("large").map_or(0, |topic| topic.partition_count()));
    }
    assert_eq!(seen.iter().copied().collect::<BTreeSet<_>>(), BTreeSet::from([0, 9_999]));
    let counts: Vec<_> = (1..4).map(|node| cluster.image.leader_count(NodeId::new(node))).collect();
    assert!(counts.iter().all(|count| count.abs_diff(3_333) <= 1), "{counts:?}");
    assert_eq!(decision.response.metadata_offset, cluster.image.offset().get());
}

#[test]
fn a_deleted_topic_loses_its_configs_and_is_recreated_with_a_new_id() {
    let mut cluster = Cluster::of(&[1]);
    let first = cluster.topic("t", &[&[1]], &[("retention.ms", "5")]);
    let names = ["t", "u", "t"].map(String::from).to_vec();
    let request = DeleteTopicsRequest { names, ..Default::default() };
    let response = cluster.commit(delete_topics::decide(&cluster.view(), &request).unwrap());
    let results: Vec<_> = response.topics.iter().map(|topic| error_of(&topic.error)).collect();
    assert_eq!(results, ["NONE", "UNKNOWN_TOPIC_OR_PARTITION", "INVALID_REQUEST"]);
    let target = ConfigTarget::Topic("t".into());
    assert_eq!(cluster.image.configs().value(&target, "retention.ms"), None);
    let second = cluster.topic("t", &[&[1]], &[]);
    assert_ne!(first, second);
    assert_ne!(second, TopicId::default());
    // A deletion by id that is repeated does not reach the topic that has the name now.
    let by_id = |ids: &[&[u8]]| DeleteTopicsRequest {
        topic_ids: ids.iter().map(|id| id.to_vec().into()).collect(),
        ..Default::default()
    };
    let request = by_id(&[&first.to_bytes(), b"short", &second.to_bytes(), &second.to_bytes()]);
    let response = cluster.commit(delete_topics::decide(&cluster.view(), &request).unwrap());
    let results: Vec<_> = response.topics.iter().map(|topic| error_of(&topic.error)).collect();
    assert_eq!(results, ["UNKNOWN_TOPIC_ID", "INVALID_REQUEST", "NONE", "INVALID_REQUEST"]);
    assert_eq!(response.topics[2].name, "t");
    assert!(cluster.image.topic(second).is_none());
}

#[test]
fn topics_only_grow() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    cluster.topic("t", &[&[1, 2], &[2, 3]], &[]);
    let request = |total_count, assignments: &[&[u32]]| CreatePartitionsRequest {
        topic: "t".into(),
        total_count,
        assignments: assignments.iter().map(|it| ReplicaAssignment { brokers: it.to_vec() }).collect(),
        validate_only: false,
    };
    let code = |request| create_partitions::decide(&cluster.view(), &request).unwrap_err().code;
    assert_eq!(code(request(2, &[])), ErrorCode::InvalidPartitions);
    assert_eq!(code(request(20_000, &[])), ErrorCode::PolicyViolation);
    assert_eq!(code(request(3, &[&[1, 2], &[2, 3]])), ErrorCode::InvalidReplicaAssignment);
    assert_eq!(code(request(3, &[&[1, 2, 3]])), ErrorCode::InvalidReplicaAssignment);
    let unknown = CreatePartitionsRequest { topic: "u".into(), ..request(3, &[]) };
    assert_eq!(code(unknown), ErrorCode::UnknownTopicOrPartition);
    let dry = CreatePartitionsRequest { validate_only: true, ..request(3, &[]) };
    assert!(create_partitions::decide(&cluster.view(), &dry).unwrap().records.is_empty());

    let decision = create_partitions::decide(&cluster.view(), &request(3, &[])).unwrap();
    let response = cluster.commit(decision);
    assert_eq!(response.metadata_offset, cluster.image.offset().get());
    let topic = cluster.image.topic_named("t").unwrap().clone();
    let third = topic.partition(vltava_model::PartitionIndex::new(2)).unwrap();
    assert_eq!((raw(&third.replicas)[0], third.replicas.len()), (3, 2), "3 led nothing yet");
    let decision = create_partitions::decide(&cluster.view(), &request(4, &[&[2, 1]])).unwrap();
    cluster.commit(decision);
    assert_eq!(cluster.image.partition_count(), 4);
    assert_eq!(Image::from_snapshot(&cluster.image.to_snapshot()).unwrap(), cluster.image);
}

/// Scripts search for these words.
#[test]
fn error_messages_match_kafka() {
    let mut cluster = Cluster::of(&[1, 2]);
    cluster.topic("old", &[&[1]], &[]);
    cluster.topic("a.b", &[&[1]], &[]);
    let message_for = |topic: NewTopic| {
        let response = create_topics::decide(&cluster.view(), &create(vec![topic])).unwrap().response;
        response.topics[0].error.clone().unwrap_or_default().message
    };
    for (topic, words) in [
        (placed("old", 1, 1), "Topic 'old' already exists."),
        (placed("a_b", 1, 1), "Topic 'a_b' collides with existing topic: a.b"),
        (
            placed("t", 1, 3),
            "The target replication factor of 3 cannot be reached because only 2 broker(s) are registered.",
        ),
        (new_topic("t", &[&[1, 9]], &[]), "includes broker 9, but no such broker is registered."),
        (new_topic("t", &[&[1]], &[("retention", "1")]), "Unknown topic config name: retention"),
        (
            new_topic("t", &[&[1]], &[("retention.ms", "x")]),
            "Invalid value x for configuration retention.ms: ",
        ),
    ] {
        let message = message_for(topic);
        assert!(message.contains(words), "{message}");
    }
    let grow = |topic: &str, total_count| {
        let request = CreatePartitionsRequest { topic: topic.into(), total_count, ..Default::default() };
        create_partitions::decide(&cluster.view(), &request).unwrap_err().message
    };
    assert_eq!(grow("old", 1), "Topic already has 1 partition(s).");
    assert!(grow("old", 0).ends_with("currently has 1 partition(s); 0 would not be an increase."));
    assert!(grow("none", 1).starts_with("This server does not host this topic-partition"));
}

#[test]
fn a_protected_topic_stays_until_that_is_lifted() {
    let mut cluster = Cluster::of(&[1]);
    let id = cluster.topic("orders", &[&[1]], &[("delete.protection", "true")]);
    let by_name = DeleteTopicsRequest { names: vec!["orders".into()], ..Default::default() };
    let by_id = DeleteTopicsRequest { topic_ids: vec![id.to_wire()], ..Default::default() };
    for request in [&by_name, &by_id] {
        let decision = delete_topics::decide(&cluster.view(), request).unwrap();
        assert!(decision.records.is_empty());
        let error = decision.response.topics[0].error.clone().unwrap();
        assert_eq!(error.name, "POLICY_VIOLATION");
        let lifts = "`vltava configs alter --topic orders --delete-config delete.protection`";
        assert!(error.message.contains(lifts), "{}", error.message);
    }
    let lift = AlterConfigsRequest {
        target: Some(ProtoTarget { resource: ConfigResource::Topic.into(), name: "orders".into() }),
        clear: vec!["delete.protection".into()],
        ..AlterConfigsRequest::default()
    };
    let lifted = alter_configs::decide(&cluster.view(), &lift).unwrap();
    cluster.commit(lifted);
    let decision = delete_topics::decide(&cluster.view(), &by_id).unwrap();
    cluster.commit(decision);
    assert!(cluster.image.topic(id).is_none());
}

#[test]
fn a_controller_with_deletion_disabled_deletes_no_topic() {
    let mut cluster = Cluster::of(&[1]);
    cluster.topic("orders", &[&[1]], &[]);
    cluster.settings.can_delete_topics = false;
    let request = DeleteTopicsRequest { names: vec!["orders".into()], ..Default::default() };
    let refusal = delete_topics::decide(&cluster.view(), &request).err().unwrap();
    assert!(refusal.message.contains("delete.topic.enable"), "{refusal}");
}
