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
use vltava_model::configs::table::{CLEANUP_POLICY, DELIVER_TO, RESTORE_SOURCE};
use vltava_model::{ErrorCode, LeaderEpoch, Offset, ProducerId, TopicPartition};
use vltava_proto::v1::{AbortedRecords, CatalogTopic, ExportBatchesResponse};
use vltava_remote_log::backup_log::BackupLog;
use vltava_remote_log::layout::{LogFolder, ObjectId};
use vltava_remote_log::{Manifest, RemoteReader, SegmentUpload, TopicInfo, UploadedSegment};

use crate::{BackupError, Job};

const READ_BYTES: u32 = if cfg!(test) { 300 } else { 2 << 20 };
/// A run that is interrupted loses at most so much of each partition.
const SEGMENT_BYTES: usize = if cfg!(test) { 1_000 } else { 128 << 20 };
/// A copy that gains on the log needs three or four.
const ROUNDS_MAX: usize = 20;
/// Enough for the index and the last block of one segment.
const READER_BYTES: u64 = 4 << 20;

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
    pub log_start: Offset,
    /// Why the previous copy was not continued, if the user should know.
    pub full_copy_reason: Option<String>,
}

/// How the log relates to its previous copy.
enum Continuity {
    Continues,
    /// There is no copy, or retention or compaction has made it useless.
    Outdated,
    /// The log has other records at the same offsets.
    Diverged,
    Corrupted(BackupError),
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

/// Compares the headers, which include the checksum and the leader epoch.
fn is_same_first_batch(saved: Bytes, live: Bytes) -> Result<bool, BackupError> {
    let saved = Batch::split(saved, usize::MAX)?;
    let live = Batch::split(live, usize::MAX)?;
    let Some((saved, live)) = saved.first().zip(live.first()) else { return Ok(false) };
    let base = saved.header().base_offset;
    // A copy trims the batch that contains the log start.
    if (live.header().base_offset.next()..live.header().end_offset()).contains(&base) {
        return Ok(live.from_offset(base)?.header() == saved.header());
    }
    Ok(live.header() == saved.header())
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
        let continuity = match damage {
            Some(error) => Continuity::Corrupted(error.into()),
            None if is_full => Continuity::Outdated,
            None => self.continuity(&log, &bounds).await?,
        };
        let is_increment = matches!(continuity, Continuity::Continues);
        let full_copy_reason = match continuity {
            Continuity::Continues | Continuity::Outdated => None,
            Continuity::Diverged => Some("its history has changed since the previous backup".to_owned()),
            Continuity::Corrupted(error) => Some(format!("an earlier backup of it is corrupted: {error}")),
        };
        if !is_increment {
            log.restart_at(bounds.start);
        }
        let may_be_cleaned = self.may_be_cleaned(log.manifest());
        let mut is_gap_fatal = is_increment && may_be_cleaned;
        let run = job.random() as u32;
        for _ in 0..ROUNDS_MAX {
            let is_obsolete = match self.copy(&mut log, (end, run), is_gap_fatal).await {
                Ok(has_all_records) if has_all_records || !may_be_cleaned => {
                    let manifest = self.save(&mut log).await?;
                    return Ok(CopiedPartition {
                        manifest,
                        bytes: log.manifest().bytes(),
                        log_start: log.manifest().log_start(),
                        full_copy_reason,
                    });
                }
                Ok(_) => false,
                Err(Interruption::Obsolete) => true,
                Err(Interruption::Failed(error)) => return Err(error),
            };
            let bounds = self.bounds().await?;
            if is_obsolete {
                log.restart_at(bounds.start);
            }
            (end, is_gap_fatal) = (bounds.end, false);
        }
        Err(BackupError::TooSlow)
    }

    /// Whether missing records can be the cleaner's work. A mirrored or restored topic also lacks aborted records, so
    /// there only the cleanup policy, now and at the earlier backup, is evidence of it.
    fn may_be_cleaned(&self, earlier: &Manifest) -> bool {
        let has_changed = [CLEANUP_POLICY.name(), DELIVER_TO.name()]
            .into_iter()
            .any(|name| earlier.topic().configs.get(name) != self.topic.configs.get(name));
        self.topic.is_cleaned
            || !self.topic.configs.contains_key(RESTORE_SOURCE.name())
            || (has_changed && !earlier.is_empty())
    }

