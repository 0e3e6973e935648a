//! A Kafka broker in memory, as the source of a mirror. Tests change its logs directly, so it can have shapes and
//! faults that are hard to get from a real one. It shares no code with the mirror's conversion.

mod check;
mod log;
mod responses;
mod server;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use tokio::sync::Notify;
use vltava_model::TopicId;
use vltava_proto::v1::{MirrorState, MirrorTopicStatus, MirroredTopicRecord};

pub use self::check::{CopiedLog, read_copy, read_log};
pub use self::log::ModelLog;
use crate::lock;

/// The only consumer group. It has always consumed everything that is stable.
pub const GROUP: &str = "source-group";

pub struct ModelTopic {
    id: TopicId,
    pub configs: BTreeMap<&'static str, &'static str>,
    pub partitions: Vec<ModelLog>,
}

#[derive(Default)]
pub struct SourceState {
    pub cluster_id: &'static str,
    pub topics: BTreeMap<String, ModelTopic>,
    /// Closes connections instead of responding.
    pub is_down: bool,
    /// A fetch that includes this topic gets a response that claims to have 2 GB.
    pub oversized_topic: Option<&'static str>,
    /// The protocol type of [`GROUP`], if it is not `consumer`.
    pub group_protocol: Option<&'static str>,
    /// Connections of an earlier generation are closed.
    generation: u64,
    topics_created: u128,
    /// With any, the source acts as a Vltava standby that has promoted these topics.
    promotions: Vec<MirrorTopicStatus>,
}

pub struct ModelSource {
    host: String,
    port: u16,
    /// Speaks as Kafka 2.0, which has neither topic ids nor leader epochs in requests.
    pub is_legacy: bool,
    state: Mutex<SourceState>,
    changed: Notify,
}

impl ModelSource {
    pub fn new(host: &str, port: u16, is_legacy: bool) -> Self {
        let state = Mutex::new(SourceState { cluster_id: "model", ..SourceState::default() });
        Self { host: host.to_owned(), port, is_legacy, state, changed: Notify::new() }
    }

    /// Waiting fetches look at the state again once the guard is dropped.
    pub fn state(&self) -> MutexGuard<'_, SourceState> {
        let state = lock(&self.state);
        self.changed.notify_waiters();
        state
    }
}

impl SourceState {
    pub fn create(&mut self, name: &str, partitions: usize, configs: &[(&'static str, &'static str)]) {
        let defaults = [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")];
        let topic = ModelTopic {
            id: self.next_topic_id(),
            configs: defaults.iter().chain(configs).copied().collect(),
            partitions: std::iter::repeat_with(ModelLog::default).take(partitions).collect(),
        };
        self.topics.insert(name.to_owned(), topic);
    }

    pub fn log(&mut self, topic: &str, partition: usize) -> &mut ModelLog {
        &mut self.topics.get_mut(topic).expect("the topic exists").partitions[partition]
    }

    /// Empties a topic and gives it another id. Closed connections stand in for the errors in between.
    pub fn recreate(&mut self, name: &str) {
        let id = self.next_topic_id();
        let topic = self.topics.get_mut(name).expect("the topic exists");
        topic.id = id;
        for log in &mut topic.partitions {
            log.truncate(0);
            log.epoch = 0;
        }
        self.disconnect();
    }

    /// Creates a topic as if it had copied `original` up to `end`, and had then failed over.
    pub fn fail_over(&mut self, name: &str, original_id: TopicId, original: &CopiedLog, end: u64) {
        self.create(name, 1, &[]);
        self.log(name, 0).adopt(&original.records, end);
        let record = MirroredTopicRecord {
            topic_id: self.topics[name].id.to_wire(),
            source_topic_id: original_id.to_wire(),
            state: MirrorState::Promoted.into(),
            ends: vec![end],
            failover: true,
            ..MirroredTopicRecord::default()
        };
        self.promotions.push(MirrorTopicStatus {
            name: name.to_owned(),
            record: Some(record),
            ..Default::default()
        });
        // Only a new connection learns of the export API.
        self.disconnect();
    }

    pub fn disconnect(&mut self) {
        self.generation += 1;
    }

    fn next_topic_id(&mut self) -> TopicId {
        self.topics_created += 1;
        TopicId::new(self.topics_created << 8)
    }
}
