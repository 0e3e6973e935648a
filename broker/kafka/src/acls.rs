//! DescribeAcls, CreateAcls and DeleteAcls: converts ACLs to and from the codes of Kafka's protocol.

use std::collections::BTreeMap;

use vltava_broker_core::requests::access::{self, Freshness};
use vltava_kafka::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use vltava_kafka::messages::create_acls_response::{AclCreationResult, CreateAclsResponse};
use vltava_kafka::messages::delete_acls_request::{DeleteAclsFilter, DeleteAclsRequest};
use vltava_kafka::messages::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsResponse,
};
use vltava_kafka::messages::describe_acls_request::DescribeAclsRequest;
use vltava_kafka::messages::describe_acls_response::{
    AclDescription, DescribeAclsResource, DescribeAclsResponse,
};
use vltava_model::access::acl::{ANY as ANY_NAME, CLUSTER};
use vltava_model::access::{
    Acl, AclFilter, AclOperation, PatternFilter, PatternType, Permission, ResourceType,
};
use vltava_model::{ErrorCode, Refusal};

use super::context::Context;
use super::errors;

/// In a filter: matches any value.
const ANY: i8 = 1;
/// As a filter's pattern type: matches all entries that apply to the named resource.
const MATCH: i8 = 2;

fn unknown(what: &str, number: i8) -> Refusal {
    Refusal::new(ErrorCode::InvalidRequest, format!("{what} {number} is unknown"))
}

/// Parses a field of a filter; `None` matches any value.
fn parse_filter_field<T>(what: &str, number: i8, read: fn(i8) -> Option<T>) -> Result<Option<T>, Refusal> {
    match number {
        ANY => Ok(None),
        _ => read(number).map(Some).ok_or_else(|| unknown(what, number)),
    }
}

/// `numbers` are resource type, pattern type, operation and permission; `names` are resource name, principal
/// and host.
fn filter(numbers: [i8; 4], names: [Option<String>; 3]) -> Result<AclFilter, Refusal> {
    let [resource, pattern, operation, permission] = numbers;
    let [name, principal, host] = names.map(|name| name.map(Into::into));
    Ok(AclFilter {
        resource: parse_filter_field("resource type", resource, ResourceType::from_number)?,
        pattern: match pattern {
            MATCH => PatternFilter::Match,
            _ => parse_filter_field("pattern type", pattern, PatternType::from_number)?
                .map_or(PatternFilter::Any, PatternFilter::Exactly),
        },
        name,
        principal,
        host,
        operation: parse_filter_field("operation", operation, AclOperation::from_number)?,
        permission: parse_filter_field("permission", permission, Permission::from_number)?,
    })
}

/// Returns the ACLs that match a filter, grouped by resource.
pub async fn describe(context: &Context, request: DescribeAclsRequest) -> DescribeAclsResponse {
    let numbers = [
        request.resource_type_filter,
        request.pattern_type_filter,
        request.operation,
        request.permission_type,
    ];
    let names = [request.resource_name_filter, request.principal_filter, request.host_filter];
    let found = filter(numbers, names)
        .and_then(|filter| access::describe_acls(&context.state, &context.caller, &filter, Freshness::Known));
    let (error_code, error_message) = errors::code_and_message(&found);
    let mut resources: BTreeMap<_, Vec<AclDescription>> = BTreeMap::new();
    for acl in found.unwrap_or_default() {
        let resource = (acl.resource.number(), acl.name.to_string(), acl.pattern.number());
        resources.entry(resource).or_default().push(AclDescription {
            principal: acl.principal.to_string(),
            host: acl.host.to_string(),
            operation: acl.operation.number(),
            permission_type: acl.permission.number(),
        });
    }
    let resources = resources.into_iter().map(|((resource_type, resource_name, pattern_type), acls)| {
        DescribeAclsResource { resource_type, resource_name, pattern_type, acls }
    });
    DescribeAclsResponse {
        error_code,
        error_message,
        resources: resources.collect(),
        ..DescribeAclsResponse::default()
    }
}

fn parse_acl(requested: AclCreation) -> Result<Acl, Refusal> {
    fn parse_field<T>(what: &str, number: i8, read: fn(i8) -> Option<T>) -> Result<T, Refusal> {
        read(number).ok_or_else(|| unknown(what, number))
    }
    let acl = Acl {
        resource: parse_field("resource type", requested.resource_type, ResourceType::from_number)?,
        pattern: parse_field("pattern type", requested.resource_pattern_type, PatternType::from_number)?,
        name: requested.resource_name.into(),
        principal: requested.principal.into(),
        host: requested.host.into(),
        operation: parse_field("operation", requested.operation, AclOperation::from_number)?,
        permission: parse_field("permission", requested.permission_type, Permission::from_number)?,
    };
    let names_cluster = match acl.pattern {
        PatternType::Literal => [CLUSTER, ANY_NAME].contains(&&*acl.name),
        PatternType::Prefixed => CLUSTER.starts_with(&*acl.name),
    };
    if acl.resource == ResourceType::Cluster && !names_cluster {
        let message = format!("the ACL would never apply, because the cluster's resource name is {CLUSTER}");
        return Err(Refusal::new(ErrorCode::InvalidRequest, message));
    }
    Ok(acl)
}

