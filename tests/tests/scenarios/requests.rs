//! An encoded request for each version of each Kafka API that brokers serve.

use bytes::Bytes;
use vltava_kafka::ApiKey;
use vltava_kafka::client::{Call, decode_response, frame_request};
use vltava_kafka::messages::add_offsets_to_txn_request::AddOffsetsToTxnRequest;
use vltava_kafka::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use vltava_kafka::messages::alter_client_quotas_request::AlterClientQuotasRequest;
use vltava_kafka::messages::alter_configs_request::{self, AlterConfigsRequest};
use vltava_kafka::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use vltava_kafka::messages::alter_share_group_offsets_request::AlterShareGroupOffsetsRequest;
use vltava_kafka::messages::alter_user_scram_credentials_request::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion,
};
use vltava_kafka::messages::api_versions_request::ApiVersionsRequest;
use vltava_kafka::messages::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use vltava_kafka::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use vltava_kafka::messages::create_acls_request::CreateAclsRequest;
use vltava_kafka::messages::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use vltava_kafka::messages::create_topics_request::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use vltava_kafka::messages::delete_acls_request::DeleteAclsRequest;
use vltava_kafka::messages::delete_groups_request::DeleteGroupsRequest;
use vltava_kafka::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use vltava_kafka::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequest;
use vltava_kafka::messages::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use vltava_kafka::messages::describe_acls_request::DescribeAclsRequest;
use vltava_kafka::messages::describe_client_quotas_request::DescribeClientQuotasRequest;
use vltava_kafka::messages::describe_cluster_request::DescribeClusterRequest;
use vltava_kafka::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use vltava_kafka::messages::describe_groups_request::DescribeGroupsRequest;
use vltava_kafka::messages::describe_log_dirs_request::{DescribableLogDirTopic, DescribeLogDirsRequest};
use vltava_kafka::messages::describe_producers_request::{self, DescribeProducersRequest};
use vltava_kafka::messages::describe_quorum_request::{self, DescribeQuorumRequest};
use vltava_kafka::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequest;
use vltava_kafka::messages::describe_topic_partitions_request::{self, DescribeTopicPartitionsRequest};
use vltava_kafka::messages::describe_transactions_request::DescribeTransactionsRequest;
use vltava_kafka::messages::describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest;
use vltava_kafka::messages::elect_leaders_request::{ElectLeadersRequest, TopicPartitions};
use vltava_kafka::messages::end_txn_request::EndTxnRequest;
use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use vltava_kafka::messages::find_coordinator_request::FindCoordinatorRequest;
use vltava_kafka::messages::heartbeat_request::HeartbeatRequest;
use vltava_kafka::messages::incremental_alter_configs_request::{self, IncrementalAlterConfigsRequest};
use vltava_kafka::messages::init_producer_id_request::InitProducerIdRequest;
use vltava_kafka::messages::join_group_request::JoinGroupRequest;
use vltava_kafka::messages::leave_group_request::LeaveGroupRequest;
use vltava_kafka::messages::list_config_resources_request::ListConfigResourcesRequest;
use vltava_kafka::messages::list_groups_request::ListGroupsRequest;
use vltava_kafka::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use vltava_kafka::messages::list_partition_reassignments_request::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsTopics,
};
use vltava_kafka::messages::list_transactions_request::ListTransactionsRequest;
use vltava_kafka::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use vltava_kafka::messages::offset_commit_request::OffsetCommitRequest;
use vltava_kafka::messages::offset_delete_request::OffsetDeleteRequest;
use vltava_kafka::messages::offset_fetch_request::OffsetFetchRequest;
use vltava_kafka::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use vltava_kafka::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use vltava_kafka::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use vltava_kafka::messages::sasl_handshake_request::SaslHandshakeRequest;
use vltava_kafka::messages::share_acknowledge_request::ShareAcknowledgeRequest;
use vltava_kafka::messages::share_fetch_request::ShareFetchRequest;
use vltava_kafka::messages::share_group_describe_request::ShareGroupDescribeRequest;
use vltava_kafka::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use vltava_kafka::messages::sync_group_request::SyncGroupRequest;
use vltava_kafka::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use vltava_kafka::messages::unregister_broker_request::UnregisterBrokerRequest;
use vltava_kafka::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};

