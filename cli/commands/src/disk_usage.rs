//! Sizes of topics, and the brokers' log directories.

use std::collections::BTreeMap;

use vltava_client::{Admin, ClientError};
use vltava_model::ErrorCode;
use vltava_proto::v1::{BrokerLogDirs, DescribeLogDirsRequest};

#[derive(Debug, Default)]
pub struct DiskUsage {
    brokers: BTreeMap<u32, BrokerLogDirs>,
    /// The largest replica in bytes, by topic and partition.
    partitions: BTreeMap<(String, u32), u64>,
}

pub async fn ask(admin: &Admin) -> Result<DiskUsage, ClientError> {
    admin.describe_log_dirs(DescribeLogDirsRequest::default()).await.map(DiskUsage::from)
}

/// For commands that show sizes beside other data, which they also show without sizes.
pub fn or_unknown(result: Result<DiskUsage, ClientError>) -> DiskUsage {
    result.unwrap_or_else(|error| {
        // Users who may describe a topic often lack the permission to describe log directories: no message
        // then.
        if error.code() != ErrorCode::ClusterAuthorizationFailed {
            eprintln!("vltava: sizes are not known: {error}");
        }
        DiskUsage::default()
    })
}

impl From<Vec<BrokerLogDirs>> for DiskUsage {
    fn from(brokers: Vec<BrokerLogDirs>) -> Self {
        let mut partitions = BTreeMap::new();
        for replica in brokers.iter().flat_map(|broker| &broker.log_dirs).flat_map(|dir| &dir.replicas) {
            let size: &mut u64 = partitions.entry((replica.topic.clone(), replica.partition)).or_default();
            *size = (*size).max(replica.size_bytes.unwrap_or(0));
        }
        Self { brokers: brokers.into_iter().map(|broker| (broker.broker_id, broker)).collect(), partitions }
    }
}

impl DiskUsage {
    /// The size of a partition's largest replica in bytes.
    pub fn partition(&self, topic: &str, partition: u32) -> Option<u64> {
        self.partitions.get(&(topic.to_owned(), partition)).copied()
    }

    /// The size of a topic in bytes, with each partition counted once.
    pub fn topic(&self, topic: &str) -> Option<u64> {
        let of_topic = self.partitions.range((topic.to_owned(), 0)..=(topic.to_owned(), u32::MAX));
        of_topic.map(|(_, size)| *size).reduce(|a, b| a + b)
    }

    /// `None` if the broker did not respond.
    pub fn broker(&self, id: u32) -> Option<&BrokerLogDirs> {
        self.brokers.get(&id).filter(|broker| broker.error.is_none())
    }
}

/// A size for people, or `-`. Without a blank, so that columns stay separate for `awk`.
pub fn size_text(bytes: Option<u64>) -> String {
    bytes.map_or_else(|| "-".to_owned(), vltava_health::size_text)
}

#[cfg(test)]
mod tests {
    use vltava_proto::status;
    use vltava_proto::v1::{LogDir, LogDirReplica};

    use super::*;

    #[test]
    fn records_count_once_however_many_replicas_there_are() {
        let broker = |broker_id, sizes: [Option<u64>; 2]| {
            let replica = |(partition, size_bytes)| LogDirReplica {
                topic: "t".into(),
                partition,
                size_bytes,
                ..LogDirReplica::default()
            };
            let replicas = (0..).zip(sizes).map(replica).collect();
            BrokerLogDirs { broker_id, log_dirs: vec![LogDir { replicas, ..LogDir::default() }], error: None }
        };
        let error = Some(status::detail(vltava_model::ErrorCode::BrokerNotAvailable, "away"));
        let away = BrokerLogDirs { broker_id: 3, error, ..BrokerLogDirs::default() };
        let disks =
            DiskUsage::from(vec![broker(1, [Some(2048), Some(5)]), broker(2, [Some(1024), None]), away]);
        assert_eq!((disks.partition("t", 0), disks.partition("t", 2)), (Some(2048), None));
        assert_eq!((disks.topic("t"), disks.topic("u")), (Some(2053), None));
        assert!(disks.broker(2).is_some() && disks.broker(3).is_none());
        assert_eq!((size_text(Some(2048)), size_text(None)), ("2.00KiB".to_owned(), "-".to_owned()));
    }
}
