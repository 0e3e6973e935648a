//! Tuning values that Kafka accepts, but that are outside this node's ranges.

use vltava_model::configs::ConfigKind;

use crate::config::property::{Property, PropertyGroup, PropertyKind};

/// Whether another value can replace one that only Kafka accepts, without a risk to data or security.
pub(super) fn is_tuning(property: &Property) -> bool {
    use PropertyGroup::{Brokers, Controllers, Limits, Replication};
    let has_prefix = |prefixes: &[&str]| prefixes.iter().any(|prefix| property.name.starts_with(prefix));
    match property.group {
        Limits => !has_prefix(&["max.connections", "producer.id."]),
        Brokers | Controllers | Replication => true,
        _ if property.name.ends_with(".segment.bytes") => true,
        _ => has_prefix(&[
            "group.",
            "log.cleaner.io.",
            "log.cleaner.dedupe.",
            "log.cleaner.backoff.",
            "log.index.",
            "log.retention.check.",
            "offset.metadata.",
            "remote.fetch.",
            "remote.log.manager.",
        ]),
    }
}

/// The bound whose effect is closest to that of an out-of-range number in Kafka.
pub(super) fn nearest_bound(property: &Property, text: &str) -> Option<i64> {
    let range = match property.kind {
        PropertyKind::Integer { min, max }
        | PropertyKind::Millis { min, max }
        | PropertyKind::Bytes { min, max } => min..=max,
        PropertyKind::Shared(key) => match key.kind {
            ConfigKind::Integer { min, max } => min..=max,
            ConfigKind::Limit { min } | ConfigKind::Rate { min } => min..=i64::MAX,
            _ => return None,
        },
        _ => return None,
    };
    match (property.name, text.parse::<i64>().ok()?) {
        (_, number @ 1..) => Some(number.clamp(*range.start(), *range.end())),
        ("connections.max.idle.ms", ..=-1) => Some(*range.end()),
        ("group.min.session.timeout.ms" | "group.initial.rebalance.delay.ms", _)
        | ("log.cleaner.backoff.ms" | "log.index.interval.bytes" | "replica.fetch.response.max.bytes", 0) => {
            Some(*range.start())
        }
        // Kafka refuses the others, or takes them as "not set". The minimum would be the opposite of "no limit".
        _ => None,
    }
}
