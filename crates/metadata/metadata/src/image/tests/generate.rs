//! Random records that are legal for the image that they are made for.

use vltava_model::access::{
    Acl, AclOperation, PatternType, Permission, QuotaEntity, QuotaKey, ResourceType, ScramCredential,
    ScramKeys, ScramMechanism,
};
use vltava_model::{
    BrokerEpoch, ClusterId, DirectoryId, IncarnationId, LeaderEpoch, Level, NodeId, PartitionEpoch,
    PartitionIndex, ProducerId, TopicId, TopicPartition,
};
use vltava_proto::v1::MetadataRecord;

use crate::image::{
    BrokerImage, BrokerState, ConfigTarget, DamagedReplica, Deletion, FormerName, Image, LeaderRecovery,
    PartitionImage,
};
use crate::record;

/// A small deterministic source of numbers.
#[derive(Clone)]
pub(super) struct Lcg(pub(super) u64);

impl Lcg {
    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound.max(1)
    }

    fn pick<T: Clone>(&mut self, from: &[T]) -> Option<T> {
        let at = self.below(from.len() as u64) as usize;
        from.get(at).cloned()
    }

    fn subset(&mut self, of: &[NodeId]) -> Vec<NodeId> {
        of.iter().copied().filter(|_| self.below(2) == 0).collect()
    }
}

pub(super) const NODES: u64 = 5;

/// One record, or a few that belong together.
pub(super) fn records(image: &Image, random: &mut Lcg) -> Vec<MetadataRecord> {
    if image.cluster_id().is_none() {
        return vec![record::cluster(ClusterId::new(9)), record::level(Level::FIRST)];
    }
    match random.below(17) {
        0 => vec![broker(image, random)],
        1 => broker_removed(image, random),
        2 => new_topic(image, random),
        3 => unfinished_part(image, random),
        4 => topic_removed(image, random),
        5 => config(image, random),
        6 => vec![record::producer_ids(
            NodeId::new(1),
            BrokerEpoch::new(1),
            ProducerId::new(image.next_producer_id().get() + 1 + random.below(1000)),
        )],
        7 => vec![record::feature(["a", "b"][random.below(2) as usize], random.below(3) as u32)],
        8 => more_partitions(image, random),
        // A state at the first level is replayed all the same.
        9 if image.level() < Level::HIGHEST && random.below(4) == 0 => vec![record::level(Level::HIGHEST)],
        10 | 11 => access(image, random),
        12..=14 => topic_state(image, random),
        _ => partition_change(image, random),
    }
}

fn broker(image: &Image, random: &mut Lcg) -> MetadataRecord {
    let node_id = NodeId::new(random.below(NODES) as u32);
    let states = [BrokerState::Fenced, BrokerState::Active, BrokerState::ShuttingDown];
    let state = states[random.below(3) as usize];
    match image.broker(node_id) {
        Some(known) if random.below(3) > 0 => record::broker(&BrokerImage { state, ..(**known).clone() }),
        _ => record::broker(&BrokerImage {
            node_id,
            broker_epoch: BrokerEpoch::new(image.offset().get()),
            incarnation: IncarnationId::new(image.offset().get().into()),
            endpoints: Vec::new(),
            rack: (random.below(2) == 0).then(|| "r".into()),
            directories: vec![DirectoryId::new(1 + u128::from(random.below(9)))],
            state,
            stored_epochs: Default::default(),
            reverted_directories: Vec::new(),
        }),
    }
}

fn broker_removed(image: &Image, random: &mut Lcg) -> Vec<MetadataRecord> {
    let brokers: Vec<_> = image.brokers().map(|it| (it.node_id, it.broker_epoch)).collect();
    random.pick(&brokers).map(|(node, epoch)| record::broker_removed(node, epoch)).into_iter().collect()
}

fn first_partition(random: &mut Lcg) -> PartitionImage {
    let start = random.below(NODES) as u32;
    let replicas: Vec<_> =
        (0..1 + random.below(3) as u32).map(|i| NodeId::new((start + i) % NODES as u32)).collect();
    PartitionImage {
        isr: replicas.clone(),
        leader: replicas.first().copied(),
        directories: replicas
            .iter()
            .map(|_| Some(random.below(4)).filter(|id| *id > 0).map(|id| DirectoryId::new(id.into())))
            .collect(),
        replicas,
        ..PartitionImage::default()
    }
}

