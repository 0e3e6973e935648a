//! Handles failed directories of a broker: their replicas lead nothing and leave every ISR, the others stay
//! in service.

use std::collections::BTreeSet;

use vltava_metadata::{BrokerImage, record};
use vltava_model::{DirectoryId, NodeId};

use super::isr_removal::{HostedPartition, ReplicaAction, remove_from_isrs};
use super::topic_rules::CrashSafety;
use super::{Decision, View};
use crate::elections::LogDefect;

/// Takes failed directories out of a broker's registration; those that are not in it (any more) are ignored.
pub fn decide(view: &View, node: NodeId, failed: &[DirectoryId]) -> Decision<()> {
    let Some(broker) = view.image.broker(node) else {
        return Decision::unchanged(());
    };
    let failed: BTreeSet<_> = failed.iter().copied().filter(|id| broker.directories.contains(id)).collect();
    if failed.is_empty() {
        return Decision::unchanged(());
    }
    // A failed write may have lost data that was not synced, which matters unless every acknowledged record
    // was synced.
    let action = |hosted: &HostedPartition| match hosted.image.directory_of(node) {
        Some(directory) if failed.contains(&directory) => match hosted.rules.crash {
            CrashSafety::Synced => ReplicaAction::LeaveIsr,
            CrashSafety::Relaxed => ReplicaAction::MarkDefective(LogDefect::MayLackRecords),
        },
        _ => ReplicaAction::Keep,
    };
    let mut records = remove_from_isrs(*view, node, action);
    let mut rest = BrokerImage::clone(broker);
    rest.directories.retain(|id| !failed.contains(id));
    records.push(record::broker(&rest));
    Decision { records, response: () }
}
