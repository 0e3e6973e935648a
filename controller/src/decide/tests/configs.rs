//! Configs and their consequences.

use vltava_metadata::ConfigTarget;
use vltava_model::{ErrorCode, Level};
use vltava_proto::v1::metadata_record::Record;
use vltava_proto::v1::{
    AlterConfigsRequest, ConfigResource, ConfigTarget as ProtoTarget, CreateInternalTopicRequest,
    CreateTopicsRequest, NewTopic,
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
fn a_compression_that_release_0_1_0_does_not_know_waits_until_the_upgrade_is_final() {
    let name = "compression.type";
    for (level, expected) in [(Level::FIRST, Some(ErrorCode::InvalidConfig)), (Level::COMPRESSION, None)] {
        let mut cluster = Cluster::at(level);
        cluster.start(1, 1);
        cluster.topic("t", &[&[1]], &[(name, "producer")]);
        for alter in [
            request(ConfigResource::Topic, "t", &[(name, "zstd")], &[]),
            request(ConfigResource::Cluster, "", &[(name, "zstd")], &[]),
        ] {
            let refused = alter_configs::decide(&cluster.view(), &alter).err().map(|refusal| refusal.code);
            assert_eq!(refused, expected, "{level}");
        }
        let topic = NewTopic {
            name: "u".into(),
            configs: [(name.to_owned(), "zstd".to_owned())].into(),
            ..NewTopic::default()
        };
        let create = CreateTopicsRequest { topics: vec![topic], validate_only: false, topic_ids: Vec::new() };
        let created = create_topics::decide(&cluster.view(), &create).unwrap().response;
        assert_eq!(created.topics[0].error.is_some(), expected.is_some(), "{level}");
    }
}

#[test]
fn groups_have_configs_of_their_own_once_the_upgrade_is_final() {
    let set = |name: &str| request(ConfigResource::Group, "billing", &[(name, "50000")], &[]);
    assert_eq!(
        code(&Cluster::at(Level::FIRST), &set("consumer.session.timeout.ms")),
        ErrorCode::UnsupportedVersion
    );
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
fn subscriptions_to_client_metrics_need_their_level_and_are_limited() {
    let subscribe = |name: &str| request(ConfigResource::ClientMetrics, name, &[("metrics", "*")], &[]);
    assert_eq!(code(&Cluster::at(Level::MIRRORS), &subscribe("all")), ErrorCode::UnsupportedVersion);
    let mut cluster = Cluster::at(Level::CLIENT_METRICS);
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

#[test]
fn logs_are_compacted_only_where_every_node_can_read_them() {
    for (level, expected) in [(Level::FIRST, Some(ErrorCode::InvalidConfig)), (Level::COMPACTION, None)] {
        let mut cluster = Cluster::at(level);
        cluster.start(1, 1);
        cluster.topic("t", &[&[1]], &[("cleanup.policy", "delete")]);
        for (resource, on, name, value) in [
            (ConfigResource::Topic, "t", "cleanup.policy", "compact"),
            (ConfigResource::Topic, "t", "cleanup.policy", "delete,compact"),
            (ConfigResource::Topic, "t", "min.cleanable.dirty.ratio", "0.1"),
            (ConfigResource::Cluster, "", "log.cleanup.policy", "compact"),
        ] {
            let alter = request(resource, on, &[(name, value)], &[]);
            let refused = alter_configs::decide(&cluster.view(), &alter).err();
            assert_eq!(refused.as_ref().map(|refusal| refusal.code), expected, "{level}, {name}");
            assert!(refused.is_none_or(|refusal| refusal.message.contains("vltava upgrade finalize")));
        }
    }
}

#[test]
fn brokers_can_be_cordoned_only_from_that_feature_level() {
    for (level, expected) in [(Level::FIRST, Some(ErrorCode::InvalidConfig)), (Level::CORDONED_BROKERS, None)]
    {
        let mut cluster = Cluster::at(level);
        cluster.start(1, 1);
        let refused = alter_configs::decide(&cluster.view(), &cordon(1, true)).err();
        assert_eq!(refused.as_ref().map(|refusal| refusal.code), expected, "{level}");
        assert!(refused.is_none_or(|refusal| refusal.message.contains("vltava upgrade finalize")));
        alter_configs::decide(&cluster.view(), &cordon(1, false)).unwrap();
    }
}

#[test]
fn retention_until_consumed_needs_its_feature_level() {
    for (level, expected) in
        [(Level::FIRST, Some(ErrorCode::InvalidConfig)), (Level::RETENTION_UNTIL_CONSUMED, None)]
    {
        let mut cluster = Cluster::at(level);
        cluster.start(1, 1);
        cluster.topic("t", &[&[1]], &[]);
        for (resource, on, name) in [
            (ConfigResource::Topic, "t", "retention.until.consumed"),
            (ConfigResource::Cluster, "", "log.retention.until.consumed"),
        ] {
            let alter = request(resource, on, &[(name, "billing,audit")], &[]);
            let refused = alter_configs::decide(&cluster.view(), &alter).err();
            assert_eq!(refused.as_ref().map(|refusal| refusal.code), expected, "{level}, {name}");
            assert!(refused.is_none_or(|refusal| refusal.message.contains("vltava upgrade finalize")));
        }
    }
}

#[test]
fn what_earlier_releases_can_not_read_waits_until_the_upgrade_is_final() {
    let before = Level::new(Level::DELETE_PROTECTION.get() - 1).unwrap();
    for (level, expected) in [(before, Some(ErrorCode::InvalidConfig)), (Level::DELETE_PROTECTION, None)] {
        let mut cluster = Cluster::at(level);
        cluster.start(1, 1);
        cluster.topic("t", &[&[1]], &[]);
        for (name, value) in [
            ("delete.protection", "true"),
            ("max.message.bytes", "104857601"),
            ("deliver.to", "u"),
            ("remote.storage.enable", "true"),
        ] {
            let alter = request(ConfigResource::Topic, "t", &[(name, value)], &[]);
            let refused = alter_configs::decide(&cluster.view(), &alter).err();
            assert_eq!(refused.as_ref().map(|refusal| refusal.code), expected, "{level}, {name}");
            assert!(refused.is_none_or(|refusal| refusal.message.contains("vltava upgrade finalize")));
        }
        let known = [
            ("delete.protection", "false"),
            ("max.message.bytes", "104857600"),
            ("segment.jitter.ms", "5"),
            ("remote.storage.enable", "False"),
        ];
        alter_configs::decide(&cluster.view(), &request(ConfigResource::Topic, "t", &known, &[])).unwrap();
    }
}

#[test]
fn configs_of_level_4_are_refused_at_level_3() {
    for (level, is_refused) in [(3, true), (4, false)] {
        let mut cluster = Cluster::at(Level::new(level).unwrap());
        cluster.start(1, 1);
        cluster.topic("t", &[&[1]], &[]);
        for alter in [
            request(ConfigResource::Topic, "t", &[("unsafe.redrive.enable", "true")], &[]),
            request(ConfigResource::Topic, "t", &[("unsafe.partition.growth.enable", "true")], &[]),
            request(ConfigResource::Group, "g", &[("share.acquire.policy", "kafka")], &[]),
            request(ConfigResource::Topic, "t", &[("leader.preferred.racks", "a")], &[]),
            request(ConfigResource::Broker, "1", &[("drained.leave.isr", "true")], &[]),
        ] {
            let refused = alter_configs::decide(&cluster.view(), &alter).err();
            assert_eq!(refused.is_some(), is_refused, "level {level}, {alter:?}: {refused:?}");
            let message = refused.map(|refusal| refusal.message);
            assert!(message.as_ref().is_none_or(|it| it.contains("vltava upgrade finalize")), "{message:?}");
        }
    }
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
fn a_ratio_with_an_exponent_needs_its_feature_level() {
    for (level, is_accepted) in [(Level::MIRRORS, false), (Level::DYNAMIC_LIMITS, true)] {
        let cluster = Cluster::at(level);
        let alter =
            request(ConfigResource::Cluster, "", &[("log.cleaner.min.cleanable.ratio", "1.0E-4")], &[]);
        assert_eq!(alter_configs::decide(&cluster.view(), &alter).is_ok(), is_accepted, "{level}");
    }
}

#[test]
fn the_journal_age_is_recorded_only_when_every_node_knows_it() {
    for (level, is_accepted) in [(Level::DYNAMIC_LIMITS, false), (Level::JOURNAL_AGE, true)] {
        let alter = request(ConfigResource::Cluster, "", &[("log.journal.max.age.ms", "3600000")], &[]);
        assert_eq!(alter_configs::decide(&Cluster::at(level).view(), &alter).is_ok(), is_accepted, "{level}");
    }
}

#[test]
fn a_group_config_without_an_effect_is_recorded_only_when_every_node_knows_it() {
    for (level, is_accepted) in [(Level::DYNAMIC_LIMITS, false), (Level::IGNORED_GROUP_CONFIGS, true)] {
        let alter = request(ConfigResource::Group, "workers", &[("share.assignment.interval.ms", "0")], &[]);
        assert_eq!(alter_configs::decide(&Cluster::at(level).view(), &alter).is_ok(), is_accepted, "{level}");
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
