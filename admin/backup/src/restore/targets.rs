//! Opens the stored logs of the planned topics, and decides the outcome of each topic.

use vltava_client::{Admin, ClientError};
use vltava_model::{ErrorCode, Offset, TopicId};
use vltava_proto::v1::{CatalogTopic, ScheduleProgress};
use vltava_remote_log::backup_log::{check_segments, list_objects};
use vltava_remote_log::layout::LogFolder;
use vltava_remote_log::{Manifest, RemoteReader, lost_segments};

use super::plan::{PlannedTopic, TopicState};
use super::records::StoredLog;
use super::source::Source;
use super::{Outcome, Part, RestoreOptions, RestoreReport, RestoredTopic};
use crate::backup::{id_of, is_tiered};
use crate::error::some_of;
use crate::job::{REQUESTS_AT_ONCE, try_each};
use crate::{BackupError, Job};

pub(super) struct Target<'a> {
    pub plan: &'a PlannedTopic<'a>,
    /// In the cluster, once the topic exists.
    pub id: TopicId,
    pub logs: Vec<PartitionLog<'a>>,
}

pub(super) struct PartitionLog<'a> {
    pub stored: StoredLog,
    pub reader: &'a RemoteReader,
    pub schedule: Option<ScheduleProgress>,
    /// Why the newest records are missing, if a partial restore is allowed.
    defect: Option<String>,
    /// The backup's copy of the first records, if the tiered storage has lost some of them. It is imported first.
    pub front: Option<StoredLog>,
    /// How the backup and the tiered storage disagree.
    note: Option<String>,
}

impl Target<'_> {
    pub fn bytes(&self) -> u64 {
        self.logs.iter().map(|log| log.stored.bytes()).sum()
    }

    fn added_partitions_gap(&self, source: &Source) -> Option<String> {
        let saved = *source.saved_topics.get(&id_of(self.plan.source))?;
        (saved < self.logs.len() && !is_tiered(&self.plan.source.configs)).then(|| {
format!("topic {} has no records from partition {saved} on, because those were added after the backup", self.plan.name)
})
    }

    /// Why the source has no records of the topic. Tiered storage cannot tell whether the topic had any.
    fn empty_reason(&self, source: &Source) -> Option<&'static str> {
        let mut manifests = self.logs.iter().map(|log| &log.stored.manifest);
        if source.saved_topics.contains_key(&id_of(self.plan.source)) {
            None
        } else if is_tiered(&self.plan.source.configs) {
            manifests.all(|it| it.end() == Offset::ZERO).then_some("none had been uploaded")
        } else {
            manifests.all(|it| it.is_empty()).then_some("it was not tiered")
        }
    }
}