/// The id of a broker that does not exist.
const NOBODY: i32 = 99;

/// Kafka's config resource type for topics.
const TOPIC: i8 = 2;

/// A valid request with its length prefix, and a check that bytes decode as its response.
pub struct Frame {
    pub key: ApiKey,
    pub version: i16,
    pub bytes: Vec<u8>,
    pub is_response: fn(i16, Bytes) -> bool,
}

/// A request to append a batch to one partition.
pub fn produce(topic: &str, id: [u8; 16], index: i32, batch: Bytes) -> ProduceRequest {
    let partition_data = vec![PartitionProduceData { index, records: Some(batch) }];
    let topic = TopicProduceData { name: topic.to_owned(), topic_id: id, partition_data };
    ProduceRequest { transactional_id: None, acks: -1, timeout_ms: 30_000, topic_data: vec![topic] }
}

/// All requests, about the first partition of a topic. Lasting changes name a topic that does not exist, or
/// are only validated.
pub fn all(topic: &str, id: [u8; 16], batch: &Bytes) -> Vec<Frame> {
    let mut all = Vec::new();
    let name = || topic.to_owned();
    every(&mut all, &produce(topic, id, 0, batch.clone()));
    let partition = FetchPartition { partition_max_bytes: 1 << 20, ..FetchPartition::default() };
    let topics = vec![FetchTopic { topic: name(), topic_id: id, partitions: vec![partition] }];
    every(&mut all, &FetchRequest { max_wait_ms: 10, min_bytes: 1, topics, ..FetchRequest::default() });
    let partitions = vec![ListOffsetsPartition { timestamp: -1, ..ListOffsetsPartition::default() }];
    let topics = vec![ListOffsetsTopic { name: name(), partitions }];
    every(&mut all, &ListOffsetsRequest { replica_id: -1, topics, ..ListOffsetsRequest::default() });
    let topics = Some(vec![MetadataRequestTopic { name: Some(name()), ..MetadataRequestTopic::default() }]);
    every(&mut all, &MetadataRequest { topics, ..MetadataRequest::default() });
    let (client_software_name, client_software_version) = ("tests".to_owned(), "1".to_owned());
    let named = ApiVersionsRequest { client_software_name, client_software_version, ..Default::default() };
    every(&mut all, &named);
    let configs =
        vec![CreatableTopicConfig { name: "retention.ms".to_owned(), value: Some("1000".to_owned()) }];
    let other = CreatableTopic {
        name: format!("{topic}-2"),
        num_partitions: 1,
        replication_factor: 1,
        configs,
        ..Default::default()
    };
    let only_validated = CreateTopicsRequest { topics: vec![other], timeout_ms: 10_000, validate_only: true };
    every(&mut all, &only_validated);
    let gone = DeleteTopicState { name: Some(format!("{topic}-2")), topic_id: [0; 16] };
    let topic_names = vec![format!("{topic}-2")];
    every(&mut all, &DeleteTopicsRequest { topics: vec![gone], topic_names, timeout_ms: 10_000 });
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 0 }];
    let topics = vec![DeleteRecordsTopic { name: name(), partitions }];
    every(&mut all, &DeleteRecordsRequest { topics, timeout_ms: 10_000 });
    every(&mut all, &InitProducerIdRequest::default());
    let partitions = vec![OffsetForLeaderPartition { current_leader_epoch: -1, ..Default::default() }];
    let topics = vec![OffsetForLeaderTopic { topic: name(), partitions }];
    every(&mut all, &OffsetForLeaderEpochRequest { replica_id: -1, topics });
    configs_of(&mut all, topic);
    groups(&mut all, topic);
    transactions(&mut all, topic);
    access(&mut all);
    let topics = Some(vec![DescribableLogDirTopic { topic: name(), partitions: vec![0] }]);
    every(&mut all, &DescribeLogDirsRequest { topics });
    let more = CreatePartitionsTopic { name: name(), count: 3, assignments: None };
    every(&mut all, &CreatePartitionsRequest { topics: vec![more], timeout_ms: 10_000, validate_only: true });
    let topic_partitions = Some(vec![TopicPartitions { topic: name(), partitions: vec![0] }]);
    every(&mut all, &ElectLeadersRequest { election_type: 0, topic_partitions, timeout_ms: 10_000 });
    let partitions = vec![ReassignablePartition { partition_index: 0, replicas: None }];
    let topics = vec![ReassignableTopic { name: name(), partitions }];
    every(&mut all, &AlterPartitionReassignmentsRequest { topics, ..Default::default() });
    let topics = Some(vec![ListPartitionReassignmentsTopics { name: name(), partition_indexes: vec![0] }]);
    every(&mut all, &ListPartitionReassignmentsRequest { topics, ..Default::default() });
    let partitions = vec![describe_quorum_request::PartitionData { partition_index: 0 }];
    let metadata = "__cluster_metadata".to_owned();
    let topics = vec![describe_quorum_request::TopicData { topic_name: metadata, partitions }];
    every(&mut all, &DescribeQuorumRequest { topics });
    every(&mut all, &DescribeClusterRequest { endpoint_type: 1, ..DescribeClusterRequest::default() });
    let topics = vec![describe_producers_request::TopicRequest { name: name(), partition_indexes: vec![0] }];
    every(&mut all, &DescribeProducersRequest { topics });
    every(&mut all, &UnregisterBrokerRequest { broker_id: NOBODY });
    every(&mut all, &ListConfigResourcesRequest::default());
    let topics = vec![describe_topic_partitions_request::TopicRequest { name: name() }];
    every(
        &mut all,
        &DescribeTopicPartitionsRequest { topics, response_partition_limit: 10, ..Default::default() },
    );
    all
}

