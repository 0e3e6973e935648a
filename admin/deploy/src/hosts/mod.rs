//! The commands of `deploy/cluster`. All state is on the hosts, apart from the inventory and the certificates.
//!
//! | module | holds |
//! |---|---|
//! | `inventory`, `properties`, `drop_ins`, `security_dir` | what the hosts should have |
//! | `facts` | what they have |
//! | `checks` | why they must not get it |
//! | `ssh`, `host`, `site` | locking, staging and activation, with the scripts of `deploy/host/` |
//! | `certificates`, `membership` | the commands that are more than a rollout |

mod certificates;
mod checks;
mod drop_ins;
mod facts;
mod host;
mod inventory;
mod membership;
mod options;
mod properties;
mod security_dir;
mod site;
mod ssh;

use self::inventory::{Inventory, Node};
pub use self::options::Options;
use self::properties::Properties;
use self::security_dir::ADMIN_KEYSTORE;
pub use self::security_dir::{Issuer, command_config};
use self::site::Site;
use self::ssh::in_parallel;
use crate::rollout::{EXIT_UNAVAILABLE, Scope};
use crate::{DeployError, DeployResult};

const ADMIN_CONFIG: &str = "admin.properties";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation {
    Check,
    Up,
    Status,
    Restart,
    Upgrade,
    Down,
    Add,
    Replace,
    Remove,
    DeliverCertificates,
    RenewCertificates,
    BeginRotation,
    FinishRotation,
}

pub fn run(operation: Operation, options: &Options<'_>) -> DeployResult {
    let unreadable = |error| {
        let path = options.inventory.display();
        DeployError::Usage(format!(
            "cannot read {path} ({error}): copy deploy/examples/cluster.conf, or give --inventory"
        ))
    };
    let path = std::path::absolute(&options.inventory).map_err(unreadable)?;
    let inventory = Inventory::parse(&path, &std::fs::read_to_string(&path).map_err(unreadable)?)?;
    let nodes = select(operation, &inventory, options).map_err(DeployError::Usage)?;
    let connect = || Site::connect(&inventory, options);
    match operation {
        Operation::Status => status(&inventory, &nodes, options),
        Operation::Down => down(&nodes, options),
        Operation::Check => check(&mut connect()?),
        Operation::Up => up(&mut connect()?),
        Operation::Restart | Operation::Upgrade => {
            let mut site = connect()?;
            site.prepare(operation == Operation::Upgrade)?;
            site.roll_out(if options.is_by_rack { Scope::EachRack } else { Scope::EachNode })
        }
        Operation::Add => membership::add(&mut connect()?),
        Operation::Replace => membership::replace(&mut connect()?, nodes[0]),
        Operation::Remove => membership::remove(&mut connect()?, nodes[0]),
        Operation::DeliverCertificates => certificates::deliver(&mut connect()?, false),
        Operation::RenewCertificates => certificates::deliver(&mut connect()?, true),
        Operation::BeginRotation => certificates::begin_rotation(&mut connect()?),
        Operation::FinishRotation => certificates::finish_rotation(&mut connect()?),
    }
}

fn select<'a>(
    operation: Operation,
    inventory: &'a Inventory,
    options: &Options<'_>,
) -> Result<Vec<&'a Node>, String> {
    match operation {
        Operation::Replace | Operation::Remove if options.nodes.len() != 1 => {
            return Err("name exactly one node".into());
        }
        Operation::BeginRotation | Operation::FinishRotation if !options.nodes.is_empty() => {
            return Err("a rotation is for all nodes, so name none".into());
        }
        _ => {}
    }
    if let Some(node) = inventory.nodes.iter().find(|node| options.is_by_rack && node.rack.is_none()) {
        return Err(format!("--by-rack needs rack=NAME on every node, but {node} has none"));
    }
    let nodes = if operation == Operation::Remove { &inventory.removed } else { &inventory.nodes };
    let path = options.inventory.display();
    match options.nodes.iter().find(|id| nodes.iter().all(|node| node.id != **id)) {
        Some(id) if operation == Operation::Remove => {
            Err(format!("keep the line of node {id} in {path}, and add the word 'removed' to it"))
        }
        Some(id) => Err(format!("{path} has no node {id}, or marks it as removed")),
        None => Ok(nodes.iter().filter(|node| options.selects(node)).collect()),
    }
}

