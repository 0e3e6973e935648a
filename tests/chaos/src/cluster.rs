//! Nodes as processes of the binary, each on a disk of its own and in its place of the network.
//!
//! Knows how to start and end them, and nothing of why.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

pub use vltava_cluster::Role;
use vltava_cluster::{Listener, NodeConfig, Processes, READY_PATH, Signal, check_ready};

use crate::Fallible;
use crate::disk::{Disk, DiskKind};
use crate::net::{Addresses, Net, Wires};
use crate::security::{self, Security};

/// One node.
pub struct Node {
    /// Its `node.id`.
    pub id: u32,
    /// What it is.
    pub role: Role,
    /// Its disk.
    pub disk: Disk,
    is_paused: bool,
}

/// How the cluster is made.
#[derive(Clone, Debug)]
pub struct Shape {
    /// How many nodes are controllers.
    pub controllers: u32,
    /// How many are brokers.
    pub brokers: u32,
    /// The binary.
    pub binary: PathBuf,
    /// Which disks they get.
    pub disks: DiskKind,
    /// How long records are kept: longer than the run lasts, and not as long as clocks are wrong, which must delete nothing.
    pub retention: Duration,
    /// Properties that win over what is in the config files, as `NAME=VALUE`.
    pub overrides: Vec<String>,
    /// Whether all listeners have TLS and ask clients who they are.
    pub secured: bool,
}

/// See the module.
pub struct Cluster {
    /// The network.
    pub net: Net,
    /// What shifts nodes' wall clocks, if it is there.
    clock_library: Option<PathBuf>,
    binary: PathBuf,
    retention: Duration,
    overrides: Vec<String>,
    secured: bool,
    /// How pages of nodes are reached.
    pages: vltava_load::Security,
    dir: PathBuf,
    nodes: Vec<Node>,
    processes: Processes,
}

/// `HOST:PORT` of all brokers for clients, comma-separated.
#[derive(Clone, Debug)]
pub struct Servers {
    /// By the listeners for gRPC.
    pub grpc: String,
    /// By those for the Kafka protocol.
    pub kafka: String,
}

/// A process that ended without having been told to.
#[derive(Debug)]
pub struct Death {
    /// Whose.
    pub node: u32,
    /// How.
    pub status: ExitStatus,
    /// The end of what it logged.
    pub log_tail: String,
}

/// Small files, frequent snapshots, rolls and looks at what has expired: more happens in less time. The rest is as shipped.
const SETTINGS: &str = "\
log.retention.check.interval.ms = \"1s\"
log.roll.ms = \"10s\"
log.journal.file.bytes = \"4MiB\"
log.segment.bytes = \"1MiB\"
log.dir.free.bytes.min = \"16MiB\"
metadata.log.max.records.between.snapshots = 200
group.consumer.min.session.timeout.ms = \"6s\"
group.consumer.session.timeout.ms = \"6s\"
num.io.threads = 2
num.network.threads = 2
";

impl Cluster {
    /// Makes disks and config files below `dir`; starts nothing. Says where disks are less than asked for.
    ///
    /// # Errors
    /// When a disk or a file can't be made.
    pub fn prepare(dir: &Path, shape: &Shape, wires: Box<dyn Wires>) -> Fallible<Self> {
        let mut nodes = Vec::new();
        for id in 1..=shape.controllers + shape.brokers {
            let role = if id <= shape.controllers { Role::Controller } else { Role::Broker };
            let disk = insert(dir, id, shape.disks)?;
            nodes.push(Node { id, role, disk, is_paused: false });
        }
        let mut cluster = Self {
            net: Net::new(wires),
            clock_library: clock_library(),
            binary: shape.binary.clone(),
            retention: shape.retention,
            overrides: shape.overrides.clone(),
            secured: shape.secured,
            pages: vltava_load::Security::default(),
            dir: dir.to_owned(),
            nodes,
            processes: Processes::new(dir, Duration::from_millis(10)),
        };
        if cluster.secured {
            let hosts: BTreeSet<String> = cluster.nodes.iter().map(|node| cluster.host(node.id)).collect();
            security::certify(&cluster.binary, dir, &hosts, cluster.clock_library.as_deref())?;
            cluster.pages = security::tls(dir)?;
        }
        for node in &cluster.nodes {
            let lines =
                if cluster.secured { security::lines(dir, &cluster.host(node.id))? } else { String::new() };
            fs::write(cluster.processes.config_file(node.id), lines + &cluster.config(node))?;
            cluster.shift_clock(node.id, 0)?;
        }
        cluster.net.mend_all()?;
        Ok(cluster)
    }

