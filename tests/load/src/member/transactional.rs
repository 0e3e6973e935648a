//! Offsets of the group that are committed with a producer's transaction.

use vltava_kafka::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use vltava_model::Offset;

use super::Member;
use crate::cluster::REQUEST_TIMEOUT;
use crate::transactional::{ProducerIdentity, Version};
use crate::{RequestError, Topic};

impl Member {
    /// Sends offsets of a topic's partitions, which take effect when the transaction is committed.
    pub(crate) async fn send_offsets(
        &mut self,
        (id, producer, version): (&str, ProducerIdentity, Version),
        topic: &Topic,
        offsets: &[(usize, Offset)],
    ) -> Result<(), RequestError> {
        let partition = |(index, offset): &(usize, Offset)| TxnOffsetCommitRequestPartition {
            partition_index: *index as i32,
            committed_offset: offset.get() as i64,
            ..TxnOffsetCommitRequestPartition::default()
        };
        let topic = TxnOffsetCommitRequestTopic {
            name: topic.name.clone(),
            partitions: offsets.iter().map(partition).collect(),
            ..TxnOffsetCommitRequestTopic::default()
        };
        let request = TxnOffsetCommitRequest {
            transactional_id: id.to_owned(),
            group_id: self.group.clone(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            generation_id_or_member_epoch: self.generation,
            member_id: self.id.clone(),
            group_instance_id: self.instance_id.clone(),
            topics: vec![topic],
        };
        let response =
            self.call(version.txn_offset_commit_version(), &request, REQUEST_TIMEOUT, |response| {
                let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
                partitions.map(|result| result.error_code).find(|code| *code != 0).unwrap_or(0)
            });
        let response = response.await?;
        let reported: usize = response.topics.iter().map(|topic| topic.partitions.len()).sum();
        if reported < offsets.len() {
            return Err(RequestError::InvalidResponse("TxnOffsetCommit: a partition is missing".to_owned()));
        }
        Ok(())
    }
}
