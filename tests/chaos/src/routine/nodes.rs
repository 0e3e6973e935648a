//! The processes of Vltava or Kafka: four brokers with TLS, of which the first three are also the controllers.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use vltava_cluster::{Listener, NodeConfig, Processes, Role, free_port, remove_kafka_variables};

use super::certificates::{Certificates, HOST};
use crate::Fallible;
use crate::clients::SCRIPTS;
use crate::cluster::{Servers, clock_library};
use crate::security::{ADMINISTRATOR, Cli};

/// One more than the replication factor, so that a partition can move.
pub const NODES: [u32; 4] = [1, 2, 3, 4];
const VOTERS: [u32; 3] = [1, 2, 3];
const STOP_TIMEOUT: Duration = Duration::from_secs(120);

/// These lines are both TOML and Java properties. Timeouts keep each system's defaults.
const COMMON_SETTINGS: &str = "\
auto.create.topics.enable = false
auto.leader.rebalance.enable = false
min.insync.replicas = 2
offsets.topic.num.partitions = 3
offsets.topic.replication.factor = 3
transaction.state.log.num.partitions = 3
transaction.state.log.replication.factor = 3
group.initial.rebalance.delay.ms = 0
log.retention.check.interval.ms = 1000
log.cleaner.backoff.ms = 500
log.cleaner.dedupe.buffer.size = 8388608
num.io.threads = 2
num.network.threads = 2
";

const VLTAVA_SETTINGS: &str = "\
listener.security.protocol.map = [\"KAFKA:SSL\", \"GRPC:SSL\", \"CONTROLLER:SSL\"]
log.dir.free.bytes.min = \"16MiB\"
self.healing.disk.max.percent = 99
";

const KAFKA_SETTINGS: &str = "\
listener.security.protocol.map = KAFKA:SSL,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT
inter.broker.listener.name = INTERNAL
controller.listener.names = CONTROLLER
ssl.keystore.type = PEM
log.initial.task.delay.ms = 1000
producer.id.expiration.check.interval.ms = 1000
";

pub enum System {
    Kafka,
    /// Nodes start with this binary.
    Vltava(PathBuf),
}

struct Ports {
    kafka: u16,
    /// The gRPC listener of Vltava, or the one between Kafka's brokers.
    internal: u16,
    controller: u16,
    http: u16,
}

pub struct Nodes {
    pub system: System,
    dir: PathBuf,
    ports: BTreeMap<u32, Ports>,
    processes: Processes,
}

impl Nodes {
    /// Writes the config files, and starts nothing.
    pub fn prepare(system: System, dir: &Path, certificates: &Certificates) -> Fallible<Self> {
        let allocate = || Ports {
            kafka: free_port(),
            internal: free_port(),
            controller: free_port(),
            http: free_port(),
        };
        let nodes = Self {
            system,
            dir: dir.to_owned(),
            ports: NODES.into_iter().map(|id| (id, allocate())).collect(),
            processes: Processes::new(dir, Duration::from_millis(20)),
        };
        for id in NODES {
            let file = nodes.processes.config_file(id);
            match nodes.system {
                System::Kafka => {
                    fs::write(file.with_extension("properties"), nodes.kafka_config(id, certificates))?
                }
                System::Vltava(_) => fs::write(file, nodes.vltava_config(id, certificates))?,
            }
        }
        Ok(nodes)
    }

    fn data_dir(&self, id: u32) -> PathBuf {
        self.dir.join(format!("data{id}"))
    }

    fn controller_address(&self, id: u32) -> String {
        format!("{HOST}:{}", self.ports[&id].controller)
    }

    fn vltava_config(&self, id: u32, certificates: &Certificates) -> String {
        let ports = &self.ports[&id];
        let is_voter = VOTERS.contains(&id);
        let mut listeners = vec![
            Listener::local("KAFKA", ports.kafka, None),
            Listener::local("GRPC", ports.internal, None),
            Listener::local("HTTP", ports.http, None),
        ];
        listeners.extend(is_voter.then(|| Listener::local("CONTROLLER", ports.controller, None)));
        let config = NodeConfig {
            id,
            role: if is_voter { Role::Both } else { Role::Broker },
            log_dirs: vec![self.data_dir(id).join("log")],
            metadata_dir: self.data_dir(id).join("metadata"),
            voters: VOTERS.map(|voter| (voter, self.controller_address(voter))).into(),
            listeners,
        };
        format!(
            "{config}{COMMON_SETTINGS}{VLTAVA_SETTINGS}ssl.keystore.location = \"{}\"\nssl.truststore.location = \"{}\"\n",
            certificates.keystore().display(),
            certificates.authority().display()
        )
    }

