//! Describes a decision's changes for the audit log. They are derived from its records, so that no request
//! can omit one.

use std::collections::BTreeMap;

use vltava_metadata::access::{acl_from_proto, mechanism_from_proto, quota_from_proto};
use vltava_metadata::{ConfigTarget, Image, PartitionImage};
use vltava_model::access::{QuotaEntity, ResourceType};
use vltava_model::{PartitionIndex, TopicId, TopicPartition};
use vltava_proto::v1::metadata_record::Record;
use vltava_proto::v1::{self, MetadataRecord};

use crate::decide::{Decision, View};

/// Partitions of a topic that are described in one line.
const PARTITIONS_SHOWN: usize = 50;

/// Replaces secret values.
const HIDDEN: &str = "(hidden)";

/// The name of the cluster resource.
const CLUSTER: &str = "the cluster";

/// One line of the audit log: a resource, and how it was changed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Change {
    pub resource: String,
    pub change: String,
}

impl Change {
    pub fn of_controller(node: u32, change: String) -> Self {
        Self { resource: format!("controller {node}"), change }
    }

    pub fn of_cluster(change: String) -> Self {
        Self { resource: CLUSTER.to_owned(), change }
    }
}

/// Adds a decision's changes to its response, if it is audited.
pub(crate) fn with_changes<T>(
    view: &View,
    decision: Decision<T>,
    is_audited: bool,
) -> Decision<(T, Vec<Change>)> {
    let changes = if is_audited { changes(view.image, &decision.records) } else { Vec::new() };
    Decision { records: decision.records, response: (decision.response, changes) }
}

/// The changes of records that are about to be applied to an image, by resource.
fn changes(image: &Image, records: &[MetadataRecord]) -> Vec<Change> {
    let mut collector = ChangeCollector::default();
    for record in records.iter().filter_map(|record| record.record.as_ref()) {
        collector.add(image, record);
    }
    collector.into_changes(image)
}

#[derive(Default)]
struct ChangeCollector {
    by_resource: BTreeMap<String, Vec<String>>,
    /// Names of topics that are created.
    created: BTreeMap<TopicId, String>,
    partitions: BTreeMap<TopicPartition, PartitionImage>,
}

impl ChangeCollector {
    fn push(&mut self, resource: String, change: String) {
        self.by_resource.entry(resource).or_default().push(change);
    }

    fn add(&mut self, image: &Image, record: &Record) {
        match record {
            Record::Topic(topic) => {
                let id = TopicId::from_slice(&topic.topic_id).unwrap_or_default();
                self.created.insert(id, topic.name.clone());
            }
            Record::TopicRemoved(topic) => {
                let found = TopicId::from_slice(&topic.topic_id).and_then(|id| image.stored_topic(id));
                let name = found.map_or("?", |topic| &*topic.name);
                let change = match found.filter(|topic| topic.is_deleted()) {
                    Some(topic) => format!("purged, id {}", topic.id),
                    None => "deleted".into(),
                };
                self.push(format!("topic {name}"), change);
            }
            Record::TopicState(state) => self.add_topic_state(image, state),
            Record::Partition(partition) => {
                // A malformed record is refused when it is applied.
                self.partitions.extend(PartitionImage::from_record(partition).ok());
            }
            Record::Config(config) => self.add_config(image, config),
            Record::Acl(acl) => self.add_acl(acl, "added"),
            Record::AclRemoved(acl) => self.add_acl(acl, "removed"),
            Record::Scram(v1::ScramRecord { name, mechanism, old, .. }) => {
                let change = if old.is_some() { "rotated" } else { "set" };
                self.push(
                    format!("user {name}"),
                    format!("password {change} for {}", mechanism_name(*mechanism)),
                );
            }
            Record::ScramRemoved(v1::ScramRemovedRecord { name, mechanism }) => {
                self.push(
                    format!("user {name}"),
                    format!("password removed for {}", mechanism_name(*mechanism)),
                );
            }
            Record::Quota(quota) => self.add_quota(image, quota),
            Record::BrokerRemoved(broker) => {
                self.push(format!("broker {}", broker.node_id), "unregistered".into());
            }
            Record::Feature(v1::FeatureRecord { name, level }) => {
                self.push(CLUSTER.into(), format!("feature {name}: level {level}"));
            }
            Record::Level(v1::LevelRecord { level, .. }) => {
                self.push(CLUSTER.into(), format!("feature level {level}"));
            }
            Record::RemoteStore(store) => self.push(CLUSTER.into(), format!("remote store {}", store.url)),
            Record::Tier(tier) => {
                let topic = TopicId::from_slice(&tier.topic_id).and_then(|id| image.stored_topic(id));
                let change = format!("partition {} adopts manifest {}", tier.partition, tier.manifest);
                self.push(format!("topic {}", topic.map_or("?", |topic| &*topic.name)), change);
            }
            Record::Mirror(mirror) => {
                let change = format!("copies topics {:?} and groups {:?}", mirror.topics, mirror.groups);
                self.push(format!("mirror {}", mirror.name), change);
            }
            Record::MirrorRemoved(mirror) => self.push(format!("mirror {}", mirror.name), "deleted".into()),
            Record::MirroredTopic(mirrored) => {
                // A new topic is not in the image yet, and its creation is logged.
                let topic = TopicId::from_slice(&mirrored.topic_id).and_then(|id| image.stored_topic(id));
                if let Some((topic, state)) = topic.zip(mirrored.state().to_model()) {
                    self.push(format!("topic {}", topic.name), format!("mirror state: {state}"));
                }
            }
            Record::Healing(healing) => {
                let changed = healing.absences.iter().filter(|it| !image.healing().absences.contains(it));
                for absence in changed.filter(|it| it.is_approved) {
                    self.push(format!("broker {}", absence.node_id), "rebuild approved".into());
                }
            }
            // No administrator requests these: they follow from other records, or from brokers that join and
            // leave.
            Record::Cluster(_)
            | Record::Broker(_)
            | Record::ProducerIds(_)
            | Record::LoginSecret(_)
            | Record::Activation(_)
            | Record::UsedEpochs(_)
            | Record::Clock(_)
            | Record::RemovedTopic(_)
            | Record::RemovalsConfirmed(_) => {}
        }
    }

