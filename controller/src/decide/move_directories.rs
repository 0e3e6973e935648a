//! Commits moves of replicas between the log directories of a broker (ADR 54).
//!
//! The broker has two identical copies, and pauses the replica until the leader epoch rises. So a request with the
//! current partition epoch always raises the leader epoch, even if the replica has to stay where it is.

use std::collections::BTreeSet;

use vltava_metadata::{PartitionImage, record};
use vltava_model::{BrokerEpoch, DirectoryId, ErrorCode, NodeId, PartitionIndex, TopicId, TopicPartition};
use vltava_proto::v1::{
    MetadataRecord, MoveDirectoriesRequest, MoveDirectoriesResponse, MovedReplica, ReplicaReportResult,
};

use super::{Decision, Refusal, View};

struct DirectorySwap {
    partition: TopicPartition,
    partition_epoch: u32,
    source: DirectoryId,
    target: DirectoryId,
}

/// Changes the directories of replicas, and keeps leaders, ISRs and ELRs. Each succeeds or fails by itself.
///
/// # Errors
/// STALE_BROKER_EPOCH;  INVALID_REQUEST for a malformed id or a repeated partition.
pub fn decide(
    view: &View,
    request: &MoveDirectoriesRequest,
) -> Result<Decision<MoveDirectoriesResponse>, Refusal> {
    let node = NodeId::new(request.broker_id);
    view.check_epoch(node, BrokerEpoch::new(request.broker_epoch))?;
    let mut seen = BTreeSet::new();
    let mut records = Vec::new();
    let mut results = Vec::new();
    for replica in &request.replicas {
        let swap = read(replica).filter(|swap| seen.insert(swap.partition)).ok_or_else(|| {
            Refusal::new(
                ErrorCode::InvalidRequest,
                "each move needs ids of 16 bytes and a different partition",
            )
        })?;
        results.push(ReplicaReportResult {
            error: apply(view, node, &swap, &mut records).err().map(Into::into),
        });
    }
    let mut decision =
        Decision { records, response: MoveDirectoriesResponse { results, metadata_offset: 0 } };
    decision.response.metadata_offset = decision.offset_after(view).get();
    Ok(decision)
}

fn read(replica: &MovedReplica) -> Option<DirectorySwap> {
    let assignment = replica.assignment.as_ref()?;
    let topic = TopicId::from_slice(&assignment.topic_id)?;
    Some(DirectorySwap {
        partition: TopicPartition::new(topic, PartitionIndex::new(assignment.partition)),
        partition_epoch: replica.partition_epoch,
        source: DirectoryId::from_slice(&replica.source_directory_id)?,
        target: DirectoryId::from_slice(&assignment.directory_id)?,
    })
}

fn apply(
    view: &View,
    node: NodeId,
    swap: &DirectorySwap,
    records: &mut Vec<MetadataRecord>,
) -> Result<(), Refusal> {
    let DirectorySwap { partition, partition_epoch, source, target } = *swap;
    let unknown = || {
        let what = format!("broker {node} holds no replica of partition {partition}");
        Refusal::new(ErrorCode::UnknownTopicOrPartition, what)
    };
    let before = view.image.partition(partition).ok_or_else(unknown)?;
    let position = before.replicas.iter().position(|replica| *replica == node).ok_or_else(unknown)?;
    if before.partition_epoch.get() != partition_epoch {
        let what = format!("the partition epoch is {}, not {partition_epoch}", before.partition_epoch);
        return Err(Refusal::new(ErrorCode::InvalidUpdateVersion, what));
    }
    let mut after = PartitionImage {
        leader_epoch: before.leader_epoch.next(),
        partition_epoch: before.partition_epoch.next(),
        ..PartitionImage::clone(before)
    };
    let works = |id| view.image.broker(node).is_some_and(|broker| broker.serves_directory(Some(id)));
    let result = if before.directory_of(node) != Some(source) {
        Err(Refusal::new(ErrorCode::InvalidRequest, format!("the replica is not in directory {source}")))
    } else if works(source) && works(target) {
        after.directories[position] = Some(target);
        Ok(())
    } else {
        Err(Refusal::new(ErrorCode::KafkaStorageError, format!("directory {source} or {target} is offline")))
    };
    records.push(record::partition(partition, &after));
    result
}
