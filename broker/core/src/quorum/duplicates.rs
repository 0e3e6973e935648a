//! Ends this process if another one with its `node.id` serves the broker's registered address. Clients and followers
//! reach only that one, whichever of the two has registered.

use std::sync::Arc;
use std::time::Duration;

use vltava_proto::v1::condition_client::ConditionClient;

use crate::channel;
use crate::options::FatalReason;
use crate::state::BrokerState;

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a refused process gives the other one to stop, as when a machine starts before the one that it replaces
/// has shut down.
const REPLACEMENT_PERIOD: Duration = Duration::from_secs(15);

/// Checks the address of the registered process whenever it notices a duplicate. Runs until the task is aborted.
pub async fn run(state: Arc<BrokerState>) {
    let mut sightings = state.registration.duplicate_seen_at.subscribe();
    while sightings.changed().await.is_ok() {
        let image = state.image();
        let is_registered =
            image.broker(state.node_id).is_some_and(|it| it.incarnation == state.registration.incarnation);
        if let Some(address) = channel::broker_address(&image, state.node_id).filter(|_| is_registered)
            && is_duplicate_at(&state, &address).await
        {
            return exit(&state, &address);
        }
        // The probe is itself a sighting for the other process.
        tokio::time::sleep(PROBE_TIMEOUT).await;
    }
}

/// For a process whose registration was refused. Returns whether it has exited.
pub(super) async fn yield_to_registered(state: &BrokerState, address: &str) -> bool {
    if !is_duplicate_at(state, address).await {
        return false;
    }
    tracing::warn!(
        address,
        "another process serves this broker's address: this one exits unless that one stops"
    );
    // Without further registrations, so that a restart of the other process does not let this one in.
    tokio::time::sleep(REPLACEMENT_PERIOD).await;
    let is_duplicate = is_duplicate_at(state, address).await;
    if is_duplicate {
        exit(state, address);
    }
    is_duplicate
}

async fn is_duplicate_at(state: &BrokerState, address: &str) -> bool {
    let Ok(channel) = channel::lazy(&state.options.dialer, address) else { return false };
    let mut broker = ConditionClient::new(channel);
    let response =
        tokio::time::timeout(PROBE_TIMEOUT, broker.identify_process(state.registration.to_process())).await;
    matches!(response, Ok(Ok(process)) if state.registration.is_duplicate(process.get_ref()))
}

fn exit(state: &BrokerState, address: &str) {
    let why = format!(
        "another process is broker {} at its registered address {address}. If this machine is a clone, also delete its \
         copied data directories",
        state.node_id
    );
    (state.options.fatal)(FatalReason::Duplicate, why);
}