    fn add_topic_state(&mut self, image: &Image, state: &v1::TopicStateRecord) {
        let Some(before) = TopicId::from_slice(&state.topic_id).and_then(|id| image.stored_topic(id)) else {
            return;
        };
        let change = match state.deletion {
            Some(_) => "deleted, can be restored".to_owned(),
            None if *before.name == *state.name => "restored".to_owned(),
            None => format!("restored as {}", state.name),
        };
        self.push(format!("topic {}", before.name), format!("{change}, id {}", before.id));
    }

    fn add_config(&mut self, image: &Image, config: &v1::ConfigRecord) {
        let v1::ConfigRecord { resource, resource_name, name, value } = config;
        let Ok(target) = ConfigTarget::from_proto(*resource, resource_name) else { return };
        let resource = match &target {
            ConfigTarget::Topic(name) => format!("topic {name}"),
            ConfigTarget::Broker(node) => format!("broker {node}"),
            ConfigTarget::Cluster => CLUSTER.to_owned(),
            ConfigTarget::Group(id) => format!("group {id}"),
            ConfigTarget::ClientMetrics(name) => format!("client-metrics {name}"),
        };
        let shown = |value: Option<&str>| match value {
            None => "(default)".to_owned(),
            Some(_) if is_secret(name) => HIDDEN.to_owned(),
            Some(value) => value.to_owned(),
        };
        let before = shown(image.configs().value(&target, name));
        self.push(resource, format!("{name}: {before} -> {}", shown(value.as_deref())));
    }

    fn add_acl(&mut self, acl: &v1::Acl, what: &str) {
        let Ok(acl) = acl_from_proto(acl) else { return };
        let kind = match acl.resource {
            ResourceType::Topic => "topic",
            ResourceType::Group => "group",
            ResourceType::TransactionalId => "transactional id",
            ResourceType::User => "user",
            ResourceType::DelegationToken => "delegation token",
            ResourceType::Cluster => "",
        };
        let resource = match kind {
            "" => CLUSTER.to_owned(),
            kind => format!("{kind} {}", acl.name),
        };
        self.push(resource, format!("entry {what}: {acl}"));
    }

    fn add_quota(&mut self, image: &Image, quota: &v1::QuotaRecord) {
        let Ok((entity, key, value)) = quota_from_proto(quota) else { return };
        let before = or_none(image.access().quota(&entity, key));
        self.push(
            format!("quotas of {}", describe_entity(&entity)),
            format!("{}: {before} -> {}", key.name(), or_none(value)),
        );
    }

