//! Verification that a locally led partition is part of a producer's transaction, as an append needs it.
//!
//! A partition accepts the first batch of a transaction only after the transaction coordinator has confirmed
//! that the partition is part of it. Otherwise a late batch could begin a transaction that nobody ends, and
//! block all readers of committed records (KIP-890):
//!
//! 1. `transactions::admission` notes the log end, and queries the
//!    coordinator.
//! 2. [`append`](super::append) with [`Membership::Confirmed`]. The log rejects the batch if it has a later
//!    marker of the producer.

use vltava_model::{ErrorCode, LeaderEpoch, Refusal};

use super::target;
use crate::shard::handle::PartitionHandle;
use crate::state::BrokerState;
use crate::state::verified_partitions::LogEnd;

/// The result of the verification with the transaction coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Membership {
    /// Not verified: a batch is accepted only if the transaction is already open here.
    Unverified,
    /// Not verified, because the replica did not lead. The batch must be retried, even if it leads by now.
    NotLeader,
    /// Confirmed by a request that was sent at this log end.
    Confirmed(LogEnd),
    /// The same, for offsets that the group coordinator writes: they have no sequence numbers of their own.
    Offsets(LogEnd),
}

/// The current log end, in the leader epoch that the client expects.
///
/// # Errors
/// When the partition is not led here, or in another epoch.
pub fn log_end(
    state: &BrokerState,
    handle: &PartitionHandle,
    expected: Option<LeaderEpoch>,
) -> Result<LogEnd, Refusal> {
    let shared = handle.shared();
    let led = shared.check_leader(expected).map_err(|code| target::explain(state, handle.partition(), code));
    let (epoch, ..) = led?;
    Ok(LogEnd { epoch, offset: shared.log_end() })
}

/// Fails with `COORDINATOR_LOAD_IN_PROGRESS` until this broker has metadata, since other brokers send requests as soon as
/// it runs.
pub fn check_metadata(state: &BrokerState) -> Result<(), Refusal> {
    state
        .require_metadata()
        .map_err(|unknown| Refusal { code: ErrorCode::CoordinatorLoadInProgress, ..unknown })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use vltava_storage::MemoryStorage;

    use super::*;
    use crate::testing;

    #[tokio::test]
    async fn requests_are_retried_until_the_broker_has_metadata() {
        let state = testing::state(&MemoryStorage::new());
        assert_eq!(check_metadata(&state).unwrap_err().code, ErrorCode::CoordinatorLoadInProgress);
        state.image.store(Arc::new(testing::registered(None)));
        check_metadata(&state).unwrap();
    }
}
