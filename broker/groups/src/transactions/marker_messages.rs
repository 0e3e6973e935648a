//! Encodes and decodes the marker requests between brokers.

use vltava_broker_core::requests::markers::{MarkerSpec, MarkerTarget};
use vltava_commitlog::log::EpochRule;
use vltava_model::batch::{EndMarker, TransactionResult};
use vltava_model::{
    ErrorCode, LeaderEpoch, PartitionIndex, ProducerEpoch, ProducerId, TopicId, TopicPartition,
};
use vltava_proto::v1::{EndTransactionRequest, TransactionPartition};

pub(super) fn encode(end: MarkerSpec, targets: &[MarkerTarget]) -> EndTransactionRequest {
    let EndMarker { producer, epoch, result, coordinator_epoch } = end.marker;
    EndTransactionRequest {
        producer_id: producer.get(),
        producer_epoch: epoch.get().into(),
        commits: result == TransactionResult::Commit,
        epoch_has_risen: end.rule == EpochRule::Raised,
        coordinator_epoch: coordinator_epoch.get(),
        partitions: targets.iter().map(encode_target).collect(),
        attempt: end.attempt,
        relay_to: None,
    }
}

/// Returns `None` if the request is malformed.
pub fn decode(request: &EndTransactionRequest) -> Option<(MarkerSpec, Vec<MarkerTarget>)> {
    let marker = EndMarker {
        producer: ProducerId::new(request.producer_id),
        epoch: epoch(request.producer_epoch)?,
        result: if request.commits { TransactionResult::Commit } else { TransactionResult::Abort },
        coordinator_epoch: LeaderEpoch::new(request.coordinator_epoch),
    };
    let rule = if request.epoch_has_risen { EpochRule::Raised } else { EpochRule::Kept };
    let targets = request.partitions.iter().map(decode_target).collect::<Option<_>>()?;
    Some((MarkerSpec { marker, rule, attempt: request.attempt }, targets))
}

fn encode_target(target: &MarkerTarget) -> TransactionPartition {
    TransactionPartition {
        topic_id: target.partition.topic.to_wire(),
        partition: target.partition.partition.get(),
        leader_epoch: target.leader_epoch.map(LeaderEpoch::get),
    }
}

fn decode_target(target: &TransactionPartition) -> Option<MarkerTarget> {
    let topic = TopicId::from_slice(&target.topic_id)?;
    Some(MarkerTarget {
        partition: TopicPartition::new(topic, PartitionIndex::new(target.partition)),
        leader_epoch: target.leader_epoch.map(LeaderEpoch::new),
    })
}

/// The number of a partition's error; 0 for none.
pub fn to_code(result: Result<(), ErrorCode>) -> i32 {
    result.map_or_else(|code| code.number().into(), |()| 0)
}

pub(super) fn read_code(number: i32) -> Result<(), ErrorCode> {
    if number == 0 {
        return Ok(());
    }
    let code = i16::try_from(number).ok().and_then(ErrorCode::from_number);
    Err(code.unwrap_or(ErrorCode::UnknownServerError))
}

/// A producer's epoch, which Kafka's formats keep below 2^15.
pub fn epoch(number: u32) -> Option<ProducerEpoch> {
    let epoch = u16::try_from(number).ok().filter(|epoch| *epoch <= i16::MAX as u16)?;
    Some(ProducerEpoch::new(epoch))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_requests_and_error_codes_round_trip() {
        let marker = EndMarker {
            producer: ProducerId::new(1 << 40),
            epoch: ProducerEpoch::new(3),
            result: TransactionResult::Commit,
            coordinator_epoch: LeaderEpoch::new(9),
        };
        let partition = TopicPartition::new(TopicId::new(5), PartitionIndex::new(2));
        let targets =
            vec![partition.into(), MarkerTarget { partition, leader_epoch: Some(LeaderEpoch::ZERO) }];
        for (rule, attempt) in [(EpochRule::Kept, Some(0)), (EpochRule::Raised, None)] {
            let end = MarkerSpec { marker, rule, attempt };
            let request = encode(end, &targets);
            assert_eq!(decode(&request), Some((end, targets.clone())));
            assert_eq!(decode(&EndTransactionRequest { producer_epoch: 40_000, ..request }), None);
        }
        for result in [Ok(()), Err(ErrorCode::InvalidProducerEpoch), Err(ErrorCode::NotEnoughReplicas)] {
            assert_eq!(read_code(to_code(result)), result);
        }
        assert_eq!(read_code(i32::MAX), Err(ErrorCode::UnknownServerError));
    }
}
