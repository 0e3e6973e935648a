//! Sizes of replicas, and free space of the brokers' disks.

use std::collections::BTreeMap;

use serde::Serialize;
use vltava_proto::v1::{BrokerLogDirs, LogDir};

#[derive(Debug, Default)]
pub struct Disks {
    brokers: BTreeMap<u32, BrokerLogDirs>,
    /// The largest replica of each partition in bytes, by topic and partition.
    partitions: BTreeMap<String, BTreeMap<u32, u64>>,
}

/// A log directory.
#[derive(Serialize, Clone, PartialEq, Eq, Debug)]
pub struct Directory {
    path: String,
    failed: bool,
    log_bytes: u64,
    free_bytes: u64,
    disk_bytes: u64,
    /// With less free space the directory takes no more records.
    min_free_bytes: u64,
}

impl From<Vec<BrokerLogDirs>> for Disks {
    fn from(brokers: Vec<BrokerLogDirs>) -> Self {
        let mut partitions: BTreeMap<String, BTreeMap<u32, u64>> = BTreeMap::new();
        for replica in brokers.iter().flat_map(|broker| &broker.log_dirs).flat_map(|dir| &dir.replicas) {
            let Some(bytes) = replica.size_bytes else { continue };
            let of_topic = match partitions.get_mut(&replica.topic) {
                Some(of_topic) => of_topic,
                None => partitions.entry(replica.topic.clone()).or_default(),
            };
            let size = of_topic.entry(replica.partition).or_default();
            *size = bytes.max(*size);
        }
        let brokers = brokers.into_iter().filter(|broker| broker.error.is_none());
        Self { brokers: brokers.map(|broker| (broker.broker_id, broker)).collect(), partitions }
    }
}

impl From<&LogDir> for Directory {
    fn from(dir: &LogDir) -> Self {
        Self {
            path: dir.path.clone(),
            failed: dir.has_failed,
            log_bytes: dir.replica_bytes,
            free_bytes: dir.free_bytes,
            disk_bytes: dir.total_bytes,
            min_free_bytes: dir.min_free_bytes,
        }
    }
}

impl Disks {
    /// The size of a topic in bytes, with each partition counted once; `None` unless all sizes are known.
    pub fn topic(&self, topic: &str, partition_count: usize) -> Option<u64> {
        let sizes = self.partitions.get(topic)?;
        (sizes.len() >= partition_count).then(|| sizes.values().sum())
    }

    /// The size of a partition's largest replica in bytes.
    pub fn partition(&self, topic: &str, partition: u32) -> Option<u64> {
        self.partitions.get(topic)?.get(&partition).copied()
    }

    /// The sizes of a broker's replicas in bytes, by topic and partition.
    pub fn replicas(&self, broker: u32) -> BTreeMap<(&str, u32), u64> {
        let dirs = self.brokers.get(&broker).into_iter().flat_map(|broker| &broker.log_dirs);
        let replicas = dirs.flat_map(|dir| &dir.replicas);
        replicas
            .filter_map(|replica| Some(((&*replica.topic, replica.partition), replica.size_bytes?)))
            .collect()
    }

    /// `None` if the broker did not respond.
    pub fn directories(&self, broker: u32) -> Option<Vec<Directory>> {
        Some(self.brokers.get(&broker)?.log_dirs.iter().map(Directory::from).collect())
    }

    /// A log directory that failed; else the one with the least free space.
    pub fn worst(&self, broker: u32) -> Option<Directory> {
        let dirs = self.brokers.get(&broker)?.log_dirs.iter();
        dirs.min_by_key(|dir| (!dir.has_failed, dir.free_bytes)).map(Directory::from)
    }
}

impl Directory {
    /// Free bytes; 0 if the directory has failed.
    pub fn free(&self) -> u64 {
        if self.failed { 0 } else { self.free_bytes }
    }
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::{ErrorDetail, LogDirReplica};

    use super::*;

    #[test]
    fn partitions_count_once_and_the_worst_directory_is_shown_for_a_broker() {
        let replica = |partition, size_bytes| LogDirReplica {
            topic: "t".into(),
            partition,
            size_bytes,
            ..LogDirReplica::default()
        };
        let dir = |path: &str, free_bytes, replicas| LogDir {
            path: path.into(),
            free_bytes,
            has_failed: path == "failed",
            replicas,
            ..LogDir::default()
        };
        let broker = |broker_id, log_dirs| BrokerLogDirs { broker_id, log_dirs, error: None };
        let away = BrokerLogDirs { broker_id: 3, error: Some(ErrorDetail::default()), ..Default::default() };
        let disks = Disks::from(vec![
            broker(1, vec![dir("a", 9, vec![replica(0, Some(70))]), dir("b", 5, vec![replica(1, Some(8))])]),
            broker(
                2,
                vec![dir("c", 1, vec![replica(0, Some(50)), replica(2, None)]), dir("failed", 9, vec![])],
            ),
            away,
        ]);
        assert_eq!((disks.topic("t", 2), disks.topic("u", 1)), (Some(78), None));
        assert_eq!(disks.topic("t", 3), None);
        assert_eq!((disks.partition("t", 0), disks.partition("t", 2)), (Some(70), None));
        assert_eq!(disks.replicas(2), [(("t", 0), 50)].into());
        assert_eq!(disks.worst(1).unwrap().path, "b");
        assert_eq!(disks.worst(2).unwrap().free(), 0);
        assert!(disks.worst(3).is_none() && disks.directories(3).is_none());
    }
}
