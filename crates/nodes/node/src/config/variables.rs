//! Environment variables of Kafka's container images: `KAFKA_LOG_RETENTION_MS` sets `log.retention.ms`,
//! unless the config file or the command line does.
//!
//! Environments contain variables that are not meant for this process, so an unusable one is ignored with a
//! warning. It prevents the start only if the node would have less protection than the variable asks for.

use vltava_model::configs::in_millis;

use super::error::{ConfigError, ConfigErrors};
use super::property::{Property, Value};
use super::protection::{self, MissingProtection};
use super::source::{RawProperty, Setting};
use super::{Config, kafka, table};

const PREFIX: &str = "KAFKA_";

/// Follows the prefix in Bitnami's images.
const BITNAMI: &str = "CFG_";

/// How often the remaining variables are tried again: a listener and its security depend on each other.
const ROUNDS: usize = 2;

/// Turns missing protection into a warning. It is not a property, which earlier releases would refuse.
pub(super) const ALLOW_IGNORED: &str = "VLTAVA_ALLOW_IGNORED_SECURITY_VARIABLES";

/// A `KAFKA_*` variable whose name and value may be invalid.
pub(super) struct RawVariable<'a> {
    pub name: &'a str,
    pub property: String,
    pub text: &'a str,
    pub ignored_because: Option<String>,
}

impl RawVariable<'_> {
    pub fn has_value(&self, word: &str) -> bool {
        self.text.trim().eq_ignore_ascii_case(word)
    }

    fn parse(&self) -> Result<Variable, String> {
        let Self { property, text, .. } = self;
        // A missing dash in a Compose file joins two lines. Other errors would quote the password.
        if text.split_whitespace().skip(1).any(|word| word.starts_with(PREFIX) && word.contains("PASSWORD="))
        {
            return Err("its value contains another variable; put each on its own line".to_owned());
        }
        let (found, value) = match table::find(property) {
            Some(found) => (Some(found), Setting::from_text(text)),
            None => (in_millis(property, table::find), in_other_unit(property, text)),
        };
        let Some(found) = found else {
            let advice = kafka::advice(property, &Setting::from_text(text));
            return Err(format!("there is no property `{property}`; {advice}"));
        };
        // Something that looks like a number or a list may be meant as text.
        let value = found
            .kind
            .check(&value)
            .or_else(|error| found.kind.check(&Setting::from(*text)).map_err(|_| error))
            .map_err(|error| format!("`{}` {}; {}", found.name, error.problem, error.advice))?;
        Ok(Variable { name: self.name.to_owned(), property: found, value })
    }
}

/// An environment variable that sets a property.
#[derive(Clone, Debug)]
pub(super) struct Variable {
    pub name: String,
    pub property: &'static Property,
    pub value: Value,
}

/// Builds a configuration with as many of the variables as fit together and with `entries`. `build` builds
/// one with the given variables.
pub(super) fn apply(
    all: &[(String, String)],
    entries: &[RawProperty],
    build: impl Fn(&[Variable]) -> Result<Config, ConfigErrors>,
) -> Result<Config, ConfigErrors> {
    let mut variables = read(all);
    let usable = select_usable(&mut variables, entries);
    let whole = build(&usable);
    let (mut config, used) = match whole {
        Ok(config) => (config, usable),
        Err(errors) if usable.is_empty() => return Err(errors),
        // Either the file needs the variables, or one of them is invalid.
        Err(errors) => match build(&[]) {
            Ok(config) => apply_one_by_one(config, usable, &mut variables, build),
            Err(_) => return Err(errors),
        },
    };
    let missing = protection::missing(&config, &variables);
    let is_allowed =
        all.iter().any(|(name, value)| name == ALLOW_IGNORED && matches!(&**value, "true" | "1"));
    if !missing.is_empty() && !is_allowed {
        return Err(ConfigErrors(missing.into_iter().map(protection_error).collect()));
    }
    let mut warnings = Vec::new();
    for RawVariable { name, ignored_because, .. } in &variables {
        warnings.extend(
            ignored_because
                .iter()
                .map(|reason| format!("the environment variable {name} is ignored: {reason}")),
        );
    }
    for MissingProtection { variable, request } in missing {
        warnings.push(format!("{} asks for {request}, but {ALLOW_IGNORED} overrides it", variable.name));
    }
    if !used.is_empty() {
        let names: Vec<String> =
            used.iter().map(|used| format!("`{}` ({})", used.property.name, used.name)).collect();
        warnings.insert(0, format!("set by environment variables: {}", names.join(", ")));
    }
    config.warnings.append(&mut warnings);
    Ok(config)
}

