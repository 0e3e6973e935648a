//! Reads all that a restore would read, and checks every checksum. A segment that several backups share is read once.

use std::cell::RefCell;
use std::collections::BTreeMap;

use serde::Serialize;
use vltava_model::Offset;
use vltava_model::batch::Batch;
use vltava_proto::v1::CatalogTopic;
use vltava_remote_log::layout::{LogFolder, ObjectId};
use vltava_remote_log::{Manifest, RemoteReader};

use crate::backup::{self, Backup, BackupId};
use crate::job::{PARTITIONS_AT_ONCE, try_each};
use crate::{BackupError, Job};

/// Room for the blocks that are read ahead.
pub(crate) const READER_BYTES: u64 = 128 << 20;

#[derive(Serialize, Debug)]
pub struct VerifiedBackup {
    pub backup: BackupId,
    pub partitions: u64,
    pub segments: u64,
    pub bytes: u64,
    /// Each names an object, or the offsets that are missing.
    pub problems: Vec<String>,
    /// What a backup lacks that was created as a partial one.
    pub gaps: Vec<String>,
}

struct Verifier<'a> {
    job: &'a Job,
    reader: RemoteReader,
    /// The segments that were read, each with its damage.
    checked: RefCell<BTreeMap<(LogFolder, ObjectId), Option<String>>>,
}

/// The error as the description of damage; else the store can't be used, and nothing is known.
fn damage(error: BackupError) -> Result<String, BackupError> {
    if error.is_corruption() { Ok(error.to_string()) } else { Err(error) }
}

/// All backups if none is named.
pub async fn verify(job: &Job, mut ids: Vec<BackupId>) -> Result<Vec<VerifiedBackup>, BackupError> {
    if ids.is_empty() {
        ids = backup::list(job).await?.iter().map(|it| it.id).collect();
    }
    if ids.is_empty() {
        return Err(backup::no_backups(&job.store).await);
    }
    // An older backup needs at least as much of a shared segment.
    ids.sort_unstable();
    ids.dedup();
    let verifier = Verifier {
        job,
        reader: RemoteReader::new(job.store.clone(), READER_BYTES, None),
        checked: RefCell::default(),
    };
    let mut verified = Vec::new();
    for id in ids {
        let mut result = VerifiedBackup {
            backup: id,
            partitions: 0,
            segments: 0,
            bytes: 0,
            problems: Vec::new(),
            gaps: Vec::new(),
        };
        match Backup::open(job, id).await {
            Ok(backup) => verifier.backup(&backup, &mut result).await?,
            Err(error) => result.problems.push(damage(error)?),
        }
        verified.push(result);
    }
    Ok(verified)
}

impl Verifier<'_> {
    async fn backup(&self, backup: &Backup, result: &mut VerifiedBackup) -> Result<(), BackupError> {
        result.problems.clone_from(&backup.defects);
        result.gaps.clone_from(&backup.summary.omissions.gaps);
        let topics = backup.catalog.topics.iter();
        let partitions: Vec<_> =
            topics.flat_map(|topic| (0..topic.partitions.len()).map(move |index| (topic, index))).collect();
        result.partitions = partitions.len() as u64;
        self.job.progress().partitions += result.partitions;
        let logs =
            try_each(partitions, PARTITIONS_AT_ONCE, async |(topic, index): (&CatalogTopic, usize)| {
                let (size, problems) = match backup.log(self.job, topic, index).await {
                    Ok((folder, manifest)) => {
                        let mut problems =
                            Vec::from_iter(backup.manifest_defect(self.job, topic, index).await?);
                        problems.extend(self.log(&folder, &manifest).await?);
                        ((manifest.segments().count() as u64, manifest.bytes()), problems)
                    }
                    Err(error) => ((0, 0), vec![damage(error)?]),
                };
                self.job.progress().partitions_done += 1;
                Ok((
                    size,
                    problems.into_iter().map(move |problem| format!("{}-{index}: {problem}", topic.name)),
                ))
            });
        for ((segments, bytes), problems) in logs.await? {
            result.segments += segments;
            result.bytes += bytes;
            result.problems.extend(problems);
        }
        Ok(())
    }

    async fn log(&self, folder: &LogFolder, manifest: &Manifest) -> Result<Vec<String>, BackupError> {
        let (mut next, mut problems) = (manifest.log_start(), Vec::new());
        for segment in manifest.segments() {
            if segment.base() > next {
                problems.push(BackupError::Gap(next.get()).to_string());
            }
            let key = (folder.clone(), segment.id);
            if !self.checked.borrow().contains_key(&key) {
                let read = self.segment((folder, manifest), next.max(segment.base()), segment.end).await;
                self.checked.borrow_mut().insert(key.clone(), read.err().map(damage).transpose()?);
            }
            problems.extend(self.checked.borrow()[&key].clone());
            next = segment.end;
        }
        Ok(problems)
    }

    async fn segment(
        &self,
        log: (&LogFolder, &Manifest),
        mut from: Offset,
        end: Offset,
    ) -> Result<(), BackupError> {
        while from < end {
            let read = self.job.retry(async || self.reader.read(log, from..end, usize::MAX).await).await?;
            self.job.transferred(read.bytes.len()).await;
            if !Batch::split(read.bytes, usize::MAX)?
                .is_sorted_by(|one, next| one.header().end_offset() == next.header().base_offset)
            {
                return Err(BackupError::Gap(from.get()));
            }
            from = read.end;
        }
        Ok(())
    }
}
