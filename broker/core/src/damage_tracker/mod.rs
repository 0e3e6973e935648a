//! Tracks this broker's damaged replicas, from the detection of the damage until the controller knows that
//! the replica was recreated empty.
//!
//! A damaged replica is not served. The controller gets a report, and takes the replica out of the ISR and
//! ELR. Once that is recorded and another replica serves, the files are set aside, the log starts empty, and the
//! controller gets a second report. Until then the metadata keep the replica out of every ISR, so that a
//! crash at any point repeats one step at most.
//!
//! For the controller, a replica with files of a later release is a damaged one, but this process leaves its
//! files untouched.
//!
//! Shards detect and repair, a task reports to the controller; both use this state. Knows neither files nor
//! connections.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tokio::sync::Notify;
use vltava_metadata::{Image, PartitionImage};
use vltava_model::{LeaderEpoch, NodeId, PartitionEpoch, TopicPartition};
use vltava_proto::v1::ReplicaCondition;
use vltava_threads::lock;

/// Why a replica can't be served.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// Its bytes are not what was written.
    Damage,
    /// A later release wrote some of it.
    NewerFormat,
    /// Its log refused a batch. A rebuild would meet the same batch again.
    RefusedBatch,
}

/// The progress of a replica's repair.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum RepairStage {
    /// The replica is not served. The controller has recorded the damage once it lists the replica as damaged
    /// in a leader epoch above `above`: the newest epoch in which this process may have reported its log end
    /// to a leader.
    Detected { above: Option<LeaderEpoch>, cause: Cause },
    /// The replica was recreated empty in this partition epoch.
    Recreated { seen: PartitionEpoch },
    /// A full scan found the replica intact in this partition epoch.
    Restored { seen: PartitionEpoch },
}

struct DamageRecord {
    what: Arc<str>,
    stage: RepairStage,
    is_advice_logged: bool,
    /// The leader epoch whose leader has confirmed that its own replica is open.
    confirmed_in: Option<LeaderEpoch>,
}

/// What may be done with a replica now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RepairAction {
    /// No damage is known.
    Open,
    /// Damaged, and other replicas have its records: it may be deleted.
    Recreate,
    /// Damaged, and the controller has not recorded that yet.
    Unrecorded,
    /// Damaged, and the leader has not confirmed that it serves the partition.
    AwaitingLeader,
    /// Damaged, and the partition has no leader: this may be the only complete replica.
    Leaderless,
    /// Intact, but unusable for this process: it is neither served nor modified.
    KeepOffline,
}

/// A report to the controller about one replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DamageReport {
    pub partition: TopicPartition,
    pub leader_epoch: LeaderEpoch,
    pub condition: ReplicaCondition,
    pub what: Arc<str>,
}

#[derive(Default)]
pub struct DamageTracker {
    records: Mutex<BTreeMap<TopicPartition, DamageRecord>>,
    changed: Notify,
    detected: Notify,
}

impl DamageTracker {
    /// Records damage; returns `false` if it was already known. `above` is the newest leader epoch in which
    /// this process may have reported the replica's log end to a leader; `None` if the log was never opened.
    pub fn record_damage(
        &self,
        partition: TopicPartition,
        above: Option<LeaderEpoch>,
        cause: Cause,
        what: &str,
    ) -> bool {
        vltava_model::mark_branch!(ReplicaCorrupted);
        let mut records = lock(&self.records);
        let is_known =
            matches!(records.get(&partition), Some(DamageRecord { stage: RepairStage::Detected { .. }, .. }));
        if !is_known {
            let record = DamageRecord {
                what: what.into(),
                stage: RepairStage::Detected { above, cause },
                is_advice_logged: false,
                confirmed_in: None,
            };
            records.insert(partition, record);
        }
        drop(records);
        self.changed.notify_one();
        self.detected.notify_one();
        !is_known
    }

    /// What may be done with `node`'s replica, according to committed metadata.
    pub fn action(&self, partition: TopicPartition, node: NodeId, image: &PartitionImage) -> RepairAction {
        let records = lock(&self.records);
        let record = records.get(&partition);
        let is_confirmed = record.is_some_and(|record| record.confirmed_in == Some(image.leader_epoch));
        let recorded = match record.map(|record| record.stage) {
            Some(RepairStage::Detected { cause: Cause::NewerFormat | Cause::RefusedBatch, .. }) => {
                return RepairAction::KeepOffline;
            }
            Some(RepairStage::Detected { above, cause: Cause::Damage }) => {
                image.is_damaged(node) && above.is_none_or(|above| image.leader_epoch > above)
            }
            // The metadata will catch up.
            Some(RepairStage::Recreated { .. } | RepairStage::Restored { .. }) => return RepairAction::Open,
            None if image.is_damaged(node) => true,
            None => return RepairAction::Open,
        };
        match image.leader {
            _ if !recorded => RepairAction::Unrecorded,
            Some(leader) if leader != node && is_confirmed => RepairAction::Recreate,
            Some(leader) if leader != node => RepairAction::AwaitingLeader,
            Some(_) | None => RepairAction::Leaderless,
        }
    }

