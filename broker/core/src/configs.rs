//! Effective configs of this broker: values of the topic, the broker, the cluster and the config file, in
//! this order of precedence; and the node's other properties, which are fixed until its next start.

use std::collections::HashMap;
use std::time::Duration;

use vltava_metadata::{ConfigTarget, Image, TopicImage};
use vltava_model::configs::share::ShareConfig;
use vltava_model::configs::{
    self, BrokerLimits, CleanupPolicy, ClusterConfig, ConfigKey, ConfigScope, HealingConfig, TopicConfig,
};
use vltava_model::{ErrorCode, Refusal};
use vltava_node::config::{
    EffectiveProperty, Origin, Property, PropertyKind, kafka_property_advice, properties,
};
use vltava_proto::v1::{ConfigEntry, ConfigSource};
use vltava_telemetry::subscription;

use crate::options::BrokerOptions;
use crate::options::groups;

/// The config of a topic. Values that this release cannot parse are rejected when they are set, so such a
/// value was recorded by a later release; the defaults replace it.
pub fn resolve(image: &Image, options: &BrokerOptions, topic: &TopicImage) -> TopicConfig {
    let file = |name: &str| file_value(options, name);
    let mut config = image.topic_config(topic, Some(options.node_id), &file).unwrap_or_else(|error| {
        tracing::error!(
            topic = %topic.name, %error,
            "cannot parse the topic's configs, which a later release may have set: using the defaults. \
             Upgrade this broker"
        );
        TopicConfig::default()
    });
    config.mirror = image.mirrors().state(topic.id);
    if config.is_read_only_mirror() {
        // The log start follows the source's. The limits of tiered storage on local segments still apply.
        config.retention_ms = None;
        config.retention_bytes = None;
    }
    if topic.is_deleted() {
        // It is to come back as it was.
        config.cleanup = CleanupPolicy::KEEP;
    }
    config
}

/// A config's value in the node's config file, command line or environment.
fn file_value<'a>(options: &'a BrokerOptions, name: &str) -> Option<&'a str> {
    options.static_configs.get(name).map(String::as_str)
}

/// The config of the cluster, or the defaults if a later release recorded a value that this one cannot parse.
pub fn cluster(image: &Image, options: &BrokerOptions) -> ClusterConfig {
    let file = |name: &str| file_value(options, name);
    image.cluster_config(&file).unwrap_or_default()
}

/// The configs of self-healing, as far as this broker's config file and the metadata set them.
pub fn healing(image: &Image, options: &BrokerOptions) -> HealingConfig {
    image.healing_config(&|name| file_value(options, name))
}

/// This broker's resource limits.
pub fn limits(image: &Image, options: &BrokerOptions) -> BrokerLimits {
    image.broker_limits(options.node_id, &|name| file_value(options, name))
}

/// This broker's `sasl.kerberos.principal.to.local.rules`.
pub fn kerberos_rules(image: &Image, options: &BrokerOptions) -> String {
    let key = &configs::table::KERBEROS_PRINCIPAL_RULES;
    let layers = layers(image, options, &ConfigTarget::Broker(options.node_id), key);
    layers.into_iter().find_map(|layer| layer.value).unwrap_or_default()
}

/// The config of a share group, or the defaults if a later release recorded a value that this one cannot parse.
pub fn share_group(image: &Image, options: &BrokerOptions, group: &str) -> ShareConfig {
    let target = ConfigTarget::Group(group.into());
    let own = |name: &str| image.configs().value(&target, name);
    let file = |name: &str| options.groups.share_defaults.get(name).map(String::as_str);
    ShareConfig::resolve(&[&own, &file]).unwrap_or_default()
}

/// A config's effective value, and the values that it overrides.
pub struct EffectiveConfig {
    pub name: &'static str,
    pub kind: PropertyKind,
    pub doc: &'static str,
    /// Whether it cannot be changed on this target at run time.
    pub is_read_only: bool,
    /// Every value that was set, and the default, by precedence. Never empty; the first is in effect.
    pub layers: Vec<ConfigLayer>,
}

/// The value of a config from one source.
#[derive(Clone)]
pub struct ConfigLayer {
    /// The config's name in that source.
    pub name: &'static str,
    /// `None` for a secret.
    pub value: Option<String>,
    pub source: ConfigSource,
    /// Whether it comes from the node's command line instead of its config file.
    pub is_override: bool,
}

impl EffectiveConfig {
    pub fn active_layer(&self) -> &ConfigLayer {
        &self.layers[0]
    }
}