    fn config(&self, node: &Node) -> String {
        let addresses = self.net.addresses(node.id);
        let listener = |name, (address, advertised)| Listener { name, address, advertised: Some(advertised) };
        let mut listeners = match node.role {
            Role::Controller => vec![listener("CONTROLLER", addresses.controller)],
            _ => vec![listener("GRPC", addresses.grpc), listener("KAFKA", addresses.kafka)],
        };
        listeners.push(Listener { name: "HTTP", address: addresses.http, advertised: None });
        let controllers = self.ids(Role::Controller).into_iter();
        let config = NodeConfig {
            id: node.id,
            role: node.role,
            log_dirs: vec![node.disk.path().join("log")],
            metadata_dir: node.disk.path().join("metadata"),
            voters: controllers.map(|id| (id, self.net.addresses(id).controller.1)).collect(),
            listeners,
        };
        format!("{config}log.retention.ms = {}\n{SETTINGS}", self.retention.as_millis())
    }

    /// Where a node is found, without a port.
    fn host(&self, id: u32) -> String {
        let address = self.net.addresses(id).http;
        address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host).to_owned()
    }

    /// Whether all listeners have TLS and ask clients who they are.
    pub fn is_secured(&self) -> bool {
        self.secured
    }

    /// How this program looks at the cluster and changes it.
    ///
    /// # Errors
    /// When the administrator's files are of no use.
    pub fn administrator(&self) -> Fallible<vltava_client::Security> {
        if self.secured { security::administrator(&self.dir) } else { Ok(vltava_client::Security::default()) }
    }

    /// How clients connect and log in. Makes the user, so the cluster has to be ready.
    ///
    /// # Errors
    /// When the cluster refuses that.
    pub fn admit_clients(&self) -> Fallible<Security> {
        match self.secured {
            true => security::admit(&self.binary, &self.dir, &self.servers().grpc),
            false => Ok(Security::default()),
        }
    }

    /// All nodes.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// The ids of all nodes of a role.
    pub fn ids(&self, role: Role) -> Vec<u32> {
        self.nodes.iter().filter(|node| node.role == role).map(|node| node.id).collect()
    }

    /// A node.
    ///
    /// # Panics
    /// When there is none of that id: ids come from here.
    pub fn node(&self, id: u32) -> &Node {
        self.nodes.iter().find(|node| node.id == id).expect("ids of nodes come from the cluster")
    }

    /// A node, to be changed.
    ///
    /// # Panics
    /// As [`Self::node`].
    pub fn node_mut(&mut self, id: u32) -> &mut Node {
        self.nodes.iter_mut().find(|node| node.id == id).expect("ids of nodes come from the cluster")
    }

    /// Where all brokers are found, for clients of either front.
    pub fn servers(&self) -> Servers {
        let found = |address: fn(Addresses) -> String| {
            let brokers = self.ids(Role::Broker);
            let found: Vec<String> = brokers.iter().map(|id| address(self.net.addresses(*id))).collect();
            found.join(",")
        };
        Servers { grpc: found(|of| of.grpc.1), kafka: found(|of| of.kafka.1) }
    }

    /// Starts a node's process, if it does not run already.
    ///
    /// # Errors
    /// When the binary can't be run.
    pub fn start(&mut self, id: u32) -> Fallible<()> {
        if self.is_running(id) {
            return Ok(());
        }
        let mut command = self.net.wires().command(id, &self.binary);
        command.env("VLTAVA_LOG", std::env::var("VLTAVA_LOG").unwrap_or_else(|_| "info".to_owned()));
        if let Some(library) = &self.clock_library {
            self.processes.preload_clock(id, &mut command, library);
        }
        let overrides = self.overrides.iter().flat_map(|setting| ["--override", setting]);
        let pid = self.processes.spawn_with(id, command, |command| command.args(overrides).spawn())?;
        self.net.wires().started(id, pid);
        self.node_mut(id).is_paused = false;
        Ok(())
    }

    pub fn can_shift_clocks(&self) -> bool {
        self.clock_library.is_some()
    }

    /// Sets how far a node's wall clock is ahead, now and after restarts.
    pub fn shift_clock(&self, id: u32, nanos: i64) -> Fallible<()> {
        Ok(self.processes.shift_clock(id, nanos)?)
    }

    /// Also true of a paused node.
    pub fn is_running(&self, id: u32) -> bool {
        self.processes.is_running(id)
    }

    /// Running and not paused.
    pub fn is_active(&self, id: u32) -> bool {
        self.is_running(id) && !self.node(id).is_paused
    }

    /// Sends SIGKILL and waits for the exit. Like the other signals, does nothing to a stopped node.
    pub fn kill(&mut self, id: u32) -> Fallible<()> {
        self.kill_at_once(&[id])
    }

    /// Signals all of the nodes before it waits for any.
    pub fn kill_at_once(&mut self, ids: &[u32]) -> Fallible<()> {
        for &id in ids {
            self.signal(id, Signal::KILL)?;
            // A process that is blocked on its disk does not die.
            self.node(id).disk.ail(|ailments| ailments.hang = None);
        }
        for &id in ids {
            if self.is_running(id) {
                self.processes.kill(id)?;
            }
        }
        Ok(())
    }

    fn signal(&self, id: u32, signal: Signal) -> Fallible<()> {
        if self.is_running(id) { Ok(self.processes.signal(id, signal)?) } else { Ok(()) }
    }

    pub fn pause(&mut self, id: u32) -> Fallible<()> {
        self.node_mut(id).is_paused = true;
        self.signal(id, Signal::STOP)
    }

    pub fn resume(&mut self, id: u32) -> Fallible<()> {
        self.node_mut(id).is_paused = false;
        self.signal(id, Signal::CONT)
    }

    /// Sends SIGTERM, and does not wait.
    pub fn request_shutdown(&mut self, id: u32) -> Fallible<()> {
        self.signal(id, Signal::TERM)
    }

    /// Sends SIGTERM and returns the exit code. Kills the node and fails if it has not exited after `timeout`.
    pub fn terminate(&mut self, id: u32, timeout: Duration) -> Fallible<Option<i32>> {
        if self.is_running(id) { Ok(self.processes.terminate(id, timeout)?.code()) } else { Ok(None) }
    }

    /// The processes that have exited by themselves since the last call.
    pub fn deaths(&mut self) -> Fallible<Vec<Death>> {
        let mut deaths = Vec::new();
        for &Node { id, .. } in &self.nodes {
            if self.processes.is_running(id)
                && let Some(status) = self.processes.try_wait(id)?
            {
                deaths.push(Death { node: id, status, log_tail: self.processes.log_tail(id) });
            }
        }
        Ok(deaths)
    }

    /// The nodes that have ever panicked, with the log line that says so.
    pub fn panics(&self) -> Vec<(u32, String)> {
        self.nodes.iter().filter_map(|node| Some((node.id, self.processes.find_panic(node.id)?))).collect()
    }

    /// The error says why the node is not ready.
    pub fn check_ready(&self, id: u32) -> Result<(), String> {
        if !self.is_running(id) {
            return Err(format!("node {id} is not running"));
        }
        match vltava_load::page(&self.net.addresses(id).http, READY_PATH, &self.pages) {
            Ok(response) => {
                check_ready(&response).map_err(|reason| format!("node {id} is not ready: {reason}"))
            }
            Err(error) => Err(format!("node {id} is unreachable: {error}")),
        }
    }

    /// Ends everything, with no care.
    pub fn end(&mut self) {
        let ids: Vec<u32> = self.nodes.iter().map(|node| node.id).collect();
        if let Err(error) = self.kill_at_once(&ids) {
            eprintln!("a node can't be ended: {error}");
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.end();
    }
}

/// The library lies beside this program when both were built together.
fn clock_library() -> Option<PathBuf> {
    let library = std::env::current_exe().ok()?.with_file_name("libvltava_chaos_clock.so");
    if library.exists() {
        return Some(library);
    }
    eprintln!("NO CLOCK FAULTS: {} is not there", library.display());
    None
}

fn insert(dir: &Path, id: u32, kind: DiskKind) -> Fallible<Disk> {
    let path = dir.join(format!("disk{id}"));
    if kind == DiskKind::Plain {
        return Disk::plain(&path);
    }
    match Disk::lossy(&path, &dir.join("platters").join(id.to_string())) {
        Ok(disk) => Ok(disk),
        Err(error) if kind == DiskKind::Fuse => Err(error),
        Err(error) => {
            eprintln!("NO LOSSY DISK for node {id}, so no power cuts and no disk faults: {error}");
            Disk::plain(&path)
        }
    }
}
