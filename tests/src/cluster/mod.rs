//! A cluster of `vltava server` processes for scenarios, with its ports, directories and proxies.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use tempfile::TempDir;
use vltava_cluster::{Processes, free_port};

use crate::machine;
use crate::wires::Wires;

mod config;
mod options;
mod processes;
mod propagation;
mod rest;
mod secured;
mod slots;
mod view;

pub use options::{Clocks, ClusterOptions, Network};
pub use rest::{RestResponse, rest_call, rest_call_at};
pub use vltava_cluster::{Role, http_get};

/// Generous, because machines that run tests are slow.
pub const READY: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub struct Node {
    pub id: u32,
    pub role: Role,
    /// The advertised port of its gRPC listener.
    pub grpc: u16,
    /// The advertised port of its controller listener.
    pub controller: u16,
    pub http: u16,
    /// Open with [`ClusterOptions::has_registry`].
    pub registry: u16,
    /// The ports of its Kafka listeners, one for each name in [`ClusterOptions::kafka`].
    pub kafka: Vec<u16>,
    /// The port that its gRPC listener binds; differs from the advertised one behind a proxy.
    pub grpc_listens: u16,
    controller_bind_port: u16,
    /// Config lines for this node only.
    lines: String,
    /// `None` for the binary under test.
    binary: Option<PathBuf>,
}

impl Node {
    fn new(id: u32, role: Role, network: Network, kafka: &[&str]) -> Self {
        let grpc = free_port();
        let controller = free_port();
        let bind_port = |advertised| match network {
            Network::Direct => advertised,
            Network::Wires => free_port(),
        };
        let grpc_listens = bind_port(grpc);
        let controller_bind_port = bind_port(controller);
        let http = free_port();
        let kafka = kafka.iter().map(|_| free_port()).collect();
        Self {
            id,
            role,
            grpc,
            controller,
            http,
            registry: free_port(),
            kafka,
            grpc_listens,
            controller_bind_port,
            lines: String::new(),
            binary: None,
        }
    }
}

/// All files are in one temporary directory. The nodes are killed when it is dropped.
pub struct Cluster {
    /// Declared first, so that the nodes are killed before their files are removed.
    processes: Processes,
    dir: TempDir,
    options: ClusterOptions,
    /// In the order of their ids, which start at 1.
    pub nodes: Vec<Node>,
    wires: Option<Wires>,
    /// The file for `--command-config`; `None` to connect without TLS or login.
    command_config: Option<PathBuf>,
    paused: Mutex<BTreeSet<u32>>,
}

impl Cluster {
    /// Starts three nodes that are both controller and broker, and waits until all are ready.
    pub fn start() -> Self {
        Self::with(ClusterOptions::default())
    }

    /// Starts a cluster and waits until all nodes are ready.
    pub fn with(options: ClusterOptions) -> Self {
        let mut cluster = Self::prepare(options);
        for id in cluster.ids() {
            cluster.spawn(id);
        }
        cluster.wait_ready();
        cluster
    }

    /// Writes the config files of a cluster, and starts nothing.
    pub fn prepare(options: ClusterOptions) -> Self {
        slots::wait_for_turn();
        machine::raise_open_file_limit();
        let nodes: Vec<Node> = (1..)
            .zip(&options.nodes)
            .map(|(id, role)| Node::new(id, *role, options.network, options.kafka))
            .collect();
        let wires = (options.network == Network::Wires).then(Wires::new);
        for (node, wires) in nodes.iter().flat_map(|node| wires.iter().map(move |wires| (node, wires))) {
            wires.add_proxy(node.id, node.grpc, node.grpc_listens);
            wires.add_proxy(node.id, node.controller, node.controller_bind_port);
        }
        let dir = TempDir::with_prefix("vltava-test-").expect("a temporary directory can be made");
        let processes = Processes::new(dir.path(), POLL_INTERVAL);
        let mut cluster =
            Self { processes, dir, options, nodes, wires, command_config: None, paused: Mutex::default() };
        for id in cluster.ids() {
            cluster.write_config(id, &[]);
            cluster.shift_clock(id, 0);
        }
        if cluster.options.closed {
            cluster.secure_listeners();
        }
        cluster
    }

    pub fn ids(&self) -> Vec<u32> {
        self.nodes.iter().map(|node| node.id).collect()
    }

    pub fn node(&self, id: u32) -> &Node {
        self.nodes.iter().find(|node| node.id == id).expect("the node exists")
    }

    fn node_mut(&mut self, id: u32) -> &mut Node {
        self.nodes.iter_mut().find(|node| node.id == id).expect("the node exists")
    }

    /// The parent of a node's log and metadata directories.
    pub fn data(&self, id: u32) -> PathBuf {
        self.dir.path().join(format!("node{id}"))
    }

    /// A node's log directories.
    pub fn log_dirs(&self, id: u32) -> Vec<PathBuf> {
        (0..self.options.log_dirs).map(|n| self.data(id).join(format!("log{n}"))).collect()
    }

    /// The directory of the config files, which scenarios may use for files of their own.
    pub fn scratch(&self) -> &Path {
        self.dir.path()
    }

    /// Adds a node that is not among the configured voters. It is not started.
    pub fn add_node(&mut self, role: Role) -> u32 {
        let id = u32::try_from(self.nodes.len()).expect("a cluster has few nodes") + 1;
        self.nodes.push(Node::new(id, role, Network::Direct, self.options.kafka));
        self.write_config(id, &[id]);
        id
    }

    /// The proxies in front of the nodes. Panics unless the cluster has [`Network::Wires`].
    pub fn wires(&self) -> &Wires {
        self.wires.as_ref().expect("the cluster was made with wires")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() && std::env::var_os("VLTAVA_KEEP").is_some() {
            eprintln!("the nodes' files are kept in {}", self.dir.path().display());
            self.dir.disable_cleanup(true);
        }
    }
}
