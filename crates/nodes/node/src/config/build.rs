//! Builds a [`Config`] from names and values: checks every value against its property, then all values
//! against each other.
//!
//! Collects all errors instead of stopping at the first one.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use vltava_model::NodeId;
use vltava_model::configs::{ClusterConfig, SessionTimeoutTooShort, TopicConfig};

use super::budgets::{self, RequestBudgets};
use super::effective::ExplicitValue;
use super::error::{ConfigError, ConfigErrors, ValueError};
use super::property::{Fallback, PropertyKind, Value};
use super::security::KafkaSyntax;
use super::source::{RawProperty, Setting};
use super::variables::{self, Variable};
use super::{
    BrokerConfig, Config, ControllerConfig, Environment, LimitsConfig, MetadataEngine, Roles, StorageConfig,
};
use super::{kafka, source, table};

/// Up to this many cores, each gets a shard. Beyond it, half of the cores are left to the network threads, which
/// do about as much work.
const SMALL_MACHINE_CORES: usize = 4;

#[cfg(test)]
thread_local! {
    /// The properties that were read on this thread.
    pub(super) static READ_PROPERTIES: std::cell::RefCell<std::collections::BTreeSet<String>> = Default::default();
}

/// Reads `text`, replaces values by `overrides`, and adds those that only environment variables set.
pub(super) fn from_text(
    origin: &str,
    base: &Path,
    text: &str,
    overrides: Vec<(String, Setting)>,
    environment: &Environment,
) -> Result<Config, ConfigErrors> {
    let (mut entries, errors) = source::parse(origin, text);
    for (key, value) in overrides {
        entries.retain(|entry| entry.key != key);
        entries.push(RawProperty { key, value, line: None });
    }
    from_entries(origin, base, entries, errors, environment, None)
}

/// `errors` are those that were found while `entries` were read.
pub(super) fn from_entries(
    origin: &str,
    base: &Path,
    entries: Vec<RawProperty>,
    errors: Vec<ConfigError>,
    environment: &Environment,
    kafka_syntax: Option<&KafkaSyntax>,
) -> Result<Config, ConfigErrors> {
    let config = variables::apply(&environment.variables, &entries, |variables| {
        let mut builder = ConfigBuilder {
            origin: origin.into(),
            base: base.into(),
            memory: environment.memory,
            values: BTreeMap::new(),
            variables: BTreeMap::new(),
            errors: errors.clone(),
            security_gaps: Vec::new(),
            kafka_syntax: kafka_syntax.cloned(),
        };
        entries.iter().cloned().for_each(|entry| builder.accept(entry));
        variables.iter().for_each(|variable| builder.accept_variable(variable));
        builder.check_required();
        let identity_conflicts = builder.identity_conflicts(&environment.variables);
        Ok(Config { identity_conflicts, ..builder.finish()? })
    })?;
    if config.security_gaps.is_empty() { Ok(config) } else { Err(ConfigErrors(config.security_gaps)) }
}

/// One value may be wrong for several listeners.
fn add_once(errors: &mut Vec<ConfigError>, error: ConfigError) {
    if !errors.contains(&error) {
        errors.push(error);
    }
}

/// The values read so far, and all errors in them.
pub(super) struct ConfigBuilder {
    origin: String,
    /// The directory to which relative paths are relative.
    pub(super) base: PathBuf,
    /// The memory that the node may take, in bytes.
    pub(super) memory: Option<u64>,
    pub(super) values: BTreeMap<&'static str, (Value, Option<usize>)>,
    /// For values from environment variables, the names of these.
    variables: BTreeMap<&'static str, String>,
    errors: Vec<ConfigError>,
    security_gaps: Vec<ConfigError>,
    /// `None` for TOML.
    pub(super) kafka_syntax: Option<KafkaSyntax>,
}

