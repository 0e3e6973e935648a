//! Reads the progress of share groups from both clusters.

use std::collections::{BTreeMap, BTreeSet};

use vltava_kafka_client::{Group, GroupKind, TopicPartition};
use vltava_migration::verify::groups::status_offsets;
use vltava_migration::verify::queues::{self, Positions};
use vltava_migration::verify::{Readings, Section};
use vltava_mirror::Selection;
use vltava_proto::v1::mirror_export_request::Subject;
use vltava_proto::v1::{CatalogGroup, ExportGroupsRequest, MirrorDescription};

use super::groups;
use super::reader::{Clusters, ReadError};
use super::topic::TopicPlan;
use crate::migration::source::{export, if_supported};

/// By group id. A lasting error affects only its own group.
pub type SourceQueues = BTreeMap<String, Result<Positions, ReadError>>;

pub struct QueueReader<'a> {
    clusters: &'a Clusters,
    selection: &'a Selection,
    plans: &'a [TopicPlan],
    names: BTreeSet<&'a str>,
    /// Has the topic ids of both clusters.
    names_by_id: BTreeMap<&'a [u8], &'a str>,
}

impl<'a> QueueReader<'a> {
    pub fn new(clusters: &'a Clusters, selection: &'a Selection, plans: &'a [TopicPlan]) -> Self {
        let ids = plans.iter().flat_map(|plan| {
            [&plan.record.topic_id, &plan.record.source_topic_id].map(|id| (&id[..], plan.name.as_str()))
        });
        let names = plans.iter().map(|plan| plan.name.as_str()).collect();
        Self { clusters, selection, plans, names, names_by_id: ids.collect() }
    }

    pub async fn read_source(&self) -> Result<SourceQueues, ReadError> {
        let queues = self.clusters.retry(async || {
            let mut queues = SourceQueues::new();
            let groups = groups::list(&self.clusters.source, self.selection).await?;
            for group in groups.into_iter().filter(|group| group.kind == GroupKind::Share) {
                match self.read_source_group(&group).await {
                    Err(error) if error.is_retriable => return Err(error),
                    result => _ = queues.insert(group.id, result),
                }
            }
            Ok(queues)
        });
        queues.await
    }

    async fn read_source_group(&self, group: &Group) -> Result<Positions, ReadError> {
        let source = &self.clusters.source.cluster;
        let subject = Subject::ShareGroup(group.id.clone());
        if let Some(response) = if_supported(export(source, Some(&group.coordinator), subject).await)? {
            let state =
                response.share_group.ok_or_else(|| ReadError::fatal("the source's export omits it"))?;
            return Ok(self.positions(state));
        }
        let mut starts = source.group_offsets(group, false).await?;
        starts.retain(|partition, _| self.names.contains(partition.topic.as_str()));
        Ok(starts
            .into_iter()
            .map(|(partition, start)| (partition, queues::position_at(start.offset)))
            .collect())
    }

    async fn read_local(&self) -> Result<BTreeMap<String, Positions>, ReadError> {
        let admin = &self.clusters.admin;
        let topic_ids: Vec<_> = self.plans.iter().map(|plan| plan.record.topic_id.clone()).collect();
        let mut queues = BTreeMap::new();
        let listing = admin.list_groups().await?;
        if let Some(error) = listing.error {
            return Err(ReadError::fatal(error.message));
        }
        for partition in listing.covered {
            let response = admin
                .export_groups(ExportGroupsRequest {
                    partition,
                    topic_ids: topic_ids.clone(),
                    with_deleted_topics: false,
                })
                .await?;
            let shares = response.groups.into_iter().filter(|group| group.is_share_group);
            queues.extend(shares.map(|group| (group.group_id.clone(), self.positions(group))));
        }
        Ok(queues)
    }

    fn positions(&self, group: CatalogGroup) -> Positions {
        let named = group.positions.into_iter().filter_map(|position| {
            let topic = (*self.names_by_id.get(&position.topic_id[..])?).to_owned();
            Some((TopicPartition { topic, partition: position.partition.cast_signed() }, position))
        });
        named.collect()
    }

    pub async fn compare(
        &self,
        before: &SourceQueues,
        status: &MirrorDescription,
    ) -> Result<Section, ReadError> {
        let mut section = Section::default();
        if before.is_empty() {
            return Ok(section);
        }
        let mut copies = self.read_local().await?;
        let after = self.read_source().await?;
        let log_starts = status_offsets(status, |partition| partition.source_log_start_offset);
        for (group, before) in before {
            let local = &copies.remove(group).unwrap_or_default();
            let findings = match (before, after.get(group)) {
                (Ok(before), Some(Ok(after))) => {
                    queues::compare(group, &Readings { before, local, after }, &log_starts)
                }
                (Err(error), _) | (_, Some(Err(error))) => error.findings(&format!("queue {group}")),
                // The source has deleted the group in the meantime.
                (Ok(_), None) => continue,
            };
            section.add(group, findings);
        }
        Ok(section)
    }
}
