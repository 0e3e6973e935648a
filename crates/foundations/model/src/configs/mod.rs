//! The dynamic configs of topics, brokers, groups and the cluster: names, types, defaults and descriptions.
//!
//! Names and meanings are Kafka's. Values are not stored here: callers pass them in as layers.
//!
//! - `table`: the definitions.
//! - `topic` with `tiering`, `broker`, `cluster`: the typed values of one resource.
//! - `share`: the definitions and the typed values of share groups.
//! - `kafka`: Kafka's configs that have no effect here.
//! - `nearest`: suggestions for mistyped names, or names in another unit.

mod broker;
mod cluster;
mod error;
mod healing;
pub mod kafka;
mod limits;
mod nearest;
mod registry;
mod restore_source;
mod schema_validation;
pub mod share;
pub mod streams;
pub mod table;
mod tiering;
mod topic;

use std::collections::BTreeSet;
use std::fmt;

pub use broker::BrokerConfig;
pub use cluster::{ClusterConfig, SessionTimeoutTooShort};
pub use error::{ConfigError, Remedy};
pub use healing::{HealingConfig, HealingMode};
pub use limits::BrokerLimits;
pub use nearest::{in_millis, nearest};
pub use registry::RegistryConfig;
pub use restore_source::RestoreSource;
pub use schema_validation::{SchemaValidation, SubjectStrategy};
pub use tiering::{CopyConfig, Tiering};
pub use topic::{CleanupPolicy, DeliveryConfig, TopicConfig};

/// What a config is set on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ConfigScope {
    /// One topic.
    Topic,
    /// One broker; overrides the cluster's value.
    Broker,
    /// All brokers.
    Cluster,
    /// One consumer group.
    Group,
}

impl ConfigScope {
    /// Its name in messages to people.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Topic => "topic",
            Self::Broker => "broker",
            Self::Cluster => "cluster",
            Self::Group => "group",
        }
    }
}

impl fmt::Display for ConfigScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Which values a config takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigKind {
    /// A plain integer.
    Integer {
        /// The minimum, inclusive.
        min: i64,
        /// The maximum, inclusive.
        max: i64,
    },
    /// A plain integer, or -1 for "no limit".
    Limit {
        /// The minimum, apart from -1.
        min: i64,
    },
    /// Bytes per second, or -1 for an automatic value. Kafka has it as a double, so `1.0E8` is valid too; a fraction is
    /// rounded down.
    Rate {
        /// The minimum, apart from -1.
        min: i64,
    },
    /// `true` or `false`.
    Boolean,
    /// One of these words.
    Word(&'static [&'static str]),
    /// One or more of these words, with commas between them.
    List(&'static [&'static str]),
    /// A fraction from 0 to 1.
    Ratio,
    /// Ids of consumer groups, with commas between them; empty for none.
    Groups,
    /// Any items, with commas between them; empty for none.
    Items,
    /// Replicas of a topic, each as `PARTITION:BROKER`, with commas between them; `*` for all, empty for
    /// none.
    Replicas,
    /// A release of Kafka that writes records in format 2, as `3.0-IV1`.
    RecordFormat,
    /// `latest`, `earliest`, or `by_duration:` and a duration of ISO 8601.
    OffsetReset,
    /// The name of a topic that is not internal; empty for none.
    TopicName,
    /// Any text.
    Text,
    /// Distinct rack names, separated by commas; empty for none.
    Racks,
}

impl ConfigKind {
    /// The longest value that is recorded, in bytes. No meaningful value is longer.
    pub const fn max_bytes(self) -> usize {
        match self {
            // The longest string in Kafka's protocol.
            Self::Replicas => i16::MAX as usize,
            _ => 1024,
        }
    }
}

