//! Appends batches at the offsets that they already have, for restores and mirrors.

use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use vltava_model::batch::Batch;
use vltava_model::{ErrorCode, LeaderEpoch, Refusal};

use super::target;
use crate::shard::command::{Acks, AppendOrigin, Command, Produce, ProduceAck, ProduceFailure};
use crate::shard::handle::PartitionHandle;
use crate::state::BrokerState;

const REPLICATION_TIMEOUT: Duration = Duration::from_secs(25);
/// The limits of one command, during which the shard serves nobody else.
const COMMAND_BYTES: usize = 1 << 20;
const COMMAND_BATCHES: usize = 1024;

/// Batches that are queued at their shard.
pub struct PendingImport {
    handle: PartitionHandle,
    replies: Vec<oneshot::Receiver<Result<ProduceAck, ProduceFailure>>>,
}

/// Queues validated batches, each of which begins where the previous one ends. They are appended in the order of the
/// calls. The topic's limits for sizes, keys and timestamps do not apply.
pub async fn begin(
    state: &BrokerState,
    handle: &PartitionHandle,
    origin: AppendOrigin,
    expected_epoch: Option<LeaderEpoch>,
    batches: Vec<Batch>,
) -> PendingImport {
    let partition = handle.partition();
    let now = Instant::now();
    let count = batches.len();
    let mut replies = Vec::with_capacity(count);
    let mut requests = Vec::new();
    let mut bytes = 0;
    for batch in batches {
        let (reply, replied) = oneshot::channel();
        bytes += batch.bytes().len();
        requests.push(Produce {
            partition,
            batch,
            acks: Acks::All,
            deadline: now + REPLICATION_TIMEOUT,
            expected_epoch,
            origin,
            timer: state.slow_writes.start_timer(now),
            reply,
        });
        replies.push(replied);
        if bytes >= COMMAND_BYTES || requests.len() == COMMAND_BATCHES || replies.len() == count {
            handle.send_waiting(Command::ProduceAll(std::mem::take(&mut requests))).await;
            bytes = 0;
        }
    }
    PendingImport { handle: handle.clone(), replies }
}

impl PendingImport {
    /// Waits until every in-sync replica has the batches.
    ///
    /// # Errors
    /// The first batch's that failed. The log may have any prefix of the batches.
    pub async fn wait(self, state: &BrokerState) -> Result<(), Refusal> {
        let shared = self.handle.shared();
        for replied in self.replies {
            // A shard that drops the sender has closed the partition.
            let appended =
                replied.await.unwrap_or(Err(ProduceFailure::InDoubt(ErrorCode::NotLeaderOrFollower)));
            appended.map_err(|failure| match failure.code() {
                code @ ErrorCode::OutOfOrderSequenceNumber => {
                    let name = shared.name();
                    let end = shared.log_end();
                    Refusal::new(
                        code,
                        format!("{name} ends at offset {end}, and the batches do not start there"),
                    )
                }
                code => target::explain(state, shared.partition(), code),
            })?;
        }
        Ok(())
    }
}
