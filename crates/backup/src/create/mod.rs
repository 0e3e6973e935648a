//! Creates a backup. The catalog is read before the records, so that no group's position lies beyond them, and is written
//! after them, so that a backup that is listed is whole.

pub(crate) mod partition;

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use serde::Serialize;
use vltava_client::{Admin, ClientError};
use vltava_model::configs::table::DELIVER_TO;
use vltava_model::{ClusterId, ErrorCode, TopicPartition};
use vltava_proto::v1::{
    Catalog, CatalogTopic, ExportBatchesRequest, ExportBatchesResponse, ExportCatalogRequest,
    ExportGroupsRequest,
};
use vltava_remote_log::catalog::{CatalogSummary, Catalogs};
use vltava_remote_log::layout::BACKUP_CONDITIONS_CHECK;

use self::partition::{LogSource, PartitionCopy};
use crate::backup::{BackupId, id_of, partition_of};
use crate::job::{PARTITIONS_AT_ONCE, REQUESTS_AT_ONCE, now_ms, try_each};
use crate::lock::{Lock, LockKind};
use crate::{BackupError, Job};

#[derive(Clone, Default, Debug)]
pub struct CreateOptions {
    /// None for the whole cluster.
    pub topics: Vec<String>,
    pub with_passwords: bool,
    /// Whether records are copied again that earlier backups have.
    pub is_full: bool,
}

#[derive(Serialize, Debug)]
pub struct CreateReport {
    pub backup: BackupId,
    pub topics: u64,
    pub partitions: u64,
    pub groups: u64,
    /// Of all its records.
    pub bytes: u64,
    /// Of those that this run has read from the cluster.
    pub copied_bytes: u64,
    pub users_without_password: u64,
    pub notes: Vec<String>,
}

struct Leader {
    admin: Admin,
    partition: TopicPartition,
}

impl LogSource for Leader {
    async fn export(
        &self,
        offset: Option<u64>,
        max_bytes: u32,
    ) -> Result<ExportBatchesResponse, ClientError> {
        let (topic_id, partition) =
            (self.partition.topic.to_bytes().to_vec().into(), self.partition.partition.get());
        self.admin.export_batches(ExportBatchesRequest { topic_id, partition, offset, max_bytes }).await
    }
}