/// Requests about a group without members.
fn groups(all: &mut Vec<Frame>, group: &str) {
    let group_id = || group.to_owned();
    every(all, &OffsetCommitRequest { group_id: group_id(), ..Default::default() });
    every(all, &OffsetFetchRequest { group_id: group_id(), ..Default::default() });
    let coordinator_keys = vec![group_id()];
    every(all, &FindCoordinatorRequest { key: group_id(), coordinator_keys, ..Default::default() });
    every(all, &JoinGroupRequest { group_id: group_id(), ..Default::default() });
    every(all, &HeartbeatRequest { group_id: group_id(), ..Default::default() });
    every(all, &LeaveGroupRequest { group_id: group_id(), ..Default::default() });
    every(all, &SyncGroupRequest { group_id: group_id(), ..Default::default() });
    every(all, &DescribeGroupsRequest { groups: vec![group_id()], ..Default::default() });
    every(all, &ListGroupsRequest::default());
    every(all, &DeleteGroupsRequest { groups_names: vec![group_id()] });
    every(all, &OffsetDeleteRequest { group_id: group_id(), ..Default::default() });
    every(all, &ConsumerGroupHeartbeatRequest { group_id: group_id(), ..Default::default() });
    every(all, &ConsumerGroupDescribeRequest { group_ids: vec![group_id()], ..Default::default() });
    every(all, &ShareGroupHeartbeatRequest { group_id: group_id(), ..Default::default() });
    every(all, &ShareGroupDescribeRequest { group_ids: vec![group_id()], ..Default::default() });
    let member_id = || Some("member".to_owned());
    every(
        all,
        &ShareFetchRequest { group_id: Some(group_id()), member_id: member_id(), ..Default::default() },
    );
    every(
        all,
        &ShareAcknowledgeRequest { group_id: Some(group_id()), member_id: member_id(), ..Default::default() },
    );
    every(all, &DescribeShareGroupOffsetsRequest::default());
    every(all, &AlterShareGroupOffsetsRequest { group_id: group_id(), ..Default::default() });
    every(all, &DeleteShareGroupOffsetsRequest { group_id: group_id(), ..Default::default() });
}

