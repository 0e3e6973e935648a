//! Steps of wall clocks change no term, no registration and no leadership.
//!
//! Checked only in runs without other faults.

use std::sync::Arc;

use vltava_metadata::Image;

use super::CheckResult;

/// A snapshot of the cluster in a steady state.
pub struct SteadyState {
    image: Arc<Image>,
    term: u64,
}

impl SteadyState {
    /// `None` while brokers are fenced, replicas are out of sync, or leaders are about to be moved.
    pub fn of(image: &Arc<Image>, term: u64) -> Option<Self> {
        let is_steady = image.brokers().count() == image.active_brokers().count()
            && image.imbalanced_partitions().next().is_none()
            && image.leaderless_partitions().next().is_none()
            && image.under_replicated_partitions().next().is_none();
        is_steady.then(|| Self { image: image.clone(), term })
    }

    pub fn check_unchanged(&self, image: &Image, term: u64) -> CheckResult {
        if term != self.term {
            return Err(format!(
                "wall clock: term {} was followed by {term}, though only clocks jumped",
                self.term
            ));
        }
        for before in self.image.brokers() {
            let now = image.broker(before.node_id).map(|now| (now.broker_epoch, now.state));
            if now != Some((before.broker_epoch, before.state)) {
                let node = before.node_id;
                return Err(format!(
                    "wall clock: broker {node} changed from {before:?} to {now:?}, though only clocks jumped"
                ));
            }
        }
        for (partition, before) in self.image.partitions() {
            let Some(now) = image.partition(partition) else { continue };
            // An undeletion or a mirror's change of state raises the leader epoch without an election.
            if (now.leader, &now.isr) != (before.leader, &before.isr) {
                return Err(format!(
                    "wall clock: {partition} changed from {before:?} to {now:?}, though only clocks jumped"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use vltava_metadata::{PartitionImage, record};
    use vltava_model::{NodeId, PartitionEpoch, PartitionIndex, TopicId, TopicPartition};

    use super::*;

    #[test]
    fn an_election_and_a_new_term_are_reported() {
        let partition = TopicPartition::new(TopicId::new(7), PartitionIndex::new(0));
        let state = PartitionImage {
            replicas: vec![NodeId::new(1), NodeId::new(2)],
            isr: vec![NodeId::new(1), NodeId::new(2)],
            leader: Some(NodeId::new(1)),
            directories: vec![None, None],
            ..PartitionImage::default()
        };
        let records = [record::partition(partition, &state), record::topic(partition.topic, "t")];
        let image = Arc::new(Image::empty().replayed(Image::empty().offset(), &records).unwrap());
        let steady = SteadyState::of(&image, 3).unwrap();
        steady.check_unchanged(&image, 3).unwrap();
        assert!(steady.check_unchanged(&image, 4).unwrap_err().contains("wall clock"));
        let mut elected = state.clone();
        elected.leader_epoch = elected.leader_epoch.next();
        elected.partition_epoch = PartitionEpoch::new(1);
        let undeleted = image.replayed(image.offset(), &[record::partition(partition, &elected)]).unwrap();
        steady.check_unchanged(&undeleted, 3).unwrap();
        elected.leader = Some(NodeId::new(2));
        let elected = image.replayed(image.offset(), &[record::partition(partition, &elected)]).unwrap();
        assert!(steady.check_unchanged(&elected, 3).unwrap_err().contains("wall clock"));
        assert!(SteadyState::of(&Arc::new(elected), 3).is_none(), "its leader is not the preferred one");
    }
}
