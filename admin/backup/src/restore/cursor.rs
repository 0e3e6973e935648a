//! Reads the committed records of a stored log one at a time.

use std::ops::Range;

use vltava_commitlog::log::AbortedBatches;
use vltava_model::Offset;
use vltava_model::batch::{Batch, Record, Records};
use vltava_remote_log::RemoteReader;

use super::records::StoredLog;
use crate::{BackupError, Job};

const READ_BYTES: usize = 1 << 20;

pub(super) struct RecordCursor<'a> {
    job: &'a Job,
    reader: &'a RemoteReader,
    log: &'a StoredLog,
    offsets: Range<Offset>,
    next_read: Offset,
    batches: std::vec::IntoIter<Batch>,
    records: Option<Records>,
    pub bytes_read: usize,
}

impl<'a> RecordCursor<'a> {
    /// Ignores the part of `offsets` that the log does not have.
    pub fn new(job: &'a Job, reader: &'a RemoteReader, log: &'a StoredLog, offsets: Range<Offset>) -> Self {
        let offsets = offsets.start.max(log.manifest.log_start())..offsets.end.min(log.manifest.end());
        Self {
            job,
            reader,
            log,
            next_read: offsets.start,
            offsets,
            batches: Default::default(),
            records: None,
            bytes_read: 0,
        }
    }

    pub async fn next(&mut self) -> Result<Option<Record>, BackupError> {
        loop {
            if let Some(record) = self.records.as_mut().and_then(Iterator::next).transpose()? {
                if self.offsets.contains(&record.offset) {
                    return Ok(Some(record));
                }
            } else if let Some(batch) = self.batches.next() {
                self.records = Some(batch.records()?);
            } else if self.next_read < self.offsets.end {
                self.read().await?;
            } else {
                return Ok(None);
            }
        }
    }

    async fn read(&mut self) -> Result<(), BackupError> {
        let log = (&self.log.folder, &self.log.manifest);
        let read = async || self.reader.read(log, self.next_read..self.offsets.end, READ_BYTES).await;
        let read = self.job.retry(read).await?;
        self.job.transferred(read.bytes.len()).await;
        self.bytes_read += read.bytes.len();
        self.next_read = read.end;
        let aborted = AbortedBatches::new(&read.aborted);
        let mut batches = Batch::split(read.bytes, usize::MAX)?;
        batches.retain(|batch| !batch.header().is_control && !aborted.contains(batch.header()));
        self.batches = batches.into_iter();
        Ok(())
    }
}