/// Requests about logins, ACLs and quotas that change nothing.
fn access(all: &mut Vec<Frame>) {
    every(all, &SaslHandshakeRequest { mechanism: "PLAIN".to_owned() });
    every(all, &SaslAuthenticateRequest::default());
    every(all, &DescribeAclsRequest { resource_type_filter: 1, operation: 1, ..Default::default() });
    every(all, &CreateAclsRequest::default());
    every(all, &DeleteAclsRequest::default());
    every(all, &DescribeClientQuotasRequest::default());
    every(all, &AlterClientQuotasRequest { validate_only: true, ..Default::default() });
    every(all, &DescribeUserScramCredentialsRequest::default());
    let deletions = vec![ScramCredentialDeletion { name: "nobody".to_owned(), mechanism: 1 }];
    every(all, &AlterUserScramCredentialsRequest { deletions, ..Default::default() });
}

/// Requests about an unknown transactional id.
fn transactions(all: &mut Vec<Frame>, topic: &str) {
    let id = || "nobody".to_owned();
    let topics = || vec![AddPartitionsToTxnTopic { name: topic.to_owned(), partitions: vec![0] }];
    let transaction = AddPartitionsToTxnTransaction {
        transactional_id: id(),
        producer_id: 1 << 40,
        topics: topics(),
        ..AddPartitionsToTxnTransaction::default()
    };
    let request = AddPartitionsToTxnRequest {
        transactions: vec![transaction],
        v3_and_below_transactional_id: id(),
        v3_and_below_topics: topics(),
        ..AddPartitionsToTxnRequest::default()
    };
    every(all, &request);
    let (transactional_id, group_id) = (id(), topic.to_owned());
    every(all, &AddOffsetsToTxnRequest { transactional_id, group_id, ..Default::default() });
    let partitions = vec![TxnOffsetCommitRequestPartition::default()];
    let offsets = TxnOffsetCommitRequestTopic { name: topic.to_owned(), partitions, ..Default::default() };
    let request = TxnOffsetCommitRequest {
        transactional_id: id(),
        group_id: topic.to_owned(),
        producer_id: 1 << 40,
        generation_id_or_member_epoch: -1,
        topics: vec![offsets],
        ..TxnOffsetCommitRequest::default()
    };
    every(all, &request);
    every(all, &EndTxnRequest { transactional_id: id(), ..EndTxnRequest::default() });
    let marker = WritableTxnMarker {
        producer_id: 1 << 40,
        topics: vec![WritableTxnMarkerTopic { name: topic.to_owned(), partition_indexes: vec![0] }],
        ..WritableTxnMarker::default()
    };
    every(all, &WriteTxnMarkersRequest { markers: vec![marker] });
    every(all, &DescribeTransactionsRequest { transactional_ids: vec![id()] });
    every(all, &ListTransactionsRequest { duration_filter: -1, ..ListTransactionsRequest::default() });
}

fn configs_of(all: &mut Vec<Frame>, topic: &str) {
    let (resource_type, resource_name) = (TOPIC, topic.to_owned());
    let (name, value) = ("retention.ms".to_owned(), Some("86400000".to_owned()));
    let described = DescribeConfigsResource {
        resource_type,
        resource_name: resource_name.clone(),
        configuration_keys: None,
    };
    let (include_synonyms, include_documentation) = (true, true);
    every(
        all,
        &DescribeConfigsRequest { resources: vec![described], include_synonyms, include_documentation },
    );
    let altered = alter_configs_request::AlterConfigsResource {
        resource_type,
        resource_name: resource_name.clone(),
        configs: vec![alter_configs_request::AlterableConfig { name: name.clone(), value: value.clone() }],
    };
    every(all, &AlterConfigsRequest { resources: vec![altered], validate_only: true });
    let altered = incremental_alter_configs_request::AlterConfigsResource {
        resource_type,
        resource_name,
        configs: vec![incremental_alter_configs_request::AlterableConfig {
            name,
            config_operation: 0,
            value,
        }],
    };
    every(all, &IncrementalAlterConfigsRequest { resources: vec![altered], validate_only: true });
}

fn every<R: Call>(all: &mut Vec<Frame>, request: &R) {
    for version in R::KEY.versions() {
        let bytes = frame_request(version, 1, Some("tests"), request).into_vec().concat();
        let is_response = |version, answer| decode_response::<R>(version, answer).is_ok();
        all.push(Frame { key: R::KEY, version, bytes, is_response });
    }
}