/// Adds one variable after the other, and marks those that do not fit.
fn apply_one_by_one(
    mut config: Config,
    mut remaining: Vec<Variable>,
    variables: &mut [RawVariable<'_>],
    build: impl Fn(&[Variable]) -> Result<Config, ConfigErrors>,
) -> (Config, Vec<Variable>) {
    let mut used = Vec::new();
    let mut reasons = Vec::new();
    for _ in 0..ROUNDS {
        reasons.clear();
        for variable in std::mem::take(&mut remaining) {
            used.push(variable);
            match build(&used) {
                Ok(better) => config = better,
                Err(errors) => {
                    remaining.extend(used.pop());
                    reasons.push(errors);
                }
            }
        }
    }
    for (variable, errors) in remaining.iter().zip(reasons) {
        // Other errors may follow from it.
        let own = errors.0.iter().find(|error| error.key.as_deref() == Some(variable.property.name));
        let reason = own.or(errors.0.first()).map(|error| format!("{}; {}", error.problem, error.advice));
        let reason = reason.unwrap_or_default();
        if let Some(raw) = variables.iter_mut().find(|raw| raw.name == variable.name) {
            raw.ignored_because = Some(format!("`{}` {reason}", variable.property.name));
        }
    }
    (config, used)
}

/// The variables of Kafka's images, in the order of their precedence.
fn read(all: &[(String, String)]) -> Vec<RawVariable<'_>> {
    let mut variables: Vec<_> = all
        .iter()
        .filter(|(name, value)| !is_service_link(name, value))
        .filter_map(|(name, text)| {
            Some(RawVariable { name, property: property_name(name)?, text, ignored_because: None })
        })
        .collect();
    // As in Kafka, milliseconds have precedence over other units. Their names are those of properties.
    variables.sort_by_key(|variable| (table::find(&variable.property).is_none(), variable.name));
    variables
}

