//! Stops a follower whose leader keeps the cluster below [`Level::LOWEST`]. Otherwise a rolling upgrade would go on
//! until no controller is left that can lead.

use std::time::Duration;

use tokio::sync::watch;
use vltava_model::Level;

use super::leadership::{LeaderState, Leadership};
use super::peers::Peers;
use crate::options::FatalHook;

const INTERVAL: Duration = Duration::from_millis(200);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs until this controller has applied that level. Its own level proves nothing before, because it may lag.
pub(crate) async fn check(peers: Peers, leader_state: watch::Receiver<LeaderState>, fatal: FatalHook) {
    let (published, lowest) = (&peers.local().published, Level::LOWEST);
    while published.image().level() < lowest {
        let leadership = leader_state.borrow().leadership.clone();
        if let Leadership::Following { address, .. } = leadership
            && let Some(level) = peers.feature_level(&address, REQUEST_TIMEOUT).await
            && level < lowest.get()
        {
            return fatal(format!(
                "the cluster's data is at feature level {level}, and this release needs level {lowest}. Run release \
                 0.6.0 on every node and then `vltava upgrade finalize`. See docs/operating/upgrade.md"
            ));
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
