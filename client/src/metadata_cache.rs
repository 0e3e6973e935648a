//! The client's metadata cache: brokers' addresses, topics with their leaders, and open connections.
//!
//! Brokers lag behind one another, so an older response never replaces a newer one. Sends no requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_model::NodeId;
use vltava_proto::v1::{MetadataResponse, PartitionMetadata, TopicMetadata};

use crate::streams::Connections;

/// The listener that this client uses.
const GRPC: &str = "GRPC";

/// A partition of a topic. Brokers list all of them in order, so it is nearly always where its number says.
pub(crate) fn partition_of(topic: &TopicMetadata, partition: u32) -> Option<&PartitionMetadata> {
    let is_it = |found: &&PartitionMetadata| found.partition == partition;
    let expected = topic.partitions.get(partition as usize).filter(is_it);
    expected.or_else(|| topic.partitions.iter().find(is_it))
}

#[derive(Default)]
pub(crate) struct Known {
    pub(crate) channels: BTreeMap<String, Connections>,
    pub(crate) brokers: BTreeMap<NodeId, String>,
    pub(crate) topics: BTreeMap<String, KnownTopic>,
    pub(crate) metadata_offset: u64,
}

/// A topic as it was when it was last seen.
pub(crate) struct KnownTopic {
    pub(crate) metadata: Arc<TopicMetadata>,
    /// By metadata of which offset.
    pub(crate) seen_at: u64,
}

impl KnownTopic {
    /// What is known with an answer of metadata of `offset`, which may be older: a broker that is cut off from the controllers still names
    /// leaders that were deposed, itself among them. They take no writes, and may lack what was read of the next one: so a
    /// partition's leader epoch never goes back (KIP-320).
    fn with(&self, answer: &TopicMetadata, offset: u64) -> Self {
        let is_older = offset < self.seen_at;
        let mut metadata = if is_older { TopicMetadata::clone(&self.metadata) } else { answer.clone() };
        let other = if is_older { answer } else { &*self.metadata };
        for partition in &mut metadata.partitions {
            let other = partition_of(other, partition.partition);
            if let Some(newer) = other.filter(|other| other.leader_epoch > partition.leader_epoch) {
                partition.clone_from(newer);
            }
        }
        Self { metadata: Arc::new(metadata), seen_at: self.seen_at.max(offset) }
    }
}

impl Known {
    /// Learns what an answer says; whether a known topic went, or a name came to mean another one.
    pub(crate) fn learn(&mut self, response: &MetadataResponse) -> bool {
        let is_older = response.metadata_offset < self.metadata_offset;
        self.metadata_offset = self.metadata_offset.max(response.metadata_offset);
        let listed = response.brokers.iter().filter_map(|broker| {
            let endpoint = broker.endpoints.iter().find(|endpoint| endpoint.listener == GRPC)?;
            Some((NodeId::new(broker.node_id), endpoint.address().to_string()))
        });
        if is_older {
            listed.for_each(|(node, address)| _ = self.brokers.entry(node).or_insert(address));
        } else if !response.brokers.is_empty() {
            // All that are registered: who is missing left for good.
            self.brokers = listed.collect();
        }
        let mut changed = false;
        for topic in &response.topics {
            changed |= self.learn_topic(topic, response.metadata_offset);
        }
        changed
    }

    /// Closes connections to where brokers were, once nobody uses them any more.
    pub(crate) fn forget_channels(&mut self, servers: &[String]) {
        self.channels.values_mut().for_each(Connections::close_unused);
        if self.channels.len() > self.brokers.len() + servers.len() {
            let current: BTreeSet<&String> = self.brokers.values().chain(servers).collect();
            self.channels.retain(|address, _| current.contains(address));
        }
    }