fn new_topic(image: &Image, random: &mut Lcg) -> Vec<MetadataRecord> {
    let unfinished: Vec<_> = image.unfinished_topics().collect();
    let id = match random.pick(&unfinished) {
        Some(id) if random.below(2) == 0 => id,
        _ => TopicId::new(1 + u128::from(image.offset().get())),
    };
    let name = format!("topic-{}", random.below(6));
    if image.topic_named(&name).is_some() || image.stored_topic(id).is_some() {
        return Vec::new();
    }
    let mut records = Vec::new();
    if !unfinished.contains(&id) {
        for index in 0..random.below(4) as u32 {
            let of = TopicPartition::new(id, PartitionIndex::new(index));
            records.push(record::partition(of, &first_partition(random)));
        }
    }
    let internal = random.below(3) == 0;
    records.push(record::topic_of_kind(id, &name, internal));
    records
}

fn unfinished_part(image: &Image, random: &mut Lcg) -> Vec<MetadataRecord> {
    let unfinished: Vec<_> =
        image.topics.unfinished().map(|(id, it)| (id, it.partitions().count())).collect();
    let (id, count) = match random.pick(&unfinished) {
        Some(known) if random.below(2) == 0 => known,
        _ => (TopicId::new(1 + u128::from(image.offset().get())), 0),
    };
    let of = TopicPartition::new(id, PartitionIndex::new(count as u32));
    vec![record::partition(of, &first_partition(random))]
}

fn topic_removed(image: &Image, random: &mut Lcg) -> Vec<MetadataRecord> {
    let ids: Vec<_> = image.stored_topics().map(|topic| topic.id).chain(image.unfinished_topics()).collect();
    random.pick(&ids).map(record::topic_removed).into_iter().collect()
}

/// Deletes a topic and keeps it, gives a deleted one another time, or restores it under any free name.
fn topic_state(image: &Image, random: &mut Lcg) -> Vec<MetadataRecord> {
    let topics: Vec<_> = image.stored_topics().filter(|topic| !topic.is_internal).cloned().collect();
    let Some(topic) = random.pick(&topics) else { return Vec::new() };
    let time_ms = Some(random.below(3) as i64).filter(|time| *time > 0);
    let name = format!("topic-{}", random.below(6));
    let deletion = match topic.deletion.as_deref() {
        Some(deletion) if image.topic_named(&name).is_none() => {
            let former = FormerName { name: topic.name.clone(), until_ms: deletion.time_ms };
            let former = (*topic.name != name).then_some(former);
            return vec![record::topic_state(topic.id, &name, None, former.as_slice())];
        }
        Some(deletion) => Deletion { time_ms, ..deletion.clone() },
        None => {
            let target = ConfigTarget::Topic(topic.name.clone());
            let configs = image.configs().of(&target).map(|(name, value)| (name.into(), value.into()));
            Deletion {
                offset: image.offset(),
                time_ms,
                is_by_hand: random.below(2) == 0,
                configs: configs.collect(),
            }
        }
    };
    vec![record::topic_state(topic.id, &topic.name, Some(&deletion), &topic.former_names)]
}

fn more_partitions(image: &Image, random: &mut Lcg) -> Vec<MetadataRecord> {
    let topics: Vec<_> = image.topics().cloned().collect();
    let Some(topic) = random.pick(&topics) else { return Vec::new() };
    let of = topic.topic_partition(PartitionIndex::new(topic.partition_count()));
    vec![record::partition(of, &first_partition(random))]
}

