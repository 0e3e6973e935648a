//! Local clusters of either system, configured alike: every node is broker and controller, with default
//! settings.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use vltava_client::Client;
use vltava_cluster::{READY_PATH, check_ready, http_get};
use vltava_kafka::messages::metadata_request::MetadataRequest;

use crate::Fallible;
use crate::connection::Connection;
use crate::load::CpuTime;
use crate::process::{self, Process};
use crate::runtime::{RUNTIME, wait_until};
use crate::source::Source;

/// How long a cluster may take to start.
const TIMEOUT: Duration = Duration::from_secs(90);

/// The JVM options of Kafka's own start scripts.
pub const JVM_OPTIONS: &[&str] = &[
    "-Xms1G",
    "-Xmx1G",
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-Djava.awt.headless=true",
    "-Dlog4j2.level=INFO",
    // Not in the scripts. The CPU time of a compiler thread that has exited could not be read.
    "-XX:-UseDynamicNumberOfCompilerThreads",
];

const HOST: &str = "127.0.0.1";

/// The folder of a cluster's TLS certificates.
const CERTIFICATES: &str = "certificates";

/// The setting for Vltava nodes that are not brokers.
pub const CONTROLLERS_ONLY: &str = "process.roles = [\"controller\"]";

/// The setting for nodes whose fsyncs take 2 ms or more. Both systems read it as a comment.
pub const CLOUD_DISK: &str = "# cloud disk";

/// The systems that are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum System {
    Kafka,
    Vltava,
}

/// Where the programs are, and where data goes.
#[derive(Clone)]
pub struct Site {
    /// The `vltava` binary.
    pub vltava: PathBuf,
    /// The folder with Kafka's jars.
    pub jars: PathBuf,
    /// The `java` launcher.
    pub java: PathBuf,
    /// The parent of the clusters' folders.
    pub dir: PathBuf,
    /// Whether kernel events are counted.
    pub has_counters: bool,
    /// Lines for the configuration of every Kafka node.
    pub kafka_config: Vec<String>,
    /// Lines for the configuration of every Vltava node.
    pub vltava_config: Vec<String>,
}

impl Site {
    /// Has the space of deleted topics freed before the next load, if the binary would keep them.
    pub fn without_deleted_topics(mut self) -> Self {
        if self.has_command(&["topics", "undelete"]) {
            self.vltava_config.push("deleted.topic.retention.ms = 0".to_owned());
        }
        self
    }

    /// Whether the `vltava` binary has a subcommand.
    pub fn has_command(&self, words: &[&str]) -> bool {
        Command::new(&self.vltava).args(words).arg("--help").output().is_ok_and(|help| help.status.success())
    }

    /// A command that runs a main class of Kafka.
    pub fn java(&self, options: &[&str], class: &str) -> Command {
        let mut command = Command::new(&self.java);
        command.args(options).arg("-cp").arg(self.jars.join("*")).arg(class);
        command
    }
}

/// Running nodes.
pub struct Cluster<'a> {
    site: &'a Site,
    system: System,
    /// Additional lines of its configuration.
    settings: String,
    /// What it mirrors, once a row has needed that.
    pub source: Option<Box<Source<'a>>>,
    /// Whether the current load copies with MirrorMaker.
    pub uses_mirror_maker: bool,
    /// Declared before the directory, so that the nodes are killed before their files are removed.
    nodes: Vec<Node>,
    dir: tempfile::TempDir,
    metered: Mutex<Option<CpuTime>>,
}

struct Node {
    id: usize,
    address: String,
    /// The address of its TLS listener.
    secured: String,
    /// The address of its gRPC listener.
    grpc: String,
    controller: String,
    http_port: u16,
    process: Option<Process>,
    is_paused: bool,
}

