//! The admin call for what waits in a topic with `deliver.to`.

use vltava_model::configs::table::DELIVER_TO;
use vltava_proto::v1::scheduled_delivery_client::ScheduledDeliveryClient;
use vltava_proto::v1::{DescribeScheduleRequest, PartitionSchedule, TopicDescription};

use super::{Admin, CallKind, call};
use crate::channel::MAX_MESSAGE_BYTES;
use crate::error::ClientError;

/// The pending records of a topic with `deliver.to`.
#[derive(Debug, Clone, PartialEq)]
pub struct TopicSchedule {
    /// The topic that gets the records.
    pub target: String,
    /// The partitions in index order, except those whose leaders did not respond.
    pub partitions: Vec<PartitionSchedule>,
    /// Whether every partition is listed and its leader has finished loading its log.
    pub is_complete: bool,
}

impl TopicSchedule {
    /// The number of records that await delivery.
    pub fn waiting(&self) -> u64 {
        self.partitions.iter().map(|it| it.waiting).sum()
    }

    /// The number of records that the target topic has rejected.
    pub fn refused(&self) -> u64 {
        self.partitions.iter().map(|it| it.refused).sum()
    }

    /// The earliest due time, in milliseconds since the Unix epoch.
    pub fn next_due_ms(&self) -> Option<i64> {
        self.partitions.iter().filter_map(|it| it.next_due_ms).min()
    }

    /// The latest due time, in milliseconds since the Unix epoch.
    pub fn last_due_ms(&self) -> Option<i64> {
        self.partitions.iter().filter_map(|it| it.last_due_ms).max()
    }

    /// Why delivery is suspended in the first affected partition, if there is one.
    pub fn hold(&self) -> Option<&str> {
        self.partitions.iter().find_map(|it| it.hold.as_deref())
    }
}

impl Admin {
    /// Describes the pending records of a topic; `None` if it has no `deliver.to`.
    ///
    /// # Errors
    /// When no server responds, or the topic is gone.
    pub async fn describe_schedule(
        &self,
        topic: &TopicDescription,
    ) -> Result<Option<TopicSchedule>, ClientError> {
        let Some(target) = topic.configs.get(DELIVER_TO.name()).filter(|it| !it.is_empty()).cloned() else {
            return Ok(None);
        };
        let request = DescribeScheduleRequest { topic: topic.name.clone(), here: false };
        let partitions =
            call!(self, ScheduledDeliveryClient, describe_schedule, request, CallKind::ReadOnly)?.partitions;
        let is_complete = partitions.iter().filter(|it| !it.is_loading).count() >= topic.partitions.len();
        Ok(Some(TopicSchedule { target, partitions, is_complete }))
    }
}