/// Reports each topic. Returns those that are neither skipped nor failed, including those of an earlier run.
pub(super) async fn open<'a>(
    job: &Job,
    admin: &Admin,
    source: &'a Source,
    planned: &'a [PlannedTopic<'a>],
    options: &RestoreOptions,
    report: &mut RestoreReport,
) -> Result<Vec<Target<'a>>, BackupError> {
    let wanted = planned.iter().filter(|plan| plan.state != TopicState::Taken);
    let partitions =
        wanted.flat_map(|plan| (0..plan.source.partitions.len()).map(move |index| (plan.source, index)));
    let logs = try_each(partitions, REQUESTS_AT_ONCE, async |(topic, index)| {
        let opened = open_log(job, source, topic, index, options).await;
        unless_fatal(opened.map_err(|error| error.within(format!("partition {index}"))))
    });
    let mut logs = logs.await?.into_iter();
    let mut targets = Vec::new();
    for plan in planned {
        let name = &plan.name;
        let mut topic = RestoredTopic {
            name: name.clone(),
            outcome: Outcome::Skipped,
            offsets: Vec::new(),
            bytes: 0,
            error: None,
        };
        if plan.state == TopicState::Taken {
            report.topics.push(topic);
            continue;
        }
        let own: Vec<_> = logs.by_ref().take(plan.source.partitions.len()).collect();
        let mut target = own.into_iter().collect::<Result<_, _>>().map(|logs| Target {
            plan,
            id: TopicId::default(),
            logs,
        });
        let is_restored = plan.state == TopicState::Restored;
        if let (true, Ok(restored)) = (is_restored, &target) {
            target =
                unless_fatal(job.retry(async || check_restored(admin, restored).await).await)?.and(target);
        }
        match target {
            Ok(target) => {
                let empty_reason = target.empty_reason(source);
                report
                    .gaps
                    .extend(empty_reason.map(|why| format!("topic {name} has no records, because {why}")));
                let defects = target.logs.iter().filter_map(|log| log.defect.as_ref());
                report.gaps.extend(defects.map(|defect| format!("topic {name}: {defect}")));
                let notes = target
                    .logs
                    .iter()
                    .enumerate()
                    .filter_map(|(index, log)| Some(format!("{name}-{index}: {}", log.note.as_ref()?)));
                report.notes.extend(Some(some_of(notes)).filter(|text| !text.is_empty()));
                report.gaps.extend(target.added_partitions_gap(source));
                topic.outcome = match empty_reason {
                    _ if is_restored => Outcome::AlreadyRestored,
                    Some(_) => Outcome::Empty,
                    None => Outcome::Restored,
                };
                topic.offsets = target
                    .logs
                    .iter()
                    .map(|log| (log.stored.offsets.start.get(), log.stored.offsets.end.get()))
                    .collect();
                topic.bytes = target.bytes();
                targets.push(target);
            }
            Err(_) if is_restored && options.skipped.contains(&Part::Existing) => {}
            Err(error) => topic.fail(&error),
        }
        report.topics.push(topic);
    }
    Ok(targets)
}

/// With both a backup and tiered storage, takes the copy that ends later.
async fn open_log<'a>(
    job: &Job,
    source: &'a Source,
    topic: &CatalogTopic,
    index: usize,
    options: &RestoreOptions,
) -> Result<PartitionLog<'a>, BackupError> {
    let mut store = &source.backup.store;
    let mut reader = &source.reader;
    let mut defect = source.backup.manifest_defect(job, topic, index).await?;
    let (mut folder, mut manifest) = source.backup.log(job, topic, index).await?;
    let mut front = None;
    let mut note = None;
    if let Some(tier) = &source.tier
        && let Some(in_tier) = tier.backup.topic(&id_of(topic).to_string())
        && is_tiered(&in_tier.configs)
    {
        defect = tier.backup.manifest_defect(job, topic, index).await?;
        let (tier_folder, tier_manifest) = tier.backup.log(job, topic, index).await?;
        // A backup from after that time has all that is needed, and the tier may have deleted records since.
        let is_covered = manifest.number() > 0
            && options.until_ms.is_some_and(|ms| ms <= source.backup.summary.created_ms);
        let shared =
            manifest.log_start().max(tier_manifest.log_start())..manifest.end().min(tier_manifest.end());
        if !shared.is_empty() && !is_covered {
            let last = Offset::new(shared.end.get() - 1);
            let in_backup = checksum_at(job, reader, &folder, &manifest, last).await?;
            let in_tier = checksum_at(job, &tier.reader, &tier_folder, &tier_manifest, last).await?;
            if in_backup.zip(in_tier).is_some_and(|(in_backup, in_tier)| in_backup != in_tier) {
                // This explains any mismatch of their manifest numbers, too.
                defect = Some(format!(
                    "the backup and the tiered storage have different records at offset {last}, as after a rollback: restore \
                     this topic from only one of them"
                ));
            }
        }
        if tier_manifest.end() > manifest.end() && !is_covered {
            if options.until_ms.is_some()
                && !manifest.is_empty()
                && tier_manifest.log_start() > manifest.log_start()
            {
                defect.get_or_insert(format!(
                    "the tiered storage has deleted the records below offset {}, which the backup holds (omit --tier to get them)",
                    tier_manifest.log_start()
                ));
            }
            store = &tier.backup.store;
            let start = tier_manifest.log_start();
            if !manifest.is_empty() && manifest.log_start() < start {
                note = Some(format!(
                    "the tiered storage starts at offset {start}, so the backup's earlier records are left out (restore without --tier to get them)"
                ));
            }
            if !manifest.is_empty() && manifest.log_start() <= start {
                let lost = job
                    .retry(async || lost_segments(store, (&tier_folder, &tier_manifest), Offset::ZERO).await)
                    .await?;
                let holes = lost
                    .iter()
                    .map(|segment| segment.end)
                    .chain(tier_manifest.gaps(tier_manifest.end()).map(|gap| gap.end));
                let end = holes.max().filter(|end| *end <= manifest.end());
                front = end.map(|end| StoredLog { folder, manifest, offsets: start..end });
            }
            reader = &tier.reader;
            folder = tier_folder;
            manifest = tier_manifest;
        } else if !is_covered && !manifest.is_empty() && tier_manifest.log_start() > manifest.log_start() {
            note = Some(format!(
                "the backup brings back records below offset {} that the cluster had deleted or lost since (`vltava topics delete-records` removes them)",
                tier_manifest.log_start()
            ));
        }
    }
    if let Some(defect) = defect.as_ref().filter(|_| !options.allows_partial) {
        return Err(BackupError::Incomplete(format!("{defect}; --allow-partial restores what is there")));
    }
    // A real run finds a missing segment when it gets there, and keeps the records before it.
    if options.is_dry_run && !manifest.is_empty() && front.is_none() {
        check_segments(
            store,
            &folder,
            &manifest,
            &job.retry(async || list_objects(store, &folder).await).await?,
        )?;
    }
    let stored = StoredLog::open((job, reader), (folder, manifest), options.until_ms).await?;
    if let Some(front) = &mut front {
        front.offsets.end = front.offsets.end.min(stored.offsets.end);
    }
    Ok(PartitionLog {
        stored,
        front,
        note,
        reader,
        schedule: topic.partitions[index].schedule.clone(),
        defect,
    })
}

