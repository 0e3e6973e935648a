//! Finds brokers that cannot read an identity provider's signing keys, and ACLs that have no effect.

use vltava_model::text::one_line;
use vltava_proto::v1::{BrokerCondition, SigningKeys};

use crate::Problem;
use crate::warnings::duration_text;

const KEYS: &str = "signing-keys";
const KEYS_REMEDY: &str =
    "make the identity provider reachable, or correct sasl.oauthbearer.jwks.endpoint.url; the broker retries";

fn is_refusing(keys: &SigningKeys) -> bool {
    keys.is_required && keys.age_ms.is_none()
}

fn unreadable(broker: u32, keys: &SigningKeys) -> Problem {
    let state = match keys.age_ms {
        None => "so it cannot verify any token".to_owned(),
        Some(age_ms) => format!(
            "and its last ones are {} old and expire in {}",
            duration_text(age_ms / 1000),
            duration_text(keys.max_age_ms.saturating_sub(age_ms) / 1000)
        ),
    };
    let cause = if keys.error.is_empty() { "it is waiting for the response" } else { &keys.error };
    let what = format!("broker {broker} cannot read the signing keys at {}, {state}: {cause}", keys.source);
    Problem::new(KEYS, one_line(&what), KEYS_REMEDY)
}

pub(crate) fn problems(broker: &BrokerCondition) -> impl Iterator<Item = Problem> {
    let refusing = broker.signing_keys.iter().filter(|keys| is_refusing(keys));
    refusing.map(|keys| Problem { refuses_requests: true, ..unreadable(broker.broker_id, keys) })
}

pub(crate) fn warnings(conditions: &[BrokerCondition]) -> Vec<Problem> {
    let mut warnings = Vec::new();
    for broker in conditions {
        let failing = broker.signing_keys.iter().filter(|keys| !keys.error.is_empty() && !is_refusing(keys));
        warnings.extend(failing.map(|keys| unreadable(broker.broker_id, keys)));
    }
    if let Some(count @ 1..) = conditions.iter().map(|it| it.inactive_group_acls).max() {
        let remedy = "set the cluster config sasl.oauthbearer.groups.claim.name, and add any ACL that `vltava acls list` \
                      shows for User:Group:NAME again for Group:NAME before you remove it";
        warnings.push(Problem::new(
            "group-acls",
            format!("ACLs that name a group have no effect ({count})"),
            remedy,
        ));
    }
    if let Some(count @ 1..) = conditions.iter().map(|it| it.unmatchable_acls).max() {
        let remedy = "replace those in `vltava acls list` whose host is no IP address or subnet, or whose principal \
                      begins with neither User: nor Group:. Subnets apply after `vltava upgrade finalize`";
        warnings.push(Problem::new("unmatchable-acls", format!("ACLs match no client ({count})"), remedy));
    }
    warnings
}
