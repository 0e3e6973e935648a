//! Creates a backup as a consistent cut: progress is read first, and the records include all of its results. The catalog
//! is written last, so a listed backup has all its objects.
//!
//! | module | contents |
//! |---|---|
//! | `snapshot` | reads topics, settings and progress |
//! | `mirrors` | on a standby, waits for the source's records |
//! | `end_offsets` | chooses the end offsets, and waits for open transactions |
//! | `topics` | copies all partitions, and tracks the topics that are left out |
//! | `partition` | copies what earlier backups lack of one partition |

mod end_offsets;
mod mirrors;
pub(crate) mod partition;
mod snapshot;
mod topics;

use std::collections::BTreeSet;

use prost::Message;
use serde::Serialize;
use vltava_client::Admin;
use vltava_model::schema_registry;
use vltava_proto::v1::Catalog;
use vltava_remote_log::catalog::{CatalogSummary, Catalogs, Omissions};
use vltava_remote_log::layout::BACKUP_CONDITIONS_CHECK;

use self::mirrors::MirrorWait;
use self::snapshot::Snapshot;
use self::topics::{CopiedPartitions, TopicCopies};
use crate::backup::BackupId;
use crate::error::some_of;
use crate::lock::{Lock, LockKind};
use crate::positions::{self, first_unfinished};
use crate::{BackupError, Job, schemas};

/// Each pass is incremental, and so shorter than the one before.
const PASSES_MAX: usize = 8;

#[derive(Clone, Default, Debug)]
pub struct CreateOptions {
    /// None for the whole cluster.
    pub topics: Vec<String>,
    pub with_passwords: bool,
    pub without_schemas: bool,
    /// Whether records are copied again that earlier backups have.
    pub is_full: bool,
    pub excluded_topics: BTreeSet<String>,
    /// Whether the backup is saved without what the cluster cannot provide.
    pub allows_partial: bool,
}

impl CreateOptions {
    fn includes(&self, topic: &str) -> bool {
        !self.excluded_topics.contains(topic)
            && (self.topics.is_empty() || self.topics.iter().any(|name| name == topic))
    }

    /// A failure of the store is never tolerated: it affects every topic.
    fn tolerates(&self, error: &BackupError) -> bool {
        self.allows_partial && !matches!(error.root(), BackupError::Store(_))
    }
}

#[derive(Serialize, Debug)]
pub struct CreateReport {
    pub backup: BackupId,
    pub topics: u64,
    pub partitions: u64,
    pub groups: u64,
    pub schema_versions: u64,
    /// Of all its records.
    pub bytes: u64,
    /// Of those that this run has read from the cluster.
    pub copied_bytes: u64,
    pub users_without_password: u64,
    #[serde(flatten)]
    pub omissions: Omissions,
    pub notes: Vec<String>,
}

