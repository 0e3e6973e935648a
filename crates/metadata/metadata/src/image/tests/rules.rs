//! What replay refuses, one rule at a time.

use vltava_model::{
    BrokerEpoch, ClusterId, DirectoryId, IncarnationId, LeaderEpoch, Level, MetadataOffset, NodeId,
    PartitionEpoch, PartitionIndex, ProducerId, TopicId, TopicPartition,
};
use vltava_proto::v1::metadata_record::Record;
use vltava_proto::v1::{LevelRecord, MetadataRecord};

use crate::error::{RecordError, ReplayError};
use crate::image::{
    BrokerImage, BrokerState, ConfigTarget, DamagedReplica, Image, LeaderRecovery, METADATA_VERSION,
    PartitionImage,
};
use crate::record;

const TOPIC: TopicId = TopicId::new(7);

fn node(id: u32) -> NodeId {
    NodeId::new(id)
}

fn of(partition: u32) -> TopicPartition {
    TopicPartition::new(TOPIC, PartitionIndex::new(partition))
}

fn nodes(ids: &[u32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId::new).collect()
}

fn damaged(ids: &[u32]) -> Vec<DamagedReplica> {
    let damaged =
        |id: &u32| DamagedReplica { node: node(*id), what: "a flipped bit".into(), was_eligible: false };
    ids.iter().map(damaged).collect()
}

fn partition() -> PartitionImage {
    PartitionImage {
        replicas: nodes(&[1, 2, 3]),
        isr: nodes(&[1, 2, 3]),
        leader: Some(node(1)),
        directories: vec![None; 3],
        ..PartitionImage::default()
    }
}

fn broker(id: u32, epoch: u64) -> BrokerImage {
    BrokerImage {
        node_id: node(id),
        broker_epoch: BrokerEpoch::new(epoch),
        incarnation: IncarnationId::new(epoch.into()),
        endpoints: Vec::new(),
        rack: None,
        directories: vec![DirectoryId::new(u128::from(id) + 100)],
        state: BrokerState::Active,
        stored_epochs: Default::default(),
        reverted_directories: Vec::new(),
    }
}

/// One topic of two partitions, one broker.
fn image() -> Image {
    let mut image = Image::empty();
    let records = [
        record::cluster(ClusterId::new(1)),
        record::broker(&broker(1, 1)),
        record::partition(of(0), &partition()),
        record::partition(of(1), &partition()),
        record::topic(TOPIC, "t"),
    ];
    image.apply(MetadataOffset::ZERO, &records).unwrap();
    image
}

/// The error for a record; the image must stay unchanged.
fn replay_error(image: &Image, record: MetadataRecord) -> RecordError {
    let mut tried = image.clone();
    let result = tried.apply(image.offset(), &[record::feature("x", 1), record]);
    assert_eq!(&tried, image, "a refused entry leaves nothing behind");
    match result {
        Err(ReplayError::Inconsistent { at, reason }) => {
            assert_eq!(at, image.offset().next());
            reason
        }
        other => panic!("{other:?}"),
    }
}

fn changed(change: impl Fn(&mut PartitionImage)) -> MetadataRecord {
    let mut after = partition();
    after.partition_epoch = PartitionEpoch::new(1);
    change(&mut after);
    record::partition(of(0), &after)
}

#[test]
fn records_must_follow_the_image_offset() {
    let mut image = image();
    let base = MetadataOffset::new(3);
    let expected = image.offset();
    assert_eq!(image.apply(base, &[]), Err(ReplayError::WrongBase { expected, given: base }));
    let unknown = MetadataRecord { record: None };
    assert_eq!(image.apply(expected, &[unknown]), Err(ReplayError::UnknownRecord { at: expected }));
}

