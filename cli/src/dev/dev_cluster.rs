//! Ports and directories of a dev cluster's nodes. They are stored in the data directory, so that it is not
//! started as another cluster.

use std::fs;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use vltava_commands::exit::{CliError, CliResult};
use vltava_node::config::{Address, Config, ConfigErrors, Environment, ListenerName, Setting};

const FILE_NAME: &str = "dev.json";

/// The number of nodes and their ports. Neither can change later, since nodes store each other's addresses.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Debug)]
pub struct DevCluster {
    pub nodes: u16,
    /// Added to every port.
    pub port_offset: u16,
    /// The first port, if all are consecutive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_port: Option<u16>,
}

/// A node's listeners with their default ports on the first node. Consecutive ports are in this order.
const LISTENERS: [(ListenerName, u16); 4] = [
    (ListenerName::KAFKA, 9092),
    (ListenerName::Grpc, 7092),
    (ListenerName::Controller, 7193),
    (ListenerName::Http, 8092),
];

/// A node's ports, in the order of [`LISTENERS`].
pub type NodePorts = [u16; LISTENERS.len()];

/// The properties that differ between nodes, or tie them together.
const RESERVED_PROPERTIES: [&str; 8] = [
    "node.id",
    "process.roles",
    "listeners",
    "advertised.listeners",
    "controller.quorum.voters",
    "log.dirs",
    "log.dir",
    "metadata.log.dir",
];

/// Index of the controllers' listener in [`LISTENERS`].
const CONTROLLER: usize = 2;

const SCHEMA_REGISTRY_PORT: u16 = 8081;

/// The suggested distance between two clusters. With 100, the gRPC ports of one are the controller ports of the other.
const OFFSET_STEP: u16 = 200;

impl DevCluster {
    /// `listener` is an index in [`LISTENERS`], and `i` the index of the node.
    fn port(self, listener: usize, i: u16) -> u16 {
        match self.first_port {
            Some(first) => first + listener as u16 * self.nodes + i,
            None => LISTENERS[listener].1 + self.port_offset + i,
        }
    }

    pub fn ports(self) -> Vec<NodePorts> {
        (0..self.nodes).map(|i| std::array::from_fn(|listener| self.port(listener, i))).collect()
    }

    /// The registry's port, unless the user chooses one.
    pub fn schema_registry_port(self) -> u16 {
        // The port after a consecutive range may be the first one of another cluster.
        if self.first_port.is_some() { 0 } else { SCHEMA_REGISTRY_PORT + self.port_offset }
    }

    /// The flags that start this cluster.
    fn flags(self) -> String {
        let ports = match self.first_port {
            Some(first) => format!("--first-port {first}"),
            None => format!("--port-offset {}", self.port_offset),
        };
        format!("--nodes {} {ports}", self.nodes)
    }
}

/// The remedy for an occupied port. It names a new data directory, because one keeps the ports of its first start.
pub fn other_ports_advice(port_offset: u16) -> String {
    let next = port_offset + OFFSET_STEP;
    format!("start a cluster on other ports: vltava dev --port-offset {next} --data-dir vltava-data-{next}")
}

/// Stores the cluster in an empty data directory, and refuses a directory of another cluster.
pub fn claim(dir: &Path, cluster: DevCluster) -> CliResult {
    let failed =
        |error: io::Error| CliError::failed(format!("{}: {error}; take another --data-dir", dir.display()));
    let file = dir.join(FILE_NAME);
    match fs::read_to_string(&file) {
        Ok(text) => {
            let found: DevCluster = serde_json::from_str(&text).map_err(|error| {
                CliError::failed(format!("{}: {error}; take another --data-dir", file.display()))
            })?;
            if found == cluster {
                return Ok(());
            }
            Err(CliError::usage(format!(
                "{} holds another cluster: start it as `{}`, or take another --data-dir",
                dir.display(),
                found.flags(),
            )))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            fs::create_dir_all(dir).map_err(failed)?;
            let text =
                serde_json::to_string(&cluster).map_err(|error| CliError::failed(error.to_string()))?;
            fs::write(&file, text + "\n").map_err(failed)
        }
        Err(error) => Err(failed(error)),
    }
}

