//! The next state of one partition: ISR, eligible replicas outside it, and leader (KIP-966).
//!
//! Pure, and independent of the reason for a change: the caller names the target ISR and the replicas whose
//! logs may have lost records. It must not know brokers, sessions or configs.
//!
//! The rules, in the order in which they apply:
//! - A leader may hand over to a replica whose log contains its own. It stays eligible.
//! - A leader that stays in the ISR stays the leader. A replica that must not lead is removed from the ISR
//!   first.
//! - Otherwise the first replica, in the order of the assignment, that is in the ISR and may lead; one on a
//!   drained broker only where no other can. `leader.preferred.racks` comes before that order.
//! - Otherwise, with an empty ISR, the first eligible replica (ELR) that may lead; it becomes the ISR.
//! - Otherwise, with no eligible replica at all, the last leader if it may lead: every replica that could
//!   have had more records reported that it may have lost some, so waiting gains nothing. The partition
//!   recovers. But if a formerly eligible replica is damaged, an operator may still restore it: then there is
//!   no such election.
//! - Otherwise, only if an unclean election is allowed, any replica that may lead: formerly eligible ones
//!   first, those known to have started empty last. The partition recovers, and no other replica is eligible.
//!   New replicas that never were in sync are elected only if an administrator asks for it: the old ones may
//!   come back.
//!
//! A damaged replica is neither in the ISR nor in the ELR, and is never elected. When one is reported, the
//! leader epoch is raised even if the leader stays: earlier reports of the replica's log must not count any
//! more, since its broker will replace it by an empty one. While the partition has no leader, the replica is
//! remembered as formerly eligible, so that it counts again if it is restored.
//!
//! The ELR holds replicas that left the ISR, or were never in it, while it was smaller than
//! `min.insync.replicas`: no record was committed without them, because a leader advances its high watermark
//! only with an ISR of at least that size. An ISR that is large enough empties it. An ISR that spans fewer
//! racks than `min.insync.racks` counts as too small.
//!
//! A replica that starts empty while its partition has no leader may have had the only copy, in a directory that is
//! merely not mounted. That directory is remembered until there is a leader, so that it counts again if it returns.
//!
//! A reassignment ends with the change that completes its ISR ([`crate::reassignment`]). Whenever a replica
//! is dropped, the leader epoch is raised: the same broker may get a new, empty replica before the leader
//! learns of the drop.

use std::sync::Arc;

use vltava_metadata::{DamagedReplica, LeaderRecovery, MissingDirectory, PartitionImage};
use vltava_model::NodeId;
use vltava_model::racks::BrokerRacks;
use vltava_model::seeded::{SeededBug, seeded};

use crate::election_rules::{ElectionRules, UncleanElection};
use crate::reassignment;

/// Why a replica that leaves the ISR or ELR is not eligible any more.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogDefect {
    /// Its process died without closing its log, and its topic does not sync what it acknowledges.
    MayLackRecords,
    /// Its directory is gone, or it was deleted after damage: it starts from an empty log.
    Empty,
    /// Its bytes on disk are not those that were written.
    Damaged,
}

/// Builds a partition's next state.
pub struct PartitionChange<'a> {
    before: &'a PartitionImage,
    /// The partition with its new replica set, if that changes.
    reassigned: Option<PartitionImage>,
    rules: ElectionRules<'a>,
    may_lead: &'a dyn Fn(NodeId) -> bool,
    /// Brokers that lead only what no other replica in sync can lead.
    drained: Vec<NodeId>,
    /// Brokers that in-sync replicas cannot reach. They rank last.
    unreachable: Vec<NodeId>,
    racks: BrokerRacks,
    isr: Vec<NodeId>,
    defective: Option<(NodeId, LogDefect)>,
    damaged: Vec<DamagedReplica>,
    restored: Option<NodeId>,
    missing_directories: Vec<MissingDirectory>,
    /// The replica whose missing directory has returned.
    returned: Option<NodeId>,
    preferred: Option<NodeId>,
    /// The replica that an operator has made the leader.
    chosen: Option<NodeId>,
    /// The replica to which the leader hands over.
    successor: Option<NodeId>,
    recovery: LeaderRecovery,
    may_complete_reassignment: bool,
}

enum ElectionOutcome {
    NoLeader,
    Clean(NodeId),
    Unclean(NodeId),
}

impl<'a> PartitionChange<'a> {
    /// Starts from the current state. `may_lead` says whether a replica may be elected: its broker is alive,
    /// is not shutting down, and the directory works.
    pub fn of(
        before: &'a PartitionImage,
        rules: ElectionRules<'a>,
        may_lead: &'a dyn Fn(NodeId) -> bool,
    ) -> Self {
        Self {
            before,
            reassigned: None,
            rules,
            may_lead,
            drained: Vec::new(),
            unreachable: Vec::new(),
            racks: BrokerRacks::NONE,
            isr: before.isr.clone(),
            defective: None,
            damaged: before.damaged.clone(),
            restored: None,
            missing_directories: before.missing_directories.clone(),
            returned: None,
            preferred: None,
            chosen: None,
            successor: None,
            recovery: before.leader_recovery,
            may_complete_reassignment: true,
        }
    }

