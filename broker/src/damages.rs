//! Tracks this broker's damaged replicas, from the detection of the damage until the controller knows that
//! the replica was recreated empty.
//!
//! A damaged replica is not served. The controller gets a report, and takes the replica out of the ISR and
//! ELR. Once that is recorded and another replica leads, the files are deleted, the log starts empty, and the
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
}

/// The progress of a replica's repair.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// The replica is not served. The controller has recorded the damage once it lists the replica as damaged
    /// in a leader epoch above `above`: the newest epoch in which this process may have reported its log end
    /// to a leader.
    Found { above: Option<LeaderEpoch>, cause: Cause },
    /// The replica was recreated empty in this partition epoch.
    BegunAnew { seen: PartitionEpoch },
    /// A full scan found the replica intact in this partition epoch.
    Restored { seen: PartitionEpoch },
}

struct Finding {
    what: Arc<str>,
    stage: Stage,
    advised: bool,
}

/// What may be done with a replica now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// No damage is known.
    Open,
    /// Damaged, and other replicas have its records: it may be deleted.
    BeginAnew,
    /// Damaged, and the controller has not recorded that yet.
    Unrecorded,
    /// Damaged, and the partition has no leader: this may be the only complete replica.
    Leaderless,
    /// Written by a later release: it is neither served nor modified.
    LeftAlone,
}

/// A report to the controller about one replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Report {
    pub partition: TopicPartition,
    pub leader_epoch: LeaderEpoch,
    pub condition: ReplicaCondition,
    pub what: Arc<str>,
}

#[derive(Default)]
pub struct Damages {
    known: Mutex<BTreeMap<TopicPartition, Finding>>,
    news: Notify,
}

impl Damages {
    /// Records damage; returns `false` if it was already known. `above` is the newest leader epoch in which
    /// this process may have reported the replica's log end to a leader; `None` if the log was never opened.
    pub fn found(
        &self,
        partition: TopicPartition,
        above: Option<LeaderEpoch>,
        cause: Cause,
        what: &str,
    ) -> bool {
        let mut known = lock(&self.known);
        let is_known = matches!(known.get(&partition), Some(Finding { stage: Stage::Found { .. }, .. }));
        if !is_known {
            let finding = Finding { what: what.into(), stage: Stage::Found { above, cause }, advised: false };
            known.insert(partition, finding);
        }
        drop(known);
        self.news.notify_one();
        !is_known
    }

    /// What may be done with `node`'s replica, according to committed metadata.
    pub fn verdict(&self, partition: TopicPartition, node: NodeId, image: &PartitionImage) -> Verdict {
        let recorded = match lock(&self.known).get(&partition).map(|finding| finding.stage) {
            Some(Stage::Found { cause: Cause::NewerFormat, .. }) => return Verdict::LeftAlone,
            Some(Stage::Found { above, cause: Cause::Damage }) => {
                image.is_damaged(node) && above.is_none_or(|above| image.leader_epoch > above)
            }
            // The metadata will catch up.
            Some(Stage::BegunAnew { .. } | Stage::Restored { .. }) => return Verdict::Open,
            None if image.is_damaged(node) => true,
            None => return Verdict::Open,
        };
        match image.leader {
            _ if !recorded => Verdict::Unrecorded,
            Some(leader) if leader != node => Verdict::BeginAnew,
            Some(_) | None => Verdict::Leaderless,
        }
    }

    /// The replica was recreated empty in partition epoch `seen`.
    pub fn begun_anew(&self, partition: TopicPartition, seen: PartitionEpoch) {
        self.advance(partition, Stage::BegunAnew { seen });
    }

    /// A full scan found the replica intact in partition epoch `seen`.
    pub fn restored(&self, partition: TopicPartition, seen: PartitionEpoch) {
        self.advance(partition, Stage::Restored { seen });
    }

    fn advance(&self, partition: TopicPartition, stage: Stage) {
        let mut known = lock(&self.known);
        let what = known.remove(&partition).map_or_else(|| "".into(), |finding| finding.what);
        known.insert(partition, Finding { what, stage, advised: false });
        drop(known);
        self.news.notify_one();
    }

    /// The replica was removed from this broker.
    pub fn forget(&self, partition: TopicPartition) {
        lock(&self.known).remove(&partition);
    }

    /// A description of the damage that keeps a replica offline.
    pub fn what(&self, partition: TopicPartition) -> Option<Arc<str>> {
        let known = lock(&self.known);
        let finding = known.get(&partition)?;
        matches!(finding.stage, Stage::Found { .. }).then(|| finding.what.clone())
    }

    /// Returns the description of the damage on the first call only, so that advice is logged once.
    pub fn advise_once(&self, partition: TopicPartition) -> Option<Arc<str>> {
        let mut known = lock(&self.known);
        let finding = known.get_mut(&partition)?;
        (!std::mem::replace(&mut finding.advised, true)).then(|| finding.what.clone())
    }

    /// The number of replicas that are offline for damage.
    pub fn count(&self) -> usize {
        let known = lock(&self.known);
        known.values().filter(|finding| matches!(finding.stage, Stage::Found { .. })).count()
    }

    /// The reports that committed metadata do not reflect yet. Drops finished repairs.
    pub fn pending(&self, node: NodeId, image: &Image) -> Vec<Report> {
        let mut reports = Vec::new();
        lock(&self.known).retain(|of, finding| {
            let Some(partition) = image.partition(*of) else { return true };
            let is_damaged = partition.is_damaged(node);
            let condition = match finding.stage {
                Stage::Found { above, .. } => {
                    // Metadata older than the damage cannot confirm it.
                    let is_behind = above.is_some_and(|above| partition.leader_epoch < above);
                    let recorded = is_damaged && above.is_none_or(|above| partition.leader_epoch > above);
                    (!is_behind && !recorded).then_some(ReplicaCondition::Damaged)
                }
                Stage::BegunAnew { seen } | Stage::Restored { seen } if partition.partition_epoch < seen => {
                    None
                }
                Stage::BegunAnew { .. } | Stage::Restored { .. } if !is_damaged => return false,
                Stage::BegunAnew { .. } => Some(ReplicaCondition::BegunAnew),
                Stage::Restored { .. } => Some(ReplicaCondition::Whole),
            };
            reports.extend(condition.map(|condition| Report {
                partition: *of,
                leader_epoch: partition.leader_epoch,
                condition,
                what: finding.what.clone(),
            }));
            true
        });
        reports
    }

    /// Waits for a change since the last call.
    pub async fn news(&self) {
        self.news.notified().await;
    }
}

#[cfg(test)]
mod tests;
