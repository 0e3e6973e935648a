//! The four delegation token APIs, answered as by a Kafka broker without `delegation.token.secret.key`. They
//! are advertised because tools derive a broker's version from its APIs.

use vltava_broker_core::requests::{Caller, Operation, Resource, authorise};
use vltava_kafka::messages::create_delegation_token_request::CreateDelegationTokenRequest;
use vltava_kafka::messages::create_delegation_token_response::CreateDelegationTokenResponse;
use vltava_kafka::messages::describe_delegation_token_request::DescribeDelegationTokenRequest;
use vltava_kafka::messages::describe_delegation_token_response::DescribeDelegationTokenResponse;
use vltava_kafka::messages::expire_delegation_token_request::ExpireDelegationTokenRequest;
use vltava_kafka::messages::expire_delegation_token_response::ExpireDelegationTokenResponse;
use vltava_kafka::messages::renew_delegation_token_request::RenewDelegationTokenRequest;
use vltava_kafka::messages::renew_delegation_token_response::RenewDelegationTokenResponse;
use vltava_security::principal::Principal;

use super::context::Context;
use super::errors::{
    DELEGATION_TOKEN_AUTH_DISABLED, DELEGATION_TOKEN_AUTHORIZATION_FAILED,
    DELEGATION_TOKEN_REQUEST_NOT_ALLOWED, INVALID_PRINCIPAL_TYPE,
};

const NO_TIMESTAMP: i64 = -1;

/// Kafka refuses an unauthenticated client before it checks whether tokens are enabled.
fn error_code(caller: &Caller) -> i16 {
    match caller.principal == Principal::anonymous() {
        true => DELEGATION_TOKEN_REQUEST_NOT_ALLOWED,
        false => DELEGATION_TOKEN_AUTH_DISABLED,
    }
}

pub async fn create(
    context: &Context,
    request: CreateDelegationTokenRequest,
) -> CreateDelegationTokenResponse {
    let caller = &context.caller;
    let requester = &caller.principal;
    let (principal_type, principal_name) = match request.owner_principal_name.filter(|name| !name.is_empty())
    {
        Some(name) => (request.owner_principal_type.unwrap_or_default(), name),
        None => (requester.kind().to_owned(), requester.name().to_owned()),
    };
    let owner = format!("{principal_type}:{principal_name}");
    let may_create = || {
        owner == requester.as_str()
            || authorise(caller, Operation::CreateTokens, &Resource::User(&owner)).is_ok()
    };
    let error_code = match error_code(caller) {
        DELEGATION_TOKEN_REQUEST_NOT_ALLOWED => DELEGATION_TOKEN_REQUEST_NOT_ALLOWED,
        _ if !may_create() => DELEGATION_TOKEN_AUTHORIZATION_FAILED,
        _ if request.renewers.iter().any(|renewer| renewer.principal_type != "User") => {
            INVALID_PRINCIPAL_TYPE
        }
        disabled => disabled,
    };
    CreateDelegationTokenResponse {
        error_code,
        principal_type,
        principal_name,
        token_requester_principal_type: requester.kind().to_owned(),
        token_requester_principal_name: requester.name().to_owned(),
        issue_timestamp_ms: NO_TIMESTAMP,
        expiry_timestamp_ms: NO_TIMESTAMP,
        max_timestamp_ms: NO_TIMESTAMP,
        ..CreateDelegationTokenResponse::default()
    }
}

pub async fn renew(context: &Context, _: RenewDelegationTokenRequest) -> RenewDelegationTokenResponse {
    let error_code = error_code(&context.caller);
    RenewDelegationTokenResponse { error_code, expiry_timestamp_ms: NO_TIMESTAMP, ..Default::default() }
}

pub async fn expire(context: &Context, _: ExpireDelegationTokenRequest) -> ExpireDelegationTokenResponse {
    let error_code = error_code(&context.caller);
    ExpireDelegationTokenResponse { error_code, expiry_timestamp_ms: NO_TIMESTAMP, ..Default::default() }
}

pub async fn describe(
    context: &Context,
    _: DescribeDelegationTokenRequest,
) -> DescribeDelegationTokenResponse {
    DescribeDelegationTokenResponse { error_code: error_code(&context.caller), ..Default::default() }
}
