//! `__consumer_offsets`: its name and configs, and offsets of deleted topics.

use vltava_broker_core::options::BrokerOptions;
use vltava_coordinator::{OffsetAndMetadata, OffsetKey};
use vltava_metadata::Image;
use vltava_model::TopicPartition;

use crate::coordinators::topic::{InternalTopic, MESSAGE_MAX, TopicSpec};

/// Where groups are stored.
pub static OFFSETS: InternalTopic = InternalTopic { name: "__consumer_offsets", spec };

fn spec(options: &BrokerOptions) -> TopicSpec {
    let options = &options.groups;
    TopicSpec {
        partitions: options.topic_partitions,
        replicas: options.topic_replicas,
        configs: vec![
            ("cleanup.policy", "compact".to_owned()),
            ("segment.bytes", options.topic_segment_bytes.to_string()),
            ("max.message.bytes", MESSAGE_MAX.to_string()),
        ],
    }
}

/// Whether an offset belongs to a deleted topic or partition, even if another topic has the name now.
pub fn is_gone(image: &Image, key: &OffsetKey, committed: &OffsetAndMetadata) -> bool {
    image.topic_named(&key.topic).is_none_or(|topic| {
        committed.topic_id.is_some_and(|id| id != topic.id)
            || image.partition(TopicPartition::new(topic.id, key.partition)).is_none()
    })
}
