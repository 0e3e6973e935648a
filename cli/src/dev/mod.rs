//! `vltava dev`: a whole cluster in one process, to learn and to develop against.

mod dev_cluster;
mod ephemeral;
mod temporary_dir;

use std::io::{self, ErrorKind};
use std::time::{Duration, Instant};

use tokio::sync::watch;
use vltava_commands::dev_topics::{self, TopicSpec};
use vltava_commands::exit::{CliError, CliResult};
use vltava_commands::home::Home;
use vltava_commands::node_args::DevArgs;
use vltava_commands::output::{self, Rows};
use vltava_node::config::{Config, ListenerName};
use vltava_node::fatal::FatalHandler;
use vltava_node::limits::Descriptors;
use vltava_node::shutdown::Shutdown;
use vltava_node::{limits, memory, telemetry};
use vltava_server::{NodeHandle, StartError, run_node};

use crate::allocator;
use crate::server;

/// After this time, nodes that are not ready are reported.
const READY_TIMEOUT: Duration = Duration::from_secs(20);

/// The port of commands without `--server`.
const GRPC_PORT: u16 = 7092;

pub fn run(args: DevArgs) -> CliResult {
    // Short stalls are normal here: the build is usually unoptimized, and all nodes share one runtime.
    telemetry::init(args.log_format.into(), "warn,vltava_node::watchdog=error").map_err(CliError::usage)?;
    limits::refuse_huge_pages();
    limits::hide_new_files_from_others();
    dev_cluster::check_overrides(&args.overrides)?;
    if args.ephemeral {
        return ephemeral::run(&args);
    }
    let cluster = dev_cluster::DevCluster {
        nodes: args.nodes,
        port_offset: args.port_offset,
        first_port: args.first_port,
    };
    let mut configs =
        dev_cluster::configs(&args.data_dir, &cluster.ports(), &args.overrides, memory::limit())
            .map_err(CliError::usage)?;
    add_services(&mut configs, &args, cluster.schema_registry_port());
    dev_cluster::claim(&args.data_dir, cluster)?;
    let processors = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    block_on(processors.max(2), serve(&args, configs))
}

fn add_services(configs: &mut [Config], args: &DevArgs, default_registry_port: u16) {
    if let Some(dir) = &args.mirror_sources {
        configs.iter_mut().for_each(|config| config.storage.mirror_sources_dir = Some(dir.clone()));
    }
    if let Some(first) = configs.first_mut() {
        dev_cluster::add_schema_registry(first, default_registry_port, args.schema_registry_port);
    }
}

fn block_on(threads: usize, serve: impl Future<Output = CliResult>) -> CliResult {
    allocator::start_purging().map_err(server::thread_error)?;
    let runtime = server::runtime(threads)?;
    let result = runtime.block_on(serve);
    runtime.shutdown_timeout(Duration::from_secs(5));
    result
}

fn signal_error(error: io::Error) -> CliError {
    CliError::failed(format!("signals cannot be handled: {error}"))
}

async fn start(configs: Vec<Config>, fatal: FatalHandler) -> Result<Vec<NodeHandle>, Box<StartError>> {
    let connections_max = configs.iter().map(|config| config.limits.connections_max).min().unwrap_or(0);
    let descriptors = Descriptors::share(limits::raise_open_files(), configs.len(), connections_max);
    let mut nodes = Vec::new();
    for mut config in configs {
        config.has_all_nodes = true;
        let notes = Home::of_process().mount_notes_directory();
        match run_node(config, crate::VERSION, descriptors, fatal.clone(), watch::Sender::default(), notes)
            .await
        {
            Ok(node) => nodes.push(node),
            Err(error) => {
                stop(nodes).await;
                return Err(error.into());
            }
        }
    }
    Ok(nodes)
}

/// Waits until the nodes are ready, and creates the topics.
async fn prepare(nodes: &[NodeHandle], topics: &[TopicSpec]) -> CliResult {
    wait_ready(nodes).await;
    dev_topics::create(addresses(nodes, &ListenerName::Grpc), topics).await
}

fn addresses(nodes: &[NodeHandle], listener: &ListenerName) -> Vec<String> {
    nodes.iter().filter_map(|node| node.listeners().get(listener)).map(ToString::to_string).collect()
}

async fn serve(args: &DevArgs, configs: Vec<Config>) -> CliResult {
    let shutdown = Shutdown::new();
    shutdown.on_signals().map_err(signal_error)?;
    let begun = Instant::now();
    let nodes = start(configs, FatalHandler::process()).await.map_err(|error| start_error(*error, args))?;
    output::write_out(introduction(args, &nodes).as_bytes())?;
    tokio::select! {
        prepared = prepare(&nodes, &args.topics) => {
            if prepared.is_err() {
                stop(nodes).await;
                return prepared;
            }
            let ready = format!("Ready after {:.1} s. Ctrl-C stops the cluster.\n", begun.elapsed().as_secs_f64());
            output::write_out(ready.as_bytes())?;
            shutdown.requested().await;
        }
        _ = shutdown.requested() => {}
    }
    output::write_out(b"\nStopping; a second Ctrl-C ends at once.\n")?;
    stop(nodes).await;
    output::write_out(b"Stopped. `vltava dev` starts it again with all its data.\n")
}

