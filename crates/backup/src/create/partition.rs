//! Copies what earlier backups lack of one partition.
//!
//! The cleaner removes a record for the sake of a later one, which may lie beyond the end that is being copied. So wherever
//! records are missing, the copy goes on to the log's new end, until a stretch has all of its records. And records that are
//! missing right after an earlier backup may have been tombstones of what that one has: the copy then begins anew.

use std::ops::Range;

use bytes::Bytes;
use vltava_client::ClientError;
use vltava_commitlog::log::AbortedTransaction;
use vltava_model::batch::{Batch, BatchHeader};
use vltava_model::{ErrorCode, LeaderEpoch, Offset, ProducerId, TopicPartition};
use vltava_proto::v1::{AbortedRecords, CatalogTopic, ExportBatchesResponse};
use vltava_remote_log::backup_log::BackupLog;
use vltava_remote_log::layout::{LogFolder, ObjectId};
use vltava_remote_log::{Manifest, SegmentUpload, StoreError, TopicInfo, UploadedSegment};

use crate::job::now_ms;
use crate::{BackupError, Job};

const READ_BYTES: u32 = if cfg!(test) { 300 } else { 2 << 20 };
/// A run that is interrupted loses at most so much of each partition.
const SEGMENT_BYTES: usize = if cfg!(test) { 1_000 } else { 128 << 20 };
/// A copy that gains on the log needs three or four.
const ROUNDS_MAX: usize = 20;

/// The leader of a partition.
pub(crate) trait LogSource {
    async fn export(&self, offset: Option<u64>, max_bytes: u32)
    -> Result<ExportBatchesResponse, ClientError>;
}

pub(crate) struct PartitionCopy<'a, S> {
    pub job: &'a Job,
    pub source: S,
    pub topic: &'a CatalogTopic,
    pub partition: TopicPartition,
}

pub(crate) struct CopiedPartition {
    pub manifest: u64,
    pub bytes: u64,
    /// Why earlier backups were of no use.
    pub damage: Option<StoreError>,
}

/// Why a stretch of the log was not copied to its end.
enum Interruption {
    /// The copy has to begin anew.
    Obsolete,
    Failed(BackupError),
}

impl<E: Into<BackupError>> From<E> for Interruption {
    fn from(error: E) -> Self {
        let error = error.into();
        if error.code() == Some(ErrorCode::OffsetOutOfRange) { Self::Obsolete } else { Self::Failed(error) }
    }
}

/// The upper half of the random number in a segment's name is that of its run.
fn run_of(id: ObjectId) -> u32 {
    (id.random >> 32) as u32
}

/// Whether more was added to a whole copy than it has itself. Much of that may be gone from a cleaned log.
fn has_doubled(manifest: &Manifest) -> bool {
    let first = manifest.segments().next().map(|it| run_of(it.id));
    let whole: u64 =
        manifest.segments().take_while(|it| Some(run_of(it.id)) == first).map(|it| it.bytes).sum();
    manifest.bytes() > 2 * whole
}

fn aborted(it: &AbortedRecords) -> AbortedTransaction {
    let (first, marker) = (Offset::new(it.first_offset), Offset::new(it.marker_offset));
    AbortedTransaction { producer: ProducerId::new(it.producer_id), first, marker }
}

