//! Queries about a log that must run on its shard.

use tokio::sync::oneshot;
use vltava_commitlog::log::Log;
use vltava_model::epochs::EpochEnd;
use vltava_model::{ErrorCode, LeaderEpoch, Refusal};

use super::target::explain;
use crate::shard::command::Command;
use crate::shard::handle::PartitionHandle;
use crate::state::BrokerState;

/// Runs `callback` on a partition's log, on its shard. It must be quick: the shard does nothing else
/// meanwhile.
///
/// # Errors
/// When the partition is not open here, or the shard's queue is full.
pub async fn log<T: Send + 'static>(
    state: &BrokerState,
    handle: &PartitionHandle,
    callback: impl FnOnce(&Log) -> T + Send + 'static,
) -> Result<T, Refusal> {
    let explain = |code| explain(state, handle.partition(), code);
    let (reply, receiver) = oneshot::channel();
    // The requester may have gone away.
    let callback = Box::new(move |log: &Log| _ = reply.send(callback(log)));
    let command = Command::Inspect { partition: handle.partition(), callback };
    handle.send(command).map_err(|_| explain(ErrorCode::ThrottlingQuotaExceeded))?;
    receiver.await.map_err(|_| explain(ErrorCode::NotLeaderOrFollower))
}

/// The end of an epoch that a client has read from, in a log that this broker leads in the `expected` epoch;
/// `None` if the log does not have that epoch yet. See
/// [`LeaderEpochs::end_for_reader`](vltava_model::epochs::LeaderEpochs::end_for_reader).
pub async fn epoch_end(
    state: &BrokerState,
    handle: &PartitionHandle,
    expected: Option<LeaderEpoch>,
    wanted: LeaderEpoch,
) -> Result<Option<EpochEnd>, Refusal> {
    handle.shared().check_leader(expected).map_err(|code| explain(state, handle.partition(), code))?;
    let callback = move |log: &Log| log.epochs().end_for_reader(wanted, log.log_end());
    self::log(state, handle, callback).await
}
