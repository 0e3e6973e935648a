//! The nodes of a chaos run: processes of the binary, each with its own disk and network endpoint.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus};
use std::time::Duration;

pub use vltava_cluster::Role;
use vltava_cluster::{Listener, NodeConfig, Processes, READY_PATH, Signal, check_ready, free_port};

use crate::Fallible;
use crate::disk::{Disk, DiskKind};
use crate::net::{Addresses, Net, NetworkBackend};
use crate::security::{self, Security};
use crate::sign_on::{Provider, SignOn};
use crate::store::RemoteStore;
use crate::zones::rack_of;

pub struct Node {
    pub id: u32,
    pub role: Role,
    pub disk: Disk,
    /// A lost node cannot be started.
    pub is_lost: bool,
    is_paused: bool,
}

impl Node {
    pub fn has_role(&self, role: Role) -> bool {
        self.role == role || self.role == Role::Both
    }
}

#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// Of the nodes, whose ids count from 1.
    pub roles: Vec<Role>,
    pub binary: PathBuf,
    pub disks: DiskKind,
    /// Whether fsyncs have the latency and the IOPS limit of a cloud volume.
    pub has_cloud_disks: bool,
    /// Longer than the run but shorter than the large clock steps, which must not delete any record.
    pub retention: Duration,
    /// Properties that override the config files, as `NAME=VALUE`.
    pub overrides: Vec<String>,
    /// Whether all listeners use TLS and authenticate clients.
    pub is_secured: bool,
    pub sign_on: Option<SignOn>,
    pub has_tiers: bool,
    pub has_zones: bool,
    pub has_registry: bool,
    /// The program that starts the remote store, unless that is a directory.
    pub s3_server: Option<PathBuf>,
}

pub struct Cluster {
    pub net: Net,
    pub provider: Option<Box<dyn Provider>>,
    /// The library that shifts nodes' wall clocks, if it was built.
    clock_library: Option<PathBuf>,
    options: ClusterOptions,
    /// For requests to the nodes' HTTP listeners.
    http_security: vltava_load::Security,
    dir: PathBuf,
    nodes: Vec<Node>,
    processes: Processes,
    store: Option<RemoteStore>,
}

/// The advertised `HOST:PORT` of all brokers, comma-separated.
#[derive(Clone, Debug)]
pub struct Servers {
    pub grpc: String,
    pub kafka: String,
}

/// A process that exited by itself.
#[derive(Debug)]
pub struct NodeExit {
    pub node: u32,
    pub status: ExitStatus,
    pub log_tail: String,
}