    fn into_changes(mut self, image: &Image) -> Vec<Change> {
        let mut by_topic: BTreeMap<TopicId, Vec<(PartitionIndex, PartitionImage)>> = BTreeMap::new();
        for (of, partition) in std::mem::take(&mut self.partitions) {
            by_topic.entry(of.topic).or_default().push((of.partition, partition));
        }
        let mut changes = Vec::new();
        for (id, partitions) in by_topic {
            if let Some(name) = self.created.get(&id) {
                let replicas = partitions.iter().map(|(_, partition)| partition.replicas.len()).max();
                let name = format!("topic {name}");
                let count = partitions.len();
                let text =
                    format!("created, partitions: {count}, replicas: {}", replicas.unwrap_or_default());
                self.by_resource.entry(name).or_default().insert(0, text);
            } else if let Some(topic) = image.topic(id) {
                let text = |(index, after): &(PartitionIndex, PartitionImage)| {
                    describe_partition(*index, topic.partition(*index).map(|before| &**before), after)
                };
                let texts: Vec<String> = partitions.iter().filter_map(text).collect();
                changes.extend(texts.chunks(PARTITIONS_SHOWN).map(|texts| Change {
                    resource: format!("topic {}", topic.name),
                    change: texts.join("; "),
                }));
            }
        }
        let others = self.by_resource.into_iter();
        changes.extend(others.map(|(resource, texts)| Change { resource, change: texts.join("; ") }));
        changes
    }
}

/// Describes a partition's change; `None` for one that is only a side effect.
fn describe_partition(
    index: PartitionIndex,
    before: Option<&PartitionImage>,
    after: &PartitionImage,
) -> Option<String> {
    let Some(before) = before else {
        return Some(format!("partition {index} added on {}", target_list(after)));
    };
    if !before.target().eq(after.target()) {
        return Some(format!(
            "partition {index}: replicas {} -> {}",
            target_list(before),
            target_list(after)
        ));
    }
    if let Some(node) = after.target().find(|node| before.directory_of(*node) != after.directory_of(*node)) {
        let directory = or_none(after.directory_of(node));
        return Some(format!("partition {index}: broker {node} uses log directory {directory}"));
    }
    (before.leader != after.leader)
        .then(|| format!("partition {index}: leader {} -> {}", or_none(before.leader), or_none(after.leader)))
}

fn target_list(partition: &PartitionImage) -> String {
    partition.target().map(|node| node.to_string()).collect::<Vec<_>>().join(",")
}

fn or_none(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "(none)".to_owned(), |value| value.to_string())
}

fn mechanism_name(number: i32) -> &'static str {
    mechanism_from_proto(number).map_or("an unknown mechanism", |mechanism| mechanism.name())
}

fn describe_entity(entity: &QuotaEntity) -> String {
    match entity {
        QuotaEntity::Client { user, client_id } => {
            let named = [
                user.as_ref().map(|user| describe_name("user", user)),
                client_id.as_ref().map(|id| describe_name("client id", id)),
            ];
            named.into_iter().flatten().collect::<Vec<_>>().join(", ")
        }
        QuotaEntity::Ip(Some(ip)) => format!("IP address {ip}"),
        QuotaEntity::Ip(None) => "IP addresses without their own".to_owned(),
    }
}

fn describe_name(kind: &str, name: &Option<std::sync::Arc<str>>) -> String {
    match name {
        Some(name) => format!("{kind} {name}"),
        None => format!("{kind}s without their own"),
    }
}

/// Whether a config's value must be hidden, as Kafka does for passwords and keys.
fn is_secret(name: &str) -> bool {
    ["password", "secret", "jaas", "keystore.key"].iter().any(|part| name.contains(part))
}

#[cfg(test)]
mod tests {
    use vltava_metadata::record;
    use vltava_model::access::{Acl, AclOperation, PatternType, Permission, QuotaKey, ScramMechanism};
    use vltava_model::{ClusterId, Level, MetadataOffset, NodeId};

    use super::*;

    const ORDERS: TopicId = TopicId::new(1);

    fn partition(replicas: &[u32]) -> PartitionImage {
        let replicas: Vec<NodeId> = replicas.iter().map(|node| NodeId::new(*node)).collect();
        PartitionImage {
            isr: replicas.clone(),
            leader: replicas.first().copied(),
            directories: vec![None; replicas.len()],
            replicas,
            ..PartitionImage::default()
        }
    }

    fn at(index: u32) -> TopicPartition {
        TopicPartition::new(ORDERS, PartitionIndex::new(index))
    }

    fn topic() -> ConfigTarget {
        ConfigTarget::Topic("orders".into())
    }

