//! Fills a cluster from a backup. Its topics are created with `restore.in.progress`, which keeps clients out until records,
//! positions and permissions are all there. Every step can be repeated, so a restore that was interrupted is run again.
//!
//! | module | contents |
//! |---|---|
//! | `choice`, `source` | which backup is read |
//! | `merge` | combines a backup with tiered storage |
//! | `until`, `cursor` | point-in-time restore, and the record reader that it needs |
//! | `rewind_point` | the backup to whose positions groups return |
//! | `defaults` | the old cluster's defaults that topics keep |
//! | `targets` | the stored logs and the outcome of each topic |
//! | `plan` | which topics are restored, under which names and configs |
//! | `topics` | creates them, and opens them to clients |
//! | `records` | the batches of one partition |
//! | `groups` | the positions of groups |
//! | `settings` | configs of the cluster and of groups, users, permissions and quotas |

pub(crate) mod choice;
mod cursor;
mod defaults;
mod groups;
mod merge;
mod plan;
pub(crate) mod records;
mod rewind_point;
mod settings;
mod source;
mod targets;
mod topics;
mod until;

use std::collections::BTreeSet;

use serde::Serialize;
use vltava_client::Admin;
use vltava_model::{ClusterId, schema_registry};
use vltava_proto::v1::{CatalogGroup, ConfigResource, ImportScheduleRequest, TopicDescription};
use vltava_remote_log::Store;

use self::defaults::{ConfigValues, Defaults};
use self::groups::Rewind;
pub use self::groups::{MovedPosition, RewoundGroup};
use self::plan::TopicState;
use self::records::Leader;
pub use self::settings::RestoredSettings;
use self::source::Source;
use self::targets::{Target, unless_fatal};
use crate::backup::{BackupId, id_of, is_tiered};
use crate::error::some_of;
use crate::job::{PARTITIONS_AT_ONCE, REQUESTS_AT_ONCE, try_each};
use crate::{BackupError, Job, schemas};

#[derive(Clone, Default, Debug)]
pub struct RestoreOptions {
    /// `None` for the first after `until_ms`, or else the newest.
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
    /// The tiered storage of the backup's cluster, for newer records and settings.
    pub tier: Option<Store>,
    /// Whether a partial backup or an incomplete tier may be restored.
    pub allows_partial: bool,
    /// Whether groups get positions in a copy whose original still exists.
    pub copies_groups: bool,
    /// Whether groups go back no further than the last backup before `until_ms`, even if that skips work.
    pub keeps_positions: bool,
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
    Schemas,
}

#[derive(Serialize, Debug)]
pub struct RestoreReport {
    pub backup: BackupId,
    pub created_ms: i64,
    pub dry_run: bool,
    pub topics: Vec<RestoredTopic>,
    pub groups: u64,
    /// Those that the cluster's registry lacked.
    pub schema_versions: u64,
    pub moved_positions: Vec<MovedPosition>,
    pub rewound_groups: Vec<RewoundGroup>,
    /// The groups that may have processed input whose results are not restored.
    pub unverified_groups: BTreeSet<String>,
    /// What the source lacks. A restore with gaps is partial.
    pub gaps: Vec<String>,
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
    /// Without records: the tiered storage has none.
    Empty,
    /// By an earlier run.
    AlreadyRestored,
    /// Its name is taken.
    Skipped,
    Failed,
}

impl RestoredTopic {
    fn fail(&mut self, error: &BackupError) {
        self.outcome = Outcome::Failed;
        self.error = Some(error.to_string());
    }
}

