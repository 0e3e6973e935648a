//! Triggers snapshots by the number of records since the last one. openraft counts entries, and one that
//! creates or deletes topics has thousands of records.

use openraft::rt::WatchReceiver;

use crate::raft::Raft;
use crate::state_machine::PublishedMetadata;

/// A snapshot has a record for every partition. With at least a quarter as many new records between two, the
/// cost per change does not grow with the cluster.
const PARTITIONS_PER_RECORD: u64 = 4;

/// Runs until Raft stops.
pub(crate) async fn run(raft: Raft, published: PublishedMetadata, records_between: u64) {
    let mut offsets = published.offsets();
    let mut last = offsets.borrow_and_update().get();
    let mut index_before = None;
    while offsets.changed().await.is_ok() {
        let now = offsets.borrow_and_update().get();
        let partitions = published.image().partition_count() as u64;
        if now.saturating_sub(last) < records_between.max(partitions / PARTITIONS_PER_RECORD) {
            continue;
        }
        last = now;
        let index = raft.metrics().borrow_watched().last_applied.map(|applied| applied.index);
        if raft.trigger().snapshot().await.is_err() {
            return;
        }
        // Purges only up to the previous snapshot, for followers that lag a little.
        if let Some(before) = std::mem::replace(&mut index_before, index)
            && raft.trigger().purge_log(before).await.is_err()
        {
            return;
        }
    }
}