/// The checksum of the batch at an offset. Corruption gives `None`, and is reported if the restore needs that batch.
async fn checksum_at(
    job: &Job,
    reader: &RemoteReader,
    folder: &LogFolder,
    manifest: &Manifest,
    offset: Offset,
) -> Result<Option<u32>, BackupError> {
    match job.retry(async || reader.checksum_at(folder, manifest, offset).await).await {
        Err(error) if error.is_corruption() => Ok(None),
        checksum => checksum,
    }
}

/// `restore.source` also stays on a topic that was emptied since, or opened by hand after its restore failed.
async fn check_restored(admin: &Admin, target: &Target<'_>) -> Result<(), BackupError> {
    let name = &target.plan.name;
    let described = admin.describe_topics(vec![name.clone()]).await?.pop().unwrap_or_default();
    BackupError::check(described.error)?;
    for (index, log) in target.logs.iter().enumerate() {
        let expected = &log.stored.offsets;
        let (start, end) = match described.partitions.get(index) {
            None => (0, 0),
            Some(partition) => partition.log_start_offset.zip(partition.high_watermark).ok_or_else(|| {
                ClientError::new(
                    ErrorCode::LeaderNotAvailable,
                    format!("the offsets of {name}-{index} are unknown"),
                )
            })?,
        };
        if !expected.is_empty() && (start > expected.start.get() || end < expected.end.get()) {
            return Err(BackupError::Exists(format!(
                "it was restored before, but partition {index} has offsets {start} to {end} instead of {} to {}: delete \
                 the topic and run this again, restore it under another name with --as, or use --skip existing",
                expected.start, expected.end
            )));
        }
    }
    Ok(())
}

/// Corruption fails only its topic. An unreachable cluster or store fails the command, since every topic would wait.
pub(super) fn unless_fatal<T>(result: Result<T, BackupError>) -> Result<Result<T, BackupError>, BackupError> {
    match result {
        Err(error) if error.root().may_pass() => Err(error),
        result => Ok(result),
    }
}
