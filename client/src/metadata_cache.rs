//! The client's metadata cache: brokers' addresses, topics with their leaders, and open connections.
//!
//! Brokers lag behind one another, so an older response never replaces a newer one. Sends no requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_model::NodeId;
use vltava_proto::v1::{BrokerMetadata, MetadataResponse, PartitionMetadata, TopicMetadata};

use crate::streams::ConnectionPool;

/// The listener that this client uses.
const GRPC: &str = "GRPC";

/// Brokers list all partitions in order, so the lookup by index nearly always succeeds.
pub(crate) fn partition_of(topic: &TopicMetadata, partition: u32) -> Option<&PartitionMetadata> {
    let is_match = |found: &&PartitionMetadata| found.partition == partition;
    let expected = topic.partitions.get(partition as usize).filter(is_match);
    expected.or_else(|| topic.partitions.iter().find(is_match))
}

#[derive(Default)]
pub(crate) struct MetadataCache {
    pub(crate) channels: BTreeMap<String, ConnectionPool>,
    pub(crate) brokers: BTreeMap<NodeId, String>,
    pub(crate) racks: BTreeMap<NodeId, String>,
    pub(crate) topics: BTreeMap<String, CachedTopic>,
    pub(crate) metadata_offset: u64,
    /// The cluster that `metadata_offset` belongs to.
    pub(crate) cluster_id: bytes::Bytes,
}

pub(crate) struct CachedTopic {
    pub(crate) metadata: Arc<TopicMetadata>,
    /// The metadata offset at which the topic was last seen.
    pub(crate) seen_at: u64,
}

impl CachedTopic {
    /// Merges a response of the metadata `offset`, which may be older than the cache. A broker that is cut
    /// off from the controllers still names deposed leaders, including itself. They accept no writes and may
    /// lack records read from their successor, so a partition's leader epoch never decreases (KIP-320).
    fn merged(&self, response: &TopicMetadata, offset: u64) -> Self {
        let is_older = offset < self.seen_at;
        let mut metadata = if is_older { TopicMetadata::clone(&self.metadata) } else { response.clone() };
        let other = if is_older { response } else { &*self.metadata };
        for partition in &mut metadata.partitions {
            let other = partition_of(other, partition.partition);
            if let Some(newer) = other.filter(|other| other.leader_epoch > partition.leader_epoch) {
                partition.clone_from(newer);
            }
        }
        Self { metadata: Arc::new(metadata), seen_at: self.seen_at.max(offset) }
    }
}

impl MetadataCache {
    /// Returns whether a cached topic was deleted or recreated.
    pub(crate) fn update(&mut self, response: &MetadataResponse) -> bool {
        let is_older = response.metadata_offset < self.metadata_offset;
        self.metadata_offset = self.metadata_offset.max(response.metadata_offset);
        let listed = response
            .brokers
            .iter()
            .filter_map(|broker| Some((NodeId::new(broker.node_id), grpc_address(broker)?)));
        let racks = response
            .brokers
            .iter()
            .filter_map(|broker| Some((NodeId::new(broker.node_id), broker.rack.clone()?)));
        if is_older {
            racks.for_each(|(node, rack)| _ = self.racks.entry(node).or_insert(rack));
            listed.for_each(|(node, address)| _ = self.brokers.entry(node).or_insert(address));
        } else if !response.brokers.is_empty() {
            // The response lists all registered brokers: a missing one has left permanently.
            self.brokers = listed.collect();
            self.racks = racks.collect();
            self.cluster_id = bytes::Bytes::copy_from_slice(&response.cluster_id);
        }
        let mut changed = false;
        for topic in &response.topics {
            changed |= self.update_topic(topic, response.metadata_offset);
        }
        changed
    }

    /// Drops the connections to addresses that no broker has any more. They close with their last user.
    pub(crate) fn prune_channels(&mut self, servers: &[String]) {
        self.channels.values_mut().for_each(ConnectionPool::close_unused);
        if self.channels.len() > self.brokers.len() + servers.len() {
            let current: BTreeSet<&String> = self.brokers.values().chain(servers).collect();
            self.channels.retain(|address, _| current.contains(address));
        }
    }

    /// Returns whether a cached topic was deleted or recreated.
    pub(crate) fn update_topic(&mut self, topic: &TopicMetadata, offset: u64) -> bool {
        let same = |cached: &CachedTopic| topic.error.is_none() && cached.metadata.topic_id == topic.topic_id;
        let cached = self.topics.get(&topic.name);
        let changed = cached.is_some_and(|cached| !same(cached));
        // Metadata that are older than a topic can't tell that it is gone.
        if changed && cached.is_some_and(|cached| offset < cached.seen_at) {
            return false;
        }
        if topic.error.is_some() {
            self.topics.remove(&topic.name);
            return changed;
        }
        let learned = match cached.filter(|cached| same(cached)) {
            Some(cached) => cached.merged(topic, offset),
            None => CachedTopic { metadata: Arc::new(topic.clone()), seen_at: offset },
        };
        self.topics.insert(topic.name.clone(), learned);
        changed
    }
}