impl ConfigBuilder {
    fn accept(&mut self, RawProperty { key, value, line }: RawProperty) {
        let Some(property) = table::find(&key) else {
            // The name on a malformed line may be part of a secret.
            if line.is_some() && self.errors.iter().any(|error| error.key.is_none() && error.line == line) {
                return;
            }
            let value_error = ValueError::new("no property has this name", kafka::advice(&key, &value));
            return self.report(Some(&without_secret(&key)), line, value_error);
        };
        if self.values.contains_key(property.name) {
            let value_error = ValueError::new("is set twice", "keep one of the two");
            return self.report(Some(&key), line, value_error);
        }
        match property.kind.check(&value) {
            Ok(value) => {
                self.values.insert(property.name, (value, line));
            }
            Err(value_error) => self.report(Some(&key), line, value_error),
        }
    }

    fn accept_variable(&mut self, variable: &Variable) {
        self.variables.insert(variable.property.name, variable.name.clone());
        self.values.insert(variable.property.name, (variable.value.clone(), None));
    }

    fn check_required(&mut self) {
        let missing = table::properties().iter().filter(|property| {
            let is_reported = self.errors.iter().any(|error| error.key.as_deref() == Some(property.name));
            property.default == Fallback::Required && !self.values.contains_key(property.name) && !is_reported
        });
        let value_errors: Vec<_> = missing
            .map(|property| {
                let advice = format!("add it, as in `{} = {}`", property.name, property.example);
                (property.name, ValueError::new("is missing", advice))
            })
            .collect();
        value_errors.into_iter().for_each(|(name, value_error)| self.report(Some(name), None, value_error));
    }

    fn report(&mut self, key: Option<&str>, line: Option<usize>, value_error: ValueError) {
        let error = self.error(key, line, value_error);
        add_once(&mut self.errors, error);
    }

    fn error(&self, key: Option<&str>, line: Option<usize>, value_error: ValueError) -> ConfigError {
        let line = line.or_else(|| key.and_then(|key| self.values.get(key)).and_then(|(_, line)| *line));
        let variable = key.and_then(|key| self.variables.get(key));
        ConfigError {
            origin: variable.unwrap_or(&self.origin).clone(),
            line,
            key: key.map(str::to_owned),
            problem: value_error.problem,
            advice: value_error.advice,
        }
    }

    /// Prevents the start without making a value invalid. An invalid environment variable can be ignored, which would
    /// leave the node with even less protection.
    pub(super) fn report_security_gap(
        &mut self,
        key: &'static str,
        problem: impl Into<String>,
        advice: String,
    ) {
        let error = self.error(Some(key), None, ValueError::new(problem, advice));
        add_once(&mut self.security_gaps, error);
    }

    pub(super) fn reject(
        &mut self,
        key: &'static str,
        problem: impl Into<String>,
        advice: impl Into<String>,
    ) {
        self.report(Some(key), None, ValueError::new(problem, advice));
    }

    /// The value of a property or its default; `None` if it has neither.
    pub(super) fn value(&self, name: &str) -> Option<Value> {
        #[cfg(test)]
        READ_PROPERTIES.with_borrow_mut(|read| read.insert(name.to_owned()));
        if let Some((value, _)) = self.values.get(name) {
            return Some(value.clone());
        }
        let property = table::find(name);
        let property = property.unwrap_or_else(|| panic!("`{name}` is missing in the table of properties"));
        match property.default {
            Fallback::Value(text) => property.kind.check(&Setting::from_text(text)).ok(),
            Fallback::Required | Fallback::Words(_) => None,
        }
    }

    pub(super) fn integer(&self, name: &str) -> i64 {
        match self.value(name) {
            Some(Value::Integer(value)) => value,
            // The value is missing or invalid, which was reported already: any value will do.
            _ => 0,
        }
    }

    pub(super) fn unsigned(&self, name: &str) -> u64 {
        u64::try_from(self.integer(name)).unwrap_or(0)
    }

    pub(super) fn count(&self, name: &str) -> usize {
        usize::try_from(self.integer(name)).unwrap_or(0)
    }

