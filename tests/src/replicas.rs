//! Compares the replicas on the disks of a stopped cluster.

use std::path::PathBuf;

use vltava_history::replicas;

use crate::cluster::Cluster;

/// Checks that all replicas of a partition have the same batches from the highest log start offset on, and
/// returns the number of those records. The nodes must have shut down cleanly.
///
/// # Errors
/// The first difference, or a file that can't be read.
pub fn compare(cluster: &Cluster, topic_id: &str, partition: u32) -> Result<u64, String> {
    let dirs_of = |id| cluster.log_dirs(id).into_iter().map(move |dir| (id, dir));
    let dirs: Vec<(u32, PathBuf)> = cluster.ids().into_iter().flat_map(dirs_of).collect();
    replicas::compare(&dirs, &format!("{topic_id}-{partition}")).map(|agreed| agreed.records)
}
