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

use vltava_coordinator::MemberId;
use vltava_model::{ErrorCode, Refusal};

/// The length of a UUID as text.
const MEMBER_ID_MAX: usize = 36;

fn member_id(id: &str) -> Result<MemberId, Refusal> {
    match id.chars().count() {
        1..=MEMBER_ID_MAX => Ok(id.into()),
        _ => Err(invalid(format!("MemberId has 1 to {MEMBER_ID_MAX} characters"))),
    }
}

fn invalid(why: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, why)
}
