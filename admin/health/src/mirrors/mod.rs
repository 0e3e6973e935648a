//! The lag and the problems of mirrors, for `vltava mirror status`, `cluster health` and the console.

mod problems;
mod status;

pub use problems::MirrorFindings;
pub(crate) use problems::STOPPED;
pub use status::{GroupStatus, MirrorStatus, PartitionStatus, TopicStatus, state_of};