pub async fn restore(
    job: &Job,
    admin: &Admin,
    options: &RestoreOptions,
) -> Result<RestoreReport, BackupError> {
    // Not tried again: a wrong address is to fail at once.
    let own = ClusterId::from_slice(&admin.known_brokers().await?.cluster_id).unwrap_or_default();
    let existing = job.retry(async || admin.survey_topics().await).await?;
    let mut notes = Vec::new();
    let source = Box::pin(Source::open(job, options, own, &existing, &mut notes)).await?;
    let backup = &source.backup;
    let missing = settings::Missing::find(job, admin, &backup.catalog, options).await?;
    let defaults = Defaults::read(job, admin, &backup.catalog, &missing).await?;
    notes.extend(defaults.note(&backup.catalog));
    let planned =
        plan::plan(backup, &source.label(options.until_ms), &defaults, options, &existing, &mut notes)?;
    let saved_schemas =
        if options.skipped.contains(&Part::Schemas) { &[][..] } else { &backup.catalog.schemas };
    if !saved_schemas.is_empty() && !job.retry(async || admin.has_schema_registry().await).await? {
        notes.push(
            "clients can read the restored schemas only after a broker gets a SCHEMA_REGISTRY listener"
                .to_owned(),
        );
    }
    let mut report = RestoreReport {
        backup: backup.id,
        created_ms: backup.summary.created_ms,
        dry_run: options.is_dry_run,
        topics: Vec::new(),
        groups: 0,
        schema_versions: schemas::merge(job, admin, saved_schemas, true).await?,
        moved_positions: Vec::new(),
        rewound_groups: Vec::new(),
        unverified_groups: BTreeSet::new(),
        gaps: source.gaps(options),
        settings: missing.report(),
        notes,
    };
    if report.schema_versions > 0 && existing.iter().any(|topic| topic.name == schema_registry::TOPIC) {
        report.notes.push(
            "schema versions are restored as soft-deleted for subjects that exist here, and for a copy next to its \
             original: register a schema again to make it live"
                .to_owned(),
        );
    }
    let mut targets = Box::pin(targets::open(job, admin, &source, &planned, options, &mut report)).await?;
    let mut cuts = Vec::new();
    if let Some(until_ms) = options.until_ms {
        cuts = Box::pin(until::rewind(job, &source, &mut targets, until_ms, &mut report)).await?;
        cuts.extend(rewind_point::failed_partitions(&planned, &report));
    }
    let logs = || targets.iter().flat_map(|target| &target.logs).map(|log| &log.stored);
    if logs().all(|log| log.offsets.is_empty()) && logs().any(|log| !log.manifest.is_empty()) {
        report
            .notes
            .push("every record is later than --until, so none is restored: check the time".to_owned());
    }
    let saved_groups = wanted_groups(&source, &targets, options, &existing, &mut report.notes);
    let rewind = match cuts.is_empty() || saved_groups.is_empty() {
        true => Rewind { safe: (&source.consistent_groups).into(), ..Rewind::default() },
        false => {
            Box::pin(rewind_point::rewind(job, &source, &targets, &cuts, options, &mut report.notes)).await?
        }
    };
    // Includes the topics of earlier runs, so that a repeated restore reports the same risks.
    let all = groups::positions(&saved_groups, &rewind, &targets);
    report.unverified_groups = all.unverified;
    let uses_tier = backup.id.number().is_none() || source.tier.is_some();
    if uses_tier && options.until_ms.is_none() && !all.moved.is_empty() {
        let topics = some_of(BTreeSet::from_iter(all.moved.iter().map(|it| &it.topic)));
        report.gaps.push(format!("groups had read records of {topics} that are not in the tiered storage"));
    }
    let finished =
        some_of(targets.iter().filter(|it| it.plan.state == TopicState::Restored).map(|it| &it.plan.name));
    if !finished.is_empty() {
        report.notes.push(format!(
            "this run changes neither the configs nor the group positions of topics that were restored before; delete them to \
             restore them with other options: {finished}"
        ));
    }
    let earlier: Vec<_> =
        targets.extract_if(.., |target| target.plan.state == TopicState::Restored).collect();
    // The run that restored those topics may not have known about the cuts in the others.
    let added: BTreeSet<_> = targets
        .iter()
        .filter(|it| it.plan.state == TopicState::New)
        .map(|it| id_of(it.plan.source))
        .collect();
    if cuts.iter().any(|cut| added.contains(&id_of(cut.topic))) {
        let rewound = groups::positions(&saved_groups, &rewind, &earlier).rewound;
        report.unverified_groups.extend(rewound.into_iter().map(|it| it.group));
    }
    if options.until_ms.is_some() && !options.topics.is_empty() && !all.groups.is_empty() {
        report.notes.push("groups are not rewound for results in other topics: restore an application's input and output in one command".to_owned());
    }
    report.notes.extend(targets.iter().filter_map(|target| disk_note(target, &defaults)));

    missing.set_configs(job, admin, ConfigResource::Cluster, true).await?;
    missing.set_configs(job, admin, ConfigResource::ClientMetrics, true).await?;
    topics::validate(job, admin, &mut targets, &defaults.restored).await?;
    if !options.is_dry_run {
        // Before any topic opens, so that its records can be decoded.
        schemas::merge(job, admin, saved_schemas, false).await?;
        missing.set_configs(job, admin, ConfigResource::Cluster, false).await?;
        missing.set_configs(job, admin, ConfigResource::ClientMetrics, false).await?;
        topics::create(job, admin, &mut targets).await?;
        // First, so that members who join meanwhile find their positions.
        groups::import(job, admin, &groups::positions(&saved_groups, &rewind, &targets).groups).await?;
        import_records(job, admin, &source, &mut targets, &mut report).await?;
    }
    let restored = groups::positions(&saved_groups, &rewind, &targets);
    report.groups = restored.groups.len() as u64;
    if !options.topics.is_empty() || !backup.summary.selection.is_empty() {
        report.notes.extend(group_configs_note(&restored.groups));
    }
    report.moved_positions = restored.moved;
    report.rewound_groups = restored.rewound;
    let pinned = if options.is_dry_run {
        targets.iter().map(|target| target.plan.pinned.clone()).collect()
    } else {
        // Again, since members who came even earlier may have committed others.
        report.notes.extend(groups::import(job, admin, &restored.groups).await?);
        missing.set_configs(job, admin, ConfigResource::Group, false).await?;
        missing.set_access(job, admin).await?;
        try_each(&targets, REQUESTS_AT_ONCE, async |target| topics::open(job, admin, target).await).await?
    };
    report
        .notes
        .extend(targets.iter().zip(&pinned).filter_map(|(target, pinned)| pinned_note(target, pinned)));
    Ok(report)
}

