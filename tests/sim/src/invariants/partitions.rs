//! A partition has one leader in a leader epoch and one state in a partition epoch. Neither epoch ever
//! decreases, and each metadata record raises them by one at most. The leader is in sync or eligible, and
//! dropping a replica starts a new leader epoch. After a controlled shutdown a broker leads nothing and is in
//! no ISR.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_metadata::{Change, ConfigTarget, Delta, Image, LeaderRecovery, PartitionImage};
use vltava_model::configs::table::RESTORE_IN_PROGRESS;
use vltava_model::{LeaderEpoch, NodeId, PartitionEpoch, TopicPartition};

use super::CheckResult;

pub fn check_shutdown(image: &Image, node: NodeId) -> CheckResult {
    image.stored_partitions().try_for_each(|(partition, known)| check_handed_over(partition, known, node))
}

fn check_handed_over(partition: TopicPartition, known: &PartitionImage, node: NodeId) -> CheckResult {
    if known.leader == Some(node) {
        return Err(format!(
            "controlled shutdown: broker {node} has shut down and still leads {partition}: {known:?}"
        ));
    }
    if known.isr.contains(&node) {
        return Err(format!(
            "controlled shutdown: broker {node} has shut down and is still in the ISR of {partition}: \
             {known:?}"
        ));
    }
    Ok(())
}

/// Whether a mirror or a restore writes the partition. A resync saves its surplus as a restore does.
fn is_copy(image: &Image, partition: TopicPartition) -> bool {
    let target = image.topic(partition.topic).map(|topic| ConfigTarget::Topic(topic.name.clone()));
    image.mirrors().is_read_only(partition.topic)
        || target.is_some_and(|target| image.configs().value(&target, RESTORE_IN_PROGRESS.name()).is_some())
}

/// Whether the partition's topic was undeleted under a name that another topic has lost in the meantime.
fn is_restored_to_used_name(delta: &Delta, partition: TopicPartition) -> bool {
    let deletion = delta.before().stored_topic(partition.topic).and_then(|topic| topic.deletion.as_ref());
    let restored = delta.after().topic(partition.topic);
    let released_at = restored.and_then(|topic| delta.after().used_epochs().deleted_at(&topic.name));
    deletion.zip(released_at).is_some_and(|(deletion, offset)| offset != deletion.offset)
}

#[derive(Default)]
pub struct Partitions {
    leaders: BTreeMap<(TopicPartition, LeaderEpoch), Option<NodeId>>,
    states: BTreeMap<(TopicPartition, PartitionEpoch), Arc<PartitionImage>>,
}

impl Partitions {
    /// Checks the change from one committed image to a later one.
    pub fn check_delta(&mut self, delta: &Delta) -> CheckResult {
        let records = delta.after().offset().get() - delta.before().offset().get();
        for (partition, change) in delta.partitions() {
            if let Change::Changed { before, after } = change {
                let is_takeover = is_copy(delta.before(), *partition) && !is_copy(delta.after(), *partition);
                let may_jump = is_takeover || is_restored_to_used_name(delta, *partition);
                Self::check_transition(*partition, before, after, records, may_jump)?;
            }
            if let Some(after) = change.after() {
                self.check_state(*partition, after)?;
            }
        }
        Ok(())
    }

    /// A broker acts as the leader.
    pub fn check_leader(
        &mut self,
        partition: TopicPartition,
        epoch: LeaderEpoch,
        node: NodeId,
    ) -> CheckResult {
        self.claim(partition, epoch, Some(node))
    }

    fn claim(
        &mut self,
        partition: TopicPartition,
        epoch: LeaderEpoch,
        leader: Option<NodeId>,
    ) -> CheckResult {
        let known = *self.leaders.entry((partition, epoch)).or_insert(leader);
        match known == leader {
            true => Ok(()),
            false => Err(format!(
                "one leader an epoch: {partition} is led by {leader:?} in epoch {epoch}, in which {known:?} \
                 led"
            )),
        }
    }

    fn check_transition(
        partition: TopicPartition,
        before: &PartitionImage,
        after: &PartitionImage,
        records: u64,
        may_jump: bool,
    ) -> CheckResult {
        let raised = i64::from(after.partition_epoch.get()) - i64::from(before.partition_epoch.get());
        let elections = i64::from(after.leader_epoch.get()) - i64::from(before.leader_epoch.get());
        let from = before.partition_epoch;
        let to = after.partition_epoch;
        if raised < 1 || raised > records as i64 {
            return Err(format!(
                "partition epoch: {partition} went from partition epoch {from} to {to} by {records} records"
            ));
        }
        // A promotion or the end of a restore takes its epoch from the clock, and an undeletion from the name.
        if elections < 0 || (elections > raised && !may_jump) {
            return Err(format!(
                "one leader an epoch: {partition} went from leader epoch {} to {} while its partition epoch \
                 went from {from} to {to}",
                before.leader_epoch, after.leader_epoch
            ));
        }
        if elections == 0
            && let Some(dropped) = before.replicas.iter().find(|node| !after.has_replica(**node))
        {
            // If that broker got the replica back, its new copy would be mistaken for the old one.
            return Err(format!(
                "dropped replica: {partition} was taken from {dropped} and kept its leader epoch {}",
                after.leader_epoch
            ));
        }
        Ok(())
    }

