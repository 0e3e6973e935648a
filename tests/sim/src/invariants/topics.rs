//! A topic id belongs to one name, and is never reused after its topic is gone for good. A broker stores
//! partitions under the name that belongs to their id.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_broker_core::state::{BrokerState, Partitions};
use vltava_metadata::Image;
use vltava_model::{MetadataOffset, NodeId, TopicId};

use super::CheckResult;

/// A topic across all observed images.
struct TopicHistory {
    name: Arc<str>,
    /// The first and the last image that has it.
    seen: (MetadataOffset, MetadataOffset),
    /// The first image without it after one with it.
    deleted: Option<MetadataOffset>,
}

#[derive(Default)]
pub struct Topics {
    histories: BTreeMap<TopicId, TopicHistory>,
    hosted: BTreeMap<NodeId, Arc<Partitions>>,
}

impl Topics {
    /// Checks a committed image that was not observed before. They may come in any order.
    pub fn check_image(&mut self, image: &Image) -> CheckResult {
        let at = image.offset();
        for topic in image.stored_topics() {
            let new = || TopicHistory { name: topic.name.clone(), seen: (at, at), deleted: None };
            let history = self.histories.entry(topic.id).or_insert_with(new);
            if history.name != topic.name {
                return Err(format!(
                    "topic id: topic id {} is '{}' and '{}'",
                    topic.id, history.name, topic.name
                ));
            }
            history.seen = (history.seen.0.min(at), history.seen.1.max(at));
        }
        for (id, history) in self.histories.iter_mut().filter(|(id, _)| image.stored_topic(**id).is_none()) {
            if history.seen.0 < at {
                history.deleted = Some(history.deleted.map_or(at, |deleted| deleted.min(at)));
            }
            if let Some(deleted) = history.deleted
                && deleted < history.seen.1
            {
                return Err(format!(
                    "topic id: topic {id} is there again at {}, it was gone at {deleted}",
                    history.seen.1
                ));
            }
        }
        let reused = image.stored_topics().find(|topic| {
            let history = &self.histories[&topic.id];
            history.deleted.is_some_and(|deleted| deleted < history.seen.1)
        });
        reused.map_or(Ok(()), |topic| Err(format!("topic id: topic {} is there again at {at}", topic.id)))
    }

    /// Checks the partitions of a broker.
    pub fn check_broker(&mut self, broker: &BrokerState) -> CheckResult {
        let node = broker.node_id;
        let hosted = broker.partitions();
        if self.hosted.get(&node).is_some_and(|known| Arc::ptr_eq(known, &hosted)) {
            return Ok(());
        }
        for handle in hosted.values() {
            let topic_partition = handle.partition();
            let name = handle.shared().topic_name();
            let history = self.histories.get(&topic_partition.topic);
            if history.is_some_and(|history| history.name != name) {
                return Err(format!("topic id: broker {node} holds {topic_partition} as '{name}'"));
            }
        }
        self.hosted.insert(node, hosted);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use vltava_metadata::record;
    use vltava_model::{PartitionIndex, TopicPartition};

    use super::*;
    use vltava_metadata::PartitionImage;

    fn create(image: &Image, id: TopicId, name: &str) -> Image {
        let partition = PartitionImage {
            replicas: vec![NodeId::new(1)],
            isr: vec![NodeId::new(1)],
            leader: Some(NodeId::new(1)),
            directories: vec![None],
            ..PartitionImage::default()
        };
        let topic_partition = TopicPartition::new(id, PartitionIndex::new(0));
        let records = [record::partition(topic_partition, &partition), record::topic(id, name)];
        image.replayed(image.offset(), &records).unwrap()
    }

    fn delete(image: &Image, id: TopicId) -> Image {
        image.replayed(image.offset(), &[record::topic_removed(id)]).unwrap()
    }

    #[test]
    fn an_id_that_comes_back_or_changes_its_name_is_reported() {
        let one = TopicId::new(1);
        let other = TopicId::new(2);
        let first = create(&Image::empty(), one, "a");
        let deleted = delete(&first, one);
        let again = create(&deleted, one, "a");
        for order in [[&first, &deleted, &again], [&first, &again, &deleted], [&deleted, &again, &first]] {
            let mut topics = Topics::default();
            let results: Vec<CheckResult> = order.iter().map(|image| topics.check_image(image)).collect();
            let violations: Vec<_> = results.into_iter().filter_map(Result::err).collect();
            assert_eq!(violations.len(), usize::from(!std::ptr::eq(order[0], &deleted)), "{violations:?}");
        }
        let mut topics = Topics::default();
        topics.check_image(&first).unwrap();
        topics.check_image(&deleted).unwrap();
        topics.check_image(&create(&deleted, other, "a")).unwrap();
        assert!(
            topics.check_image(&create(&delete(&first, one), one, "b")).unwrap_err().contains("topic id")
        );
    }
}
