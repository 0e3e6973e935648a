//! Mirrors, and the states of their topics.

use vltava_metadata::{Image, MirroredTopic};
use vltava_model::MirrorState::{self, *};
use vltava_model::{ErrorCode, NodeId, TopicId};
use vltava_proto::v1::change_mirror_request::Change;
use vltava_proto::v1::{
    self, ChangeMirrorRequest, CreatePartitionsRequest, CreatedTopic, MirrorRecord, MirrorTransition,
    MirrorTransitions, MissedOffsets, MissedOffsetsReport, NewMirroredTopic, NewMirroredTopics, NewTopic,
};

use super::cluster::*;
use crate::decide::entries::entries_of;
use crate::decide::*;

const FORBIDDEN: Result<Vec<CreatedTopic>, ErrorCode> = Err(ErrorCode::PolicyViolation);

fn request(change: Change) -> ChangeMirrorRequest {
    ChangeMirrorRequest { name: "old".into(), validate_only: false, change: Some(change) }
}

fn change(cluster: &mut Cluster, change: Change) -> Result<Vec<CreatedTopic>, ErrorCode> {
    let decision =
        change_mirror::decide(&cluster.view(), &request(change)).map_err(|refusal| refusal.code)?;
    let response = cluster.commit(decision);
    assert_eq!(Image::from_snapshot(&cluster.image.to_snapshot()).as_ref(), Ok(&cluster.image));
    Ok(response.topics)
}

fn settings() -> MirrorRecord {
    MirrorRecord { source: "old".into(), source_cluster_id: "kafka".into(), ..MirrorRecord::default() }
}

fn creation(name: &str, partition_count: u32) -> Change {
    let topic = NewTopic {
        partition_count,
        replication_factor: 1,
        ..new_topic(name, &[], &[("cleanup.policy", "compact")])
    };
    let topic = NewMirroredTopic {
        topic: Some(topic),
        source_topic_id: vec![7; 16].into(),
        former_topic_ids: Vec::new(),
    };
    Change::CreateTopics(NewMirroredTopics { topics: vec![topic] })
}

fn transition(topic: TopicId, state: MirrorState) -> MirrorTransition {
    MirrorTransition {
        topic_id: topic.to_wire(),
        state: v1::MirrorState::from(state).into(),
        ends: vec![5],
        ..MirrorTransition::default()
    }
}

fn only(transition: MirrorTransition) -> Change {
    Change::Transitions(MirrorTransitions { topics: vec![transition] })
}

fn mirrored(cluster: &Cluster, topic: TopicId) -> &MirroredTopic {
    cluster.image.mirrors().topic(topic).unwrap()
}

/// A cluster that mirrors the topic `orders`.
fn following() -> (Cluster, TopicId) {
    let mut cluster = Cluster::of(&[1]);
    change(&mut cluster, Change::Put(settings())).unwrap();
    let created = change(&mut cluster, creation("orders", 1)).unwrap();
    (cluster, TopicId::from_slice(&created[0].topic_id).unwrap())
}

#[test]
fn settings_need_a_plain_file_name_and_the_current_version() {
    let (mut cluster, _) = following();
    let current = cluster.image.mirrors().get("old").unwrap().to_record();
    for (record, error) in [
        (settings(), None),
        (MirrorRecord { paused: true, ..settings() }, Some(ErrorCode::PolicyViolation)),
        (MirrorRecord { source: "../other".into(), ..current.clone() }, Some(ErrorCode::InvalidRequest)),
        (
            MirrorRecord { source_cluster_id: "other".into(), ..current.clone() },
            Some(ErrorCode::PolicyViolation),
        ),
        (MirrorRecord { paused: true, ..current.clone() }, None),
        (current, Some(ErrorCode::InvalidUpdateVersion)),
    ] {
        assert_eq!(change(&mut cluster, Change::Put(record.clone())).err(), error, "{record:?}");
    }
}

