//! The APIs of administrators, and those that set up a connection.

use vltava_model::ErrorCode::*;

use super::fault::Fault::{BadRequest, Forbidden, NoTopic, OverQuota};
use super::row::{Row, row};
use crate::errors::{DELEGATION_TOKEN_AUTH_DISABLED, NONE};
use crate::tests::broker::{ORDERS, text};

/// The config resource type of topics.
const TOPIC: i8 = 2;
/// The value of an ACL filter's field that matches everything.
const ANY: i8 = 1;
/// The endpoint type of controllers.
const CONTROLLERS: i8 = 2;

/// Adds the code of an API that needs a permission on the cluster.
fn of_cluster(row: Row) -> Row {
    row.when(Forbidden, ClusterAuthorizationFailed)
}

/// Adds the codes of an API that counts against the mutation quota. Versions before `strict_from` have no error
/// for the quota, so they proceed to the authorisation.
fn of_mutation(row: Row, strict_from: i16) -> Row {
    row.when(Forbidden, TopicAuthorizationFailed).when(OverQuota, TopicAuthorizationFailed).since(
        strict_from,
        OverQuota,
        ThrottlingQuotaExceeded,
    )
}

pub(super) fn topics() -> Vec<Row> {
    let created = message!(create_topics_request::CreatableTopic {
        name: "new".to_owned(),
        num_partitions: 1,
        replication_factor: 1
    });
    let delete = message!(delete_topics_request::DeleteTopicsRequest {
        topics: vec![message!(delete_topics_request::DeleteTopicState { name: Some(text(ORDERS)) })],
        topic_names: vec![text(ORDERS)],
    });
    let grown = message!(create_partitions_request::CreatePartitionsTopic { name: text(ORDERS), count: 2 });
    let elected =
        message!(elect_leaders_request::TopicPartitions { topic: text(ORDERS), partitions: vec![0] });
    let elect =
        message!(elect_leaders_request::ElectLeadersRequest { topic_partitions: Some(vec![elected]) });
    let reassigned = message!(alter_partition_reassignments_request::ReassignableTopic {
        name: text(ORDERS),
        partitions: vec![Default::default()],
    });
    let reassign = message!(alter_partition_reassignments_request::AlterPartitionReassignmentsRequest {
        topics: vec![reassigned]
    });
    let list =
        message!(list_partition_reassignments_request::ListPartitionReassignmentsRequest { topics: None });
    let described = message!(describe_configs_request::DescribeConfigsResource {
        resource_type: TOPIC,
        resource_name: text(ORDERS)
    });
    let altered = message!(alter_configs_request::AlterConfigsResource {
        resource_type: TOPIC,
        resource_name: text(ORDERS)
    });
    let changed = message!(incremental_alter_configs_request::AlterConfigsResource {
        resource_type: TOPIC,
        resource_name: text(ORDERS)
    });
    let change = message!(incremental_alter_configs_request::IncrementalAlterConfigsRequest {
        resources: vec![changed]
    });
    vec![
        of_mutation(
            row(0..=7, message!(create_topics_request::CreateTopicsRequest { topics: vec![created] })),
            6,
        )
        .needs_controller(NotController),
        of_mutation(row(0..=6, delete), 5).needs_controller(NotController),
        // Without a controller, this request waits for seconds, so that case has a test of its own.
        of_mutation(
            row(0..=3, message!(create_partitions_request::CreatePartitionsRequest { topics: vec![grown] })),
            3,
        ),
        of_cluster(row(0..=2, elect)).needs_controller(NotController),
        of_cluster(row(0..=1, reassign)).needs_controller(NotController),
        of_cluster(row(0..=0, list)).needs_controller(NotController),
        row(0..=4, message!(describe_configs_request::DescribeConfigsRequest { resources: vec![described] }))
            .when(Forbidden, TopicAuthorizationFailed)
            .when(NoTopic, UnknownTopicOrPartition),
        row(0..=2, message!(alter_configs_request::AlterConfigsRequest { resources: vec![altered] }))
            .when(Forbidden, TopicAuthorizationFailed)
            .needs_controller(RequestTimedOut),
        row(0..=1, change).when(Forbidden, TopicAuthorizationFailed).needs_controller(RequestTimedOut),
        of_cluster(row(0..=1, message!(list_config_resources_request::ListConfigResourcesRequest {}))),
    ]
}