    /// Elects replicas on these brokers only where no other in sync may lead.
    #[must_use]
    pub fn with_drained(mut self, drained: Vec<NodeId>) -> Self {
        self.drained = drained;
        self
    }

    #[must_use]
    pub fn with_unreachable(mut self, unreachable: Vec<NodeId>) -> Self {
        self.unreachable = unreachable;
        self
    }

    /// Sets the racks of the replicas. Those that this change adds may be missing, as they are not in sync.
    #[must_use]
    pub fn with_racks(mut self, racks: BrokerRacks) -> Self {
        self.racks = racks;
        self
    }

    /// Sets the replica set of a reassignment in progress; see [`reassignment::towards`].
    #[must_use]
    pub fn reassigned(mut self, after: PartitionImage) -> Self {
        self.damaged.retain(|damaged| after.has_replica(damaged.node));
        self.reassigned = Some(after);
        self
    }

    /// Does not complete a reassignment, even if it could.
    #[must_use]
    pub fn keeping_replicas(mut self) -> Self {
        self.may_complete_reassignment = false;
        self
    }

    #[must_use]
    pub fn with_isr(mut self, isr: Vec<NodeId>) -> Self {
        self.isr = isr;
        self
    }

    /// Takes a replica out of the ISR.
    #[must_use]
    pub fn without(mut self, node: NodeId) -> Self {
        self.isr.retain(|member| *member != node);
        self
    }

    /// Takes a replica that may have lost records out of the ISR.
    #[must_use]
    pub fn with_defect(mut self, node: NodeId, defect: LogDefect) -> Self {
        self.defective = Some((node, defect));
        self.without(node)
    }

    /// Takes a damaged replica out of the ISR and ELR, and raises the leader epoch.
    #[must_use]
    pub fn damaged(mut self, node: NodeId, what: Arc<str>) -> Self {
        let before = self.before;
        let known = before.damaged.iter().any(|damaged| damaged.node == node && damaged.was_eligible);
        let was_eligible = known || before.isr.contains(&node) || before.elr.contains(&node);
        self.damaged.retain(|damaged| damaged.node != node);
        self.damaged.push(DamagedReplica { node, what, was_eligible });
        self.with_defect(node, LogDefect::Damaged)
    }

    /// Marks a damaged replica as restored. It is eligible again if it was before and the partition has had
    /// no leader since.
    #[must_use]
    pub fn restored(mut self, node: NodeId) -> Self {
        let was_eligible = |damaged: &DamagedReplica| damaged.node == node && damaged.was_eligible;
        self.restored = self.damaged.iter().any(was_eligible).then_some(node);
        self.damaged.retain(|damaged| damaged.node != node);
        self
    }

    /// Takes a replica that has started empty in another directory out of the ISR and ELR, and remembers its former
    /// directory if that may have the only copy.
    #[must_use]
    pub fn with_replaced_directory(mut self, node: NodeId) -> Self {
        let before = self.before;
        let was_eligible = before.isr.contains(&node) || before.elr.contains(&node);
        if let Some(directory) = before.directory_of(node)
            && (was_eligible || before.last_known_elr.first() == Some(&node))
        {
            self.missing_directories.push(MissingDirectory { node, directory, was_eligible });
        }
        self.with_defect(node, LogDefect::Empty)
    }

    /// Gives a replica whose missing directory has returned the rank that it had before.
    #[must_use]
    pub fn with_returned_directory(mut self, returned: MissingDirectory) -> Self {
        self.missing_directories.retain(|missing| missing.node != returned.node);
        self.restored = returned.was_eligible.then_some(returned.node);
        self.returned = Some(returned.node);
        self
    }

    /// Elects this replica uncleanly, even if another leads.
    #[must_use]
    pub fn choosing(mut self, node: NodeId) -> Self {
        self.chosen = Some(node);
        self.with_isr(Vec::new())
    }

    /// Elects a replica whose log contains the leader's. The members of the ISR move to the ELR. If the successor alone
    /// can commit records, there is no ELR, and they stay in the ISR instead.
    #[must_use]
    pub fn handing_over(mut self, successor: NodeId) -> Self {
        self.successor = Some(successor);
        if !self.rules.is_enough(&[successor], self.before.effective_replica_count(), &self.racks) {
            self.isr.clear();
        }
        self.isr.push(successor);
        self
    }