impl fmt::Display for ConfigKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Integer { min, max: i64::MAX } => write!(f, "an integer of at least {min}"),
            Self::Integer { min, max } => write!(f, "an integer from {min} to {max}"),
            Self::Limit { min } => write!(f, "an integer of at least {min}, or -1 for no limit"),
            Self::Rate { min } => write!(f, "a number of at least {min}, or -1 for an automatic value"),
            Self::Items => f.write_str("items with commas between them, or nothing"),
            Self::Boolean => f.write_str("true or false"),
            Self::Word([word, ""]) => write!(f, "{word} or nothing"),
            Self::Word(words) => write!(f, "one of {}", words.join(", ")),
            Self::List(words) => {
                write!(f, "{}, or several of these with commas between them", words.join(", "))
            }
            Self::Ratio => f.write_str("a fraction from 0 to 1"),
            Self::Groups => f.write_str("the ids of consumer groups with commas between them, or nothing"),
            Self::Replicas => {
                f.write_str("replicas as PARTITION:BROKER with commas between them, * or nothing")
            }
            Self::RecordFormat => f.write_str("a release of Kafka from 0.11.0 on, such as 3.0-IV1"),
            Self::OffsetReset => f.write_str("latest, earliest, or an age as in by_duration:P1DT12H"),
            Self::TopicName => f.write_str("the name of a topic that does not begin with __, or nothing"),
            Self::Text => f.write_str("text"),
            Self::Racks => f.write_str("distinct rack names separated by commas, or nothing"),
        }
    }
}

/// A parsed value within its config's range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConfigValue {
    /// Of [`ConfigKind::Integer`], [`ConfigKind::Limit`] or [`ConfigKind::Rate`].
    Integer(i64),
    /// The -1 of [`ConfigKind::Limit`] or [`ConfigKind::Rate`].
    NoLimit,
    /// Of [`ConfigKind::Boolean`].
    Boolean(bool),
    /// Of [`ConfigKind::Word`] or [`ConfigKind::RecordFormat`].
    Word(&'static str),
    /// Of [`ConfigKind::List`]: bit n is set if the list has the nth allowed word.
    List(u32),
    /// Of [`ConfigKind::Ratio`], in millionths.
    Ratio(u32),
    /// Of [`ConfigKind::Groups`] or [`ConfigKind::Items`]: [`groups`] reads them from the text.
    Groups,
    /// Of [`ConfigKind::Replicas`].
    Replicas,
    /// Of [`ConfigKind::OffsetReset`].
    OffsetReset(share::OffsetReset),
    /// Of [`ConfigKind::TopicName`], [`ConfigKind::Racks`] or [`ConfigKind::Text`]: the text is the value.
    Text,
}

/// The definition of one config.
#[derive(Debug, PartialEq, Eq)]
pub struct ConfigKey {
    /// Its name on a topic; `None` if it is not a topic config.
    pub topic_name: Option<&'static str>,
    /// Its name on a broker or the cluster, where a topic config sets the default for all topics. The only
    /// name of a group config.
    pub cluster_name: &'static str,
    /// Whether one broker may have a value of its own.
    pub per_broker: bool,
    /// Whether it has any effect. Otherwise it is only recorded and listed, for Kafka's tools.
    pub has_effect: bool,
    /// Which values it takes.
    pub kind: ConfigKind,
    /// The default value, as text.
    pub default: &'static str,
    /// Set if only the default is accepted: the reason, and the alternative.
    pub instead: Option<&'static str>,
    /// A typical value as written in a config file, with a unit where that reads better.
    pub example: &'static str,
    /// What it does, in a sentence or two.
    pub doc: &'static str,
}

impl ConfigKey {
    /// Its name where it is set on `scope`; `None` where it cannot be.
    pub fn name_on(&self, scope: ConfigScope) -> Option<&'static str> {
        match scope {
            ConfigScope::Topic => self.topic_name,
            ConfigScope::Broker => self.per_broker.then_some(self.cluster_name),
            ConfigScope::Cluster | ConfigScope::Group => Some(self.cluster_name),
        }
    }

    /// The most specific of its names, for messages.
    pub const fn name(&self) -> &'static str {
        match self.topic_name {
            Some(name) => name,
            None => self.cluster_name,
        }
    }

    /// Like [`Self::parse`], but a topic's own list may be empty. A default may not: an unset variable in a template
    /// would turn off retention for all topics.
    ///
    /// # Errors
    /// [`ConfigError::InvalidValue`].
    pub fn parse_on(&self, scope: ConfigScope, text: &str) -> Result<ConfigValue, ConfigError> {
        match (scope, self.kind, text.trim()) {
            (ConfigScope::Topic, ConfigKind::List(_), "") => Ok(ConfigValue::List(0)),
            _ => self.parse(text),
        }
    }

    /// Parses a value, ignoring surrounding whitespace and the case of `true` and `false`.
    ///
    /// # Errors
    /// [`ConfigError::InvalidValue`].
    pub fn parse(&self, text: &str) -> Result<ConfigValue, ConfigError> {
        let value = self.kind.parse(text.trim()).ok_or_else(|| ConfigError::InvalidValue {
            name: self.name(),
            value: text.to_owned(),
            expected: self.kind,
        })?;
        match self.instead {
            Some(instead) if self.kind.parse(self.default) != Some(value) => {
                Err(ConfigError::Unavailable { name: self.name(), value: text.to_owned(), instead })
            }
            _ => Ok(value),
        }
    }
}