#[test]
fn epochs_of_a_partition_move_by_one() {
    let image = image();
    let what = |record| match replay_error(&image, record) {
        RecordError::Epoch { what, .. } => what,
        other => panic!("{other}"),
    };
    assert_eq!(what(changed(|it| it.partition_epoch = PartitionEpoch::ZERO)), "partition epoch");
    assert_eq!(what(changed(|it| it.partition_epoch = PartitionEpoch::new(2))), "partition epoch");
    assert_eq!(what(changed(|it| it.leader = Some(node(2)))), "leader epoch");
    assert_eq!(what(changed(|it| it.leader = None)), "leader epoch");
    let mut image = image;
    let moved = changed(|it| (it.leader, it.leader_epoch) = (Some(node(2)), LeaderEpoch::new(1)));
    image.apply(image.offset(), &[moved]).unwrap();
    assert_eq!(image.partition(of(0)).unwrap().leader, Some(node(2)));
}

#[test]
fn a_leader_epoch_can_jump_forward() {
    let mut image = image();
    let jump = changed(|it| it.leader_epoch = LeaderEpoch::new(9));
    image.apply(image.offset(), &[jump]).unwrap();
    let back = changed(|it| it.partition_epoch = PartitionEpoch::new(2));
    assert!(matches!(replay_error(&image, back), RecordError::Epoch { what: "leader epoch", .. }));
}

#[test]
fn a_partition_must_not_contradict_itself() {
    let mut image = image();
    image.apply(image.offset(), &[record::level(Level::HIGHEST)]).unwrap();
    let contradictions: [&dyn Fn(&mut PartitionImage); 16] = [
        &|it| it.replicas.clear(),
        &|it| it.replicas = nodes(&[1, 1, 2]),
        &|it| it.isr = nodes(&[1, 4]),
        &|it| it.isr = nodes(&[1, 1]),
        &|it| it.elr = nodes(&[1]),
        &|it| (it.isr, it.elr) = (nodes(&[1]), nodes(&[4])),
        &|it| it.directories = vec![None],
        &|it| it.adding = nodes(&[9]),
        &|it| it.adding = nodes(&[1, 2, 3]),
        &|it| it.removing = nodes(&[3, 2, 1]),
        &|it| it.last_known_elr = nodes(&[2, 2]),
        &|it| it.damaged = damaged(&[4]),
        &|it| it.damaged = damaged(&[2]),
        &|it| (it.isr, it.damaged) = (nodes(&[1]), damaged(&[2, 2])),
        &|it| (it.isr, it.elr, it.emptied) = (nodes(&[1]), nodes(&[2]), nodes(&[2])),
        &|it| {
            (it.isr, it.elr, it.leader) = (nodes(&[2]), nodes(&[3]), Some(node(1)));
            it.leader_epoch = LeaderEpoch::new(1);
        },
    ];
    for (i, contradiction) in contradictions.iter().enumerate() {
        assert!(matches!(replay_error(&image, changed(contradiction)), RecordError::Partition { .. }), "{i}");
    }
    let recovering = changed(|it| {
        (it.isr, it.leader_recovery) = (Vec::new(), LeaderRecovery::Recovering);
    });
    image.apply(image.offset(), &[recovering]).unwrap();
}

#[test]
fn a_new_replica_counts_once_it_has_been_in_sync() {
    let mut grows = partition();
    assert_eq!((grows.effective_replica_count(), grows.is_reassigning()), (3, false));
    (grows.adding, grows.emptied) = (nodes(&[2, 3]), nodes(&[2, 3]));
    assert_eq!((grows.effective_replica_count(), grows.is_reassigning()), (1, true));
    grows.emptied = nodes(&[3]);
    assert_eq!(grows.effective_replica_count(), 2);
    let moves = PartitionImage { adding: nodes(&[3]), removing: nodes(&[1]), ..partition() };
    assert!(moves.original().eq(nodes(&[1, 2])) && moves.target().eq(nodes(&[2, 3])));
    assert_eq!(moves.effective_replica_count(), 2, "it needs no more of them in sync than before");
}