    /// Compares the copy's last batch with the log's. Offsets and leader epochs are not enough: both repeat after a
    /// rollback of the data directory.
    async fn continuity(&self, log: &BackupLog, bounds: &Range<Offset>) -> Result<Continuity, BackupError> {
        let earlier = log.manifest();
        if earlier.end() > bounds.end {
            return Ok(Continuity::Diverged);
        }
        if earlier.is_empty()
            || earlier.log_start() != bounds.start
            || (self.topic.is_cleaned && has_doubled(earlier))
        {
            return Ok(Continuity::Outdated);
        }
        let last = Offset::new(earlier.end().get() - 1);
        let live = match self.read(last, 1).await.map_err(Interruption::from) {
            Ok(read) => read.batches,
            Err(Interruption::Obsolete) => return Ok(Continuity::Outdated),
            Err(Interruption::Failed(error)) => return Err(error),
        };
        let reader = RemoteReader::new(self.job.store.clone(), READER_BYTES, None);
        let read = async || reader.read((log.folder(), earlier), last..earlier.end(), 1).await;
        let saved = match self.job.retry(read).await {
            Err(error) if error.is_corruption() => return Ok(Continuity::Corrupted(error)),
            read => read?.bytes,
        };
        Ok(match is_same_first_batch(saved, live)? {
            true => Continuity::Continues,
            // The cleaner rewrites batches.
            false if self.topic.is_cleaned => Continuity::Outdated,
            false => Continuity::Diverged,
        })
    }

    /// Checks that a new leader has what was copied so far, which ends at `end` with a batch of `epoch`. After an
    /// unclean election it may not.
    async fn check_epoch(&self, end: Offset, epoch: LeaderEpoch) -> Result<(), Interruption> {
        let read = self.read(Offset::new(end.get() - 1), 1).await?;
        match BatchHeader::peek(&read.batches)?.is_some_and(|it| it.leader_epoch == Some(epoch)) {
            true => Ok(()),
            false => Err(Interruption::Obsolete),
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
        self.job.retry(async || log.save(&topic, self.job.now_ms().cast_unsigned()).await).await
    }

    /// Returns whether the stretch has a record for each of its offsets.
    async fn copy(
        &self,
        log: &mut BackupLog,
        (end, run): (Offset, u32),
        is_gap_fatal: bool,
    ) -> Result<bool, Interruption> {
        let mut has_all_records = true;
        while log.manifest().end() < end {
            let _until_saved = self.job.defer_interrupt().await;
            let last_epoch = match log.manifest() {
                copied if copied.is_empty() => None,
                copied => copied.epoch_of(Offset::new(copied.end().get() - 1)),
            };
            let attempt = async || {
                let random = u64::from(run) << 32 | self.job.random() >> 32;
                let id = ObjectId { base: log.manifest().end(), epoch: LeaderEpoch::ZERO, random };
                let mut upload = SegmentUpload::new(self.job.store.clone(), log.folder(), id);
                let uploaded = self.upload(&mut upload, end, last_epoch, is_gap_fatal).await;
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
            self.job.progress().bytes_saved += uploaded.segment.bytes;
            log.append(&uploaded, self.job.random());
            self.save(log).await?;
        }
        Ok(has_all_records)
    }

    async fn upload(
        &self,
        upload: &mut SegmentUpload,
        end: Offset,
        mut last_epoch: Option<LeaderEpoch>,
        is_gap_fatal: bool,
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
            if let Some(epoch) = last_epoch.filter(|it| Some(*it) != batches[0].header().leader_epoch) {
                self.check_epoch(from, epoch).await?;
            }
            last_epoch = batches.last().and_then(|batch| batch.header().leader_epoch);
            has_all_records &=
                batches.iter().map(Batch::header).all(|it| it.record_count == it.written_count());
            if is_gap_fatal && !has_all_records {
                return Err(Interruption::Obsolete);
            }
            let size = kept.len();
            upload.push(kept, &Vec::from_iter(read.aborted.iter().map(aborted))).await?;
            self.job.transferred(size).await;
            bytes += size;
            if self.job.is_interrupted() {
                break;
            }
        }
        Ok((upload.finish(self.job.now_ms()).await?, has_all_records))
    }
}
