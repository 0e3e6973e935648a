//! Makes a topic behave as before in a cluster that has other defaults.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use vltava_client::Admin;
use vltava_model::ErrorCode;
use vltava_model::configs::{ConfigKey, table};
use vltava_proto::v1::{Catalog, CatalogTopic, ConfigResource, ConfigTarget};

use super::settings::Missing;
use crate::backup::is_tiered;
use crate::{BackupError, Job};

/// Values by the names that the configs have on a topic.
pub(super) type ConfigValues = BTreeMap<String, String>;

/// These suit a cluster's machines and do not decide which records a topic accepts or keeps, so a difference is only
/// reported. Every other default is pinned.
const OPERATIONAL: &[&ConfigKey] = &[
    &table::SEGMENT_BYTES,
    &table::SEGMENT_MS,
    &table::SEGMENT_INDEX_BYTES,
    &table::INDEX_INTERVAL_BYTES,
    &table::FILE_DELETE_DELAY_MS,
    &table::PREALLOCATE,
    &table::MIN_INSYNC_REPLICAS,
    &table::FLUSH_MESSAGES,
    &table::FLUSH_MS,
    &table::COMPRESSION_TYPE,
    &table::MIN_CLEANABLE_DIRTY_RATIO,
    &table::UNCLEAN_LEADER_ELECTION_ENABLE,
];

/// Each limit of local retention, with the limit of the whole log.
const LOCAL_LIMITS: [(&ConfigKey, &ConfigKey); 2] = [
    (&table::LOCAL_RETENTION_MS, &table::RETENTION_MS),
    (&table::LOCAL_RETENTION_BYTES, &table::RETENTION_BYTES),
];
/// A local limit that follows the limit of the whole log.
const SAME_AS_TOTAL: i64 = -2;

pub(super) struct Defaults {
    /// Those of the old cluster, as far as the catalog has them.
    old: ConfigValues,
    /// Those of this cluster once the backup's cluster configs are set.
    new: ConfigValues,
    /// Those that the restore itself sets.
    pub restored: ConfigValues,
}

/// Keeps the cluster configs that are defaults for topics.
fn by_topic_name<'a>(configs: impl IntoIterator<Item = (&'a str, &'a str)>) -> ConfigValues {
    let rename = |(name, value): (&str, &str)| {
        let key = table::KEYS.iter().find(|key| key.cluster_name == name)?;
        Some((key.topic_name?.to_owned(), value.to_owned()))
    };
    configs.into_iter().filter_map(rename).collect()
}

/// Ignores the order of the items in a list.
pub(super) fn is_same_value(one: &str, other: &str) -> bool {
    BTreeSet::from_iter(one.split(',').map(str::trim)) == BTreeSet::from_iter(other.split(',').map(str::trim))
}

fn is_operational(name: &str) -> bool {
    OPERATIONAL.iter().any(|key| key.name() == name)
}

impl Defaults {
    pub async fn read(
        job: &Job,
        admin: &Admin,
        catalog: &Catalog,
        missing: &Missing,
    ) -> Result<Self, BackupError> {
        let target = ConfigTarget { resource: ConfigResource::Cluster.into(), name: String::new() };
        let describe = async || {
            let described = admin.describe_configs(vec![target.clone()]).await?.pop().unwrap_or_default();
            BackupError::check(described.error).map(|()| described.entries)
        };
        let mut new = by_topic_name(table::KEYS.iter().map(|key| (key.cluster_name, key.default)));
        match job.retry(describe).await {
            Ok(entries) => new.extend(by_topic_name(entries.iter().map(|it| (&*it.name, &*it.value)))),
            // Restoring topics needs no permission on the cluster. Each topic is checked again before it is opened.
            Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {}
            Err(error) => return Err(error),
        }
        let restored = by_topic_name(missing.cluster_configs());
        new.extend(restored.clone());
        let dynamic = catalog.configs.iter().filter(|it| it.resource() == ConfigResource::Cluster);
        let mut old = by_topic_name(dynamic.filter_map(|it| Some((&*it.name, it.value.as_deref()?))));
        old.extend(catalog.topic_defaults.clone());
        Ok(Self { old, new, restored })
    }

    pub fn differs(&self, name: &str, value: &str) -> bool {
        self.new.get(name).is_some_and(|new| !is_same_value(new, value))
    }

    /// The values that a topic must have in addition to `configs`, whether by default or pinned.
    pub fn inherited(&self, source: &CatalogTopic, configs: &HashMap<String, String>) -> ConfigValues {
        let mut values = self.old.clone();
        values.extend(source.defaults.clone());
        // Release 0.3.0 accepted compaction as the default for topics that cannot be compacted.
        let is_scheduled = configs.get(table::DELIVER_TO.name()).is_some_and(|it| !it.trim().is_empty());
        if is_scheduled || is_tiered(&source.configs) {
            values.insert(table::CLEANUP_POLICY.name().to_owned(), "delete".to_owned());
        }
        if !is_tiered(configs) || !is_tiered(&source.configs) {
            values.retain(|name, _| LOCAL_LIMITS.iter().all(|(local, _)| local.name() != name));
        }
        values.retain(|name, _| {
            self.new.contains_key(name) && !configs.contains_key(name) && !is_operational(name)
        });
        values
    }

    fn limit(&self, configs: &HashMap<String, String>, key: &ConfigKey) -> i64 {
        configs
            .get(key.name())
            .or(self.new.get(key.name()))
            .and_then(|it| it.trim().parse().ok())
            .unwrap_or(-1)
    }

    /// A changed default can leave a tiered topic with a local limit above that of the whole log, which a new topic may
    /// not have. Returns the equivalent values that it may have.
    pub fn capped_local_limits(&self, configs: &HashMap<String, String>) -> ConfigValues {
        let exceeding = LOCAL_LIMITS.iter().filter(|(local, total)| {
            let [local, total] = [local, total].map(|key| self.limit(configs, key));
            is_tiered(configs) && total >= 0 && (local == -1 || local > total)
        });
        exceeding.map(|(local, _)| (local.name().to_owned(), SAME_AS_TOTAL.to_string())).collect()
    }

    /// Whether a topic with these configs deletes uploaded records from the brokers' disks before they expire.
    pub fn frees_disks(&self, configs: &HashMap<String, String>) -> bool {
        let is_paused = configs
            .get(table::REMOTE_LOG_COPY_DISABLE.name())
            .is_some_and(|it| it.trim().eq_ignore_ascii_case("true"));
        is_tiered(configs)
            && !is_paused
            && LOCAL_LIMITS.iter().any(|(local, _)| self.limit(configs, local) >= 0)
    }

    /// Names the defaults that differ and are not pinned.
    pub fn note(&self, catalog: &Catalog) -> Option<String> {
        if catalog.topic_defaults.is_empty() {
            return Some(
                "of the defaults in the old cluster's config file, this backup records at most log.cleanup.policy, \
                 log.retention.ms and log.retention.bytes: compare the others, especially log.retention.until.consumed"
                    .to_owned(),
            );
        }
        let changed =
            self.old.iter().filter(|(name, value)| is_operational(name) && self.differs(name, value));
        let changed =
            Vec::from_iter(changed.map(|(name, old)| format!("{name}={} (was {old})", self.new[name])));
        (!changed.is_empty())
            .then(|| format!("topics follow this cluster's defaults for {}", changed.join(", ")))
    }
}