pub async fn create(job: &Job, admin: &Admin, options: &CreateOptions) -> Result<CreateReport, BackupError> {
    // Neither is tried again: a wrong address is to fail at once.
    admin.known_brokers().await?;
    job.store.check_conditions(BACKUP_CONDITIONS_CHECK).await?;
    Lock::hold(job, LockKind::Create, async |lock| {
        let mut notes = Vec::new();
        if !options.excluded_topics.is_empty() {
            let topics = job.retry(async || admin.survey_topics().await).await?;
            let unknown =
                options.excluded_topics.iter().filter(|name| topics.iter().all(|it| it.name != **name));
            notes.extend(unknown.map(|name| format!("the excluded topic {name} does not exist")));
        }
        let (snapshot, copied) = Box::pin(copy_cluster(job, admin, options.clone(), &mut notes)).await?;
        let Snapshot { cluster_id, created_ms, mut catalog, mut omissions } = snapshot;
        let has_schema_topic = catalog.topics.iter().any(|topic| topic.name == schema_registry::TOPIC);
        omissions.without_schemas = options.without_schemas && !has_schema_topic;
        omissions.without_passwords = !options.with_passwords && !catalog.users.is_empty();
        if !has_schema_topic
            && !options.without_schemas
            && !options.excluded_topics.contains(schema_registry::TOPIC)
        {
            MirrorWait { job, admin, options, omissions: &mut omissions }.for_schemas().await?;
            match schemas::export(job, admin).await {
                Err(error) if options.tolerates(&error) => {
                    omissions.gaps.push(format!("{}: {}", schemas::GAP, error.root()))
                }
                exported => catalog.schemas = exported?,
            }
        }
        notes.extend_from_slice(&omissions.mirror_warnings);
        let bytes = copied.values().map(|it| it.bytes).sum();
        let selection = BTreeSet::from_iter(options.topics.iter().cloned()).into_iter().collect();
        let (topics, groups) = (catalog.topics.len() as u64, catalog.groups.len() as u64);
        let summary = CatalogSummary {
            cluster_id,
            created_ms,
            selection,
            topics,
            groups,
            bytes: Some(bytes),
            omissions,
        };
        let number = save(job, lock, &summary, &catalog).await?;
        Ok(CreateReport {
            backup: BackupId::Number(number),
            topics,
            partitions: catalog.topics.iter().map(|it| it.partitions.len() as u64).sum(),
            groups,
            bytes,
            schema_versions: schemas::count_versions(&catalog.schemas),
            copied_bytes: job.progress().bytes_saved,
            users_without_password: if options.with_passwords { 0 } else { catalog.users.len() as u64 },
            omissions: summary.omissions,
            notes,
        })
    })
    .await
}

pub(crate) async fn save(
    job: &Job,
    lock: &Lock<'_>,
    summary: &CatalogSummary,
    catalog: &Catalog,
) -> Result<u64, BackupError> {
    let (catalogs, content) =
        (Catalogs::of_backups(job.store.clone()), bytes::Bytes::from(catalog.encode_to_vec()));
    let add = async || {
        lock.renew().await?;
        Ok::<_, BackupError>(catalogs.add(summary, content.clone()).await?)
    };
    job.retry(add).await
}

/// Input can be consumed and deleted before it is copied, as in the repartition topics of Kafka Streams. The backup would
/// then have neither that input nor its results, so it takes another pass with newer positions.
async fn copy_cluster(
    job: &Job,
    admin: &Admin,
    mut options: CreateOptions,
    notes: &mut Vec<String>,
) -> Result<(Snapshot, CopiedPartitions), BackupError> {
    let mut snapshot = Snapshot::read(job, admin, &options).await?;
    let mut passes = 0;
    loop {
        let copied = TopicCopies::new(job, &options).run(admin, &mut snapshot, notes).await?;
        passes += 1;
        let mut overtaken = positions::by_key(&snapshot.catalog.groups);
        overtaken.retain(|key, position| {
            copied.get(&key.partition).is_some_and(|copy| first_unfinished(position) < copy.log_start.get())
        });
        if overtaken.is_empty() {
            return Ok((snapshot, copied));
        }
        let next = Snapshot::read(job, admin, &options).await?;
        let current = positions::by_key(&next.catalog.groups);
        // A group that has not advanced has missed those records in the cluster, too.
        overtaken.retain(|key, saved| {
            current.get(key).is_some_and(|now| first_unfinished(now) > first_unfinished(saved))
        });
        if overtaken.is_empty() {
            return Ok((snapshot, copied));
        }
        if passes == PASSES_MAX {
            let groups = some_of(BTreeSet::from_iter(overtaken.keys().map(|key| key.group)));
            let gap =
                format!("records that the groups {groups} still need were deleted before they were copied");
            if !options.allows_partial {
                return Err(BackupError::TooSlow.within(gap));
            }
            snapshot.omissions.gaps.push(gap);
            return Ok((snapshot, copied));
        }
        snapshot = next;
        options.is_full = false;
    }
}
