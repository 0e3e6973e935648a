//! Sends the requests between a transaction coordinator and a leader through a third broker while their own link is
//! broken. Otherwise one open transaction would block all `read_committed` consumers of its partitions.

use std::time::Duration;

use rand::seq::IndexedRandom;
use tonic::transport::Channel;
use tonic::{Response, Status};
use vltava_broker_core::state::BrokerState;
use vltava_model::{ErrorCode, NodeId, Refusal};

/// Makes one attempt, and leaves retries to the caller. `call` gets the request's `relay_to` field.
pub(super) async fn request<T, F>(
    state: &BrokerState,
    destination: NodeId,
    timeout: Duration,
    call: impl FnOnce(Channel, Option<u32>) -> F,
) -> Result<T, Refusal>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    if let Some(relay) = choose_relay(state, destination) {
        return state.peers.request(relay, timeout, |channel| call(channel, Some(destination.get()))).await;
    }
    let response = state.peers.request(destination, timeout, |channel| call(channel, None)).await;
    if response.as_ref().is_err_and(|refusal| refusal.code == ErrorCode::BrokerNotAvailable) {
        // The first successful probe ends the suspicion.
        state.links.suspect(destination);
    }
    response
}

/// The choice is random, so that retries find a working relay: some may be cut off too, or run an earlier release.
fn choose_relay(state: &BrokerState, destination: NodeId) -> Option<NodeId> {
    if !state.links.is_suspect(destination) {
        return None;
    }
    let image = state.image();
    let ends = [state.node_id, destination];
    let brokers = image.active_brokers().map(|broker| broker.node_id);
    let candidates: Vec<_> =
        brokers.filter(|node| !ends.contains(node) && !state.links.is_suspect(*node)).collect();
    // A broken link between two zones usually affects all their brokers.
    let racks = ends.map(|node| image.rack_of(node));
    let weight = |node: &NodeId| if racks.contains(&image.rack_of(*node)) { 1_u32 } else { 20 };
    candidates.choose_weighted(&mut rand::rng(), weight).ok().copied()
}
