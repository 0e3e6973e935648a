//! Loads the configuration of `vltava server`: a TOML file, Kafka's `server.properties`, or the variables of Kafka's
//! container images.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use vltava_client_config::read_text;
use vltava_node::config::{
    Config, ConfigErrors, ConfigFile, Environment, KafkaSetup, Setting, StorageConfig, Translation,
};

use crate::exit::{CliError, CliResult};
use crate::node_args::ServerArgs;
use crate::security::generate_node_credentials;

/// Every log directory that a broker has used has the first file, and every controller's directory the second.
const LOG_DIR_MARKER: &str = "vltava.meta";
const METADATA_MARKER: &str = "identity";

/// Kafka writes the first when it formats a directory, and the second on a controller.
const KAFKA_MARKERS: [&str; 2] = ["meta.properties", "__cluster_metadata-0"];

pub struct NodeConfig {
    pub config: Config,
    /// Set if the configuration was translated from Kafka's.
    pub toml: Option<String>,
    /// `--check` writes nothing to the node's directories, so it generates certificates here.
    _credentials: Option<TempDir>,
}

/// Looks for marker files. A directory that cannot be inspected causes a warning instead of an error, because a
/// broker must start with its other directories after a disk has failed.
#[derive(Default)]
struct MarkerSearch {
    warnings: BTreeSet<String>,
}

impl MarkerSearch {
    /// Returns `None` if it is unknown whether the file exists.
    fn find(&mut self, dir: &Path, name: &str) -> Option<bool> {
        match dir.join(name).try_exists() {
            Ok(is_present) => Some(is_present),
            Err(error) if error.kind() == ErrorKind::NotADirectory => Some(false),
            Err(error) => {
                self.warnings.insert(format!(
                    "cannot check whose data {} holds: {error}. Check its permissions and its disk",
                    dir.display()
                ));
                None
            }
        }
    }
}

/// `can_connect` tells whether nodes with a configuration's certificates would accept each other. `check_access` explains
/// wrong permissions before anything is written.
pub fn load(
    args: &ServerArgs,
    can_connect: impl Fn(&Config) -> bool,
    check_access: impl Fn(&Path) -> CliResult,
) -> CliResult<NodeConfig> {
    let environment = Environment::of_process();
    let mut markers = MarkerSearch::default();
    let text = match &args.config {
        Some(path) if args.kafka_environment => read_text(path)
            .map_err(|error| CliError::usage(format!("{}: cannot be read: {error}", path.display())))?,
        Some(path) => {
            let file = ConfigFile::read(path).map_err(CliError::usage)?;
            let overrides =
                args.overrides.iter().map(|(name, value)| (name.clone(), Setting::from_text(value)));
            match file.parse_toml(overrides.collect(), &environment) {
                Ok(mut config) => {
                    check_directories(&config, &mut markers)?;
                    config.warnings.extend(markers.warnings);
                    return Ok(NodeConfig { config, toml: None, _credentials: None });
                }
                Err(errors) => file.kafka_text().ok_or_else(|| CliError::usage(errors))?,
            }
        }
        None => String::new(),
    };
    let mut setup = KafkaSetup {
        origin: args.config.as_ref().map_or("the environment".to_owned(), |path| path.display().to_string()),
        text,
        overrides: &args.overrides,
        environment: &environment,
        is_container: args.kafka_environment,
        host_name: host_name()?,
        working_dir: working_dir()?,
        prefers_generated_credentials: false,
        credentials_dir: None,
        random: rand::random(),
        read_file: &read_text,
    };
    if args.config.is_some() && setup.is_blank() {
        return Err(CliError::usage(format!(
            "{} sets no properties: check the template or the mount that should have supplied it",
            setup.origin
        )));
    }
    let mut translation = setup.translate().map_err(CliError::usage)?;
    // Kafka accepts certificates that nodes do not, such as those without the host's name.
    let has_own_certificates =
        translation.credentials.is_none() && translation.config.security.dialing.is_some();
    if has_own_certificates && !can_connect(&translation.config) {
        setup.prefers_generated_credentials = true;
        translation = setup.translate().map_err(CliError::usage)?;
    }
    check_directories(&translation.config, &mut markers)?;
    if !args.check && (translation.has_inferred_quorum || translation.credentials.is_some()) {
        check_access(&translation.config.storage.log_dirs[0])?;
    }
    check_quorum(&translation, args.check, &mut markers)?;
    let toml = Some(translation.to_toml());
    let mut temporary = None;
    if args.check && translation.credentials.is_some() {
        let dir = tempfile::tempdir()
            .map_err(|error| CliError::failed(format!("cannot create a temporary directory: {error}")))?;
        setup.credentials_dir = Some(dir.path().to_owned());
        translation = setup.translate().map_err(CliError::usage)?;
        temporary = Some(dir);
    }
    let Translation { mut config, credentials, .. } = translation;
    config.warnings.extend(markers.warnings);
    credentials.as_ref().map(generate_node_credentials).transpose()?;
    Ok(NodeConfig { config, toml, _credentials: temporary })
}

