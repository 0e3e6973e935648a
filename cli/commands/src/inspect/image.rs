//! A metadata image as tables or JSON.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::Serialize;
use vltava_health::healing::kind_name;
use vltava_metadata::{ConfigTarget, Image};
use vltava_model::access::ScramCredential;

use super::image_healing::HealingRecordView;
use super::image_mirrors::MirrorsView;
use super::image_tiers::TiersView;
use crate::output::{Rows, numbers, or_dash};
use crate::quotas::Quota;
use crate::text::one_line;
use crate::{acls, quotas};

#[derive(Serialize)]
pub struct ImageView {
    metadata_offset: u64,
    cluster_id: Option<String>,
    features: BTreeMap<String, u32>,
    next_producer_id: u64,
    brokers: Vec<Broker>,
    topics: Vec<Topic>,
    /// Those that can be restored, the oldest first.
    deleted_topics: Vec<DeletedTopic>,
    configs: Vec<Config>,
    acls: Vec<acls::Entry>,
    users: Vec<User>,
    quotas: Vec<Quota>,
    #[serde(flatten)]
    tiers: TiersView,
    #[serde(flatten)]
    mirrors: MirrorsView,
    healing: HealingRecordView,
    /// The ids of removed topics whose replicas some broker may still have.
    removed_topics: Vec<String>,
    /// The highest leader epochs of deleted topics, by their names.
    used_epochs: BTreeMap<String, u32>,
    /// The ids of the controllers' latest activations, by their metadata offsets.
    activations: BTreeMap<u64, String>,
    /// The periods in which the cluster was down or which its clocks skipped, in milliseconds since 1970.
    clock_gaps_ms: Vec<Range<i64>>,
}

/// A SCRAM credential without its keys.
#[derive(Serialize)]
struct User {
    user: String,
    mechanism: &'static str,
    iterations: u32,
}

#[derive(Serialize)]
struct Broker {
    id: u32,
    state: String,
    broker_epoch: u64,
    rack: Option<String>,
    endpoints: Vec<String>,
}

#[derive(Serialize)]
struct Topic {
    name: String,
    topic_id: String,
    partitions: Vec<Partition>,
}

#[derive(Serialize)]
struct DeletedTopic {
    #[serde(flatten)]
    topic: Topic,
    deleted_at_ms: Option<i64>,
    configs: BTreeMap<String, String>,
}

#[derive(Serialize)]
struct Partition {
    partition: u32,
    leader: Option<u32>,
    leader_epoch: u32,
    partition_epoch: u32,
    replicas: Vec<u32>,
    isr: Vec<u32>,
    elr: Vec<u32>,
    repair: Option<&'static str>,
    pinned_racks: bool,
    growing: bool,
}

#[derive(Serialize)]
struct Config {
    target: String,
    name: String,
    value: String,
}

impl From<&Image> for ImageView {
    fn from(image: &Image) -> Self {
        let configs = image.configs();
        Self {
            metadata_offset: image.offset().get(),
            cluster_id: image.cluster_id().map(|id| id.to_string()),
            features: image.features().iter().map(|(name, level)| (name.to_owned(), level)).collect(),
            next_producer_id: image.next_producer_id().get(),
            brokers: image.brokers().map(|broker| view_broker(broker)).collect(),
            topics: image.topics().map(|topic| view_topic(topic)).collect(),
            deleted_topics: (image.deleted_topics_oldest_first().into_iter())
                .map(|(topic, deletion)| view_deleted_topic(topic, deletion))
                .collect(),
            configs: configs
                .targets()
                .flat_map(|target| {
                    configs.of(target).map(move |(name, value)| Config {
                        target: target_name(target),
                        name: name.to_owned(),
                        value: value.to_owned(),
                    })
                })
                .collect(),
            acls: image.access().acls().map(acls::Entry::from).collect(),
            users: image.access().users().map(view_user).collect(),
            quotas: image
                .access()
                .quotas()
                .map(|(entity, key, value)| Quota::new(entity, key, value))
                .collect(),
            tiers: image.into(),
            mirrors: image.into(),
            healing: image.healing().into(),
            activations: image
                .activations()
                .map(|it| (it.metadata_offset, format!("{:016x}", it.id)))
                .collect(),
            clock_gaps_ms: image.clock_gaps_ms().to_vec(),
            removed_topics: image.removed_topics().iter().map(|(_, id)| id.to_string()).collect(),
            used_epochs: image.used_epochs().to_records().map(|it| (it.name, it.leader_epoch)).collect(),
        }
    }
}

fn view_user((user, credential): (&str, &ScramCredential)) -> User {
    User { user: user.to_owned(), mechanism: credential.mechanism.name(), iterations: credential.iterations }
}

fn view_broker(broker: &vltava_metadata::BrokerImage) -> Broker {
    Broker {
        id: broker.node_id.get(),
        state: crate::brokers::state(broker.state.to_proto()).to_owned(),
        broker_epoch: broker.broker_epoch.get(),
        rack: broker.rack.as_ref().map(ToString::to_string),
        endpoints: broker.endpoints.iter().map(|endpoint| endpoint.to_proto().to_string()).collect(),
    }
}

