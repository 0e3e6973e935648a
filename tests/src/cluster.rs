//! Nodes as processes.

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use tempfile::TempDir;
use vltava_cluster::Processes;

use crate::turn::{self, Turn};
use crate::wires::Wires;

mod config;
mod options;
mod processes;
mod secured;
mod view;

pub use options::{Clocks, ClusterOptions, Network};
pub use vltava_cluster::{Role, http_get};

/// How long a cluster may take to become ready: generous, since machines that run tests are slow.
pub const READY: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// One node.
pub struct Node {
    /// Its `node.id`.
    pub id: u32,
    /// What it is.
    pub role: Role,
    /// The port where its gRPC listener is found.
    pub grpc: u16,
    /// The port where its controller listener is found.
    pub controller: u16,
    /// The port of its HTTP listener.
    pub http: u16,
    /// The ports of its listeners for Kafka's clients, as many as the cluster's options name.
    pub kafka: Vec<u16>,
    /// The port at which its gRPC listener listens, which is another one behind a proxy.
    pub grpc_listens: u16,
    controller_listens: u16,
    /// Lines of its config file that others may lack.
    lines: String,
    /// The binary that runs it, if it is not that of the tests.
    binary: Option<PathBuf>,
}

impl Node {
    fn new(id: u32, role: Role, network: Network, kafka: &[&str]) -> Self {
        let (grpc, controller) = (turn::port(), turn::port());
        let listens = |found| match network {
            Network::Direct => found,
            Network::Wires => turn::port(),
        };
        let (grpc_listens, controller_listens) = (listens(grpc), listens(controller));
        let http = turn::port();
        let kafka = kafka.iter().map(|_| turn::port()).collect();
        Self {
            id,
            role,
            grpc,
            controller,
            http,
            kafka,
            grpc_listens,
            controller_listens,
            lines: String::new(),
            binary: None,
        }
    }
}

/// A cluster of processes below one temporary directory; killed when dropped.
pub struct Cluster {
    /// Declared first, so that the nodes are killed before their files are removed and the turn is released.
    processes: Processes,
    dir: TempDir,
    options: ClusterOptions,
    /// The nodes, by id from 1.
    pub nodes: Vec<Node>,
    wires: Option<Wires>,
    /// How commands connect and log in; `None`: plainly, and as nobody.
    command_config: Option<PathBuf>,
    _turn: Rc<Turn>,
}

impl Cluster {
    /// Starts three nodes that are both controller and broker, and waits until all are ready.
    ///
    /// # Panics
    /// When they do not become ready.
    pub fn start() -> Self {
        Self::with(ClusterOptions::default())
    }

    /// Starts a cluster and waits until all nodes are ready.
    ///
    /// # Panics
    /// When they do not become ready.
    pub fn with(options: ClusterOptions) -> Self {
        let mut cluster = Self::prepare(options);
        for id in cluster.ids() {
            cluster.spawn(id);
        }
        cluster.wait_ready();
        cluster
    }

    /// Writes the config files of a cluster, and starts nothing.
    ///
    /// # Panics
    /// When they can't be written.
    pub fn prepare(options: ClusterOptions) -> Self {
        let turn = turn::take();
        let nodes: Vec<Node> = (1..)
            .zip(&options.nodes)
            .map(|(id, role)| Node::new(id, *role, options.network, options.kafka))
            .collect();
        let wires = (options.network == Network::Wires).then(Wires::new);
        for (node, wires) in nodes.iter().flat_map(|node| wires.iter().map(move |wires| (node, wires))) {
            wires.stand_before(node.id, node.grpc, node.grpc_listens);
            wires.stand_before(node.id, node.controller, node.controller_listens);
        }
        let dir = TempDir::with_prefix("vltava-test-").expect("a temporary directory can be made");
        let processes = Processes::new(dir.path(), POLL_INTERVAL);
        let mut cluster = Self { processes, dir, options, nodes, wires, command_config: None, _turn: turn };
        for id in cluster.ids() {
            cluster.write_config(id, &[]);
            cluster.shift_clock(id, 0);
        }
        if cluster.options.closed {
            cluster.close();
        }
        cluster
    }

    /// All node ids.
    pub fn ids(&self) -> Vec<u32> {
        self.nodes.iter().map(|node| node.id).collect()
    }

    /// A node.
    pub fn node(&self, id: u32) -> &Node {
        self.nodes.iter().find(|node| node.id == id).expect("the node exists")
    }

    fn node_mut(&mut self, id: u32) -> &mut Node {
        self.nodes.iter_mut().find(|node| node.id == id).expect("the node exists")
    }

    /// The folder of a node's data.
    pub fn data(&self, id: u32) -> PathBuf {
        self.dir.path().join(format!("node{id}"))
    }

    /// A node's log directories.
    pub fn log_dirs(&self, id: u32) -> Vec<PathBuf> {
        (0..self.options.log_dirs).map(|n| self.data(id).join(format!("log{n}"))).collect()
    }

    /// A scratch folder.
    pub fn scratch(&self) -> &Path {
        self.dir.path()
    }

    /// Adds a node that is not among the configured voters. It is not started.
    pub fn add_node(&mut self, role: Role) -> u32 {
        let id = u32::try_from(self.nodes.len()).expect("few nodes") + 1;
        self.nodes.push(Node::new(id, role, Network::Direct, self.options.kafka));
        self.write_config(id, &[id]);
        id
    }

    /// What nodes are reached through.
    ///
    /// # Panics
    /// When they are reached directly.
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