impl<'a> Cluster<'a> {
    /// Starts nodes with extra settings, which both systems spell alike, and waits until each lists all
    /// brokers. `{dir}` in a setting stands for the cluster's folder.
    pub fn start(site: &'a Site, system: System, count: usize, settings: &[&str]) -> Fallible<Self> {
        let dir = tempfile::Builder::new().prefix("vltava-compare-").tempdir_in(&site.dir)?;
        let ports = (0..5 * count).map(|_| port()).collect::<Fallible<Vec<_>>>()?;
        let node = |id: usize| {
            let address = |kind: usize| format!("127.0.0.1:{}", ports[kind * count + id - 1]);
            let secured = address(4);
            let grpc = address(2);
            Node {
                id,
                address: address(0),
                secured,
                grpc,
                controller: address(1),
                http_port: ports[3 * count + id - 1],
                process: None,
                is_paused: false,
            }
        };
        create_certificates(site, dir.path())?;
        let mut cluster = Self {
            site,
            system,
            dir,
            nodes: (1..=count).map(node).collect(),
            settings: settings.join("\n"),
            source: None,
            uses_mirror_maker: false,
            metered: Mutex::default(),
        };
        for id in 1..=count {
            let more = match system {
                System::Kafka => &site.kafka_config,
                System::Vltava => &site.vltava_config,
            };
            let more = [cluster.settings.replace("{dir}", &cluster.dir().to_string_lossy()), more.join("\n")]
                .join("\n");
            let text = match system {
                System::Kafka => kafka_config(cluster.dir.path(), id, count, &ports, &more),
                System::Vltava => vltava_config(cluster.dir.path(), id, count, &ports, &more),
            };
            fs::write(cluster.file(id, "config"), text)?;
            if system == System::Kafka {
                cluster.format(id)?;
            }
        }
        for id in 1..=count {
            cluster.spawn(id)?;
        }
        cluster.wait_ready()?;
        Ok(cluster)
    }

    /// Replaces the nodes with empty ones.
    pub fn renew(&mut self) -> Fallible<()> {
        self.kill_all();
        *self = Self::start(self.site, self.system, self.count(), &[&self.settings])?;
        // Keeps the removal of the old files out of the next load.
        rustix::fs::sync();
        Ok(())
    }

    fn file(&self, id: usize, ending: &str) -> PathBuf {
        self.dir.path().join(format!("node{id}.{ending}"))
    }

    fn format(&self, id: usize) -> Fallible<()> {
        let mut command = self.site.java(&["-Xmx256M"], "kafka.tools.StorageTool");
        command
            .args(["format", "--cluster-id", "AAAAAAAAQACAAAAAAAAAAA", "--config"])
            .arg(self.file(id, "config"));
        let output = command.output().map_err(|error| format!("java does not run: {error}"))?;
        if output.status.success() {
            return Ok(());
        }
        Err(format!("Kafka does not format its storage: {}", String::from_utf8_lossy(&output.stderr)).into())
    }

    /// Starts a node, or starts it again.
    pub fn spawn(&mut self, id: usize) -> Fallible<()> {
        let config = self.file(id, "config");
        let mut command = match self.system {
            System::Kafka => self.site.java(JVM_OPTIONS, "kafka.Kafka"),
            System::Vltava => {
                let mut command = Command::new(&self.site.vltava);
                command.args(["server", "--config"]);
                command
            }
        };
        if self.settings.contains(CLOUD_DISK) {
            command.env("LD_PRELOAD", cloud_disk_library()?).env("VLTAVA_CLOUD_DISK", "1");
            command.env("VLTAVA_FSYNC_DELAY", self.file(id, "delay"));
        }
        let process = Process::start(command.arg(config), &self.file(id, "log"))?;
        self.nodes[id - 1].process = Some(process);
        Ok(())
    }

    /// Makes each fsync of a node with a [`CLOUD_DISK`] take longer.
    pub fn delay_fsyncs(&self, id: usize, delay: Duration) -> Fallible<()> {
        Ok(fs::write(self.file(id, "delay"), delay.as_millis().to_string())?)
    }