#[test]
fn partitions_appear_in_order_and_in_their_first_epochs() {
    let image = image();
    assert!(matches!(replay_error(&image, record::partition(of(3), &partition())), RecordError::Missing(_)));
    let later = PartitionImage { partition_epoch: PartitionEpoch::new(1), ..partition() };
    assert!(matches!(replay_error(&image, record::partition(of(2), &later)), RecordError::Missing(_)));
    let gone = TopicPartition::new(TopicId::new(8), PartitionIndex::ZERO);
    assert!(matches!(replay_error(&image, record::partition(gone, &later)), RecordError::Missing(_)));
}

#[test]
fn topic_ids_and_names_are_unique() {
    let image = image();
    assert!(matches!(replay_error(&image, record::topic(TOPIC, "other")), RecordError::Exists(_)));
    assert!(matches!(replay_error(&image, record::topic(TopicId::new(8), "t")), RecordError::Exists(_)));
    assert!(matches!(replay_error(&image, record::topic(TopicId::new(8), "")), RecordError::Malformed(_)));
    assert!(matches!(replay_error(&image, record::topic_removed(TopicId::new(8))), RecordError::Missing(_)));
    let target = ConfigTarget::Topic("other".into());
    assert!(matches!(
        replay_error(&image, record::config(&target, "retention.ms", Some("1"))),
        RecordError::Missing(_)
    ));
}

#[test]
fn a_topic_is_invisible_until_its_record() {
    let mut image = Image::empty();
    let delta = image.apply(image.offset(), &[record::partition(of(0), &partition())]).unwrap();
    assert!(delta.is_empty() && image.partition(of(0)).is_none() && image.partition_count() == 0);
    assert_eq!(image.unfinished_topics().collect::<Vec<_>>(), [TOPIC]);
    let mut given_up = image.clone();
    given_up.apply(given_up.offset(), &[record::topic_removed(TOPIC)]).unwrap();
    assert_eq!(given_up.unfinished_topics().count(), 0);

    image.apply(image.offset(), &[record::partition(of(1), &partition())]).unwrap();
    let delta = image.apply(image.offset(), &[record::topic(TOPIC, "t")]).unwrap();
    assert_eq!(delta.partitions().len(), 2);
    assert_eq!(delta.local_changes(node(1)).leaders.len(), 2);
    assert_eq!(delta.local_changes(node(2)).followers.len(), 2);
    assert!(delta.local_changes(node(4)).is_empty());
    assert_eq!(image.unfinished_topics().count(), 0);
}

#[test]
fn a_recreated_topic_is_a_different_topic() {
    let mut image = image();
    let again = TopicId::new(8);
    let records = [
        record::topic_removed(TOPIC),
        record::partition(TopicPartition::new(again, PartitionIndex::ZERO), &partition()),
        record::topic(again, "t"),
    ];
    let changes = image.apply(image.offset(), &records).unwrap().local_changes(node(1));
    assert_eq!(changes.deleted.len(), 1);
    assert_eq!((changes.deleted[0].id, changes.deleted[0].partitions.len()), (TOPIC, 2));
    assert_eq!(changes.leaders.len(), 1);
    assert_eq!(changes.leaders[0].partition.topic, again);
    assert!(changes.leaders[0].before.is_none());
}

#[test]
fn configs_are_removed_with_their_target() {
    let mut image = image();
    let topic = ConfigTarget::Topic("t".into());
    let of_broker = ConfigTarget::Broker(node(1));
    let set = |target| record::config(target, "retention.ms", Some("5"));
    let records = [set(&topic), set(&of_broker), set(&ConfigTarget::Cluster)];
    let delta = image.apply(image.offset(), &records).unwrap();
    assert_eq!(delta.local_changes(node(2)).reconfigured, [TOPIC]);
    assert_eq!(
        image.topic_config(image.topic_named("t").unwrap(), None, &|_| None).unwrap().retention_ms,
        Some(5)
    );
    let records = [record::topic_removed(TOPIC), record::broker_removed(node(1), BrokerEpoch::new(1))];
    image.apply(image.offset(), &records).unwrap();
    assert_eq!(image.configs().targets().collect::<Vec<_>>(), [&ConfigTarget::Cluster]);
}

