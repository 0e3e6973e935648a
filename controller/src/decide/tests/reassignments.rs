//! Partition reassignments. `1* -2 +3?` reads: 1 leads, 2 is being removed, 3 is new and not in sync yet.

use vltava_metadata::PartitionImage;
use vltava_model::{ErrorCode, NodeId, PartitionIndex, TopicId};
use vltava_proto::v1::{
    CreateInternalTopicRequest, CreateTopicsRequest, DeleteTopicsRequest, ElectLeadersRequest, ElectionType,
    ListReassignmentsRequest, NamedPartition, NewTopic, PartitionReassignment, ReassignPartitionsRequest,
    ReplicaAssignment, ReplicaObstacle, UnregisterBrokerRequest,
};

use super::cluster::*;
use crate::decide::*;

fn show(partition: &PartitionImage) -> String {
    let mark = |node: &NodeId| {
        let sign = |holds: bool, sign| if holds { sign } else { "" };
        let added = sign(partition.adding.contains(node), "+");
        let goes = sign(partition.removing.contains(node), "-");
        let leads = sign(partition.leader == Some(*node), "*");
        format!("{added}{goes}{node}{leads}{}", sign(!partition.isr.contains(node), "?"))
    };
    partition.replicas.iter().map(mark).collect::<Vec<_>>().join(" ")
}

fn request(topic: &str, target: Option<&[u32]>) -> ReassignPartitionsRequest {
    let partition = Some(NamedPartition { topic: topic.into(), partition: 0 });
    let target = target.map(|brokers| ReplicaAssignment { brokers: brokers.to_vec() });
    let partitions = vec![PartitionReassignment { partition, target }];
    ReassignPartitionsRequest { partitions, ..ReassignPartitionsRequest::default() }
}

impl Cluster {
    /// Reassigns partition 0 of `t`, or cancels that, and returns its state as text.
    fn reassign(&mut self, topic: TopicId, target: Option<&[u32]>) -> String {
        let decision = reassign_partitions::decide(&self.view(), &request("t", target)).unwrap();
        let response = self.commit(decision);
        assert_eq!(response.results[0].error, None);
        assert_eq!(response.metadata_offset, self.image.offset().get());
        show(&self.partition(topic, 0))
    }

    /// The leader reports another ISR.
    fn in_sync(&mut self, topic: TopicId, isr: &[u32]) -> String {
        let leader = self.partition(topic, 0).leader.unwrap().get();
        let decision = alter_partitions::decide(&self.view(), &self.alter(leader, topic, isr)).unwrap();
        let response = self.commit(decision);
        let error = error_of(&response.partitions[0].error);
        assert!(["NONE", "NEW_LEADER_ELECTED"].contains(&error), "{error}");
        show(&self.partition(topic, 0))
    }

    /// What the reassignment of a partition of `t` waits for.
    fn awaited(&self) -> Vec<(u32, ReplicaObstacle)> {
        let listed = list_reassignments::decide(&self.view(), &ListReassignmentsRequest::default()).unwrap();
        assert!(listed.records.is_empty());
        let all = listed.response.reassignments.iter().flat_map(|it| &it.awaited_replicas);
        all.map(|awaited| (awaited.broker_id, awaited.obstacle())).collect()
    }
}

fn moving(replicas: &[u32], brokers: &[u32]) -> (Cluster, TopicId) {
    let mut cluster = Cluster::of(brokers);
    let topic = cluster.topic("t", &[replicas], &[("min.insync.replicas", "2")]);
    (cluster, topic)
}

