//! The limit on what brokers copy to new replicas: `leader.replication.throttled.rate`, for each broker or
//! for all.

use std::collections::BTreeMap;

use indicatif::{BinaryBytes, DecimalBytes};
use vltava_client::{Admin, ClientError};
use vltava_model::configs::table::LEADER_REPLICATION_THROTTLED_RATE;
use vltava_proto::v1::{AlterConfigsRequest, ConfigDescription, ConfigResource, ConfigTarget};

pub const CONFIG: &str = LEADER_REPLICATION_THROTTLED_RATE.cluster_name;

/// The throttle of each broker in bytes per second; `None` without a limit.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Throttles(BTreeMap<u32, Option<u64>>);

impl Throttles {
    /// The same throttle for several brokers.
    pub fn all(brokers: &[u32], bytes_per_second: u64) -> Self {
        Self(brokers.iter().map(|broker| (*broker, Some(bytes_per_second))).collect())
    }

    /// Reads the throttles of several brokers.
    pub async fn ask(admin: &Admin, brokers: &[u32]) -> Result<Self, ClientError> {
        if brokers.is_empty() {
            return Ok(Self::default());
        }
        let target =
            |broker: &u32| ConfigTarget { resource: ConfigResource::Broker.into(), name: broker.to_string() };
        let found = admin.describe_configs(brokers.iter().map(target).collect()).await?;
        Ok(Self(brokers.iter().copied().zip(found.iter().map(configured)).collect()))
    }

    pub fn of(&self, broker: u32) -> Option<u64> {
        self.0.get(&broker).copied().flatten()
    }

    /// The lowest throttle, with its broker.
    pub fn lowest(&self) -> Option<(u64, u32)> {
        self.0.iter().filter_map(|(broker, rate_limit)| Some(((*rate_limit)?, *broker))).min()
    }

    /// For people; `None` without a limit.
    pub fn text(&self) -> Option<String> {
        let (least, broker) = self.lowest()?;
        let from = match self.0.values().all(|rate_limit| *rate_limit == Some(least)) {
            true => "each broker".to_owned(),
            false => format!("broker {broker}, more from others"),
        };
        Some(format!("at most {} from {from}", rate(least)))
    }
}

/// Adds the name of the config, so that people find it.
pub fn with_config_name(text: &str) -> String {
    format!("{text} ({CONFIG})")
}

/// The throttle of all brokers while a command runs.
#[derive(Debug)]
pub struct TemporaryThrottle {
    /// The throttle that an administrator had set.
    before: Option<u64>,
}

impl TemporaryThrottle {
    pub async fn set(admin: &Admin, bytes_per_second: u64) -> Result<Self, ClientError> {
        let found = admin.describe_configs(vec![cluster()]).await?;
        // An equal one is left from an interrupted command, and is not to be restored.
        let before = found.first().and_then(configured).filter(|before| *before != bytes_per_second);
        set(admin, Some(bytes_per_second)).await?;
        Ok(Self { before })
    }

    /// Restores the previous throttle.
    pub async fn remove(self, admin: &Admin) -> Result<(), ClientError> {
        set(admin, self.before).await
    }
}

fn cluster() -> ConfigTarget {
    ConfigTarget { resource: ConfigResource::Cluster.into(), name: String::new() }
}

async fn set(admin: &Admin, bytes_per_second: Option<u64>) -> Result<(), ClientError> {
    let request = AlterConfigsRequest {
        target: Some(cluster()),
        set: bytes_per_second.map(|rate| (CONFIG.to_owned(), rate.to_string())).into_iter().collect(),
        clear: if bytes_per_second.is_none() { vec![CONFIG.to_owned()] } else { Vec::new() },
        validate_only: false,
    };
    admin.alter_configs(request).await.map(drop)
}

/// `None` also for a broker that does not respond: it sends nothing.
fn configured(found: &ConfigDescription) -> Option<u64> {
    found.entries.iter().find(|entry| entry.name == CONFIG)?.value.parse().ok()
}

/// A rate in the unit in which it was probably set: 50MB rather than 47.68MiB.
pub fn rate(bytes_per_second: u64) -> String {
    let text = match bytes_per_second.is_multiple_of(1000) {
        true => DecimalBytes(bytes_per_second).to_string(),
        false => BinaryBytes(bytes_per_second).to_string(),
    };
    format!("{}/s", text.replace(' ', ""))
}

/// A rate as the value of a flag.
pub fn flag(bytes_per_second: u64) -> String {
    let units = [("GB", 1_000_000_000), ("MB", 1_000_000), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    let unit = units.into_iter().find(|(_, bytes)| bytes_per_second.is_multiple_of(*bytes));
    unit.map_or_else(
        || bytes_per_second.to_string(),
        |(unit, bytes)| format!("{}{unit}", bytes_per_second / bytes),
    )
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::ConfigEntry;

    use super::*;

    #[test]
    fn the_lowest_throttle_is_named() {
        let throttles = |given: [Option<u64>; 2]| Throttles([1, 2].into_iter().zip(given).collect()).text();
        assert_eq!(throttles([None, None]), None);
        assert_eq!(throttles([Some(50_000_000); 2]).as_deref(), Some("at most 50.00MB/s from each broker"));
        assert_eq!(
            throttles([None, Some(1 << 20)]).as_deref(),
            Some("at most 1.00MiB/s from broker 2, more from others")
        );
    }

    #[test]
    fn rates_can_be_typed_again() {
        for rate in [1, 1000, 1536, 50_000_000, 64 << 20, 3_000_000_000] {
            assert_eq!(vltava_node::config::parse_size(&flag(rate)), Ok(rate));
        }
        assert_eq!((flag(50_000_000), flag(64 << 20)), ("50MB".to_owned(), "64MiB".to_owned()));
    }

    #[test]
    fn a_negative_rate_is_no_limit() {
        let found = |value: &str| {
            let entry = ConfigEntry { name: CONFIG.into(), value: value.into(), ..Default::default() };
            configured(&ConfigDescription { entries: vec![entry], ..Default::default() })
        };
        assert_eq!((found("-1"), found("1024")), (None, Some(1024)));
        assert_eq!(configured(&ConfigDescription::default()), None);
    }
}
