//! Removes a broker that left for good. Its replicas stay in the assignments, as in Kafka, but count for
//! nothing.
//!
//! A running broker can be removed if it is cordoned and has no replicas. It stays cordoned, which is how its
//! process is recognised when it tries to register again ([`super::register_broker`]). Replicas of deleted
//! topics don't hold it up.

use vltava_metadata::{BrokerState, ConfigTarget, record};
use vltava_model::configs::table::CORDONED_LOG_DIRS;
use vltava_model::{ErrorCode, NodeId};
use vltava_proto::v1::{UnregisterBrokerRequest, UnregisterBrokerResponse};

use super::isr_removal::{ReplicaAction, remove_from_isrs};
use super::{Decision, Refusal, View};

/// Unregisters a broker.
///
/// # Errors
/// BROKER_ID_NOT_REGISTERED, or INVALID_REQUEST while the broker runs and is in use.
pub fn decide(
    view: &View,
    request: &UnregisterBrokerRequest,
) -> Result<Decision<UnregisterBrokerResponse>, Refusal> {
    let node = NodeId::new(request.node_id);
    let Some(broker) = view.image.broker(node) else {
        return Err(Refusal::new(
            ErrorCode::BrokerIdNotRegistered,
            format!("broker {node} is not registered"),
        ));
    };
    let is_cordoned = view.image.is_cordoned(node);
    let replicas = view.image.replica_count(node);
    if broker.state != BrokerState::Fenced && (!is_cordoned || replicas > 0) {
        let replica_note = match replicas {
            0 => String::new(),
            1 => " and holds a replica".to_owned(),
            many => format!(" and holds {many} replicas"),
        };
        let what = format!(
            "broker {node} is running{replica_note}: stop it first, or run `vltava brokers decommission \
             {node}`, which moves its replicas to other brokers"
        );
        return Err(Refusal::new(ErrorCode::InvalidRequest, what));
    }
    let mut records = remove_from_isrs(*view, node, |_| ReplicaAction::LeaveIsr);
    records.push(record::broker_removed(node, broker.broker_epoch));
    if is_cordoned {
        // The previous record clears the broker's configs.
        let name = CORDONED_LOG_DIRS.cluster_name;
        let value = "*";
        records.push(record::config(&ConfigTarget::Broker(node), name, Some(value)));
    }
    let mut decision = Decision { records, response: UnregisterBrokerResponse::default() };
    decision.response.metadata_offset = decision.offset_after(view).get();
    Ok(decision)
}
