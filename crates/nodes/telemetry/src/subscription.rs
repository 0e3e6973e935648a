//! The configs of a subscription, and what all subscriptions together request from one client.

use std::net::SocketAddr;

use regex_lite::{Regex, RegexBuilder};
use vltava_model::configs::{ConfigKey, ConfigKind, ConfigValue};
use vltava_model::{ErrorCode, Refusal};

/// Every telemetry request is matched against all subscriptions.
pub const SUBSCRIPTIONS_MAX: usize = 100;
pub const NAME_BYTES_MAX: usize = 255;
const VALUE_BYTES_MAX: usize = 16 << 10;
/// The memory of one compiled pattern, which also bounds the time of a match.
const PATTERN_BYTES_MAX: usize = 64 << 10;

/// As in Kafka, this is also the longest interval that a client gets.
const DEFAULT_INTERVAL_MS: u32 = 300_000;

/// The configs of a subscription, sorted by name.
pub static KEYS: [&ConfigKey; 3] = [&INTERVAL_MS, &MATCH, &METRICS];

static INTERVAL_MS: ConfigKey = key(
    "interval.ms",
    ConfigKind::Integer { min: 100, max: 3_600_000 },
    "300000",
    "The interval between a client's pushes, in milliseconds. Clients push at least every five minutes.",
);
static MATCH: ConfigKey = key(
    "match",
    ConfigKind::Items,
    "",
    "The conditions that a client must meet, each as SELECTOR=PATTERN. Empty for all clients.",
);
static METRICS: ConfigKey =
    key("metrics", ConfigKind::Items, "", "Prefixes of the names of the metrics to collect, or * for all.");

const fn key(name: &'static str, kind: ConfigKind, default: &'static str, doc: &'static str) -> ConfigKey {
    ConfigKey {
        topic_name: None,
        cluster_name: name,
        per_broker: false,
        has_effect: true,
        kind,
        default,
        instead: None,
        example: default,
        doc,
    }
}

/// What a broker knows about the sender of a telemetry request.
#[derive(Clone, Default, Debug)]
pub struct ClientInstance {
    /// The number of its connection on this broker.
    pub connection: u64,
    /// In base64, as Kafka prints it.
    pub instance_id: String,
    pub principal: String,
    pub client_id: String,
    pub software_name: String,
    pub software_version: String,
    pub address: Option<SocketAddr>,
}

impl ClientInstance {
    /// Bindings report their own names. An application that renames the library usually keeps its version.
    fn may_be_librdkafka(&self) -> bool {
        self.software_name.contains("rdkafka")
            || self.software_name.starts_with("confluent-kafka")
            || self.software_version.contains("rdkafka")
            || self.software_version.starts_with("2.5.")
    }
}

type Selector = fn(&ClientInstance) -> Option<String>;

const SELECTORS: [(&str, Selector); 6] = [
    ("client_id", |client| Some(client.client_id.clone())),
    ("client_instance_id", |client| Some(client.instance_id.clone())),
    ("client_software_name", |client| Some(client.software_name.clone())),
    ("client_software_version", |client| Some(client.software_version.clone())),
    ("client_source_address", |client| Some(client.address?.ip().to_string())),
    ("client_source_port", |client| Some(client.address?.port().to_string())),
];

#[derive(Default, Debug)]
pub struct Subscription {
    /// The empty prefix stands for `*`.
    prefixes: Vec<String>,
    interval_ms: Option<u32>,
    /// In the order of [`SELECTORS`]. As in Kafka, only a selector's last pattern counts.
    patterns: [Option<Regex>; SELECTORS.len()],
}

