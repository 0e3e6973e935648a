//! Controlled shutdown of a broker: its leaderships go to other in-sync replicas, and it leaves every ISR.
//!
//! If it is the last in-sync replica and another could still catch up, it keeps leading: the broker asks
//! again with every heartbeat, and has a deadline of its own. If no other can, it is released, and those
//! partitions lose their leader now, as they would when it stops.

use vltava_metadata::{BrokerState, PartitionImage, record};
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{ErrorCode, NodeId};

use super::fence_broker::with_state;
use super::isr_removal::{HostedPartition, ReplicaAction, hosted_partitions, remove_from_isrs};
use super::{Decision, Refusal, View};

/// Whether the broker may stop.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ShutdownStatus {
    /// It still leads partitions that no other replica can lead yet.
    Pending,
    /// It leads nothing and is in no ISR.
    MayStop,
}

/// Moves every leadership that can be moved.
///
/// # Errors
/// When the broker is not registered.
pub fn decide(view: &View, node: NodeId) -> Result<Decision<ShutdownStatus>, Refusal> {
    let Some(broker) = view.image.broker(node) else {
        return Err(Refusal::new(
            ErrorCode::BrokerIdNotRegistered,
            format!("broker {node} is not registered"),
        ));
    };
    let waits = |hosted: &HostedPartition| {
        let image = hosted.image;
        image.leader == Some(node) && image.isr == [node] && others_may_lead(view, node, image)
    };
    let must_wait =
        hosted_partitions(*view, node).any(|hosted| waits(&hosted)) && !seeded(SeededBug::LetsLeadersStop);
    let response = match must_wait {
        true => ShutdownStatus::Pending,
        false => ShutdownStatus::MayStop,
    };
    // The last in-sync replica stays until nothing is left to wait for, so that its partitions stay
    // available.
    let action =
        |hosted: &HostedPartition| match hosted.image.isr == [node] && response == ShutdownStatus::Pending {
            true => ReplicaAction::Keep,
            false => ReplicaAction::LeaveIsr,
        };
    let mut records = remove_from_isrs(*view, node, action);
    if broker.state == BrokerState::Active {
        records.push(record::broker(&with_state(broker, BrokerState::ShuttingDown)));
    }
    Ok(Decision { records, response })
}

fn others_may_lead(view: &View, node: NodeId, image: &PartitionImage) -> bool {
    image.replicas.iter().any(|other| *other != node && view.may_lead(*other, image))
}
