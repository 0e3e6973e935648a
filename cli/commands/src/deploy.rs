//! The command lines of `deploy/cluster` and `deploy/kubernetes/rollout`, which run this binary. They are no
//! subcommands of `vltava`, because they share none of its global flags.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use vltava_deploy::hosts::{self, Operation, Options};
use vltava_deploy::{DeployError, DeployResult, Progress, kubernetes};

use crate::exit::Failure;
use crate::global_flags::seconds;
use crate::output;
use crate::security::LocalIssuer;

const CLUSTER_HELP: &str = "\
Runs a Vltava cluster on machines with systemd, over SSH as root or as a user with sudo.

Usage: deploy/cluster [OPTIONS] COMMAND [NODE...]

Commands, for the nodes with these IDs, or for all:
  up            Install and start the nodes that do not run, and wait until the cluster is healthy
  status        Show the nodes and the cluster's health
  check         Check the hosts, and show what `restart` would change, or with --binary `upgrade`
  restart       Restart one node at a time with the inventory's settings
  upgrade       Do the same with a new binary
  down          Stop the nodes and keep their data
  add           Start new nodes and rebalance
  replace       Start an empty node in place of a lost one, and give it that node's vote
  remove        Decommission and stop a node whose line has the word `removed`
  certificates  Deliver the certificates without restarts
  rotate-ca     Make the nodes trust a new CA as well

Options:
{options}

An inventory; deploy/examples/cluster.conf explains more:
  1 10.0.0.1 voter
  2 10.0.0.2 voter
  3 10.0.0.3 voter

Examples:
  deploy/cluster up
  deploy/cluster restart 2
  deploy/cluster upgrade --binary ./vltava
  deploy/cluster certificates --renew

All hosts are checked before any is changed. A node restarts only when the cluster can spare it, and gets its previous
files back if it fails. Repeat an interrupted command to resume it.
";

const KUBERNETES_HELP: &str = "\
Usage: deploy/kubernetes/rollout [--accept-pauses] [KUBECTL_FLAG...]

Replaces the pods of the StatefulSet `vltava` one at a time, each only when the cluster can spare it. Unhealthy pods go
first. Repeat an interrupted rollout to resume it.

--accept-pauses accepts downtime for partitions without a spare replica.
Flags such as --namespace and --context are passed to kubectl. TIMEOUT limits each wait (default: 30m).
It runs `vltava` in the pods against 127.0.0.1, which the certificates of a secured cluster must name.";

#[derive(Parser)]
#[command(bin_name = "deploy/cluster", override_usage = "deploy/cluster [OPTIONS] COMMAND [NODE...]")]
#[command(help_template = CLUSTER_HELP, args_override_self = true)]
struct DeployClusterArgs {
    /// The command and the node IDs, in any order
    words: Vec<String>,

    /// The list of machines and settings
    #[arg(long, value_name = "FILE", default_value = "cluster.conf")]
    inventory: PathBuf,

    /// The binary for the hosts [default: the tarball's, else target/release/vltava]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,

    /// The limit of each wait for a node or for a healthy cluster
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = seconds)]
    timeout: Duration,

    /// With restart or upgrade: restart the nodes of each rack together
    #[arg(long)]
    by_rack: bool,

    /// With certificates: issue new ones first
    #[arg(long)]
    renew: bool,

    /// With rotate-ca: switch to the new CA's certificates, and retire the old CA
    #[arg(long)]
    finish: bool,

    #[arg(long, hide = true)]
    deploy_dir: PathBuf,
}

