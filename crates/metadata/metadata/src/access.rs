//! Converts ACLs, users and quotas between protobuf messages and the model. Records and requests use the same
//! messages, so these rules apply to both. Further rules for requests are checked elsewhere.
//!
//! Error texts are shown to users.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use vltava_model::Level;
use vltava_model::access::acl::ANY;
use vltava_model::access::{
    Acl, AclFilter, AclOperation, OldPassword, PatternFilter, PatternType, Permission, QuotaEntity, QuotaKey,
    ResourceType, ScramCredential, ScramKeys, ScramMechanism,
};
use vltava_proto::v1;

use crate::AccessImage;
use crate::error::RecordError;

/// Reads an enum by its number in Kafka's protocol.
fn read<T>(number: i32, from_number: fn(i8) -> Option<T>, what: &'static str) -> Result<T, RecordError> {
    i8::try_from(number).ok().and_then(from_number).ok_or(RecordError::Malformed(what))
}

/// Reads an enum of a filter, in which 0 matches every value.
fn read_any<T>(
    number: i32,
    from_number: fn(i8) -> Option<T>,
    what: &'static str,
) -> Result<Option<T>, RecordError> {
    if number == 0 { Ok(None) } else { read(number, from_number, what).map(Some) }
}

/// Fails for an unspecified or unknown resource type.
pub fn resource_from_proto(number: i32) -> Result<ResourceType, RecordError> {
    read(number, ResourceType::from_number, "resource type of an ACL")
}

/// Fails for an unspecified or unknown operation.
pub fn operation_from_proto(number: i32) -> Result<AclOperation, RecordError> {
    read(number, AclOperation::from_number, "operation of an ACL")
}

/// Fails for an unspecified or unknown mechanism.
pub fn mechanism_from_proto(number: i32) -> Result<ScramMechanism, RecordError> {
    read(number, ScramMechanism::from_number, "SCRAM mechanism")
}

/// An ACL's host in canonical form: [`ANY`], or an IP address as the standard library writes it. `None` for
/// anything else. A subnet keeps its spelling, because stored ACLs may differ in nothing else.
pub fn canonical_host(text: &str) -> Option<Arc<str>> {
    match text {
        ANY => Some(ANY.into()),
        _ => address_of(text),
    }
}

fn address_of(text: &str) -> Option<Arc<str>> {
    let address: IpAddr = text.parse().ok()?;
    Some(address.to_canonical().to_string().into())
}

/// Fails for a malformed ACL. Whether it can ever have an effect is not checked.
pub fn acl_from_proto(acl: &v1::Acl) -> Result<Acl, RecordError> {
    if acl.name.is_empty() {
        return Err(RecordError::Malformed("resource of an ACL: it has no name"));
    }
    if acl.principal.split_once(':').is_none_or(|(kind, name)| kind.is_empty() || name.is_empty()) {
        return Err(RecordError::Malformed(
            "principal of an ACL: write its type and its name, such as User:alice, or User:* for everybody",
        ));
    }
    if acl.host.is_empty() {
        return Err(RecordError::Malformed(
            "host of an ACL: write an IP address, a subnet, or * for every host",
        ));
    }
    // Clients are known by their addresses: an ACL for a host name matches none of them, as in Kafka.
    let host = canonical_host(&acl.host).unwrap_or_else(|| acl.host.as_str().into());
    Ok(Acl {
        resource: resource_from_proto(acl.resource)?,
        pattern: read(acl.pattern, PatternType::from_number, "pattern type of an ACL")?,
        name: acl.name.as_str().into(),
        principal: acl.principal.as_str().into(),
        host,
        operation: operation_from_proto(acl.operation)?,
        permission: read(acl.permission, Permission::from_number, "permission of an ACL")?,
    })
}

pub fn acl_to_proto(acl: &Acl) -> v1::Acl {
    v1::Acl {
        resource: acl.resource.number().into(),
        pattern: acl.pattern.number().into(),
        name: acl.name.to_string(),
        principal: acl.principal.to_string(),
        host: acl.host.to_string(),
        operation: acl.operation.number().into(),
        permission: acl.permission.number().into(),
    }
}