pub(super) fn security() -> Vec<Row> {
    let describe_acls = message!(describe_acls_request::DescribeAclsRequest {
        resource_type_filter: ANY,
        operation: ANY,
        permission_type: ANY
    });
    let create_acls =
        message!(create_acls_request::CreateAclsRequest { creations: vec![Default::default()] });
    let delete_acls = message!(delete_acls_request::DeleteAclsRequest { filters: vec![Default::default()] });
    let entity = message!(alter_client_quotas_request::EntityData {
        entity_type: "user".to_owned(),
        entity_name: None
    });
    let entry = message!(alter_client_quotas_request::EntryData { entity: vec![entity] });
    let alter_quotas =
        message!(alter_client_quotas_request::AlterClientQuotasRequest { entries: vec![entry] });
    let describe_users =
        message!(describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest {});
    let deletion = message!(alter_user_scram_credentials_request::ScramCredentialDeletion {
        name: "bob".to_owned(),
        mechanism: 1
    });
    let alter_users = message!(alter_user_scram_credentials_request::AlterUserScramCredentialsRequest {
        deletions: vec![deletion]
    });
    vec![
        of_cluster(row(0..=3, describe_acls)),
        of_cluster(row(0..=3, create_acls)).needs_controller(RequestTimedOut),
        of_cluster(row(0..=3, delete_acls)).needs_controller(RequestTimedOut),
        of_cluster(row(0..=1, message!(describe_client_quotas_request::DescribeClientQuotasRequest {}))),
        of_cluster(row(0..=1, alter_quotas)).needs_controller(RequestTimedOut),
        of_cluster(row(0..=0, describe_users)),
        of_cluster(row(0..=0, alter_users)).needs_controller(NotController),
        row(0..=1, message!(sasl_handshake_request::SaslHandshakeRequest {}))
            .when(BadRequest, IllegalSaslState),
        row(0..=2, message!(sasl_authenticate_request::SaslAuthenticateRequest {}))
            .when(BadRequest, IllegalSaslState),
        row(1..=3, message!(create_delegation_token_request::CreateDelegationTokenRequest {}))
            .when(Forbidden, DELEGATION_TOKEN_AUTH_DISABLED),
        row(1..=2, message!(renew_delegation_token_request::RenewDelegationTokenRequest {}))
            .when(Forbidden, DELEGATION_TOKEN_AUTH_DISABLED),
        row(1..=2, message!(expire_delegation_token_request::ExpireDelegationTokenRequest {}))
            .when(Forbidden, DELEGATION_TOKEN_AUTH_DISABLED),
        row(1..=3, message!(describe_delegation_token_request::DescribeDelegationTokenRequest {}))
            .when(Forbidden, DELEGATION_TOKEN_AUTH_DISABLED),
    ]
}

pub(super) fn cluster() -> Vec<Row> {
    let moved = message!(alter_replica_log_dirs_request::AlterReplicaLogDirTopic {
        name: text(ORDERS),
        partitions: vec![0]
    });
    let dir = message!(alter_replica_log_dirs_request::AlterReplicaLogDir { topics: vec![moved] });
    vec![
        // The client's software must have a name from version 3 on.
        row(0..=5, message!(api_versions_request::ApiVersionsRequest {})).when(BadRequest, NONE).since(
            3,
            BadRequest,
            InvalidRequest,
        ),
        row(0..=2, message!(describe_cluster_request::DescribeClusterRequest { endpoint_type: CONTROLLERS }))
            .when(BadRequest, NONE)
            .since(1, BadRequest, MismatchedEndpointType),
        of_cluster(row(0..=2, message!(describe_quorum_request::DescribeQuorumRequest {})))
            .needs_controller(RequestTimedOut),
        of_cluster(row(0..=2, message!(update_features_request::UpdateFeaturesRequest {}))),
        of_cluster(row(0..=0, message!(unregister_broker_request::UnregisterBrokerRequest {})))
            .needs_controller(RequestTimedOut),
        of_cluster(row(
            1..=2,
            message!(alter_replica_log_dirs_request::AlterReplicaLogDirsRequest { dirs: vec![dir] }),
        )),
        // Before version 3, Java's client takes a response without directories for this refusal.
        row(0..=5, message!(describe_log_dirs_request::DescribeLogDirsRequest {}))
            .when(Forbidden, NONE)
            .since(3, Forbidden, ClusterAuthorizationFailed),
        row(0..=0, message!(get_telemetry_subscriptions_request::GetTelemetrySubscriptionsRequest {}))
            .when(Forbidden, NONE),
        row(0..=0, message!(push_telemetry_request::PushTelemetryRequest {}))
            .when(BadRequest, InvalidRequest),
    ]
}
