//! Reads everything except the records: topics, settings, and the progress of groups and scheduled delivery.

use std::collections::{BTreeMap, BTreeSet};

use vltava_client::{Admin, ClientError};
use vltava_model::{ClusterId, ErrorCode};
use vltava_proto::v1::{
    Catalog, ExportCatalogRequest, ExportCatalogResponse, ExportGroupsRequest, TopicDescription,
};
use vltava_remote_log::catalog::Omissions;

use super::CreateOptions;
use super::mirrors::MirrorWait;
use crate::error::some_of;
use crate::job::{REQUESTS_AT_ONCE, try_each};
use crate::{BackupError, Job};

pub(super) struct Snapshot {
    pub cluster_id: ClusterId,
    pub created_ms: i64,
    pub catalog: Catalog,
    pub omissions: Omissions,
}

impl Snapshot {
    pub async fn read(job: &Job, admin: &Admin, options: &CreateOptions) -> Result<Self, BackupError> {
        let created_ms = job.now_ms();
        let first = export_catalog(job, admin, options).await?;
        let before = first.catalog.unwrap_or_default();
        let named = before.topics.iter().filter(|_| !options.topics.is_empty());
        let topic_ids: Vec<_> = named.map(|topic| topic.topic_id.clone()).collect();
        let groups = try_each(0..first.group_partitions, REQUESTS_AT_ONCE, async |partition| {
            let request =
                ExportGroupsRequest { partition, topic_ids: topic_ids.clone(), with_deleted_topics: true };
            let exported = job.retry(async || admin.export_groups(request.clone()).await).await;
            let what = format!("the groups of __consumer_offsets-{partition} cannot be read");
            match exported.map_err(|error| error.within(what)) {
                Err(error) if !options.tolerates(&error) => Err(error),
                exported => Ok(exported),
            }
        })
        .await?;
        let excluded_topics = options.excluded_topics.iter().cloned().collect();
        let mut omissions = Omissions { excluded_topics, ..Omissions::default() };
        MirrorWait { job, admin, options, omissions: &mut omissions }.for_records().await?;

        // Results may have gone to a topic or partition that was created meanwhile, such as a dead-letter topic.
        let mut catalog = export_catalog(job, admin, options).await?.catalog.unwrap_or_default();
        keep_earlier_schedules(&mut catalog, &before);
        catalog.topics.retain(|topic| !options.excluded_topics.contains(&topic.name));
        for exported in groups {
            match exported {
                Ok(exported) => catalog.add_groups(exported.groups),
                Err(error) => omissions.gaps.push(error.to_string()),
            }
        }
        let cluster_id = ClusterId::from_slice(&first.cluster_id).unwrap_or_default();
        let mut snapshot = Self { cluster_id, created_ms, catalog, omissions };
        snapshot.check_unfinished_restores(job, admin, options).await?;
        snapshot.wait_for_leaders(job, admin, options).await?;
        Ok(snapshot)
    }

    /// Makes the backup partial.
    pub fn omit_topic(&mut self, name: &str, reason: &str) {
        self.catalog.topics.retain(|topic| topic.name != name);
        self.omissions.missing_topics.push(name.to_owned());
        self.omissions.missing_topics.sort();
        self.omissions.gaps.push(format!("topic {name} is missing: {reason}"));
    }

    /// Brokers leave deleted and partly restored topics out of a catalog. Only the latter are still listed.
    async fn check_unfinished_restores(
        &mut self,
        job: &Job,
        admin: &Admin,
        options: &CreateOptions,
    ) -> Result<(), BackupError> {
        if self.catalog.omitted_topic_ids.is_empty() {
            return Ok(());
        }
        let mut topics = job.retry(async || admin.survey_topics().await).await?;
        topics.retain(|topic| {
            self.catalog.omitted_topic_ids.contains(&topic.topic_id)
                && !options.excluded_topics.contains(&topic.name)
        });
        if !topics.is_empty() && !options.allows_partial {
            return Err(BackupError::Incomplete(format!(
                "no backup was created, because the restore of {} has not finished: complete it with `vltava backup \
                 restore`, or use --exclude-topic or --allow-partial",
                some_of(topics.iter().map(|topic| &topic.name))
            )));
        }
        for topic in topics {
            self.omit_topic(&topic.name, "its restore has not finished");
        }
        Ok(())
    }

    /// Waits for all offline partitions at once, so that their timeouts do not add up.
    async fn wait_for_leaders(
        &mut self,
        job: &Job,
        admin: &Admin,
        options: &CreateOptions,
    ) -> Result<(), BackupError> {
        let wanted: BTreeSet<_> = self.catalog.topics.iter().map(|topic| &topic.topic_id[..]).collect();
        let mut offline = Vec::new();
        let check = async || {
            offline = admin.survey_topics().await?;
            offline.retain(|topic| wanted.contains(&topic.topic_id[..]) && has_offline_partition(topic));
            if offline.is_empty() {
                return Ok(());
            }
            let message = format!(
                "partitions of {} are offline: start their brokers, or use --exclude-topic or --allow-partial",
                some_of(offline.iter().map(|topic| &topic.name))
            );
            Err(ClientError::new(ErrorCode::LeaderNotAvailable, message))
        };
        let checked = job.retry(check).await;
        if offline.is_empty() || !options.allows_partial {
            return checked;
        }
        job.progress().waiting_for = None;
        for topic in offline {
            self.omit_topic(&topic.name, "a partition is offline");
        }
        Ok(())
    }
}

fn has_offline_partition(topic: &TopicDescription) -> bool {
    topic.partitions.iter().filter_map(|it| it.metadata.as_ref()).any(|it| it.leader.is_none())
}

/// All progress must be older than the list of partitions.
fn keep_earlier_schedules(catalog: &mut Catalog, earlier: &Catalog) {
    let earlier: BTreeMap<_, _> = earlier.topics.iter().map(|topic| (&topic.topic_id[..], topic)).collect();
    for topic in &mut catalog.topics {
        let earlier = earlier.get(&topic.topic_id[..]);
        for (index, partition) in topic.partitions.iter_mut().enumerate() {
            partition.schedule = earlier.and_then(|topic| topic.partitions.get(index)?.schedule.clone());
        }
    }
}

async fn export_catalog(
    job: &Job,
    admin: &Admin,
    options: &CreateOptions,
) -> Result<ExportCatalogResponse, BackupError> {
    let request =
        ExportCatalogRequest { topics: options.topics.clone(), with_passwords: options.with_passwords };
    let export = async || match admin.export_catalog(request.clone()).await {
        Err(error) if error.code() == ErrorCode::UnknownTopicOrPartition => {
            Err(BackupError::NotFound(error.message().to_owned()))
        }
        result => Ok(result?),
    };
    job.retry(export).await
}