    /// `kill -9`.
    pub fn kill(&mut self, id: usize) {
        self.nodes[id - 1].process = None;
    }

    pub fn kill_all(&mut self) {
        (1..=self.count()).for_each(|id| self.kill(id));
    }

    /// Kills a node, and deletes its replicas and metadata.
    pub fn wipe(&mut self, id: usize) -> Fallible<()> {
        self.kill(id);
        Ok(fs::remove_dir_all(self.dir().join(format!("node{id}")))?)
    }

    /// Sends `SIGTERM`, and waits for the exit.
    pub fn terminate(&mut self, id: usize) -> Fallible<()> {
        let mut process = self.nodes[id - 1].process.take().ok_or("the node does not run")?;
        process.signal(Signal::TERM)?;
        wait_until("a node to exit", || process.has_ended())
    }

    /// Pauses or resumes a node with `SIGSTOP` and `SIGCONT`. It keeps its state and its JIT-compiled code.
    pub fn pause(&mut self, id: usize, is_paused: bool) -> Fallible<()> {
        let node = &mut self.nodes[id - 1];
        node.is_paused = is_paused;
        match &node.process {
            Some(process) => process.signal(if is_paused { Signal::STOP } else { Signal::CONT }),
            None => Err(format!("node {id} does not run").into()),
        }
    }

    fn is_ready(&self, node: &Node) -> bool {
        let reports_ready =
            || http_get(node.http_port, READY_PATH).and_then(|page| check_ready(&page)).is_ok();
        (self.system == System::Kafka || reports_ready())
            && (self.settings.contains(CONTROLLERS_ONLY) || lists_all_brokers(&node.address, self.count()))
    }

    /// Waits until each node is ready and names all brokers.
    pub fn wait_ready(&mut self) -> Fallible<()> {
        let deadline = Instant::now() + TIMEOUT;
        let count = self.nodes.len();
        for at in 0..count {
            while !self.is_ready(&self.nodes[at]) {
                let process = self.nodes[at].process.as_mut();
                let has_ended = process.is_some_and(|process| process.has_ended().unwrap_or(true));
                if has_ended || Instant::now() > deadline {
                    let end = self.log_end(at + 1);
                    return Err(format!("{:?}'s node {} did not start:\n{end}", self.system, at + 1).into());
                }
                std::thread::sleep(Duration::from_millis(20));
            }
        }
        Ok(())
    }

    /// The end of a node's log.
    pub fn log_end(&self, id: usize) -> String {
        process::log_end(&self.file(id, "log"))
    }

    pub const fn system(&self) -> System {
        self.system
    }