/// Brings the filter's host into canonical form. Fails for an unknown enum value.
pub fn filter_from_proto(filter: &v1::AclFilter) -> Result<AclFilter, RecordError> {
    let pattern = match v1::AclPatternFilter::try_from(filter.pattern) {
        Ok(v1::AclPatternFilter::Any) => PatternFilter::Any,
        Ok(v1::AclPatternFilter::Match) => PatternFilter::Match,
        Ok(v1::AclPatternFilter::Literal) => PatternFilter::Exactly(PatternType::Literal),
        Ok(v1::AclPatternFilter::Prefixed) => PatternFilter::Exactly(PatternType::Prefixed),
        Err(_) => return Err(RecordError::Malformed("pattern type of a filter")),
    };
    Ok(AclFilter {
        resource: read_any(filter.resource, ResourceType::from_number, "resource type of a filter")?,
        pattern,
        name: filter.name.as_deref().map(Arc::from),
        principal: filter.principal.as_deref().map(Arc::from),
        host: filter.host.as_deref().map(|host| canonical_host(host).unwrap_or_else(|| host.into())),
        operation: read_any(filter.operation, AclOperation::from_number, "operation of a filter")?,
        permission: read_any(filter.permission, Permission::from_number, "permission of a filter")?,
    })
}

pub fn filter_to_proto(filter: &AclFilter) -> v1::AclFilter {
    let pattern = match filter.pattern {
        PatternFilter::Any => v1::AclPatternFilter::Any,
        PatternFilter::Match => v1::AclPatternFilter::Match,
        PatternFilter::Exactly(PatternType::Literal) => v1::AclPatternFilter::Literal,
        PatternFilter::Exactly(PatternType::Prefixed) => v1::AclPatternFilter::Prefixed,
    };
    v1::AclFilter {
        resource: filter.resource.map_or(0, |resource| resource.number().into()),
        pattern: pattern.into(),
        name: filter.name.as_deref().map(str::to_owned),
        principal: filter.principal.as_deref().map(str::to_owned),
        host: filter.host.as_deref().map(str::to_owned),
        operation: filter.operation.map_or(0, |operation| operation.number().into()),
        permission: filter.permission.map_or(0, |permission| permission.number().into()),
    }
}

/// How many bytes each key of a mechanism has.
const fn key_bytes(mechanism: ScramMechanism) -> usize {
    match mechanism {
        ScramMechanism::Sha256 => 32,
        ScramMechanism::Sha512 => 64,
    }
}

/// Returns the user's name and credential. Fails if no login could succeed with it.
pub fn credential_from_proto(record: &v1::ScramRecord) -> Result<(Arc<str>, ScramCredential), RecordError> {
    let mechanism = mechanism_from_proto(record.mechanism)?;
    let wrong = [
        (record.name.is_empty(), "user: it has no name"),
        (record.salt.is_empty(), "password: its salt is empty"),
        (record.iterations == 0, "password: it was never hashed"),
    ];
    if let Some((_, what)) = wrong.into_iter().find(|(is_wrong, _)| *is_wrong) {
        return Err(RecordError::Malformed(what));
    }
    let old = record.old.as_ref().map(|old| {
        let keys = keys_from_proto(mechanism, &old.stored_key, &old.server_key)?;
        Ok(OldPassword { keys, valid_until_ms: old.valid_until_ms })
    });
    let credential = ScramCredential {
        mechanism,
        salt: Bytes::copy_from_slice(&record.salt),
        iterations: record.iterations,
        keys: keys_from_proto(mechanism, &record.stored_key, &record.server_key)?,
        old: old.transpose()?,
    };
    Ok((record.name.as_str().into(), credential))
}

