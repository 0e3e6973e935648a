//! Gives a producer one retry for a sequence gap that a leader change may have caused.
//!
//! librdkafka can send a batch to the new leader before it has requeued those that the old leader refused. A sequence
//! error would make it renumber its batches for all partitions, including those that are already in a log.

use std::collections::BTreeSet;

use vltava_model::ProducerId;

const MAX_PRODUCERS: usize = 10_000;

/// The state of a leader that was a follower before.
#[derive(Default)]
pub(super) struct Handover {
    retried: BTreeSet<ProducerId>,
}

impl Handover {
    /// A producer that has abandoned a batch needs the sequence error to recover, so it gets only one retry.
    pub fn grant_retry(&mut self, producer: ProducerId) -> bool {
        self.retried.len() < MAX_PRODUCERS && self.retried.insert(producer)
    }
}