/// All effective configs of a target, sorted by name. A broker target must be this broker: no other knows its
/// config file.
pub fn effective(image: &Image, options: &BrokerOptions, target: &ConfigTarget) -> Vec<EffectiveConfig> {
    // Configs that cannot be set per broker apply to a broker, too.
    let (scope, listed) = match target {
        ConfigTarget::Topic(_) => (ConfigScope::Topic, configs::all(ConfigScope::Topic)),
        ConfigTarget::Broker(_) => (ConfigScope::Broker, configs::on_brokers()),
        ConfigTarget::Cluster => (ConfigScope::Cluster, configs::all(ConfigScope::Cluster)),
        ConfigTarget::Group(_) => (ConfigScope::Group, configs::all(ConfigScope::Group)),
        ConfigTarget::ClientMetrics(_) => {
            (ConfigScope::Cluster, subscription::KEYS.map(|key| (key.name(), key)).into())
        }
    };
    // Topic configs that Kafka has removed are shown only where they are set.
    let is_shown = |(name, key): &(&str, &'static ConfigKey)| {
        !is_former(key) || image.configs().value(target, name).is_some()
    };
    let shared = listed.into_iter().filter(is_shown).map(|(name, key)| EffectiveConfig {
        name,
        kind: PropertyKind::Shared(key),
        doc: key.doc,
        is_read_only: key.name_on(scope).is_none(),
        layers: layers(image, options, target, key),
    });
    let mut all: Vec<EffectiveConfig> = shared.collect();
    if let ConfigTarget::Broker(_) = target {
        all.extend(options.properties.iter().filter_map(node_property));
        all.sort_unstable_by_key(|config| config.name);
    }
    all
}

fn is_former(key: &'static ConfigKey) -> bool {
    configs::kafka::FORMER_TOPIC_KEYS.iter().any(|former| std::ptr::eq(*former, key))
}

/// A property of the node itself; `None` for those that it shares with the cluster.
fn node_property(entry: &EffectiveProperty) -> Option<EffectiveConfig> {
    let EffectiveProperty { property: Property { name, kind, doc, .. }, value, origin } = entry;
    if let PropertyKind::Shared(_) = kind {
        return None;
    }
    let source = if *origin == Origin::Default { ConfigSource::Default } else { ConfigSource::File };
    let layer = ConfigLayer { name, value: value.clone(), source, is_override: *origin == Origin::Override };
    Some(EffectiveConfig { name, kind: *kind, doc, is_read_only: true, layers: vec![layer] })
}

fn layers(
    image: &Image,
    options: &BrokerOptions,
    target: &ConfigTarget,
    key: &'static ConfigKey,
) -> Vec<ConfigLayer> {
    let set = |target: &ConfigTarget, name: &str| image.configs().value(target, name).map(str::to_owned);
    let mut layers = Vec::new();
    let mut add = |name: &'static str, value: Option<String>, source: ConfigSource| {
        let layer = |value| ConfigLayer { name, value: Some(value), source, is_override: false };
        layers.extend(value.map(layer));
    };
    if let (ConfigTarget::Topic(_), Some(name)) = (target, key.topic_name) {
        add(name, set(target, name), ConfigSource::Topic);
    }
    let name = key.cluster_name;
    let node = match target {
        ConfigTarget::Broker(node) => Some(*node),
        ConfigTarget::Topic(_) => Some(options.node_id),
        ConfigTarget::Cluster => None,
        ConfigTarget::ClientMetrics(_) => {
            match set(target, name) {
                None => add(name, Some(key.default.to_owned()), ConfigSource::Default),
                value => add(name, value, ConfigSource::ClientMetrics),
            }
            return layers;
        }
        ConfigTarget::Group(_) => {
            add(key.cluster_name, set(target, key.cluster_name), ConfigSource::Group);
            layers.extend(group_defaults(options, key));
            return layers;
        }
    };
    if let Some(node) = node.filter(|_| key.per_broker) {
        add(name, set(&ConfigTarget::Broker(node), name), ConfigSource::Broker);
    }
    add(name, set(&ConfigTarget::Cluster, name), ConfigSource::Cluster);
    add(name, file_value(options, name).map(str::to_owned), ConfigSource::File);
    add(name, Some(image.own_default(name).unwrap_or(key.default).to_owned()), ConfigSource::Default);
    let is_override =
        |entry: &EffectiveProperty| entry.property.name == name && entry.origin == Origin::Override;
    if options.properties.iter().any(is_override) {
        let of_file = layers.iter_mut().filter(|layer| layer.source == ConfigSource::File);
        of_file.for_each(|layer| layer.is_override = true);
    }
    layers
}