/// Refuses properties that `vltava dev` must choose itself.
pub fn check_overrides(overrides: &[(String, String)]) -> CliResult {
    match overrides.iter().find(|(name, _)| RESERVED_PROPERTIES.contains(&name.as_str())) {
        Some((name, _)) => Err(CliError::usage(format!(
            "--override {name}: `vltava dev` chooses the nodes' ids, addresses and directories; see its other flags, \
             or use `vltava server`"
        ))),
        None => Ok(()),
    }
}

/// The config of each node. The nodes share `memory`, in bytes. Later overrides replace earlier ones.
pub fn configs(
    dir: &Path,
    ports: &[NodePorts],
    overrides: &[(String, String)],
    memory: Option<u64>,
) -> Result<Vec<Config>, ConfigErrors> {
    let environment =
        Environment { memory: memory.map(|memory| memory / ports.len() as u64), ..Environment::default() };
    // Paths in overrides are relative to the working directory.
    let base = std::env::current_dir().unwrap_or_default();
    let config = |i: usize| {
        let mut settings = settings(&base.join(dir).join(format!("node{}", i + 1)), ports, i);
        settings.extend(overrides.iter().map(|(name, value)| (name.clone(), Setting::from_text(value))));
        let origin = format!("node {} of vltava dev", i + 1);
        let mut config = Config::from_settings(&origin, &base, settings, &environment)?;
        // Kafka itself may use the port on this machine.
        config.needs_kafka_port = false;
        Ok(config)
    };
    (0..ports.len()).map(config).collect()
}

/// Adds a registry listener to a node. Only a port that the user has chosen must be free.
pub fn add_schema_registry(config: &mut Config, default_port: u16, port: Option<u16>) {
    let address = Address::new("127.0.0.1", port.unwrap_or(default_port));
    config.listeners.set(ListenerName::SchemaRegistry, address.clone());
    config.advertised.set(ListenerName::SchemaRegistry, address);
    config.needs_registry_port = port.is_some();
}