fn check(site: &mut Site<'_>) -> DeployResult {
    site.prepare(site.options.binary.is_some())?;
    for host in site.selected() {
        for warning in &host.warnings {
            site.options.progress.note(format!("{}: {warning}", host.node));
        }
        site.options.progress.report(match host.describe_changes().as_slice() {
            [] => format!("{} is up to date", host.node),
            changes => format!("{} would change:\n  {}", host.node, changes.join("\n  ")),
        });
    }
    Ok(())
}

fn up(site: &mut Site<'_>) -> DeployResult {
    let progress = site.options.progress;
    site.prepare(false)?;
    for host in
        site.selected().filter(|host| host.facts.process.is_running() && !host.changed_files.is_empty())
    {
        progress.note(format!("{} keeps its present files until `deploy/cluster restart`", host.node));
    }
    for host in site.selected().filter(|host| site.options.binary.is_some() && host.new_version.is_none()) {
        progress.note(format!("{} keeps its installed binary until `deploy/cluster upgrade`", host.node));
    }
    site.roll_out(Scope::StoppedNodes)?;
    progress.report("The cluster is healthy. To use it from here:");
    progress.report(format!("  export VLTAVA_SERVER={}", site.inventory.servers()));
    if let Some(dir) = site.security.as_ref().filter(|dir| dir.has(ADMIN_KEYSTORE)) {
        if !dir.has(ADMIN_CONFIG) {
            dir.write(ADMIN_CONFIG, &command_config(ADMIN_KEYSTORE))?;
        }
        progress.report(format!("  export VLTAVA_COMMAND_CONFIG={}", dir.0.join(ADMIN_CONFIG).display()));
    }
    Ok(())
}

/// The nodes stop together, because the last ones could hand their leaderships to nobody.
fn down(nodes: &[&Node], options: &Options<'_>) -> DeployResult {
    let mut failures = Vec::new();
    for (node, result) in nodes.iter().zip(in_parallel(nodes, |node| host::stop(options.ssh(node)))) {
        match result {
            Ok(()) => options.progress.report(format!("{node} is stopped")),
            Err(error) => failures.push(error.to_string()),
        }
    }
    if failures.is_empty() { Ok(()) } else { Err(DeployError::Failed(failures.join("\n"))) }
}

fn status(inventory: &Inventory, nodes: &[&Node], options: &Options<'_>) -> DeployResult {
    let reports = in_parallel(nodes, |node| options.ssh(node).run(&["systemctl", "show", "vltava"]));
    let mut peer = None;
    for (node, report) in nodes.iter().zip(reports) {
        let state = report.as_ref().map_or("unreachable", |report| facts::value(report, "ActiveState"));
        options.progress.report(format!("{node}: {state}"));
        if let Err(error) = &report {
            options.progress.note(error.to_string());
        } else if state == "active" {
            peer = Some(options.ssh(node));
        }
    }
    let peer =
        peer.ok_or_else(|| DeployError::Failed("no node runs: `deploy/cluster up` starts them".into()))?;
    let has_tls = host::inspect(peer)?.config.as_ref().is_some_and(Properties::has_grpc_tls);
    let health = host::run_vltava(peer, &inventory.servers(), has_tls.then_some(""), &["cluster", "health"])?;
    options.progress.report(health.stdout.trim_end());
    match health.code {
        Some(0) => Ok(()),
        Some(EXIT_UNAVAILABLE) => Err(DeployError::Unavailable(health.stderr)),
        _ => Err(DeployError::Failed(health.stderr)),
    }
}
