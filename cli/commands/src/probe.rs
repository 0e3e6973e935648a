//! `vltava probe`: asks the node on this machine for its state.

use std::time::Duration;

use clap::{Args, ValueEnum};
use serde_json::json;
use vltava_node::probe;

use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::output::{self, Format};
use crate::text::one_line;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Args, Debug)]
#[command(arg = crate::global_flags::hide_server_flag())]
#[command(
    long_about = "\
Asks the `vltava server` on this machine, or in this container, for its state. It needs no address, credentials or \
shell. It exits with 1 if the check fails, or if the node does not respond within --timeout, 5 s by default.",
    after_help = "\
Examples:
  vltava probe live
  vltava probe ready"
)]
pub struct ProbeArgs {
    /// What to check
    #[arg(value_enum)]
    check: ProbeKind,

    /// The node's process, if several run here
    #[arg(long)]
    pid: Option<u32>,

    /// Succeed if no node runs here, as in a container that runs a client command
    #[arg(long, conflicts_with = "pid")]
    if_running: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum ProbeKind {
    /// The node responds, even if it is starting or has no quorum
    Live,
    /// The node is ready, as at /health/ready
    Ready,
}

pub async fn run(args: ProbeArgs, context: &Context) -> CliResult {
    let pid = match args.pid {
        Some(pid) => Some(pid),
        None => find_node()?,
    };
    let state = match pid {
        Some(pid) => read_state(pid, context.timeout.unwrap_or(DEFAULT_TIMEOUT)).await?,
        None if args.if_running => "no node runs here".to_owned(),
        None => return Err(CliError::failed("no `vltava server` runs on this machine or in this container")),
    };
    if pid.is_some() && args.check == ProbeKind::Ready && state != probe::READY {
        return Err(CliError::failed(format!("the node is {state}")));
    }
    let text = match context.format {
        Format::Json => json!({ "pid": pid, "state": state }).to_string(),
        Format::Table => state,
    };
    output::write_out(format!("{text}\n").as_bytes())
}

fn find_node() -> CliResult<Option<u32>> {
    let nodes = probe::local_nodes()
        .map_err(|error| CliError::failed(format!("cannot look for nodes in /proc: {error}")))?;
    if nodes.len() > 1 {
        return Err(CliError::failed(format!("several nodes run here: choose one of {nodes:?} with --pid")));
    }
    Ok(nodes.first().copied())
}

async fn read_state(pid: u32, timeout: Duration) -> CliResult<String> {
    match tokio::time::timeout(timeout, probe::read_state(pid)).await {
        Ok(Ok(state)) => Ok(one_line(&state)),
        Ok(Err(error)) => Err(CliError::failed(format!("no node responds as process {pid}: {error}"))),
        Err(_) => {
            Err(CliError::failed(format!("the node with PID {pid} has not responded within {timeout:?}")))
        }
    }
}