    pub(super) fn millis(&self, name: &str) -> Duration {
        Duration::from_millis(self.unsigned(name))
    }

    pub(super) fn text(&self, name: &str) -> Option<String> {
        match self.value(name) {
            Some(Value::Text(text)) => Some(text),
            _ => None,
        }
    }

    pub(super) fn list(&self, name: &str) -> Vec<String> {
        match self.value(name) {
            Some(Value::List(items)) => items,
            _ => Vec::new(),
        }
    }

    /// The path of a file or directory.
    pub(super) fn path(&self, name: &str) -> Option<PathBuf> {
        self.text(name).map(|path| resolve(&self.base, &path))
    }

    fn finish(mut self) -> Result<Config, ConfigErrors> {
        let mut warnings = Vec::new();
        self.lower_oversized_budgets(&mut warnings);
        let roles = self.roles();
        let node_id = NodeId::new(u32::try_from(self.integer("node.id")).unwrap_or(0));
        let mut listeners = self.listeners(roles);
        self.check_grpc_listeners(&listeners, roles, &mut warnings);
        let protocols = self.protocols(&listeners);
        let mut advertised = self.advertised(&listeners);
        if !roles.broker() {
            for name in listeners.kafka().chain(listeners.client_grpc()).cloned().collect::<Vec<_>>() {
                warnings.push(format!("this node is not a broker, so nothing listens at {name}"));
                listeners.remove(&name);
                advertised.remove(&name);
            }
        }
        let voters = self.voters(node_id, roles, &advertised, &mut warnings);
        let security = self.security(&listeners, &protocols, &mut warnings);
        let console = self.console(&listeners, &security, &mut warnings);
        self.check_open_listeners(&listeners, &security, console);
        let storage = self.storage(&mut warnings);
        let controller = self.controller();
        let broker = self.broker();
        let groups = self.groups();
        let transactions = self.transactions();
        let tiering = self.tiering();
        let (shared, cluster, topics) = self.shared();
        let limits = self.limits(&topics, &mut warnings);
        let explicit = self.values.iter().filter_map(|(name, (value, line))| {
            let kind = table::find(name)?.kind;
            let value = match value {
                Value::Text(file) if kind == PropertyKind::File => {
                    &Value::Text(resolve(&self.base, file).display().to_string())
                }
                value => value,
            };
            Some((*name, ExplicitValue::new(kind, value, *line, self.variables.contains_key(name))))
        });
        let explicit = explicit.collect();
        let mut config = Config {
            is_translated: false,
            may_upgrade_data: false,
            has_all_nodes: false,
            can_delete_topics: self.boolean("delete.topic.enable") != Some(false),
            loopback_listeners: Vec::new(),
            node_id,
            roles,
            cluster_id: self.cluster_id(),
            cluster_id_text: self.text("cluster.id.text"),
            identity_conflicts: Vec::new(),
            security_gaps: std::mem::take(&mut self.security_gaps),
            rack: self.text("broker.rack").filter(|rack| !rack.is_empty()),
            needs_registry_port: true,
            needs_kafka_port: self.values.contains_key("listeners"),
            listeners,
            advertised,
            voters,
            security,
            console,
            console_changes: self.boolean("console.changes.enable"),
            schema_registry: self.schema_registry(),
            console_cluster_name: self.text("console.cluster.name").filter(|name| !name.is_empty()),
            storage,
            controller,
            broker,
            groups,
            transactions,
            tiering,
            limits,
            shared,
            cluster,
            topics,
            warnings,
            explicit,
            origin: self.origin,
        };
        config.warnings.extend(budgets::check_sum(&config, self.memory));
        match self.errors.is_empty() {
            true => Ok(config),
            false => {
                self.errors.sort_by_key(|error| error.line.unwrap_or(usize::MAX));
                Err(ConfigErrors(self.errors))
            }
        }
    }

