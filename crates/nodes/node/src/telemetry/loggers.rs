//! The levels of this process's loggers, which can be changed at run time. A logger is a target of
//! `VLTAVA_LOG`, and covers all targets that begin with its name.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use tracing::level_filters::LevelFilter;
use tracing_subscriber::{EnvFilter, reload};
use vltava_model::locking::MutexExt;

use super::FILTER_VARIABLE;

/// The logger whose level applies where no other has one.
pub const ROOT_LOGGER: &str = "root";

/// It keeps its initial level, so that a client cannot hide what it does.
const AUDIT_LOGGER: &str = "vltava_audit";

/// The crates that log. `vltava` covers all of them, and `vltava_broker` those of the broker.
const CRATES: [&str; 25] = [
    "vltava",
    "vltava_access",
    "vltava_broker",
    "vltava_broker_core",
    "vltava_broker_gateway",
    "vltava_broker_groups",
    "vltava_broker_grpc",
    "vltava_broker_kafka",
    "vltava_broker_mirroring",
    "vltava_broker_queues",
    "vltava_broker_registry",
    "vltava_broker_services",
    "vltava_broker_tiering",
    "vltava_client",
    "vltava_commitlog",
    "vltava_console",
    "vltava_controller",
    "vltava_node",
    "vltava_raft_store",
    "vltava_registry_api",
    "vltava_remote_log",
    "vltava_server",
    "vltava_storage",
    "vltava_threads",
    "vltava_transport",
];

/// Clients choose the names of modules, so their number and length are limited.
const CHANGED_LOGGERS_MAX: usize = 200;
const NAME_BYTES_MAX: usize = 200;

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LoggerError {
    #[error(
        "logger {0:?} does not exist: use one that the broker lists, or one of its modules, as in vltava_broker_core::shard"
    )]
    Unknown(String),
    #[error("the level of the audit log cannot be changed at run time: set it in {FILTER_VARIABLE}")]
    Audit,
    #[error("at most {CHANGED_LOGGERS_MAX} loggers can have a changed level: delete some of the levels")]
    TooMany,
    #[error("the log filter cannot be replaced: {0}")]
    Filter(String),
}

/// A new level for a logger. Without one, the logger gets the level that it would have had from the start.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct LevelChange {
    pub logger: String,
    pub level: Option<LevelFilter>,
}

impl LevelChange {
    pub const fn new(logger: String, level: Option<LevelFilter>) -> Self {
        Self { logger, level }
    }
}

type Reload = Box<dyn Fn(EnvFilter) -> Result<(), reload::Error> + Send + Sync>;

/// Describes and changes the filter of a running subscriber.
pub struct Loggers {
    levels: Mutex<Levels>,
    reload: Reload,
}

impl Loggers {
    /// `directives` are those of the handle's filter.
    pub(super) fn new<S: 'static>(directives: String, handle: reload::Handle<EnvFilter, S>) -> Self {
        let levels = Levels { initial: directives, changed: BTreeMap::new() };
        Self { levels: Mutex::new(levels), reload: Box::new(move |filter| handle.reload(filter)) }
    }

    /// The level that applies to each logger, by name.
    pub fn describe(&self) -> BTreeMap<String, LevelFilter> {
        let levels = self.levels();
        let configured = levels.configured();
        let names = configured.keys().copied().chain(CRATES).chain([ROOT_LOGGER]);
        let names = names.filter(|name| *name != AUDIT_LOGGER);
        names.map(|name| (name.to_owned(), effective_level(&configured, name))).collect()
    }

    /// Fails if [`Self::change`] would refuse the changes.
    pub fn validate(&self, changes: &[LevelChange]) -> Result<(), LoggerError> {
        self.levels().with(changes).map(drop)
    }

    /// Applies all changes or none. They last until the process ends.
    pub fn change(&self, changes: &[LevelChange]) -> Result<(), LoggerError> {
        let mut levels = self.levels();
        let changed = levels.with(changes)?;
        let filter = EnvFilter::try_new(changed.directives());
        let filter = filter.map_err(|error| LoggerError::Filter(error.to_string()))?;
        (self.reload)(filter).map_err(|error| LoggerError::Filter(error.to_string()))?;
        *levels = changed;
        Ok(())
    }

    fn levels(&self) -> MutexGuard<'_, Levels> {
        self.levels.locked()
    }
}