/// KAFKA-12254.
#[test]
fn a_topic_never_exists_without_its_configs_and_state() {
    let (mut cluster, _) = following();
    let decision = change_mirror::decide(&cluster.view(), &request(creation("users", 3))).unwrap();
    for entry in entries_of(decision.records, 1) {
        assert!(cluster.image.topic_named("users").is_none());
        cluster.apply(&entry);
    }
    let topic = cluster.image.topic_named("users").unwrap();
    assert_eq!(cluster.image.own_config(topic, "cleanup.policy"), Some("compact"));
    assert_eq!(mirrored(&cluster, topic.id).state, Following);
}

fn replacement(topic: TopicId, name: &str, replication_factor: u32) -> Change {
    let Change::CreateTopics(mut creation) = creation(name, 3) else { unreachable!() };
    let mut copy = creation.topics.remove(0);
    copy.topic.as_mut().unwrap().replication_factor = replication_factor;
    let topic_id = topic.to_wire();
    Change::ReplaceTopic(v1::TopicReplacement { topic_id, copy: Some(copy), time_ms: Some(5) })
}

#[test]
fn the_name_of_a_replaced_topic_is_never_free() {
    for retention_ms in ["0", "60000"] {
        let (mut cluster, _) = following();
        let target = vltava_metadata::ConfigTarget::Cluster;
        cluster.apply(&[vltava_metadata::record::config(
            &target,
            "deleted.topic.retention.ms",
            Some(retention_ms),
        )]);
        let old = cluster.topic("own", &[&[1]], &[("delete.protection", "true")]);
        change(&mut cluster, only(MirrorTransition { attach: true, ..transition(old, Stopped) })).unwrap();
        let decision = change_mirror::decide(&cluster.view(), &request(replacement(old, "own", 1))).unwrap();
        for entry in entries_of(decision.records, 1) {
            assert_eq!(cluster.image.topic_named("own").unwrap().id, old);
            cluster.apply(&entry);
        }
        let new = cluster.image.topic_named("own").unwrap().clone();
        assert_eq!((new.partition_count(), mirrored(&cluster, new.id).state), (3, Following));
        assert_eq!(cluster.image.own_config(&new, "cleanup.policy"), Some("compact"));
        assert_eq!(cluster.image.own_config(&new, "delete.protection"), None);
        assert_eq!(cluster.image.last_deleted("own").is_some(), retention_ms != "0");
        assert!(cluster.image.mirrors().get("old").unwrap().deleted_topics.is_empty());

        let retried = change(&mut cluster, replacement(old, "own", 1)).unwrap();
        assert_eq!(TopicId::from_slice(&retried[0].topic_id), Some(new.id));
    }
}

#[test]
fn a_replacement_deletes_nothing_if_its_copy_is_refused_or_another_topic_has_the_name() {
    let (mut cluster, orders) = following();
    cluster.topic("own", &[&[1]], &[]);
    let before = cluster.image.clone();
    for (name, replicas, error) in
        [("orders", 2, "INVALID_REPLICATION_FACTOR"), ("own", 1, "TOPIC_ALREADY_EXISTS")]
    {
        let topics = change(&mut cluster, replacement(orders, name, replicas)).unwrap();
        assert_eq!(error_of(&topics[0].error), error);
        assert_eq!(cluster.image, before);
    }
}

#[test]
fn only_the_mirror_adds_partitions_and_it_adopts_no_topic() {
    let (mut cluster, orders) = following();
    let growth = CreatePartitionsRequest { topic: "orders".into(), total_count: 2, ..Default::default() };
    assert_eq!(
        create_partitions::decide(&cluster.view(), &growth).unwrap_err().code,
        ErrorCode::PolicyViolation
    );
    change(&mut cluster, creation("orders", 3)).unwrap();
    assert_eq!(cluster.image.topic(orders).unwrap().partition_count(), 3);
    cluster.topic("own", &[&[1]], &[]);
    assert_eq!(error_of(&change(&mut cluster, creation("own", 1)).unwrap()[0].error), "TOPIC_ALREADY_EXISTS");
}

