//! Tells an application that `auto.offset.reset` has moved a position.

use std::fmt;
use std::sync::Arc;

use vltava_model::{Offset, PartitionIndex};

/// A position that was out of range: see [`Consumer::on_position_reset`](super::Consumer::on_position_reset).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PositionReset {
    /// The topic's name.
    pub topic: Arc<str>,
    /// The partition's index.
    pub partition: PartitionIndex,
    /// The offset that could not be read.
    pub from: Offset,
    /// The offset at which reading continues.
    pub to: Offset,
}

impl fmt::Display for PositionReset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, partition, from, to } = self;
        if to > from {
            let last = to.get() - 1;
            write!(
                f,
                "{topic}-{partition}: skipped offsets {from} to {last}, because records were deleted before they were read"
            )
        } else {
            write!(
                f,
                "{topic}-{partition}: offset {from} is after the end of the log; continuing at offset {to}"
            )
        }
    }
}