#[derive(Clone)]
struct Levels {
    /// The directives at the start, as [`EnvFilter`] prints them.
    initial: String,
    changed: BTreeMap<String, LevelFilter>,
}

impl Levels {
    /// Directives for spans and fields belong to no logger. They stay in the filter.
    fn initial_levels(&self) -> BTreeMap<&str, LevelFilter> {
        let plain = self.initial.split(',').filter(|directive| !directive.contains('['));
        let pairs = plain.map(|directive| directive.split_once('=').unwrap_or((ROOT_LOGGER, directive)));
        pairs.filter_map(|(name, level)| Some((name, level.parse().ok()?))).collect()
    }

    /// The loggers that have a level of their own.
    fn configured(&self) -> BTreeMap<&str, LevelFilter> {
        let mut levels = self.initial_levels();
        levels.extend(self.changed.iter().map(|(name, level)| (name.as_str(), *level)));
        levels
    }

    fn with(&self, changes: &[LevelChange]) -> Result<Self, LoggerError> {
        let initial = self.initial_levels();
        let mut next = self.clone();
        for LevelChange { logger, level } in changes {
            check_name(&initial, logger)?;
            match level {
                Some(level) => next.changed.insert(logger.clone(), *level),
                None => next.changed.remove(logger),
            };
        }
        if next.changed.len() > CHANGED_LOGGERS_MAX { Err(LoggerError::TooMany) } else { Ok(next) }
    }

    /// Of two directives for the same target, the later one applies.
    fn directives(&self) -> String {
        let changed = self.changed.iter().map(|(name, level)| match name.as_str() {
            ROOT_LOGGER => format!(",{level}"),
            name => format!(",{name}={level}"),
        });
        let changed: String = changed.collect();
        let audit = effective_level(&self.initial_levels(), AUDIT_LOGGER);
        format!("{}{changed},{AUDIT_LOGGER}={audit}", self.initial)
    }
}

/// As in the filter, the longest prefix decides.
fn effective_level(configured: &BTreeMap<&str, LevelFilter>, logger: &str) -> LevelFilter {
    let prefixes = configured.iter().filter(|(name, _)| logger.starts_with(**name));
    let nearest = prefixes.max_by_key(|(name, _)| name.len()).map(|(_, level)| level);
    nearest.or_else(|| configured.get(ROOT_LOGGER)).copied().unwrap_or(LevelFilter::OFF)
}

/// A name becomes part of a directive, so it must not contain the syntax of one.
fn check_name(initial: &BTreeMap<&str, LevelFilter>, name: &str) -> Result<(), LoggerError> {
    let crate_name = name.split_once("::").map_or(name, |(first, _)| first);
    if crate_name == AUDIT_LOGGER {
        return Err(LoggerError::Audit);
    }
    let is_crate =
        CRATES.contains(&crate_name) || crate_name != ROOT_LOGGER && initial.contains_key(crate_name);
    let is_module = is_crate && name.len() <= NAME_BYTES_MAX && name.split("::").all(is_identifier);
    match is_module || name == ROOT_LOGGER || initial.contains_key(name) {
        true => Ok(()),
        false => Err(LoggerError::Unknown(name.chars().take(NAME_BYTES_MAX).collect())),
    }
}

