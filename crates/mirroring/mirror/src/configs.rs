//! Which of a source topic's configs its copy gets.

use std::collections::BTreeMap;

use vltava_model::configs::{self, ConfigScope};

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
/// Each cluster chooses these for itself.
const LOCAL: &[&str] = &[
    "file.delete.delay.ms",
    "flush.messages",
    "flush.ms",
    "index.interval.bytes",
    "leader.preferred.racks",
    "local.retention.bytes",
    "local.retention.ms",
    "min.insync.racks",
    "min.insync.replicas",
    "preallocate",
    "remote.copy.lag.bytes",
    "remote.copy.lag.ms",
    "remote.log.copy.disable",
    "remote.log.delete.on.disable",
    TIERING,
    "segment.index.bytes",
    "unclean.leader.election.enable",
    "unsafe.leader.acks.enable",
    "unsafe.partition.growth.enable",
    "unsafe.redrive.enable",
];
/// These describe the history of one log, so neither a copy nor a replacement gets them.
const HISTORY: &[&str] = &["restore.in.progress", "restore.source"];

const TIERING: &str = "remote.storage.enable";
/// The copied configs that decide which records the cleaner removes, or which records are scheduled.
const CLEANER: [&str; 5] =
    ["cleanup.policy", "delete.retention.ms", "min.compaction.lag.ms", "deliver.after.ms", "deliver.to"];

// A new topic config does not compile until it is in exactly one of these lists.
const _: () = {
    let lists: &[&[&str]] = &[&DELETION, &TIMESTAMP_BOUNDS, &OTHERS, &FEATURES, LOCAL, HISTORY];
    let mut tables = configs::TOPIC_TABLES;
    while let [table, other_tables @ ..] = tables {
        let mut keys = *table;
        while let [key, other_keys @ ..] = keys {
            let is_decided =
                key.topic_name.is_none() || !key.has_effect || occurrences(lists, key.name()) == 1;
            assert!(is_decided, "{}", key.name()); // Decide whether this config is mirrored.
            keys = other_keys;
        }
        tables = other_tables;
    }
};

const fn occurrences(mut lists: &[&[&str]], name: &str) -> usize {
    let mut count = 0;
    while let [list, other_lists @ ..] = lists {
        let mut names = *list;
        while let [listed, other_names @ ..] = names {
            count += listed.eq_ignore_ascii_case(name) as usize;
            names = other_names;
        }
        lists = other_lists;
    }
    count
}

/// Whether a config is this cluster's own choice, which a topic keeps when it is copied again.
pub fn is_local(name: &str) -> bool {
    LOCAL.contains(&name)
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CopiedConfigs {
    pub values: BTreeMap<String, String>,
    /// The configs of features that the source's topic does not use, or no longer uses.
    pub unset: Vec<String>,
    pub refused: Vec<RefusedConfig>,
    /// Whether an override that enables tiered storage is left out, because the topic is compacted or scheduled.
    pub is_kept_local: bool,
}

/// What an existing topic lacks of its [`CopiedConfigs`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ConfigChanges {
    pub set: BTreeMap<String, String>,
    pub clear: Vec<String>,
}

impl ConfigChanges {
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.set.keys().chain(&self.clear).map(String::as_str)
    }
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
    let is_cleaned = copy.values.contains_key("deliver.to")
        || copy.values.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"));
    if is_cleaned && overrides.get(TIERING).is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        copy.values.remove(TIERING);
        copy.is_kept_local = true;
    }
    copy
}

impl CopiedConfigs {
    /// `own` looks up the values that are set on the local topic.
    pub fn changes<'a>(&self, own: impl Fn(&str) -> Option<&'a str>) -> ConfigChanges {
        let mut changes = ConfigChanges { set: self.values.clone(), clear: self.unset.clone() };
        // Only the controller changes the author of an existing topic's deliver.to.
        changes.set.retain(|name, value| name != "deliver.set.by" && own(name) != Some(value.trim()));
        changes.clear.retain(|name| own(name).is_some());
        changes
    }

    /// Whether the local cleaner would treat new records differently from the source's.
    pub fn is_cleaner_outdated<'a>(&self, own: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.changes(own).names().any(|name| CLEANER.contains(&name))
            || self.refused.iter().any(|refused| CLEANER.contains(&refused.name.as_str()))
    }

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
    fn an_empty_cleanup_policy_is_copied() {
        assert_eq!(copy(&[("cleanup.policy", "")], &[]).values["cleanup.policy"], "");
    }

    #[test]
    fn tiering_leaves_out_the_topics_that_cannot_have_it() {
        for (policy, target, is_tiered) in
            [("delete", "", true), ("compact", "", false), ("delete", "jobs", false)]
        {
            let copy = copy(&[("cleanup.policy", policy), ("deliver.to", target)], &[(TIERING, "true")]);
            assert_eq!((copy.values.contains_key(TIERING), copy.is_kept_local), (is_tiered, !is_tiered));
        }
    }

    #[test]
    fn only_the_cleaners_configs_make_it_outdated() {
        let local = copy(&[("deliver.after.ms", "9")], &[]).values;
        let own = |name: &str| local.get(name).map(String::as_str);
        for (name, value, is_changed, is_outdated) in [
            ("cleanup.policy", " compact", false, false),
            ("deliver.set.by", "User:other", false, false),
            ("retention.ms", "6", true, false),
            ("cleanup.policy", "delete", true, true),
            ("deliver.after.ms", "0", true, true),
            ("cleanup.policy", "shred", false, true),
        ] {
            let copy = copy(&[(name, value)], &[]);
            assert_eq!(copy.changes(own).names().next(), is_changed.then_some(name), "{name}={value}");
            assert_eq!(copy.is_cleaner_outdated(own), is_outdated, "{name}={value}");
        }
    }

    #[test]
    fn every_copied_config_exists() {
        for name in DELETION.into_iter().chain(TIMESTAMP_BOUNDS).chain(OTHERS).chain(FEATURES) {
            assert!(configs::find(ConfigScope::Topic, name).is_ok(), "{name}");
        }
    }
}
