//! The active controller as this broker sees it.
//!
//! | module | contents |
//! |---|---|
//! | [`controller_channel`] | calls to the active controller |
//! | [`read_index`] | waits until this broker's metadata include all that was committed before a question |
//! | [`producer_ids`] | producer ids from blocks that the controller grants |

pub mod contact;
pub mod controller_channel;
pub mod producer_ids;
pub mod read_index;

pub use controller_channel::ControllerChannel;
pub use producer_ids::ProducerIds;
pub use read_index::ReadIndex;