fn is_identifier(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

#[cfg(test)]
pub(super) mod tests {
    use tracing::{Level, enabled};

    use super::*;

    /// Runs a test under a subscriber with this value of `VLTAVA_LOG`.
    pub fn with_loggers(directives: &str, test: impl FnOnce(&Loggers)) {
        // The subscribers of all threads share one cache of what is enabled.
        static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
        let _turn = ONE_AT_A_TIME.locked();
        let filter = crate::telemetry::filter(Some(directives), "info").unwrap();
        let directives = filter.to_string();
        let builder = tracing_subscriber::fmt().with_env_filter(filter).with_filter_reloading();
        let loggers = Loggers::new(directives, builder.reload_handle());
        tracing::subscriber::with_default(builder.finish(), || test(&loggers));
    }

    fn set(logger: &str, level: LevelFilter) -> LevelChange {
        LevelChange::new(logger.to_owned(), Some(level))
    }

    #[test]
    fn a_changed_level_applies_to_its_modules_until_it_is_deleted() {
        with_loggers("warn,vltava_broker_core=error,[request]=trace", |loggers| {
            let is_logged = || enabled!(target: "vltava_broker_core::shard::replica", Level::DEBUG);
            let initial = loggers.describe();
            assert_eq!(initial["vltava_broker_core"], LevelFilter::ERROR);
            assert_eq!([initial[ROOT_LOGGER], initial["vltava_broker_grpc"]], [LevelFilter::WARN; 2]);
            assert!(!is_logged());

            loggers.change(&[set("vltava_broker", LevelFilter::DEBUG)]).unwrap();
            assert_eq!(loggers.describe()["vltava_broker_grpc"], LevelFilter::DEBUG);
            assert!(!is_logged(), "a logger's own level has precedence");
            loggers.change(&[set("vltava_broker_core", LevelFilter::DEBUG)]).unwrap();
            assert!(is_logged() && !enabled!(target: "vltava_controller", Level::INFO));

            let deletions =
                ["vltava_broker", "vltava_broker_core"].map(|it| LevelChange::new(it.into(), None));
            loggers.change(&deletions).unwrap();
            assert!(!is_logged());
            assert_eq!(loggers.describe(), initial);
        });
    }

    #[test]
    fn the_root_level_changes_neither_the_audit_log_nor_quiet_libraries() {
        with_loggers("info", |loggers| {
            loggers.change(&[set(ROOT_LOGGER, LevelFilter::TRACE)]).unwrap();
            assert!(enabled!(target: "vltava_node", Level::TRACE) && !enabled!(target: "h2", Level::INFO));
            loggers.change(&[set(ROOT_LOGGER, LevelFilter::OFF), set("vltava", LevelFilter::OFF)]).unwrap();
            assert!(!enabled!(target: "vltava_node", Level::ERROR));
            assert!(enabled!(target: "vltava_audit", Level::INFO));
            let refused = loggers.change(&[set(AUDIT_LOGGER, LevelFilter::OFF)]);
            assert!(matches!(refused, Err(LoggerError::Audit)), "{refused:?}");
        });
    }

    #[test]
    fn an_invalid_change_prevents_all_others() {
        with_loggers("info", |loggers| {
            let initial = loggers.describe();
            let long = format!("vltava::{}", "a".repeat(NAME_BYTES_MAX));
            for name in
                ["", "kafka.server", "vltava_borker", "root::a", "vltava::", "vltava::a=off,h2", &long]
            {
                let refused = loggers.change(&[set("h2", LevelFilter::INFO), set(name, LevelFilter::INFO)]);
                assert!(matches!(refused, Err(LoggerError::Unknown(_))), "{name}: {refused:?}");
            }
            let many = (0..=CHANGED_LOGGERS_MAX).map(|it| set(&format!("vltava::m{it}"), LevelFilter::INFO));
            let many: Vec<_> = many.collect();
            assert!(matches!(loggers.change(&many), Err(LoggerError::TooMany)));
            loggers.validate(&many[1..]).unwrap();
            assert_eq!(loggers.describe(), initial);
        });
    }
}