impl DeployClusterArgs {
    fn operation(&self) -> Result<Operation, String> {
        let commands: Vec<&str> =
            self.words.iter().map(String::as_str).filter(|word| word.parse::<u32>().is_err()).collect();
        let operation = match commands.as_slice() {
            ["up"] => Operation::Up,
            ["status"] => Operation::Status,
            ["check"] => Operation::Check,
            ["restart"] => Operation::Restart,
            ["upgrade"] => Operation::Upgrade,
            ["down"] => Operation::Down,
            ["add"] => Operation::Add,
            ["replace"] => Operation::Replace,
            ["remove"] => Operation::Remove,
            ["certificates"] if self.renew => Operation::RenewCertificates,
            ["certificates"] => Operation::DeliverCertificates,
            ["rotate-ca"] if self.finish => Operation::FinishRotation,
            ["rotate-ca"] => Operation::BeginRotation,
            [] => return Err("name a command; --help lists them".into()),
            words => return Err(format!("'{}' is not a command; --help lists them", words.join(" "))),
        };
        if self.by_rack && !matches!(operation, Operation::Restart | Operation::Upgrade) {
            Err("--by-rack is only for restart and upgrade".into())
        } else if self.renew && operation != Operation::RenewCertificates {
            Err("--renew is only for certificates".into())
        } else if self.finish && operation != Operation::FinishRotation {
            Err("--finish is only for rotate-ca".into())
        } else {
            Ok(operation)
        }
    }
}

pub fn run_if_requested() -> Option<ExitCode> {
    let arguments = || std::env::args_os().skip(1);
    Some(match arguments().next()?.to_str()? {
        "deploy-cluster" => finish("cluster", run_cluster(DeployClusterArgs::parse_from(arguments()))),
        "deploy-kubernetes" => finish(
            "rollout",
            run_kubernetes(arguments().skip(1).map(|word| word.to_string_lossy().into_owned()).collect()),
        ),
        _ => return None,
    })
}

fn finish(script: &str, result: DeployResult) -> ExitCode {
    let Err(error) = result else { return ExitCode::SUCCESS };
    eprintln!("{script}: {error}");
    let failure = match error {
        DeployError::Usage(_) => Failure::Usage,
        DeployError::Unavailable(_) => Failure::Unavailable,
        _ => Failure::Failed,
    };
    ExitCode::from(failure.code())
}

fn run_cluster(args: DeployClusterArgs) -> DeployResult {
    let operation = args.operation().map_err(DeployError::Usage)?;
    let options = Options {
        inventory: args.inventory,
        deploy_dir: args.deploy_dir,
        binary: args.binary,
        nodes: args.words.iter().filter_map(|word| word.parse().ok()).collect(),
        is_by_rack: args.by_rack,
        issuer: &LocalIssuer,
        progress: progress(args.timeout),
    };
    hosts::run(operation, &options)
}

fn run_kubernetes(mut flags: Vec<String>) -> DeployResult {
    if flags.iter().any(|flag| flag == "-h" || flag == "--help") {
        print_line(KUBERNETES_HELP);
        return Ok(());
    }
    let accepts_pauses = flags.extract_if(.., |flag| flag == "--accept-pauses").count() > 0;
    let timeout = std::env::var("TIMEOUT").ok().filter(|text| !text.is_empty());
    let timeout = seconds(timeout.as_deref().unwrap_or("30m"))
        .map_err(|error| DeployError::Usage(format!("TIMEOUT: {error}")))?;
    kubernetes::roll_out(&flags, accepts_pauses, progress(timeout))
}

fn progress(timeout: Duration) -> Progress {
    Progress { on_result: print_line, on_note: |line| eprintln!("{line}"), timeout }
}

/// An unwritable output is no reason to abandon a node in the middle of its restart.
fn print_line(line: &str) {
    if let Err(error) = output::write_out(format!("{line}\n").as_bytes()) {
        eprintln!("{line} ({error})");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Operation, String> {
        DeployClusterArgs::try_parse_from(format!("cluster --deploy-dir . {line}").split(' '))
            .unwrap()
            .operation()
    }

    #[test]
    fn words_and_repeated_options_may_come_in_any_order() {
        assert_eq!(parse("--timeout 5 2 upgrade --by-rack 3 --timeout 1m"), Ok(Operation::Upgrade));
    }

    #[test]
    fn a_flag_of_another_command_is_refused() {
        for line in ["up --by-rack", "restart --renew", "certificates --finish"] {
            assert!(parse(line).unwrap_err().contains("is only for"), "{line}");
        }
    }
}
