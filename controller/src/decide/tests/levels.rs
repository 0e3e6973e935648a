//! Feature levels: which nodes block an upgrade, which can join, and what needs a level.

use std::collections::BTreeSet;

use vltava_metadata::{Image, record};
use vltava_model::{ErrorCode, Level, LevelRange, MetadataOffset, NodeId};
use vltava_proto::v1::{
    AlterConfigsRequest, ConfigResource, ConfigTarget, CreateInternalTopicRequest, CreatePartitionsRequest,
    CreateTopicsRequest, DeleteTopicsRequest, FinalizeUpgradeRequest, FinalizeUpgradeResponse,
};

use super::cluster::*;
use crate::decide::finalize_upgrade::ControllerLevels;
use crate::decide::upgrade_data::DataUpgrade;
use crate::decide::*;

const OFFSETS: &str = "__consumer_offsets";

/// A cluster that was made by release 0.6.0, whose brokers have these levels; one without any has no session.
fn upgraded(brokers: &[(u32, Option<LevelRange>)]) -> Cluster {
    let mut cluster = Cluster::at(Level::LOWEST);
    for (node, levels) in brokers {
        cluster.start(*node, 1);
        if let Some(levels) = levels {
            let session =
                cluster.liveness.connected(NodeId::new(*node), incarnation_of(*node, 1), cluster.now);
            cluster.liveness.set_levels(NodeId::new(*node), session, *levels);
        }
    }
    cluster
}

fn voter(node: u32, levels: Option<LevelRange>) -> ControllerLevels {
    ControllerLevels { node: NodeId::new(node), is_voter: true, levels }
}

fn finalize(
    cluster: &Cluster,
    controllers: &[ControllerLevels],
    validate_only: bool,
) -> Result<Decision<FinalizeUpgradeResponse>, Refusal> {
    finalize_upgrade::decide(&cluster.view(), controllers, &FinalizeUpgradeRequest { validate_only })
}

#[test]
fn the_level_rises_once_every_node_can_read_it() {
    let new = Some(LevelRange::SUPPORTED);
    let mut cluster = upgraded(&[(1, new), (2, new)]);
    let controllers = [voter(1, new)];
    let validated = finalize(&cluster, &controllers, true).unwrap();
    assert!(validated.records.is_empty());
    let Decision { response: found, .. } = validated;
    assert_eq!((found.level, found.highest_level), (6, Level::HIGHEST.get()));
    assert!(found.nodes.len() == 3 && found.nodes.iter().all(|node| node.problem.is_empty()), "{found:?}");

    let raised = finalize(&cluster, &controllers, false).unwrap();
    let raised = cluster.commit(raised);
    assert_eq!((raised.level, raised.metadata_offset), (Level::HIGHEST.get(), cluster.image.offset().get()));
    assert_eq!(cluster.image.level(), Level::HIGHEST);
    let again = finalize(&cluster, &[voter(1, new), voter(2, None)], false).unwrap();
    assert!(again.records.is_empty(), "the level is final, even with a node down");
}

#[test]
fn an_old_or_unreachable_node_blocks_the_upgrade() {
    let new = Some(LevelRange::SUPPORTED);
    let old = LevelRange::new(Level::FIRST, Level::LOWEST);
    let highest = Level::HIGHEST;
    let release = Level::HIGHEST.release().unwrap();
    let too_old =
        format!("broker 2: it reads feature levels up to 6, not {highest}: install release {release}");
    for (broker, controller, why) in [
        (old, new, &*too_old),
        (None, new, "broker 2: it is not connected"),
        (new, old, "controller 3: it reads"),
        (new, None, "controller 3: it does not answer"),
    ] {
        let cluster = upgraded(&[(1, new), (2, broker)]);
        let controllers = [voter(1, new), voter(3, controller)];
        let refused = finalize(&cluster, &controllers, false).unwrap_err();
        assert!(refused.message.contains(why), "{refused}");
        let found = finalize(&cluster, &controllers, true).unwrap().response;
        assert_eq!(found.nodes.iter().filter(|node| !node.problem.is_empty()).count(), 1, "{found:?}");
    }
    let later = LevelRange::new(Level::FIRST, Level::new(Level::HIGHEST.get() + 1).unwrap());
    let refused = finalize(&upgraded(&[(1, new)]), &[voter(1, new), voter(2, later)], false).unwrap_err();
    assert!(refused.message.contains("controller 1: "), "this one is itself too old: {refused}");
}

