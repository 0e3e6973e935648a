//! Neither a follower nor a client treats a record as committed before a leader does.
//!
//! The history cannot show this: most records that are served too early are committed a moment later.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_core::shard::shared::{PartitionShared, ReplicaRole};
use vltava_broker_core::state::BrokerState;
use vltava_model::{Offset, TopicPartition};

use super::{CheckResult, ClientWatermarks};
use crate::host::HostId;

pub struct FollowerReads {
    client_watermarks: ClientWatermarks,
    /// The highest high watermark of any leader.
    committed: BTreeMap<TopicPartition, Offset>,
    /// The replicas that each machine led after its last step. Within one step, a leader can commit records
    /// and then resign, close the replica or exit. A removed replica stays here until it resigns, because the
    /// broker stops listing it while its shard may still have followers' progress in its queue.
    leaders: BTreeMap<HostId, Vec<Arc<PartitionShared>>>,
}

impl FollowerReads {
    pub fn new(client_watermarks: ClientWatermarks) -> Self {
        Self { client_watermarks, committed: BTreeMap::new(), leaders: BTreeMap::new() }
    }

    /// `broker` is `None` while no process runs on the machine.
    pub fn check_broker(&mut self, host: HostId, broker: Option<&BrokerState>) -> CheckResult {
        let Some(broker) = broker else {
            for replica in self.leaders.remove(&host).unwrap_or_default() {
                self.commit(replica.partition(), replica.high_watermark());
            }
            return Ok(());
        };
        let hosted = broker.partitions();
        self.check_replicas(host, hosted.values().map(PartitionHandle::shared))
    }

    fn check_replicas<'a>(
        &mut self,
        host: HostId,
        hosted: impl IntoIterator<Item = &'a Arc<PartitionShared>>,
    ) -> CheckResult {
        let mut leaders = self.leaders.remove(&host).unwrap_or_default();
        for replica in &leaders {
            self.commit(replica.partition(), replica.high_watermark());
        }
        leaders.retain(|replica| replica.leader_epoch().is_some());
        for replica in hosted {
            let partition = replica.partition();
            match &*replica.role() {
                ReplicaRole::Leading { .. } => {
                    self.commit(partition, replica.high_watermark());
                    if !leaders.iter().any(|leader| Arc::ptr_eq(leader, replica)) {
                        leaders.push(replica.clone());
                    }
                }
                ReplicaRole::Following { .. } => self.check_end(host, partition, replica.high_watermark())?,
                ReplicaRole::Offline => {}
            }
        }
        self.leaders.insert(host, leaders);
        Ok(())
    }

    pub fn check_clients(&self) -> CheckResult {
        let ends = self.client_watermarks.lock();
        ends.iter().try_for_each(|(partition, end)| self.check_end("a client", *partition, *end))
    }

    fn commit(&mut self, partition: TopicPartition, end: Offset) {
        let committed = self.committed.entry(partition).or_default();
        *committed = end.max(*committed);
    }

    fn check_end(&self, observer: impl Display, partition: TopicPartition, end: Offset) -> CheckResult {
        let committed = self.committed.get(&partition).copied().unwrap_or_default();
        if end <= committed {
            return Ok(());
        }
        Err(format!(
            "uncommitted read: {observer} sees {partition} up to {end}, but leaders have committed it only \
             up to {committed}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use vltava_broker_core::metrics::traffic::TopicTraffic;
    use vltava_commitlog::log::{IndexCache, Log, LogConfig, LogContext, RecoveryInput, TailBudget};
    use vltava_model::{LeaderEpoch, PartitionIndex, TopicId};
    use vltava_storage::{FilePool, MemoryStorage};

    use super::*;

    fn leader(partition: TopicPartition) -> Arc<PartitionShared> {
        let context = LogContext {
            files: FilePool::new(Arc::new(MemoryStorage::new()), 100, std::thread::sleep),
            dir: "/data/t-0".into(),
            partition,
            topic_name: "t".to_owned(),
            tail_budget: TailBudget::new(1 << 20),
            index_cache: IndexCache::new(1 << 20),
        };
        let log = Log::open(context, LogConfig::default(), RecoveryInput::default()).unwrap();
        let replica =
            PartitionShared::new(partition, TopicTraffic::new("t".into()), Box::new(|_, _, _, _| ()));
        replica.set_role(ReplicaRole::Leading {
            epoch: LeaderEpoch::new(1),
            epoch_start: Offset::ZERO,
            stable_at_start: Offset::ZERO,
            reader: log.reader(),
        });
        Arc::new(replica)
    }

    #[test]
    fn a_removed_leader_commits_until_it_resigns() {
        let host = HostId(1);
        let partition = TopicPartition::new(TopicId::new(7), PartitionIndex::new(0));
        let clients = ClientWatermarks::default();
        let mut reads = FollowerReads::new(clients.clone());
        let replica = leader(partition);
        let publish = |watermark| replica.set_offsets(Offset::ZERO, Offset::new(watermark), Offset::new(20));
        publish(12);
        reads.check_replicas(host, [&replica]).unwrap();
        // The broker no longer lists the replica, a step before its shard closes it.
        reads.check_replicas(host, []).unwrap();
        publish(14);
        replica.set_role(ReplicaRole::Offline);
        reads.check_replicas(host, []).unwrap();
        clients.observe(partition, Offset::new(14));
        reads.check_clients().unwrap();

        publish(15);
        reads.check_replicas(host, []).unwrap();
        clients.observe(partition, Offset::new(15));
        assert!(reads.check_clients().unwrap_err().starts_with("uncommitted read"));
    }

    #[test]
    fn a_client_that_is_ahead_of_all_leaders_is_reported() {
        let partition = TopicPartition::new(TopicId::new(7), PartitionIndex::new(0));
        let clients = ClientWatermarks::default();
        let mut reads = FollowerReads::new(clients.clone());
        reads.commit(partition, Offset::new(10));
        // A new leader may start with a lower watermark than its predecessor had.
        reads.commit(partition, Offset::new(8));
        clients.observe(partition, Offset::new(10));
        reads.check_clients().unwrap();
        clients.observe(partition, Offset::new(11));
        assert!(reads.check_clients().unwrap_err().starts_with("uncommitted read"));
    }
}