impl ConfigKind {
    /// Parses a trimmed value; `None` if it is invalid.
    fn parse(self, trimmed: &str) -> Option<ConfigValue> {
        let limit = |value: i64, min: i64| match value {
            -1 => Some(ConfigValue::NoLimit),
            _ => (value >= min).then_some(ConfigValue::Integer(value)),
        };
        match self {
            ConfigKind::Integer { min, max } => {
                plain_integer(trimmed).filter(|value| (min..=max).contains(value)).map(ConfigValue::Integer)
            }
            ConfigKind::Limit { min } => limit(plain_integer(trimmed)?, min),
            // The cast saturates, because Kafka's value for "no limit" is the largest double.
            ConfigKind::Rate { min } => {
                limit(plain_integer(trimmed).or_else(|| Some(double(trimmed)? as i64))?, min)
            }
            ConfigKind::Boolean if trimmed.eq_ignore_ascii_case("true") => Some(ConfigValue::Boolean(true)),
            ConfigKind::Boolean if trimmed.eq_ignore_ascii_case("false") => Some(ConfigValue::Boolean(false)),
            ConfigKind::Boolean => None,
            ConfigKind::Word(words) => {
                words.iter().find(|word| **word == trimmed).map(|word| ConfigValue::Word(word))
            }
            ConfigKind::List(words) => listed(words, trimmed).map(ConfigValue::List),
            ConfigKind::Ratio => millionths(trimmed).map(ConfigValue::Ratio),
            ConfigKind::Groups | ConfigKind::Items => {
                let is_whole = trimmed.is_empty() || trimmed.split(',').all(|id| !id.trim().is_empty());
                is_whole.then_some(ConfigValue::Groups)
            }
            ConfigKind::Replicas => are_replicas(trimmed).then_some(ConfigValue::Replicas),
            ConfigKind::RecordFormat => is_format_2(trimmed).then_some(ConfigValue::Word("2")),
            ConfigKind::OffsetReset => share::OffsetReset::parse(trimmed).map(ConfigValue::OffsetReset),
            ConfigKind::TopicName => {
                let is_name = crate::topic_name::validate(trimmed).is_ok() && !trimmed.starts_with("__");
                (trimmed.is_empty() || is_name).then_some(ConfigValue::Text)
            }
            ConfigKind::Text => Some(ConfigValue::Text),
            ConfigKind::Racks => {
                let mut seen = BTreeSet::new();
                let are_distinct =
                    trimmed.split(',').map(str::trim).all(|rack| !rack.is_empty() && seen.insert(rack));
                (trimmed.is_empty() || are_distinct).then_some(ConfigValue::Text)
            }
        }
    }
}

/// Whether a release of Kafka, such as `0.11.0` or `3.0-IV1`, writes records in format 2.
fn is_format_2(release: &str) -> bool {
    let (numbers, revision) = release.split_once("-IV").unwrap_or((release, "0"));
    let mut numbers = numbers.split('.').map(|number| number.parse::<u16>().ok());
    let (Some(Some(major)), Some(Some(minor))) = (numbers.next(), numbers.next()) else { return false };
    let is_well_formed = revision.parse::<u16>().is_ok() && numbers.all(|number| number.is_some());
    is_well_formed && (major, minor) >= (0, 11)
}

