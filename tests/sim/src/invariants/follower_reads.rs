//! Neither a follower nor a client treats a record as committed before a leader does.
//!
//! The history cannot show this: most records that are served too early are committed a moment later.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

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
    /// and then resign, close the replica or exit.
    leaders: BTreeMap<HostId, Vec<Arc<PartitionShared>>>,
}

impl FollowerReads {
    pub fn new(client_watermarks: ClientWatermarks) -> Self {
        Self { client_watermarks, committed: BTreeMap::new(), leaders: BTreeMap::new() }
    }

    /// `broker` is `None` while no process runs on the machine.
    pub fn check_broker(&mut self, host: HostId, broker: Option<&BrokerState>) -> CheckResult {
        for replica in self.leaders.remove(&host).unwrap_or_default() {
            self.commit(replica.partition(), replica.high_watermark());
        }
        let Some(broker) = broker else { return Ok(()) };
        for handle in broker.partitions().values() {
            let partition = handle.partition();
            let replica = handle.shared();
            match &*replica.role() {
                ReplicaRole::Leading { .. } => {
                    self.commit(partition, replica.high_watermark());
                    self.leaders.entry(host).or_default().push(replica.clone());
                }
                ReplicaRole::Following { .. } => self.check_end(host, partition, replica.high_watermark())?,
                ReplicaRole::Offline => {}
            }
        }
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
    use vltava_model::{PartitionIndex, TopicId};

    use super::*;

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