fn keys_from_proto(
    mechanism: ScramMechanism,
    stored: &[u8],
    server: &[u8],
) -> Result<ScramKeys, RecordError> {
    if stored.len() != key_bytes(mechanism) {
        return Err(RecordError::Malformed("password: its stored key does not have the length of the hash"));
    }
    if server.len() != key_bytes(mechanism) {
        return Err(RecordError::Malformed("password: its server key does not have the length of the hash"));
    }
    // A slice would keep the whole message in memory, and credentials are long-lived.
    Ok(ScramKeys { stored: Bytes::copy_from_slice(stored), server: Bytes::copy_from_slice(server) })
}

pub fn credential_to_proto(name: &str, credential: &ScramCredential) -> v1::ScramRecord {
    v1::ScramRecord {
        name: name.to_owned(),
        mechanism: credential.mechanism.number().into(),
        salt: credential.salt.clone(),
        iterations: credential.iterations,
        stored_key: credential.keys.stored.clone(),
        server_key: credential.keys.server.clone(),
        old: credential.old.as_ref().map(old_password_to_proto),
    }
}

pub fn old_password_to_proto(old: &OldPassword) -> v1::OldPassword {
    v1::OldPassword {
        valid_until_ms: old.valid_until_ms,
        stored_key: old.keys.stored.clone(),
        server_key: old.keys.server.clone(),
    }
}

/// The users with these names, or all, by name and without their keys.
pub fn describe_users(image: &AccessImage, mut names: Vec<String>) -> Vec<v1::User> {
    if names.is_empty() {
        names = image.users().map(|(name, _)| name.to_owned()).collect();
    }
    names.sort_unstable();
    names.dedup();
    // Without the salt, no client can ask an older controller for a rotation, which it would take for a replacement.
    let has_rotation = image.level() >= Level::PASSWORD_ROTATION;
    let describe = |credential: &ScramCredential| v1::UserCredential {
        mechanism: credential.mechanism.number().into(),
        iterations: credential.iterations,
        salt: if has_rotation { credential.salt.clone() } else { Bytes::new() },
        old_valid_until_ms: credential.old.as_ref().map(|old| old.valid_until_ms),
    };
    let user = |name: String| {
        let credentials: Vec<_> = image.credentials(&name).iter().map(describe).collect();
        (!credentials.is_empty()).then_some(v1::User { name, credentials })
    };
    names.into_iter().filter_map(user).collect()
}

/// Reads a quota; without a value it is removed.
///
/// # Errors
/// When the entity and the key are no valid combination, or the value is negative or not finite.
pub fn quota_from_proto(
    record: &v1::QuotaRecord,
) -> Result<(QuotaEntity, QuotaKey, Option<f64>), RecordError> {
    let entity = entity_of(record)?;
    let key = QuotaKey::from_name(&record.key).ok_or(RecordError::Malformed("quota: its key is unknown"))?;
    if !key.applies_to(&entity) {
        return Err(RecordError::Malformed(
            "quota: connection_creation_rate is for IP addresses, all others are for users and client ids",
        ));
    }
    let value = match record.value {
        Some(value) if !value.is_finite() || value < 0.0 => {
            return Err(RecordError::Malformed("quota: its value must be a number that is not negative"));
        }
        // Normalises negative zero, so that equal quotas have equal bytes.
        value => value.map(f64::abs),
    };
    Ok((entity, key, value))
}

fn entity_of(record: &v1::QuotaRecord) -> Result<QuotaEntity, RecordError> {
    let names = [&record.user, &record.client_id, &record.ip];
    if names.into_iter().flatten().any(|name| name.name.as_deref() == Some("")) {
        return Err(RecordError::Malformed("quota: a name is empty"));
    }
    match (&record.user, &record.client_id, &record.ip) {
        (None, None, None) => Err(RecordError::Malformed("quota: it names no user, client id or IP address")),
        (user, client_id, None) => Ok(QuotaEntity::Client {
            user: user.as_ref().map(name_from_proto),
            client_id: client_id.as_ref().map(name_from_proto),
        }),
        (None, None, Some(ip)) => match &ip.name {
            None => Ok(QuotaEntity::Ip(None)),
            Some(text) => {
                let address =
                    address_of(text).ok_or(RecordError::Malformed("quota: the IP address is invalid"))?;
                Ok(QuotaEntity::Ip(Some(address)))
            }
        },
        _ => Err(RecordError::Malformed("quota: an IP address can't be combined with a user or client id")),
    }
}