/// The listed words as a bit set; `None` if the list is empty or has an unknown word.
fn listed(words: &[&str], text: &str) -> Option<u32> {
    text.split(',').try_fold(0, |bits, item| {
        let at = words.iter().position(|word| *word == item.trim())?;
        Some(bits | 1 << at)
    })
}

/// A finite number without a sign. Java prints large and small ones with an exponent.
fn double(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite() && !text.starts_with(['+', '-']))
}

/// A fraction from 0 to 1.
fn millionths(text: &str) -> Option<u32> {
    let fraction = double(text)?;
    (0.0..=1.0).contains(&fraction).then(|| (fraction * 1e6).round() as u32)
}

/// The ids in a value of [`ConfigKind::Groups`].
pub fn groups(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|id| !id.is_empty())
}

/// Whether this is a value of [`ConfigKind::Replicas`].
fn are_replicas(text: &str) -> bool {
    fn is_number(text: &str) -> bool {
        !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
    }
    fn is_replica(item: &str) -> bool {
        item.trim()
            .split_once(':')
            .is_some_and(|(partition, broker)| is_number(partition) && is_number(broker))
    }
    text.is_empty() || text == "*" || text.split(',').all(is_replica)
}

/// Digits with an optional minus sign: no units, plus sign or whitespace.
fn plain_integer(text: &str) -> Option<i64> {
    if text.starts_with('+') { None } else { text.parse().ok() }
}

/// The tables that have topic configs, for checks at compile time.
pub static TOPIC_TABLES: &[&[&ConfigKey]] =
    &[table::KEYS, table::RACK_KEYS, table::TOPIC_KEYS, kafka::TOPIC_KEYS, kafka::FORMER_TOPIC_KEYS];

/// All configs of a scope, from the tables in which they stand.
fn keys(scope: ConfigScope) -> impl Iterator<Item = &'static ConfigKey> {
    static BROKER_TABLES: &[&[&ConfigKey]] = &[
        table::KEYS,
        table::RACK_KEYS,
        table::COPY_KEYS,
        table::LIMIT_KEYS,
        table::KERBEROS_KEYS,
        table::OAUTH_KEYS,
        table::BROKER_KEYS,
        kafka::BROKER_KEYS,
    ];
    static CLUSTER_TABLES: &[&[&ConfigKey]] = &[
        table::KEYS,
        table::RACK_KEYS,
        table::COPY_KEYS,
        table::LIMIT_KEYS,
        table::KERBEROS_KEYS,
        table::OAUTH_KEYS,
        kafka::BROKER_KEYS,
    ];
    static GROUP_TABLES: &[&[&ConfigKey]] =
        &[table::GROUP_KEYS, share::KEYS, streams::KEYS, kafka::GROUP_KEYS];
    let tables = match scope {
        ConfigScope::Topic => TOPIC_TABLES,
        ConfigScope::Broker => BROKER_TABLES,
        ConfigScope::Cluster => CLUSTER_TABLES,
        ConfigScope::Group => GROUP_TABLES,
    };
    tables.iter().copied().flatten().copied()
}

fn named(
    keys: impl Iterator<Item = &'static ConfigKey>,
    scope: ConfigScope,
) -> Vec<(&'static str, &'static ConfigKey)> {
    let mut named: Vec<_> = keys.filter_map(|key| Some((key.name_on(scope)?, key))).collect();
    named.sort_unstable_by_key(|(name, _)| *name);
    named
}

/// All configs that can be set on `scope`, by their names there, in alphabetical order.
pub fn all(scope: ConfigScope) -> Vec<(&'static str, &'static ConfigKey)> {
    named(keys(scope), scope)
}

/// All configs that apply to a broker, including cluster-wide ones, sorted by their names there.
pub fn on_brokers() -> Vec<(&'static str, &'static ConfigKey)> {
    named(keys(ConfigScope::Broker), ConfigScope::Cluster)
}

/// The configs whose default a node's config file can set, sorted by their names there.
pub fn in_files() -> Vec<(&'static str, &'static ConfigKey)> {
    named(
        table::KEYS.iter().chain(table::LIMIT_KEYS).chain(table::KERBEROS_KEYS).copied(),
        ConfigScope::Cluster,
    )
}

