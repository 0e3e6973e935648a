//! Which of a source topic's configs its copy gets.

use std::collections::BTreeMap;

use vltava_model::configs::{self, ConfigScope};
use vltava_model::{ErrorCode, Refusal};

/// A topic is not created without these, because this cluster's defaults could delete its records.
const DELETION: [&str; 3] = ["cleanup.policy", "retention.ms", "retention.bytes"];
const TIMESTAMP_BOUNDS: [&str; 2] = ["message.timestamp.before.max.ms", "message.timestamp.after.max.ms"];
/// Before Kafka 3.6, this sets both bounds. Until 4.0, it applies to those that are unlimited.
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const OTHERS: [&str; 9] = [
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "segment.bytes",
    "segment.ms",
];
/// These are set only on topics that use the feature.
const FEATURES: [&str; 12] = [
    "confluent.key.schema.validation",
    "confluent.key.subject.name.strategy",
    "confluent.value.schema.validation",
    "confluent.value.subject.name.strategy",
    "delete.protection",
    "deliver.after.ms",
    "deliver.set.by",
    "deliver.to",
    "errors.deadletterqueue.group.enable",
    "retention.until.consumed",
    "retention.until.consumed.max.bytes",
    "schema.registry.owner",
];

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CopiedConfigs {
    pub values: BTreeMap<String, String>,
    /// The configs of features that the source's topic does not use, or no longer uses.
    pub unset: Vec<String>,
    pub refused: Vec<RefusedConfig>,
}

/// A value that is not valid in this cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RefusedConfig {
    pub name: String,
    pub reason: String,
    /// Whether the topic can't be copied without it.
    pub is_blocker: bool,
}

/// `source` looks up effective values, because the two clusters' defaults may differ. Replication, durability and
/// tiering are this cluster's own choice, and come only from `overrides`.
pub fn copied_configs<'a>(
    source: impl Fn(&str) -> Option<&'a str>,
    overrides: &BTreeMap<String, String>,
) -> CopiedConfigs {
    let mut copy = CopiedConfigs { values: overrides.clone(), ..CopiedConfigs::default() };
    let names = DELETION.into_iter().chain(TIMESTAMP_BOUNDS).chain(OTHERS).chain(FEATURES);
    for name in names.filter(|name| !overrides.contains_key(*name)) {
        let mut value = source(name);
        if TIMESTAMP_BOUNDS.contains(&name) && value.is_none_or(|value| value.parse() == Ok(i64::MAX)) {
            value = source(TIMESTAMP_DIFFERENCE).or(value);
        }
        match value {
            Some(value) => copy.add(name, value),
            None if DELETION.contains(&name) => {
                copy.refuse(name, format!("the source does not report {name}"))
            }
            None => {}
        }
    }
    copy
}

impl CopiedConfigs {
    fn add(&mut self, name: &str, value: &str) {
        if FEATURES.contains(&name)
            && configs::find(ConfigScope::Topic, name).is_ok_and(|key| key.default == value)
        {
            return self.unset.push(name.to_owned());
        }
        // Kafka takes any negative retention as unlimited.
        let is_unlimited = DELETION.contains(&name) && value.parse::<i64>().is_ok_and(|limit| limit < 0);
        let value = if is_unlimited { "-1" } else { value };
        match configs::validate(ConfigScope::Topic, name, value) {
            Ok(_) => _ = self.values.insert(name.to_owned(), value.to_owned()),
            Err(error) => self.refuse(name, error.to_string()),
        }
    }

    fn refuse(&mut self, name: &str, reason: String) {
        let is_blocker = DELETION.contains(&name) || FEATURES.contains(&name);
        self.refused.push(RefusedConfig { name: name.to_owned(), reason, is_blocker });
    }
}

/// Checks the configs that a mirror sets on all its topics.
pub fn check_overrides(overrides: &BTreeMap<String, String>) -> Result<(), Refusal> {
    for (name, value) in overrides {
        if name.starts_with("deliver.") || name.starts_with("restore.") {
            return Err(Refusal::new(ErrorCode::InvalidConfig, format!("a mirror can't override {name}")));
        }
        configs::validate(ConfigScope::Topic, name, value)
            .map_err(|error| Refusal::new(ErrorCode::InvalidConfig, error.to_string()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn copy(source: &[(&str, &str)], overrides: &[(&str, &str)]) -> CopiedConfigs {
        let mut all = map(&[("cleanup.policy", "compact"), ("retention.ms", "5"), ("retention.bytes", "-7")]);
        all.extend(map(source));
        copied_configs(|name| all.get(name).map(String::as_str), &map(overrides))
    }

    #[test]
    fn cleanup_is_copied_and_durability_is_not() {
        let source = [("min.insync.replicas", "1"), ("flush.messages", "9"), ("deliver.to", "")];
        let copy = copy(&source, &[("retention.ms", "6")]);
        assert_eq!(
            copy.values,
            map(&[("cleanup.policy", "compact"), ("retention.ms", "6"), ("retention.bytes", "-1")])
        );
        assert_eq!(copy.unset, ["deliver.to"]);
        assert_eq!(copy.refused, []);
    }

    #[test]
    fn the_old_timestamp_limit_sets_the_bounds_that_are_missing() {
        let copy = copy(&[(TIMESTAMP_DIFFERENCE, "100"), (TIMESTAMP_BOUNDS[1], "7")], &[]);
        assert_eq!(TIMESTAMP_BOUNDS.map(|name| copy.values[name].as_str()), ["100", "7"]);
    }

    #[test]
    fn an_unknown_cleanup_policy_blocks_the_topic() {
        let refused = copy(&[("cleanup.policy", "shred"), ("compression.type", "rar")], &[]).refused;
        let blockers: Vec<_> = refused.iter().map(|it| (it.name.as_str(), it.is_blocker)).collect();
        assert_eq!(blockers, [("cleanup.policy", true), ("compression.type", false)]);
        assert_eq!(copied_configs(|_| None, &BTreeMap::new()).refused.len(), DELETION.len());
    }

    #[test]
    fn every_copied_config_exists() {
        for name in DELETION.into_iter().chain(TIMESTAMP_BOUNDS).chain(OTHERS).chain(FEATURES) {
            assert!(configs::find(ConfigScope::Topic, name).is_ok(), "{name}");
        }
    }
}