impl<S: LogSource> PartitionCopy<'_, S> {
    /// From the log start to the last stable offset.
    pub async fn bounds(&self) -> Result<Range<Offset>, BackupError> {
        let bounds = self.job.retry(async || self.source.export(None, 0).await).await?;
        Ok(Offset::new(bounds.log_start_offset)..Offset::new(bounds.last_stable_offset))
    }

    /// Copies at least up to `end`.
    pub async fn run(&self, mut end: Offset, is_full: bool) -> Result<CopiedPartition, BackupError> {
        let (job, folder) = (self.job, LogFolder::of_backups(self.partition));
        let (mut log, damage) =
            job.retry(async || BackupLog::open(job.store.clone(), folder.clone()).await).await?;
        let bounds = self.bounds().await?;
        if end <= bounds.start {
            end = bounds.end;
        }
        log.advance_start(bounds.start);
        let mut is_increment = !is_full && self.can_continue(log.manifest(), &bounds).await?;
        if !is_increment {
            log.restart_at(bounds.start);
        }
        let run = rand::random();
        for _ in 0..ROUNDS_MAX {
            let is_obsolete = match self.copy(&mut log, (end, run), is_increment).await {
                Ok(has_all_records) if has_all_records => {
                    let manifest = self.save(&mut log).await?;
                    return Ok(CopiedPartition { manifest, bytes: log.manifest().bytes(), damage });
                }
                Ok(_) => false,
                Err(Interruption::Obsolete) => true,
                Err(Interruption::Failed(error)) => return Err(error),
            };
            let bounds = self.bounds().await?;
            if is_obsolete {
                log.restart_at(bounds.start);
            }
            (end, is_increment) = (bounds.end, false);
        }
        Err(BackupError::TooSlow)
    }

    /// Whether the log goes on from an earlier copy. After an unclean election it has other records at the same offsets.
    async fn can_continue(&self, earlier: &Manifest, bounds: &Range<Offset>) -> Result<bool, BackupError> {
        if earlier.is_empty() || earlier.log_start() != bounds.start || earlier.end() > bounds.end {
            return Ok(false);
        }
        if self.topic.is_cleaned && has_doubled(earlier) {
            return Ok(false);
        }
        let last = Offset::new(earlier.end().get() - 1);
        match self.read(last, 1).await.map_err(Interruption::from) {
            Ok(read) => {
                Ok(BatchHeader::peek(&read.batches)?
                    .is_some_and(|it| it.leader_epoch == earlier.epoch_of(last)))
            }
            Err(Interruption::Obsolete) => Ok(false),
            Err(Interruption::Failed(error)) => Err(error),
        }
    }

    /// At least one batch.
    async fn read(&self, from: Offset, max_bytes: u32) -> Result<ExportBatchesResponse, BackupError> {
        let read = async || match self.source.export(Some(from.get()), max_bytes).await {
            Ok(read) if read.batches.is_empty() => Err(ClientError::new(
                ErrorCode::OffsetNotAvailable,
                format!("a new leader has yet to commit offset {from}"),
            )),
            read => read,
        };
        self.job.retry(read).await
    }

    async fn save(&self, log: &mut BackupLog) -> Result<u64, BackupError> {
        let CatalogTopic { name, replication_factor, configs, .. } = self.topic;
        let configs = configs.clone().into_iter().collect();
        let topic = TopicInfo { name: name.clone(), replication_factor: *replication_factor, configs };
        self.job.retry(async || log.save(&topic, now_ms().cast_unsigned()).await).await
    }

    /// Returns whether the stretch has a record for each of its offsets.
    async fn copy(
        &self,
        log: &mut BackupLog,
        (end, run): (Offset, u32),
        is_increment: bool,
    ) -> Result<bool, Interruption> {
        let mut has_all_records = true;
        while log.manifest().end() < end {
            let attempt = async || {
                let random = u64::from(run) << 32 | u64::from(rand::random::<u32>());
                let id = ObjectId { base: log.manifest().end(), epoch: LeaderEpoch::ZERO, random };
                let mut upload = SegmentUpload::new(self.job.store.clone(), log.folder(), id);
                let uploaded = self.upload(&mut upload, end, is_increment).await;
                if uploaded.is_err() {
                    upload.abort().await;
                }
                match uploaded {
                    Err(Interruption::Failed(error)) => Err(error),
                    uploaded => Ok(uploaded),
                }
            };
            let (uploaded, is_whole) = self.job.retry(attempt).await??;
            has_all_records &= is_whole;
            log.append(&uploaded, rand::random());
            self.save(log).await?;
        }
        Ok(has_all_records)
    }

    async fn upload(
        &self,
        upload: &mut SegmentUpload,
        end: Offset,
        is_increment: bool,
    ) -> Result<(UploadedSegment, bool), Interruption> {
        let (mut bytes, mut has_all_records) = (0, true);
        while upload.end() < end && bytes < SEGMENT_BYTES {
            let from = upload.end();
            let read = self.read(from, READ_BYTES).await?;
            let mut batches = Batch::split(read.batches.clone(), usize::MAX)?;
            batches.retain(|batch| batch.header().base_offset < end);
            // The log start may lie within a batch, and compaction joins a batch with the gap before it.
            let overlapping = batches
                .first_mut()
                .filter(|it| (it.header().base_offset.next()..it.header().end_offset()).contains(&from));
            let kept = match overlapping {
                Some(first) => {
                    *first = first.from_offset(from)?;
                    Bytes::from_iter(batches.iter().flat_map(|batch| batch.bytes().iter().copied()))
                }
                None => read.batches.slice(..batches.iter().map(|batch| batch.bytes().len()).sum::<usize>()),
            };
            if batches.is_empty() {
                return Err(BackupError::Gap(from.get()).into());
            }
            has_all_records &=
                batches.iter().map(Batch::header).all(|it| it.record_count == it.written_count());
            if is_increment && !has_all_records {
                return Err(Interruption::Obsolete);
            }
            let size = kept.len();
            upload.push(kept, &Vec::from_iter(read.aborted.iter().map(aborted))).await?;
            self.job.transferred(size).await;
            bytes += size;
        }
        Ok((upload.finish(now_ms()).await?, has_all_records))
    }
}