/// The config of that name.
///
/// # Errors
/// [`ConfigError::Unknown`], with a suggestion; [`ConfigError::ClusterOnly`]; [`ConfigError::BrokerOnly`].
pub fn find(scope: ConfigScope, name: &str) -> Result<&'static ConfigKey, ConfigError> {
    keys(scope).find(|key| key.name_on(scope) == Some(name)).ok_or_else(|| {
        let of_cluster = table::KEYS
            .iter()
            .chain(table::RACK_KEYS)
            .chain(table::OAUTH_KEYS)
            .chain(table::LIMIT_KEYS)
            .find(|key| key.cluster_name == name && !key.per_broker);
        if let (ConfigScope::Broker, Some(key)) = (scope, of_cluster) {
            return ConfigError::ClusterOnly { name: key.cluster_name };
        }
        let of_broker = table::BROKER_KEYS.iter().find(|key| key.cluster_name == name);
        if let (ConfigScope::Cluster, Some(key)) = (scope, of_broker) {
            return ConfigError::BrokerOnly { name: key.cluster_name };
        }
        ConfigError::Unknown { scope, name: name.to_owned(), remedy: remedy(scope, name) }
    })
}

fn remedy(scope: ConfigScope, name: &str) -> Option<Remedy> {
    // A cluster name on a topic, or the reverse, is not a typo: suggest the config's other name.
    let either = |name: &str| {
        let key = keys(scope).find(|key| key.topic_name == Some(name) || key.cluster_name == name);
        key.and_then(|key| key.name_on(scope))
    };
    let names = keys(scope).filter_map(|key| key.name_on(scope));
    either(name)
        .map(Remedy::Nearest)
        .or_else(|| in_millis(name, either).map(Remedy::InMillis))
        .or_else(|| kafka::reason_to_leave_out(scope, name).map(Remedy::LeaveOut))
        .or_else(|| nearest(name, names).map(Remedy::Nearest))
}

/// Checks a name and a value before they are recorded.
///
/// # Errors
/// When there is no such config on `scope`, or the value is not one of its values.
pub fn validate(scope: ConfigScope, name: &str, value: &str) -> Result<ConfigValue, ConfigError> {
    find(scope, name)?.parse_on(scope, value)
}

/// Looks up the values set on one resource by name. The function lives for `'l`, the values for `'v`.
pub type Layer<'l, 'v> = &'l (dyn Fn(&str) -> Option<&'v str> + 'l);

/// Finds values in layers.
struct Resolver<'l, 'v> {
    topic: Option<Layer<'l, 'v>>,
    /// Those of brokers, most specific first.
    brokers: &'l [Layer<'l, 'v>],
}

impl Resolver<'_, '_> {
    fn text<'a>(&'a self, key: &ConfigKey) -> &'a str {
        let own = self.topic.zip(key.topic_name).and_then(|(layer, name)| layer(name));
        let set = own.or_else(|| self.brokers.iter().find_map(|layer| layer(key.cluster_name)));
        set.unwrap_or(key.default)
    }

    fn value(&self, key: &ConfigKey) -> Result<ConfigValue, ConfigError> {
        key.parse(self.text(key))
    }

    /// For a config without negative values.
    fn integer(&self, key: &ConfigKey) -> Result<u64, ConfigError> {
        Ok(self.limit(key)?.unwrap_or(u64::MAX))
    }

    fn limit(&self, key: &ConfigKey) -> Result<Option<u64>, ConfigError> {
        match self.value(key)? {
            ConfigValue::Integer(value) => Ok(u64::try_from(value).ok()),
            _ => Ok(None),
        }
    }

    /// For a config whose range fits 32 bits.
    fn count(&self, key: &ConfigKey) -> Result<u32, ConfigError> {
        Ok(u32::try_from(self.integer(key)?).unwrap_or(u32::MAX))
    }

    fn boolean(&self, key: &ConfigKey) -> Result<bool, ConfigError> {
        Ok(self.value(key)? == ConfigValue::Boolean(true))
    }
}

#[cfg(test)]
mod tests;