    fn check_state(&mut self, partition: TopicPartition, state: &Arc<PartitionImage>) -> CheckResult {
        let key = (partition, state.partition_epoch);
        let known = self.states.entry(key).or_insert_with(|| state.clone());
        if *known != *state {
            return Err(format!(
                "partition epoch: {partition} has two states in partition epoch {}",
                state.partition_epoch
            ));
        }
        let is_recovering = state.leader_recovery == LeaderRecovery::Recovering;
        if let Some(leader) = state.leader
            && !state.isr.contains(&leader)
            && !state.elr.contains(&leader)
            && !is_recovering
        {
            return Err(format!(
                "one leader an epoch: {partition} is led by {leader}, who is neither in sync nor eligible: \
                 {state:?}"
            ));
        }
        self.claim(partition, state.leader_epoch, state.leader)
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::{PartitionIndex, TopicId};

    use super::*;

    const PARTITION: TopicPartition =
        TopicPartition { topic: TopicId::new(7), partition: PartitionIndex::new(0) };

    fn state(leader: u32, leader_epoch: u32, partition_epoch: u32) -> Arc<PartitionImage> {
        let isr = vec![NodeId::new(1), NodeId::new(2)];
        Arc::new(PartitionImage {
            replicas: vec![NodeId::new(1), NodeId::new(2), NodeId::new(3)],
            isr,
            leader: Some(NodeId::new(leader)),
            leader_epoch: LeaderEpoch::new(leader_epoch),
            partition_epoch: PartitionEpoch::new(partition_epoch),
            ..PartitionImage::default()
        })
    }

    fn assert_violation(result: CheckResult, words: &str) {
        let violation = result.unwrap_err();
        assert!(violation.contains(words), "{violation}");
    }

    #[test]
    fn a_second_leader_in_an_epoch_is_reported() {
        let mut partitions = Partitions::default();
        partitions.check_state(PARTITION, &state(1, 5, 9)).unwrap();
        partitions.check_leader(PARTITION, LeaderEpoch::new(5), NodeId::new(1)).unwrap();
        assert_violation(
            partitions.check_leader(PARTITION, LeaderEpoch::new(5), NodeId::new(2)),
            "one leader an epoch",
        );
        partitions.check_leader(PARTITION, LeaderEpoch::new(6), NodeId::new(2)).unwrap();
        assert_violation(partitions.check_state(PARTITION, &state(1, 6, 10)), "one leader an epoch");
        assert_violation(partitions.check_state(PARTITION, &state(3, 7, 11)), "neither in sync");
    }

    #[test]
    fn a_broker_that_leads_or_is_in_sync_after_its_shutdown_is_reported() {
        let check_handed_over =
            |state: &PartitionImage, node| check_handed_over(PARTITION, state, NodeId::new(node));
        let led = state(1, 5, 9);
        assert_violation(check_handed_over(&led, 1), "still leads");
        assert_violation(check_handed_over(&led, 2), "in the ISR");
        check_handed_over(&led, 3).unwrap();
    }

    #[test]
    fn a_replica_that_is_dropped_within_an_epoch_is_reported() {
        let before = state(1, 5, 9);
        let mut after = state(1, 5, 10);
        Partitions::check_transition(PARTITION, &before, &after, 1, false).unwrap();
        Arc::make_mut(&mut after).replicas.pop();
        assert_violation(
            Partitions::check_transition(PARTITION, &before, &after, 1, false),
            "dropped replica",
        );
        Arc::make_mut(&mut after).leader_epoch = LeaderEpoch::new(6);
        Partitions::check_transition(PARTITION, &before, &after, 1, false).unwrap();
    }

    #[test]
    fn a_second_state_in_an_epoch_and_epochs_that_jump_are_reported() {
        let mut partitions = Partitions::default();
        partitions.check_state(PARTITION, &state(1, 5, 9)).unwrap();
        assert_violation(partitions.check_state(PARTITION, &state(2, 6, 9)), "partition epoch");
        let check_transition = |from: (u32, u32), to: (u32, u32), records| {
            Partitions::check_transition(
                PARTITION,
                &state(1, from.0, from.1),
                &state(1, to.0, to.1),
                records,
                false,
            )
        };
        check_transition((5, 9), (6, 10), 1).unwrap();
        check_transition((5, 9), (5, 12), 3).unwrap();
        assert_violation(check_transition((5, 9), (5, 9), 1), "partition epoch");
        assert_violation(check_transition((5, 9), (5, 11), 1), "partition epoch");
        assert_violation(check_transition((5, 9), (4, 10), 1), "one leader an epoch");
        assert_violation(check_transition((5, 9), (7, 10), 1), "one leader an epoch");
    }
}
