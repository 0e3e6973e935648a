//! Configs and their consequences.

use vltava_metadata::ConfigTarget;
use vltava_model::ErrorCode;
use vltava_proto::v1::metadata_record::Record;
use vltava_proto::v1::{
    AlterConfigsRequest, ConfigResource, ConfigTarget as ProtoTarget, CreateInternalTopicRequest,
};

use super::cluster::*;
use crate::decide::*;

pub(super) fn request(
    resource: ConfigResource,
    name: &str,
    set: &[(&str, &str)],
    clear: &[&str],
) -> AlterConfigsRequest {
    AlterConfigsRequest {
        target: Some(ProtoTarget { resource: resource.into(), name: name.into() }),
        set: set.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
        clear: clear.iter().map(|name| (*name).to_owned()).collect(),
        validate_only: false,
    }
}

fn code(cluster: &Cluster, request: &AlterConfigsRequest) -> ErrorCode {
    alter_configs::decide(&cluster.view(), request).unwrap_err().code
}

#[test]
fn bad_configs_get_clear_errors() {
    let mut cluster = Cluster::of(&[1]);
    cluster.topic("t", &[&[1]], &[]);
    let topic = |set: &[(&str, &str)], clear: &[&str]| request(ConfigResource::Topic, "t", set, clear);
    assert_eq!(code(&cluster, &topic(&[("retention.m", "1")], &[])), ErrorCode::InvalidConfig);
    assert_eq!(code(&cluster, &topic(&[("retention.ms", "soon")], &[])), ErrorCode::InvalidConfig);
    assert_eq!(code(&cluster, &topic(&[], &["retention.m"])), ErrorCode::InvalidConfig);
    assert_eq!(
        code(&cluster, &topic(&[("retention.ms", "1")], &["retention.ms"])),
        ErrorCode::InvalidRequest
    );
    let long = format!("{}1", "0".repeat(2_000));
    assert_eq!(code(&cluster, &topic(&[("retention.ms", &long)], &[])), ErrorCode::InvalidConfig);
    let unknown = request(ConfigResource::Topic, "u", &[], &[]);
    assert_eq!(code(&cluster, &unknown), ErrorCode::UnknownTopicOrPartition);
    let unknown = request(ConfigResource::Broker, "9", &[], &[]);
    assert_eq!(code(&cluster, &unknown), ErrorCode::ResourceNotFound);
    assert_eq!(code(&cluster, &request(ConfigResource::Broker, "x", &[], &[])), ErrorCode::InvalidRequest);
    assert_eq!(code(&cluster, &AlterConfigsRequest::default()), ErrorCode::InvalidRequest);
}

#[test]
fn configs_are_set_and_cleared_once() {
    let mut cluster = Cluster::of(&[1]);
    cluster.topic("t", &[&[1]], &[]);
    let target = ConfigTarget::Topic("t".into());
    let set = request(ConfigResource::Topic, "t", &[("retention.ms", " 5 "), ("flush.ms", "9")], &[]);
    let mut dry = set.clone();
    dry.validate_only = true;
    assert!(alter_configs::decide(&cluster.view(), &dry).unwrap().records.is_empty());
    let response = cluster.commit(alter_configs::decide(&cluster.view(), &set).unwrap());
    assert_eq!(response.metadata_offset, cluster.image.offset().get());
    assert_eq!(cluster.image.configs().value(&target, "retention.ms"), Some("5"));
    assert!(alter_configs::decide(&cluster.view(), &set).unwrap().records.is_empty());
    let clear = request(ConfigResource::Topic, "t", &[], &["retention.ms", "segment.ms"]);
    let decision = alter_configs::decide(&cluster.view(), &clear).unwrap();
    assert_eq!(decision.records.len(), 1, "what is not set needs no clearing");
    cluster.commit(decision);
    assert_eq!(cluster.image.configs().value(&target, "retention.ms"), None);
}

