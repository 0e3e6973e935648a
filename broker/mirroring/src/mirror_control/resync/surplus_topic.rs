//! Makes a former primary's surplus durable in a new topic, which is filled as in a restore.

use std::collections::HashMap;
use std::sync::Arc;

use vltava_broker_core::requests::{Caller, admin, target};
use vltava_broker_core::retry::Retry;
use vltava_broker_core::state::BrokerState;
use vltava_metadata::TopicImage;
use vltava_model::configs::table;
use vltava_model::{PartitionIndex, Refusal};
use vltava_proto::v1::cut_step_request::Step;
use vltava_proto::v1::{
    self, AlterConfigsRequest, ConfigResource, CreateTopicsRequest, MissedOffsets, NewTopic, SurplusCopy,
};

use super::RETRY_TIMEOUT;
use super::cut_steps;
use crate::mirror_control::brokers;
use crate::mirror_control::view::{blocked, id_bytes, partition_offset};

pub(super) struct SurplusTopic<'a> {
    pub state: &'a BrokerState,
    pub name: &'a str,
    pub original: &'a TopicImage,
    pub ranges: Vec<MissedOffsets>,
}

impl SurplusTopic<'_> {
    /// Returns the topic once it is readable and all its in-sync replicas have fsynced the ranges.
    pub async fn save(&self, caller: &Caller, mirror: &str) -> Result<Arc<TopicImage>, Refusal> {
        let topic = self.find_or_create(caller).await?;
        if self.state.topic_config(topic.id).is_restoring {
            for range in &self.ranges {
                while Retry::within(RETRY_TIMEOUT).run(|| self.copy_part(&topic, range)).await? < range.end {}
            }
            self.open().await?;
        }
        // The topic may be that of an earlier attempt, and may have been changed since.
        let reports = brokers::read_bounds(self.state, mirror, std::slice::from_ref(&topic)).await;
        let starts = reports.starts(&topic)?;
        let ends = reports.settled_ends(&topic)?;
        let is_complete = self.ranges.iter().all(|range| {
            let index = range.partition as usize;
            starts.get(index).is_some_and(|start| *start <= range.start)
                && ends.get(index) == Some(&range.end)
        });
        if is_complete {
            Ok(topic)
        } else {
            Err(blocked("that topic holds a different range of offsets: delete it, and repeat the command"))
        }
    }

    async fn find_or_create(&self, caller: &Caller) -> Result<Arc<TopicImage>, Refusal> {
        if let Some(topic) = self.state.image().topic_named(self.name) {
            return Ok(topic.clone());
        }
        // The original keeps the assignment of a broker that was unregistered, but has no copy there. A broker that is
        // only down still counts, so an outage does not cost the surplus a replica.
        let broker_count = self.state.image().brokers().count() as u32;
        let replication_factor = self.original.replication_factor().min(broker_count);
        let topic = NewTopic {
            name: self.name.to_owned(),
            partition_count: self.original.partition_count(),
            replication_factor,
            configs: self.configs(replication_factor),
            ..NewTopic::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
        let response = admin::create_topics(self.state, caller, request).await?;
        if let Some(error) = response.topics.into_iter().find_map(|topic| topic.error) {
            return Err(blocked(error.message));
        }
        self.state.image().topic_named(self.name).cloned().ok_or_else(|| Refusal::unknown_topic(self.name))
    }

    /// It holds the only copy, so it inherits no default that could lose a record.
    fn configs(&self, replication_factor: u32) -> HashMap<String, String> {
        let original = self.state.topic_config(self.original.id);
        let min_replicas = original.min_in_sync(replication_factor as usize).to_string();
        let min_racks = original.min_insync_racks.to_string();
        let configs = [
            (table::RESTORE_IN_PROGRESS.name(), "true"),
            (table::CLEANUP_POLICY.name(), "delete"),
            (table::RETENTION_MS.name(), "-1"),
            (table::RETENTION_BYTES.name(), "-1"),
            (table::FLUSH_MESSAGES.name(), "1"),
            (table::UNCLEAN_LEADER_ELECTION_ENABLE.name(), "false"),
            (table::MIN_INSYNC_REPLICAS.name(), &min_replicas),
            (table::MIN_INSYNC_RACKS.name(), &min_racks),
        ];
        configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into()
    }

    async fn copy_part(&self, topic: &TopicImage, range: &MissedOffsets) -> Result<u64, Refusal> {
        let index = PartitionIndex::new(range.partition);
        let copy = SurplusCopy {
            start: Some(partition_offset(self.original.topic_partition(index), range.start)),
            end_offset: range.end,
            target_topic_id: id_bytes(topic.id),
        };
        let leader = target::leader(self.state, topic.topic_partition(index))?;
        Ok(cut_steps::request(self.state, leader, Step::Save(copy)).await?.end_offset)
    }

    async fn open(&self) -> Result<(), Refusal> {
        let request = AlterConfigsRequest {
            target: Some(v1::ConfigTarget {
                resource: ConfigResource::Topic.into(),
                name: self.name.to_owned(),
            }),
            clear: vec![table::RESTORE_IN_PROGRESS.name().to_owned()],
            ..AlterConfigsRequest::default()
        };
        admin::alter_configs(self.state, &Caller::node(), request).await.map(drop)
    }
}
