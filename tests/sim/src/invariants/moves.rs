//! After all reassignments, partitions have the replicas that were requested last, and brokers store no
//! others.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use vltava_load::moves::ExpectedReplicas;
use vltava_metadata::{Delta, Image};
use vltava_model::{NodeId, TopicId};
use vltava_storage::Storage;

use super::CheckResult;
use crate::machine::Machine;
use crate::settings;

/// The removed topics whose ids the metadata has dropped, each with the brokers that have deleted their replicas.
#[derive(Default)]
pub struct ForgottenTopics(BTreeMap<TopicId, BTreeSet<NodeId>>);

impl ForgottenTopics {
    pub fn observe(&mut self, delta: &Delta) {
        let remaining: BTreeSet<TopicId> = delta.after().removed_topics().iter().map(|(_, id)| id).collect();
        for (_, id) in delta.before().removed_topics().iter().filter(|(_, id)| !remaining.contains(id)) {
            self.0.insert(id, delta.after().brokers().map(|broker| broker.node_id).collect());
        }
    }

    /// A disk that is reverted to a snapshot can bring deleted replicas back.
    pub fn note_old_disk(&mut self, node: NodeId) {
        for brokers in self.0.values_mut() {
            brokers.remove(&node);
        }
    }

    /// Any other broker, such as one that was unregistered meanwhile, cannot learn that the topic was deleted. It sets
    /// its replicas aside.
    fn explains(&self, node: NodeId, name: &str) -> bool {
        name.ends_with(".unknown")
            && self
                .0
                .iter()
                .any(|(id, brokers)| name.starts_with(&id.to_string()) && !brokers.contains(&node))
    }
}

/// See [`super::Invariants::check_moves_completed`].
pub fn check_moves_completed(
    image: &Image,
    machines: &[Machine],
    expected: &ExpectedReplicas,
    forgotten: &ForgottenTopics,
) -> CheckResult {
    if let Some(topic_partition) = image.reassigning_partitions().next() {
        return Err(format!(
            "end of moves: {topic_partition} is still being reassigned: {:?}",
            image.partition(topic_partition)
        ));
    }
    for topic in image.topics() {
        for (index, partition) in topic.partitions() {
            let replicas: Vec<u32> = partition.replicas.iter().map(|node| node.get()).collect();
            if let Some(mismatch) = expected.find_mismatch(&topic.name, index.get(), &replicas) {
                return Err(format!("wanted replicas: {mismatch}"));
            }
        }
    }
    machines.iter().filter(|machine| machine.is_up()).try_for_each(|machine| {
        let Some(node) = machine.handles().broker.as_ref().map(|broker| broker.node_id) else {
            return Ok(());
        };
        let mut names = Vec::new();
        for dir in settings::get().log_dirs.iter().map(Path::new).filter(|dir| !machine.disk.is_failing(dir))
        {
            names.extend(machine.disk.contents().list(dir).map_err(|error| error.to_string())?);
        }
        names.retain(|name| !forgotten.explains(node, name));
        check_no_strays(image, node, &names)
    })
}

/// `names` are the entries of a broker's working log directories, which together have each replica at most once.
fn check_no_strays(image: &Image, node: NodeId, names: &[String]) -> CheckResult {
    let mut assigned: BTreeSet<String> =
        image.partitions_on(node).map(|topic_partition| topic_partition.to_string()).collect();
    let is_replica = |name: &&String| {
        let id = name.split_once('-').map_or("", |(id, _)| id);
        id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit())
    };
    match names.iter().filter(is_replica).find(|name| !assigned.remove(*name)) {
        Some(stray) => Err(format!("deleted replicas: broker {node} still has {stray}")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use vltava_metadata::{PartitionImage, record};
    use vltava_model::{PartitionIndex, TopicId, TopicPartition};

    use super::*;

    #[test]
    fn a_replica_that_was_left_behind_is_reported() {
        let topic_partition = TopicPartition::new(TopicId::new(7), PartitionIndex::new(0));
        let state = PartitionImage {
            replicas: vec![NodeId::new(1)],
            isr: vec![NodeId::new(1)],
            leader: Some(NodeId::new(1)),
            directories: vec![None],
            ..PartitionImage::default()
        };
        let records = [record::partition(topic_partition, &state), record::topic(topic_partition.topic, "t")];
        let image = Image::empty().replayed(Image::empty().offset(), &records).unwrap();
        let holds = |node, name: String| {
            check_no_strays(&image, NodeId::new(node), &["journal".into(), "clean-shutdown".into(), name])
        };
        holds(1, topic_partition.to_string()).unwrap();
        assert!(holds(2, topic_partition.to_string()).unwrap_err().contains("deleted replicas"));
        assert!(holds(1, format!("{topic_partition}.deleted")).is_err(), "it is only half deleted");
        let twice = vec![topic_partition.to_string(); 2];
        assert!(check_no_strays(&image, NodeId::new(1), &twice).is_err(), "two directories have it");
    }

    #[test]
    fn only_a_broker_that_missed_a_removal_may_set_its_replicas_aside() {
        let forgotten = ForgottenTopics([(TopicId::new(7), [NodeId::new(1)].into())].into());
        let explains = |node, topic, suffix| {
            let replica = TopicPartition::new(TopicId::new(topic), PartitionIndex::new(0));
            forgotten.explains(NodeId::new(node), &format!("{replica}{suffix}"))
        };
        assert!(explains(2, 7, ".unknown"));
        assert!(!explains(1, 7, ".unknown"));
        assert!(!explains(2, 8, ".unknown"));
        assert!(!explains(2, 7, ""));
    }
}