fn wanted_groups(
    source: &Source,
    targets: &[Target<'_>],
    options: &RestoreOptions,
    existing: &[TopicDescription],
    notes: &mut Vec<String>,
) -> Vec<CatalogGroup> {
    if options.skipped.contains(&Part::Groups) {
        return Vec::new();
    }
    let mut saved = source.backup.catalog.groups.clone();
    if let Some(earlier) = &source.earlier {
        groups::add_missing(&mut saved, &earlier.catalog.groups);
        if !options.keeps_positions {
            groups::add_deleted_positions(&mut saved, &earlier.catalog.groups);
        }
    }
    let is_copy = targets.iter().map(|target| target.plan).any(|plan| {
        plan.name != plan.source.name && existing.iter().any(|topic| topic.name == plan.source.name)
    });
    if !is_copy || options.copies_groups {
        return saved;
    }
    let names =
        some_of(groups::positions(&saved, &Rewind::default(), targets).groups.iter().map(|it| &it.group_id));
    if !names.is_empty() {
        notes.push(format!("without --with-groups, these groups get no positions in the copy, which would add to their lag: {names}"));
    }
    Vec::new()
}

/// A worker sets no defaults for an existing group, which would then drop its failed jobs.
fn group_configs_note(groups: &[CatalogGroup]) -> Option<String> {
    let names = some_of(groups.iter().filter(|it| it.is_share_group).map(|it| &it.group_id));
    (!names.is_empty()).then(|| {
        format!(
            "a backup or restore with --topic omits group configs, such as the dead-letter topic and key ordering; check \
             `vltava configs describe --group` before you start these share groups: {names}"
        )
    })
}

fn disk_note(target: &Target<'_>, defaults: &Defaults) -> Option<String> {
    let plan = target.plan;
    (is_tiered(&plan.source.configs) && !defaults.frees_disks(&plan.configs) && target.bytes() > 0).then(|| {
        format!(
            "{} needs {} MB of disk space for each replica: to keep less on the disks, restore it with uploads enabled and \
             with local.retention.ms or local.retention.bytes",
            plan.name,
            target.bytes().div_ceil(1_000_000)
        )
    })
}

fn pinned_note(target: &Target<'_>, pinned: &ConfigValues) -> Option<String> {
    let values = Vec::from_iter(pinned.iter().map(|(name, value)| format!("{name}={value}"))).join(" ");
    (!pinned.is_empty())
        .then(|| format!("{} keeps the defaults of its old cluster: {values}", target.plan.name))
}

/// Takes the topics that have failed from `targets`.
async fn import_records(
    job: &Job,
    admin: &Admin,
    source: &Source,
    targets: &mut Vec<Target<'_>>,
    report: &mut RestoreReport,
) -> Result<(), BackupError> {
    let partitions: Vec<_> =
        targets.iter().flat_map(|target| (0..target.logs.len()).map(move |index| (target, index))).collect();
    job.progress().partitions = partitions.len() as u64;
    job.progress().bytes = Some(targets.iter().map(Target::bytes).sum());
    job.progress().bytes_done = 0;
    let failures = try_each(partitions, PARTITIONS_AT_ONCE, async |(target, index)| {
        let leader = Leader { admin: admin.sticky(), topic_id: target.id.to_wire(), partition: index as u32 };
        let import = async {
            let log = &target.logs[index];
            if let Some(front) = &log.front {
                front.import((job, &source.reader), &leader).await?;
            }
            log.stored.import((job, log.reader), &leader).await?;
            if let Some(progress) = &log.schedule {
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
        Ok(imported.err().map(|error| (target.plan.name.clone(), error)))
    });
    let mut failures: std::collections::BTreeMap<_, _> =
        failures.await?.into_iter().flatten().rev().collect();
    targets.retain(|target| !failures.contains_key(&target.plan.name));
    for topic in &mut report.topics {
        if let Some(error) = failures.remove(&topic.name) {
            topic.fail(&error);
        }
    }
    Ok(())
}