    /// Learns what an answer says of a topic; whether a known topic went, or the name came to mean another one.
    pub(crate) fn learn_topic(&mut self, topic: &TopicMetadata, offset: u64) -> bool {
        let same = |known: &KnownTopic| topic.error.is_none() && known.metadata.topic_id == topic.topic_id;
        let known = self.topics.get(&topic.name);
        let changed = known.is_some_and(|known| !same(known));
        // Metadata that are older than a topic can't tell that it is gone.
        if changed && known.is_some_and(|known| offset < known.seen_at) {
            return false;
        }
        if topic.error.is_some() {
            self.topics.remove(&topic.name);
            return changed;
        }
        let learned = match known.filter(|known| same(known)) {
            Some(known) => known.with(topic, offset),
            None => KnownTopic { metadata: Arc::new(topic.clone()), seen_at: offset },
        };
        self.topics.insert(topic.name.clone(), learned);
        changed
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::ErrorCode;
    use vltava_proto::v1::{BrokerMetadata, Endpoint};

    use super::*;

    fn named(id: u8) -> TopicMetadata {
        TopicMetadata { name: "t".into(), topic_id: vec![id; 16].into(), ..TopicMetadata::default() }
    }

    fn missing() -> TopicMetadata {
        let error = vltava_proto::status::detail(ErrorCode::UnknownTopicOrPartition, "none");
        TopicMetadata { name: "t".into(), error: Some(error), ..TopicMetadata::default() }
    }

    fn id(known: &Known) -> Option<u8> {
        known.topics.get("t").map(|topic| topic.metadata.topic_id[0])
    }

    #[test]
    fn brokers_are_where_the_newest_answer_says() {
        let answer = |metadata_offset, brokers: &[(u32, u32)]| {
            let broker = |(node_id, port): &(u32, u32)| {
                let endpoint = Endpoint { listener: GRPC.into(), host: "h".into(), port: *port };
                BrokerMetadata { node_id: *node_id, endpoints: vec![endpoint], ..BrokerMetadata::default() }
            };
            let brokers = brokers.iter().map(broker).collect();
            MetadataResponse { metadata_offset, brokers, ..MetadataResponse::default() }
        };
        let mut known = Known::default();
        let mut learn = |answer| {
            known.learn(&answer);
            known.brokers.values().cloned().collect::<Vec<_>>().join(" ")
        };
        assert_eq!(learn(answer(5, &[(1, 11), (2, 21)])), "h:11 h:21");
        assert_eq!(learn(answer(4, &[(1, 10), (3, 30)])), "h:11 h:21 h:30", "better than nothing");
        assert_eq!(learn(answer(6, &[(1, 12), (2, 21)])), "h:12 h:21", "3 left");
        assert_eq!(learn(answer(7, &[])), "h:12 h:21");
    }

    #[test]
    fn older_metadata_do_not_bring_back_what_a_name_meant() {
        let mut known = Known::default();
        assert!(!known.learn_topic(&named(1), 10));
        assert!(!known.learn_topic(&missing(), 9), "older than the topic");
        assert!(known.learn_topic(&named(2), 12), "made anew");
        assert!(!known.learn_topic(&named(1), 11));
        assert!(!known.learn_topic(&missing(), 11));
        assert_eq!(id(&known), Some(2));
        assert!(known.learn_topic(&missing(), 13));
        assert_eq!(id(&known), None);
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
        let mut known = Known::default();
        let mut learn = |leaders: &[(u32, u32)], offset| {
            known.learn_topic(&led(leaders), offset);
            let partitions = &known.topics["t"].metadata.partitions;
            partitions.iter().map(|found| (found.leader.unwrap(), found.leader_epoch)).collect::<Vec<_>>()
        };
        assert_eq!(learn(&[(1, 4), (2, 7)], 10), [(1, 4), (2, 7)]);
        assert_eq!(learn(&[(3, 5), (2, 7), (2, 0)], 12), [(3, 5), (2, 7), (2, 0)]);
        assert_eq!(learn(&[(1, 4), (2, 6)], 9), [(3, 5), (2, 7), (2, 0)], "nor take partitions away");
        assert_eq!(learn(&[(3, 5), (1, 8), (2, 0)], 11), [(3, 5), (1, 8), (2, 0)], "wherever it is heard of");
        assert_eq!(learn(&[(3, 5), (2, 9), (2, 0)], 13), [(3, 5), (2, 9), (2, 0)]);
    }
}