/// A node's own advice for an occupied port names its config file, which a dev cluster does not have.
fn start_error(error: StartError, args: &DevArgs) -> CliError {
    match error {
        StartError::Bind(error) if error.source.kind() == ErrorKind::AddrInUse => CliError::failed(format!(
            "cannot listen on {}://{}: the port is in use. Stop the program that uses it, or {}",
            error.name,
            error.address,
            dev_cluster::other_ports_advice(args.port_offset)
        )),
        error => CliError::failed(error),
    }
}

async fn wait_ready(nodes: &[NodeHandle]) {
    for node in nodes {
        while tokio::time::timeout(READY_TIMEOUT, node.health().wait_ready()).await.is_err() {
            for (part, state) in node.health().report().components {
                if let Some(reason) = state.reason {
                    eprintln!("node {} is not ready: {part}: {reason}", node.id());
                }
            }
        }
    }
}

/// Stops all brokers, then all controllers, since brokers need a quorum until they have stopped.
async fn stop(nodes: Vec<NodeHandle>) {
    let mut brokers = tokio::task::JoinSet::new();
    for mut node in nodes {
        brokers.spawn(async move {
            node.stop_broker().await;
            node
        });
    }
    let mut controllers = tokio::task::JoinSet::new();
    for node in brokers.join_all().await {
        controllers.spawn(node.stop());
    }
    controllers.join_all().await;
}

fn introduction(args: &DevArgs, nodes: &[NodeHandle]) -> String {
    let mut rows = Rows::new(&["node", "kafka", "grpc", "controller", "health and metrics"]);
    for node in nodes {
        let at = |name| node.listeners().get(&name).map(ToString::to_string).unwrap_or_default();
        rows.add([
            node.id().to_string(),
            at(ListenerName::KAFKA),
            at(ListenerName::Grpc),
            at(ListenerName::Controller),
            format!("http://{}", at(ListenerName::Http)),
        ]);
    }
    let (count, noun) = (nodes.len(), if nodes.len() == 1 { "node" } else { "nodes" });
    let mut table: String = rows.render().lines().map(|line| format!("  {line}\n")).collect();
    if nodes.iter().any(|node| node.listeners().get(&ListenerName::KAFKA).is_none()) {
        table.push_str(&format!(
            "\nAnother program has a Kafka port of this cluster. To use Kafka clients, {}\n",
            dev_cluster::other_ports_advice(args.port_offset)
        ));
    }
    let grpc = nodes.first().and_then(|node| node.listeners().get(&ListenerName::Grpc));
    let commands = suggestions(
        args.nodes,
        grpc.map_or(GRPC_PORT, |grpc| grpc.port),
        &program(),
        vltava_commands::is_default_replaced(),
    );
    let console = nodes.first().and_then(|node| node.listeners().get(&ListenerName::Http));
    let console = console.map(ToString::to_string).unwrap_or_default();
    let registry = match nodes.first().and_then(|node| node.listeners().get(&ListenerName::SchemaRegistry)) {
        Some(address) => format!("http://{address}"),
        None => "off, because its port is in use; choose another with --schema-registry-port".to_owned(),
    };
    format!(
        "Vltava {version}: {count} {noun} in this process, data in {data}\n\n{table}\nSee it in a browser: http://{console}/\n\
         Schema registry: {registry}\n\nTry in another terminal:\n\n{commands}\n",
        version = crate::VERSION,
        data = args.data_dir.display(),
    )
}

/// Three commands that can be copied. They must not go to the cluster of the user's context.
fn suggestions(nodes: u16, grpc_port: u16, program: &str, is_default_replaced: bool) -> String {
    let server = match grpc_port {
        GRPC_PORT if !is_default_replaced => String::new(),
        port => format!(" --server 127.0.0.1:{port}"),
    };
    let replicas = nodes.min(3);
    format!(
        "  {program}{server} topics create my-topic --partitions 3 --replication-factor {replicas}\n  echo 'hello, river' | \
         {program}{server} produce my-topic\n  {program}{server} consume my-topic --from-beginning\n"
    )
}

/// The command by which the user can start this program from the current directory.
fn program() -> String {
    let Ok(path) = std::env::current_exe() else {
        return "vltava".into();
    };
    let on_path = std::env::var_os("PATH").is_some_and(|dirs| {
        std::env::split_paths(&dirs)
            .any(|dir| dir.join("vltava").canonicalize().is_ok_and(|found| found == path))
    });
    match std::env::current_dir() {
        _ if on_path => "vltava".into(),
        Ok(dir) => path.strip_prefix(dir).unwrap_or(&path).display().to_string(),
        Err(_) => path.display().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggestions_work_as_printed() {
        let plain = suggestions(3, GRPC_PORT, "vltava", false);
        assert!(
            plain.contains("  vltava topics create my-topic --partitions 3 --replication-factor 3\n"),
            "{plain}"
        );
        assert!(suggestions(3, GRPC_PORT, "vltava", true).contains("vltava --server 127.0.0.1:7092 topics"));
        let other = suggestions(1, 7192, "target/release/vltava", false);
        assert!(other.contains("release/vltava --server 127.0.0.1:7192 topics create"), "{other}");
        assert!(other.contains("--replication-factor 1\n"), "{other}");
        assert_eq!(other.lines().count(), 3);
    }
}