/// Small files and frequent snapshots, rolls and retention checks make more happen in less time.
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
    /// Creates disks and config files in `dir`, and starts no node. Warns if it falls back to plain disks.
    pub fn prepare(dir: &Path, options: &ClusterOptions, backend: Box<dyn NetworkBackend>) -> Fallible<Self> {
        let mut nodes = Vec::new();
        for (id, &role) in (1..).zip(&options.roles) {
            let disk = create_disk(dir, id, options.disks)?;
            nodes.push(Node { id, role, disk, is_lost: false, is_paused: false });
        }
        let store = match &options.s3_server {
            Some(program) => Some(RemoteStore::s3(program, &dir.join("store"), &backend.clients_host())?),
            None => options.has_tiers.then(|| RemoteStore::directory(&dir.join("store"))).transpose()?,
        };
        let mut cluster = Self {
            net: Net::new(backend),
            provider: None,
            clock_library: clock_library(),
            options: options.clone(),
            http_security: vltava_load::Security::default(),
            dir: dir.to_owned(),
            nodes,
            processes: Processes::new(dir, Duration::from_millis(10)),
            store,
        };
        if options.has_cloud_disks && cluster.clock_library.is_none() {
            return Err("--cloud-disk needs libvltava_chaos_clock.so: run `cargo xtask chaos`".into());
        }
        if options.is_secured {
            let hosts: BTreeSet<String> = cluster.nodes.iter().map(|node| cluster.host(node.id)).collect();
            security::create_certificates(&options.binary, dir, &hosts, cluster.clock_library.as_deref())?;
            cluster.http_security = security::tls(dir)?;
            let own_host = cluster.net.backend().clients_host();
            cluster.provider = options.sign_on.map(|it| it.start(dir, &own_host, &hosts)).transpose()?;
        }
        for node in &cluster.nodes {
            let mut config = cluster.config(node);
            if options.has_zones {
                config.insert_str(0, &format!("broker.rack = \"{}\"\n", rack_of(node.id)));
            }
            if options.is_secured {
                config.insert_str(0, &security::config_lines(dir, &cluster.host(node.id))?);
            }
            if let Some(provider) = cluster.provider.as_ref().filter(|_| node.has_role(Role::Broker)) {
                config.insert_str(0, &provider.config_lines(&cluster.host(node.id)));
            }
            fs::write(cluster.processes.config_file(node.id), config)?;
            cluster.shift_clock(node.id, 0)?;
        }
        cluster.net.restore_all()?;
        Ok(cluster)
    }

    fn config(&self, node: &Node) -> String {
        let addresses = self.net.addresses(node.id);
        let listener = |name, (address, advertised)| Listener { name, address, advertised: Some(advertised) };
        let mut listeners = Vec::new();
        if node.has_role(Role::Controller) {
            listeners.push(listener("CONTROLLER", addresses.controller));
        }
        if node.has_role(Role::Broker) {
            listeners.extend([listener("GRPC", addresses.grpc), listener("KAFKA", addresses.kafka)]);
            if self.options.has_registry {
                listeners.push(Listener {
                    name: "SCHEMA_REGISTRY",
                    address: addresses.registry,
                    advertised: None,
                });
            }
        }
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
        let store = self.store.as_ref().map(RemoteStore::config_lines).unwrap_or_default();
        format!("{config}log.retention.ms = {}\n{SETTINGS}{store}", self.options.retention.as_millis())
    }

    /// A node's address without a port.
    fn host(&self, id: u32) -> String {
        let address = self.net.addresses(id).http;
        address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host).to_owned()
    }

    pub fn is_secured(&self) -> bool {
        self.options.is_secured
    }

    /// The administrator's credentials, which this program uses to query and change the cluster.
    pub fn administrator(&self) -> Fallible<vltava_client::Security> {
        if self.is_secured() { security::administrator(&self.dir) } else { Ok(Default::default()) }
    }

    /// Creates the user for the load and returns its credentials. The cluster must be ready.
    pub fn create_client_user(&self) -> Fallible<Security> {
        if !self.is_secured() {
            return Ok(Security::default());
        }
        let with_password = security::create_user(&self.options.binary, &self.dir, &self.servers().grpc)?;
        Ok(match &self.provider {
            Some(provider) => provider.valid_credentials(with_password),
            None => with_password,
        })
    }

    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    pub fn ids(&self, role: Role) -> Vec<u32> {
        self.nodes.iter().filter(|node| node.has_role(role)).map(|node| node.id).collect()
    }

    pub fn node(&self, id: u32) -> &Node {
        self.nodes.iter().find(|node| node.id == id).expect("node ids come from the cluster")
    }

    pub fn node_mut(&mut self, id: u32) -> &mut Node {
        self.nodes.iter_mut().find(|node| node.id == id).expect("node ids come from the cluster")
    }

    pub fn servers(&self) -> Servers {
        let advertised = |address: fn(Addresses) -> String| {
            let brokers = self.ids(Role::Broker);
            let advertised: Vec<String> = brokers.iter().map(|id| address(self.net.addresses(*id))).collect();
            advertised.join(",")
        };
        Servers { grpc: advertised(|of| of.grpc.1), kafka: advertised(|of| of.kafka.1) }
    }

    pub fn registries(&self) -> Vec<SocketAddr> {
        let addresses = self.ids(Role::Broker).into_iter().map(|id| self.net.addresses(id).registry);
        addresses.map(|address| address.parse().expect("nodes have IP addresses")).collect()
    }

    /// Does nothing if the node is running or lost.
    pub fn start(&mut self, id: u32) -> Fallible<()> {
        if self.is_running(id) || self.node(id).is_lost {
            return Ok(());
        }
        let mut command = self.net.backend().command(id, &self.options.binary);
        command.env("VLTAVA_LOG", std::env::var("VLTAVA_LOG").unwrap_or_else(|_| "info".to_owned()));
        command.envs(self.store.iter().flat_map(|store| store.environment.clone()));
        if let Some(library) = &self.clock_library {
            self.processes.preload_clock(id, &mut command, library);
        }
        command.envs(self.options.has_cloud_disks.then_some(("VLTAVA_CLOUD_DISK", "1")));
        let overrides = self.options.overrides.iter().flat_map(|setting| ["--override", setting]);
        let pid = self.processes.spawn(id, command, |command| command.args(overrides).spawn())?;
        self.net.backend().started(id, pid);
        self.node_mut(id).is_paused = false;
        Ok(())
    }

    /// Starts a second process with a node's config, on its disk's snapshot and on other ports.
    pub fn start_clone(&mut self, id: u32) -> Fallible<Child> {
        let node = self.node(id);
        let snapshot = node.disk.snapshot_path();
        let host = self.host(id);
        let listeners = [(Role::Controller, "CONTROLLER"), (Role::Broker, "GRPC"), (Role::Broker, "KAFKA")];
        let own = listeners.into_iter().filter(|(role, _)| node.has_role(*role));
        let listeners =
            Vec::from_iter(own.map(|(_, name)| format!("{name}://{host}:{}", free_port()))).join(",");
        let overrides = [
            format!("log.dirs={}", snapshot.join("log").display()),
            format!("metadata.log.dir={}", snapshot.join("metadata").display()),
            format!("listeners={listeners}"),
        ];
        let log = fs::File::options().create(true).append(true).open(self.dir.join("clones.log"))?;
        let mut command = self.net.backend().command(id, &self.options.binary);
        command.args(["server", "--config"]).arg(self.processes.config_file(id));
        command.args(
            self.options.overrides.iter().chain(&overrides).flat_map(|setting| ["--override", setting]),
        );
        command.envs(self.store.iter().flat_map(|store| store.environment.clone()));
        Ok(command.stdout(log.try_clone()?).stderr(log).spawn()?)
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
            self.node(id).disk.update_faults(|faults| faults.hang = None);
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

    /// Sends SIGTERM and returns the exit code. Kills the node and fails if it has not exited after
    /// `timeout`.
    pub fn terminate(&mut self, id: u32, timeout: Duration) -> Fallible<Option<i32>> {
        if self.is_running(id) { Ok(self.processes.terminate(id, timeout)?.code()) } else { Ok(None) }
    }

    /// The processes that have exited by themselves since the last call.
    pub fn exits(&mut self) -> Fallible<Vec<NodeExit>> {
        let mut exits = Vec::new();
        for &Node { id, .. } in &self.nodes {
            if self.processes.is_running(id)
                && let Some(status) = self.processes.try_wait(id)?
            {
                exits.push(NodeExit { node: id, status, log_tail: self.processes.log_tail(id) });
            }
        }
        Ok(exits)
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
        let response = vltava_load::page(&self.net.addresses(id).http, READY_PATH, &self.http_security);
        let response = response.map_err(|error| format!("node {id} is unreachable: {error}"))?;
        check_ready(&response).map_err(|reason| format!("node {id} is not ready: {reason}"))
    }

    pub fn kill_all(&mut self) {
        let ids: Vec<u32> = self.nodes.iter().map(|node| node.id).collect();
        if let Err(error) = self.kill_at_once(&ids) {
            eprintln!("a node can't be killed: {error}");
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.kill_all();
    }
}

/// The library is beside this program if both were built together.
pub fn clock_library() -> Option<PathBuf> {
    let library = std::env::current_exe().ok()?.with_file_name("libvltava_chaos_clock.so");
    if library.exists() {
        return Some(library);
    }
    eprintln!("NO CLOCK FAULTS: {} does not exist", library.display());
    None
}

fn create_disk(dir: &Path, id: u32, kind: DiskKind) -> Fallible<Disk> {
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
