//! The followers on this broker that refuse their leader's log, and the reports that depose such a leader.

use std::collections::BTreeMap;
use std::sync::Mutex;

use tokio::sync::Notify;
use vltava_metadata::{Image, PartitionImage};
use vltava_model::{LeaderEpoch, TopicPartition};
use vltava_partition::{Alarm, DivergenceAction};
use vltava_proto::v1::ReplicaCondition;
use vltava_threads::lock;

use crate::damage_tracker::DamageReport;

#[derive(Default)]
pub struct HaltedReplicas {
    /// An entry is outdated in a later leader epoch, in which the follower compares its log again.
    halts: Mutex<BTreeMap<TopicPartition, Halt>>,
    changed: Notify,
}

#[derive(Clone, Copy)]
struct Halt {
    leader_epoch: LeaderEpoch,
    /// Whether the leader lacks committed records that the follower has.
    is_ahead: bool,
    /// Whether other replicas have followed such a leader. Both histories may then have acknowledged records, also
    /// after those replicas have left the ISR.
    is_outvoted: bool,
}

impl HaltedReplicas {
    /// Records an alarm if it means that the follower has halted.
    pub fn record(&self, partition: TopicPartition, alarm: &Alarm, state: &PartitionImage) {
        let (leader_epoch, is_ahead) = match *alarm {
            Alarm::CommittedRecordsDiverge { leader_epoch, verdict: DivergenceAction::Kept, .. } => {
                (leader_epoch, true)
            }
            Alarm::LeaderContradictsItself { leader_epoch, .. } => (leader_epoch, false),
            Alarm::CommittedRecordsDiverge { .. } => {
                lock(&self.halts).remove(&partition);
                return;
            }
            Alarm::MetadataOlderThanLog { .. } => return,
        };
        let mut halts = lock(&self.halts);
        let is_outvoted = state.isr.len() > 1 || halts.get(&partition).is_some_and(|halt| halt.is_outvoted);
        halts.insert(partition, Halt { leader_epoch, is_ahead, is_outvoted });
        self.changed.notify_one();
    }

    pub fn current(&self, image: &Image) -> Vec<TopicPartition> {
        let mut halts = lock(&self.halts);
        halts.retain(|partition, _| image.partition(*partition).is_some());
        let is_current =
            |of, halt: &Halt| image.partition(of).is_some_and(|it| it.leader_epoch == halt.leader_epoch);
        halts.iter().filter(|(of, halt)| is_current(**of, halt)).map(|(of, _)| *of).collect()
    }

    /// Whether the follower has halted because its leader lacks committed records.
    pub fn is_ahead(&self, partition: TopicPartition) -> bool {
        lock(&self.halts).get(&partition).is_some_and(|halt| halt.is_ahead)
    }

    pub fn release(&self, partition: TopicPartition) {
        lock(&self.halts).remove(&partition);
    }

    /// The reports that the controller would act on.
    pub fn reports(&self, image: &Image) -> Vec<DamageReport> {
        let report = |(partition, halt): (&TopicPartition, &Halt)| {
            let state = image.partition(*partition)?;
            let is_due = halt.is_ahead
                && !halt.is_outvoted
                && state.leader_epoch == halt.leader_epoch
                && state.isr.len() == 1;
            is_due.then(|| DamageReport {
                partition: *partition,
                leader_epoch: halt.leader_epoch,
                condition: ReplicaCondition::AheadOfLeader,
                what: "".into(),
            })
        };
        lock(&self.halts).iter().filter_map(report).collect()
    }

    /// Completes when a replica has halted since the last call.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }
}