    fn alice(value: Option<f64>) -> MetadataRecord {
        let alice = QuotaEntity::Client { user: Some(Some("alice".into())), client_id: None };
        record::quota(&alice, QuotaKey::ProducerByteRate, value)
    }

    /// A cluster with the topic `orders` of one partition.
    fn image() -> Image {
        let mut image = Image::empty();
        let records = [
            record::cluster(ClusterId::new(5)),
            record::level(Level::HIGHEST),
            record::partition(at(0), &partition(&[1, 2])),
            record::topic(ORDERS, "orders"),
            record::config(&topic(), "retention.ms", Some("1000")),
            alice(Some(10.0)),
        ];
        image.apply(MetadataOffset::ZERO, &records).unwrap();
        image
    }

    fn described(records: &[MetadataRecord]) -> Vec<String> {
        let changes = changes(&image(), records);
        changes.into_iter().map(|Change { resource, change }| format!("{resource}: {change}")).collect()
    }

    #[test]
    fn topic_changes_are_described() {
        let new = TopicId::new(2);
        let first = TopicPartition::new(new, PartitionIndex::new(0));
        let created = [
            record::partition(first, &partition(&[1, 2, 3])),
            record::topic(new, "payments"),
            record::config(&ConfigTarget::Topic("payments".into()), "cleanup.policy", Some("compact")),
        ];
        assert_eq!(
            described(&created),
            ["topic payments: created, partitions: 1, replicas: 3; cleanup.policy: (default) -> compact"]
        );
        assert_eq!(described(&[record::topic_removed(ORDERS)]), ["topic orders: deleted"]);
        assert_eq!(
            described(&[record::partition(at(1), &partition(&[2, 1]))]),
            ["topic orders: partition 1 added on 2,1"]
        );
    }

    #[test]
    fn a_deleted_topic_is_described_by_name_and_id() {
        let deletion = vltava_metadata::Deletion {
            offset: MetadataOffset::ZERO,
            time_ms: None,
            is_by_hand: false,
            configs: BTreeMap::new(),
        };
        let kept = [record::topic_state(ORDERS, "orders", Some(&deletion), &[])];
        assert_eq!(described(&kept), [format!("topic orders: deleted, can be restored, id {ORDERS}")]);
        let deleted = image().replayed(image().offset(), &kept).unwrap();
        let change = |record| changes(&deleted, &[record]).remove(0).change;
        assert_eq!(
            change(record::topic_state(ORDERS, "old", None, &[])),
            format!("restored as old, id {ORDERS}")
        );
        assert_eq!(change(record::topic_removed(ORDERS)), format!("purged, id {ORDERS}"));
    }

    #[test]
    fn a_reassignment_names_the_replicas_before_and_after() {
        let nodes = |nodes: &[u32]| nodes.iter().map(|node| NodeId::new(*node)).collect();
        let moving = PartitionImage { adding: nodes(&[3]), removing: nodes(&[1]), ..partition(&[1, 2, 3]) };
        assert_eq!(
            described(&[record::partition(at(0), &moving)]),
            ["topic orders: partition 0: replicas 1,2 -> 2,3"]
        );
        let led = PartitionImage { leader: Some(NodeId::new(2)), ..partition(&[1, 2]) };
        assert_eq!(
            described(&[record::partition(at(0), &led)]),
            ["topic orders: partition 0: leader 1 -> 2"]
        );
    }

    #[test]
    fn configs_and_quotas_show_their_old_value_and_secrets_are_hidden() {
        let set = |name, value| record::config(&topic(), name, value);
        assert_eq!(
            described(&[set("retention.ms", None), set("some.password", Some("x")), alice(None)]),
            [
                "quotas of user alice: producer_byte_rate: 10 -> (none)",
                "topic orders: retention.ms: 1000 -> (default); some.password: (default) -> (hidden)",
            ]
        );
    }

    #[test]
    fn acls_and_users_are_described_without_keys() {
        let entry = Acl {
            resource: ResourceType::Topic,
            pattern: PatternType::Literal,
            name: "orders".into(),
            principal: "User:alice".into(),
            host: "*".into(),
            operation: AclOperation::Read,
            permission: Permission::Allow,
        };
        assert_eq!(
            described(&[record::acl(&entry), record::scram_removed("bob", ScramMechanism::Sha256)]),
            [
                "topic orders: entry added: Allow User:alice Read on Topic orders (Literal) from *",
                "user bob: password removed for SCRAM-SHA-256",
            ]
        );
    }
}