fn view_topic(topic: &vltava_metadata::TopicImage) -> Topic {
    let ids = |nodes: &[vltava_model::NodeId]| nodes.iter().map(|node| node.get()).collect();
    let partitions = topic.partitions().map(|(index, partition)| Partition {
        partition: index.get(),
        leader: partition.leader.map(|node| node.get()),
        leader_epoch: partition.leader_epoch.get(),
        partition_epoch: partition.partition_epoch.get(),
        replicas: ids(&partition.replicas),
        isr: ids(&partition.isr),
        elr: ids(&partition.elr),
        repair: partition.repair.map(kind_name),
        pinned_racks: partition.has_pinned_racks,
        growing: partition.is_growing,
    });
    Topic { name: topic.name.to_string(), topic_id: topic.id.to_string(), partitions: partitions.collect() }
}

fn view_deleted_topic(
    topic: &vltava_metadata::TopicImage,
    deletion: &vltava_metadata::Deletion,
) -> DeletedTopic {
    let configs = deletion.configs.iter().map(|(name, value)| (name.to_string(), value.to_string()));
    DeletedTopic { topic: view_topic(topic), deleted_at_ms: deletion.time_ms, configs: configs.collect() }
}

impl ImageView {
    /// For people.
    pub fn text(&self) -> String {
        let features =
            self.features.iter().map(|(name, level)| format!("{name}={level}")).collect::<Vec<_>>();
        let mut text = format!(
            "Cluster: {}  Metadata offset: {}  Features: {}  Next producer id: {}\n\n",
            or_dash(self.cluster_id.as_ref()),
            self.metadata_offset,
            if features.is_empty() { "-".to_owned() } else { features.join(",") },
            self.next_producer_id,
        );
        text.push_str(&self.brokers_table());
        text.push('\n');
        text.push_str(&self.topics_table());
        if !self.deleted_topics.is_empty() {
            let mut rows = Rows::new(&["deleted topic", "id", "partitions", "deleted at"]);
            for DeletedTopic { topic, deleted_at_ms, .. } in &self.deleted_topics {
                let deleted_at = or_dash(deleted_at_ms.map(crate::times::time_text));
                rows.add([&topic.name, &topic.topic_id, &topic.partitions.len().to_string(), &deleted_at]);
            }
            text.push('\n');
            text.push_str(&rows.render());
        }
        if !self.configs.is_empty() {
            let mut rows = Rows::new(&["configs of", "name", "value"]);
            self.configs.iter().for_each(|config| rows.add([&config.target, &config.name, &config.value]));
            text.push('\n');
            text.push_str(&rows.render());
        }
        if !self.acls.is_empty() {
            text.push('\n');
            text.push_str(&acls::table(&self.acls));
        }
        if !self.users.is_empty() {
            let mut rows = Rows::new(&["user", "mechanism", "iterations"]);
            for User { user, mechanism, iterations } in &self.users {
                rows.add([one_line(user).as_str(), mechanism, &iterations.to_string()]);
            }
            text.push('\n');
            text.push_str(&rows.render());
        }
        if !self.quotas.is_empty() {
            text.push('\n');
            text.push_str(&quotas::table(&self.quotas));
        }
        if !self.removed_topics.is_empty() {
            text.push_str(&format!("\nRemoved topics: {}\n", self.removed_topics.join(", ")));
        }
        if !self.used_epochs.is_empty() {
            let epochs: Vec<_> =
                self.used_epochs.iter().map(|(name, epoch)| format!("{name}={epoch}")).collect();
            text.push_str(&format!("\nLeader epochs of deleted topics: {}\n", epochs.join(", ")));
        }
        text + &self.tiers.text() + &self.mirrors.text() + &self.healing.text()
    }

    fn brokers_table(&self) -> String {
        let mut rows = Rows::new(&["broker", "state", "epoch", "rack", "endpoints"]);
        for broker in &self.brokers {
            rows.add([
                broker.id.to_string(),
                broker.state.clone(),
                broker.broker_epoch.to_string(),
                or_dash(broker.rack.as_ref()),
                broker.endpoints.join(","),
            ]);
        }
        rows.render()
    }

    fn topics_table(&self) -> String {
        let mut rows = Rows::new(&[
            "topic",
            "partition",
            "leader",
            "epoch",
            "partition epoch",
            "replicas",
            "isr",
            "elr",
            "repair",
            "pinned racks",
            "growing",
        ]);
        for topic in &self.topics {
            for partition in &topic.partitions {
                rows.add([
                    topic.name.clone(),
                    partition.partition.to_string(),
                    or_dash(partition.leader),
                    partition.leader_epoch.to_string(),
                    partition.partition_epoch.to_string(),
                    numbers(&partition.replicas),
                    numbers(&partition.isr),
                    numbers(&partition.elr),
                    or_dash(partition.repair),
                    or_dash(partition.pinned_racks.then_some("yes")),
                    or_dash(partition.growing.then_some("yes")),
                ]);
            }
        }
        rows.render()
    }
}

