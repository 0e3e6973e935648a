//! Fills a cluster from a backup. Its topics are created with `restore.in.progress`, which keeps clients out until records,
//! positions and permissions are all there. Every step can be repeated, so a restore that was interrupted is run again.
//!
//! | module | contents |
//! |---|---|
//! | `plan` | which topics are restored, under which names and configs |
//! | `topics` | creates them, and opens them to clients |
//! | `records` | the batches of one partition |
//! | `groups` | the positions of groups |
//! | `settings` | configs of the cluster and of groups, users, permissions and quotas |

mod groups;
mod plan;
pub(crate) mod records;
mod settings;
mod topics;

use std::collections::BTreeSet;

use serde::Serialize;
use vltava_client::Admin;
use vltava_model::{ClusterId, TopicId};
use vltava_proto::v1::{ConfigResource, ImportScheduleRequest};
use vltava_remote_log::RemoteReader;

pub use self::groups::MovedPosition;
use self::plan::{PlannedTopic, TopicState};
use self::records::{Leader, StoredLog};
pub use self::settings::RestoredSettings;
use crate::backup::{self, Backup, BackupId};
use crate::job::{PARTITIONS_AT_ONCE, REQUESTS_AT_ONCE, try_each};
use crate::verify::READER_BYTES;
use crate::{BackupError, Job};

#[derive(Clone, Default, Debug)]
pub struct RestoreOptions {
    /// `None` for the newest.
    pub backup: Option<BackupId>,
    /// None for all, with the cluster's settings.
    pub topics: Vec<String>,
    /// Of the only topic.
    pub new_name: Option<String>,
    /// Each partition ends before its first record with a later timestamp.
    pub until_ms: Option<i64>,
    pub replication_factor: Option<u32>,
    /// For all topics, in the place of their own.
    pub configs: Vec<(String, String)>,
    pub skipped: BTreeSet<Part>,
    pub is_dry_run: bool,
}

/// What a restore can leave out.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Part {
    /// Topics whose names are taken.
    Existing,
    Groups,
    Configs,
    Users,
    Acls,
    Quotas,
}

#[derive(Serialize, Debug)]
pub struct RestoreReport {
    pub backup: BackupId,
    pub created_ms: i64,
    pub dry_run: bool,
    pub topics: Vec<RestoredTopic>,
    pub groups: u64,
    pub moved_positions: Vec<MovedPosition>,
    #[serde(flatten)]
    pub settings: RestoredSettings,
    pub notes: Vec<String>,
}

#[derive(Serialize, Debug)]
pub struct RestoredTopic {
    pub name: String,
    pub outcome: Outcome,
    /// The first offset and the end of each partition.
    pub offsets: Vec<(u64, u64)>,
    /// In the backup.
    pub bytes: u64,
    /// With [`Outcome::Failed`].
    pub error: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Debug)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Restored,
    /// Without records: it was not tiered.
    Empty,
    /// By an earlier run.
    AlreadyRestored,
    /// Its name is taken.
    Skipped,
    Failed,
}

/// A topic that this run fills.
struct Target<'a> {
    plan: &'a PlannedTopic<'a>,
    /// In the cluster, once it exists.
    id: TopicId,
    logs: Vec<StoredLog>,
}

pub async fn restore(
    job: &Job,
    admin: &Admin,
    options: &RestoreOptions,
) -> Result<RestoreReport, BackupError> {
    // Not tried again: a wrong address is to fail at once.
    let own = ClusterId::from_slice(&admin.known_brokers().await?.cluster_id).unwrap_or_default();
    let id = match options.backup {
        Some(id) => id,
        None => backup::choose(&backup::list(job).await?, &options.topics, own, job.store.url())?,
    };
    let backup = Backup::open(job, id).await?;
    let mut report = RestoreReport {
        backup: id,
        created_ms: backup.summary.created_ms,
        dry_run: options.is_dry_run,
        topics: Vec::new(),
        groups: 0,
        moved_positions: Vec::new(),
        settings: RestoredSettings::default(),
        notes: Vec::new(),
    };
    let existing = job.retry(async || admin.survey_topics().await).await?;
    let planned = plan::plan(&backup, options, &existing, &mut report.notes)?;
    let reader = RemoteReader::new(job.store.clone(), READER_BYTES, None);
    let mut targets = open_logs((job, &reader), &backup, &planned, options, &mut report).await?;
    let missing = settings::Missing::find(job, admin, &backup.catalog, options).await?;
    report.settings = missing.report();

    if !options.is_dry_run {
        // Topics are checked against the cluster's defaults.
        missing.set_configs(job, admin, ConfigResource::Cluster).await?;
    }
    topics::create(job, admin, &mut targets, options.is_dry_run).await?;
    let positions = |targets: &[Target<'_>]| match options.skipped.contains(&Part::Groups) {
        true => Default::default(),
        false => groups::positions(&backup.catalog.groups, targets),
    };
    if !options.is_dry_run {
        // First, so that members who join meanwhile find their positions.
        groups::import(job, admin, &positions(&targets).0).await?;
        import_records((job, &reader), admin, &mut targets, &mut report).await?;
    }
    let (groups, moved_positions) = positions(&targets);
    (report.groups, report.moved_positions) = (groups.len() as u64, moved_positions);
    if !options.is_dry_run {
        // Again, since members who came even earlier may have committed others.
        report.notes.extend(groups::import(job, admin, &groups).await?);
        missing.set_configs(job, admin, ConfigResource::Group).await?;
        missing.set_access(job, admin).await?;
        let pinned =
            try_each(&targets, REQUESTS_AT_ONCE, async |target| topics::open(job, admin, target).await);
        report.notes.extend(pinned.await?.into_iter().flatten());
    }
    Ok(report)
}

