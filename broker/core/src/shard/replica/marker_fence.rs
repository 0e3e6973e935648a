//! Refuses delayed markers, which would end the producer's next transaction: see docs/adr/0049-delayed-requests.md.

use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{ErrorCode, LeaderEpoch};
use vltava_partition::ReplicaRole;

use super::Replica;
use crate::shard::command::{AppendOrigin, MarkerSpec, Produce};

/// Orders the marker requests for one producer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MarkerAttempt {
    coordinator_epoch: LeaderEpoch,
    number: u64,
}

impl Replica {
    /// Accepts a marker only in the leader epoch that it names, so that the attempts seen need not be stored or
    /// replicated.
    pub(super) fn fence_marker(&mut self, request: &Produce) -> Result<(), ErrorCode> {
        let AppendOrigin::Coordinator(MarkerSpec { marker, attempt: Some(number), .. }) = request.origin
        else {
            return Ok(());
        };
        let ReplicaRole::Leading { epoch, .. } = self.machine.role() else {
            return Err(ErrorCode::NotLeaderOrFollower);
        };
        if request.expected_epoch != Some(epoch) {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        let attempt = MarkerAttempt { coordinator_epoch: marker.coordinator_epoch, number };
        if self.marker_attempts.get(&marker.producer).is_some_and(|latest| *latest >= attempt)
            && !seeded(SeededBug::AcceptsStaleMarkers)
        {
            vltava_model::mark_branch!(StaleMarkerRefused);
            return Err(ErrorCode::TransactionCoordinatorFenced);
        }
        self.marker_attempts.insert(marker.producer, attempt);
        Ok(())
    }
}
