//! A mirror and its topics in one metadata image.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use vltava_broker_core::requests::{Caller, Operation, Resource, authorise};
use vltava_broker_core::state::BrokerState;
use vltava_metadata::{Image, Mirror, MirroredTopic, TopicImage};
use vltava_mirror::Selection;
use vltava_mirror::cutover::stops::StopPurpose;
use vltava_model::{ErrorCode, MirrorState, Refusal, TopicId, TopicPartition};
use vltava_proto::v1::{MirrorProblem, MirrorProblemKind, MirrorTopicEnds, PartitionOffset};

pub(super) struct MirrorView {
    pub image: Arc<Image>,
    pub mirror: Arc<Mirror>,
    /// Without deleted topics.
    pub topics: BTreeMap<Arc<str>, LocalTopic>,
}

#[derive(Clone)]
pub(super) struct LocalTopic {
    pub image: Arc<TopicImage>,
    pub record: Arc<MirroredTopic>,
}

impl LocalTopic {
    pub fn name(&self) -> &str {
        &self.image.name
    }

    /// Whether a topic of the source is the one that this topic copies.
    pub fn has_source(&self, source: &vltava_kafka_client::Topic) -> bool {
        self.record.source_topic_id.is_none_or(|id| source.id == Some(id))
    }

    /// Whether no cutover or other state change has happened since this view was taken.
    pub fn is_current(&self, image: &Image) -> bool {
        image.mirrors().topic(self.image.id).is_some_and(|now| now.version == self.record.version)
    }

    /// Whether configs and states are copied to it.
    pub fn is_synced(&self) -> bool {
        matches!(self.record.state, MirrorState::Following | MirrorState::Stopped) && !self.record.is_demoted
    }
}

impl MirrorView {
    pub fn of(image: Arc<Image>, mirror: Arc<Mirror>) -> Self {
        let mut topics = BTreeMap::new();
        for record in image.mirrors().topics_of(&mirror.name) {
            if let Some(topic) = image.topic(record.id) {
                topics
                    .insert(topic.name.clone(), LocalTopic { image: topic.clone(), record: record.clone() });
            }
        }
        Self { image, mirror, topics }
    }

    pub fn find(state: &BrokerState, name: &str) -> Result<Self, Refusal> {
        let image = state.image();
        let Some(mirror) = image.mirrors().get(name).cloned() else {
            let message = format!("there is no mirror named {name:?}: see `vltava mirror list`");
            return Err(state.not_found_error(&image, ErrorCode::ResourceNotFound, message));
        };
        Ok(Self::of(image, mirror))
    }

    /// Authorizes a request, and includes the changes that were made through other brokers.
    pub async fn for_request(
        state: &BrokerState,
        caller: &Caller,
        operation: Operation,
        name: &str,
    ) -> Result<Self, Refusal> {
        authorise(caller, operation, &Resource::Cluster)?;
        state.read_index.catch_up_once().await;
        Self::find(state, name)
    }

    pub fn name(&self) -> &str {
        &self.mirror.name
    }

    pub fn filter(&self, is_wanted: impl Fn(&LocalTopic) -> bool) -> Vec<LocalTopic> {
        self.topics.values().filter(|topic| is_wanted(topic)).cloned().collect()
    }

    /// The requested topics, or all if the request names none.
    pub fn requested(&self, requested: &[MirrorTopicEnds]) -> Result<Vec<LocalTopic>, Refusal> {
        let names: BTreeSet<&str> = requested.iter().map(|topic| topic.name.as_str()).collect();
        if let Some(name) = names.iter().find(|name| !self.topics.contains_key(**name)) {
            let message = format!("mirror {} has no topic {name:?}: see `vltava mirror status`", self.name());
            return Err(Refusal::new(ErrorCode::ResourceNotFound, message));
        }
        Ok(self.filter(|topic| names.is_empty() || names.contains(topic.name())))
    }

    pub fn stop_version(&self, topic: &str, purpose: StopPurpose) -> Result<u64, Refusal> {
        self.topics.get(topic).and_then(|topic| purpose.version(&topic.record.to_record())).ok_or_else(|| {
            let message = format!("another request has changed topic {topic}: try again");
            Refusal::new(ErrorCode::InvalidUpdateVersion, message)
        })
    }

    /// Whether the mirror looks for no new topics, although no topic's state shows a pause.
    pub fn has_only_discovery_paused(&self) -> bool {
        self.mirror.is_paused && self.topics.values().all(|topic| topic.record.state != MirrorState::Paused)
    }

    /// Whether the cutover is complete, so that nothing depends on the source any more.
    pub fn is_promoted(&self) -> bool {
        !self.topics.is_empty()
            && self.topics.values().all(|topic| topic.record.state == MirrorState::Promoted)
    }

    pub fn has_failed_over(&self) -> bool {
        MirroredTopic::have_failed_over(self.topics.values().map(|topic| &topic.record))
    }

    pub fn problem(&self, kind: MirrorProblemKind, topic: &str, cause: impl ToString) -> MirrorProblem {
        MirrorProblem {
            mirror: self.name().to_owned(),
            kind: kind.into(),
            topic: topic.to_owned(),
            group_id: String::new(),
            cause: cause.to_string(),
        }
    }
}

/// The names of the topics that a mirror copies.
pub struct TopicFilter {
    mirror: Arc<Mirror>,
    patterns: Selection,
}

impl TopicFilter {
    pub(super) fn of(mirror: &Arc<Mirror>) -> Result<Self, Refusal> {
        Ok(Self { mirror: mirror.clone(), patterns: Selection::new(&mirror.topics, &mirror.exclude_topics)? })
    }

    /// The names that must not be auto-created, because an empty topic would keep a mirror from copying its own.
    pub fn reserved(image: &Arc<Image>) -> Vec<Self> {
        let active =
            image.mirrors().iter().filter(|it| !MirrorView::of(image.clone(), Arc::clone(it)).is_promoted());
        // The patterns were validated when they were stored.
        active.filter_map(|mirror| Self::of(mirror).ok()).collect()
    }

    pub fn matches(&self, name: &str) -> bool {
        self.patterns.matches_topic(name) && !self.mirror.deleted_topics.contains(name)
    }

    /// Whether only its deletion in this cluster keeps a topic from being copied.
    pub(super) fn is_deleted_here(&self, name: &str) -> bool {
        self.mirror.deleted_topics.contains(name) && self.patterns.matches_topic(name)
    }
}

pub(super) fn id_bytes(id: TopicId) -> Bytes {
    id.to_wire()
}

pub(super) fn partition_offset(partition: TopicPartition, offset: u64) -> PartitionOffset {
    PartitionOffset { topic_id: id_bytes(partition.topic), partition: partition.partition.get(), offset }
}

pub(super) fn images(topics: &[LocalTopic]) -> Vec<Arc<TopicImage>> {
    topics.iter().map(|topic| topic.image.clone()).collect()
}

pub(super) fn names(topics: &[LocalTopic]) -> Vec<String> {
    topics.iter().map(|topic| topic.name().to_owned()).collect()
}

/// The request is valid, but the state of the mirror or of its source does not allow it now.
pub(super) fn blocked(reason: impl ToString) -> Refusal {
    Refusal::new(ErrorCode::PolicyViolation, reason.to_string())
}