/// The resource that a config belongs to.
fn target_name(target: &ConfigTarget) -> String {
    match target {
        ConfigTarget::Topic(name) => format!("topic {name}"),
        ConfigTarget::Broker(node) => format!("broker {node}"),
        ConfigTarget::Cluster => "cluster".into(),
        ConfigTarget::Group(id) => format!("group {id}"),
        ConfigTarget::ClientMetrics(name) => format!("client-metrics {name}"),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use vltava_metadata::record;
    use vltava_model::{Level, MetadataOffset};
    use vltava_proto::v1::{self, MetadataRecord, metadata_record::Record};

    use super::*;

    /// The JSON field that shows a record's effect. A new kind of record does not compile until it has one.
    fn field_of(record: &Record) -> Option<&'static str> {
        Some(match record {
            Record::Cluster(_) => "cluster_id",
            Record::Feature(_) | Record::Level(_) => "features",
            Record::Broker(_) | Record::BrokerRemoved(_) => "brokers",
            Record::Topic(_) | Record::TopicRemoved(_) | Record::Partition(_) => "topics",
            Record::TopicState(_) => "deleted_topics",
            Record::Config(_) => "configs",
            Record::ProducerIds(_) => "next_producer_id",
            Record::Acl(_) | Record::AclRemoved(_) => "acls",
            Record::Scram(_) | Record::ScramRemoved(_) => "users",
            Record::Quota(_) => "quotas",
            Record::RemoteStore(_) => "remote_store",
            Record::Tier(_) => "tiered_partitions",
            Record::Mirror(_) | Record::MirrorRemoved(_) => "mirrors",
            Record::MirroredTopic(_) => "mirrored_topics",
            Record::Healing(_) => "healing",
            Record::RemovedTopic(_) | Record::RemovalsConfirmed(_) => "removed_topics",
            Record::UsedEpochs(_) => "used_epochs",
            Record::Activation(_) => "activations",
            Record::Clock(_) => "clock_gaps_ms",
            // Secrets are never printed.
            Record::LoginSecret(_) => return None,
        })
    }

    #[test]
    fn tiers_mirrors_and_healing_are_shown_as_text_and_json() {
        let id = Bytes::from_static(&[0xab; 16]);
        let partition = v1::PartitionRecord {
            topic_id: id.clone(),
            replicas: vec![1],
            directories: vec![id.clone()],
            ..Default::default()
        };
        let topic = v1::TopicRecord { topic_id: id.clone(), name: "orders".into(), ..Default::default() };
        let store = v1::RemoteStoreRecord { store_id: id.clone(), url: "/mnt/store".into() };
        let tier = v1::TierRecord { topic_id: id.clone(), manifest: 1, end: 742, ..Default::default() };
        let mirror = v1::MirrorRecord { name: "east".into(), ..Default::default() };
        let state = v1::MirrorState::Following.into();
        let mirrored =
            v1::MirroredTopicRecord { topic_id: id, mirror: "east".into(), state, ..Default::default() };
        let absence = v1::BrokerAbsence { node_id: 4711, ..Default::default() };
        let healing = v1::HealingRecord { absences: vec![absence], ..Default::default() };
        let removed =
            v1::RemovedTopicRecord { topic_id: Bytes::from_static(&[0xcd; 16]), metadata_offset: 1 };
        let used = v1::UsedEpochsRecord { name: "gone".into(), leader_epoch: 815, metadata_offset: 1 };
        let first =
            [record::level(Level::HIGHEST), MetadataRecord { record: Some(Record::Partition(partition)) }];
        let mut image = Image::empty().replayed(MetadataOffset::new(0), &first).unwrap();
        for (record, expected) in [
            (Record::Topic(topic), "orders"),
            (Record::RemoteStore(store), "/mnt/store"),
            (Record::Tier(tier), "742"),
            (Record::Mirror(mirror), "east"),
            (Record::MirroredTopic(mirrored), "following"),
            (Record::Healing(healing), "4711"),
            (Record::RemovedTopic(removed), "cdcdcdcd"),
            (Record::UsedEpochs(used), "815"),
        ] {
            let field = field_of(&record).unwrap();
            image = image.replayed(image.offset(), &[MetadataRecord { record: Some(record) }]).unwrap();
            let view = ImageView::from(&image);
            assert!(view.text().contains(expected), "{}", view.text());
            assert!(serde_json::to_value(&view).unwrap()[field].to_string().contains(expected), "{field}");
        }
    }

    #[test]
    fn an_empty_image_is_shown() {
        let view = ImageView::from(&Image::empty());
        assert!(view.text().starts_with("Cluster: -  Metadata offset: 0"), "{}", view.text());
        assert_eq!(serde_json::to_value(&view).unwrap()["topics"], serde_json::json!([]));
    }
}