#[test]
fn a_smaller_min_isr_clears_elrs_before_it_is_recorded() {
    let mut cluster = Cluster::of(&[1, 2]);
    let own = cluster.topic("own", &[&[1, 2]], &[("min.insync.replicas", "2")]);
    let common = cluster.topic("common", &[&[1, 2]], &[]);
    for topic in [own, common] {
        cluster.set_isr(1, topic, &[1]);
        assert_eq!(cluster.summary(topic).2, [2]);
    }
    let lower = request(ConfigResource::Cluster, "", &[("min.insync.replicas", "1")], &[]);
    let decision = alter_configs::decide(&cluster.view(), &lower).unwrap();
    assert_eq!(decision.records.len(), 2);
    assert!(matches!(decision.records[0].record, Some(Record::Partition(_))), "the ELR goes first");
    cluster.commit(decision);
    assert_eq!((cluster.summary(own).2, cluster.summary(common).2), (vec![2], vec![]));

    let lower = request(ConfigResource::Topic, "own", &[], &["min.insync.replicas"]);
    cluster.commit(alter_configs::decide(&cluster.view(), &lower).unwrap());
    assert_eq!(cluster.summary(own).2, Vec::<u32>::new());
}

#[test]
fn an_unclean_election_that_is_allowed_happens() {
    let mut cluster = Cluster::of(&[1, 2]);
    let topic = cluster.topic("t", &[&[1, 2]], &[("min.insync.replicas", "1")]);
    cluster.set_isr(1, topic, &[1]);
    cluster.fence(1);
    assert_eq!(cluster.summary(topic), (None, vec![], vec![1], 1));
    let allow = request(ConfigResource::Topic, "t", &[("unclean.leader.election.enable", "true")], &[]);
    let decision = alter_configs::decide(&cluster.view(), &allow).unwrap();
    assert!(matches!(decision.records[0].record, Some(Record::Config(_))), "it is allowed first");
    cluster.commit(decision);
    assert_eq!(cluster.summary(topic), (Some(2), vec![2], vec![], 2));
}

#[test]
fn the_config_file_is_the_last_layer() {
    let mut cluster = Cluster::of(&[1, 2]);
    cluster.settings.file = [("min.insync.replicas".to_owned(), "1".to_owned())].into();
    let topic = cluster.topic("t", &[&[1, 2]], &[]);
    cluster.set_isr(1, topic, &[1]);
    assert_eq!(cluster.summary(topic).2, Vec::<u32>::new());
}

#[test]
fn inconsistent_configs_are_refused_whichever_is_changed() {
    let mut cluster = Cluster::of(&[1]);
    let alter = |set: &[(&str, &str)], clear: &[&str]| request(ConfigResource::Cluster, "", set, clear);
    let heartbeat = |ms| alter(&[("broker.heartbeat.interval.ms", ms)], &[]);
    assert_eq!(code(&cluster, &heartbeat("1501")), ErrorCode::InvalidConfig);
    cluster.settings.file = [("broker.session.timeout.ms".to_owned(), "9000".to_owned())].into();
    cluster.commit(alter_configs::decide(&cluster.view(), &heartbeat("4500")).unwrap());
    assert_eq!(
        code(&cluster, &alter(&[("broker.session.timeout.ms", "8000")], &[])),
        ErrorCode::InvalidConfig
    );
    let both = alter(&[("broker.session.timeout.ms", "8000")], &["broker.heartbeat.interval.ms"]);
    cluster.commit(alter_configs::decide(&cluster.view(), &both).unwrap());
    // With a controller whose config file conflicts, unrelated configs can still be changed.
    cluster.settings.file = [("broker.heartbeat.interval.ms".to_owned(), "5000".to_owned())].into();
    alter_configs::decide(&cluster.view(), &alter(&[("num.partitions", "3")], &[])).unwrap();
}

