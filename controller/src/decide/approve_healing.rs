//! Declares missing brokers lost, so that self-healing rebuilds their replicas without waiting.

use std::collections::BTreeSet;

use vltava_metadata::record;
use vltava_model::configs::HealingMode;
use vltava_model::{ErrorCode, NodeId};
use vltava_proto::v1::{ApproveHealingRequest, ApproveHealingResponse, BrokerAbsence};

use super::{Decision, Refusal, View, offset_after};

/// Approves the named brokers, or else all missing ones that are not drained.
///
/// # Errors
/// INVALID_REQUEST unless the mode is `on`, and for a running broker; BROKER_ID_NOT_REGISTERED.
pub fn decide(
    view: &View,
    request: &ApproveHealingRequest,
) -> Result<Decision<ApproveHealingResponse>, Refusal> {
    let mode = view.image.healing_config(&|name| view.settings.in_file(name)).mode;
    if mode != HealingMode::On {
        let what = format!(
            "no repair can run while self.healing.mode is {}: run `vltava healing mode on`",
            mode.name()
        );
        return Err(Refusal::new(ErrorCode::InvalidRequest, what));
    }
    let missing = view.image.missing_brokers();
    let mut approved = BTreeSet::new();
    for node in request.broker_ids.iter().copied().map(NodeId::new) {
        if !missing.contains(&node) {
            return Err(not_missing(view, node));
        }
        approved.insert(node.get());
    }
    if approved.is_empty() {
        approved.extend(missing.into_iter().filter(|node| !view.is_drained(*node)).map(NodeId::get));
    }
    let mut healing = view.image.healing().clone();
    for node_id in approved.iter().copied() {
        match healing.absences.binary_search_by_key(&node_id, |absence| absence.node_id) {
            Ok(at) => healing.absences[at].is_approved = true,
            Err(at) => healing
                .absences
                .insert(at, BrokerAbsence { node_id, is_approved: true, ..Default::default() }),
        }
    }
    let records = if healing == *view.image.healing() { Vec::new() } else { vec![record::healing(healing)] };
    let metadata_offset = offset_after(view, records.len()).get();
    let response = ApproveHealingResponse { broker_ids: approved.into_iter().collect(), metadata_offset };
    Ok(Decision { records, response })
}

fn not_missing(view: &View, node: NodeId) -> Refusal {
    if view.image.broker(node).is_none() {
        let what =
            format!("broker {node} is not registered: `vltava healing status` shows the missing brokers");
        return Refusal::new(ErrorCode::BrokerIdNotRegistered, what);
    }
    let what = format!(
        "broker {node} is running: to move its replicas away, run `vltava brokers decommission {node}`"
    );
    Refusal::new(ErrorCode::InvalidRequest, what)
}