    fn kafka_config(&self, id: u32, certificates: &Certificates) -> String {
        let ports = &self.ports[&id];
        let is_voter = VOTERS.contains(&id);
        let mut listeners = format!("KAFKA://{HOST}:{},INTERNAL://{HOST}:{}", ports.kafka, ports.internal);
        if is_voter {
            listeners = format!("{listeners},CONTROLLER://{}", self.controller_address(id));
        }
        let voters = VOTERS.map(|voter| format!("{voter}@{}", self.controller_address(voter))).join(",");
        let lines = [
            format!("node.id = {id}"),
            format!("process.roles = {}", if is_voter { "broker,controller" } else { "broker" }),
            format!("listeners = {listeners}"),
            format!("controller.quorum.voters = {voters}"),
            format!("log.dirs = {}", self.data_dir(id).display()),
            format!("ssl.keystore.location = {}", certificates.keystore().display()),
        ];
        format!("{}\n{COMMON_SETTINGS}{KAFKA_SETTINGS}", lines.join("\n"))
    }

    pub fn kafka_port(&self, id: u32) -> u16 {
        self.ports[&id].kafka
    }

    pub fn servers(&self) -> Servers {
        let join =
            |port: fn(&Ports) -> u16| NODES.map(|id| format!("{HOST}:{}", port(&self.ports[&id]))).join(",");
        Servers { grpc: join(|ports| ports.internal), kafka: join(|ports| ports.kafka) }
    }

    pub fn start(&mut self, id: u32) -> Fallible<()> {
        let mut command = match &self.system {
            System::Kafka => Command::new(Path::new(SCRIPTS).join("kafka-server")),
            System::Vltava(binary) => {
                // On a fast disk, an fsync for each partition would go unnoticed.
                let library = clock_library().ok_or("the cloud disk is missing: run `cargo xtask chaos`")?;
                let mut command = Command::new(binary);
                command.env("LD_PRELOAD", library).env("VLTAVA_CLOUD_DISK", "1");
                command
            }
        };
        remove_kafka_variables(&mut command);
        self.processes.spawn(id, command, Command::spawn)?;
        Ok(())
    }

    pub fn stop(&mut self, id: u32) -> Fallible<()> {
        let status = self.processes.terminate(id, STOP_TIMEOUT)?;
        // After a clean shutdown, the JVM still exits with the code of the signal.
        if status.success() || matches!(self.system, System::Kafka) {
            return Ok(());
        }
        Err(self.processes.exit_error(id, status).into())
    }

    pub fn wipe(&self, id: u32) -> Fallible<()> {
        Ok(fs::remove_dir_all(self.data_dir(id))?)
    }

    /// Fails if a node has exited by itself.
    pub fn check_running(&mut self) -> Fallible<()> {
        for id in NODES {
            if let Some(status) = self.processes.try_wait(id)? {
                return Err(self.processes.exit_error(id, status).into());
            }
        }
        Ok(())
    }

    pub fn panics(&self) -> Vec<String> {
        NODES
            .into_iter()
            .filter_map(|id| Some(format!("node {id}: {}", self.processes.find_panic(id)?)))
            .collect()
    }

    /// Runs one of the manual's commands that has no counterpart in Kafka's protocol. Kafka does without it.
    pub fn run_vltava(&self, args: &[&str]) -> Fallible<()> {
        let System::Vltava(binary) = &self.system else { return Ok(()) };
        let servers = self.servers().grpc;
        let global = ["--server", &servers, "--command-config", ADMINISTRATOR, "--timeout", "3m"];
        Cli { binary, dir: &self.dir }.run(&[&global, args].concat(), "", &[])
    }
}