#[test]
fn each_change_raises_the_epochs_once_and_a_promotion_is_final() {
    let (mut cluster, orders) = following();
    let late_failure = MirrorTransition {
        expected_version: Some(mirrored(&cluster, orders).version),
        ..transition(orders, Failed)
    };
    assert_eq!(change(&mut cluster, only(transition(orders, Promoted))), FORBIDDEN);
    assert_eq!(change(&mut cluster, Change::Delete(true)), FORBIDDEN);
    for (epoch, state) in [1, 2, 3, 1 << 24].into_iter().zip([Paused, Following, Stopped, Promoted]) {
        for _ in 0..2 {
            change(&mut cluster, only(transition(orders, state))).unwrap();
            assert_eq!(cluster.partition(orders, 0).leader_epoch.get(), epoch);
        }
        assert!(change(&mut cluster, only(late_failure.clone())).is_err());
    }
    assert_eq!(change(&mut cluster, only(transition(orders, Stopped))), FORBIDDEN);
    let promoted = mirrored(&cluster, orders).clone();
    change(&mut cluster, Change::Delete(true)).unwrap();
    assert_eq!(*mirrored(&cluster, orders), MirroredTopic { mirror: None, ..promoted });
}

#[test]
fn shards_learn_a_state_even_if_the_epochs_are_never_written() {
    let (mut cluster, orders) = following();
    let decision =
        change_mirror::decide(&cluster.view(), &request(only(transition(orders, Stopped)))).unwrap();
    let delta = cluster.image.apply(cluster.image.offset(), &decision.records[..1]).unwrap();
    assert_eq!(delta.local_changes(NodeId::new(1)).reconfigured, [orders]);
}

#[test]
fn a_primary_is_attached_only_on_request_and_can_be_detached() {
    let (mut cluster, _) = following();
    let own = cluster.topic("own", &[&[1]], &[]);
    assert_eq!(change(&mut cluster, only(transition(own, Stopped))), FORBIDDEN);
    for _ in 0..2 {
        change(&mut cluster, only(MirrorTransition { attach: true, ..transition(own, Stopped) })).unwrap();
        assert!(mirrored(&cluster, own).is_demoted);
    }
    for _ in 0..2 {
        change(&mut cluster, only(MirrorTransition { detach: true, ..transition(own, Promoted) })).unwrap();
        assert_eq!(mirrored(&cluster, own).mirror, None);
    }
}

#[test]
fn a_cutover_rules_out_a_handover_to_an_older_log() {
    let (mut cluster, copy) = following();
    let own = cluster.topic("own", &[&[1]], &[]);
    for (topic, state, attach, is_ruled_out) in [
        (copy, Paused, false, false),
        (copy, Stopped, false, true),
        (own, Stopped, true, false),
        (own, Following, false, true),
    ] {
        change(&mut cluster, only(MirrorTransition { attach, ..transition(topic, state) })).unwrap();
        let partition = cluster.partition(topic, 0);
        assert_eq!(partition.unclean_epoch, is_ruled_out.then_some(partition.leader_epoch), "{state:?}");
    }
}

#[test]
fn a_late_attachment_does_not_stop_a_topic_that_follows() {
    let (mut cluster, topic) = following();
    let late = MirrorTransition { attach: true, ..transition(topic, Stopped) };
    assert_eq!(change(&mut cluster, only(late)), Err(ErrorCode::InvalidUpdateVersion));
    assert_eq!(mirrored(&cluster, topic).state, Following);
}

#[test]
fn a_deleted_topic_is_excluded_and_comes_back_paused_or_as_an_ordinary_topic() {
    let (mut cluster, orders) = following();
    cluster.delete(&["orders"]);
    assert_eq!(error_of(&change(&mut cluster, creation("orders", 1)).unwrap()[0].error), "POLICY_VIOLATION");
    assert_eq!(cluster.image.mirrors().get("old").unwrap().deleted_copies["orders"].to_bytes(), [7; 16]);
    cluster.undelete("orders", None, "").unwrap();
    assert_eq!(mirrored(&cluster, orders).state, Paused);
    assert!(cluster.image.mirrors().get("old").unwrap().deleted_topics.is_empty());
    cluster.delete(&["orders"]);
    cluster.undelete("orders", None, "surplus").unwrap();
    assert!(!cluster.image.mirrors().is_read_only(orders));
    assert_eq!(cluster.image.mirrors().topics_of("old").count(), 0);
}

