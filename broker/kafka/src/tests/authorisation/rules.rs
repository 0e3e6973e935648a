//! A request for each API, and the permissions that it needs.

#![allow(clippy::needless_update, reason = "some requests have few fields")]

use std::fmt::Debug;

use bytes::Bytes;
use vltava_broker_core::requests::{Operation, Resource};
use vltava_kafka::ApiKey;
use vltava_kafka::client::{Call, decode_response, frame_request};
use vltava_model::access::acl::ANY;
use vltava_model::{ErrorCode, TopicId};

use super::broker::{
    COUNTERS, Grant, IDLE, KNOWN, ORDERS, READERS, SHARERS, WORKERS, batch, commit, join, join_share_group,
    join_streams_group, text,
};

/// A topic that does not exist.
const NEW: Resource<'static> = Resource::Topic("new");
/// An unused transactional id.
const WRITER: Resource<'static> = Resource::TransactionalId("writer");
const CLUSTER: Resource<'static> = Resource::Cluster;

/// Any one of these permissions, and what the response looks like without them.
pub(super) struct Requirement(pub(super) &'static [Grant], pub(super) Denial);

pub(super) enum Denial {
    /// The response has this error.
    Refused(ErrorCode),
    /// The response omits this name.
    Hidden(&'static str),
}

/// The authorisation errors.
pub(super) const REFUSALS: [ErrorCode; 4] = [
    ErrorCode::TopicAuthorizationFailed,
    ErrorCode::GroupAuthorizationFailed,
    ErrorCode::TransactionalIdAuthorizationFailed,
    ErrorCode::ClusterAuthorizationFailed,
];

impl Denial {
    pub(super) fn matches(&self, response: &str) -> bool {
        match self {
            Self::Refused(code) => {
                let codes = response.split("error_code: ").skip(1);
                let number = |rest: &str| -> String {
                    rest.chars()
                        .take_while(|character| *character == '-' || character.is_ascii_digit())
                        .collect()
                };
                codes.map(number).any(|number| number == code.number().to_string())
            }
            Self::Hidden(name) => !response.contains(&format!("{name:?}")),
        }
    }
}

fn topic(grants: &'static [Grant]) -> Requirement {
    Requirement(grants, Denial::Refused(ErrorCode::TopicAuthorizationFailed))
}

fn group(grants: &'static [Grant]) -> Requirement {
    Requirement(grants, Denial::Refused(ErrorCode::GroupAuthorizationFailed))
}

fn id(grants: &'static [Grant]) -> Requirement {
    Requirement(grants, Denial::Refused(ErrorCode::TransactionalIdAuthorizationFailed))
}

fn cluster(grants: &'static [Grant]) -> Requirement {
    Requirement(grants, Denial::Refused(ErrorCode::ClusterAuthorizationFailed))
}

fn hides(name: &'static str, grants: &'static [Grant]) -> Requirement {
    Requirement(grants, Denial::Hidden(name))
}

/// A request and its requirements.
pub(super) struct Rule {
    pub(super) key: ApiKey,
    pub(super) version: i16,
    /// Without the length prefix.
    pub(super) frame: Bytes,
    /// Decodes the response into its `Debug` text.
    pub(super) show: fn(i16, Bytes) -> String,
    pub(super) requirements: Vec<Requirement>,
}

pub(super) fn rule<R: Call<Response: Debug>>(
    version: i16,
    request: R,
    requirements: impl Into<Vec<Requirement>>,
) -> Rule {
    let frame = Bytes::from(frame_request(version, 1, Some("test"), &request).into_vec().concat());
    let show = |version, response| {
        let (_, response) = decode_response::<R>(version, response).expect("the response decodes");
        format!("{response:?}")
    };
    Rule { key: R::KEY, version, frame: frame.slice(4..), show, requirements: requirements.into() }
}

pub(super) fn rules() -> Vec<Rule> {
    let mut all = data_rules();
    all.extend(group_rules());
    all.extend(share_group_rules());
    all.extend(transaction_rules());
    all.extend(topic_rules());
    all.extend(cluster_rules());
    all.extend(broker_rules());
    all
}

fn data_rules() -> Vec<Rule> {
    use Operation::{Delete, Describe, Read, Write};
    let produce = |version, transactional_id: Option<String>, records| {
        let data = message!(produce_request::PartitionProduceData { records: records });
        let topic =
            message!(produce_request::TopicProduceData { name: text(ORDERS), partition_data: vec![data] });
        let requirements = match &transactional_id {
            None => vec![self::topic(&[(Write, ORDERS)])],
            Some(_) => vec![self::topic(&[(Write, ORDERS)]), id(&[(Write, WRITER)])],
        };
        let topic_data = vec![topic];
        rule(
            version,
            message!(produce_request::ProduceRequest {
                acks: -1,
                topic_data: topic_data,
                transactional_id: transactional_id
            }),
            requirements,
        )
    };
    let fetch =
        message!(fetch_request::FetchTopic { topic: text(ORDERS), partitions: vec![Default::default()] });
    let offsets = message!(list_offsets_request::ListOffsetsTopic {
        name: text(ORDERS),
        partitions: vec![Default::default()]
    });
    let epochs = message!(offset_for_leader_epoch_request::OffsetForLeaderTopic {
        topic: text(ORDERS),
        partitions: vec![Default::default()],
    });
    let deleted = message!(delete_records_request::DeleteRecordsTopic {
        name: text(ORDERS),
        partitions: vec![Default::default()],
    });
    let producers =
        message!(describe_producers_request::TopicRequest { name: text(ORDERS), partition_indexes: vec![0] });
    vec![
        produce(9, None, batch(false)),
        produce(11, Some(text(WRITER)), batch(true)),
        rule(
            12,
            message!(fetch_request::FetchRequest { replica_id: -1, topics: vec![fetch] }),
            [topic(&[(Read, ORDERS)])],
        ),
        rule(
            7,
            message!(list_offsets_request::ListOffsetsRequest { topics: vec![offsets] }),
            [topic(&[(Describe, ORDERS)])],
        ),
        rule(
            4,
            message!(offset_for_leader_epoch_request::OffsetForLeaderEpochRequest { topics: vec![epochs] }),
            [topic(&[(Describe, ORDERS)])],
        ),
        rule(
            2,
            message!(delete_records_request::DeleteRecordsRequest { topics: vec![deleted] }),
            [topic(&[(Delete, ORDERS)])],
        ),
        rule(
            0,
            message!(describe_producers_request::DescribeProducersRequest { topics: vec![producers] }),
            [topic(&[(Read, ORDERS)])],
        ),
    ]
}

fn group_rules() -> Vec<Rule> {
    use Operation::{Delete, Describe, Read};
    let member = || "member".to_owned();
    let fetch = |topics| {
        message!(offset_fetch_request::OffsetFetchRequestGroup { group_id: text(WORKERS), topics: topics })
    };
    let orders = message!(offset_fetch_request::OffsetFetchRequestTopics {
        name: text(ORDERS),
        partition_indexes: vec![0]
    });
    // Nothing was committed there, so the group stays.
    let partition = message!(offset_delete_request::OffsetDeleteRequestPartition { partition_index: 7 });
    let uncommitted = message!(offset_delete_request::OffsetDeleteRequestTopic {
        name: text(ORDERS),
        partitions: vec![partition]
    });
    let read = || [group(&[(Read, WORKERS)])];
    vec![
        rule(
            4,
            message!(find_coordinator_request::FindCoordinatorRequest {
                coordinator_keys: vec![text(WORKERS)]
            }),
            [group(&[(Describe, WORKERS)])],
        ),
        rule(
            5,
            message!(join_group_request::JoinGroupRequest {
                group_id: text(WORKERS),
                session_timeout_ms: 10_000
            }),
            read(),
        ),
        rule(
            4,
            message!(sync_group_request::SyncGroupRequest { group_id: text(WORKERS), member_id: member() }),
            read(),
        ),
        rule(
            4,
            message!(heartbeat_request::HeartbeatRequest { group_id: text(WORKERS), member_id: member() }),
            read(),
        ),
        rule(
            2,
            message!(leave_group_request::LeaveGroupRequest { group_id: text(WORKERS), member_id: member() }),
            read(),
        ),
        rule(8, commit(WORKERS), [group(&[(Read, WORKERS)]), topic(&[(Read, ORDERS)])]),
        rule(
            8,
            message!(offset_fetch_request::OffsetFetchRequest { groups: vec![fetch(Some(vec![orders]))] }),
            [group(&[(Describe, WORKERS)]), topic(&[(Describe, ORDERS)])],
        ),
        rule(
            8,
            message!(offset_fetch_request::OffsetFetchRequest { groups: vec![fetch(None)] }),
            [group(&[(Describe, WORKERS)]), hides("orders", &[(Describe, ORDERS)])],
        ),
        rule(
            0,
            message!(offset_delete_request::OffsetDeleteRequest {
                group_id: text(WORKERS),
                topics: vec![uncommitted]
            }),
            [group(&[(Delete, WORKERS)]), topic(&[(Read, ORDERS)])],
        ),
        rule(
            4,
            message!(list_groups_request::ListGroupsRequest {}),
            [hides("workers", &[(Describe, WORKERS), (Describe, CLUSTER)])],
        ),
        rule(
            5,
            message!(describe_groups_request::DescribeGroupsRequest { groups: vec![text(WORKERS)] }),
            [group(&[(Describe, WORKERS)])],
        ),
        rule(
            0,
            message!(vltava_export_request::VltavaExportRequest { body: Bytes::from_static(b"idle") }),
            [group(&[(Describe, IDLE)])],
        ),
        rule(
            2,
            message!(delete_groups_request::DeleteGroupsRequest { groups_names: vec!["gone".to_owned()] }),
            [group(&[(Delete, Resource::Group("gone"))])],
        ),
        rule(1, join_streams_group("another"), [group(&[(Read, COUNTERS)]), topic(&[(Describe, ORDERS)])]),
        rule(
            1,
            message!(streams_group_describe_request::StreamsGroupDescribeRequest {
                group_ids: vec![text(COUNTERS)]
            }),
            [group(&[(Describe, COUNTERS)]), topic(&[(Describe, ORDERS)])],
        ),
        rule(1, join(READERS, "another"), [group(&[(Read, READERS)]), topic(&[(Describe, ORDERS)])]),
        rule(
            1,
            message!(consumer_group_describe_request::ConsumerGroupDescribeRequest {
                group_ids: vec![text(READERS)]
            }),
            [group(&[(Describe, READERS)]), topic(&[(Describe, ORDERS)])],
        ),
    ]
}

fn share_group_rules() -> Vec<Rule> {
    use Operation::{Delete, Describe, Read};
    let (group_id, member_id) = (|| Some(text(SHARERS)), || Some("first".to_owned()));
    let topic_id = TopicId::new(1).to_bytes();
    let fetched = message!(share_fetch_request::FetchTopic {
        topic_id: topic_id,
        partitions: vec![Default::default()]
    });
    let altered = message!(alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic {
        topic_name: text(ORDERS),
        partitions: vec![Default::default()]
    });
    let described = message!(describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup {
        group_id: text(IDLE),
        topics: None
    });
    let deleted = message!(delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic {
        topic_name: text(ORDERS)
    });
    vec![
        rule(1, join_share_group("another"), [group(&[(Read, SHARERS)]), topic(&[(Describe, ORDERS)])]),
        rule(
            1,
            message!(share_group_describe_request::ShareGroupDescribeRequest {
                group_ids: vec![text(SHARERS)]
            }),
            [group(&[(Describe, SHARERS)]), topic(&[(Describe, ORDERS)])],
        ),
        rule(
            2,
            message!(share_fetch_request::ShareFetchRequest {
                group_id: group_id(),
                member_id: member_id(),
                max_records: 1,
                topics: vec![fetched]
            }),
            [group(&[(Read, SHARERS)]), topic(&[(Read, ORDERS)])],
        ),
        rule(
            2,
            message!(share_acknowledge_request::ShareAcknowledgeRequest {
                group_id: group_id(),
                member_id: member_id(),
                share_session_epoch: -1
            }),
            [group(&[(Read, SHARERS)])],
        ),
        rule(
            1,
            message!(describe_share_group_offsets_request::DescribeShareGroupOffsetsRequest {
                groups: vec![described]
            }),
            [group(&[(Describe, IDLE)]), hides("orders", &[(Describe, ORDERS)])],
        ),
        rule(
            0,
            message!(alter_share_group_offsets_request::AlterShareGroupOffsetsRequest {
                group_id: text(IDLE),
                topics: vec![altered]
            }),
            [group(&[(Read, IDLE)]), topic(&[(Read, ORDERS)])],
        ),
        rule(
            0,
            message!(delete_share_group_offsets_request::DeleteShareGroupOffsetsRequest {
                group_id: text(IDLE),
                topics: vec![deleted]
            }),
            [group(&[(Delete, IDLE)]), topic(&[(Read, ORDERS)])],
        ),
    ]
}

fn transaction_rules() -> Vec<Rule> {
    use Operation::{Alter, ClusterAction, Describe, IdempotentWrite, Read, Write};
    const WRITES: &[Grant] = &[(Write, WRITER)];
    let writer = || text(WRITER);
    let added = || {
        vec![message!(add_partitions_to_txn_request::AddPartitionsToTxnTopic {
            name: text(ORDERS),
            partitions: vec![0]
        })]
    };
    let by_broker = message!(add_partitions_to_txn_request::AddPartitionsToTxnTransaction {
        transactional_id: writer(),
        topics: added(),
    });
    let offsets = message!(txn_offset_commit_request::TxnOffsetCommitRequestTopic {
        name: text(ORDERS),
        partitions: vec![Default::default()],
    });
    let marker = message!(write_txn_markers_request::WritableTxnMarker {
        topics: vec![message!(write_txn_markers_request::WritableTxnMarkerTopic {
            name: "none".to_owned(),
            partition_indexes: vec![0],
        })],
    });
    vec![
        rule(
            4,
            message!(find_coordinator_request::FindCoordinatorRequest {
                key_type: 1,
                coordinator_keys: vec![writer()]
            }),
            [id(&[(Describe, WRITER)])],
        ),
        rule(
            4,
            message!(init_producer_id_request::InitProducerIdRequest { transactional_id: None }),
            [cluster(&[(IdempotentWrite, CLUSTER), (Write, ORDERS)])],
        ),
        rule(
            4,
            message!(init_producer_id_request::InitProducerIdRequest {
                transactional_id: Some(writer()),
                transaction_timeout_ms: 1000,
            }),
            [id(WRITES)],
        ),
        rule(
            3,
            message!(add_partitions_to_txn_request::AddPartitionsToTxnRequest {
                v3_and_below_transactional_id: writer(),
                v3_and_below_topics: added(),
            }),
            [id(WRITES), topic(&[(Write, ORDERS)])],
        ),
        rule(
            4,
            message!(add_partitions_to_txn_request::AddPartitionsToTxnRequest {
                transactions: vec![by_broker]
            }),
            [cluster(&[(ClusterAction, CLUSTER)])],
        ),
        rule(
            3,
            message!(add_offsets_to_txn_request::AddOffsetsToTxnRequest {
                transactional_id: writer(),
                group_id: text(WORKERS),
            }),
            [id(WRITES), group(&[(Read, WORKERS)])],
        ),
        rule(3, message!(end_txn_request::EndTxnRequest { transactional_id: writer() }), [id(WRITES)]),
        rule(
            3,
            message!(txn_offset_commit_request::TxnOffsetCommitRequest {
                transactional_id: writer(),
                group_id: text(WORKERS),
                topics: vec![offsets],
            }),
            [id(WRITES), group(&[(Read, WORKERS)]), topic(&[(Read, ORDERS)])],
        ),
        rule(
            1,
            message!(write_txn_markers_request::WriteTxnMarkersRequest { markers: vec![marker] }),
            [cluster(&[(Alter, CLUSTER), (ClusterAction, CLUSTER)])],
        ),
        rule(
            0,
            message!(describe_transactions_request::DescribeTransactionsRequest {
                transactional_ids: vec![text(KNOWN)]
            }),
            [id(&[(Describe, KNOWN)]), hides("orders", &[(Describe, ORDERS)])],
        ),
        rule(
            1,
            message!(list_transactions_request::ListTransactionsRequest {}),
            [hides("known", &[(Describe, KNOWN)])],
        ),
    ]
}

fn topic_rules() -> Vec<Rule> {
    use Operation::{Alter, Create, Delete, Describe};
    let metadata = |topic| {
        let topics = Some(vec![message!(metadata_request::MetadataRequestTopic { name: Some(text(topic)) })]);
        message!(metadata_request::MetadataRequest { topics: topics, allow_auto_topic_creation: true })
    };
    let by_name = message!(delete_topics_request::DeleteTopicState { name: Some(text(ORDERS)) });
    let by_id = message!(delete_topics_request::DeleteTopicState { topic_id: TopicId::new(1).to_bytes() });
    let created = message!(create_topics_request::CreatableTopic {
        name: text(NEW),
        num_partitions: 1,
        replication_factor: 1,
    });
    let more = message!(create_partitions_request::CreatePartitionsTopic { name: text(ORDERS), count: 3 });
    let described = message!(describe_topic_partitions_request::TopicRequest { name: text(ORDERS) });
    vec![
        rule(12, metadata(ORDERS), [topic(&[(Describe, ORDERS)])]),
        rule(12, metadata(NEW), [topic(&[(Describe, NEW)]), topic(&[(Create, NEW), (Create, CLUSTER)])]),
        rule(
            12,
            message!(metadata_request::MetadataRequest { topics: None }),
            [hides("orders", &[(Describe, ORDERS)])],
        ),
        rule(
            0,
            message!(describe_topic_partitions_request::DescribeTopicPartitionsRequest {
                topics: vec![described]
            }),
            [topic(&[(Describe, ORDERS)])],
        ),
        rule(
            0,
            message!(describe_topic_partitions_request::DescribeTopicPartitionsRequest {}),
            [hides("orders", &[(Describe, ORDERS)])],
        ),
        rule(
            7,
            message!(create_topics_request::CreateTopicsRequest { topics: vec![created] }),
            [topic(&[(Create, NEW), (Create, CLUSTER)])],
        ),
        rule(
            6,
            message!(delete_topics_request::DeleteTopicsRequest { topics: vec![by_name] }),
            [topic(&[(Delete, ORDERS)])],
        ),
        rule(
            6,
            message!(delete_topics_request::DeleteTopicsRequest { topics: vec![by_id] }),
            [topic(&[(Delete, ORDERS)])],
        ),
        rule(
            3,
            message!(create_partitions_request::CreatePartitionsRequest { topics: vec![more] }),
            [topic(&[(Alter, ORDERS)])],
        ),
    ]
}

/// Requests that a broker handles without the controller.
fn broker_rules() -> Vec<Rule> {
    use Operation::{Alter, AlterConfigs, DescribeConfigs};
    let described = message!(describe_configs_request::DescribeConfigsResource {
        resource_type: 8,
        resource_name: "1".to_owned(),
    });
    let changed = message!(incremental_alter_configs_request::AlterConfigsResource {
        resource_type: 8,
        resource_name: "1".to_owned(),
    });
    let moved = message!(alter_replica_log_dirs_request::AlterReplicaLogDirTopic {
        name: text(ORDERS),
        partitions: vec![0],
    });
    let dir = message!(alter_replica_log_dirs_request::AlterReplicaLogDir { topics: vec![moved] });
    vec![
        rule(
            4,
            message!(describe_configs_request::DescribeConfigsRequest { resources: vec![described] }),
            [cluster(&[(DescribeConfigs, CLUSTER)])],
        ),
        rule(
            1,
            message!(incremental_alter_configs_request::IncrementalAlterConfigsRequest {
                resources: vec![changed]
            }),
            [cluster(&[(AlterConfigs, CLUSTER)])],
        ),
        rule(
            2,
            message!(alter_replica_log_dirs_request::AlterReplicaLogDirsRequest { dirs: vec![dir] }),
            [cluster(&[(Alter, CLUSTER)])],
        ),
        rule(3, message!(create_delegation_token_request::CreateDelegationTokenRequest {}), []),
        rule(2, message!(renew_delegation_token_request::RenewDelegationTokenRequest {}), []),
        rule(2, message!(expire_delegation_token_request::ExpireDelegationTokenRequest {}), []),
        rule(3, message!(describe_delegation_token_request::DescribeDelegationTokenRequest {}), []),
    ]
}

fn cluster_rules() -> Vec<Rule> {
    use Operation::{Alter, AlterConfigs, Describe, DescribeConfigs};
    const DESCRIBES: &[Grant] = &[(Describe, CLUSTER)];
    const ALTERS: &[Grant] = &[(Alter, CLUSTER)];
    // A topic, this broker, and a group.
    let resources = || [(2, text(ORDERS)), (4, "1".to_owned()), (32, text(WORKERS))];
    let described = resources().map(|(resource_type, resource_name)| {
        message!(describe_configs_request::DescribeConfigsResource {
            resource_type: resource_type,
            resource_name: resource_name,
            configuration_keys: None,
        })
    });
    let altered = resources().map(|(resource_type, resource_name)| {
        message!(alter_configs_request::AlterConfigsResource {
            resource_type: resource_type,
            resource_name: resource_name,
        })
    });
    let changed = resources().map(|(resource_type, resource_name)| {
        message!(incremental_alter_configs_request::AlterConfigsResource {
            resource_type: resource_type,
            resource_name: resource_name,
        })
    });
    let alters_configs = || {
        [
            topic(&[(AlterConfigs, ORDERS)]),
            cluster(&[(AlterConfigs, CLUSTER)]),
            group(&[(AlterConfigs, WORKERS)]),
        ]
    };
    let creation = message!(create_acls_request::AclCreation {
        resource_type: 2,
        resource_name: text(ORDERS),
        resource_pattern_type: 3,
        principal: "User:bob".to_owned(),
        host: ANY.to_owned(),
        operation: 3,
        permission_type: 3,
    });
    let filter = message!(delete_acls_request::DeleteAclsFilter {
        resource_type_filter: 1,
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1,
    });
    let any = filter.clone();
    let deletion = message!(alter_user_scram_credentials_request::ScramCredentialDeletion {
        name: "bob".to_owned(),
        mechanism: 1,
    });
    let quota = message!(alter_client_quotas_request::EntryData {
        entity: vec![message!(alter_client_quotas_request::EntityData {
            entity_type: "user".to_owned(),
            entity_name: None
        })],
    });
    let reassigned = message!(alter_partition_reassignments_request::ReassignableTopic {
        name: text(ORDERS),
        partitions: vec![Default::default()],
    });
    vec![
        rule(0, message!(api_versions_request::ApiVersionsRequest {}), []),
        rule(0, message!(get_telemetry_subscriptions_request::GetTelemetrySubscriptionsRequest {}), []),
        rule(0, message!(push_telemetry_request::PushTelemetryRequest {}), []),
        rule(1, message!(sasl_handshake_request::SaslHandshakeRequest {}), []),
        rule(2, message!(sasl_authenticate_request::SaslAuthenticateRequest {}), []),
        rule(1, message!(describe_cluster_request::DescribeClusterRequest {}), []),
        rule(
            4,
            message!(describe_configs_request::DescribeConfigsRequest { resources: described.into() }),
            [
                topic(&[(DescribeConfigs, ORDERS)]),
                cluster(&[(DescribeConfigs, CLUSTER)]),
                group(&[(DescribeConfigs, WORKERS)]),
            ],
        ),
        rule(
            2,
            message!(alter_configs_request::AlterConfigsRequest { resources: altered.into() }),
            alters_configs(),
        ),
        rule(
            1,
            message!(incremental_alter_configs_request::IncrementalAlterConfigsRequest {
                resources: changed.into()
            }),
            alters_configs(),
        ),
        rule(
            1,
            message!(list_config_resources_request::ListConfigResourcesRequest {}),
            [cluster(&[(DescribeConfigs, CLUSTER)]), hides("orders", &[(DescribeConfigs, ORDERS)])],
        ),
        rule(
            3,
            message!(describe_acls_request::DescribeAclsRequest {
                resource_type_filter: any.resource_type_filter,
                pattern_type_filter: any.pattern_type_filter,
                operation: any.operation,
                permission_type: any.permission_type,
            }),
            [cluster(DESCRIBES)],
        ),
        rule(
            3,
            message!(create_acls_request::CreateAclsRequest { creations: vec![creation] }),
            [cluster(ALTERS)],
        ),
        rule(
            3,
            message!(delete_acls_request::DeleteAclsRequest { filters: vec![filter] }),
            [cluster(ALTERS)],
        ),
        rule(
            1,
            message!(describe_client_quotas_request::DescribeClientQuotasRequest {}),
            [cluster(&[(DescribeConfigs, CLUSTER)])],
        ),
        rule(
            1,
            message!(alter_client_quotas_request::AlterClientQuotasRequest { entries: vec![quota] }),
            [cluster(&[(AlterConfigs, CLUSTER)])],
        ),
        rule(
            0,
            message!(describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest {}),
            [cluster(DESCRIBES)],
        ),
        rule(
            0,
            message!(alter_user_scram_credentials_request::AlterUserScramCredentialsRequest {
                deletions: vec![deletion]
            }),
            [cluster(ALTERS)],
        ),
        rule(
            4,
            message!(describe_log_dirs_request::DescribeLogDirsRequest { topics: None }),
            [cluster(DESCRIBES)],
        ),
        rule(1, message!(describe_quorum_request::DescribeQuorumRequest {}), [cluster(DESCRIBES)]),
        rule(
            2,
            message!(elect_leaders_request::ElectLeadersRequest { topic_partitions: None }),
            [cluster(ALTERS)],
        ),
        rule(
            1,
            message!(alter_partition_reassignments_request::AlterPartitionReassignmentsRequest {
                topics: vec![reassigned]
            }),
            [cluster(ALTERS)],
        ),
        rule(
            0,
            message!(list_partition_reassignments_request::ListPartitionReassignmentsRequest {
                topics: None
            }),
            [cluster(DESCRIBES)],
        ),
        // An empty list is handled without the controller.
        rule(
            0,
            message!(list_partition_reassignments_request::ListPartitionReassignmentsRequest {
                topics: Some(Vec::new())
            }),
            [cluster(DESCRIBES)],
        ),
        rule(2, message!(update_features_request::UpdateFeaturesRequest {}), [cluster(ALTERS)]),
        rule(
            0,
            message!(unregister_broker_request::UnregisterBrokerRequest { broker_id: 99 }),
            [cluster(ALTERS)],
        ),
    ]
}
