//! `vltava dev --ephemeral`: a cluster for one test, which needs no setup and leaves nothing behind.

use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::os::unix::process::parent_id;
use std::path::Path;
use std::time::Duration;

use serde::Serialize;
use tokio::net::TcpSocket;
use tokio::signal::unix::{SignalKind, signal};
use vltava_commands::exit::{CliError, CliResult};
use vltava_commands::node_args::DevArgs;
use vltava_node::config::{Config, ListenerName};
use vltava_node::fatal::FatalHandler;
use vltava_node::memory;
use vltava_node::shutdown::Shutdown;
use vltava_server::NodeHandle;

use super::dev_cluster::{self, NodePorts};
use super::temporary_dir::TemporaryDir;

/// The kernel's signal for a parent's death is of no use: it is also sent when the thread that started this
/// process ends, as threads of the JVM and of Go do.
const PARENT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Independent of the machine's size, because many of these clusters run at once.
const RUNTIME_THREADS: usize = 2;

/// These make groups react at once, and save memory. `--override` replaces them.
const PROPERTIES: [(&str, &str); 9] = [
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
    ("group.consumer.assignment.interval.ms", "0"),
    ("group.consumer.heartbeat.interval.ms", "100"),
    ("group.consumer.min.heartbeat.interval.ms", "100"),
    ("group.share.heartbeat.interval.ms", "100"),
    ("offsets.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("num.io.threads", "1"),
];

/// The line on standard output.
#[derive(Serialize)]
struct Addresses<'a> {
    bootstrap_servers: String,
    grpc_servers: String,
    schema_registry_url: Option<String>,
    http_url: Option<String>,
    data_dir: &'a Path,
    pid: u32,
}

/// Free ports, each held by a socket that is bound but does not listen. The system gives such a port to no other
/// process, while a node can still listen on it.
#[derive(Default)]
struct Reservations(Vec<TcpSocket>);

impl Reservations {
    fn reserve_node(&mut self) -> io::Result<NodePorts> {
        let mut ports = NodePorts::default();
        for port in &mut ports {
            let socket = TcpSocket::new_v4()?;
            socket.set_reuseaddr(true)?;
            socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
            *port = socket.local_addr()?.port();
            self.0.push(socket);
        }
        Ok(ports)
    }
}

pub fn run(args: &DevArgs) -> CliResult {
    let parent = parent_id();
    let temp = std::env::temp_dir();
    let dir = TemporaryDir::create(&temp).map_err(|error| {
        CliError::failed(format!("cannot create a directory in {}: {error}; set TMPDIR", temp.display()))
    })?;
    let mut reservations = Reservations::default();
    let ports = (0..args.nodes).map(|_| reservations.reserve_node()).collect::<io::Result<Vec<_>>>();
    let ports = ports.map_err(|error| CliError::failed(format!("cannot get a free port: {error}")))?;
    let defaults = PROPERTIES.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let overrides: Vec<_> = defaults.chain(args.overrides.iter().cloned()).collect();
    let mut configs =
        dev_cluster::configs(dir.path(), &ports, &overrides, memory::limit()).map_err(CliError::usage)?;
    configs.iter_mut().for_each(|config| config.needs_kafka_port = true);
    super::add_services(&mut configs, args, 0);
    super::block_on(RUNTIME_THREADS, serve(args, configs, dir.path(), parent))
}

async fn serve(args: &DevArgs, configs: Vec<Config>, dir: &Path, parent: u32) -> CliResult {
    let shutdown = Shutdown::new();
    shutdown.on_signals().map_err(super::signal_error)?;
    let mut hangup = signal(SignalKind::hangup()).map_err(super::signal_error)?;
    let nodes = super::start(configs, FatalHandler::process()).await.map_err(CliError::failed)?;
    let announce = async {
        super::prepare(&nodes, &args.topics).await?;
        // This also fails if the parent had ended before its id was read, and has left a closed pipe.
        print_addresses(&nodes, dir)
            .map_err(|error| CliError::failed(format!("standard output: {error}")))?;
        std::future::pending().await
    };
    let result = tokio::select! {
        result = announce => result,
        _ = shutdown.requested() => Ok(()),
        _ = hangup.recv() => Ok(()),
        () = wait_for_end_of(parent) => Ok(()),
    };
    super::stop(nodes).await;
    result
}

async fn wait_for_end_of(parent: u32) {
    while parent_id() == parent {
        tokio::time::sleep(PARENT_POLL_INTERVAL).await;
    }
}

fn print_addresses(nodes: &[NodeHandle], data_dir: &Path) -> io::Result<()> {
    let url =
        |listener| super::addresses(nodes, &listener).first().map(|address| format!("http://{address}"));
    let line = serde_json::to_string(&Addresses {
        bootstrap_servers: super::addresses(nodes, &ListenerName::KAFKA).join(","),
        grpc_servers: super::addresses(nodes, &ListenerName::Grpc).join(","),
        schema_registry_url: url(ListenerName::SchemaRegistry),
        http_url: url(ListenerName::Http),
        data_dir,
        pid: std::process::id(),
    })?;
    // Not `output::write_out`, which would end the process on a closed pipe and leave the directory.
    let mut out = io::stdout().lock();
    out.write_all((line + "\n").as_bytes())?;
    out.flush()
}