pub async fn create(job: &Job, admin: &Admin, options: &CreateOptions) -> Result<CreateReport, BackupError> {
    // Neither is tried again: a wrong address is to fail at once.
    admin.known_brokers().await?;
    job.store.check_conditions(BACKUP_CONDITIONS_CHECK).await?;
    Lock::hold(job, LockKind::Create, async |lock| {
        let created_ms = now_ms();
        let (cluster_id, mut catalog) = export_catalog(job, admin, options).await?;
        job.progress().partitions = catalog.topics.iter().map(|it| it.partitions.len() as u64).sum();
        let mut notes = Vec::new();
        let bytes = copy_topics(job, admin, options, &mut catalog, &mut notes).await?;
        let selection = BTreeSet::from_iter(options.topics.iter().cloned()).into_iter().collect();
        let (topics, groups) = (catalog.topics.len() as u64, catalog.groups.len() as u64);
        let summary =
            CatalogSummary { cluster_id, created_ms, selection, topics, groups, bytes: Some(bytes) };
        let number = save(job, lock, &summary, &catalog).await?;
        Ok(CreateReport {
            backup: BackupId::Number(number),
            topics,
            partitions: catalog.topics.iter().map(|it| it.partitions.len() as u64).sum(),
            groups,
            bytes,
            copied_bytes: job.progress().bytes_done,
            users_without_password: if options.with_passwords { 0 } else { catalog.users.len() as u64 },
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

async fn export_catalog(
    job: &Job,
    admin: &Admin,
    options: &CreateOptions,
) -> Result<(ClusterId, Catalog), BackupError> {
    let request =
        ExportCatalogRequest { topics: options.topics.clone(), with_passwords: options.with_passwords };
    let export = async || match admin.export_catalog(request.clone()).await {
        Err(error) if error.code() == ErrorCode::UnknownTopicOrPartition => {
            Err(BackupError::NotFound(error.message().to_owned()))
        }
        result => Ok(result?),
    };
    let exported = job.retry(export).await?;
    let mut catalog = exported.catalog.unwrap_or_default();
    let named = catalog.topics.iter().filter(|_| !options.topics.is_empty());
    let topic_ids: Vec<_> = named.map(|topic| topic.topic_id.clone()).collect();
    let groups = try_each(0..exported.group_partitions, REQUESTS_AT_ONCE, async |partition| {
        let request = ExportGroupsRequest { partition, topic_ids: topic_ids.clone() };
        job.retry(async || admin.export_groups(request.clone()).await).await
    });
    catalog.groups = groups.await?.into_iter().flat_map(|it| it.groups).collect();
    Ok((ClusterId::from_slice(&exported.cluster_id).unwrap_or_default(), catalog))
}

/// The places of the topics, in rounds. A scheduled topic comes before its target: the cleaner removes delivered records
/// from it, and those then have to be in the target's copy.
fn rounds(topics: &[CatalogTopic]) -> Vec<Vec<usize>> {
    let by_name: BTreeMap<&str, &CatalogTopic> = topics.iter().map(|it| (it.name.as_str(), it)).collect();
    let mut rounds: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (place, topic) in topics.iter().enumerate() {
        let chain = std::iter::successors(Some(topic), |it| {
            by_name.get(it.configs.get(DELIVER_TO.name())?.trim()).copied()
        });
        rounds.entry(chain.take(topics.len()).count()).or_default().push(place);
    }
    rounds.into_values().rev().collect()
}

/// Gives the catalog its manifests. Returns the size of all records.
async fn copy_topics(
    job: &Job,
    admin: &Admin,
    options: &CreateOptions,
    catalog: &mut Catalog,
    notes: &mut Vec<String>,
) -> Result<u64, BackupError> {
    let (mut sizes, mut deleted) = (vec![0; catalog.topics.len()], BTreeSet::new());
    for round in rounds(&catalog.topics) {
        let topics = &catalog.topics;
        let partitions =
            round.iter().flat_map(|place| (0..topics[*place].partitions.len()).map(|index| (*place, index)));
        let copy_of = |(place, index): (usize, usize)| {
            let (topic, partition) = (&topics[place], partition_of(&topics[place], index));
            PartitionCopy { job, source: Leader { admin: admin.sticky(), partition }, topic, partition }
        };
        // A topic that was named has to be in the backup.
        let unless_deleted = |(place, index): (usize, usize), error: BackupError| match error.code() {
            Some(ErrorCode::UnknownTopicId) if options.topics.is_empty() => Ok(()),
            _ => Err(error.within(format!("{}-{index}", topics[place].name))),
        };
        // All ends first, so that they are of nearly one moment.
        let ends = try_each(partitions, REQUESTS_AT_ONCE, async |at| match copy_of(at).bounds().await {
            Ok(bounds) => Ok((at, bounds.end)),
            Err(error) => unless_deleted(at, error).map(|()| (at, Default::default())),
        });
        let copies = try_each(ends.await?, PARTITIONS_AT_ONCE, async |(at, end)| {
            let copied = copy_of(at).run(end, options.is_full).await;
            job.progress().partitions_done += 1;
            Ok((at, copied.map(Some).or_else(|error| unless_deleted(at, error).map(|()| None))?))
        });
        for ((place, index), copied) in copies.await? {
            let topic = &mut catalog.topics[place];
            let Some(copied) = copied else {
                deleted.insert(id_of(topic));
                continue;
            };
            topic.partitions[index].manifest = copied.manifest;
            sizes[place] += copied.bytes;
            let note = |damage| {
                format!(
                    "{}-{index} was copied whole, since an earlier backup of it is damaged: {damage}",
                    topic.name
                )
            };
            notes.extend(copied.damage.map(note));
        }
    }
    let bytes = catalog
        .topics
        .iter()
        .zip(sizes)
        .filter(|(it, _)| !deleted.contains(&id_of(it)))
        .map(|(_, size)| size)
        .sum();
    for topic in catalog.topics.extract_if(.., |topic| deleted.contains(&id_of(topic))) {
        notes.push(format!("topic {} was deleted meanwhile, and is not in the backup", topic.name));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scheduled_topics_come_before_their_targets() {
        let topic = |(name, target): (&str, Option<&str>)| CatalogTopic {
            name: name.to_owned(),
            configs: target.map(|it| (DELIVER_TO.name().to_owned(), it.to_owned())).into_iter().collect(),
            ..CatalogTopic::default()
        };
        let topics =
            [("jobs", None), ("later", Some("soon")), ("soon", Some("jobs")), ("other", Some("missing"))];
        assert_eq!(rounds(&topics.map(topic)), [vec![1], vec![2], vec![0, 3]]);
    }
}
