//! The partitions that are led in a client's rack, computed once for each version of a topic's metadata.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use vltava_model::locking::MutexExt;
use vltava_model::{NodeId, PartitionIndex};
use vltava_proto::v1::TopicMetadata;

use super::Client;
use super::metadata_watcher::TopicWatch;

#[derive(Default)]
pub(crate) struct LocalPartitions {
    topics: Mutex<BTreeMap<String, LocalTopic>>,
}

struct LocalTopic {
    /// What `partitions` was computed from.
    metadata: Weak<TopicMetadata>,
    partitions: Arc<[PartitionIndex]>,
    /// No error tells a producer that a partition which it does not write to has got a local leader.
    _watch: TopicWatch,
}

impl LocalPartitions {
    pub(crate) fn get(
        &self,
        client: &Client,
        rack: &str,
        topic: &Arc<TopicMetadata>,
    ) -> Arc<[PartitionIndex]> {
        let mut topics = self.topics.locked();
        match topics.get(&topic.name) {
            Some(known) if known.metadata.as_ptr() == Arc::as_ptr(topic) => return known.partitions.clone(),
            Some(_) => {}
            // Deleted topics must not pile up.
            None => topics.retain(|name, _| client.cached_guard(name).is_some()),
        }
        let brokers = client.brokers_in_rack(rack);
        let local = topic
            .partitions
            .iter()
            .filter(|it| it.leader.is_some_and(|id| brokers.contains(&NodeId::new(id))));
        let known = topics.entry(topic.name.clone()).or_insert_with(|| LocalTopic {
            metadata: Weak::new(),
            partitions: Arc::default(),
            _watch: client.watch_topic(&topic.name),
        });
        known.metadata = Arc::downgrade(topic);
        known.partitions = local.map(|it| PartitionIndex::new(it.partition)).collect();
        known.partitions.clone()
    }
}