#[test]
fn missed_ranges_are_merged_and_bounded_and_stay_until_they_are_cleared() {
    let (mut cluster, orders) = following();
    let report = |start| {
        Change::Missed(MissedOffsetsReport {
            topic_id: orders.to_wire(),
            offsets: Some(MissedOffsets { partition: 0, start, end: start + 5 }),
            leader_epoch: 0,
        })
    };
    for start in (0..100).map(|number| number * 10).chain([990, 995]) {
        change(&mut cluster, report(start)).unwrap();
    }
    change(&mut cluster, only(transition(orders, Paused))).unwrap();
    assert_eq!(change(&mut cluster, report(2_000)), Err(ErrorCode::FencedLeaderEpoch));
    let missed = &mirrored(&cluster, orders).missed;
    assert_eq!((missed.len(), missed[63].start.get(), missed[63].end.get()), (64, 990, 1_000));
    change(&mut cluster, only(MirrorTransition { clear_missed: true, ..transition(orders, Paused) }))
        .unwrap();
    assert!(mirrored(&cluster, orders).missed.is_empty());
}

#[test]
fn a_cut_is_made_once_in_one_entry_with_its_epoch_and_outlives_the_mirror_state() {
    let (mut cluster, orders) = following();
    let own = cluster.topic("own", &[&[1]], &[]);
    let cut = |cluster: &Cluster, topic, offset| MirrorTransition {
        cuts: vec![v1::LogCut { offset, ..v1::LogCut::default() }],
        expected_version: Some(mirrored(cluster, topic).version),
        ..transition(topic, Following)
    };
    let of_copy = only(cut(&cluster, orders, 3));
    assert_eq!(change(&mut cluster, of_copy), Err(ErrorCode::InvalidUpdateVersion));
    for offset in [3, 8] {
        change(&mut cluster, only(MirrorTransition { attach: true, ..transition(own, Stopped) })).unwrap();
        let unguarded = only(MirrorTransition { expected_version: None, ..cut(&cluster, own, offset) });
        assert_eq!(change(&mut cluster, unguarded), Err(ErrorCode::InvalidUpdateVersion));
        let topics = vec![cut(&cluster, own, offset), transition(orders, Paused)];
        let both = Change::Transitions(MirrorTransitions { topics });
        let decision = change_mirror::decide(&cluster.view(), &request(both.clone())).unwrap();
        assert_eq!(entries_of(decision.records, 1)[0].len(), 2);
        change(&mut cluster, both.clone()).unwrap();
        let epoch = cluster.image.topic(own).unwrap().partitions().next().unwrap().1.leader_epoch;
        for later in [both, only(transition(own, Stopped)), only(transition(own, Promoted))] {
            change(&mut cluster, later).unwrap();
            let cuts =
                mirrored(&cluster, own).truncations.all().iter().map(|it| (it.offset.get(), it.leader_epoch));
            assert_eq!(Vec::from_iter(cuts), [(offset, epoch)]);
        }
    }
}

#[test]
fn missed_tombstones_outlast_a_resume_and_a_failover() {
    let (mut cluster, orders) = following();
    let report = Change::MissedTombstones(orders.to_wire());
    change(&mut cluster, report).unwrap();
    for state in [Paused, Following, Stopped, Promoted, Stopped, Following] {
        let step = MirrorTransition {
            clear_missed: true,
            failover: true,
            attach: mirrored(&cluster, orders).state == Promoted,
            ..transition(orders, state)
        };
        change(&mut cluster, only(step)).unwrap();
        assert!(mirrored(&cluster, orders).may_lack_tombstones, "{state}");
    }
}
