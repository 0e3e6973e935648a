//! Background scrubber: reads every log at a limited rate to find damage while another replica is still
//! intact.
//!
//! A damaged replica is handled as if a client had found the damage (`damage_tracker`). If no other replica can
//! replace it, it is left in place: its intact part stays readable. Knows nothing of segments.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_commitlog::log::{LogReader, ReadBatches, ReadError};
use vltava_model::{NodeId, Offset, TopicPartition};

pub use crate::options::ScrubberPace as Pace;
use crate::shard::shared::PartitionShared;
use crate::state::BrokerState;

/// How much is read at once, in bytes.
const PIECE_BYTES: usize = 1024 * 1024;

/// The longest delay before the first round. A node that has just started has other work.
const FIRST_ROUND_MAX: Duration = Duration::from_secs(600);

impl Pace {
    /// The pause after reading `bytes`.
    fn pause(&self, bytes: usize) -> Duration {
        Duration::from_secs_f64(bytes as f64 / self.bytes_per_second.get() as f64)
    }
}

/// Runs until the task is aborted.
pub async fn run(state: Arc<BrokerState>) {
    let Some(pace) = state.options.scrubber else { return };
    let mut next = Instant::now() + pace.interval.min(FIRST_ROUND_MAX);
    loop {
        tokio::time::sleep_until(next).await;
        next = Instant::now() + pace.interval;
        round(&state, pace).await;
    }
}

/// Reads every replica once. Starts at a random one, so that all get scrubbed even if the node never runs for
/// a whole round.
async fn round(state: &BrokerState, pace: Pace) {
    let mut partitions: Vec<TopicPartition> = state.partitions().keys().copied().collect();
    if partitions.is_empty() {
        return;
    }
    let first = rand::random::<u64>() % partitions.len() as u64;
    partitions.rotate_left(first as usize);
    for partition in partitions {
        // The partition may have been deleted meanwhile.
        if let Some(handle) = state.partition(partition) {
            scrub(state, handle.shared(), pace).await;
        }
    }
}

/// Reads a replica up to its current durable end.
async fn scrub(state: &BrokerState, shared: &PartitionShared, pace: Pace) {
    let end = shared.durable_end();
    let mut next = shared.local_log_start();
    while let Some(reader) = shared.reader() {
        match read(&reader, next, end).await {
            Ok(read) if read.bytes.is_empty() => return,
            Ok(read) => {
                state.metrics.scrubbed_bytes.add(read.bytes.len() as u64);
                next = read.end;
                tokio::time::sleep(pace.pause(read.bytes.len())).await;
            }
            // Retention deleted the offset.
            Err(ReadError::OutOfRange { start, .. }) if start > next => next = start,
            // The log was truncated.
            Err(ReadError::OutOfRange { .. }) => return,
            Err(error) => return handle_read_error(state, shared, &reader, &error),
        }
    }
}

async fn read(reader: &LogReader, from: Offset, end: Offset) -> Result<ReadBatches, ReadError> {
    let reader = reader.clone();
    let reading = vltava_threads::offload(move || reader.read(from, PIECE_BYTES, end));
    reading.await.unwrap_or_else(|ended| Err(ReadError::Io(std::io::Error::other(ended))))
}

/// Handles a read error of a background task: takes the replica offline if another one can replace it.
pub fn handle_read_error(
    state: &BrokerState,
    shared: &PartitionShared,
    reader: &LogReader,
    error: &ReadError,
) {
    let image = state.image();
    let isr = image.partition(shared.partition()).map(|known| &known.isr[..]).unwrap_or_default();
    if can_be_replaced(isr, state.node_id) {
        return shared.report_read_error(reader, error);
    }
    state.metrics.unrepairable_damage.add(1);
    tracing::error!(
        partition = shared.name(),
        %error,
        "the replica is corrupted, and there is no other in-sync replica to rebuild it from: it is served \
         up to the corruption. Bring another replica back, or restore the file"
    );
}

/// Whether another replica has all that `node`'s has.
fn can_be_replaced(isr: &[NodeId], node: NodeId) -> bool {
    isr.iter().any(|member| *member != node)
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use super::*;

    #[test]
    fn pauses_match_the_rate() {
        let pace = Pace {
            bytes_per_second: NonZeroU64::new(4 << 20).expect("it is not 0"),
            interval: Duration::from_secs(1),
        };
        assert_eq!(pace.pause(PIECE_BYTES), Duration::from_millis(250));
        assert_eq!(pace.pause(0), Duration::ZERO);
    }

    #[test]
    fn only_a_member_other_than_this_node_can_replace_its_replica() {
        let nodes = |ids: &[u32]| ids.iter().copied().map(NodeId::new).collect::<Vec<_>>();
        let me = NodeId::new(2);
        assert!(!can_be_replaced(&nodes(&[]), me));
        assert!(!can_be_replaced(&nodes(&[2]), me));
        assert!(can_be_replaced(&nodes(&[2, 3]), me));
        assert!(can_be_replaced(&nodes(&[1]), me));
    }
}
