//! Probes the brokers to which replication or a call has failed, until they respond. The probes continue
//! after such a broker has lost its leaderships, when replication no longer shows whether it is reachable.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use vltava_metadata::BrokerState as RegistrationState;
use vltava_model::NodeId;

use super::probe::{ProbeError, Prober};
use crate::channel;
use crate::state::BrokerState;

const PROBE_INTERVAL: Duration = Duration::from_millis(500);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs until the task is aborted.
pub async fn run(state: Arc<BrokerState>) {
    loop {
        let suspects = state.links.suspects().await;
        let probes: JoinSet<()> = suspects.into_iter().map(|node| probe(state.clone(), node)).collect();
        probes.join_all().await;
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}

async fn probe(state: Arc<BrokerState>, node: NodeId) {
    let image = state.image();
    let is_active = image.broker(node).is_some_and(|broker| broker.state == RegistrationState::Active);
    // A fencing explains a broken stream. It does not repair a link that was broken while the broker ran.
    let is_suspect = is_active || state.links.unreachable().contains(&node);
    let Some(address) = channel::broker_address(&image, node).filter(|_| is_suspect) else {
        return state.links.clear_suspicion(node);
    };
    match Prober::new(state.options.dialer.clone(), address.clone(), PROBE_TIMEOUT).ask_broker().await {
        Ok(_) | Err(ProbeError::ErrorResponse) => state.links.clear_suspicion(node),
        Err(ProbeError::ConnectionRejected | ProbeError::Unresolved | ProbeError::Silence) => {
            // Without current metadata, a broker that seems active may have stopped long ago.
            if state.check_current(&image).is_ok() && state.links.record_failed_probe(node) {
                tracing::warn!(broker = %node, address, "a broker has a controller session, but cannot be reached from here: check the network");
            }
        }
    }
}
