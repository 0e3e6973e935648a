//! Translates Kafka's `server.properties`, and the variables of Kafka's container images, into this node's
//! properties. The result passes the same checks as a TOML file.
//!
//! | module | contents |
//! |---|---|
//! | `draft` | the properties while they are translated, with their sources |
//! | `images`, `bitnami` | the variables of the container images |
//! | `topology` | the node's id, roles, voters and listeners |
//! | `node_security` | the protection of the listeners that Kafka lacks |
//! | `users` | SASL mechanisms, and users from JAAS |
//! | `restrictions` | restrictions that cannot be honoured, and so prevent the start |
//! | `values` | Kafka's other names and units, and the properties without an effect |

mod bitnami;
mod draft;
mod images;
mod node_security;
mod restrictions;
#[cfg(test)]
mod tests;
mod topology;
mod users;
mod values;

use std::io;
use std::path::{Path, PathBuf};

use vltava_client_config::java_properties;

use self::draft::{Draft, Source};
use self::values::TranslatedProperty;
use super::error::{ConfigError, ConfigErrors};
use super::source::{self, RawProperty};
use super::{Config, Environment, build};

/// The subdirectory of the first log directory in which a single node keeps the certificates that it generates.
const CREDENTIALS_DIR: &str = "node-credentials";

/// A configuration that was written for Kafka.
pub struct KafkaSetup<'a> {
    /// Names the file in messages.
    pub origin: String,
    /// The text of `server.properties`, which may be empty.
    pub text: String,
    pub overrides: &'a [(String, String)],
    pub environment: &'a Environment,
    /// Whether variables configure the node as they do in Kafka's container images.
    pub is_container: bool,
    /// Kafka advertises it for a listener without a host.
    pub host_name: String,
    /// Kafka resolves relative paths against the working directory.
    pub working_dir: PathBuf,
    /// Whether a single node generates certificates even if its inter-broker listener has one.
    pub prefers_generated_credentials: bool,
    /// Where generated certificates are stored, if not in the first log directory.
    pub credentials_dir: Option<PathBuf>,
    /// Reads a text file that the setup names, such as a JAAS file.
    pub read_file: &'a dyn Fn(&Path) -> io::Result<String>,
}

/// The certificates that must be generated before the node starts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GeneratedCredentials {
    pub dir: PathBuf,
    /// The names under which the node is reached.
    pub hosts: Vec<String>,
}

impl GeneratedCredentials {
    pub const AUTHORITY_FILE: &str = "ca.pem";
    pub const KEYSTORE_FILE: &str = "node.pem";
    pub const COMMON_NAME: &str = "vltava-node";
}

pub struct Translation {
    pub config: Config,
    pub credentials: Option<GeneratedCredentials>,
    properties: Vec<TranslatedProperty>,
}

impl Translation {
    /// A TOML file with the same effect. It contains the setup's passwords.
    pub fn to_toml(&self) -> String {
        self.properties.iter().map(TranslatedProperty::to_toml).collect()
    }
}

impl KafkaSetup<'_> {
    /// Whether a config file is Kafka's. Whatever an earlier release could start from remains TOML, and so does a
    /// TOML file with a syntax error.
    pub fn is_kafka_file(path: &Path, text: &str) -> bool {
        const STRINGS: [&str; 5] =
            ["log.dirs", "log.dir", "listeners", "controller.quorum.voters", "zookeeper.connect"];
        let has_extension = |wanted: &str| path.extension().is_some_and(|extension| extension == wanted);
        let (_, syntax_errors) = source::parse("", text);
        if has_extension("toml") || syntax_errors.is_empty() {
            return false;
        }
        let properties = java_properties::parse(text).unwrap_or_default();
        let mut strings = properties.iter().filter(|property| STRINGS.contains(&&*property.name)).peekable();
        (strings.peek().is_some() || has_extension("properties"))
            && !strings.any(|property| property.value.starts_with(['"', '\'', '[']))
    }

    pub fn translate(&self) -> Result<Translation, ConfigErrors> {
        let mut draft = self.read().map_err(|error| ConfigErrors(vec![error]))?;
        restrictions::check(&mut draft);
        values::rename(&mut draft);
        let credentials = match topology::read(&mut draft, self) {
            Ok(topology) => {
                users::translate(&mut draft, self, &topology);
                let credentials = node_security::supply(&mut draft, self, &topology);
                topology.write(&mut draft);
                credentials
            }
            Err(error) => {
                draft.errors.push(error);
                None
            }
        };
        let properties = values::convert(&mut draft, &self.working_dir);
        if !draft.errors.is_empty() {
            return Err(ConfigErrors(draft.errors));
        }
        let mut config = self.build(&properties)?;
        config.is_translated = true;
        config.warnings.append(&mut draft.warnings);
        Ok(Translation { config, credentials, properties })
    }

    /// Overrides take precedence over variables, and those over the file.
    fn read(&self) -> Result<Draft, ConfigError> {
        let mut draft = Draft::new(&self.origin);
        let properties = java_properties::parse(&self.text).map_err(|error| ConfigError {
            origin: self.origin.clone(),
            line: None,
            key: None,
            problem: error.to_string(),
            advice: String::new(),
        })?;
        for property in properties {
            draft.insert(&property.name, &property.value, Source::Line(property.line));
        }
        if self.is_container {
            images::read(&mut draft, self)?;
        }
        for (name, value) in self.overrides {
            draft.insert(name, value, Source::Override);
        }
        Ok(draft)
    }

    fn build(&self, properties: &[TranslatedProperty]) -> Result<Config, ConfigErrors> {
        let entries = properties.iter().map(|property| RawProperty {
            key: property.name.to_owned(),
            value: property.setting.clone(),
            line: property.source.line(),
        });
        // In a container they were translated. Elsewhere they complete the file, as they do with TOML.
        let variables = if self.is_container { Vec::new() } else { self.environment.variables.clone() };
        let environment = Environment { memory: self.environment.memory, variables };
        let built =
            build::from_entries(&self.origin, &self.working_dir, entries.collect(), Vec::new(), &environment);
        built.map_err(|ConfigErrors(mut errors)| {
            for error in &mut errors {
                let property = properties.iter().find(|property| error.key.as_deref() == Some(property.name));
                if let Some(Source::Variable(variable)) = property.map(|property| &property.source) {
                    error.origin.clone_from(variable);
                }
            }
            ConfigErrors(errors)
        })
    }

    /// The value of a variable that is set and not empty.
    fn variable(&self, name: &str) -> Option<&str> {
        let (_, value) = self.environment.variables.iter().find(|(known, _)| known == name)?;
        Some(value.trim()).filter(|value| !value.is_empty())
    }
}