#[test]
fn groups_have_configs_of_their_own() {
    let set = |name: &str| request(ConfigResource::Group, "billing", &[(name, "50000")], &[]);
    let mut cluster = Cluster::new();
    assert_eq!(code(&cluster, &set("retention.ms")), ErrorCode::InvalidConfig);
    for id in ["", &"g".repeat(1 << 15)] {
        assert_eq!(code(&cluster, &request(ConfigResource::Group, id, &[], &[])), ErrorCode::InvalidRequest);
    }
    let decision = alter_configs::decide(&cluster.view(), &set("consumer.session.timeout.ms")).unwrap();
    cluster.commit(decision);
    let target = ConfigTarget::Group("billing".into());
    assert_eq!(cluster.image.configs().value(&target, "consumer.session.timeout.ms"), Some("50000"));
}

#[test]
fn subscriptions_to_client_metrics_are_limited() {
    let subscribe = |name: &str| request(ConfigResource::ClientMetrics, name, &[("metrics", "*")], &[]);
    let mut cluster = Cluster::new();
    for name in ["", "a\nb", &"s".repeat(256)] {
        assert_eq!(code(&cluster, &subscribe(name)), ErrorCode::InvalidRequest);
    }
    for number in 0..100 {
        let decision = alter_configs::decide(&cluster.view(), &subscribe(&number.to_string())).unwrap();
        cluster.commit(decision);
    }
    assert_eq!(code(&cluster, &subscribe("more")), ErrorCode::InvalidConfig);
    assert!(alter_configs::decide(&cluster.view(), &subscribe("7")).is_ok());
}

/// Kafka's tools throttle replicas through topic configs, also on internal topics.
#[test]
fn configs_that_could_lose_data_of_internal_topics_are_refused() {
    let mut cluster = Cluster::of(&[1]);
    let made = CreateInternalTopicRequest {
        broker_id: 1,
        broker_epoch: cluster.epoch(1).get(),
        name: "__consumer_offsets".into(),
        partition_count: 1,
        replication_factor: 1,
        configs: [("cleanup.policy".to_owned(), "compact".to_owned())].into(),
    };
    let decision = create_internal_topic::decide(&cluster.view(), &made).unwrap();
    cluster.commit(decision);
    let alter = |set: &[(&str, &str)], clear: &[&str]| {
        request(ConfigResource::Topic, "__consumer_offsets", set, clear)
    };
    let throttled = ("leader.replication.throttled.replicas", "0:1");
    let set = alter(&[throttled, ("segment.bytes", "200000"), ("cleanup.policy", "compact")], &[]);
    let decision = alter_configs::decide(&cluster.view(), &set).unwrap();
    assert_eq!(decision.records.len(), 2, "the policy is set already");
    cluster.commit(decision);
    let clear = alter(&[], &[throttled.0, "follower.replication.throttled.replicas", "retention.ms"]);
    let decision = alter_configs::decide(&cluster.view(), &clear).unwrap();
    assert_eq!(decision.records.len(), 1);
    for harmful in [
        alter(&[("cleanup.policy", "delete")], &[]),
        alter(&[], &["cleanup.policy"]),
        alter(&[("retention.ms", "1"), throttled], &[]),
        alter(&[("min.insync.replicas", "1")], &[]),
    ] {
        let refused = alter_configs::decide(&cluster.view(), &harmful).unwrap_err();
        assert_eq!(refused.code, ErrorCode::InvalidConfig);
        assert!(refused.message.contains("only segment.bytes, "), "{refused}");
    }
}

#[test]
fn the_end_of_a_restore_raises_the_leader_epoch_above_the_old_clusters() {
    let mut cluster = Cluster::of(&[1]);
    let topic = cluster.topic("t", &[&[1]], &[("restore.in.progress", "true")]);
    let open = request(ConfigResource::Topic, "t", &[], &["restore.in.progress"]);
    for _ in 0..2 {
        cluster.commit(alter_configs::decide(&cluster.view(), &open).unwrap());
        assert_eq!(cluster.partition(topic, 0).leader_epoch, vltava_model::LeaderEpoch::FIRST_TAKEOVER);
    }
}