    /// Elects this replica if it is in the ISR, even if another leads.
    #[must_use]
    pub fn preferring(mut self, preferred: Option<NodeId>) -> Self {
        self.preferred = preferred;
        self
    }

    #[must_use]
    pub fn with_recovery(mut self, recovery: LeaderRecovery) -> Self {
        self.recovery = recovery;
        self
    }

    /// The next state, epochs raised; `None` when it is the same.
    pub fn build(self) -> Option<PartitionImage> {
        let mut after = self.reassigned.as_ref().unwrap_or(self.before).clone();
        after.isr.clone_from(&self.isr);
        after.leader_recovery = self.recovery;
        after.damaged.clone_from(&self.damaged);
        match self.defective {
            Some((node, LogDefect::Empty)) => {
                after.damaged.retain(|damaged| damaged.node != node);
                after.emptied.retain(|emptied| *emptied != node);
                after.emptied.push(node);
            }
            Some((node, LogDefect::MayLackRecords)) => {
                let of_node = after.damaged.iter_mut().filter(|damaged| damaged.node == node);
                of_node.for_each(|damaged| damaged.was_eligible = false);
            }
            Some((_, LogDefect::Damaged)) | None => {}
        }
        after.emptied.retain(|node| Some(*node) != self.returned);
        self.update_elr(&mut after);
        let elected = self.elect(&after);
        match elected {
            ElectionOutcome::NoLeader => after.leader = None,
            ElectionOutcome::Clean(leader) => after.leader = Some(leader),
            ElectionOutcome::Unclean(leader) => {
                after.leader = Some(leader);
                after.leader_recovery = LeaderRecovery::Recovering;
            }
        }
        if let Some(leader) = after.leader
            && !after.isr.contains(&leader)
        {
            after.isr = vec![leader];
            self.update_elr(&mut after);
        }
        if matches!(elected, ElectionOutcome::Unclean(_)) {
            after.last_known_elr.append(&mut after.elr);
        }
        self.maybe_complete_reassignment(&mut after);
        self.remember_last_leader(&mut after);
        after.missing_directories = self.missing_directories.clone();
        after.missing_directories.retain(|it| after.leader.is_none() && after.replicas.contains(&it.node));
        if after.leader.is_some() {
            // With a leader, damaged replicas are deleted and copied from it.
            after.damaged.iter_mut().for_each(|damaged| damaged.was_eligible = false);
        }
        let is_damage_reported = matches!(self.defective, Some((_, LogDefect::Damaged)));
        if after == *self.before && !is_damage_reported {
            return None;
        }
        let drops_replica = self.before.replicas.iter().any(|node| !after.has_replica(*node));
        let resets_replica = is_damage_reported || (drops_replica && !seeded(SeededBug::KeepsEpochOfDropped));
        let needs_new_epoch = after.leader != self.before.leader || resets_replica;
        if needs_new_epoch && !seeded(SeededBug::KeepsLeaderEpoch) {
            after.leader_epoch = after.leader_epoch.next();
        }
        if matches!(elected, ElectionOutcome::Unclean(_)) {
            after.unclean_epoch = Some(after.leader_epoch);
        }
        after.partition_epoch = after.partition_epoch.next();
        Some(after)
    }

    /// Completes the reassignment if it is ready, and elects another leader if the current one is being
    /// removed.
    fn maybe_complete_reassignment(&self, after: &mut PartitionImage) {
        let Some(leader) = after.leader else { return };
        if !self.may_complete_reassignment || !reassignment::is_complete(after, self.rules, &self.racks) {
            return;
        }
        let may_lead = |node: &NodeId| after.isr.contains(node) && (self.may_lead)(*node);
        let next = match after.removing.contains(&leader) {
            true => self.best_ranked(after.target().filter(may_lead)),
            false => Some(leader),
        };
        if next.is_some() {
            after.leader = next;
            reassignment::complete(after);
        }
    }

