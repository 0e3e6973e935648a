//! The APIs that are advertised although their feature is missing: delegation tokens.

use vltava_access::Caller;
use vltava_broker_core::requests::{Operation, Resource};
use vltava_kafka::messages::create_delegation_token_request::{
    CreatableRenewers, CreateDelegationTokenRequest,
};
use vltava_kafka::messages::describe_delegation_token_request::DescribeDelegationTokenRequest;
use vltava_kafka::messages::expire_delegation_token_request::ExpireDelegationTokenRequest;
use vltava_kafka::messages::renew_delegation_token_request::RenewDelegationTokenRequest;
use vltava_security::principal::Principal;

use super::broker::Broker;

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