    pub const fn site(&self) -> &'a Site {
        self.site
    }

    /// The folder with the files of all nodes.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub fn count(&self) -> usize {
        self.nodes.len()
    }

    /// Addresses of all nodes for clients, comma-separated.
    pub fn bootstrap(&self) -> String {
        self.nodes.iter().map(|node| node.address.as_str()).collect::<Vec<_>>().join(",")
    }

    /// Like `bootstrap`, for TLS.
    pub fn secured_bootstrap(&self) -> String {
        self.nodes.iter().map(|node| node.secured.as_str()).collect::<Vec<_>>().join(",")
    }

    /// The file with the authority that has signed the nodes' certificate.
    pub fn authority(&self) -> PathBuf {
        self.dir.path().join(CERTIFICATES).join("ca.pem")
    }

    /// Like `bootstrap`, for gRPC.
    pub fn grpc(&self) -> String {
        self.nodes.iter().map(|node| node.grpc.as_str()).collect::<Vec<_>>().join(",")
    }

    pub fn grpc_address(&self, id: usize) -> &str {
        &self.nodes[id - 1].grpc
    }

    pub fn controller_addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.controller.clone()).collect()
    }

    /// A new Rust client, whose tasks run on [`RUNTIME`].
    pub fn client(&self) -> Fallible<Client> {
        let _entered = RUNTIME.enter();
        Ok(Client::connect(&self.grpc())?)
    }

    /// The value of a Vltava node's metric without labels.
    pub fn metric(&self, id: usize, name: &str) -> Fallible<f64> {
        let page = http_get(self.nodes[id - 1].http_port, "/metrics")?;
        let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        Ok(value.ok_or_else(|| format!("there is no metric {name}"))?.parse()?)
    }

    /// The address of a node that runs.
    pub fn address(&self) -> &str {
        let running = self.nodes.iter().find(|node| node.process.is_some() && !node.is_paused);
        &running.expect("a node runs").address
    }

    pub fn node_at(&self, address: &str) -> Option<usize> {
        self.nodes.iter().find(|node| node.address == address).map(|node| node.id)
    }

    pub fn source(&self) -> Fallible<&Source<'a>> {
        Ok(self.source.as_deref().ok_or("no source runs")?)
    }

    /// MirrorMaker, if the current load uses it.
    pub fn mirror_maker(&self) -> Option<&Process> {
        self.source.as_ref()?.mirror_maker.as_ref().filter(|_| self.uses_mirror_maker)
    }

    /// CPU time of all nodes so far, and of MirrorMaker if the current load uses it.
    pub fn cpu_time(&self) -> Fallible<CpuTime> {
        let mut time = CpuTime::default();
        for process in self.nodes.iter().filter_map(|node| node.process.as_ref()) {
            time.total += process.cpu_seconds()?;
            if self.system == System::Kafka {
                time.jit += process.jit_seconds()?;
            }
        }
        if let Some(process) = self.mirror_maker() {
            time.total += process.cpu_seconds()?;
            time.jit += process.jit_seconds()?;
        }
        Ok(time)
    }

    /// The CPU time of the current load's measured phases, without creating and filling its topics.
    pub fn metered(&self) -> MutexGuard<'_, Option<CpuTime>> {
        self.metered.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn pids(&self) -> Vec<String> {
        self.nodes.iter().filter_map(|node| node.process.as_ref()).map(|it| it.id().to_string()).collect()
    }

    pub fn has_deleted_files(&self) -> Fallible<bool> {
        let mut processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
        processes.try_fold(false, |found, process| Ok(found || process.has_deleted_files()?))
    }

    pub fn resident_mb_per_node(&self) -> Fallible<f64> {
        Ok(self.resident_kb()? / 1e3 / self.count() as f64)
    }

    /// Resident memory of all nodes, in KB.
    pub fn resident_kb(&self) -> Fallible<f64> {
        Ok(self.memory_kb("VmRSS")?.iter().sum())
    }

    /// [`Process::memory_kb`] of each running node.
    pub fn memory_kb(&self, field: &str) -> Fallible<Vec<f64>> {
        self.nodes.iter().filter_map(|node| node.process.as_ref()).map(|it| it.memory_kb(field)).collect()
    }
}

/// Builds the library that slows down a process's fsyncs, unless it is up to date.
fn cloud_disk_library() -> Fallible<PathBuf> {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let target = here.join("target/cloud-disk");
    let mut build = Command::new(env!("CARGO"));
    build.current_dir(here.join("../..")).args([
        "build",
        "--quiet",
        "--release",
        "--package",
        "vltava-chaos-clock",
    ]);
    if !build.arg("--target-dir").arg(&target).status()?.success() {
        return Err("the library for the cloud disk does not build: see above".into());
    }
    Ok(target.join("release/libvltava_chaos_clock.so"))
}

/// Creates an authority and one certificate for all nodes, in a format that both systems read.
fn create_certificates(site: &Site, dir: &Path) -> Fallible<()> {
    let mut command = Command::new(&site.vltava);
    command.args(["security", "init", "--hosts", HOST, "--dir"]).arg(dir.join(CERTIFICATES));
    let output = command.output().map_err(|error| format!("{}: {error}", site.vltava.display()))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("there are no certificates: {}", String::from_utf8_lossy(&output.stderr)).into())
}