    /// Records that the leader of `epoch` serves the partition.
    pub fn confirm_leader(&self, partition: TopicPartition, epoch: LeaderEpoch) {
        if let Some(record) = lock(&self.records).get_mut(&partition) {
            record.confirmed_in = Some(epoch);
        }
    }

    /// The replica was recreated empty in partition epoch `seen`.
    pub fn recreated(&self, partition: TopicPartition, seen: PartitionEpoch) {
        self.advance(partition, RepairStage::Recreated { seen });
    }

    /// A full scan found the replica intact in partition epoch `seen`.
    pub fn restored(&self, partition: TopicPartition, seen: PartitionEpoch) {
        self.advance(partition, RepairStage::Restored { seen });
    }

    fn advance(&self, partition: TopicPartition, stage: RepairStage) {
        let mut records = lock(&self.records);
        let what = records.remove(&partition).map_or_else(|| "".into(), |record| record.what);
        records.insert(partition, DamageRecord { what, stage, is_advice_logged: false, confirmed_in: None });
        drop(records);
        self.changed.notify_one();
    }

    /// The replica was removed from this broker.
    pub fn forget(&self, partition: TopicPartition) {
        lock(&self.records).remove(&partition);
    }

    /// A description of the damage that keeps a replica offline.
    pub fn description(&self, partition: TopicPartition) -> Option<Arc<str>> {
        let records = lock(&self.records);
        let record = records.get(&partition)?;
        matches!(record.stage, RepairStage::Detected { .. }).then(|| record.what.clone())
    }

    /// Returns the description of the damage on the first call only, so that advice is logged once.
    pub fn advise_once(&self, partition: TopicPartition) -> Option<Arc<str>> {
        let mut records = lock(&self.records);
        let record = records.get_mut(&partition)?;
        (!std::mem::replace(&mut record.is_advice_logged, true)).then(|| record.what.clone())
    }

    /// The number of replicas that are offline for damage.
    pub fn count(&self) -> usize {
        let records = lock(&self.records);
        records.values().filter(|record| matches!(record.stage, RepairStage::Detected { .. })).count()
    }

    /// The replicas whose repair has not finished, in order.
    pub fn partitions(&self) -> Vec<TopicPartition> {
        lock(&self.records).keys().copied().collect()
    }

    /// Waits until at least one replica is offline for damage.
    pub async fn wait_for_damage(&self) {
        while self.count() == 0 {
            self.detected.notified().await;
        }
    }

    /// The reports that committed metadata do not reflect yet. Drops finished repairs.
    pub fn pending(&self, node: NodeId, image: &Image) -> Vec<DamageReport> {
        let mut reports = Vec::new();
        lock(&self.records).retain(|of, record| {
            let Some(partition) = image.partition(*of) else { return true };
            let is_damaged = partition.is_damaged(node);
            let condition = match record.stage {
                RepairStage::Detected { above, .. } => {
                    // Metadata older than the damage cannot confirm it.
                    let is_behind = above.is_some_and(|above| partition.leader_epoch < above);
                    let recorded = is_damaged && above.is_none_or(|above| partition.leader_epoch > above);
                    (!is_behind && !recorded).then_some(ReplicaCondition::Damaged)
                }
                RepairStage::Recreated { seen } | RepairStage::Restored { seen }
                    if partition.partition_epoch < seen =>
                {
                    None
                }
                RepairStage::Recreated { .. } | RepairStage::Restored { .. } if !is_damaged => return false,
                RepairStage::Recreated { .. } => Some(ReplicaCondition::BegunAnew),
                RepairStage::Restored { .. } => Some(ReplicaCondition::Whole),
            };
            reports.extend(condition.map(|condition| DamageReport {
                partition: *of,
                leader_epoch: partition.leader_epoch,
                condition,
                what: record.what.clone(),
            }));
            true
        });
        reports
    }

    /// Waits for a change since the last call.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }
}

#[cfg(test)]
mod tests;
