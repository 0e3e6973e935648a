//! Constructors of records, which hide the oneofs and byte fields.

use vltava_model::access::{Acl, QuotaEntity, QuotaKey, ScramCredential, ScramMechanism};
use vltava_model::{
    BrokerEpoch, ClusterId, Level, MetadataOffset, NodeId, ProducerId, TopicId, TopicPartition,
};
use vltava_proto::v1::{
    ActivationRecord, BrokerRemovedRecord, ClockRecord, ClusterRecord, ConfigRecord, FeatureRecord,
    HealingRecord, LevelRecord, LoginSecretRecord, MetadataRecord, MirrorRemovedRecord, ProducerIdsRecord,
    RemovalsConfirmedRecord, RemovedTopicRecord, ScramRemovedRecord, TopicRecord, TopicRemovedRecord,
    TopicStateRecord, UsedEpochsRecord, metadata_record::Record,
};

use crate::access::{acl_to_proto, credential_to_proto, quota_to_proto};
use crate::image::{
    BrokerImage, ConfigTarget, Deletion, FormerName, METADATA_VERSION, Mirror, MirroredTopic, PartitionImage,
    RecordedStore, RecordedTier,
};

fn wrap(record: Record) -> MetadataRecord {
    MetadataRecord { record: Some(record) }
}

pub fn cluster(id: ClusterId) -> MetadataRecord {
    wrap(Record::Cluster(ClusterRecord { cluster_id: id.to_wire() }))
}

/// A feature's level; 0 switches it off.
pub fn feature(name: &str, level: u32) -> MetadataRecord {
    wrap(Record::Feature(FeatureRecord { name: name.into(), level }))
}

/// The cluster's feature level, encoded so that a release that knows no higher level can read it.
pub fn level(level: Level) -> MetadataRecord {
    match level {
        Level::FIRST => feature(METADATA_VERSION, level.get()),
        level => {
            let release = level.release().unwrap_or_default().to_owned();
            wrap(Record::Level(LevelRecord { level: level.get(), release }))
        }
    }
}

/// A broker's complete state.
pub fn broker(broker: &BrokerImage) -> MetadataRecord {
    wrap(Record::Broker(broker.to_record()))
}

/// Unregisters a broker.
pub fn broker_removed(node: NodeId, epoch: BrokerEpoch) -> MetadataRecord {
    wrap(Record::BrokerRemoved(BrokerRemovedRecord { node_id: node.get(), broker_epoch: epoch.get() }))
}

/// Creates a topic that is not internal.
pub fn topic(id: TopicId, name: &str) -> MetadataRecord {
    topic_of_kind(id, name, false)
}

pub fn topic_of_kind(id: TopicId, name: &str, internal: bool) -> MetadataRecord {
    wrap(Record::Topic(TopicRecord { topic_id: id.to_wire(), name: name.into(), internal }))
}

pub fn topic_removed(id: TopicId) -> MetadataRecord {
    wrap(Record::TopicRemoved(TopicRemovedRecord { topic_id: id.to_wire() }))
}

pub fn removed_topic(id: TopicId, offset: MetadataOffset) -> MetadataRecord {
    wrap(Record::RemovedTopic(RemovedTopicRecord { topic_id: id.to_wire(), metadata_offset: offset.get() }))
}

/// All registered brokers have deleted the topics that were removed before `offset`.
pub fn removals_confirmed(offset: MetadataOffset) -> MetadataRecord {
    wrap(Record::RemovalsConfirmed(RemovalsConfirmedRecord { metadata_offset: offset.get() }))
}

pub fn used_epochs(record: UsedEpochsRecord) -> MetadataRecord {
    wrap(Record::UsedEpochs(record))
}

pub fn activation(record: ActivationRecord) -> MetadataRecord {
    wrap(Record::Activation(record))
}

pub fn clock(record: ClockRecord) -> MetadataRecord {
    wrap(Record::Clock(record))
}

/// A topic that is deleted and kept or, without a deletion, restored.
pub fn topic_state(
    id: TopicId,
    name: &str,
    deletion: Option<&Deletion>,
    former_names: &[FormerName],
) -> MetadataRecord {
    wrap(Record::TopicState(TopicStateRecord {
        topic_id: id.to_wire(),
        name: name.into(),
        deletion: deletion.map(Deletion::to_proto),
        former_names: former_names.iter().map(FormerName::to_proto).collect(),
    }))
}

/// A partition's complete state.
pub fn partition(of: TopicPartition, image: &PartitionImage) -> MetadataRecord {
    wrap(Record::Partition(image.to_record(of)))
}

/// A configuration value; `None` clears it.
pub fn config(target: &ConfigTarget, name: &str, value: Option<&str>) -> MetadataRecord {
    let (resource, resource_name) = target.to_proto();
    wrap(Record::Config(ConfigRecord {
        resource: resource.into(),
        resource_name,
        name: name.into(),
        value: value.map(str::to_owned),
    }))
}

/// Producer ids below `next` are allocated, the last block to this broker.
pub fn producer_ids(node: NodeId, epoch: BrokerEpoch, next: ProducerId) -> MetadataRecord {
    wrap(Record::ProducerIds(ProducerIdsRecord {
        node_id: node.get(),
        broker_epoch: epoch.get(),
        next_producer_id: next.get(),
    }))
}

pub fn acl(acl: &Acl) -> MetadataRecord {
    wrap(Record::Acl(acl_to_proto(acl)))
}

pub fn acl_removed(acl: &Acl) -> MetadataRecord {
    wrap(Record::AclRemoved(acl_to_proto(acl)))
}

/// Sets a user's credential for one mechanism.
pub fn scram(user: &str, credential: &ScramCredential) -> MetadataRecord {
    wrap(Record::Scram(credential_to_proto(user, credential)))
}

/// Removes a user's credential for one mechanism.
pub fn scram_removed(user: &str, mechanism: ScramMechanism) -> MetadataRecord {
    let mechanism = mechanism.number().into();
    wrap(Record::ScramRemoved(ScramRemovedRecord { name: user.to_owned(), mechanism }))
}

/// A quota; `None` removes it.
pub fn quota(entity: &QuotaEntity, key: QuotaKey, value: Option<f64>) -> MetadataRecord {
    wrap(Record::Quota(quota_to_proto(entity, key, value)))
}

/// The secret that all nodes share.
pub fn login_secret(secret: &[u8; 32]) -> MetadataRecord {
    wrap(Record::LoginSecret(LoginSecretRecord { secret: secret.to_vec().into() }))
}

pub fn remote_store(store: &RecordedStore) -> MetadataRecord {
    wrap(Record::RemoteStore(store.to_record()))
}

pub fn tier(tier: RecordedTier) -> MetadataRecord {
    wrap(Record::Tier(tier.to_record()))
}

pub fn mirror(mirror: &Mirror) -> MetadataRecord {
    wrap(Record::Mirror(mirror.to_record()))
}

pub fn mirror_removed(name: &str) -> MetadataRecord {
    wrap(Record::MirrorRemoved(MirrorRemovedRecord { name: name.into() }))
}

pub fn mirrored_topic(topic: &MirroredTopic) -> MetadataRecord {
    wrap(Record::MirroredTopic(topic.to_record()))
}

pub fn healing(healing: HealingRecord) -> MetadataRecord {
    wrap(Record::Healing(healing))
}