fn config(image: &Image, random: &mut Lcg) -> Vec<MetadataRecord> {
    let topics: Vec<_> = image.topics().map(|topic| topic.name.clone()).collect();
    let target = match random.below(3) {
        0 => ConfigTarget::Cluster,
        1 => ConfigTarget::Broker(NodeId::new(random.below(NODES) as u32)),
        _ => match random.pick(&topics) {
            Some(name) => ConfigTarget::Topic(name),
            None => return Vec::new(),
        },
    };
    let name = ["retention.ms", "flush.ms"][random.below(2) as usize];
    let value = (random.below(3) > 0).then(|| random.below(3).to_string());
    vec![record::config(&target, name, value.as_deref())]
}

fn partition_change(image: &Image, random: &mut Lcg) -> Vec<MetadataRecord> {
    let partitions: Vec<_> = image.stored_partitions().map(|(of, it)| (of, it.clone())).collect();
    let Some((of, before)) = random.pick(&partitions) else { return Vec::new() };
    let mut after = (*before).clone();
    if random.below(4) == 0 {
        let image = first_partition(random);
        (after.replicas, after.directories) = (image.replicas, image.directories);
    }
    (after.adding, after.removing) =
        (random.subset(&after.replicas[1..]), random.subset(&after.replicas[1..]));
    after.isr = random.subset(&after.replicas.clone());
    after.elr = random.subset(&after.replicas.clone());
    after.elr.retain(|node| !after.isr.contains(node));
    let outside: Vec<_> = (after.replicas.iter().copied())
        .filter(|node| !after.isr.contains(node) && !after.elr.contains(node))
        .collect();
    after.damaged = (random.subset(&outside).into_iter())
        .map(|node| DamagedReplica {
            node,
            what: format!("bit {}", random.below(9)).into(),
            was_eligible: random.below(2) == 0,
        })
        .collect();
    after.emptied = random.subset(&outside);
    after.leader = random.pick(&after.isr);
    after.leader_recovery = match random.below(4) {
        0 => LeaderRecovery::Recovering,
        _ => LeaderRecovery::Recovered,
    };
    if after.leader != before.leader || random.below(3) == 0 {
        after.leader_epoch = LeaderEpoch::new(before.leader_epoch.get() + 1);
    }
    after.partition_epoch = PartitionEpoch::new(before.partition_epoch.get() + 1);
    vec![record::partition(of, &after)]
}

fn access(image: &Image, random: &mut Lcg) -> Vec<MetadataRecord> {
    let known = image.access();
    let user = ["ann", "bob"][random.below(2) as usize];
    let mechanism = ScramMechanism::ALL[random.below(2) as usize];
    match random.below(3) {
        0 => {
            let acl = Acl {
                resource: ResourceType::ALL[random.below(2) as usize],
                pattern: PatternType::ALL[random.below(2) as usize],
                name: ["*", "t"][random.below(2) as usize].into(),
                principal: format!("User:{user}").into(),
                host: ["*", "::1"][random.below(2) as usize].into(),
                operation: AclOperation::Read,
                permission: Permission::ALL[random.below(2) as usize],
            };
            let record = if known.contains(&acl) { record::acl_removed } else { record::acl };
            vec![record(&acl)]
        }
        1 if known.login_secret().is_none() => vec![record::login_secret(&[7; 32])],
        1 if known.credential(user, mechanism).is_some() && random.below(2) == 0 => {
            vec![record::scram_removed(user, mechanism)]
        }
        1 => {
            let key = vec![random.below(9) as u8; if mechanism == ScramMechanism::Sha256 { 32 } else { 64 }];
            let key = bytes::Bytes::from(key);
            let salt = key.clone();
            let keys = ScramKeys { stored: key.clone(), server: key };
            let credential = ScramCredential { mechanism, salt, iterations: 4096, keys, old: None };
            vec![record::scram(user, &credential)]
        }
        _ => {
            let name = Some((random.below(2) == 0).then(|| user.into()));
            let entity = match random.below(3) {
                0 => QuotaEntity::Client { user: name, client_id: None },
                1 => QuotaEntity::Client { user: name, client_id: Some(None) },
                _ => QuotaEntity::Client { user: None, client_id: name },
            };
            let value = (random.below(3) > 0).then(|| random.below(3) as f64);
            vec![record::quota(&entity, QuotaKey::ProducerByteRate, value)]
        }
    }
}
