//! Environment variables that delete data which the defaults keep. Releases before 0.3.0 ignored them, so with such a
//! release's data they may be leftovers.

use super::property::Fallback;
use super::{Config, EffectiveProperty, Origin};

/// A lower value of these deletes more, and a negative one means no limit.
const LIMITS: &[&str] = &[
    "log.retention.ms",
    "log.retention.bytes",
    "log.retention.unconsumed.max.bytes",
    "log.cleaner.delete.retention.ms",
    "offsets.retention.minutes",
];

impl Config {
    /// The properties that such variables set.
    pub fn deleting_variables(&self) -> Vec<&'static str> {
        let set = self.effective_properties().into_iter().filter(|it| it.origin == Origin::Environment);
        set.filter(deletes_more).map(|it| it.property.name).collect()
    }
}

fn deletes_more(EffectiveProperty { property, value, .. }: &EffectiveProperty) -> bool {
    let (Some(value), Fallback::Value(default)) = (value, property.default) else { return false };
    match property.name {
        "log.cleanup.policy" => value.contains("compact"),
        name => LIMITS.contains(&name) && limit(value) < limit(default),
    }
}

fn limit(text: &str) -> u64 {
    text.parse().unwrap_or(u64::MAX)
}