/// Brokers that have each started as their own controller would remain separate clusters after they are given
/// common voters, and all would report that they are ready.
fn check_quorum(
    Translation { config, has_inferred_quorum, .. }: &Translation,
    is_check: bool,
    markers: &mut MarkerSearch,
) -> CliResult {
    let dir = &config.storage.log_dirs[0];
    let marker = dir.join(KafkaSetup::OWN_CONTROLLER_MARKER);
    let has_metadata = markers.find(&config.storage.metadata_dir, METADATA_MARKER);
    let is_marked = markers.find(dir, KafkaSetup::OWN_CONTROLLER_MARKER);
    let has_other_voters = config.voters.iter().any(|voter| voter.id != config.node_id);
    if has_other_voters && has_metadata == Some(true) && is_marked == Some(true) {
        return Err(CliError::usage(format!(
            "{} belongs to a cluster that this broker has formed alone, so it cannot form one with the other voters: give \
             it a new data directory or volume. To keep the data, add the others with `vltava quorum add`, and delete {}",
            dir.display(),
            marker.display()
        )));
    }
    // The mark describes the metadata, so it changes only if there certainly is none.
    let result = if is_check || has_metadata != Some(false) {
        Ok(())
    } else if *has_inferred_quorum {
        fs::create_dir_all(dir).and_then(|()| fs::write(&marker, ""))
    } else if is_marked == Some(true) {
        fs::remove_file(&marker)
    } else {
        Ok(())
    };
    result.map_err(|error| CliError::failed(format!("cannot write to {}: {error}", dir.display())))
}

fn host_name() -> CliResult<String> {
    let system = rustix::system::uname();
    let hosts = match fs::read("/etc/hosts") {
        Ok(hosts) => hosts,
        // Without the file, the host has no longer name.
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        Err(error) => {
            return Err(CliError::failed(format!(
                "cannot read the host's full name from /etc/hosts: {error}. Make the file readable"
            )));
        }
    };
    Ok(canonical_name(&system.nodename().to_string_lossy(), &String::from_utf8_lossy(&hosts)).to_owned())
}

/// Kafka advertises the canonical name, which is the only one that other pods of a StatefulSet can resolve.
fn canonical_name<'a>(host: &'a str, hosts_file: &'a str) -> &'a str {
    let names = hosts_file
        .lines()
        .flat_map(|line| line.split('#').next().unwrap_or_default().split_whitespace().nth(1));
    let mut longer =
        names.filter(|name| name.strip_prefix(host).is_some_and(|domain| domain.starts_with('.')));
    longer.next().unwrap_or(host)
}

fn working_dir() -> CliResult<PathBuf> {
    std::env::current_dir()
        .map_err(|error| CliError::failed(format!("cannot find the working directory: {error}")))
}

/// Both checks spare a node that has data, which an earlier release may have started.
fn check_directories(config: &Config, markers: &mut MarkerSearch) -> CliResult {
    let StorageConfig { log_dirs, metadata_dir, .. } = &config.storage;
    let has_metadata = markers.find(metadata_dir, METADATA_MARKER) == Some(true);
    let mut has_data = false;
    for dir in log_dirs.iter().chain([metadata_dir]) {
        if markers.find(dir, LOG_DIR_MARKER) == Some(true) || (has_metadata && metadata_dir.starts_with(dir))
        {
            has_data = true;
        } else if KAFKA_MARKERS.iter().any(|name| markers.find(dir, name) == Some(true)) {
            return Err(CliError::usage(format!(
                "{} holds Kafka's data, which this node cannot read and does not touch: give the node an empty directory or \
                 a new volume, and copy the topics from the running Kafka cluster with a mirror (docs/operating/migrate.md)",
                dir.display()
            )));
        }
    }
    if config.identity_conflicts.is_empty() || has_data {
        return Ok(());
    }
    let mut lines = vec![ConfigErrors(config.identity_conflicts.clone()).to_string()];
    // The node's data may be in a directory that could not be inspected.
    lines.extend(markers.warnings.iter().cloned());
    Err(CliError::usage(lines.join("\n")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_cannot_be_inspected_is_not_taken_for_empty() {
        let root = tempfile::tempdir().unwrap();
        let mut markers = MarkerSearch::default();
        fs::write(root.path().join(LOG_DIR_MARKER), "").unwrap();
        assert_eq!(markers.find(root.path(), LOG_DIR_MARKER), Some(true));
        assert_eq!(markers.find(&root.path().join("new"), LOG_DIR_MARKER), Some(false));
        assert!(markers.warnings.is_empty());

        // Unlike missing permissions, a loop of links also stops the superuser.
        let looping = root.path().join("loop");
        std::os::unix::fs::symlink(&looping, &looping).unwrap();
        assert_eq!(markers.find(&looping, LOG_DIR_MARKER), None);
        assert_eq!(markers.find(&looping, METADATA_MARKER), None);
        assert_eq!(markers.warnings.len(), 1);
    }

    #[test]
    fn the_hosts_file_completes_the_host_name() {
        let hosts = "127.0.0.1 localhost\n# 10.0.0.1 k.old k\n10.0.0.2 k2.svc k2\n10.0.0.3\tk.svc.local k\n";
        assert_eq!(["k", "other"].map(|host| canonical_name(host, hosts)), ["k.svc.local", "other"]);
    }
}
