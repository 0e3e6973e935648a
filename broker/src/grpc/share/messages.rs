//! Converts the messages of a member's stream.

use vltava_coordinator::share_partition::{AcknowledgeType, Acknowledgement, AcquiredRecords};
use vltava_model::{ErrorCode, Offset, Refusal, TopicPartition};
use vltava_proto::v1::{
    self, AcknowledgedRange, AcquiredRange, DeliveredRecord, SharedPartition, SharedPartitionError,
};

use crate::grpc::partition_with_id;

pub fn invalid(why: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, why)
}

pub fn partition(named: &SharedPartition) -> Result<TopicPartition, Refusal> {
    partition_with_id(&named.topic_id, named.partition)
}

pub fn partition_to_proto(partition: TopicPartition) -> SharedPartition {
    let topic_id = partition.topic.to_bytes().to_vec().into();
    SharedPartition { topic_id, partition: partition.partition.get(), topic: String::new() }
}

pub fn partition_error(partition: TopicPartition, refusal: Refusal) -> SharedPartitionError {
    SharedPartitionError { partition: Some(partition_to_proto(partition)), error: Some(refusal.into()) }
}

pub fn acknowledgement(range: &AcknowledgedRange) -> Result<Acknowledgement, Refusal> {
    let acknowledge_type = match range.r#type() {
        v1::AcknowledgeType::Accept => AcknowledgeType::Accept,
        v1::AcknowledgeType::Release => AcknowledgeType::Release,
        v1::AcknowledgeType::Reject => AcknowledgeType::Reject,
        v1::AcknowledgeType::Renew => AcknowledgeType::Renew,
        v1::AcknowledgeType::Unspecified => {
            return Err(invalid(format!("an acknowledgement's type is 1 to 4, not {}", range.r#type)));
        }
    };
    let (first, last) = (Offset::new(range.first_offset), Offset::new(range.last_offset));
    Ok(Acknowledgement { first, last, types: vec![acknowledge_type] })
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
