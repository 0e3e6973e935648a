//! The leader's heartbeats.
//!
//! openraft has one setting for both the interval of its heartbeats and the timeout of each response.
//! Controllers that are far apart need a long timeout, and followers need frequent heartbeats: so openraft's
//! own heartbeats are off.

use std::time::Duration;

use openraft::rt::WatchReceiver;

use super::Raft;

/// Sends heartbeats whenever this controller leads, until Raft stops.
pub(crate) async fn run(raft: Raft, interval: Duration) {
    let mut metrics = raft.metrics();
    loop {
        let leads = metrics.wait_until(|seen| seen.state.is_leader() || seen.running_state.is_err()).await;
        if !leads.is_ok_and(|seen| seen.running_state.is_ok()) || raft.trigger().heartbeat().await.is_err() {
            return;
        }
        vltava_threads::next_tick(interval).await;
    }
}