    fn elect(&self, after: &PartitionImage) -> ElectionOutcome {
        if let Some(chosen) = self.chosen {
            return ElectionOutcome::Unclean(chosen);
        }
        if let Some(successor) = self.successor {
            vltava_model::mark_branch!(LeaderHandover);
            return ElectionOutcome::Clean(successor);
        }
        let in_order = || after.replicas.iter().copied();
        let may_lead = |node: &NodeId| (self.may_lead)(*node) && !after.is_damaged(*node);
        let is_preferred = |node: &NodeId| after.isr.contains(node) && !self.drained.contains(node);
        if let Some(first) = self.preferred.filter(is_preferred).filter(may_lead) {
            return ElectionOutcome::Clean(first);
        }
        if let Some(leader) = self.before.leader.filter(|leader| after.isr.contains(leader)) {
            return ElectionOutcome::Clean(leader);
        }
        let in_sync = in_order().filter(|node| after.isr.contains(node)).filter(may_lead);
        // One that joins with this change may have been left out for being slow.
        let (members, joiners): (Vec<_>, Vec<_>) = in_sync.partition(|node| self.before.isr.contains(node));
        if let Some(member) = self.best_ranked(members.into_iter().chain(joiners)) {
            return ElectionOutcome::Clean(member);
        }
        if !after.isr.is_empty() {
            return ElectionOutcome::NoLeader;
        }
        let eligible = in_order().filter(|node| after.elr.contains(node)).filter(may_lead);
        if let Some(eligible) = self.best_ranked(eligible) {
            vltava_model::mark_branch!(ElectionFromElr);
            return ElectionOutcome::Clean(eligible);
        }
        let last_leader = self.last_leader(after).filter(|node| after.has_replica(*node)).filter(may_lead);
        let may_be_restored = after.damaged.iter().any(|damaged| damaged.was_eligible);
        if after.elr.is_empty()
            && !may_be_restored
            && let Some(leader) = last_leader
        {
            return ElectionOutcome::Unclean(leader);
        }
        if seeded(SeededBug::ElectsOutOfSync) {
            return in_order().find(may_lead).map_or(ElectionOutcome::NoLeader, ElectionOutcome::Clean);
        }
        match self.rules.unclean {
            UncleanElection::Forbidden => ElectionOutcome::NoLeader,
            UncleanElection::Allowed | UncleanElection::Forced => {
                // A member of the ISR or ELR that may lead would have been elected above.
                let data_loss_rank =
                    |node: &NodeId| (after.emptied.contains(node), !after.last_known_elr.contains(node));
                let is_new = |node: &NodeId| after.adding.contains(node) && after.emptied.contains(node);
                let is_forced = self.rules.unclean == UncleanElection::Forced;
                let candidates = in_order().filter(may_lead).filter(|node| is_forced || !is_new(node));
                let least = candidates.min_by_key(data_loss_rank);
                least.map_or(ElectionOutcome::NoLeader, ElectionOutcome::Unclean)
            }
        }
    }

    /// The first candidate of the best rank.
    fn best_ranked(&self, candidates: impl Iterator<Item = NodeId>) -> Option<NodeId> {
        // `min_by_key` returns the first of equal elements.
        candidates.min_by_key(|node| {
            let rank = self.rules.preferred_racks.rank(self.racks.of(*node), self.drained.contains(node));
            (self.unreachable.contains(node), rank)
        })
    }

    /// Brings the ELR and the last known ELR in line with the ISR.
    fn update_elr(&self, after: &mut PartitionImage) {
        let PartitionImage { isr, emptied, .. } = &mut *after;
        emptied.retain(|node| !isr.contains(node));
        if self.rules.is_enough(&after.isr, after.effective_replica_count(), &self.racks) {
            after.elr.clear();
            after.last_known_elr.clear();
            return;
        }
        let defect = |node: NodeId| {
            self.defective.filter(|(defective, _)| *defective == node).map(|(_, defect)| defect)
        };
        let before = self.before;
        let was_eligible = |node: &NodeId| {
            before.isr.contains(node) || before.elr.contains(node) || self.restored == Some(*node)
        };
        let outside = |node: &NodeId| !after.isr.contains(node);
        let elr: Vec<_> = (after.replicas.iter().copied())
            .filter(was_eligible)
            .filter(outside)
            .filter(|node| defect(*node).is_none())
            .collect();
        let formerly_eligible = before.replicas.iter().copied().filter(was_eligible);
        let mut last_known: Vec<NodeId> = Vec::new();
        for node in before.last_known_elr.iter().copied().chain(formerly_eligible) {
            let stays = outside(&node) && !elr.contains(&node) && defect(node) != Some(LogDefect::Empty);
            if stays && !last_known.contains(&node) {
                last_known.push(node);
            }
        }
        after.elr = elr;
        after.last_known_elr = last_known;
    }

    /// The last leader, unless its log is empty now.
    fn last_leader(&self, after: &PartitionImage) -> Option<NodeId> {
        let last = match self.before.leader {
            Some(leader) => Some(leader),
            None => self.returned.or(self.before.last_known_elr.first().copied()),
        };
        last.filter(|node| !self.defective.is_some_and(|defective| defective == (*node, LogDefect::Empty)))
            .filter(|node| after.has_replica(*node))
    }

    /// Without a leader, the last leader comes first in the last known ELR, even while it is still eligible.
    fn remember_last_leader(&self, after: &mut PartitionImage) {
        if after.leader.is_none()
            && let Some(last) = self.last_leader(after)
        {
            after.last_known_elr.retain(|node| *node != last);
            after.last_known_elr.insert(0, last);
        }
    }
}

#[cfg(test)]
mod tests;
