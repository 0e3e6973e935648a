//! Holds back the records that replace or cancel scheduled ones, until their leader has loaded the schedule's state.
//! Before that, a former leader can still deliver the records that they replace, because it cannot know of them.

use std::time::Duration;

use tokio::time::Instant;
use vltava_model::batch::{Batch, BatchError};
use vltava_model::{ErrorCode, LeaderEpoch, Refusal};
use vltava_schedule::{Effect, Timing};

use super::target;
use crate::shard::handle::PartitionHandle;
use crate::state::BrokerState;

/// Longer than a load takes in a healthy cluster, so that an election causes no error. It counts from the epoch's first
/// replacement, because the later requests of each connection wait too.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// Whether a validated batch replaces or cancels scheduled records.
pub(super) fn has_replacement(batch: &Batch) -> Result<bool, BatchError> {
    let mut is_found = false;
    batch.visit(|record| {
        is_found = is_found || Timing::of(batch.header(), &record).is_some_and(|it| it.effect != Effect::Add);
    })?;
    Ok(is_found)
}

/// Returns the leader epoch in which the batch must be appended, because other leaders may precede a later one.
pub(super) async fn wait(
    state: &BrokerState,
    handle: &PartitionHandle,
    expected_epoch: Option<LeaderEpoch>,
    arrived_at: Instant,
) -> Result<LeaderEpoch, Refusal> {
    let shared = handle.shared();
    loop {
        let changed = shared.changed();
        let (epoch, ..) = shared
            .check_leader(expected_epoch)
            .map_err(|code| target::explain(state, handle.partition(), code))?;
        if shared.is_schedule_fenced(epoch) {
            return Ok(epoch);
        }
        if tokio::time::timeout_at(shared.first_schedule_wait(epoch, arrived_at) + WAIT_MAX, changed)
            .await
            .is_err()
        {
            let message = "nothing was written, because the leader has not loaded the schedule yet and cannot \
                           replace or cancel a record: send it again, and see `vltava cluster health`";
            return Err(Refusal::new(ErrorCode::LeaderNotAvailable, message));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use vltava_storage::MemoryStorage;

    use super::*;
    use crate::testing;

    #[tokio::test]
    async fn a_replacement_waits_for_the_load_in_the_current_epoch() {
        let (state, handle) = testing::lead_internal(&MemoryStorage::new(), "t").await;
        let (epoch, ..) = handle.shared().check_leader(None).unwrap();
        handle.shared().set_schedule_fenced(LeaderEpoch::new(epoch.get() + 1));
        let mut waiting = Box::pin(wait(&state, &handle, None, Instant::now()));
        assert!((&mut waiting).now_or_never().is_none());
        handle.shared().set_schedule_fenced(epoch);
        assert_eq!(waiting.await.unwrap(), epoch);
    }

    #[tokio::test]
    async fn replacements_are_refused_at_once_when_the_load_is_overdue() {
        let (state, handle) = testing::lead_internal(&MemoryStorage::new(), "t").await;
        for arrived_at in [Instant::now() - WAIT_MAX, Instant::now()] {
            let refused = tokio::time::timeout(WAIT_MAX / 2, wait(&state, &handle, None, arrived_at)).await;
            assert_eq!(refused.unwrap().unwrap_err().code, ErrorCode::LeaderNotAvailable);
        }
    }
}
