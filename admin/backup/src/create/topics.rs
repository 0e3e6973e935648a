//! Copies the records of all topics in a snapshot.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;

use vltava_client::{Admin, ClientError};
use vltava_model::configs::table::DELIVER_TO;
use vltava_model::{ErrorCode, TopicPartition, schema_registry};
use vltava_proto::v1::{CatalogTopic, ExportBatchesRequest, ExportBatchesResponse};

use super::CreateOptions;
use super::end_offsets::EndOffsets;
use super::mirrors::MirrorWait;
use super::partition::{CopiedPartition, LogSource, PartitionCopy};
use super::snapshot::Snapshot;
use crate::backup::partition_of;
use crate::job::{PARTITIONS_AT_ONCE, try_each};
use crate::{BackupError, Job};

pub(super) type CopiedPartitions = BTreeMap<TopicPartition, CopiedPartition>;

/// The leader of one partition.
pub(super) struct Leader<'a> {
    pub admin: Admin,
    pub topic: &'a CatalogTopic,
    pub index: usize,
}

impl LogSource for &Leader<'_> {
    async fn export(
        &self,
        offset: Option<u64>,
        max_bytes: u32,
    ) -> Result<ExportBatchesResponse, ClientError> {
        let topic_id = self.topic.topic_id.clone();
        let request = ExportBatchesRequest { topic_id, partition: self.index as u32, offset, max_bytes };
        self.admin.export_batches(request).await
    }
}

impl fmt::Display for Leader<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}-{}", self.topic.name, self.index)
    }
}

pub(super) struct TopicCopies<'a> {
    pub job: &'a Job,
    pub options: &'a CreateOptions,
    /// The topics that are left out, by name.
    failures: RefCell<BTreeMap<String, BackupError>>,
}

impl<'a> TopicCopies<'a> {
    pub fn new(job: &'a Job, options: &'a CreateOptions) -> Self {
        Self { job, options, failures: RefCell::default() }
    }

    /// Runs a step for one partition. Returns `None` if its topic is left out of the backup.
    pub async fn attempt<T>(
        &self,
        leader: &Leader<'_>,
        step: impl Future<Output = Result<T, BackupError>>,
    ) -> Result<Option<T>, BackupError> {
        if self.failures.borrow().contains_key(&leader.topic.name) {
            return Ok(None);
        }
        match step.await.map_err(|error| error.within(leader.to_string())) {
            Err(error) if self.is_deletion(&error) || self.options.tolerates(&error) => {
                self.failures.borrow_mut().insert(leader.topic.name.clone(), error);
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// A backup is complete without a topic that was deleted meanwhile, unless the user named that topic.
    fn is_deletion(&self, error: &BackupError) -> bool {
        error.code() == Some(ErrorCode::UnknownTopicId) && self.options.topics.is_empty()
    }

    /// Enters the manifests into the snapshot's catalog, and removes the topics that are left out.
    pub async fn run(
        self,
        admin: &Admin,
        snapshot: &mut Snapshot,
        notes: &mut Vec<String>,
    ) -> Result<CopiedPartitions, BackupError> {
        let job = self.job;
        let topics = &snapshot.catalog.topics;
        job.progress().partitions += topics.iter().map(|it| it.partitions.len() as u64).sum::<u64>();
        let mut copied = CopiedPartitions::new();
        for round in rounds(topics) {
            if round.iter().any(|place| topics[*place].name == schema_registry::TOPIC) {
                let wait =
                    MirrorWait { job, admin, options: self.options, omissions: &mut snapshot.omissions };
                wait.for_schemas().await?;
            }
            let leaders = round.iter().map(|place| &topics[*place]).flat_map(|topic| {
                (0..topic.partitions.len()).map(move |index| Leader { admin: admin.sticky(), topic, index })
            });
            let leaders = Vec::from_iter(leaders);
            let end_offsets = EndOffsets::take(&self, &leaders).await?;
            snapshot.omissions.gaps.extend(end_offsets.gap);
            let copies = try_each(end_offsets.ends, PARTITIONS_AT_ONCE, async |end| {
                let partition = partition_of(end.leader.topic, end.leader.index);
                let copy = PartitionCopy { job, source: end.leader, topic: end.leader.topic, partition };
                let run = Box::pin(copy.run(end.last_stable, self.options.is_full));
                let result = self.attempt(end.leader, run).await?;
                job.progress().partitions_done += 1;
                Ok(result.map(|result| (partition, result)))
            });
            copied.extend(copies.await?.into_iter().flatten());
        }
        for (name, error) in self.failures.take() {
            if self.is_deletion(&error) {
                snapshot.catalog.topics.retain(|topic| topic.name != name);
                notes.push(format!("topic {name} was deleted meanwhile, and is not in the backup"));
            } else {
                snapshot.omit_topic(&name, &error.to_string());
            }
        }
        let mut kept = CopiedPartitions::new();
        for topic in &mut snapshot.catalog.topics {
            for index in 0..topic.partitions.len() {
                let partition = partition_of(topic, index);
                let copy = copied.remove(&partition).expect("a topic without failures was copied");
                topic.partitions[index].manifest = copy.manifest;
                if let Some(reason) = &copy.full_copy_reason {
                    notes.push(format!("{}-{index} was copied in full, because {reason}", topic.name));
                }
                kept.insert(partition, copy);
            }
        }
        Ok(kept)
    }
}

/// The places of the topics, in rounds. A scheduled topic comes before its target: the cleaner removes delivered records
/// from it, and those then have to be in the target's copy. An external registry's topic comes last, so that it has
/// the schemas of all records.
fn rounds(topics: &[CatalogTopic]) -> Vec<Vec<usize>> {
    let by_name: BTreeMap<&str, &CatalogTopic> = topics.iter().map(|it| (it.name.as_str(), it)).collect();
    let mut rounds: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (place, topic) in topics.iter().enumerate() {
        let chain = std::iter::successors(Some(topic), |it| {
            by_name.get(it.configs.get(DELIVER_TO.name())?.trim()).copied()
        });
        let rank = if topic.name == schema_registry::TOPIC { 0 } else { chain.take(topics.len()).count() };
        rounds.entry(rank).or_default().push(place);
    }
    rounds.into_values().rev().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scheduled_topics_come_before_their_targets_and_schemas_last() {
        let topic = |(name, target): (&str, Option<&str>)| CatalogTopic {
            name: name.to_owned(),
            configs: target.map(|it| (DELIVER_TO.name().to_owned(), it.to_owned())).into_iter().collect(),
            ..CatalogTopic::default()
        };
        let topics = [
            ("jobs", None),
            ("later", Some("soon")),
            ("soon", Some("jobs")),
            ("other", Some("missing")),
            ("_schemas", None),
        ];
        assert_eq!(rounds(&topics.map(topic)), [vec![1], vec![2], vec![0, 3], vec![4]]);
    }
}
