//! The command line for test scripts. `up` starts a supervisor, which owns the nodes and their ports. Every
//! other command sends its arguments to that process and prints the response.

mod supervisor;

use std::io::{self, Write};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::parent_id;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::{env, fs};

use clap::{Args, Parser, Subcommand};

/// Relative to the cluster's directory, because a socket's path is limited to 107 bytes.
const SOCKET: &str = "supervisor.socket";
/// Precedes the output in a response. Any other response is an error message.
const SUCCESS: &str = "ok\n";
const EXAMPLE: &str = "Example:
  export VLTAVA_BIN=$PWD/target/debug/vltava VLTAVA_CLUSTER_DIR=$(mktemp -d)
  vltava-cluster up
  vltava-cluster configure 1 2 3 --listeners KAFKA --properties 'min.insync.replicas = 2'
  vltava-cluster start 1 2 3
  $VLTAVA_BIN --server $(vltava-cluster address GRPC 1 2 3) cluster health
  vltava-cluster down

A cluster runs one command at a time. Waiting for a node fails after two minutes.";

/// Run a test cluster of `vltava server` processes on free ports
#[derive(Parser)]
#[command(after_help = EXAMPLE)]
struct Cli {
    /// Existing directory for the nodes' configs, logs and data. Other paths are relative to it
    #[arg(long, env = "VLTAVA_CLUSTER_DIR", default_value = ".")]
    dir: PathBuf,
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Create a cluster without nodes. Its nodes inherit this command's environment, except KAFKA_* variables
    Up {
        /// Kill the nodes when this process exits [default: the caller]
        #[arg(long, value_name = "PID")]
        owner: Option<u32>,
        /// Give node N the address A.B.C.N instead of 127.0.0.1; such nodes need `start --no-wait`
        #[arg(long, value_name = "A.B.C")]
        subnet: Option<String>,
    },
    /// Write nodeID.toml, which takes effect at the node's next start
    Configure(Settings),
    /// Print a listener's addresses, comma-separated. Ports are reserved at first use, and never change
    Address {
        /// For example GRPC, KAFKA or HTTP
        listener: String,
        #[command(flatten)]
        nodes: Nodes,
    },
    /// Start nodes, with their output in nodeID.log, and wait until they are ready
    Start {
        #[command(flatten)]
        nodes: Nodes,
        /// Return as soon as the processes exist
        #[arg(long)]
        no_wait: bool,
        /// The binary, optionally after a wrapper such as `env NAME=VALUE`
        #[arg(last = true, env = "VLTAVA_BIN", required = true)]
        command: Vec<String>,
    },
    /// Wait until nodes are ready. Their HTTP listeners must not use TLS
    Ready(Nodes),
    /// Send SIGTERM to nodes, and fail unless they exit with status 0
    Stop(Nodes),
    /// Send SIGKILL to those of the nodes that are running, and wait until they have exited
    Kill(Nodes),
    /// Wait until nodes exit by themselves, and print their exit codes
    Wait(Nodes),
    /// Print the id and process id of each running node, and fail if one has exited unexpectedly
    Status,
    /// Kill all nodes and release their ports, if the cluster is up. The files remain
    Down,
    #[command(hide = true)]
    Supervise { owner: u32, subnet: Option<String> },
}

#[derive(Args)]
struct Nodes {
    /// Node ids
    #[arg(required = true, value_name = "ID")]
    ids: Vec<u32>,
}

#[derive(Args)]
struct Settings {
    #[command(flatten)]
    nodes: Nodes,
    /// The controllers, comma-separated. Other nodes are only brokers [default: the given nodes]
    #[arg(long, value_delimiter = ',', value_name = "IDS")]
    voters: Vec<u32>,
    /// Do not make the voters brokers as well
    #[arg(long)]
    dedicated_controllers: bool,
    /// The brokers' listeners in addition to GRPC and HTTP, comma-separated
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    listeners: Vec<String>,
    /// The log directories of a single node, comma-separated [default: dataID]
    #[arg(long, value_delimiter = ',', value_name = "DIRS")]
    log_dirs: Vec<PathBuf>,
    /// Additional lines for the config file
    #[arg(long, value_name = "TOML", default_value = "")]
    properties: String,
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    if let Err(error) = env::set_current_dir(&cli.dir).and_then(|()| run(cli.action)) {
        eprintln!("vltava-cluster: {}: {error}", cli.dir.display());
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn run(action: Action) -> io::Result<()> {
    if let Action::Supervise { owner, subnet } = action {
        return supervisor::serve(owner, subnet);
    }
    match (action, UnixStream::connect(SOCKET)) {
        (action, Ok(stream)) => forward_arguments(action, stream),
        (Action::Up { owner, subnet }, Err(_)) => spawn_supervisor(owner.unwrap_or_else(parent_id), subnet),
        (Action::Down, Err(_)) => Ok(()),
        (_, Err(error)) => Err(io::Error::other(format!("no cluster is up: {error}"))),
    }
}

fn spawn_supervisor(owner: u32, subnet: Option<String>) -> io::Result<()> {
    // A killed supervisor leaves its socket behind.
    let _ = fs::remove_file(SOCKET);
    // Bound here, so that the next command can connect before the supervisor has started.
    let listener = OwnedFd::from(UnixListener::bind(SOCKET)?);
    let mut command = Command::new(env::current_exe()?);
    command.args(["--dir", ".", "supervise", &owner.to_string()]).args(subnet);
    vltava_cluster::remove_kafka_variables(&mut command);
    // An inherited pipe would block a caller that reads this command's output.
    command.stdin(listener).stdout(Stdio::null()).stderr(fs::File::create("supervisor.log")?);
    command.spawn().map(drop)
}

fn forward_arguments(action: Action, mut stream: UnixStream) -> io::Result<()> {
    let mut arguments: Vec<String> = env::args().collect();
    // The command may come from this process's VLTAVA_BIN, which the supervisor does not see.
    if let Action::Start { command, .. } = action {
        arguments = arguments
            .into_iter()
            .take_while(|word| word != "--")
            .chain(["--".to_owned()])
            .chain(command)
            .collect();
    }
    stream.write_all(arguments.join("\0").as_bytes())?;
    stream.shutdown(Shutdown::Write)?;
    let response = io::read_to_string(stream)?;
    match response.strip_prefix(SUCCESS) {
        Some(output) => io::stdout().write_all(output.as_bytes()),
        None if response.is_empty() => Err(io::Error::other("the supervisor has exited")),
        None => Err(io::Error::other(response)),
    }
}