/// One result per item of a request: its parse error, or the controller's result for it.
fn results<T, R>(
    parsed: Vec<Result<T, Refusal>>,
    outcomes: Result<Vec<Result<R, Refusal>>, Refusal>,
) -> impl Iterator<Item = Result<R, Refusal>> {
    let (mut outcomes, refused) = match outcomes {
        Ok(outcomes) => (outcomes.into_iter(), None),
        Err(refusal) => (Vec::new().into_iter(), Some(refusal)),
    };
    parsed.into_iter().map(move |item| match (&refused, item) {
        (Some(refusal), _) => Err(refusal.clone()),
        (None, Err(invalid)) => Err(invalid),
        (None, Ok(_)) => outcomes.next().unwrap_or_else(|| {
            Err(Refusal::new(
                ErrorCode::UnknownServerError,
                "the controller returned fewer results than there are entries",
            ))
        }),
    })
}

/// Each ACL succeeds or fails independently.
pub async fn create(context: &Context, request: CreateAclsRequest) -> CreateAclsResponse {
    let parsed: Vec<_> = request.creations.into_iter().map(parse_acl).collect();
    let acls = parsed.iter().flatten().cloned().collect();
    let created = access::create_acls(&context.state, &context.caller, acls).await;
    let results = results(parsed, created).map(creation_result).collect();
    CreateAclsResponse { results, ..CreateAclsResponse::default() }
}

fn creation_result(created: Result<(), Refusal>) -> AclCreationResult {
    let (error_code, error_message) = errors::code_and_message(&created);
    AclCreationResult { error_code, error_message }
}

/// Deletes the ACLs that match the filters; each filter succeeds or fails independently.
pub async fn delete(context: &Context, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let parsed: Vec<_> = request.filters.into_iter().map(parse_delete_filter).collect();
    let filters = parsed.iter().flatten().cloned().collect();
    let deleted = access::delete_acls(&context.state, &context.caller, filters).await;
    let filter_results = results(parsed, deleted).map(filter_result).collect();
    DeleteAclsResponse { filter_results, ..DeleteAclsResponse::default() }
}

fn filter_result(deleted: Result<Vec<Acl>, Refusal>) -> DeleteAclsFilterResult {
    let (error_code, error_message) = errors::code_and_message(&deleted);
    let matching_acls = deleted.unwrap_or_default().into_iter().map(matching_acl).collect();
    DeleteAclsFilterResult { error_code, error_message, matching_acls }
}

fn matching_acl(acl: Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        error_message: None,
        resource_type: acl.resource.number(),
        resource_name: acl.name.to_string(),
        pattern_type: acl.pattern.number(),
        principal: acl.principal.to_string(),
        host: acl.host.to_string(),
        operation: acl.operation.number(),
        permission_type: acl.permission.number(),
        ..DeleteAclsMatchingAcl::default()
    }
}

fn parse_delete_filter(requested: DeleteAclsFilter) -> Result<AclFilter, Refusal> {
    let numbers = [
        requested.resource_type_filter,
        requested.pattern_type_filter,
        requested.operation,
        requested.permission_type,
    ];
    filter(numbers, [requested.resource_name_filter, requested.principal_filter, requested.host_filter])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_has_codes_for_any_value_and_for_matching_names() {
        let read = |numbers, name: Option<&str>| filter(numbers, [name.map(str::to_owned), None, None]);
        assert_eq!(read([1, 1, 1, 1], None), Ok(AclFilter::default()));
        let orders = AclFilter {
            resource: Some(ResourceType::Topic),
            pattern: PatternFilter::Match,
            name: Some("orders".into()),
            operation: Some(AclOperation::Read),
            permission: Some(Permission::Allow),
            ..AclFilter::default()
        };
        assert_eq!(read([2, 2, 3, 3], Some("orders")), Ok(orders));
        let prefixed = read([1, 4, 1, 1], None).map(|filter| filter.pattern);
        assert_eq!(prefixed, Ok(PatternFilter::Exactly(PatternType::Prefixed)));
        for numbers in [[0, 1, 1, 1], [1, 0, 1, 1], [1, 1, 99, 1], [1, 1, 1, 4]] {
            assert_eq!(read(numbers, None).map_err(|refusal| refusal.code), Err(ErrorCode::InvalidRequest));
        }
    }

    #[test]
    fn each_entry_has_its_own_result_unless_all_are_refused() {
        let refused = |code| Refusal::new(code, "");
        let read = || vec![Ok('a'), Err(refused(ErrorCode::InvalidRequest)), Ok('b')];
        let codes = |done| -> Vec<_> {
            results(read(), done).map(|result| result.map_err(|refusal: Refusal| refusal.code)).collect()
        };
        let done = vec![Ok(1), Err(refused(ErrorCode::PolicyViolation))];
        assert_eq!(codes(Ok(done)), [Ok(1), Err(ErrorCode::InvalidRequest), Err(ErrorCode::PolicyViolation)]);
        let disabled = ErrorCode::SecurityDisabled;
        assert_eq!(codes(Err(refused(disabled))), [Err(disabled), Err(disabled), Err(disabled)]);
    }

    #[test]
    fn a_cluster_acl_that_could_never_apply_is_refused() {
        for (name, is_valid) in [("production", false), ("kafka-cluster", true), ("*", true)] {
            let acl = AclCreation {
                resource_type: 4,
                resource_name: name.into(),
                operation: 2,
                permission_type: 2,
                ..AclCreation::default()
            };
            assert_eq!(parse_acl(acl).is_ok(), is_valid, "{name}");
        }
    }
}