/// Returns the variables that set a property, and marks those that cannot.
fn select_usable(variables: &mut [RawVariable<'_>], entries: &[RawProperty]) -> Vec<Variable> {
    let mut usable = Vec::<Variable>::new();
    for raw in variables {
        let Ok(variable) = raw.parse().map_err(|reason| raw.ignored_because = Some(reason)) else { continue };
        let Property { name, kind, .. } = variable.property;
        let overridden_by = |source: &str| format!("{source} sets `{name}`, which takes precedence");
        if let Some(set) = entries.iter().find(|entry| entry.key == *name) {
            let differs = kind.check(&set.value).is_ok_and(|set| set != variable.value);
            raw.ignored_because = differs.then(|| overridden_by("the config file or the command line"));
        } else if let Some(first) = usable.iter().find(|known| known.property.name == *name) {
            raw.ignored_because = (first.value != variable.value).then(|| overridden_by(&first.name));
        } else {
            usable.push(variable);
        }
    }
    usable
}

fn protection_error(MissingProtection { variable, request }: MissingProtection<'_>) -> ConfigError {
    let reason = variable.ignored_because.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    ConfigError {
        origin: variable.name.to_owned(),
        line: None,
        key: None,
        problem: format!("asks for {request}, but cannot be applied{reason}"),
        advice: format!(
            "configure this protection or remove the variable, or set the environment variable \
             {ALLOW_IGNORED}=true to start without it"
        ),
    }
}

/// The property for a variable of Kafka's images: `_` stands for a dot, `__` for `_`, and `___` for a hyphen.
pub(super) fn property_name(variable: &str) -> Option<String> {
    let name = variable.strip_prefix(PREFIX)?;
    let name = name.strip_prefix(BITNAMI).unwrap_or(name).to_ascii_lowercase();
    Some(name.replace("___", "-").replace("__", "\0").replace('_', ".").replace('\0', "_"))
}

/// A number of hours, minutes or seconds, as for Kafka's `log.retention.hours`, with its unit.
pub(super) fn in_other_unit(property: &str, text: &str) -> Setting {
    match (text.trim(), property.rsplit('.').next().and_then(|unit| unit.get(..1))) {
        ("-1", _) | (_, None) => Setting::from_text(text),
        (number, Some(unit)) => Setting::from(format!("{number}{unit}")),
    }
}

/// Whether Kubernetes or Docker have set the variable, to announce a service such as `kafka` or `kafka-ssl`.
pub(super) fn is_service_link(name: &str, value: &str) -> bool {
    name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || name.ends_with("_NAME") && value.starts_with('/')
        || name.ends_with("_PORT") && value.contains("://")
        || name.split("_PORT_").skip(1).any(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::config::{Environment, Origin, build};

    const FILE: &str = "node.id = 1\nlog.dirs = [\"d\"]\ncontroller.quorum.voters = [\"1@127.0.0.1:7093\"]\n";

    fn config(file: &str, variables: &[(&str, &str)]) -> Config {
        let variables =
            variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let environment = Environment { memory: None, variables };
        build::from_text("f", Path::new("/"), file, Vec::new(), &environment).unwrap()
    }

    #[test]
    fn names_are_read_as_kafkas_images_read_them() {
        for (variable, property) in [
            ("KAFKA_MESSAGE_MAX_BYTES", Some("message.max.bytes")),
            ("KAFKA_CFG_MESSAGE_MAX_BYTES", Some("message.max.bytes")),
            ("KAFKA_A__B_C___D", Some("a_b.c-d")),
            ("MESSAGE_MAX_BYTES", None),
        ] {
            assert_eq!(property_name(variable).as_deref(), property, "{variable}");
        }
    }

    #[test]
    fn variables_set_only_unset_properties() {
        let variables = [
            ("KAFKA_MESSAGE_MAX_BYTES", "5000000"),
            ("KAFKA_NUM_PARTITIONS", "12"),
            ("KAFKA_BROKER_RACK", "7"),
            ("KAFKA_LOG_RETENTION_HOURS", "48"),
            ("KAFKA_AUTO_CREATE_TOPICS_ENABLE", "false"),
        ];
        let config = config(&format!("{FILE}num.partitions = 3\n"), &variables);
        assert_eq!((config.topics.max_message_bytes, config.cluster.num_partitions), (5_000_000, 3));
        assert_eq!((config.topics.retention_ms, config.rack.as_deref()), (Some(172_800_000), Some("7")));
        assert_eq!(config.shared["auto.create.topics.enable"], "false");
        let rack = config
            .effective_properties()
            .into_iter()
            .find(|effective| effective.property.name == "broker.rack")
            .unwrap();
        assert_eq!(rack.origin, Origin::Environment);
        let text = config.warnings.join("\n");
        assert!(text.contains("`message.max.bytes` (KAFKA_MESSAGE_MAX_BYTES)"), "{text}");
        assert!(text.contains("KAFKA_NUM_PARTITIONS is ignored: the config file"), "{text}");
    }

    #[test]
    fn unusable_variables_are_ignored_with_a_warning() {
        let variables = [
            ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://broker:9092"),
            ("KAFKA_LISTENERS", "PLAINTEXT://:9092,CONTROLLER://:9093"),
            ("KAFKA_MESSAGE_MAX_BYTES", "many"),
            ("KAFKA_HEAP_OPTS", "-Xmx1g"),
            ("KAFKA_ZOOKEEPER_CONNECT", "zookeeper:2181"),
            ("KAFKA_NUM_PARTITIONS", "12"),
            ("KAFKA_PORT", "tcp://10.0.0.1:9092"),
            ("KAFKA_SERVICE_HOST", "10.0.0.1"),
            ("PATH", "/bin"),
        ];
        let config = config(FILE, &variables);
        assert_eq!(config.cluster.num_partitions, 12);
        assert_eq!(config.listeners.iter().count(), 4);
        let ignored = |name: &str, reason: &str| {
            let warning =
                config.warnings.iter().find(|warning| warning.contains(&format!("{name} is ignored")));
            assert!(warning.is_some_and(|warning| warning.contains(reason)), "{name}: {:?}", config.warnings);
        };
        ignored("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT, which is not among `listeners`");
        ignored("KAFKA_LISTENERS", "GRPC");
        ignored("KAFKA_MESSAGE_MAX_BYTES", "many");
        ignored("KAFKA_HEAP_OPTS", "no property `heap.opts`");
        ignored("KAFKA_ZOOKEEPER_CONNECT", "there is no ZooKeeper");
        assert_eq!(config.warnings.len(), 6, "{:?}", config.warnings);
    }

    #[test]
    fn only_variables_that_delete_more_than_the_default_are_named() {
        for (name, value, expected) in [
            ("KAFKA_LOG_RETENTION_MS", "2000", 1),
            ("KAFKA_LOG_RETENTION_HOURS", "1", 1),
            ("KAFKA_LOG_RETENTION_HOURS", "1000", 0),
            ("KAFKA_LOG_RETENTION_MS", "-1", 0),
            ("KAFKA_LOG_RETENTION_BYTES", "1GiB", 1),
            ("KAFKA_LOG_CLEANER_DELETE_RETENTION_MS", "1", 1),
            ("KAFKA_OFFSETS_RETENTION_MINUTES", "1", 1),
            ("KAFKA_LOG_CLEANUP_POLICY", "compact", 1),
            ("KAFKA_LOG_CLEANUP_POLICY", "compact,delete", 1),
            ("KAFKA_MESSAGE_MAX_BYTES", "1000", 0),
        ] {
            assert_eq!(config(FILE, &[(name, value)]).deleting_variables().len(), expected, "{name}={value}");
        }
        assert!(config(&format!("{FILE}log.retention.ms = 2000\n"), &[]).deleting_variables().is_empty());
    }

    #[test]
    fn variables_can_set_required_properties() {
        let variables = [("KAFKA_NODE_ID", "1"), ("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@127.0.0.1:7093")];
        assert_eq!(config("log.dirs = [\"d\"]\n", &variables).node_id.get(), 1);
    }

    #[test]
    fn a_double_may_have_an_exponent() {
        let config = config(FILE, &[("KAFKA_LOG_CLEANER_IO_MAX_BYTES_PER_SECOND", "1.0E8")]);
        assert_eq!(config.shared["log.cleaner.io.max.bytes.per.second"], "100000000");
    }
}
