//! Moves a member towards its target assignment.

use vltava_model::TopicPartition;
use vltava_model::seeded::{SeededBug, seeded};

use super::ConsumerGroup;
use crate::group_step::GroupStep;
use crate::ids::MemberId;

impl ConsumerGroup {
    /// Reconciles a member as far as its reported partitions allow; `None` means that they are unchanged.
    ///
    /// Each revoked partition is free as soon as the member no longer reports it, so that a slow one holds up no other.
    /// The member's epoch rises only after it has revoked all. So the next owner of each has a higher epoch than this
    /// member had while it owned it.
    pub(super) fn reconcile(&mut self, step: &GroupStep, id: &MemberId, owned: Option<&[TopicPartition]>) {
        let Some(mut member) = self.members.get(id).cloned() else { return };
        let mut revoked = Vec::new();
        // First the partitions that it was asked to revoke, then those missing from the newest target, which
        // it may not know yet.
        for _ in 0..2 {
            if !member.revoking.is_empty() {
                if let Some(owned) = owned {
                    let mut released = std::mem::take(&mut member.revoking);
                    member.revoking =
                        owned.iter().filter_map(|it| Some((*it, released.remove(it)?))).collect();
                    revoked.extend(released);
                }
                if !member.revoking.is_empty() {
                    member
                        .rebalance_deadline
                        .get_or_insert(step.context.now.after(member.metadata.rebalance_timeout));
                    break;
                }
                member.rebalance_deadline = None;
            }
            for partition in member.partitions_to_revoke() {
                let assigned_epoch = member.assigned.remove(&partition).unwrap_or_default();
                member.revoking.insert(partition, assigned_epoch);
            }
        }
        revoked.iter().for_each(|(partition, _)| self.release(partition, id));
        if member.revoking.is_empty() || seeded(SeededBug::RaisesEpochWhileRevoking) {
            member.rebalance_deadline = None;
            if member.epoch != self.target.epoch {
                member.previous_epoch = member.epoch;
                member.epoch = self.target.epoch;
            }
            for partition in &member.target {
                if !self.owners.contains_key(partition) || seeded(SeededBug::AssignsHeldPartitions) {
                    self.owners.insert(*partition, id.clone());
                    member.assigned.insert(*partition, member.epoch);
                }
            }
        }
        self.put(id, member);
    }

    /// Whether another heartbeat would revoke or assign partitions.
    pub(super) fn has_update_for(&self, id: &MemberId) -> bool {
        let Some(member) = self.members.get(id) else { return true };
        let is_free = |partition: &TopicPartition| !self.owners.contains_key(partition);
        // A revoking member has already been notified.
        member.revoking.is_empty()
            && (!member.partitions_to_revoke().is_empty() || member.target.iter().any(is_free))
            || member
                .metadata
                .pattern
                .as_ref()
                .is_some_and(|text| self.patterns.get(text).is_some_and(|it| it.is_stale))
    }
}
