//! Invariants between one image and the next, whatever was decided.

use super::*;

/// What earlier images contained.
#[derive(Default)]
pub(super) struct History {
    leaders: BTreeMap<(TopicPartition, LeaderEpoch), NodeId>,
    topics: BTreeSet<TopicId>,
    deleted: BTreeSet<TopicId>,
    pub(super) epochs: BTreeMap<IncarnationId, BrokerEpoch>,
    partitions: BTreeMap<TopicPartition, PartitionImage>,
    /// The ISR that a leader has just proposed.
    pub(super) in_sync: Vec<NodeId>,
}

impl History {
    pub(super) fn check(&mut self, image: &Image, view: &View) {
        let alive: BTreeSet<_> = image.stored_topics().map(|topic| topic.id).collect();
        assert!(alive.is_disjoint(&self.deleted), "a topic id came back");
        self.deleted.extend(self.topics.difference(&alive));
        self.topics = alive;
        for broker in image.brokers() {
            let epoch = *self.epochs.entry(broker.incarnation).or_insert(broker.broker_epoch);
            assert_eq!(epoch, broker.broker_epoch, "one process has two broker epochs: {broker:?}");
        }
        for topic in image.stored_topics() {
            let min_isr = TopicRules::of(view, topic).min_insync_replicas;
            for (index, partition) in topic.partitions() {
                let of = topic.topic_partition(index);
                assert_eq!(partition.contradiction(), None, "{of}: {partition:?}");
                for member in &partition.isr {
                    let broker = image
                        .broker(*member)
                        .unwrap_or_else(|| panic!("a member of the ISR is unknown, {of}: {partition:?}"));
                    assert_ne!(broker.state, BrokerState::Fenced, "{of}: {partition:?}");
                    assert!(broker.serves_directory(partition.directory_of(*member)), "{of}: {partition:?}");
                }
                let before = self.partitions.insert(of, PartitionImage::clone(partition));
                let had = |node: &NodeId| before.as_ref().is_some_and(|before| before.has_replica(*node));
                let given = partition.replicas.iter().find(|node| !had(node) && image.is_cordoned(**node));
                assert_eq!(given, None, "a cordoned broker was given a replica, {of}: {partition:?}");
                if let Some(before) = before {
                    // One change, not several.
                    if partition.partition_epoch == before.partition_epoch.next() {
                        self.check_election(of, &before, partition);
                        self.check_no_loss(of, &before, partition, min_isr as usize);
                    }
                }
                let min_isr = (min_isr as usize).min(partition.effective_replica_count());
                assert!(partition.elr.is_empty() || partition.isr.len() < min_isr, "{of}: {partition:?}");
                if let Some(leader) = partition.leader {
                    assert!(
                        partition.isr.contains(&leader),
                        "the leader is not in the ISR, {of}: {partition:?}"
                    );
                    let known = *self.leaders.entry((of, partition.leader_epoch)).or_insert(leader);
                    assert_eq!(known, leader, "two leaders in one epoch of {of}");
                } else {
                    assert!(partition.isr.is_empty(), "somebody in sync could lead {of}: {partition:?}");
                }
            }
        }
    }

    /// A new leader had all committed records, or is recorded as recovering. Dropping a replica always starts
    /// a new leader epoch.
    fn check_election(&self, of: TopicPartition, before: &PartitionImage, after: &PartitionImage) {
        let drops_replica = before.replicas.iter().any(|node| !after.has_replica(*node));
        assert!(
            !drops_replica || after.leader_epoch > before.leader_epoch,
            "a replica of {of} was dropped within a leader epoch: {after:?} after {before:?}"
        );
        let Some(leader) = after.leader.filter(|leader| before.leader != Some(*leader)) else { return };
        let recovers = after.leader_recovery == LeaderRecovery::Recovering;
        assert!(
            self.had_all(before, leader) || recovers,
            "an out-of-sync replica was elected: broker {leader} leads {of} after {before:?}"
        );
    }

    /// Whether a replica had all committed records before a change.
    fn had_all(&self, before: &PartitionImage, node: NodeId) -> bool {
        // A damaged replica that was restored has what it had before.
        let is_restored = before.damaged.iter().any(|damaged| damaged.node == node && damaged.was_eligible);
        is_restored || [&before.isr, &before.elr, &self.in_sync].iter().any(|set| set.contains(&node))
    }

    /// Replicas that may have all committed records are dropped only if others have them, and the ISR stays
    /// as large as before or as required.
    fn check_no_loss(
        &self,
        of: TopicPartition,
        before: &PartitionImage,
        after: &PartitionImage,
        min_isr: usize,
    ) {
        let had_all = |node: &NodeId| self.had_all(before, *node);
        let may_have_all = |node: &NodeId| had_all(node) || before.last_known_elr.contains(node);
        let mut dropped = before.replicas.iter().filter(|node| !after.has_replica(**node));
        if !dropped.any(may_have_all) {
            return;
        }
        let recovers = after.leader_recovery == LeaderRecovery::Recovering;
        assert!(
            after.leader.is_some() && (recovers || after.isr.iter().all(had_all)),
            "{of} lost records by {after:?} after {before:?}"
        );
        let least = before.isr.len().min(min_isr).min(after.replicas.len());
        let all_are_in_sync = after.isr.len() == after.replicas.len();
        assert!(
            all_are_in_sync || after.isr.len() >= least,
            "{of} lost in-sync replicas by {after:?} after {before:?}"
        );
    }
}