#[test]
fn a_partition_moves_and_its_leader_goes_last() {
    let (mut cluster, topic) = moving(&[1, 2, 3], &[1, 2, 3, 4, 5, 6]);
    assert_eq!(cluster.reassign(topic, Some(&[4, 5, 6])), "-1* -2 -3 +4? +5? +6?");
    assert_eq!(cluster.reassign(topic, Some(&[4, 5, 6])), "-1* -2 -3 +4? +5? +6?", "again changes nothing");
    assert_eq!(cluster.awaited(), [4, 5, 6].map(|node| (node, ReplicaObstacle::Copying)));
    assert_eq!(cluster.in_sync(topic, &[1, 2, 3, 5, 6]), "-1* -2 -3 +4? +5 +6");
    assert_eq!(cluster.awaited(), [(4, ReplicaObstacle::Copying)]);
    assert_eq!(cluster.in_sync(topic, &[1, 2, 3, 4, 5, 6]), "4* 5 6");
    assert_eq!(cluster.summary(topic), (Some(4), vec![5, 6, 4], vec![], 1));
    assert!(cluster.awaited().is_empty());
}

#[test]
fn dropping_a_replica_raises_the_leader_epoch() {
    let (mut cluster, topic) = moving(&[1, 2], &[1, 2, 3]);
    assert_eq!(cluster.reassign(topic, Some(&[1, 3])), "1* -2 +3?");
    let before = cluster.partition(topic, 0).leader_epoch;
    assert_eq!(cluster.in_sync(topic, &[1, 2, 3]), "1* 3");
    assert_eq!(cluster.partition(topic, 0).leader_epoch, before.next(), "2 could come back, and empty");
}

#[test]
fn a_reordering_completes_at_once() {
    let (mut cluster, topic) = moving(&[1, 2, 3], &[1, 2, 3]);
    assert_eq!(cluster.reassign(topic, Some(&[2, 3, 1])), "2 3 1*");
    let elect = elect_leaders::decide(&cluster.view(), &ElectLeadersRequest::default()).unwrap();
    assert_eq!(cluster.commit(elect).results[0].leader, Some(2));
}

#[test]
fn a_cancelled_reassignment_keeps_new_replicas_while_they_are_needed() {
    let (mut cluster, topic) = moving(&[1, 2, 3], &[1, 2, 3, 4, 5]);
    cluster.reassign(topic, Some(&[4, 5, 3]));
    assert_eq!(cluster.reassign(topic, None), "1* 2 3");

    cluster.reassign(topic, Some(&[4, 5, 3]));
    assert_eq!(cluster.in_sync(topic, &[1, 2, 3, 4]), "-1* -2 +4 +5? 3");
    cluster.fence(2);
    cluster.fence(3);
    assert_eq!(cluster.reassign(topic, None), "1* 2? 3? +-4", "else nobody could write");
    assert_eq!(cluster.awaited(), [2, 3].map(|node| (node, ReplicaObstacle::BrokerDown)));
    cluster.unfence(3);
    assert_eq!(cluster.awaited(), [(2, ReplicaObstacle::BrokerDown), (3, ReplicaObstacle::Copying)]);
    assert_eq!(cluster.in_sync(topic, &[1, 3, 4]), "1* 2? 3");

    let decision = reassign_partitions::decide(&cluster.view(), &request("t", None)).unwrap();
    assert_eq!(error_of(&decision.response.results[0].error), "NO_REASSIGNMENT_IN_PROGRESS");
}

#[test]
fn a_listing_says_why_a_reassignment_is_not_complete() {
    let (mut cluster, topic) = moving(&[1, 2], &[1, 2, 3]);
    cluster.reassign(topic, Some(&[2, 3]));
    cluster.fence(3);
    assert_eq!(cluster.awaited(), [(3, ReplicaObstacle::BrokerDown)]);
    let gone = UnregisterBrokerRequest { node_id: 3 };
    let decision = unregister_broker::decide(&cluster.view(), &gone).unwrap();
    cluster.commit(decision);
    assert_eq!(cluster.awaited(), [(3, ReplicaObstacle::BrokerUnknown)]);
    cluster.start(3, 2);
    cluster.fence(1);
    cluster.fence(2);
    assert_eq!(show(&cluster.partition(topic, 0)), "-1? 2? +3?");
    assert_eq!(cluster.awaited(), [(2, ReplicaObstacle::BrokerDown), (3, ReplicaObstacle::NoLeader)]);
    cluster.unfence(2);
    assert_eq!(cluster.in_sync(topic, &[2, 3]), "2* 3", "it does not wait for a broker that it leaves");
}

