//! Environment variables that delete data earlier than the defaults do.
//!
//! Releases before 0.3.0 ignored the environment, so such a variable may be a leftover. A rollback could not undo its
//! effect, so it is deferred until the cluster has [`vltava_model::Level::RETENTION_VARIABLES`].

use super::property::Fallback;
use super::{EffectiveProperty, Origin};

/// A lower value of these deletes more, and a negative one means no limit.
const LIMITS: &[&str] = &[
    "log.retention.ms",
    "log.retention.bytes",
    "log.retention.unconsumed.max.bytes",
    "log.cleaner.delete.retention.ms",
    "offsets.retention.minutes",
];

impl EffectiveProperty {
    /// The value that applies while the property's variable is deferred; `None` if it has none, or a harmless one.
    pub fn value_while_deferred(&self) -> Option<&'static str> {
        let value = self.value.as_deref().filter(|_| self.origin == Origin::Environment)?;
        let Fallback::Value(default) = self.property.default else { return None };
        let deletes_more = match self.property.name {
            "log.cleanup.policy" => value.contains("compact"),
            name => LIMITS.contains(&name) && limit(value) < limit(default),
        };
        deletes_more.then_some(default)
    }
}

fn limit(text: &str) -> u64 {
    text.parse().unwrap_or(u64::MAX)
}
