//! OffsetCommit and TxnOffsetCommit. Each partition succeeds or fails independently.

use std::time::Duration;

use vltava_broker_core::requests::{Operation, TopicRef};
use vltava_broker_groups::groups::offset_changes;
use vltava_broker_groups::transactions::group_offsets::{self, Transaction};
use vltava_coordinator::transactions::Version;
use vltava_coordinator::{Commit, CommitOffset, GroupId, OffsetKey};
use vltava_kafka::messages::offset_commit_request::OffsetCommitRequest;
use vltava_kafka::messages::offset_commit_response::{
    OffsetCommitResponse, OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use vltava_kafka::messages::txn_offset_commit_request::TxnOffsetCommitRequest;
use vltava_kafka::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use vltava_model::{ErrorCode, LeaderEpoch, Offset, TopicId, TopicPartition};

use super::{ResolvedTopic, instance, member, topic};
use crate::context::Context;
use crate::errors::{self, NONE};
use crate::fields::partition;
use crate::transactions::producer;

/// The first version of OffsetCommit that names topics by id.
const BY_ID: i16 = 10;
/// The first version of TxnOffsetCommit that does.
const BY_ID_IN_TRANSACTION: i16 = 6;
/// The first version of TxnOffsetCommit that adds the group's partition to the transaction.
const ADDS_PARTITION: i16 = 5;

/// One partition of a request.
struct PartitionCommit<'a> {
    index: i32,
    offset: i64,
    leader_epoch: i32,
    metadata: Option<&'a str>,
}

/// The partitions of a request.
#[derive(Default)]
struct CommitPartitions {
    /// The offsets that can be committed.
    offsets: Vec<CommitOffset>,
    /// For each partition: its error code, or its index in `offsets`.
    indexes: Vec<Result<usize, i16>>,
}

impl CommitPartitions {
    /// Adds the partitions of one topic.
    fn add<'a>(
        &mut self,
        context: &Context,
        requested: TopicRef<'_>,
        commits: impl Iterator<Item = PartitionCommit<'a>>,
    ) {
        let found = topic(context, Operation::Read, requested);
        for requested in commits {
            let offset =
                found.as_ref().map_err(errors::code).and_then(|topic| offset(context, topic, &requested));
            self.indexes.push(offset.map(|offset| {
                self.offsets.push(offset);
                self.offsets.len() - 1
            }));
        }
    }
}

/// Collects the partitions of either request: both have the same fields, in different types.
macro_rules! partitions {
    ($context:expr, $topics:expr, $by_id:expr) => {{
        let mut partitions = CommitPartitions::default();
        for requested in $topics {
            let id = TopicId::from_slice(&requested.topic_id).filter(|_| $context.version >= $by_id);
            let commits = requested.partitions.iter().map(|requested| PartitionCommit {
                index: requested.partition_index,
                offset: requested.committed_offset,
                leader_epoch: requested.committed_leader_epoch,
                metadata: requested.committed_metadata.as_deref(),
            });
            partitions.add($context, TopicRef { id, name: &requested.name }, commits);
        }
        partitions
    }};
}

/// Builds the topics of either response, with each partition's error code.
macro_rules! response_topics {
    ($topics:expr, $codes:expr, $topic:ident, $partition:ident) => {{
        let mut codes = $codes;
        let topics = $topics.into_iter().map(|requested| $topic {
            name: requested.name,
            topic_id: requested.topic_id,
            partitions: (requested.partitions.iter().zip(&mut codes))
                .map(|(requested, error_code)| $partition {
                    partition_index: requested.partition_index,
                    error_code,
                })
                .collect(),
        });
        topics.collect()
    }};
}

/// Authorisation errors for the group or the transactional id take precedence over those for topics.
const FORBIDDEN: [i16; 2] =
    [ErrorCode::GroupAuthorizationFailed.number(), ErrorCode::TransactionalIdAuthorizationFailed.number()];

/// The error code of each partition, in request order.
fn codes(
    indexes: Vec<Result<usize, i16>>,
    committed: Result<Vec<Result<(), ErrorCode>>, i16>,
) -> impl Iterator<Item = i16> {
    indexes.into_iter().map(move |index| match (index, &committed) {
        (_, Err(code)) if FORBIDDEN.contains(code) => *code,
        (Err(code), _) => code,
        (Ok(_), Err(code)) => *code,
        (Ok(at), Ok(results)) => results[at].map_or_else(ErrorCode::number, |()| NONE),
    })
}