#[test]
fn new_replicas_neither_hold_up_writes_nor_lead_before_they_have_the_records() {
    let mut cluster = Cluster::of(&[1, 2]);
    let always = [("min.insync.replicas", "2"), ("unclean.leader.election.enable", "true")];
    let topic = cluster.topic("t", &[&[1]], &always);
    assert_eq!(cluster.reassign(topic, Some(&[2])), "-1* +2?");
    assert_eq!(cluster.partition(topic, 0).effective_replica_count(), 1);
    cluster.fence(1);
    assert_eq!(cluster.summary(topic).0, None, "1 may come back with all records");
    let demand =
        ElectLeadersRequest { r#type: ElectionType::Unclean.into(), ..ElectLeadersRequest::default() };
    let elected = elect_leaders::decide(&cluster.view(), &demand).unwrap();
    assert_eq!(elected.response.results[0].leader, Some(2), "unless somebody gives them up");
    cluster.unfence(1);
    assert_eq!(cluster.in_sync(topic, &[1, 2]), "2*");
}

#[test]
fn impossible_assignments_are_refused_with_the_reason() {
    let mut cluster = Cluster::new();
    for (node, rack) in [(1, "a"), (2, "a"), (3, "b"), (4, "a"), (5, "b")] {
        let mut wanted = registration(node, 1);
        wanted.rack = Some(rack.into());
        let registered = register_broker::decide(&cluster.view(), &wanted).unwrap();
        cluster.commit(registered);
        cluster.unfence(node);
    }
    cluster.topic("t", &[&[1, 3]], &[]);
    cluster.fence(5);
    let refused = |topic: &str, target: &[u32]| {
        let decision = reassign_partitions::decide(&cluster.view(), &request(topic, Some(target))).unwrap();
        assert_eq!(decision.records.is_empty(), decision.response.results[0].error.is_some());
        let error = decision.response.results[0].error.clone().unwrap_or_default();
        (error.name, error.message)
    };
    let cases: [(&[u32], &str, &str); 7] = [
        (&[], "INVALID_REPLICA_ASSIGNMENT", "an empty replica list"),
        (&[1, 1], "INVALID_REPLICA_ASSIGNMENT", "more than once"),
        (&[1, 9], "INVALID_REPLICA_ASSIGNMENT", "no such broker is registered"),
        (&[1, 5], "INVALID_REPLICA_ASSIGNMENT", "is down"),
        (&[1], "INVALID_REPLICATION_FACTOR", "would have 1"),
        // All in one rack: the operator may have a reason.
        (&[1, 2], "", ""),
        (&[4, 3], "", ""),
    ];
    for (target, name, reason) in cases {
        let (code, message) = refused("t", target);
        assert!(code == name && message.contains(reason), "{target:?}: {code}: {message}");
    }
    assert_eq!(refused("nope", &[1]).0, "UNKNOWN_TOPIC_OR_PARTITION");

    let mut fewer = request("t", Some(&[3]));
    fewer.allow_fewer_replicas = true;
    let decision = reassign_partitions::decide(&cluster.view(), &fewer).unwrap();
    cluster.commit(decision);
    let topic = cluster.image.topic_named("t").unwrap();
    assert_eq!(
        (show(topic.partition(PartitionIndex::ZERO).unwrap()), topic.replication_factor()),
        ("3*".into(), 1)
    );
}

#[test]
fn whole_requests_are_refused_beyond_the_limit() {
    let refused = |cluster: &Cluster, request: &ReassignPartitionsRequest| {
        reassign_partitions::decide(&cluster.view(), request).unwrap_err().code
    };
    let mut cluster = Cluster::of(&[1, 2]);
    cluster.settings.max_partitions_per_request = 1;
    let mut many = request("t", None);
    many.partitions.extend(request("u", None).partitions);
    assert_eq!(refused(&cluster, &many), ErrorCode::PolicyViolation);

    cluster.settings.max_partitions_per_request = 2;
    cluster.topic("t", &[&[1]], &[]);
    let mut twice = request("t", Some(&[2]));
    twice.partitions.extend(twice.partitions.clone());
    let decision = reassign_partitions::decide(&cluster.view(), &twice).unwrap();
    assert_eq!(
        (decision.records.len(), error_of(&decision.response.results[1].error)),
        (1, "INVALID_REQUEST")
    );
    twice.validate_only = true;
    assert!(reassign_partitions::decide(&cluster.view(), &twice).unwrap().records.is_empty());
}

#[test]
fn internal_topics_can_be_reassigned_but_not_deleted() {
    let mut cluster = Cluster::of(&[1, 2]);
    let wanted = CreateInternalTopicRequest {
        broker_id: 1,
        broker_epoch: cluster.epoch(1).get(),
        name: "__consumer_offsets".into(),
        partition_count: 1,
        replication_factor: 1,
        ..CreateInternalTopicRequest::default()
    };
    let decision = create_internal_topic::decide(&cluster.view(), &wanted).unwrap();
    cluster.commit(decision);
    let topic = cluster.image.topic_named("__consumer_offsets").unwrap().id;
    let (from, to) = if cluster.summary(topic).0 == Some(1) { (1, 2) } else { (2, 1) };
    let moves = request("__consumer_offsets", Some(&[to]));
    let decision = reassign_partitions::decide(&cluster.view(), &moves).unwrap();
    cluster.commit(decision);
    // The broker that needs the topic asks again meanwhile.
    let decision = create_internal_topic::decide(&cluster.view(), &wanted).unwrap();
    assert!(decision.records.is_empty());
    assert_eq!(cluster.in_sync(topic, &[from, to]), format!("{to}*"));
    let delete = DeleteTopicsRequest { names: vec!["__consumer_offsets".into()], ..Default::default() };
    assert!(delete_topics::decide(&cluster.view(), &delete).unwrap().records.is_empty());
}

#[test]
fn an_exclusive_request_names_the_reassignments_in_progress() {
    let mut cluster = Cluster::of(&[1, 2, 3]);
    for topic in ["t", "u", "v", "w", "x"] {
        cluster.topic(topic, &[&[1]], &[]);
    }
    let alone = |topic: &str| ReassignPartitionsRequest { alone: true, ..request(topic, Some(&[2])) };
    let refusal = |cluster: &Cluster| {
        let refused = reassign_partitions::decide(&cluster.view(), &alone("t")).unwrap_err();
        assert_eq!(refused.code, ErrorCode::ReassignmentInProgress);
        refused.message
    };
    let begins = reassign_partitions::decide(&cluster.view(), &alone("t")).unwrap();
    cluster.commit(begins);
    let again = reassign_partitions::decide(&cluster.view(), &alone("t")).unwrap();
    assert_eq!(again.response.results[0].error, None, "its first response may be lost");
    for topic in ["u", "v", "w", "x"] {
        let decision = reassign_partitions::decide(&cluster.view(), &request(topic, Some(&[2]))).unwrap();
        cluster.commit(decision);
    }
    let text = refusal(&cluster);
    assert!(text.starts_with("a move of 4 partitions (") && text.contains("-0, "), "{text}");
    assert!(
        text.contains(" and 1 more) is in progress") && text.ends_with("`vltava topics reassign --cancel`"),
        "{text}"
    );

    let cordoned = alter_configs::decide(&cluster.view(), &cordon(1, true)).unwrap();
    cluster.commit(cordoned);
    let text = refusal(&cluster);
    assert!(text.starts_with("the decommission of broker 1 (4 partitions) is in progress"), "{text}");
    assert!(text.ends_with("`vltava brokers decommission 1 --cancel`"), "{text}");
}

#[test]
fn a_cordoned_broker_keeps_its_replicas_and_gets_no_new_ones() {
    let (mut cluster, topic) = moving(&[1, 2], &[1, 2, 3, 4]);
    cluster.reassign(topic, Some(&[1, 3]));
    for node in [1, 3, 4] {
        let cordoned = alter_configs::decide(&cluster.view(), &cordon(node, true)).unwrap();
        cluster.commit(cordoned);
    }
    let refused = |cluster: &Cluster, target: &[u32]| {
        let decision = reassign_partitions::decide(&cluster.view(), &request("t", Some(target))).unwrap();
        assert!(decision.records.is_empty());
        decision.response.results[0].error.clone().unwrap().message
    };
    let text = refused(&cluster, &[1, 4]);
    assert!(text.starts_with("broker 4 is cordoned") && text.ends_with("name another one"), "{text}");
    assert_eq!(cluster.in_sync(topic, &[1, 2, 3]), "1* 3", "a reassignment in progress completes");
    cluster.fence(3);
    cluster.unfence(3);
    assert_eq!(cluster.in_sync(topic, &[1, 3]), "1* 3");
    cluster.fence(1);
    assert_eq!(cluster.summary(topic).0, Some(3), "it may lead");

    let create = |assignments: &[&[u32]], replication_factor| {
        let topics = vec![NewTopic { replication_factor, ..new_topic("new", assignments, &[]) }];
        let request = CreateTopicsRequest { topics, validate_only: false, topic_ids: Vec::new() };
        create_topics::decide(&cluster.view(), &request).unwrap().response.topics.remove(0)
    };
    let placed = create(&[], 2).error.unwrap();
    assert!(
        placed.message.contains("1 can accept new replicas: brokers 1, 3, 4 are cordoned"),
        "{}",
        placed.message
    );
    let named = create(&[&[2, 3]], 0).error.unwrap();
    assert!(named.message.contains("broker 3 is cordoned"), "{}", named.message);
    assert_eq!(create(&[], 1).error, None);
}

#[test]
fn internal_topics_wait_for_uncordoned_brokers() {
    let mut cluster = Cluster::of(&[1, 2]);
    let cordoned = alter_configs::decide(&cluster.view(), &cordon(2, true)).unwrap();
    cluster.commit(cordoned);
    let wanted = CreateInternalTopicRequest {
        broker_id: 1,
        broker_epoch: cluster.epoch(1).get(),
        name: "__consumer_offsets".into(),
        partition_count: 1,
        replication_factor: 3,
        ..CreateInternalTopicRequest::default()
    };
    let make = |cluster: &mut Cluster| {
        let decision = create_internal_topic::decide(&cluster.view(), &wanted).unwrap();
        cluster.commit(decision);
        let topic = cluster.image.topic_named("__consumer_offsets").unwrap().clone();
        assert!(!cluster.image.lacks_replicas(&topic, 3), "brokers would ask again for ever");
        raw(&topic.partition(PartitionIndex::ZERO).unwrap().replicas)
    };
    assert_eq!(make(&mut cluster), [1]);
    let open = alter_configs::decide(&cluster.view(), &cordon(2, false)).unwrap();
    cluster.commit(open);
    let mut both = make(&mut cluster);
    both.sort_unstable();
    assert_eq!(both, [1, 2]);
}

#[test]
fn the_new_preferred_replica_leads_soon() {
    let (mut cluster, topic) = moving(&[1, 2], &[1, 2, 3]);
    cluster.reassign(topic, Some(&[3, 1]));
    assert_eq!(cluster.in_sync(topic, &[1, 2, 3]), "3 1*");
    let decision = rebalance_leaders::decide(&cluster.view());
    cluster.commit(decision);
    assert_eq!(show(&cluster.partition(topic, 0)), "3* 1");
}
