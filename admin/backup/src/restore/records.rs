//! Imports the batches of one partition at their own offsets.
//!
//! Producer ids mean nothing in another cluster, and a transaction may lack its marker. So committed records become plain
//! ones, and empty batches take the offsets of aborted records and of markers. Each stored batch gives one imported batch,
//! so a run that is repeated sends the same ones.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use vltava_client::{Admin, ClientError};
use vltava_commitlog::log::AbortedBatches;
use vltava_mirror::{BATCH_OFFSETS_MAX, trimmed};
use vltava_model::batch::{Batch, BatchError};
use vltava_model::{ErrorCode, LeaderEpoch, Offset};
use vltava_proto::v1::ImportBatchesRequest;
use vltava_remote_log::layout::LogFolder;
use vltava_remote_log::{Manifest, RemoteReader};

use crate::{BackupError, Job};

/// Fewer than 65,536 batches fit into it.
const IMPORT_BYTES: usize = 2 << 20;
const THROTTLE_PAUSE: Duration = Duration::from_millis(100);

/// The leader of a partition that is being restored.
pub(crate) trait LogSink {
    /// Returns where the next batch has to begin.
    async fn import(&self, batches: Bytes, log_start: Offset) -> Result<Offset, ClientError>;
}

pub(super) struct Leader {
    pub admin: Admin,
    pub topic_id: Bytes,
    pub partition: u32,
}

impl LogSink for Leader {
    async fn import(&self, batches: Bytes, log_start: Offset) -> Result<Offset, ClientError> {
        let (topic_id, partition) = (self.topic_id.clone(), self.partition);
        let request =
            ImportBatchesRequest { topic_id, partition, batches, log_start_offset: log_start.get() };
        Ok(Offset::new(self.admin.import_batches(request).await?.end_offset))
    }
}

/// A leader throttles imports while its uploads catch up. That may take longer than the retry timeout and is no failure:
/// if the uploads fail, the leader returns a different error.
async fn import_when_admitted(
    job: &Job,
    sink: &impl LogSink,
    batches: &Bytes,
    log_start: Offset,
) -> Result<Offset, ClientError> {
    let mut reason = None;
    loop {
        match sink.import(batches.clone(), log_start).await {
            Err(error) if error.code() == ErrorCode::ThrottlingQuotaExceeded => {
                reason = Some(error.message().to_owned());
                job.progress().waiting_for.clone_from(&reason);
                tokio::time::sleep(THROTTLE_PAUSE).await;
            }
            result => {
                job.progress().waiting_for.take_if(|shown| Some(&*shown) == reason.as_ref());
                return result;
            }
        }
    }
}

pub(crate) struct StoredLog {
    pub folder: LogFolder,
    pub manifest: Manifest,
    /// Of the records that are restored.
    pub offsets: Range<Offset>,
}

fn filler(offsets: Range<Offset>) -> Batch {
    Batch::gap_filler(offsets.start, offsets.end, LeaderEpoch::ZERO)
}

/// The part of a batch that is restored. It begins at the first of `offsets` or later, and keeps its end.
fn restored(batch: Batch, aborted: &AbortedBatches, offsets: &Range<Offset>) -> Result<Batch, BatchError> {
    let header = *batch.header();
    let (base, end) = (header.base_offset.max(offsets.start), header.end_offset());
    if header.is_control || aborted.contains(&header) {
        return Ok(filler(base..end));
    }
    Ok(trimmed(batch, offsets)?.unwrap_or_else(|| filler(base..end)))
}

impl StoredLog {
    pub async fn open(
        (job, reader): (&Job, &RemoteReader),
        (folder, manifest): (LogFolder, Manifest),
        until_ms: Option<i64>,
    ) -> Result<Self, BackupError> {
        let mut offsets = manifest.log_start()..manifest.end();
        if let Some(after_ms) = until_ms.map(|ms| ms.saturating_add(1)) {
            let search =
                async || reader.offset_for_timestamp((&folder, &manifest), offsets.clone(), after_ms).await;
            offsets.end = job.retry(search).await?.map_or(offsets.end, |first| first.offset);
        }
        Ok(Self { folder, manifest, offsets })
    }

    /// Of the segments that have its records.
    pub fn bytes(&self) -> u64 {
        self.manifest.segments().take_while(|it| it.base() < self.offsets.end).map(|it| it.bytes).sum()
    }

    /// Goes on from where the partition ends.
    pub async fn import(
        &self,
        (job, reader): (&Job, &RemoteReader),
        sink: &impl LogSink,
    ) -> Result<(), BackupError> {
        let import = async |batches: Bytes, log_start| {
            job.retry(async || import_when_admitted(job, sink, &batches, log_start).await).await
        };
        let (start, end) = (self.offsets.start, self.offsets.end);
        let mut next = import(Bytes::new(), Offset::ZERO).await?;
        let done = self.manifest.segments().take_while(|it| it.end <= next);
        job.progress().bytes_done += done.map(|it| it.bytes).sum::<u64>();
        // A log has no gaps, so it gets to its start by empty batches, which are deleted at once.
        while next < start {
            let to = next.checked_add(BATCH_OFFSETS_MAX).map_or(start, |to| to.min(start));
            next = import(filler(next..to).into_bytes(), to).await?;
        }
        if start > Offset::ZERO {
            // An earlier run may have stopped before it deleted them.
            import(Bytes::new(), start).await?;
        }
        while next < end {
            let read = async || reader.read((&self.folder, &self.manifest), next..end, IMPORT_BYTES).await;
            let read = job.retry(read).await?;
            let (aborted, size) = (AbortedBatches::new(&read.aborted), read.bytes.len());
            let mut batches = Vec::with_capacity(size);
            for batch in Batch::split(read.bytes, usize::MAX)? {
                batches.extend_from_slice(restored(batch, &aborted, &(next..end))?.bytes());
            }
            next = import(batches.into(), Offset::ZERO).await?;
            job.transferred(size).await;
        }
        Ok(())
    }
}