#[test]
fn specific_config_layers_override_general_ones() {
    let mut image = image();
    let file = |name: &str| (name == "log.retention.ms").then_some("1");
    let retention = |image: &Image| {
        image
            .topic_config(image.topic_named("t").unwrap(), Some(node(1)), &|name| file(name))
            .unwrap()
            .retention_ms
    };
    assert_eq!(retention(&image), Some(1));
    let layers = [
        (ConfigTarget::Cluster, "log.retention.ms", "2"),
        (ConfigTarget::Broker(node(1)), "log.retention.ms", "3"),
        (ConfigTarget::Topic("t".into()), "retention.ms", "4"),
    ];
    for (target, name, value) in layers {
        image.apply(image.offset(), &[record::config(&target, name, Some(value))]).unwrap();
        assert_eq!(retention(&image).map(|ms| ms.to_string()).as_deref(), Some(value));
    }
}

#[test]
fn broker_epochs_do_not_go_back_and_name_one_process() {
    let mut image = image();
    image.apply(image.offset(), &[record::broker(&broker(1, 5))]).unwrap();
    assert!(matches!(replay_error(&image, record::broker(&broker(1, 4))), RecordError::Epoch { .. }));
    let other = BrokerImage { incarnation: IncarnationId::new(99), ..broker(1, 5) };
    assert!(matches!(replay_error(&image, record::broker(&other)), RecordError::Exists(_)));
    let gone = record::broker_removed(node(1), BrokerEpoch::new(4));
    assert!(matches!(replay_error(&image, gone), RecordError::Missing(_)));
}

#[test]
fn identities_are_fixed_and_producer_ids_grow() {
    let mut image = image();
    assert!(matches!(replay_error(&image, record::cluster(ClusterId::new(2))), RecordError::Exists(_)));
    let ids = |next| record::producer_ids(node(1), BrokerEpoch::new(1), ProducerId::new(next));
    image.apply(image.offset(), &[ids(1000)]).unwrap();
    assert!(matches!(replay_error(&image, ids(1000)), RecordError::Epoch { .. }));
    assert!(matches!(replay_error(&image, ids(10)), RecordError::Epoch { .. }));
}

#[test]
fn an_old_snapshot_is_refused() {
    let mut image = image();
    let mut old = image.to_snapshot();
    old.offset -= 1;
    assert!(matches!(image.load_snapshot(&old), Err(ReplayError::SnapshotBehind { .. })));
    let mut twice = image.to_snapshot();
    twice.records.push(twice.records[0].clone());
    let before = image.clone();
    assert!(matches!(image.load_snapshot(&twice), Err(ReplayError::Inconsistent { .. })));
    assert_eq!(image, before);
}

#[test]
fn the_feature_level_only_rises() {
    let mut image = image();
    assert_eq!(image.level(), Level::FIRST);
    let internal = record::topic_of_kind(TopicId::new(8), "__consumer_offsets", true);
    let group = ConfigTarget::Group("billing".into());
    let config = record::config(&group, "consumer.session.timeout.ms", Some("50000"));
    let moves = changed(|it| it.removing = nodes(&[3]));
    // Release 0.1.0 reads this kind of record, which therefore can't set any other level.
    image.apply(image.offset(), &[record::level(Level::FIRST)]).unwrap();
    assert!(matches!(replay_error(&image, record::feature(METADATA_VERSION, 2)), RecordError::Epoch { .. }));

    image.apply(image.offset(), &[record::level(Level::HIGHEST), internal, config, moves]).unwrap();
    assert_eq!(image.reassigning_partitions().collect::<Vec<_>>(), [of(0)]);
    assert_eq!(image.configs().value(&group, "consumer.session.timeout.ms"), Some("50000"));
    assert_eq!(image.level(), Level::HIGHEST);
    assert_eq!(image.features().level(METADATA_VERSION), Some(Level::HIGHEST.get()));
    assert!(image.topic(TopicId::new(8)).unwrap().is_internal);
    for lower in
        [record::level(Level::FIRST), record::level(Level::HIGHEST), record::feature(METADATA_VERSION, 0)]
    {
        assert!(matches!(replay_error(&image, lower), RecordError::Epoch { .. }));
    }
    assert_eq!(Image::from_snapshot(&image.to_snapshot()).unwrap(), image);
}