    fn roles(&mut self) -> Roles {
        let words = self.list("process.roles");
        let has = |role: &str| words.iter().any(|word| word == role);
        match (has("controller"), has("broker")) {
            (true, true) => Roles::Both,
            (true, false) => Roles::Controller,
            (false, true) => Roles::Broker,
            (false, false) => {
                self.reject("process.roles", "names no role", "write [\"controller\"], [\"broker\"] or both");
                Roles::Both
            }
        }
    }

    fn storage(&mut self, warnings: &mut Vec<String>) -> StorageConfig {
        let mut log_dirs: Vec<PathBuf> = Vec::new();
        for dir in self.list("log.dirs") {
            let dir = resolve(&self.base, &dir);
            if log_dirs.contains(&dir) {
                self.reject("log.dirs", format!("names {} twice", dir.display()), "name each directory once");
            } else {
                log_dirs.push(dir);
            }
        }
        let metadata_dir = match (self.path("metadata.log.dir"), log_dirs.first()) {
            (Some(dir), _) => dir,
            (None, Some(first)) => first.join("__metadata"),
            (None, None) => PathBuf::new(),
        };
        if log_dirs.contains(&metadata_dir) {
            let problem = format!("{} is one of `log.dirs`", metadata_dir.display());
            self.reject("metadata.log.dir", problem, "give the metadata a directory of its own");
        }
        let mount_points: Vec<_> =
            self.list("mount.points").iter().map(|path| resolve(&self.base, path)).collect();
        for point in &mount_points {
            if !log_dirs.iter().chain([&metadata_dir]).any(|dir| dir.starts_with(point)) {
                warnings.push(format!(
                    "`mount.points` names {}, but none of `log.dirs` and `metadata.log.dir` is below it, unless through a symbolic link",
                    point.display()
                ));
            }
        }
        StorageConfig {
            log_dirs,
            mount_points,
            mirror_sources_dir: self.path("mirror.sources.dir"),
            metadata_dir,
            metadata_engine: match self.text("metadata.log.engine").as_deref() {
                Some("wal") => Some(MetadataEngine::Wal),
                Some("sled") => Some(MetadataEngine::Sled),
                // Any other word was refused when the value was read.
                _ => None,
            },
            journal_file_bytes: self.unsigned("log.journal.file.bytes"),
            retention_check_interval: self.millis("log.retention.check.interval.ms"),
            scrubber_interval: self.millis("log.scrubber.interval.ms"),
            index_cache_bytes: self.index_cache_bytes(),
            evicts_pages: self.boolean("log.page.cache.eviction.enable") != Some(false),
            cleaner_buffer_bytes: self.cleaner_buffer_bytes(),
            free_bytes_min: self.unsigned("log.dir.free.bytes.min"),
        }
    }

    fn controller(&mut self) -> ControllerConfig {
        let config = ControllerConfig {
            election_timeout: self.millis("controller.quorum.election.timeout.ms"),
            heartbeat_interval: self.millis("controller.quorum.heartbeat.interval.ms"),
            request_timeout: self.millis("controller.quorum.request.timeout.ms"),
            changes_between_snapshots: self.unsigned("metadata.log.max.records.between.snapshots"),
            feed_bytes: self.feed_bytes(),
        };
        if config.heartbeat_interval * 3 > config.election_timeout {
            self.reject(
                "controller.quorum.heartbeat.interval.ms",
                format!(
                    "{} ms is more than a third of the election timeout ({} ms): one lost message would trigger an election",
                    config.heartbeat_interval.as_millis(),
                    config.election_timeout.as_millis()
                ),
                "lower it, or raise `controller.quorum.election.timeout.ms`",
            );
        }
        config
    }

    fn broker(&mut self) -> BrokerConfig {
        BrokerConfig {
            controlled_shutdown_timeout: self.millis("controlled.shutdown.timeout.ms"),
            replica_fetch_response_max_bytes: self.replica_window_bytes(),
            has_follower_reads: self.text("replica.selector.class").as_deref() != Some("LeaderSelector"),
        }
    }

