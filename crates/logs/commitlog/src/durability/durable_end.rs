//! Evidence of how far a log was on stable storage.

use vltava_model::{LeaderEpoch, Offset};

/// A log was durable up to `offset`, and no truncation in `epoch` or an earlier one can follow. Unless the log has noted a
/// later truncation, a batch that is missing below `offset` is therefore corruption, and not a torn write.
///
/// Unlike a recovery point, it promises nothing about a log's other files, so it can be saved without the log's owner.
/// Newer evidence compares as greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct DurableEnd {
    pub epoch: LeaderEpoch,
    pub offset: Offset,
}

impl DurableEnd {
    /// It holds for every log.
    pub const ZERO: Self = Self { epoch: LeaderEpoch::ZERO, offset: Offset::ZERO };
}
