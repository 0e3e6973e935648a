//! The Kafka APIs of share groups (KIP-932).
//!
//! | module | contents |
//! |---|---|
//! | [`members`] | ShareGroupHeartbeat, ShareGroupDescribe |
//! | [`fetch`] | ShareFetch, ShareAcknowledge |
//! | [`offsets`] | DescribeShareGroupOffsets, AlterShareGroupOffsets, DeleteShareGroupOffsets |
//! | [`sessions`] | the share sessions of all connections, with their epochs |

pub mod fetch;
pub mod members;
pub mod offsets;
pub mod sessions;

use vltava_model::{ErrorCode, Refusal};

fn invalid(why: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, why)
}
