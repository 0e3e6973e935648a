//! The APIs that are advertised although their feature is missing: delegation tokens, and moves between log
//! directories.

use vltava_access::Caller;
use vltava_broker_core::requests::{Operation, Resource};
use vltava_kafka::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use vltava_kafka::messages::create_delegation_token_request::{
    CreatableRenewers, CreateDelegationTokenRequest,
};
use vltava_kafka::messages::describe_delegation_token_request::DescribeDelegationTokenRequest;
use vltava_kafka::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use vltava_kafka::messages::expire_delegation_token_request::ExpireDelegationTokenRequest;
use vltava_kafka::messages::renew_delegation_token_request::RenewDelegationTokenRequest;
use vltava_security::principal::Principal;

use super::broker::{Broker, ORDERS};

#[tokio::test]
async fn delegation_tokens_are_disabled_for_users_and_not_allowed_for_anonymous_clients() {
    let broker = Broker::start().await;
    let alice = broker.alice(&[(Operation::CreateTokens, Resource::User("User:bob"))], &[], Vec::new());
    let anonymous = Caller { principal: Principal::anonymous(), ..alice.clone() };
    for (caller, expected) in [(&alice, 61), (&anonymous, 64)] {
        let codes = [
            broker.call(caller, 1, &CreateDelegationTokenRequest::default()).await.error_code,
            broker.call(caller, 2, &RenewDelegationTokenRequest::default()).await.error_code,
            broker.call(caller, 2, &ExpireDelegationTokenRequest::default()).await.error_code,
            broker.call(caller, 3, &DescribeDelegationTokenRequest::default()).await.error_code,
        ];
        assert_eq!(codes, [expected; 4]);
    }
    for (owner, renewer_type, expected) in
        [("bob", "User", 61), ("carol", "User", 65), ("alice", "Group", 67)]
    {
        let request = CreateDelegationTokenRequest {
            owner_principal_type: Some("User".into()),
            owner_principal_name: Some(owner.into()),
            renewers: vec![CreatableRenewers {
                principal_type: renewer_type.into(),
                principal_name: "r".into(),
            }],
            max_lifetime_ms: -1,
        };
        let response = broker.call(&alice, 3, &request).await;
        assert_eq!((response.error_code, response.principal_name.as_str()), (expected, owner));
        assert_eq!(response.token_requester_principal_name, "alice");
    }
    broker.close().await;
}

#[tokio::test]
async fn a_replica_can_only_be_assigned_to_the_log_directory_that_has_it() {
    let broker = Broker::start().await;
    let node = Caller::node();
    let described = broker.call(&node, 4, &DescribeLogDirsRequest { topics: None }).await.results;
    let has_orders = described.iter().find(|dir| dir.topics.iter().any(|topic| topic.name == ORDERS.name()));
    let current = has_orders.expect("the replica is in a directory").log_dir.as_str();
    for (path, expected) in [(current, [0, 35, 35]), ("/elsewhere", [57; 3])] {
        let topics = vec![AlterReplicaLogDirTopic { name: ORDERS.name().into(), partitions: vec![0, 1, -1] }];
        let request =
            AlterReplicaLogDirsRequest { dirs: vec![AlterReplicaLogDir { path: path.into(), topics }] };
        let response = broker.call(&node, 2, &request).await;
        let codes: Vec<_> = response.results[0].partitions.iter().map(|it| it.error_code).collect();
        assert_eq!(codes, expected, "{path}");
    }
    broker.close().await;
}