fn settings(log_dir: &Path, ports: &[NodePorts], i: usize) -> Vec<(String, Setting)> {
    let voters: Vec<String> =
        (1..).zip(ports).map(|(id, ports)| format!("{id}@127.0.0.1:{}", ports[CONTROLLER])).collect();
    let listeners: Vec<String> = LISTENERS
        .iter()
        .zip(ports[i])
        .map(|((name, _), port)| format!("{name}://127.0.0.1:{port}"))
        .collect();
    let processors = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let number = |value: usize| Setting::from(i64::try_from(value).unwrap_or(1));
    vec![
        ("node.id".to_owned(), number(i + 1)),
        ("log.dirs".to_owned(), Setting::from(vec![log_dir.display().to_string()])),
        ("controller.quorum.voters".to_owned(), Setting::from(voters)),
        ("listeners".to_owned(), Setting::from(listeners)),
        ("default.replication.factor".to_owned(), number(ports.len().min(3))),
        ("num.io.threads".to_owned(), number((processors / ports.len()).max(1))),
        ("log.journal.file.bytes".to_owned(), Setting::from("16MiB")),
        ("console.changes.enable".to_owned(), Setting::from(true)),
        ("console.cluster.name".to_owned(), Setting::from("dev")),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: DevCluster = DevCluster { nodes: 3, port_offset: 0, first_port: None };

    #[test]
    fn nodes_have_their_own_ports_and_directories() {
        let configs = configs(Path::new("/base"), &CLUSTER.ports(), &[], None).unwrap();
        assert_eq!(configs.len(), 3);
        for (i, config) in configs.iter().enumerate() {
            let port = |name| usize::from(config.listeners.get(&name).unwrap().port);
            assert_eq!(config.node_id.get() as usize, i + 1);
            assert_eq!(port(ListenerName::KAFKA), 9092 + i);
            assert_eq!(port(ListenerName::Grpc), 7092 + i);
            assert_eq!(port(ListenerName::Controller), 7193 + i);
            assert_eq!(port(ListenerName::Http), 8092 + i);
            assert_eq!(config.storage.log_dirs, [Path::new(&format!("/base/node{}", i + 1))]);
            assert_eq!(config.voters.len(), 3);
            assert_eq!(config.cluster.default_replication_factor, 3);
            assert_eq!(config.warnings, Vec::<String>::new());
        }
    }

    #[test]
    fn the_advised_ports_are_not_those_of_the_cluster_that_is_in_the_way() {
        let ports = |port_offset| -> Vec<u16> {
            let cluster = DevCluster { nodes: 9, port_offset, first_port: None };
            (0..LISTENERS.len()).flat_map(|listener| (0..9).map(move |i| cluster.port(listener, i))).collect()
        };
        assert!(ports(OFFSET_STEP).iter().all(|port| !ports(0).contains(port)));
        assert!(other_ports_advice(200).ends_with("--port-offset 400 --data-dir vltava-data-400"));
    }

    #[test]
    fn a_directory_belongs_to_one_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        claim(dir, CLUSTER).unwrap();
        claim(dir, CLUSTER).unwrap();
        let refused = claim(dir, DevCluster { nodes: 1, ..CLUSTER }).unwrap_err().to_string();
        assert!(refused.contains("start it as `--nodes 3 --port-offset 0`"), "{refused}");
        // As written by releases without `--first-port`.
        fs::write(dir.join(FILE_NAME), "{\"nodes\":3,\"port_offset\":0}\n").unwrap();
        claim(dir, CLUSTER).unwrap();
    }

    #[test]
    fn the_registry_takes_no_port_of_another_cluster() {
        let consecutive = DevCluster { first_port: Some(20_000), ..CLUSTER };
        let shifted = DevCluster { port_offset: 100, ..CLUSTER };
        for (cluster, chosen, expected) in
            [(shifted, None, 8181), (consecutive, None, 0), (consecutive, Some(7), 7)]
        {
            let mut config = configs(Path::new("/base"), &cluster.ports(), &[], None).unwrap().remove(0);
            add_schema_registry(&mut config, cluster.schema_registry_port(), chosen);
            assert_eq!(config.listeners.get(&ListenerName::SchemaRegistry).unwrap().port, expected);
            assert_eq!(config.needs_registry_port, chosen.is_some());
        }
    }

    #[test]
    fn the_last_override_wins_and_addresses_cannot_be_overridden() {
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let overrides = [pair("default.replication.factor", "1"), pair("default.replication.factor", "2")];
        let configs = configs(Path::new("/base"), &CLUSTER.ports(), &overrides, None).unwrap();
        assert_eq!(configs[2].cluster.default_replication_factor, 2);
        assert!(check_overrides(&overrides).is_ok());
        assert!(check_overrides(&[pair("listeners", "KAFKA://:9092")]).is_err());
    }

    #[test]
    fn ports_may_be_consecutive() {
        let cluster = DevCluster { first_port: Some(20_000), ..CLUSTER };
        let configs = configs(Path::new("/base"), &cluster.ports(), &[], None).unwrap();
        let mut ports: Vec<u16> = configs
            .iter()
            .flat_map(|config| config.listeners.iter().map(|listener| listener.address.port))
            .collect();
        assert_eq!(configs[0].listeners.get(&ListenerName::KAFKA).unwrap().port, 20_000);
        assert_eq!(
            configs[2].voters[1].address.port,
            configs[1].listeners.get(&ListenerName::Controller).unwrap().port
        );
        ports.sort_unstable();
        assert_eq!(ports, (20_000..20_012).collect::<Vec<_>>());
    }
}