fn lists_all_brokers(address: &str, count: usize) -> bool {
    let ask = || -> Fallible<usize> {
        let request = MetadataRequest { topics: Some(Vec::new()), ..MetadataRequest::default() };
        Ok(Connection::open(address)?.call(9, &request)?.brokers.len())
    };
    ask().is_ok_and(|brokers| brokers == count)
}

/// `ports` has `count` ports for each of: clients, controllers, gRPC, HTTP, and TLS clients.
fn kafka_config(dir: &Path, id: usize, count: usize, ports: &[u16], more: &str) -> String {
    let voters: Vec<_> = (1..=count).map(|id| format!("{id}@127.0.0.1:{}", ports[count + id - 1])).collect();
    let clients = ports[id - 1];
    let controllers = ports[count + id - 1];
    let secured = ports[4 * count + id - 1];
    let (replicas, in_sync) = replicas(count);
    format!(
        "process.roles=broker,controller
node.id={id}
log.dirs={dir}/node{id}
controller.quorum.voters={voters}
listeners=PLAINTEXT://127.0.0.1:{clients},CONTROLLER://127.0.0.1:{controllers},SSL://127.0.0.1:{secured}
advertised.listeners=PLAINTEXT://127.0.0.1:{clients},CONTROLLER://127.0.0.1:{controllers},SSL://127.0.0.1:{secured}
controller.listener.names=CONTROLLER
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL
ssl.keystore.type=PEM
ssl.keystore.location={dir}/{CERTIFICATES}/node-{HOST}.pem
offsets.topic.replication.factor={replicas}
transaction.state.log.replication.factor={replicas}
transaction.state.log.min.isr={in_sync}
share.coordinator.state.topic.replication.factor={replicas}
share.coordinator.state.topic.min.isr={in_sync}
# No default: what deleted topics took is free before the next load.
log.segment.delete.delay.ms=1000
{more}
",
        dir = dir.display(),
        voters = voters.join(","),
    )
}

fn vltava_config(dir: &Path, id: usize, count: usize, ports: &[u16], more: &str) -> String {
    let voters: Vec<_> =
        (1..=count).map(|id| format!("\"{id}@127.0.0.1:{}\"", ports[count + id - 1])).collect();
    let has_broker = !more.contains(CONTROLLERS_ONLY);
    let names = ["KAFKA", "CONTROLLER", "GRPC", "HTTP", "SECURED"].into_iter().enumerate();
    let listeners: Vec<_> = names
        .filter(|(_, name)| has_broker || matches!(*name, "CONTROLLER" | "HTTP"))
        .map(|(kind, name)| format!("{name}://{HOST}:{}", ports[kind * count + id - 1]))
        .collect();
    format!(
        "node.id = {id}
log.dirs = [\"{dir}/node{id}\"]
controller.quorum.voters = [{voters}]
listeners = {listeners:?}
listener.security.protocol.map = [\"SECURED:SSL\"]
ssl.keystore.location = \"{dir}/{CERTIFICATES}/node-{HOST}.pem\"
offsets.topic.replication.factor = {}
{more}
",
        replicas(count).0,
        dir = dir.display(),
        voters = voters.join(", "),
    )
}

/// The replication factor and `min.insync.replicas` for a cluster of this size.
pub const fn replicas(nodes: usize) -> (i16, i16) {
    if nodes < 3 { (1, 1) } else { (3, 2) }
}

/// A free port below the ephemeral range.
fn port() -> Fallible<u16> {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    for _ in 0..10_000 {
        let port = 13_000 + NEXT.fetch_add(1, Ordering::Relaxed) % 17_000;
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return Ok(port);
        }
    }
    Err("no port is free".into())
}
