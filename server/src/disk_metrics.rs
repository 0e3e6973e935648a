//! Metrics of log directories and replicas. They are measured in the background, since that reads disks and a
//! request for metrics can't wait.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use vltava_broker_core::requests::disks::Directory;
use vltava_model::locking::MutexExt;
use vltava_node::metrics::{MetricValue, Sample};

pub const MEASURE_INTERVAL: Duration = Duration::from_secs(10);

/// The last measurement. Clones share it.
#[derive(Clone, Default)]
pub struct DiskMetrics(Arc<Mutex<Vec<Directory>>>);

impl DiskMetrics {
    pub fn set(&self, directories: Vec<Directory>) {
        *self.0.locked() = directories;
    }

    pub fn samples(&self) -> Vec<Sample> {
        let directories = self.0.locked();
        let of_directories = |name, help, figure: fn(&Directory) -> u64| {
            let value = |found: &Directory| (vec![found.path.clone()], figure(found) as f64);
            let values = directories.iter().map(value).collect();
            Sample { name, help, value: MetricValue::Gauges { labels: &["directory"], values } }
        };
        let replicas = directories.iter().flat_map(|directory| &directory.replicas).filter_map(|replica| {
            Some((vec![replica.topic.to_string(), replica.partition.to_string()], replica.bytes? as f64))
        });
        vec![
            of_directories("vltava_directory_disk_bytes", "Capacity of the log directory's disk.", |it| {
                it.total
            }),
            of_directories("vltava_directory_free_bytes", "Free space on the log directory's disk.", |it| {
                it.free
            }),
            of_directories("vltava_directory_log_bytes", "Size of all logs in the directory.", |it| {
                it.replicas.iter().filter_map(|replica| replica.bytes).sum()
            }),
            Sample {
                name: "vltava_partition_log_bytes",
                help: "Size of this broker's replica of a partition.",
                value: MetricValue::Gauges { labels: &["topic", "partition"], values: replicas.collect() },
            },
        ]
    }
}
