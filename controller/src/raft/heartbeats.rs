//! The leader's heartbeats.
//!
//! openraft has one setting for both the interval of its heartbeats and the timeout of each response.
//! Controllers that are far apart need a long timeout, and followers need frequent heartbeats: so openraft's
//! own heartbeats are off.

use std::time::Duration;

use openraft::rt::WatchReceiver;

use super::Raft;
use super::slow_leader::Silence;

/// Sends heartbeats whenever this controller leads and does not hand over, until Raft stops.
pub(crate) async fn run(raft: Raft, interval: Duration, silence: Silence) {
    let mut metrics = raft.metrics();
    loop {
        let leads = metrics.wait_until(|seen| seen.state.is_leader() || seen.running_state.is_err()).await;
        let Some(term) = leads.ok().filter(|seen| seen.running_state.is_ok()).map(|seen| seen.current_term)
        else {
            return;
        };
        if !silence.is_kept_in(term) && raft.trigger().heartbeat().await.is_err() {
            return;
        }
        vltava_threads::next_tick(interval).await;
    }
}
