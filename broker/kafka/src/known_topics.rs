//! Checks whether this broker's metadata has the topics and partitions that a request names.

use vltava_broker_core::requests::{Caller, Operation, Resource, TopicRef, may, target};
use vltava_kafka::Request;
use vltava_metadata::Image;
use vltava_model::{PartitionIndex, TopicId};

use super::apis::unsupported_request;

/// The config resource type of topics.
const TOPIC: i8 = 2;

/// Whether `image` has all topics and partitions that a request names. Requests that go to the controller are
/// checked there. A topic that the caller may not describe counts as known: the response time must not reveal
/// whether it exists.
pub fn are_known(image: &Image, caller: &Caller, request: &Request) -> bool {
    let is_known = |name: &str, id: &[u8; 16], partition: Option<i32>| {
        let id = TopicId::from_slice(id).filter(|_| *id != [0; 16]);
        let partition = partition.and_then(|index| u32::try_from(index).ok()).map(PartitionIndex::new);
        target::is_known(image, TopicRef { id, name }, partition)
            || id.is_none() && !may(caller, Operation::Describe, &Resource::Topic(name))
    };
    let is_named = |name: &str, partition: i32| is_known(name, &[0; 16], Some(partition));
    match request {
        Request::Produce(request) => request.topic_data.iter().all(|topic| {
            let mut partitions = topic.partition_data.iter();
            partitions.all(|partition| is_known(&topic.name, &topic.topic_id, Some(partition.index)))
        }),
        Request::Fetch(request) => request.topics.iter().all(|topic| {
            // Partitions are numbered without gaps, and a consumer may name hundreds in every request.
            let last = topic.partitions.iter().map(|partition| partition.partition).max();
            last.is_none() || is_known(&topic.topic, &topic.topic_id, last)
        }),
        Request::ShareFetch(request) => request.topics.iter().all(|topic| {
            topic
                .partitions
                .iter()
                .all(|partition| is_known("", &topic.topic_id, Some(partition.partition_index)))
        }),
        Request::AlterShareGroupOffsets(request) => request.topics.iter().all(|topic| {
            topic.partitions.iter().all(|partition| is_named(&topic.topic_name, partition.partition_index))
        }),
        Request::StreamsGroupHeartbeat(request) => {
            let subtopologies = request.topology.iter().flat_map(|topology| &topology.subtopologies);
            subtopologies.flat_map(|it| &it.source_topics).all(|name| is_known(name, &[0; 16], None))
        }
        Request::ListOffsets(request) => request.topics.iter().all(|topic| {
            topic.partitions.iter().all(|partition| is_named(&topic.name, partition.partition_index))
        }),
        Request::OffsetForLeaderEpoch(request) => request.topics.iter().all(|topic| {
            topic.partitions.iter().all(|partition| is_named(&topic.topic, partition.partition))
        }),
        Request::OffsetDelete(request) => request.topics.iter().all(|topic| {
            topic.partitions.iter().all(|partition| is_named(&topic.name, partition.partition_index))
        }),
        Request::DeleteRecords(request) => request.topics.iter().all(|topic| {
            topic.partitions.iter().all(|partition| is_named(&topic.name, partition.partition_index))
        }),
        Request::DescribeProducers(request) => request
            .topics
            .iter()
            .all(|topic| topic.partition_indexes.iter().all(|partition| is_named(&topic.name, *partition))),
        Request::Metadata(request) => request
            .topics
            .iter()
            .flatten()
            .all(|topic| is_known(topic.name.as_deref().unwrap_or_default(), &topic.topic_id, None)),
        Request::DescribeTopicPartitions(request) => {
            request.topics.iter().all(|topic| is_known(&topic.name, &[0; 16], None))
        }
        Request::DescribeConfigs(request) => {
            let mut topics = request.resources.iter().filter(|resource| resource.resource_type == TOPIC);
            topics.all(|topic| is_known(&topic.resource_name, &[0; 16], None))
        }
        // The controller checks these, or their handlers wait for the metadata.
        Request::CreateTopics(_)
        | Request::DeleteTopics(_)
        | Request::AlterConfigs(_)
        | Request::AlterReplicaLogDirs(_)
        | Request::CreatePartitions(_)
        | Request::ElectLeaders(_)
        | Request::IncrementalAlterConfigs(_)
        | Request::AlterPartitionReassignments(_)
        | Request::ListPartitionReassignments(_)
        | Request::AddPartitionsToTxn(_)
        | Request::VltavaExport(_) => true,
        // These name no topics, or are answered from the metadata that this broker already has.
        Request::OffsetCommit(_)
        | Request::OffsetFetch(_)
        | Request::FindCoordinator(_)
        | Request::JoinGroup(_)
        | Request::Heartbeat(_)
        | Request::LeaveGroup(_)
        | Request::SyncGroup(_)
        | Request::DescribeGroups(_)
        | Request::ListGroups(_)
        | Request::SaslHandshake(_)
        | Request::ApiVersions(_)
        | Request::InitProducerId(_)
        | Request::AddOffsetsToTxn(_)
        | Request::EndTxn(_)
        | Request::WriteTxnMarkers(_)
        | Request::TxnOffsetCommit(_)
        | Request::DescribeAcls(_)
        | Request::CreateAcls(_)
        | Request::DeleteAcls(_)
        | Request::DescribeLogDirs(_)
        | Request::CreateDelegationToken(_)
        | Request::RenewDelegationToken(_)
        | Request::ExpireDelegationToken(_)
        | Request::DescribeDelegationToken(_)
        | Request::SaslAuthenticate(_)
        | Request::DeleteGroups(_)
        | Request::DescribeClientQuotas(_)
        | Request::AlterClientQuotas(_)
        | Request::DescribeUserScramCredentials(_)
        | Request::AlterUserScramCredentials(_)
        | Request::DescribeQuorum(_)
        | Request::DescribeCluster(_)
        | Request::UpdateFeatures(_)
        | Request::UnregisterBroker(_)
        | Request::DescribeTransactions(_)
        | Request::ListTransactions(_)
        | Request::ConsumerGroupHeartbeat(_)
        | Request::ConsumerGroupDescribe(_)
        | Request::GetTelemetrySubscriptions(_)
        | Request::PushTelemetry(_)
        | Request::ListConfigResources(_)
        | Request::ShareGroupHeartbeat(_)
        | Request::ShareGroupDescribe(_)
        | Request::StreamsGroupDescribe(_)
        | Request::ShareAcknowledge(_)
        | Request::DescribeShareGroupOffsets(_)
        | Request::DeleteShareGroupOffsets(_)
        | unsupported_request!() => true,
    }
}
