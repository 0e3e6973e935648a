//! Handles a broker that has followed metadata which the controllers have lost, because their disks were reverted.
//!
//! Following the older metadata would make it delete or truncate replicas, so only an operator can decide that.

use vltava_metadata::{PartitionImage, record};
use vltava_model::{ErrorCode, LeaderEpoch, NodeId};
use vltava_proto::v1::{MetadataRecord, RegisterBroker};

use super::isr_removal::hosted_partitions;
use super::{Refusal, View};

/// More than the number of elections that a partition can plausibly have had in the lost metadata.
const LOST_ELECTIONS_MAX: u32 = 10_000;

pub(super) fn check_position(view: &View, request: &RegisterBroker) -> Result<(), Refusal> {
    if request.metadata_position.is_none_or(|position| view.image.continues(position)) {
        return Ok(());
    }
    let what = format!(
        "the controllers lack metadata that broker {} has followed, as after their disks were reverted, so it keeps its \
         records and does not join. Do not empty its disks. Return the controllers to their newest disks or, if those are \
         lost, accept the older metadata: see \"The controllers have lost metadata\" in docs/operating/virtual-machines.md",
        request.node_id
    );
    Err(Refusal::new(ErrorCode::InvalidRegistration, what))
}

/// The records that follow `earlier` when a broker accepts older metadata. Its logs refuse writes in leader epochs
/// below their own.
pub(super) fn raise_leader_epochs(
    view: &View,
    node: NodeId,
    earlier: &[MetadataRecord],
) -> Vec<MetadataRecord> {
    let image = view.image.replayed(view.image.offset(), earlier).expect("a decision's records are valid");
    let raised = hosted_partitions(View { image: &image, ..*view }, node).map(|hosted| {
        let after = PartitionImage {
            leader_epoch: LeaderEpoch::new(hosted.image.leader_epoch.get() + LOST_ELECTIONS_MAX),
            partition_epoch: hosted.image.partition_epoch.next(),
            ..hosted.image.clone()
        };
        record::partition(hosted.partition, &after)
    });
    raised.collect()
}