/// Reads the manifests, and reports each topic. One whose manifests can't be read has failed.
async fn open_logs<'a>(
    (job, reader): (&Job, &RemoteReader),
    backup: &Backup,
    planned: &'a [PlannedTopic<'a>],
    options: &RestoreOptions,
    report: &mut RestoreReport,
) -> Result<Vec<Target<'a>>, BackupError> {
    let is_filled =
        |plan: &PlannedTopic<'_>| matches!(plan.state, TopicState::New | TopicState::Restoring(_));
    let wanted = planned.iter().filter(|plan| is_filled(plan));
    let partitions =
        wanted.flat_map(|plan| (0..plan.source.partitions.len()).map(move |index| (plan.source, index)));
    let logs = try_each(partitions, REQUESTS_AT_ONCE, async |(topic, index)| {
        let open = async {
            StoredLog::open((job, reader), backup.log(job, topic, index).await?, options.until_ms).await
        };
        unless_fatal(open.await.map_err(|error| error.within(format!("partition {index}"))))
    });
    let (mut logs, mut targets) = (logs.await?.into_iter(), Vec::new());
    for plan in planned {
        let outcome = match plan.state {
            TopicState::Restored => Outcome::AlreadyRestored,
            TopicState::Taken => Outcome::Skipped,
            TopicState::New | TopicState::Restoring(_) if backup.lacks_records(plan.source) => Outcome::Empty,
            TopicState::New | TopicState::Restoring(_) => Outcome::Restored,
        };
        let mut topic =
            RestoredTopic { name: plan.name.clone(), outcome, offsets: Vec::new(), bytes: 0, error: None };
        if is_filled(plan) {
            let own: Vec<_> = logs.by_ref().take(plan.source.partitions.len()).collect();
            match own.into_iter().collect::<Result<Vec<_>, _>>() {
                Ok(logs) => {
                    topic.offsets =
                        logs.iter().map(|log| (log.offsets.start.get(), log.offsets.end.get())).collect();
                    topic.bytes = logs.iter().map(StoredLog::bytes).sum();
                    targets.push(Target { plan, id: TopicId::default(), logs });
                }
                Err(error) => (topic.outcome, topic.error) = (Outcome::Failed, Some(error.to_string())),
            }
        }
        report.topics.push(topic);
    }
    Ok(targets)
}

/// Damage fails its topic, and the others go on. If the cluster or the store does not answer, all would wait in vain.
fn unless_fatal<T>(result: Result<T, BackupError>) -> Result<Result<T, BackupError>, BackupError> {
    match result {
        Err(error) if error.root().may_pass() => Err(error),
        result => Ok(result),
    }
}

/// Takes the topics that have failed from `targets`.
async fn import_records(
    (job, reader): (&Job, &RemoteReader),
    admin: &Admin,
    targets: &mut Vec<Target<'_>>,
    report: &mut RestoreReport,
) -> Result<(), BackupError> {
    let partitions: Vec<_> =
        targets.iter().flat_map(|target| (0..target.logs.len()).map(move |index| (target, index))).collect();
    job.progress().partitions = partitions.len() as u64;
    job.progress().bytes = Some(targets.iter().flat_map(|target| &target.logs).map(StoredLog::bytes).sum());
    let failures = try_each(partitions, PARTITIONS_AT_ONCE, async |(target, index)| {
        let leader = Leader {
            admin: admin.sticky(),
            topic_id: target.id.to_bytes().to_vec().into(),
            partition: index as u32,
        };
        let import = async {
            target.logs[index].import((job, reader), &leader).await?;
            if let Some(progress) = &target.plan.source.partitions[index].schedule {
                let (topic_id, progress) = (leader.topic_id.clone(), Some(progress.clone()));
                let request = ImportScheduleRequest { topic_id, partition: leader.partition, progress };
                job.retry(async || leader.admin.import_schedule(request.clone()).await).await?;
            }
            Ok::<_, BackupError>(())
        };
        let imported = unless_fatal(
            import.await.map_err(|error| error.within(format!("{}-{index}", target.plan.name))),
        )?;
        job.progress().partitions_done += 1;
        Ok(imported.err().map(|error| (target.plan.name.clone(), error.to_string())))
    });
    let mut failures: std::collections::BTreeMap<_, _> =
        failures.await?.into_iter().flatten().rev().collect();
    targets.retain(|target| !failures.contains_key(&target.plan.name));
    for topic in &mut report.topics {
        if let Some(error) = failures.remove(&topic.name) {
            (topic.outcome, topic.error) = (Outcome::Failed, Some(error));
        }
    }
    Ok(())
}
