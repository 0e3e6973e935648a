//! Handles a broker's heartbeat, one state change at a time: heartbeats are frequent, and repeat their
//! requests.

use vltava_metadata::{BrokerImage, BrokerState, record};
use vltava_model::{BrokerEpoch, DirectoryId, ErrorCode, MetadataOffset, NodeId};
use vltava_proto::v1::Heartbeat;

use super::register_broker::MAX_DIRECTORIES;
use super::shut_down_broker::ShutdownStatus;
use super::{Decision, Refusal, View, failed_directories, shut_down_broker, unfence_broker};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HeartbeatSender {
    /// `node.id`.
    pub node: NodeId,
    /// The registration of its session.
    pub broker_epoch: BrokerEpoch,
    /// From its registration: it has caught up when it has applied this many records.
    pub caught_up_at: MetadataOffset,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HeartbeatOutcome {
    pub state: BrokerState,
    pub shutdown: ShutdownStatus,
}

/// Acts on a heartbeat. Most change nothing.
///
/// # Errors
/// STALE_BROKER_EPOCH when the session's registration is gone: the session must end.
pub fn decide(
    view: &View,
    sender: &HeartbeatSender,
    heartbeat: &Heartbeat,
) -> Result<Decision<HeartbeatOutcome>, Refusal> {
    view.check_epoch(sender.node, sender.broker_epoch)?;
    let node = sender.node;
    let broker = view.image.broker(node).expect("its epoch was checked");
    let failed = directories(&heartbeat.failed_directories)?;
    let lost = failed_directories::decide(view, node, &failed);
    if !lost.records.is_empty() {
        let response = HeartbeatOutcome { state: broker.state, shutdown: ShutdownStatus::Pending };
        return Ok(Decision { records: lost.records, response });
    }
    if heartbeat.wants_shutdown {
        let handover = shut_down_broker::decide(view, node)?;
        let state = match broker.state {
            BrokerState::Fenced => BrokerState::Fenced,
            BrokerState::Active | BrokerState::ShuttingDown => BrokerState::ShuttingDown,
        };
        let response = HeartbeatOutcome { state, shutdown: handover.response };
        return Ok(Decision { records: handover.records, response });
    }
    let caught_up = MetadataOffset::new(heartbeat.metadata_offset) >= sender.caught_up_at;
    let updated = with_stored_epoch(broker, heartbeat);
    if broker.state == BrokerState::Fenced && caught_up {
        let unfenced = unfence_broker::unfence(view, updated.as_ref().unwrap_or(broker));
        let response = HeartbeatOutcome { state: BrokerState::Active, shutdown: ShutdownStatus::Pending };
        return Ok(Decision { records: unfenced.records, response });
    }
    let response = HeartbeatOutcome { state: broker.state, shutdown: ShutdownStatus::Pending };
    Ok(Decision { records: updated.iter().map(record::broker).collect(), response })
}

/// The broker with the epoch that its directories have stored, if that is news. Brokers store none below the feature
/// level.
pub(crate) fn with_stored_epoch(broker: &BrokerImage, heartbeat: &Heartbeat) -> Option<BrokerImage> {
    let epoch = broker.broker_epoch;
    let is_known = broker.directories.iter().all(|id| broker.stored_epochs.get(id) == Some(&epoch));
    if is_known || heartbeat.stored_broker_epoch != Some(epoch.get()) {
        return None;
    }
    let mut updated = broker.clone();
    let stored = &mut updated.stored_epochs;
    stored.extend(broker.directories.iter().map(|id| (*id, epoch)));
    // Each replaced disk leaves an entry, so the oldest ones are dropped.
    while stored.len() > MAX_DIRECTORIES {
        let (oldest, _) = stored.iter().min_by_key(|(_, epoch)| **epoch)?;
        stored.remove(&oldest.clone());
    }
    Some(updated)
}

fn directories(raw: &[bytes::Bytes]) -> Result<Vec<DirectoryId>, Refusal> {
    let ids: Option<Vec<_>> = raw.iter().map(|bytes| DirectoryId::from_slice(bytes)).collect();
    ids.ok_or_else(|| Refusal::new(ErrorCode::InvalidRequest, "a directory id must be 16 bytes"))
}