fn name_from_proto(name: &v1::QuotaName) -> Option<Arc<str>> {
    name.name.as_deref().map(Arc::from)
}

pub fn quota_to_proto(entity: &QuotaEntity, key: QuotaKey, value: Option<f64>) -> v1::QuotaRecord {
    let (user, client_id, ip) = match entity {
        QuotaEntity::Client { user, client_id } => {
            (user.as_ref().map(name_to_proto), client_id.as_ref().map(name_to_proto), None)
        }
        QuotaEntity::Ip(ip) => (None, None, Some(name_to_proto(ip))),
    };
    v1::QuotaRecord { user, client_id, ip, key: key.name().to_owned(), value }
}

fn name_to_proto(name: &Option<Arc<str>>) -> v1::QuotaName {
    v1::QuotaName { name: name.as_deref().map(str::to_owned) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Both enums were written by hand: each value must mean the same in both.
    #[test]
    fn protobuf_enum_numbers_match_the_model() {
        let plain = |text: &str| text.replace(['_', '-'], "").to_ascii_uppercase();
        let same = |sent: Option<&str>, name: &str| {
            assert!(sent.is_some_and(|sent| plain(sent).ends_with(&plain(name))), "{name}: {sent:?}");
        };
        for value in ResourceType::ALL {
            let sent = v1::AclResource::try_from(i32::from(value.number())).ok();
            same(sent.map(|it| it.as_str_name()), value.name());
        }
        for value in PatternType::ALL {
            let sent = v1::AclPattern::try_from(i32::from(value.number())).ok();
            same(sent.map(|it| it.as_str_name()), value.name());
        }
        for value in AclOperation::ALL {
            let sent = v1::AclOperation::try_from(i32::from(value.number())).ok();
            same(sent.map(|it| it.as_str_name()), value.name());
        }
        for value in Permission::ALL {
            let sent = v1::AclPermission::try_from(i32::from(value.number())).ok();
            same(sent.map(|it| it.as_str_name()), value.name());
        }
        for value in ScramMechanism::ALL {
            let sent = v1::ScramMechanism::try_from(i32::from(value.number())).ok();
            same(sent.map(|it| it.as_str_name()), value.name().trim_start_matches("SCRAM-"));
        }
    }

    #[test]
    fn filters_round_trip_and_match_hosts_in_any_notation() {
        let acl = Acl {
            resource: ResourceType::Topic,
            pattern: PatternType::Prefixed,
            name: "orders-".into(),
            principal: "User:alice".into(),
            host: "::1".into(),
            operation: AclOperation::Read,
            permission: Permission::Allow,
        };
        let exact = AclFilter {
            resource: Some(acl.resource),
            pattern: PatternFilter::Exactly(acl.pattern),
            name: Some(acl.name.clone()),
            principal: Some(acl.principal.clone()),
            host: Some(acl.host.clone()),
            operation: Some(acl.operation),
            permission: Some(acl.permission),
        };
        for filter in [
            AclFilter::default(),
            AclFilter { pattern: PatternFilter::Match, ..AclFilter::default() },
            AclFilter { pattern: PatternFilter::Exactly(PatternType::Literal), ..AclFilter::default() },
            exact.clone(),
        ] {
            assert_eq!(filter_from_proto(&filter_to_proto(&filter)).unwrap(), filter);
        }
        let written = v1::AclFilter { host: Some("0:0:0:0:0:0:0:1".into()), ..filter_to_proto(&exact) };
        assert!(filter_from_proto(&written).unwrap().matches(&acl));
        assert!(filter_from_proto(&v1::AclFilter { operation: 1, ..Default::default() }).is_err());
        assert!(filter_from_proto(&v1::AclFilter { pattern: 1, ..Default::default() }).is_err());
    }
}