/// The value for groups that have none of their own: the node's property.
fn group_defaults(options: &BrokerOptions, key: &'static ConfigKey) -> Vec<ConfigLayer> {
    let named =
        |entry: &&EffectiveProperty| entry.property.name.strip_prefix("group.") == Some(key.cluster_name);
    let entry = options.properties.iter().find(named).and_then(node_property);
    entry.map_or_else(
        || {
            let value = Some(key.default.to_owned());
            let source = ConfigSource::Default;
            vec![ConfigLayer { name: key.cluster_name, value, source, is_override: false }]
        },
        |entry| entry.layers,
    )
}

/// All configs of a target, each with the source of its value.
pub fn describe(image: &Image, options: &BrokerOptions, target: &ConfigTarget) -> Vec<ConfigEntry> {
    effective(image, options, target).into_iter().map(config_entry).collect()
}

/// Rejects, with `INVALID_CONFIG`, group configs outside the range that the node's config file allows.
pub fn check_allowed<'a>(
    options: &BrokerOptions,
    set: impl IntoIterator<Item = (&'a String, &'a String)>,
) -> Result<(), Refusal> {
    let (min, max) = &options.groups.allowed;
    let standbys_max = options.groups.settings.streams.standby_replicas_max;
    for (name, value) in set {
        if name == configs::streams::NUM_STANDBY_REPLICAS.cluster_name
            && value.trim().parse().is_ok_and(|count: usize| count > standbys_max)
        {
            let message =
                format!("{name} is at most {standbys_max} here: see group.streams.max.standby.replicas");
            return Err(Refusal::new(ErrorCode::InvalidConfig, message));
        }
        let Ok(value_ms) = value.trim().parse().map(Duration::from_millis) else { continue };
        let (Some(min), Some(max)) = (groups::config(min, name), groups::config(max, name)) else {
            continue;
        };
        if value_ms < min || value_ms > max {
            let stem = "group.consumer";
            let what = name.trim_start_matches("consumer.");
            let message = format!(
                "{name} is from {} to {} here, not {value}: {stem}.min.{what} and {stem}.max.{what} in the nodes' config files say so",
                min.as_millis(),
                max.as_millis()
            );
            return Err(Refusal::new(ErrorCode::InvalidConfig, message));
        }
    }
    Ok(())
}

/// Rejects, with `INVALID_CONFIG`, the configs of a tiered topic if this node has no store.
pub fn check_store(options: &BrokerOptions, set: &HashMap<String, String>) -> Result<(), Refusal> {
    let name = configs::table::REMOTE_STORAGE_ENABLE.name();
    if options.tiering.is_some()
        || !set.get(name).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    {
        return Ok(());
    }
    let message = format!(
        "{name} needs a store, and node {} has none: set remote.log.storage.url in the config files of all brokers, or \
         leave it out, and all records stay on the brokers' disks",
        options.node_id
    );
    Err(Refusal::new(ErrorCode::InvalidConfig, message))
}

/// Rejects changes of configs that a node reads at startup, as Kafka does (`INVALID_REQUEST`), and of configs
/// that only Kafka's brokers have (`INVALID_CONFIG`, with the alternative). Reported as unknown names, these
/// would look like typos.
pub fn check_changeable<'a>(names: impl IntoIterator<Item = &'a String>) -> Result<(), Refusal> {
    for name in names {
        if configs::find(ConfigScope::Broker, name).is_ok()
            || configs::find(ConfigScope::Cluster, name).is_ok()
        {
            continue;
        }
        let property = properties().iter().find(|property| {
            let is_for_listener = property.per_listener && name.starts_with("listener.name.");
            property.name == name.as_str() || (is_for_listener && name.ends_with(property.name))
        });
        if property.is_some() {
            let message = format!(
                "{name} can't be changed while a node runs: set it in the node's config file and start the node again"
            );
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
        if let Some(advice) = kafka_property_advice(name) {
            let message = format!("there is no config {name}: {advice}");
            return Err(Refusal::new(ErrorCode::InvalidConfig, message));
        }
    }
    Ok(())
}

fn config_entry(config: EffectiveConfig) -> ConfigEntry {
    let ConfigLayer { value, source, is_override, .. } = config.active_layer().clone();
    ConfigEntry {
        name: config.name.to_owned(),
        source: source.into(),
        documentation: config.doc.to_owned(),
        read_only: config.is_read_only,
        overridden: is_override,
        secret: value.is_none(),
        without_effect: matches!(config.kind, PropertyKind::Shared(key) if !key.has_effect),
        value: value.unwrap_or_default(),
    }
}