#[test]
fn an_unknown_level_names_the_release_that_it_needs() {
    let mut image = image();
    let level = Level::HIGHEST.get() + 1;
    let release = "9.9.0".to_owned();
    let later = MetadataRecord { record: Some(Record::Level(LevelRecord { level, release })) };
    let refused = image.apply(image.offset(), &[later]).unwrap_err();
    assert!(refused.needs_later_release());
    assert!(refused.to_string().contains("install release 9.9.0 or later"), "{refused}");
    let contradiction = image.apply(image.offset(), &[record::topic(TOPIC, "t")]).unwrap_err();
    assert!(!contradiction.needs_later_release());
}

#[test]
fn a_deleted_topic_keeps_its_id_and_frees_its_name() {
    let mut image = image();
    let deletion = crate::Deletion {
        offset: image.offset(),
        time_ms: None,
        is_by_hand: false,
        configs: Default::default(),
    };
    let deleted = record::topic_state(TOPIC, "t", Some(&deletion), &[]);
    let restored = record::topic_state(TOPIC, "t", None, &[]);
    assert!(matches!(replay_error(&image, restored.clone()), RecordError::Missing(_)));
    let changes = image.apply(image.offset(), &[deleted]).unwrap().local_changes(node(2));
    assert!(changes.deleted.is_empty() && changes.reconfigured == [TOPIC], "{changes:?}");
    assert!(matches!(replay_error(&image, record::topic(TOPIC, "u")), RecordError::Exists(_)));
    image.apply(image.offset(), &[record::topic(TopicId::new(99), "t")]).unwrap();
    assert!(matches!(replay_error(&image, restored), RecordError::Exists(_)));
}

#[test]
fn an_unreadable_limit_falls_back_to_the_next_layer_and_spares_the_others() {
    let mut image = image();
    let broker = ConfigTarget::Broker(node(1));
    let records = [
        record::config(&broker, "max.connections", Some("many")),
        record::config(&broker, "max.connections.per.ip", Some("3")),
        record::config(&ConfigTarget::Cluster, "max.connections", Some("7")),
    ];
    image.apply(image.offset(), &records).unwrap();
    let limits = image.broker_limits(node(1), &|_| None);
    assert_eq!((limits.connections, limits.connections_per_address), (7, 3));
}

#[test]
fn a_stopped_broker_has_a_clock_vote_and_an_evacuated_one_has_none_until_it_returns() {
    use vltava_proto::v1::{BrokerAbsence, HealingRecord};

    let mut image = image();
    let fenced = |id: u32| BrokerImage { state: BrokerState::Fenced, ..broker(id, id.into()) };
    let absences = vec![
        BrokerAbsence { node_id: 2, ..BrokerAbsence::default() },
        BrokerAbsence { node_id: 3, is_evacuated: true, ..BrokerAbsence::default() },
    ];
    let records = [
        record::level(Level::HIGHEST),
        record::broker(&fenced(2)),
        record::broker(&fenced(3)),
        record::healing(HealingRecord { absences, ..HealingRecord::default() }),
    ];
    image.apply(image.offset(), &records).unwrap();
    assert_eq!([1, 2, 3, 4].map(|id| image.has_clock_vote(node(id))), [true, true, false, false]);
    image.apply(image.offset(), &[record::broker(&broker(3, 3))]).unwrap();
    assert!(image.has_clock_vote(node(3)));
}
