//! Slows the import of a tiered topic down to the rate of its uploads. Local retention deletes only what the remote store
//! has, so a faster import would put the whole topic on the disks.

use std::time::Duration;

use tokio::time::Instant;
use vltava_broker_core::requests::target::explain;
use vltava_broker_core::shard::command::Command;
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_core::state::BrokerState;
use vltava_commitlog::log::SegmentSummary;
use vltava_model::batch::Batch;
use vltava_model::configs::Tiering;
use vltava_model::{ErrorCode, Refusal};
use vltava_threads::{joined, offload};

/// One segment is filled while the previous one is uploaded.
const BACKLOG_SEGMENTS: u64 = 2;
/// An upload can take longer than any client's timeout, so the client is told to retry.
const WAIT_MAX: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The backpressure on one request.
pub(super) struct ImportBackpressure<'a> {
    state: &'a BrokerState,
    handle: &'a PartitionHandle,
    deadline: Instant,
}

impl<'a> ImportBackpressure<'a> {
    pub fn new(state: &'a BrokerState, handle: &'a PartitionHandle) -> Self {
        Self { state, handle, deadline: Instant::now() + WAIT_MAX }
    }

    /// Waits until the first of the batches may be appended, and returns how many may.
    pub async fn admit(&self, batches: &[Batch]) -> Result<usize, Refusal> {
        let partition = self.handle.partition();
        let config = self.state.topic_config(partition.topic);
        let Tiering::Copying(copy) = config.tiering else { return Ok(batches.len()) };
        if copy.local_retention_ms.is_none() && copy.local_retention_bytes.is_none() {
            return Ok(batches.len());
        }
        let log_end = self.handle.shared().log_end();
        let duplicates = batches.partition_point(|batch| batch.header().end_offset() <= log_end);
        if duplicates > 0 {
            return Ok(duplicates);
        }
        loop {
            let backlog = self.backlog(config.tiering).await?;
            let count =
                fitting_batches(batches, &backlog, config.segment_bytes.saturating_mul(BACKLOG_SEGMENTS));
            if count > 0 {
                self.handle.send_waiting(Command::RetainRestored { partition }).await;
                return Ok(count);
            }
            if Instant::now() >= self.deadline {
                return Err(self.refusal(&backlog));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The parts of the local segments that are not known to be in the store. The last one is active.
    async fn backlog(&self, tiering: Tiering) -> Result<Vec<SegmentSummary>, Refusal> {
        let shared = self.handle.shared();
        let (epoch, _, reader) =
            shared.check_leader(None).map_err(|code| explain(self.state, self.handle.partition(), code))?;
        let uploaded_end = shared.tier().deletable_below(tiering, epoch).unwrap_or_else(|| shared.log_end());
        joined(offload(move || reader.segments_from(uploaded_end))).await.map_err(|error| {
            Refusal::new(
                ErrorCode::KafkaStorageError,
                format!("the log of {} cannot be read: {error}", shared.name()),
            )
        })
    }

    /// Clients retry throttling without a time limit, so it is returned only while uploads can make progress.
    fn refusal(&self, backlog: &[SegmentSummary]) -> Refusal {
        let name = self.handle.shared().name();
        let status = self.handle.shared().tier().status();
        let cause = match status.hold.map(|(_, cause)| cause).or_else(|| status.lost?.error) {
            Some(cause) => cause,
            None if backlog.first().is_some_and(|segment| segment.last_append_ms.is_none()) => {
                "the broker's clock is not confirmed: see `vltava cluster health`".to_owned()
            }
            None => {
                let message = format!("{name} is waiting for its uploads to the cluster's remote store");
                return Refusal::new(ErrorCode::ThrottlingQuotaExceeded, message);
            }
        };
        let message = format!(
            "{name} cannot be uploaded to the cluster's remote store, and would fill the disks: {cause}. Fix that, then run \
             the restore again to resume it"
        );
        Refusal::new(ErrorCode::KafkaStorageError, message)
    }
}

fn fitting_batches(batches: &[Batch], backlog: &[SegmentSummary], bytes_max: u64) -> usize {
    let mut bytes: u64 = backlog.iter().map(|segment| segment.bytes).sum();
    let fitting = batches.iter().take_while(|batch| {
        bytes += batch.bytes().len() as u64;
        bytes <= bytes_max
    });
    // Without a sealed segment there is no upload to wait for, however large the next batch is.
    fitting.count().max(usize::from(backlog.len() <= 1))
}