fn offset(
    context: &Context,
    topic: &ResolvedTopic,
    requested: &PartitionCommit<'_>,
) -> Result<CommitOffset, i16> {
    let index = partition(requested.index).map_err(|refusal| errors::code(&refusal))?;
    if context.state.image().partition(TopicPartition::new(topic.id, index)).is_none() {
        return Err(ErrorCode::UnknownTopicOrPartition.number());
    }
    Ok(CommitOffset {
        key: OffsetKey { topic: topic.name.clone(), partition: index },
        topic_id: Some(topic.id),
        // Kafka stores a negative offset and reads it back as none, so that clients apply their reset policy.
        offset: u64::try_from(requested.offset).ok().map(Offset::new),
        leader_epoch: u32::try_from(requested.leader_epoch).ok().map(LeaderEpoch::new),
        metadata: requested.metadata.unwrap_or_default().into(),
    })
}

pub async fn commit(context: &Context, request: OffsetCommitRequest) -> OffsetCommitResponse {
    let partitions = partitions!(context, &request.topics, BY_ID);
    let commit = Commit {
        member: member(&request.member_id),
        instance: instance(request.group_instance_id),
        generation: Some(request.generation_id_or_member_epoch).filter(|epoch| *epoch >= 0),
        retention: u64::try_from(request.retention_time_ms).ok().map(Duration::from_millis),
        offsets: partitions.offsets,
    };
    let group = GroupId::from(request.group_id);
    let committed = offset_changes::commit(context.groups(), &context.caller, &group, commit);
    let committed = match committed.await {
        Ok(Ok(results)) => Ok(results),
        Ok(Err(code)) => Err(code.number()),
        Err(refusal) => Err(errors::code(&refusal)),
    };
    let codes = codes(partitions.indexes, committed);
    let topics =
        response_topics!(request.topics, codes, OffsetCommitResponseTopic, OffsetCommitResponsePartition);
    OffsetCommitResponse { topics, ..OffsetCommitResponse::default() }
}

/// Commits offsets that take effect when the producer's transaction commits.
pub async fn commit_in_transaction(
    context: &Context,
    request: TxnOffsetCommitRequest,
) -> TxnOffsetCommitResponse {
    let partitions = partitions!(context, &request.topics, BY_ID_IN_TRANSACTION);
    let committed = match producer(request.producer_id, request.producer_epoch) {
        Ok(producer) => {
            let transaction = Transaction {
                id: request.transactional_id.into(),
                producer,
                version: if context.version >= ADDS_PARTITION { Version::V2 } else { Version::V1 },
            };
            let commit = Commit {
                member: member(&request.member_id),
                instance: instance(request.group_instance_id),
                generation: Some(request.generation_id_or_member_epoch).filter(|epoch| *epoch >= 0),
                retention: None,
                offsets: partitions.offsets,
            };
            let group = request.group_id.into();
            let committed =
                group_offsets::commit(context.transactions(), &context.caller, &group, &transaction, commit);
            committed.await.inspect_err(|refusal| context.close_if_stale(refusal))
        }
        Err(refusal) => Err(refusal),
    };
    let committed = committed.map_err(|refusal| errors::code(&refusal));
    let codes = codes(partitions.indexes, committed);
    let topics = response_topics!(
        request.topics,
        codes,
        TxnOffsetCommitResponseTopic,
        TxnOffsetCommitResponsePartition
    );
    TxnOffsetCommitResponse { topics, ..TxnOffsetCommitResponse::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_partition_has_its_own_code_and_valid_ones_get_the_groups_error() {
        let indexes = || vec![Ok(1), Err(3), Ok(0)];
        let results = Ok(vec![Ok(()), Err(ErrorCode::OffsetMetadataTooLarge)]);
        assert_eq!(codes(indexes(), results).collect::<Vec<_>>(), [12, 3, 0]);
        assert_eq!(codes(indexes(), Err(16)).collect::<Vec<_>>(), [16, 3, 16]);
        assert_eq!(codes(indexes(), Err(30)).collect::<Vec<_>>(), [30, 30, 30], "the group is forbidden");
    }
}
