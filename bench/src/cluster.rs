//! A cluster of `vltava server` processes with the default config, in one temporary directory.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;
use vltava_cluster::{Listener, NodeConfig, Processes, Role, Signal, free_port, http_get};

use crate::Fallible;
use crate::usage::{self, Usage};

/// The timeout of every wait for the cluster.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// Short, because start times are measured.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

#[derive(Clone, Debug)]
pub struct Site {
    /// The `vltava` binary.
    pub binary: PathBuf,
    /// The parent of the temporary directories.
    pub dir: PathBuf,
}

/// A node's id and ports.
struct Node {
    id: u32,
    grpc: u16,
    controller: u16,
    http: u16,
    kafka: Option<u16>,
}

/// Its processes are killed when it is dropped.
pub struct Cluster {
    binary: PathBuf,
    nodes: Vec<Node>,
    /// Declared before the directory, so that the nodes are killed before their files are removed.
    processes: Processes,
    dir: TempDir,
}

impl Cluster {
    /// Starts nodes 1 to `count`, each broker and controller, and waits until all are ready.
    pub fn start(site: &Site, count: u32) -> Fallible<Self> {
        Self::start_with(site, count, Role::Both, "")
    }

    /// Like [`Self::start`], with a role for all nodes and additional lines for their config files.
    pub fn start_with(site: &Site, count: u32, role: Role, settings: &str) -> Fallible<Self> {
        Self::prepare(site, count, role, settings)?.start_all()
    }

    /// Like [`Self::start`], with Kafka listeners.
    pub fn start_with_kafka(site: &Site, count: u32) -> Fallible<Self> {
        Self::configure(site, count, Role::Both, "", true)?.start_all()
    }

    fn start_all(mut self) -> Fallible<Self> {
        self.ids().into_iter().try_for_each(|id| self.spawn(id))?;
        self.ids().into_iter().try_for_each(|id| self.wait_ready(id))?;
        Ok(self)
    }

    /// Writes the config files, and starts nothing.
    pub fn prepare(site: &Site, count: u32, role: Role, settings: &str) -> Fallible<Self> {
        Self::configure(site, count, role, settings, false)
    }

    fn configure(site: &Site, count: u32, role: Role, settings: &str, has_kafka: bool) -> Fallible<Self> {
        let mut nodes = Vec::new();
        for id in 1..=count {
            nodes.push(Node {
                id,
                grpc: free_port(),
                controller: free_port(),
                http: free_port(),
                kafka: has_kafka.then(free_port),
            });
        }
        let dir = tempfile::Builder::new().prefix("vltava-bench-").tempdir_in(&site.dir)?;
        let processes = Processes::new(dir.path(), POLL_INTERVAL);
        for node in &nodes {
            let data = dir.path().join(format!("node{}", node.id));
            let mut ports = vec![("HTTP", node.http), ("CONTROLLER", node.controller)];
            ports.extend((role != Role::Controller).then_some(("GRPC", node.grpc)));
            ports.extend(node.kafka.map(|port| ("KAFKA", port)));
            let config = NodeConfig {
                id: node.id,
                role,
                log_dirs: vec![data.join("log")],
                metadata_dir: data.join("metadata"),
                voters: nodes
                    .iter()
                    .map(|node| (node.id, format!("127.0.0.1:{}", node.controller)))
                    .collect(),
                listeners: ports.into_iter().map(|(name, port)| Listener::local(name, port, None)).collect(),
            };
            fs::write(processes.config_file(node.id), format!("{config}{settings}"))?;
        }
        Ok(Self { binary: site.binary.clone(), nodes, processes, dir })
    }

    pub fn ids(&self) -> Vec<u32> {
        self.nodes.iter().map(|node| node.id).collect()
    }

    /// All brokers' addresses, comma-separated.
    pub fn servers(&self) -> String {
        self.nodes.iter().map(|node| format!("127.0.0.1:{}", node.grpc)).collect::<Vec<_>>().join(",")
    }

    /// # Panics
    /// If there is no such node.
    pub fn grpc_address(&self, id: u32) -> String {
        format!("127.0.0.1:{}", self.nodes[id as usize - 1].grpc)
    }

    pub fn kafka_ports(&self) -> Vec<u16> {
        self.nodes.iter().filter_map(|node| node.kafka).collect()
    }

    pub fn controller_addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| format!("127.0.0.1:{}", node.controller)).collect()
    }

    /// The value of a metric without labels.
    pub fn metric(&self, id: u32, name: &str) -> Fallible<f64> {
        let page = http_get(self.nodes[id as usize - 1].http, "/metrics")?;
        let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        Ok(value.ok_or(format!("there is no metric {name}"))?.parse()?)
    }

    pub fn spawn(&mut self, id: u32) -> Fallible<()> {
        Ok(self.processes.spawn(id, Command::new(&self.binary), Command::spawn).map(drop)?)
    }

    pub fn wait_ready(&mut self, id: u32) -> Fallible<()> {
        let node = self.nodes.iter().find(|node| node.id == id).ok_or(format!("there is no node {id}"))?;
        Ok(self.processes.wait_ready(id, TIMEOUT, |path| http_get(node.http, path))?)
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn kill(&mut self, id: u32) -> Fallible<()> {
        Ok(self.processes.kill(id)?)
    }

    /// Deletes the replicas and the metadata of a stopped node.
    pub fn wipe(&self, id: u32) -> Fallible<()> {
        Ok(fs::remove_dir_all(self.dir.path().join(format!("node{id}")))?)
    }

    pub fn signal(&mut self, id: u32, signal: Signal) -> Fallible<()> {
        Ok(self.processes.signal(id, signal)?)
    }

    /// Sends SIGTERM and waits for the exit.
    pub fn terminate(&mut self, id: u32) -> Fallible<()> {
        Ok(self.processes.terminate(id, TIMEOUT).map(drop)?)
    }

    /// The resources that each running node has used so far.
    pub fn usage(&self) -> Fallible<Vec<Usage>> {
        self.nodes.iter().filter_map(|node| self.processes.pid(node.id)).map(usage::of).collect()
    }

    /// CPU seconds of all running nodes so far.
    pub fn cpu_seconds(&self) -> Fallible<f64> {
        Ok(self.usage()?.iter().map(|usage| usage.cpu_seconds).sum())
    }
}
