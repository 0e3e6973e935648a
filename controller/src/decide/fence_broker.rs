//! Fences a broker that lost its session: it leads nothing and is in no ISR until it returns.

use vltava_metadata::{BrokerImage, BrokerState, record};
use vltava_model::NodeId;

use super::isr_removal::{ReplicaAction, remove_from_isrs};
use super::{Decision, View};

/// Fences a broker; nothing to do when it is fenced already, or not registered.
pub fn decide(view: &View, node: NodeId) -> Decision<()> {
    let Some(broker) = view.image.broker(node).filter(|broker| broker.state != BrokerState::Fenced) else {
        return Decision::unchanged(());
    };
    let mut records = remove_from_isrs(*view, node, |_| ReplicaAction::LeaveIsr);
    records.push(record::broker(&with_state(broker, BrokerState::Fenced)));
    Decision { records, response: () }
}

/// The same broker in another state.
pub(super) fn with_state(broker: &BrokerImage, state: BrokerState) -> BrokerImage {
    BrokerImage { state, ..broker.clone() }
}
