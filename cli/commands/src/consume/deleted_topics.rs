//! Watches the partitions of deleted topics until their topics are undeleted or recreated.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use vltava_client::{Client, ClientError, Wait};
use vltava_proto::v1::TopicMetadata;

use super::offset_lookup::PartitionName;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

pub struct DeletedTopics {
    client: Client,
    /// The topic to which each partition's position belongs. Partitions notice a deletion at different times.
    topic_ids: BTreeMap<PartitionName, Bytes>,
    waiting: BTreeMap<PartitionName, Wait>,
    next_check: Instant,
}

pub struct ReturnedPartition {
    pub name: PartitionName,
    pub is_recreated: bool,
    /// A recreated topic may have fewer partitions.
    pub exists: bool,
}

impl DeletedTopics {
    pub fn new(client: Client) -> Self {
        Self { client, topic_ids: BTreeMap::new(), waiting: BTreeMap::new(), next_check: Instant::now() }
    }

    /// Notes the topic of the partitions that are not known yet.
    pub fn remember(&mut self, topic: &TopicMetadata) {
        for partition in &topic.partitions {
            let name = PartitionName { topic: topic.name.clone(), partition: partition.partition };
            self.topic_ids.entry(name).or_insert_with(|| topic.topic_id.clone());
        }
    }

    pub fn contains(&self, name: &PartitionName) -> bool {
        self.waiting.contains_key(name)
    }

    pub fn insert(&mut self, name: PartitionName, error: &ClientError) {
        let wait = self.client.wait_for(format!("reading {name}"));
        wait.because(error);
        self.waiting.insert(name, wait);
    }

    pub async fn take_returned(&mut self) -> Result<Vec<ReturnedPartition>, ClientError> {
        let mut returned = Vec::new();
        if self.waiting.is_empty() || Instant::now() < self.next_check {
            return Ok(returned);
        }
        let names: BTreeSet<String> = self.waiting.keys().map(|name| name.topic.clone()).collect();
        let topics = self.client.refresh_topics(&Vec::from_iter(names)).await;
        for topic in topics.unwrap_or_else(|error| vec![Err(error)]) {
            let topic = match topic {
                // The topic is still missing, or the cluster is unreachable. The wait stays visible in both cases.
                Err(error) if error.is_retriable() => continue,
                result => result?,
            };
            for (name, _) in self.waiting.extract_if(.., |name, _| name.topic == topic.name) {
                let earlier_id = self.topic_ids.remove(&name);
                returned.push(ReturnedPartition {
                    is_recreated: earlier_id.as_ref() != Some(&topic.topic_id),
                    exists: (name.partition as usize) < topic.partitions.len(),
                    name,
                });
            }
            self.remember(&topic);
        }
        self.next_check = Instant::now() + CHECK_INTERVAL;
        Ok(returned)
    }
}
