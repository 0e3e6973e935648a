//! Sets and removes quotas, all or nothing.

use std::collections::BTreeMap;

use vltava_metadata::access::quota_from_proto;
use vltava_metadata::record;
use vltava_model::access::{QuotaEntity, QuotaKey};
use vltava_proto::v1::{AlterQuotasRequest, AlterQuotasResponse, QuotaRecord};

use super::access_rules::{check_names, invalid, malformed, too_many};
use super::{Decision, Refusal, View};

/// How many quotas a cluster may have: each broker keeps all of them.
const QUOTAS_MAX: usize = vltava_metadata::AccessImage::ENTRIES_MAX;

/// Sets quotas, and removes those without a value.
///
/// # Errors
/// INVALID_REQUEST for an invalid quota, or
/// one that is named twice; POLICY_VIOLATION for too many.
pub fn decide(view: &View, request: &AlterQuotasRequest) -> Result<Decision<AlterQuotasResponse>, Refusal> {
    let known = view.image.access();
    let mut changes: BTreeMap<(QuotaEntity, QuotaKey), Option<f64>> = BTreeMap::new();
    for quota in &request.quotas {
        let (entity, key, value) = check(quota)?;
        if changes.insert((entity, key), value).is_some() {
            return Err(invalid(format!("the request changes a {} more than once", key.name())));
        }
    }
    changes.retain(|(entity, key), value| known.quota(entity, *key) != *value);
    let is_new = |((entity, key), value): &(&(QuotaEntity, QuotaKey), &Option<f64>)| {
        value.is_some() && known.quota(entity, *key).is_none()
    };
    let new = changes.iter().filter(is_new).count();
    // Quotas that this request removes make room only for the next request.
    if new > 0 && known.quota_count() + new > QUOTAS_MAX {
        return Err(too_many(
            QUOTAS_MAX,
            "quotas: replace several with a default quota for all users or client ids",
        ));
    }
    let records = match request.validate_only {
        true => Vec::new(),
        false => changes.iter().map(|((entity, key), value)| record::quota(entity, *key, *value)).collect(),
    };
    let mut decision = Decision { records, response: AlterQuotasResponse::default() };
    decision.response.metadata_offset = decision.offset_after(view).get();
    Ok(decision)
}

fn check(quota: &QuotaRecord) -> Result<(QuotaEntity, QuotaKey, Option<f64>), Refusal> {
    let names = [&quota.user, &quota.client_id, &quota.ip].into_iter().flatten();
    check_names(names.filter_map(|name| name.name.as_deref()))?;
    let (entity, key, value) = quota_from_proto(quota).map_err(malformed)?;
    // Kafka counts these in whole bytes and connections, and its clients read them so.
    let is_whole = matches!(
        key,
        QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate | QuotaKey::ConnectionCreationRate
    );
    match value {
        Some(value) if is_whole && value.fract() != 0.0 => {
            Err(invalid(format!("{} must be an integer, not {value}", key.name())))
        }
        _ => Ok((entity, key, value)),
    }
}
