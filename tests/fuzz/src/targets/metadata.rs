//! Metadata log entries and snapshots, with records that may contradict each other.
//!
//! Input: a byte (even: a snapshot; odd: entries, each prefixed with a two-byte length), then the data.

use bytes::Bytes;
use prost::Message;
use vltava_metadata::{ConfigTarget, Deletion, FormerName, Image, record};
use vltava_model::access::{
    Acl, AclOperation, PatternType, Permission, QuotaEntity, QuotaKey, ResourceType, ScramCredential,
    ScramKeys, ScramMechanism,
};
use vltava_model::{ClusterId, DirectoryId, Level, MetadataOffset, NodeId, TopicId};
use vltava_proto::v1::metadata_record::Record;
use vltava_proto::v1::{
    BrokerRecord, BrokerState, Endpoint, MetadataEntry, MetadataRecord, MetadataSnapshot, PartitionRecord,
    ProducerIdsRecord,
};

use crate::damage::Script;

pub(super) fn run(input: &[u8]) {
    let Some((&flags, bytes)) = input.split_first() else { return };
    if flags % 2 == 0 {
        let Ok(snapshot) = MetadataSnapshot::decode(bytes) else { return };
        if let Ok(image) = Image::from_snapshot(&snapshot) {
            check_image(&image);
        }
        return;
    }
    let mut image = Image::empty();
    let mut script = Script::new(bytes);
    while !script.is_empty() {
        let length = script.short();
        let Ok(entry) = MetadataEntry::decode(script.bytes(length)) else { continue };
        let before = image.clone();
        match image.apply(MetadataOffset::new(entry.base_offset), &entry.records) {
            Err(_) => {
                assert!(image.to_snapshot() == before.to_snapshot(), "a rejected entry changes nothing")
            }
            Ok(delta) => {
                for node in 0..4 {
                    let _ = delta.local_changes(NodeId::new(node));
                }
            }
        }
    }
    check_image(&image);
}

/// An image survives a round trip through its snapshot, and its indexes agree with its partitions.
fn check_image(image: &Image) {
    let snapshot = image.to_snapshot();
    let bytes = snapshot.encode_to_vec();
    let decoded = MetadataSnapshot::decode(&bytes[..]).expect("what was encoded can be decoded");
    let again = Image::from_snapshot(&decoded).expect("an image's snapshot is consistent");
    assert!(again.to_snapshot().encode_to_vec() == bytes, "a snapshot restores the same image");
    assert_eq!(image.partitions().count(), image.partition_count());
    for node in 0..4 {
        let node = NodeId::new(node);
        let replicas = image.partitions().filter(|(_, partition)| partition.has_replica(node)).count();
        assert_eq!(replicas, image.replica_count(node));
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let records = good_records();
    // With a topic, with a deleted one, and with all other kinds of records.
    let snapshots = [10, 11, records.len()].map(|count| {
        let image = Image::empty().replayed(MetadataOffset::ZERO, &records[..count]);
        let image = image.unwrap_or_else(|error| panic!("the records of the seeds are good: {error}"));
        [&[0][..], &image.to_snapshot().encode_to_vec()].concat()
    });
    let mut entries = vec![1];
    let mut base = 0;
    for chunk in records.chunks(3) {
        let entry = MetadataEntry { base_offset: base, records: chunk.to_vec() }.encode_to_vec();
        base += chunk.len() as u64;
        entries.extend(u16::try_from(entry.len()).expect("entries are small").to_be_bytes());
        entries.extend(entry);
    }
    let mut seeds = [&snapshots[..], &[entries]].concat();
    seeds.extend(records.iter().map(|record| {
        let snapshot = MetadataSnapshot { offset: 1, records: vec![record.clone()] };
        [&[0][..], &snapshot.encode_to_vec()].concat()
    }));
    seeds
}

/// Records that build a small cluster.
fn good_records() -> Vec<MetadataRecord> {
    let directory = |node: u32| Bytes::copy_from_slice(&DirectoryId::new(u128::from(node)).to_bytes());
    let broker = |node: u32| {
        Record::Broker(BrokerRecord {
            node_id: node,
            broker_epoch: u64::from(node) + 3,
            incarnation_id: directory(9),
            endpoints: vec![Endpoint { listener: "GRPC".to_owned(), host: "host".to_owned(), port: 7092 }],
            rack: None,
            directories: vec![directory(node)],
            state: BrokerState::Active.into(),
            ..BrokerRecord::default()
        })
    };
    let topic = TopicId::new(7);
    let partition = |index: u32| {
        Record::Partition(PartitionRecord {
            topic_id: Bytes::copy_from_slice(&topic.to_bytes()),
            partition: index,
            replicas: vec![1, 2],
            isr: vec![1, 2],
            leader: Some(1),
            directories: vec![directory(1), directory(2)],
            ..PartitionRecord::default()
        })
    };
    let producers =
        Record::ProducerIds(ProducerIdsRecord { node_id: 1, broker_epoch: 4, next_producer_id: 1000 });
    let own = |record| MetadataRecord { record: Some(record) };
    let acl = Acl {
        resource: ResourceType::Topic,
        pattern: PatternType::Prefixed,
        name: "or".into(),
        principal: "User:alice".into(),
        host: "*".into(),
        operation: AclOperation::Read,
        permission: Permission::Allow,
    };
    let credential = ScramCredential {
        mechanism: ScramMechanism::Sha256,
        salt: Bytes::from_static(b"salt"),
        iterations: 4096,
        keys: ScramKeys { stored: Bytes::from_static(&[1; 32]), server: Bytes::from_static(&[2; 32]) },
        old: None,
    };
    let entity = QuotaEntity::Client { user: Some(Some("alice".into())), client_id: Some(None) };
    let deletion = Deletion {
        offset: MetadataOffset::new(10),
        time_ms: Some(9),
        is_by_hand: true,
        configs: [("retention.ms".into(), "1h".into())].into(),
    };
    vec![
        record::cluster(ClusterId::new(3)),
        record::feature("metadata.version", 1),
        record::level(Level::HIGHEST),
        own(broker(1)),
        own(broker(2)),
        own(partition(0)),
        own(partition(1)),
        record::topic(topic, "orders"),
        record::config(&ConfigTarget::Topic("orders".into()), "retention.ms", Some("1h")),
        own(producers),
        record::topic_state(topic, "orders", Some(&deletion), &[]),
        record::topic_state(topic, "old", None, &[FormerName { name: "orders".into(), until_ms: Some(9) }]),
        record::topic_removed(topic),
        record::login_secret(&[7; 32]),
        record::acl(&acl),
        record::scram("alice", &credential),
        record::quota(&entity, QuotaKey::ProducerByteRate, Some(1e6)),
    ]
}