    fn limits(&mut self, topics: &TopicConfig, warnings: &mut Vec<String>) -> LimitsConfig {
        let processors = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let network_threads = match self.count("num.network.threads") {
            0 => processors,
            threads => threads,
        };
        let RequestBudgets { queued_max_bytes, request_max_bytes } = self.request_budgets(topics, warnings);
        LimitsConfig {
            io_threads: shard_count(self.count("num.io.threads"), processors),
            network_threads,
            queued_max_requests: self.count("queued.max.requests"),
            queued_max_bytes,
            request_max_bytes,
            tail_bytes: usize::try_from(self.tail_bytes()).unwrap_or(usize::MAX),
            connections_idle_max: self.millis("connections.max.idle.ms"),
            connections_max: self.connections_max(),
            topic_metrics_max: self.count("metrics.topics.max"),
            fetch_max_bytes: self.count("fetch.max.bytes"),
        }
    }

    /// The configs in the file that can also be changed while the cluster runs.
    fn shared(&mut self) -> (BTreeMap<String, String>, ClusterConfig, TopicConfig) {
        let is_shared = |name: &&str| {
            table::find(name).is_some_and(|found| matches!(found.kind, PropertyKind::Shared(_)))
        };
        let set: BTreeMap<String, String> = self
            .values
            .iter()
            .filter(|(name, _)| is_shared(name))
            .map(|(name, (value, _))| ((*name).to_owned(), value.to_text()))
            .collect();
        let file = |name: &str| set.get(name).map(String::as_str);
        // Each value has passed the check of its config, so reading all of them can't fail.
        let cluster = ClusterConfig::resolve(&[&file]).unwrap_or_default();
        let topics = TopicConfig::resolve(&|_| None, &[&file]).unwrap_or_default();
        if let Err(SessionTimeoutTooShort { session_ms, heartbeat_ms }) = cluster.check() {
            self.reject(
                "broker.session.timeout.ms",
                format!("{session_ms} ms leaves no room for one lost heartbeat ({heartbeat_ms} ms)"),
                "make it at least twice `broker.heartbeat.interval.ms`",
            );
        }
        (set, cluster, topics)
    }
}

/// Shortens an unknown name that may have run into its secret value, because the `=` is missing.
pub(super) fn without_secret(name: &str) -> String {
    let end = ["password", "user.info", "jaas.config"]
        .iter()
        .filter_map(|word| Some(name.find(word)? + word.len()))
        .min();
    match end {
        Some(end) if end < name.len() && !name.starts_with("password.") => format!("{}…", &name[..end]),
        _ => name.to_owned(),
    }
}

/// The number of shards for a value of `num.io.threads`. Configs from Kafka often have far more threads than cores,
/// which would only make the journal's groups smaller.
fn shard_count(configured: usize, cores: usize) -> usize {
    match configured {
        0 => cores.min(SMALL_MACHINE_CORES).max(cores / 2),
        threads => threads.min(SMALL_MACHINE_CORES.max(2 * cores)),
    }
}

/// Resolves a path relative to `base`, which has no symbolic links, so that leading `..` can be removed.
pub(super) fn resolve(base: &Path, dir: &str) -> PathBuf {
    let mut resolved = base.to_path_buf();
    let mut components = Path::new(dir).components().peekable();
    while let Some(first) = components.peek() {
        match first {
            Component::CurDir => {}
            Component::ParentDir if resolved.pop() => {}
            _ => break,
        }
        components.next();
    }
    resolved.join(components.collect::<PathBuf>())
}

#[cfg(test)]
mod tests {
    use super::shard_count;

    #[test]
    fn shards_scale_with_the_cores() {
        assert_eq!([1, 2, 4, 6, 8, 32].map(|cores| shard_count(0, cores)), [1, 2, 4, 4, 4, 16]);
        assert_eq!([1, 2, 4, 32].map(|cores| shard_count(48, cores)), [4, 4, 8, 48]);
    }
}