impl Subscription {
    /// Sets a config, or resets it for `None`. Fails with the code that Kafka uses.
    pub fn set(&mut self, name: &str, value: Option<&str>) -> Result<(), Refusal> {
        let Some(key) = KEYS.into_iter().find(|key| key.name() == name) else {
            let message = format!(
                "Unknown client metrics configuration: {name:.80}; use metrics, interval.ms or match"
            );
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        };
        let value = value.unwrap_or(key.default);
        if value.len() > VALUE_BYTES_MAX {
            let message = format!("the value of {name} is longer than {VALUE_BYTES_MAX} bytes");
            return Err(Refusal::new(ErrorCode::InvalidConfig, message));
        }
        let items = value.split(',').map(str::trim).filter(|item| !item.is_empty());
        if *key == METRICS {
            self.prefixes = items.map(|item| if item == "*" { "" } else { item }.to_owned()).collect();
        } else if *key == MATCH {
            self.patterns = Default::default();
            for item in items {
                self.add_pattern(item).map_err(|reason| {
                    let message = format!("Illegal client matching pattern: {item:.80}: {reason}");
                    Refusal::new(ErrorCode::InvalidConfig, message)
                })?;
            }
        } else if value.trim().parse::<i32>().is_err() {
            return Err(Refusal::new(
                ErrorCode::InvalidConfig,
                format!("{name} must be a whole number, not {value:.80}"),
            ));
        } else if let ConfigValue::Integer(interval_ms) =
            key.parse(value).map_err(|error| Refusal::new(ErrorCode::InvalidRequest, error.to_string()))?
        {
            self.interval_ms = u32::try_from(interval_ms).ok();
        }
        Ok(())
    }

    fn add_pattern(&mut self, item: &str) -> Result<(), String> {
        let (selector, pattern) = item.split_once('=').ok_or("write SELECTOR=PATTERN")?;
        let names = SELECTORS.map(|(name, _)| name);
        let index = names.iter().position(|name| *name == selector.trim());
        let index = index.ok_or_else(|| format!("the selectors are {}", names.join(", ")))?;
        // Compiled by itself first, because the text around it could make an invalid pattern valid.
        compile(pattern.trim())?;
        self.patterns[index] = Some(compile(&format!(r"\A(?:{})\z", pattern.trim()))?);
        Ok(())
    }

    fn matches(&self, client: &ClientInstance) -> bool {
        self.patterns.iter().zip(SELECTORS).all(|(pattern, (_, select))| {
            pattern.as_ref().is_none_or(|pattern| select(client).is_some_and(|text| pattern.is_match(&text)))
        })
    }
}

fn compile(pattern: &str) -> Result<Regex, String> {
    RegexBuilder::new(pattern).size_limit(PATTERN_BYTES_MAX).build().map_err(|error| error.to_string())
}

/// The union of the subscriptions that match one client.
#[derive(Debug)]
pub struct MetricSelection<'a> {
    /// A hash, so that all brokers agree on it without shared state.
    pub subscription_id: i32,
    pub interval_ms: u32,
    /// Sorted, and none begins with another.
    prefixes: Vec<&'a str>,
}

impl<'a> MetricSelection<'a> {
    pub fn new(subscriptions: &'a [Subscription], client: &ClientInstance) -> Self {
        let mut interval_ms = DEFAULT_INTERVAL_MS;
        let mut prefixes: Vec<&str> = Vec::new();
        for subscription in subscriptions.iter().filter(|subscription| subscription.matches(client)) {
            interval_ms = interval_ms.min(subscription.interval_ms.unwrap_or(DEFAULT_INTERVAL_MS));
            prefixes.extend(subscription.prefixes.iter().map(String::as_str));
        }
        prefixes.sort_unstable();
        prefixes.dedup_by(|later, earlier| later.starts_with(*earlier));
        let hash = crc32c::crc32c(format!("{} {interval_ms} {prefixes:?}", client.instance_id).as_bytes());
        Self { subscription_id: hash.cast_signed(), interval_ms, prefixes }
    }

    pub fn is_empty(&self) -> bool {
        self.prefixes.is_empty()
    }

    pub fn contains(&self, metric: &str) -> bool {
        let end = self.prefixes.partition_point(|prefix| *prefix <= metric);
        self.prefixes[..end].last().is_some_and(|prefix| metric.starts_with(prefix))
    }

    /// The prefixes to send to the client. They may select more than [`Self::contains`].
    pub fn requested_metrics(&self, client: &ClientInstance) -> Vec<String> {
        // librdkafka 2.5.0 aborts its process if it has none of the requested metrics, and 2.8.0 still matches only
        // the last prefix. It has few metrics, so the broker selects among all of them.
        if self.prefixes == [""] || (!self.is_empty() && client.may_be_librdkafka()) {
            return vec!["*".to_owned()];
        }
        self.prefixes.iter().map(|prefix| (*prefix).to_owned()).collect()
    }
}