#[test]
fn a_broker_that_cannot_read_the_level_does_not_join() {
    let mut old = registration(1, 1);
    old.levels = None;
    assert!(register_broker::decide(&Cluster::at(Level::LOWEST).view(), &old).is_err());
    old.levels = LevelRange::new(Level::FIRST, Level::LOWEST).map(Into::into);
    assert!(register_broker::decide(&Cluster::at(Level::LOWEST).view(), &old).is_ok());
    let refused = register_broker::decide(&Cluster::new().view(), &old).unwrap_err();
    assert_eq!(refused.code, ErrorCode::UnsupportedVersion);
    let release = Level::HIGHEST.release().unwrap();
    assert!(refused.message.contains(&format!("install release {release} or later")), "{refused}");
}

/// Controller 1 activates on data of this level, with these brokers and other controllers.
fn upgrade_data(
    level: u32,
    brokers: &[u32],
    others: &[ControllerLevels],
    upgrade: &DataUpgrade,
) -> Result<(), String> {
    let mut cluster = Cluster::at(Level::LOWEST);
    for node in brokers {
        cluster.start(*node, 1);
    }
    let mut records = vec![record::cluster(CLUSTER), record::level(Level::new(level).unwrap())];
    records.extend(cluster.image.brokers().map(|broker| record::broker(broker)));
    let old = Image::empty().replayed(MetadataOffset::ZERO, &records).unwrap();
    let controllers = [&[voter(1, Some(LevelRange::SUPPORTED))], others].concat();
    let raise = upgrade_data::decide(&old, upgrade, NodeId::new(1), &controllers)?;
    assert_eq!(old.replayed(old.offset(), &[raise]).unwrap().level(), Level::LOWEST);
    Ok(())
}

#[test]
fn older_data_is_raised_without_consent_only_if_no_other_process_can_use_it() {
    let silent = DataUpgrade::default();
    let consenting = DataUpgrade { has_consent: true, ..silent.clone() };
    let in_one_process = DataUpgrade { has_all_nodes: true, ..silent.clone() };
    assert_eq!(upgrade_data(5, &[1], &[], &silent), Ok(()));
    for (brokers, others) in [(&[1, 2][..], &[][..]), (&[1], &[voter(2, None)])] {
        let refused = upgrade_data(5, brokers, others, &silent).unwrap_err();
        assert!(refused.contains("upgrade finalize") && refused.contains("--upgrade-data"), "{refused}");
        assert_eq!(upgrade_data(5, brokers, others, &consenting), Ok(()));
        assert_eq!(upgrade_data(5, brokers, others, &in_one_process), Ok(()));
    }
    let running = [voter(2, Some(LevelRange::OF_FIRST_RELEASE))];
    assert!(
        upgrade_data(1, &[1], &running, &consenting).unwrap_err().contains("Controller 2 is still running")
    );
}

#[test]
fn a_variable_that_would_begin_to_delete_data_needs_consent() {
    let leftover =
        DataUpgrade { has_all_nodes: true, deleting_variables: vec!["log.retention.ms"], has_consent: false };
    assert!(upgrade_data(2, &[1], &[], &leftover).unwrap_err().contains("log.retention.ms"));
    assert_eq!(upgrade_data(3, &[1], &[], &leftover), Ok(()), "it applies already");
    assert_eq!(upgrade_data(2, &[1], &[], &DataUpgrade { has_consent: true, ..leftover }), Ok(()));
}

fn create_request(cluster: &Cluster) -> CreateInternalTopicRequest {
    CreateInternalTopicRequest {
        broker_id: 1,
        broker_epoch: cluster.epoch(1).get(),
        name: OFFSETS.into(),
        partition_count: 4,
        replication_factor: 3,
        ..CreateInternalTopicRequest::default()
    }
}

