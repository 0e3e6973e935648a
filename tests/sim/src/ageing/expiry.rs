//! Knows when each record was written, and so what every replica must have kept and deleted.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_broker_core::state::BrokerState;
use vltava_model::{NodeId, Offset, TopicPartition};
use vltava_storage::{MemoryStorage, Storage};

use super::clients::{self, BUSY_TOPIC, COMPACTED_TOPIC, QUIET_TOPIC, RETENTION, SEGMENT_SPAN};
use super::{HOUR, SKIP};
use crate::clock::{self, Millis};
use crate::machine::Role;
use crate::replica_files;
use crate::world::World;

#[derive(Default)]
pub struct Expiry {
    /// For the topics with retention, oldest first.
    writes: BTreeMap<TopicPartition, Vec<Write>>,
    /// The values that were deleted before the latest skip.
    erased: Vec<String>,
    /// The value that the latest visit deleted.
    latest_secret: Option<String>,
}

/// The records that one visit appended to a partition.
struct Write {
    base: Offset,
    end: Offset,
    /// The visit began then, and took less than an hour.
    at: Millis,
    /// Every replica must have deleted them after this time.
    deadline: Millis,
    /// The later deadline that applies once such a broker leads, because it may have lost their append time.
    postponements: BTreeMap<NodeId, Millis>,
}

impl Expiry {
    pub fn record_visit(&mut self, number: u64, began_at: Millis, brokers: &[Arc<BrokerState>]) {
        self.erased.extend(std::mem::replace(&mut self.latest_secret, clients::secret(number)));
        let image = brokers[0].image();
        for topic in [BUSY_TOPIC, QUIET_TOPIC].into_iter().filter_map(|name| image.topic_named(name)) {
            for (partition, _) in image.partitions().filter(|(partition, _)| partition.topic == topic.id) {
                let ends =
                    brokers.iter().filter_map(|broker| Some(broker.partition(partition)?.shared().log_end()));
                let end = ends.max().unwrap_or_default();
                let writes = self.writes.entry(partition).or_default();
                let base = writes.last().map_or(Offset::ZERO, |last| last.end);
                if end > base {
                    let deadline = began_at + SEGMENT_SPAN + RETENTION + HOUR;
                    writes.push(Write { base, end, at: began_at, deadline, postponements: BTreeMap::new() });
                }
            }
        }
    }

    /// The broker is killed right after a visit, and stays down for a skip. It may lose the append times of the segments that the
    /// visit wrote or sealed. They count as new when it returns.
    pub fn record_absence(&mut self, broker: &BrokerState) {
        let now = clock::now();
        let held = self.writes.iter_mut().filter(|(partition, _)| broker.partition(**partition).is_some());
        for write in held.flat_map(|(_, writes)| writes).filter(|it| it.at + SEGMENT_SPAN + SKIP > now) {
            write.postponements.insert(broker.node_id, now + SKIP + RETENTION + HOUR);
        }
    }

    /// A broker's append times matter only if it leads: it then decides the retention, and new replicas copy them.
    pub fn record_leaders(&mut self, brokers: &[Arc<BrokerState>]) {
        for (partition, writes) in &mut self.writes {
            let leads = |broker: &&Arc<BrokerState>| {
                broker
                    .partition(*partition)
                    .is_some_and(|replica| replica.shared().check_leader(None).is_ok())
            };
            for leader in brokers.iter().filter(leads) {
                for write in writes.iter_mut() {
                    write.deadline =
                        write.deadline.max(write.postponements.remove(&leader.node_id).unwrap_or(0));
                }
            }
        }
    }

    pub fn check_nothing_deleted_early(&self, brokers: &[Arc<BrokerState>]) -> Result<(), String> {
        for (partition, writes) in &self.writes {
            let Some(oldest) = writes.iter().find(|write| write.at + RETENTION > clock::now()) else {
                continue;
            };
            for broker in brokers {
                let Some(start) = broker.partition(*partition).map(|it| it.shared().local_log_start()) else {
                    continue;
                };
                // A transaction's marker may follow the end of its visit.
                if start.get() > oldest.base.get() + 1 {
                    return Err(format!(
                        "{partition} starts at {start} on broker {}, but {} has not expired",
                        broker.node_id, oldest.base
                    ));
                }
            }
        }
        Ok(())
    }

    /// Checks that every replica has deleted what is due, with all of its files.
    pub fn check_cleanup(&self, world: &World, brokers: &[Arc<BrokerState>]) -> Result<(), String> {
        for broker in brokers {
            let machine = world.machines.iter().find(|it| it.role == Role::Broker(broker.node_id.get()));
            let machine = machine.expect("a broker has a machine");
            let disk = machine.disk.contents();
            for (partition, handle) in broker.partitions().iter() {
                let Some(folder) = replica_files::folder(machine, *partition) else { continue };
                let names = disk.list(&folder).unwrap_or_default();
                let start = handle.shared().local_log_start();
                self.check_expired(*partition, start)
                    .and_then(|()| check_files(&names, start))
                    .and_then(|()| self.check_erased(disk, broker, *partition))
                    .map_err(|problem| {
                        format!("{} on broker {} {problem}", handle.shared().name(), broker.node_id)
                    })?;
            }
        }
        Ok(())
    }

    fn check_expired(&self, partition: TopicPartition, start: Offset) -> Result<(), String> {
        let writes = self.writes.get(&partition).map_or(&[][..], Vec::as_slice);
        match writes.iter().rfind(|write| write.deadline < clock::now()) {
            Some(expired) if start < expired.end => {
                Err(format!("starts at {start}, but all below {} has expired", expired.end))
            }
            _ => Ok(()),
        }
    }

    fn check_erased(
        &self,
        disk: &MemoryStorage,
        broker: &BrokerState,
        partition: TopicPartition,
    ) -> Result<(), String> {
        let is_compacted =
            broker.image().topic_named(COMPACTED_TOPIC).is_some_and(|topic| topic.id == partition.topic);
        let Some(secret) = self.erased.last().filter(|_| is_compacted) else { return Ok(()) };
        let has_secret = |bytes: &[u8]| bytes.windows(secret.len()).any(|window| window == secret.as_bytes());
        match replica_files::segments(disk, broker, partition, ..)
            .iter()
            .find(|segment| has_secret(&segment.bytes))
        {
            Some(segment) => Err(format!("still has {secret:?} in {}", segment.path.display())),
            None => Ok(()),
        }
    }
}

/// No file may belong to an offset before the segment with the log start.
fn check_files(names: &[String], start: Offset) -> Result<(), String> {
    let offset = |name: &str| name.split_once('.')?.0.parse().ok().map(Offset::new);
    let bases = names.iter().filter(|name| name.ends_with(".log")).filter_map(|name| offset(name));
    let first = bases.filter(|base| *base <= start).max().unwrap_or(start);
    match names.iter().find(|name| offset(name).is_some_and(|offset| offset < first)) {
        Some(name) => Err(format!("starts at {start}, but still has {name}")),
        None => Ok(()),
    }
}
