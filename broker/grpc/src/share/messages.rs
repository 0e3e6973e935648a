//! Converts the messages of a member's stream.

use std::time::Duration;

use vltava_coordinator::share_partition::{AcknowledgeType, Acknowledgement, AcquiredRecords};
use vltava_model::{ErrorCode, Offset, Refusal, TopicPartition};
use vltava_proto::v1::{
    self, AcknowledgedRange, AcquiredRange, DeliveredRecord, SharedPartition, SharedPartitionError,
};

use crate::partition_with_id;

/// A record keeps its place in the window while it waits.
const DELAY_MAX: Duration = Duration::from_secs(3600);

pub fn invalid(why: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, why)
}

pub fn partition(named: &SharedPartition) -> Result<TopicPartition, Refusal> {
    partition_with_id(&named.topic_id, named.partition)
}

pub fn partition_to_proto(partition: TopicPartition) -> SharedPartition {
    let topic_id = partition.topic.to_wire();
    SharedPartition { topic_id, partition: partition.partition.get(), topic: String::new() }
}

pub fn partition_error(partition: TopicPartition, refusal: Refusal) -> SharedPartitionError {
    SharedPartitionError {
        partition: Some(partition_to_proto(partition)),
        error: Some(refusal.into()),
        index: None,
    }
}

pub fn acknowledgement(range: &AcknowledgedRange) -> Result<Acknowledgement, Refusal> {
    let acknowledge_type = match range.r#type() {
        v1::AcknowledgeType::Accept => AcknowledgeType::Accept,
        v1::AcknowledgeType::Release => range
            .delay_ms
            .map(delay)
            .transpose()?
            .map_or(AcknowledgeType::Release, AcknowledgeType::ReleaseAfter),
        v1::AcknowledgeType::GiveBack => AcknowledgeType::GiveBack,
        v1::AcknowledgeType::Reject => AcknowledgeType::Reject,
        v1::AcknowledgeType::Renew => AcknowledgeType::Renew,
        v1::AcknowledgeType::Abandon => AcknowledgeType::Abandon,
        v1::AcknowledgeType::Unspecified => {
            return Err(invalid(format!("an acknowledgement's type must be 1 to 6, not {}", range.r#type)));
        }
    };
    let (first, last) = (Offset::new(range.first_offset), Offset::new(range.last_offset));
    let reason = (!range.reason.is_empty()).then(|| range.reason.as_str().into());
    Ok(Acknowledgement { first, last, types: vec![acknowledge_type], reason })
}

pub fn delay(delay_ms: u32) -> Result<Duration, Refusal> {
    let too_long =
        "a released record can be delayed by at most an hour: for longer, send it to a topic with deliver.to";
    Some(Duration::from_millis(delay_ms.into()))
        .filter(|it| *it <= DELAY_MAX)
        .ok_or_else(|| invalid(too_long))
}

pub fn acquired_range(run: &AcquiredRecords) -> AcquiredRange {
    AcquiredRange {
        first_offset: run.first.get(),
        last_offset: run.last.get(),
        delivery_count: run.deliveries.into(),
    }
}

/// `None` for another record of the same batch.
pub fn delivered_record(record: v1::Record, acquired: &[AcquiredRecords]) -> Option<DeliveredRecord> {
    let offset = Offset::new(record.offset);
    let run =
        acquired.get(acquired.partition_point(|run| run.last < offset)).filter(|run| run.first <= offset)?;
    Some(DeliveredRecord { record: Some(record), delivery_count: run.deliveries.into() })
}