#[test]
fn brokers_create_internal_topics_on_demand() {
    let mut cluster = Cluster::of(&[1, 2]);
    let decision = create_internal_topic::decide(&cluster.view(), &create_request(&cluster)).unwrap();
    cluster.commit(decision);
    let topic = cluster.image.topic_named(OFFSETS).unwrap();
    assert!(topic.is_internal);
    assert_eq!((topic.partition_count(), topic.replication_factor()), (4, 2), "there are two brokers");
    let again = create_internal_topic::decide(&cluster.view(), &create_request(&cluster)).unwrap();
    assert!(again.records.is_empty());

    let refused = |request: &CreateInternalTopicRequest, cluster: &Cluster| {
        create_internal_topic::decide(&cluster.view(), request).unwrap_err().code
    };
    let mut other = create_request(&cluster);
    other.name = "orders".into();
    assert_eq!(refused(&other, &cluster), ErrorCode::InvalidRequest);
    other.broker_epoch += 1;
    assert_eq!(refused(&other, &cluster), ErrorCode::StaleBrokerEpoch);
}

#[test]
fn internal_topics_get_more_replicas_when_brokers_join() {
    let mut cluster = Cluster::of(&[1]);
    let decision = create_internal_topic::decide(&cluster.view(), &create_request(&cluster)).unwrap();
    cluster.commit(decision);
    let id = cluster.image.topic_named(OFFSETS).unwrap().id;
    cluster.start(2, 1);
    cluster.start(3, 1);
    let decision = create_internal_topic::decide(&cluster.view(), &create_request(&cluster)).unwrap();
    cluster.commit(decision);
    let all: Vec<_> = (0..4).map(|index| cluster.partition(id, index)).collect();
    assert!(
        all.iter().all(|it| it.replicas.len() == 3 && it.isr == [NodeId::new(1)] && it.adding.len() == 2)
    );
    let preferred: BTreeSet<_> = all.iter().filter_map(|it| it.preferred_leader()).collect();
    assert_eq!(preferred.len(), 3, "one broker does not coordinate all groups for good");
    assert_eq!(cluster.summary(id).2, [0; 0], "the first broker goes on alone");

    // A replica counts once it has been in sync.
    let joins = cluster.alter(1, id, &[1, 2]);
    let decision = alter_partitions::decide(&cluster.view(), &joins).unwrap();
    cluster.commit(decision);
    assert_eq!(cluster.partition(id, 0).effective_replica_count(), 2);
    let leaves = cluster.alter(1, id, &[1]);
    let decision = alter_partitions::decide(&cluster.view(), &leaves).unwrap();
    cluster.commit(decision);
    assert_eq!(cluster.summary(id), (Some(1), vec![1], vec![2], 0));
    let again = create_internal_topic::decide(&cluster.view(), &create_request(&cluster)).unwrap();
    assert!(again.records.is_empty());
}

#[test]
fn clients_do_not_touch_internal_topics() {
    let mut cluster = Cluster::of(&[1]);
    let topic = new_topic(OFFSETS, &[&[1]], &[]);
    let create = CreateTopicsRequest { topics: vec![topic], validate_only: false, topic_ids: Vec::new() };
    let created = create_topics::decide(&cluster.view(), &create).unwrap();
    assert!(created.records.is_empty());
    assert_eq!(error_of(&created.response.topics[0].error), "INVALID_TOPIC_EXCEPTION");

    let decision = create_internal_topic::decide(&cluster.view(), &create_request(&cluster)).unwrap();
    cluster.commit(decision);
    let id = cluster.image.topic_named(OFFSETS).unwrap().id;
    let delete = DeleteTopicsRequest {
        names: vec![OFFSETS.into()],
        topic_ids: vec![id.to_wire()],
        ..Default::default()
    };
    let deleted = delete_topics::decide(&cluster.view(), &delete).unwrap();
    assert!(deleted.records.is_empty());
    assert!(deleted.response.topics.iter().all(|it| error_of(&it.error) == "INVALID_TOPIC_EXCEPTION"));
    let grow = CreatePartitionsRequest {
        topic: OFFSETS.into(),
        total_count: 9,
        ..CreatePartitionsRequest::default()
    };
    let grown = create_partitions::decide(&cluster.view(), &grow).unwrap_err();
    let alter = AlterConfigsRequest {
        target: Some(ConfigTarget { resource: ConfigResource::Topic.into(), name: OFFSETS.into() }),
        set: [("retention.ms".to_owned(), "1".to_owned())].into(),
        ..AlterConfigsRequest::default()
    };
    let altered = alter_configs::decide(&cluster.view(), &alter).unwrap_err();
    assert_eq!([grown.code, altered.code], [ErrorCode::InvalidTopicException, ErrorCode::InvalidConfig]);
}
