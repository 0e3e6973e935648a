//! DescribeQuorum: the controllers, presented as the single partition of Kafka's metadata log.

use std::collections::BTreeSet;

use vltava_broker_core::requests::admin;
use vltava_kafka::messages::describe_quorum_request::DescribeQuorumRequest;
use vltava_kafka::messages::describe_quorum_response::{
    DescribeQuorumResponse, Listener, Node, PartitionData, ReplicaState, TopicData,
};
use vltava_model::{Address, ErrorCode};
use vltava_proto::v1::{self, QuorumReplica};

use super::context::Context;
use super::errors::{self, NONE};

const METADATA_TOPIC: &str = "__cluster_metadata";

/// Any other topic or partition is reported as unknown.
pub async fn describe(context: &Context, request: DescribeQuorumRequest) -> DescribeQuorumResponse {
    let requested = v1::DescribeQuorumRequest {};
    let quorum = match admin::describe_quorum(&context.state, &context.caller, requested).await {
        Ok(quorum) => quorum,
        Err(refusal) => {
            let error_code = errors::code(&refusal);
            let error_message = Some(refusal.message);
            return DescribeQuorumResponse { error_code, error_message, ..DescribeQuorumResponse::default() };
        }
    };
    let describe = |topic: &str, index: i32| {
        if topic != METADATA_TOPIC || index != 0 {
            return PartitionData {
                partition_index: index,
                error_code: ErrorCode::UnknownTopicOrPartition.number(),
                error_message: None,
                ..PartitionData::default()
            };
        }
        PartitionData {
            partition_index: index,
            error_code: NONE,
            error_message: None,
            leader_id: quorum.leader_id.map_or(-1, |id| id as i32),
            leader_epoch: i32::try_from(quorum.leader_epoch).unwrap_or(i32::MAX),
            high_watermark: i64::try_from(quorum.high_watermark).unwrap_or(i64::MAX),
            current_voters: quorum.voters.iter().map(replica).collect(),
            observers: quorum.observers.iter().map(replica).collect(),
        }
    };
    let topics = request.topics.into_iter().map(|topic| TopicData {
        partitions: topic
            .partitions
            .iter()
            .map(|of| describe(&topic.topic_name, of.partition_index))
            .collect(),
        topic_name: topic.topic_name,
    });
    // Node ids are map keys in Kafka, but a voter's replacement has the voter's id.
    let mut seen = BTreeSet::new();
    let replicas = quorum.voters.iter().chain(&quorum.observers).filter(|replica| seen.insert(replica.id));
    DescribeQuorumResponse {
        error_message: None,
        topics: topics.collect(),
        nodes: replicas.filter_map(node).collect(),
        ..DescribeQuorumResponse::default()
    }
}

fn replica(replica: &QuorumReplica) -> ReplicaState {
    ReplicaState {
        replica_id: replica.id as i32,
        replica_directory_id: replica.directory_id.as_ref().try_into().unwrap_or([0; 16]),
        log_end_offset: replica.log_end_offset.map_or(-1, |end| i64::try_from(end).unwrap_or(i64::MAX)),
        ..ReplicaState::default()
    }
}

fn node(replica: &QuorumReplica) -> Option<Node> {
    let Address { host, port } = Address::parse(&replica.address).ok()?;
    let listeners = vec![Listener { name: "CONTROLLER".to_owned(), host, port }];
    Some(Node { node_id: replica.id as i32, listeners })
}
