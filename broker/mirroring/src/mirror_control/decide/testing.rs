//! A cluster with the mirror `east`, and its source. Every topic has one partition unless a test adds more.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_kafka_client::{Metadata, Partition, Topic};
use vltava_metadata::{ConfigTarget, Image, Mirror, MirroredTopic, record};
use vltava_model::{ClusterId, Level, MirrorState, PartitionIndex, Refusal, TopicId, TopicPartition};
use vltava_proto::v1::{
    self, MetadataRecord, MirrorPartitionStatus, MirrorTopicEnds, MirrorTopicsRequest, MirroredTopicRecord,
};

use crate::mirror_control::brokers::Reports;
use crate::mirror_control::source::{Lineage, SourceEnds};
use crate::mirror_control::view::MirrorView;

pub const HERE: ClusterId = ClusterId::new(5);

fn hash(name: &str) -> u128 {
    name.bytes().fold(1, |hash, byte| (hash * 257 + u128::from(byte)) % (1 << 64))
}

pub fn local_id(name: &str) -> TopicId {
    TopicId::new(hash(name))
}

pub fn source_id(name: &str) -> TopicId {
    TopicId::new(hash(name) + (1 << 64))
}

pub struct Local {
    pub mirror: Mirror,
    records: Vec<MetadataRecord>,
}

impl Local {
    pub fn mirroring(patterns: &[&str]) -> Self {
        let topics = patterns.iter().map(ToString::to_string).collect();
        Self { mirror: Mirror { name: "east".into(), topics, ..Mirror::default() }, records: Vec::new() }
    }

    /// Adds a topic that no mirror has.
    pub fn ordinary(mut self, name: &str) -> Self {
        let partition = TopicPartition::new(local_id(name), PartitionIndex::new(0));
        self.records.push(record::partition(partition, &vltava_broker_testing::single_replica()));
        self.records.push(record::topic(partition.topic, name));
        self
    }

    pub fn copy(self, name: &str, state: MirrorState) -> Self {
        self.copy_with(name, state, |_| {})
    }

    pub fn copy_with(self, name: &str, state: MirrorState, change: impl FnOnce(&mut MirroredTopic)) -> Self {
        let mut topic = MirroredTopic::from_record(&MirroredTopicRecord {
            topic_id: local_id(name).to_wire(),
            mirror: "east".to_owned(),
            state: v1::MirrorState::from(state).into(),
            source_topic_id: source_id(name).to_wire(),
            version: 1,
            ..MirroredTopicRecord::default()
        })
        .unwrap();
        change(&mut topic);
        let mut local = self.ordinary(name);
        local.records.push(record::mirrored_topic(&topic));
        local
    }

    pub fn config(mut self, topic: &str, name: &str, value: &str) -> Self {
        self.records.push(record::config(&ConfigTarget::Topic(topic.into()), name, Some(value)));
        self
    }

    pub fn view(&self) -> MirrorView {
        let first = [record::cluster(HERE), record::level(Level::HIGHEST), record::mirror(&self.mirror)];
        let empty = Image::empty();
        let image = empty.replayed(empty.offset(), &[&first[..], &self.records].concat()).unwrap();
        MirrorView::of(Arc::new(image), Arc::new(self.mirror.clone()))
    }
}

pub fn source_topic(id: TopicId, partitions: usize) -> Topic {
    let partition = Partition { leader: Some(1), leader_epoch: None, replicas: 1 };
    Topic { id: Some(id), is_internal: false, partitions: vec![partition; partitions] }
}

pub fn source(names: &[&str]) -> Metadata {
    let topics = names.iter().map(|name| (name.to_string(), Ok(source_topic(source_id(name), 1))));
    Metadata { topics: topics.collect(), ..Metadata::default() }
}

/// The source's log end or log start of one topic.
pub fn source_offset(name: &str, offset: u64) -> SourceEnds {
    SourceEnds::known(source(&[name]), name, &[offset])
}

/// The source has copied this cluster's topic, and was promoted at `ends` if there are any.
pub fn copied_from_here(name: &str, state: MirrorState, ends: &[u64]) -> BTreeMap<String, Lineage> {
    let record = MirroredTopicRecord {
        topic_id: source_id(name).to_wire(),
        source_topic_id: local_id(name).to_wire(),
        state: v1::MirrorState::from(state).into(),
        ends: ends.to_vec(),
        version: 3,
        ..MirroredTopicRecord::default()
    };
    BTreeMap::from([(name.to_owned(), Lineage { record, origin_cluster_id: HERE.to_string().into() })])
}

/// What the leader reports of a settled partition whose fetcher has reached the source's end.
pub fn settled(start: u64, end: u64) -> MirrorPartitionStatus {
    MirrorPartitionStatus {
        log_start_offset: Some(start),
        end_offset: Some(end),
        source_end_offset: Some(end),
        is_settled: true,
        ..MirrorPartitionStatus::default()
    }
}

pub fn reports(name: &str, status: MirrorPartitionStatus) -> Reports {
    let mut reports = Reports::default();
    reports.partitions.insert(TopicPartition::new(local_id(name), PartitionIndex::new(0)), status);
    reports
}

pub fn request(names: &[&str]) -> MirrorTopicsRequest {
    let topics = names.iter().map(|name| MirrorTopicEnds { name: name.to_string(), ..Default::default() });
    MirrorTopicsRequest { name: "east".to_owned(), topics: topics.collect(), ..Default::default() }
}

#[track_caller]
pub fn assert_refused<T>(result: Result<T, Refusal>, expected: &str) {
    let message = result.err().expect("it is accepted").message;
    assert!(message.contains(expected), "{message}");
}
