//! The periodic work on the log directories, and the reaction to their failure.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::options::FatalReason;
use crate::shard::command::Command;
use crate::shard::{MAINTENANCE_INTERVAL, Shards};
use crate::state::BrokerState;

/// Writes the high watermarks and append times that the shards record during maintenance, the broker epoch and the metadata
/// position. It is a task of its own, so that a slow disk does not block the shards.
pub async fn save_checkpoints(state: Arc<BrokerState>) {
    loop {
        // At the pace of maintenance it would write the previous round's values. Unchanged ones are not written.
        vltava_threads::next_tick(MAINTENANCE_INTERVAL / 5).await;
        let state = state.clone();
        let save = move || {
            state.directories.save_watermarks();
            state.store_evidence(&state.image());
            state.directories.save_last_appends();
        };
        vltava_threads::joined(vltava_threads::offload_waiting(save)).await;
    }
}

pub async fn clean_up_replicas(state: Arc<BrokerState>) {
    loop {
        vltava_threads::next_tick(MAINTENANCE_INTERVAL).await;
        // Only an unfenced broker has caught up with the metadata.
        let is_unfenced = *state.activity().borrow();
        if is_unfenced {
            let state = state.clone();
            let expire = move || {
                state.directories.forget_removed(|| state.image());
                state.directories.expire_quarantined(state.node_id, || state.image());
            };
            vltava_threads::joined(vltava_threads::offload_waiting(expire)).await;
        }
    }
}

/// Takes partitions of failed directories offline, and ends the process when none is left.
pub async fn watch_failures(state: Arc<BrokerState>, shards: Shards) {
    let mut failures = state.directories.failures();
    let mut known = BTreeSet::new();
    loop {
        // A directory may have failed before this task first ran.
        let failed = failures.borrow_and_update().clone();
        for directory in failed.difference(&known) {
            for shard in shards.iter() {
                shard.send_waiting(Command::DirectoryFailed { directory: *directory }).await;
            }
        }
        known = failed;
        if state.directories.working().is_empty() {
            let why = "every log directory has failed: replace the disk, then start again".to_owned();
            (state.options.fatal)(FatalReason::LogDirectories, why);
        }
        if failures.changed().await.is_err() {
            return;
        }
    }
}