pub(crate) fn grpc_address(broker: &BrokerMetadata) -> Option<String> {
    let endpoint = broker.endpoints.iter().find(|endpoint| endpoint.listener == GRPC)?;
    Some(endpoint.address().to_string())
}

#[cfg(test)]
mod tests {
    use vltava_model::ErrorCode;
    use vltava_proto::v1::Endpoint;

    use super::*;

    fn named(id: u8) -> TopicMetadata {
        TopicMetadata { name: "t".into(), topic_id: vec![id; 16].into(), ..TopicMetadata::default() }
    }

    fn missing() -> TopicMetadata {
        let error = vltava_proto::status::detail(ErrorCode::UnknownTopicOrPartition, "none");
        TopicMetadata { name: "t".into(), error: Some(error), ..TopicMetadata::default() }
    }

    fn id(cached: &MetadataCache) -> Option<u8> {
        cached.topics.get("t").map(|topic| topic.metadata.topic_id[0])
    }

    #[test]
    fn broker_addresses_follow_the_newest_response() {
        let response = |metadata_offset, brokers: &[(u32, u32)]| {
            let broker = |(node_id, port): &(u32, u32)| {
                let endpoint = Endpoint { listener: GRPC.into(), host: "h".into(), port: *port };
                BrokerMetadata { node_id: *node_id, endpoints: vec![endpoint], ..BrokerMetadata::default() }
            };
            let brokers = brokers.iter().map(broker).collect();
            MetadataResponse { metadata_offset, brokers, ..MetadataResponse::default() }
        };
        let mut cached = MetadataCache::default();
        let mut update = |response| {
            cached.update(&response);
            cached.brokers.values().cloned().collect::<Vec<_>>().join(" ")
        };
        assert_eq!(update(response(5, &[(1, 11), (2, 21)])), "h:11 h:21");
        assert_eq!(update(response(4, &[(1, 10), (3, 30)])), "h:11 h:21 h:30", "better than nothing");
        assert_eq!(update(response(6, &[(1, 12), (2, 21)])), "h:12 h:21", "3 left");
        assert_eq!(update(response(7, &[])), "h:12 h:21");
    }

    #[test]
    fn older_metadata_do_not_restore_a_deleted_topic() {
        let mut cached = MetadataCache::default();
        assert!(!cached.update_topic(&named(1), 10));
        assert!(!cached.update_topic(&missing(), 9), "older than the topic");
        assert!(cached.update_topic(&named(2), 12), "recreated");
        assert!(!cached.update_topic(&named(1), 11));
        assert!(!cached.update_topic(&missing(), 11));
        assert_eq!(id(&cached), Some(2));
        assert!(cached.update_topic(&missing(), 13));
        assert_eq!(id(&cached), None);
    }

    #[test]
    fn older_metadata_do_not_bring_back_a_leader_that_was_deposed() {
        let led = |leaders: &[(u32, u32)]| {
            let partition = |(partition, (leader, leader_epoch)): (u32, &(u32, u32))| PartitionMetadata {
                partition,
                leader: Some(*leader),
                leader_epoch: *leader_epoch,
                ..PartitionMetadata::default()
            };
            TopicMetadata { partitions: (0..).zip(leaders).map(partition).collect(), ..named(1) }
        };
        let mut cached = MetadataCache::default();
        let mut update = |leaders: &[(u32, u32)], offset| {
            cached.update_topic(&led(leaders), offset);
            let partitions = &cached.topics["t"].metadata.partitions;
            partitions.iter().map(|found| (found.leader.unwrap(), found.leader_epoch)).collect::<Vec<_>>()
        };
        assert_eq!(update(&[(1, 4), (2, 7)], 10), [(1, 4), (2, 7)]);
        assert_eq!(update(&[(3, 5), (2, 7), (2, 0)], 12), [(3, 5), (2, 7), (2, 0)]);
        assert_eq!(update(&[(1, 4), (2, 6)], 9), [(3, 5), (2, 7), (2, 0)], "nor take partitions away");
        assert_eq!(
            update(&[(3, 5), (1, 8), (2, 0)], 11),
            [(3, 5), (1, 8), (2, 0)],
            "wherever it is heard of"
        );
        assert_eq!(update(&[(3, 5), (2, 9), (2, 0)], 13), [(3, 5), (2, 9), (2, 0)]);
    }
}
