//! The committed batches of a partition that this broker leads, for its schedule. Every call may wait for the disk.

use std::sync::Arc;

use vltava_broker_core::shard::shared::{Isolation, PartitionShared};
use vltava_commitlog::log::{AbortedBatches, LogReader, ReadError};
use vltava_model::batch::{Batch, BatchError};
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{LeaderEpoch, Offset};
use vltava_schedule::{CommittedBatches, ScheduleLog};

#[derive(Clone)]
pub struct LedLog {
    pub shared: Arc<PartitionShared>,
    pub reader: LogReader,
    pub epoch: LeaderEpoch,
    /// Where reads end. Transactions that are known to be aborted are always left out.
    pub isolation: Isolation,
}

#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error("the log can't be read: {0}")]
    Read(ReadError),
    #[error("a batch of the log can't be read: {0}")]
    Batch(#[from] BatchError),
    #[error("the leader of the partition is changing")]
    NotLeader,
}

impl ScheduleLog for LedLog {
    type Error = LogError;

    fn start(&self) -> Offset {
        // The reader's moves first.
        self.shared.local_log_start().max(self.reader.log_start())
    }

    fn read(&self, from: Offset, bytes_max: usize) -> Result<CommittedBatches, LogError> {
        let reader = &self.reader;
        let end = self.shared.readable_end(self.isolation);
        loop {
            let removals = reader.removals();
            let read =
                reader.read_tail(from, bytes_max, end).map_or_else(|| reader.read(from, bytes_max, end), Ok);
            let aborted = read.as_ref().ok().map(|read| reader.aborted(removals, from, read.end));
            // Afterwards: a follower may have other records at these offsets.
            self.shared.check_leader(Some(self.epoch)).map_err(|_| LogError::NotLeader)?;
            let read = match read {
                Ok(read) if read.bytes.is_empty() => return Err(LogError::NotLeader),
                Ok(read) => read,
                Err(ReadError::OutOfRange { .. }) if from < self.start() => {
                    return Ok(CommittedBatches { batches: Vec::new(), next: self.start() });
                }
                Err(error) => {
                    self.shared.report_read_error(reader, &error);
                    return Err(LogError::Read(error));
                }
            };
            let Some(aborted) = aborted.flatten() else { continue };
            let aborted =
                AbortedBatches::new(if seeded(SeededBug::DeliversAborted) { &[] } else { &aborted });
            let mut batches = Batch::split(read.bytes, usize::MAX)?;
            batches.retain(|batch| !batch.header().is_control && !aborted.contains(batch.header()));
            return Ok(CommittedBatches { batches, next: read.end });
        }
    }
}
