//! Adds, replaces and removes nodes. Each step follows from the cluster's state, so a command can be repeated.

use super::host::{self, Host};
use super::inventory::Node;
use super::site::Site;
use crate::reports::{BrokerList, QuorumReport};
use crate::rollout::{Cluster, Fleet, ProcessState, Scope};
use crate::{DeployError, DeployResult};

pub fn add(site: &mut Site<'_>) -> DeployResult {
    site.prepare(false)?;
    site.roll_out(Scope::StoppedNodes)?;
    if site.selected().any(|host| host.node.is_broker()) {
        // An interrupted run leaves its reassignment running, and only one can run at a time.
        site.options.progress.note("moving replicas; `vltava topics reassign --list` shows the progress");
        site.cluster().run("topics reassign --list --wait")?;
        site.options.progress.report(site.cluster().run("rebalance")?.trim_end());
    }
    Ok(())
}

pub fn replace(site: &mut Site<'_>, node: &Node) -> DeployResult {
    site.prepare(false)?;
    if site.selected().all(|host| host.facts.process == ProcessState::Ready) {
        site.options.progress.report(format!("{node} is ready on this machine already, and keeps its data"));
    }
    let quorum: QuorumReport = site.cluster().query("quorum describe").map_err(|error| {
        DeployError::refused(format!("the quorum does not answer ({error}): start the other nodes, or see docs/operating/disaster-recovery.md"))
    })?;
    // The vote must move before the rollout waits, because the node is not ready without it.
    if node.is_voter || has_vote(&quorum, node) {
        for host in site.hosts.iter_mut().filter(|host| host.is_selected && !host.facts.process.is_running())
        {
            host.activate()?;
            host.facts.process = ProcessState::NotReady;
            host.facts.is_unconfirmed = true;
        }
        let cluster = site.cluster();
        site.options.progress.wait_until(&format!("{node} has its vote"), || {
            // The rollout reports a crash.
            if site.process_state(node.id)? == ProcessState::Crashed {
                Ok(())
            } else {
                advance_vote(site, &cluster, node)
            }
        })?;
    }
    site.roll_out(Scope::StoppedNodes)
}

fn has_vote(quorum: &QuorumReport, node: &Node) -> bool {
    quorum.voters.iter().any(|voter| voter.id == node.id)
}

/// Takes one step towards a vote for the selected host's metadata directory, and succeeds once it has the vote.
fn advance_vote(site: &Site<'_>, cluster: &Cluster<'_>, node: &Node) -> DeployResult {
    let host = site.selected().next().expect("a selected host is connected");
    let identity = host.config.metadata_dir().unwrap_or_default().join("identity");
    let directory_id = host.ssh.run(&["sed", "-n", "s/^directory.id=//p", &identity.to_string_lossy()])?;
    match next_vote_step(&cluster.query("quorum describe")?, node.id, directory_id.trim()) {
        VoteStep::Done => return Ok(()),
        VoteStep::Wait => {
            return Err(DeployError::Failed("the old controller still answers: stop it for good".into()));
        }
        VoteStep::Remove { directory_id } => {
            cluster.run(&format!("quorum remove {} --directory-id {directory_id}", node.id))?
        }
        VoteStep::Add => promote(cluster, node)?,
    };
    Err(DeployError::Failed("the voters are changing".into()))
}

#[derive(PartialEq, Debug)]
enum VoteStep {
    Wait,
    Remove { directory_id: String },
    Add,
    Done,
}

/// Self-healing may take the same steps concurrently, so the old voter is named by its directory.
fn next_vote_step(quorum: &QuorumReport, id: u32, directory_id: &str) -> VoteStep {
    if quorum.voters.iter().any(|voter| voter.directory_id == directory_id) {
        return VoteStep::Done;
    }
    match quorum.voters.iter().find(|voter| voter.id == id) {
        Some(old) if old.silence.is_none() && old.answering_directory_id.is_none() => VoteStep::Wait,
        Some(old) => VoteStep::Remove { directory_id: old.directory_id.clone() },
        None => VoteStep::Add,
    }
}

fn promote(cluster: &Cluster<'_>, node: &Node) -> DeployResult<String> {
    cluster.run(&format!("quorum add {}@{}", node.id, node.controller_address()))
}

/// Returns the inventory's voters that must get a vote before `leaving` gives up its own.
fn find_successors<'a>(
    quorum: &QuorumReport,
    leaving: &Node,
    voters: &[&'a Node],
) -> DeployResult<Vec<&'a Node>> {
    if (leaving.is_voter || has_vote(quorum, leaving)) && voters.len().is_multiple_of(2) {
        return Err(DeployError::refused(format!(
            "{} voters would remain without {leaving}: give another node the word 'voter' in the inventory",
            voters.len()
        )));
    }
    let successors: Vec<_> =
        voters.iter().copied().filter(|node| has_vote(quorum, leaving) && !has_vote(quorum, node)).collect();
    match successors.iter().find(|node| quorum.observers.iter().all(|observer| observer.id != node.id)) {
        Some(node) => Err(DeployError::refused(format!(
            "{node} must take over the vote: run `deploy/cluster up {}` first",
            node.id
        ))),
        None => Ok(successors),
    }
}

/// Returns `None` for a lost machine, which can leave the cluster all the same.
fn connect_leaving<'a>(site: &Site<'a>, node: &'a Node) -> DeployResult<Option<Host<'a>>> {
    let host = match Host::connect(site.options.ssh(node), true) {
        Err(error @ DeployError::Unreachable { .. }) => {
            site.options.progress.note(error.to_string());
            return Ok(None);
        }
        result => result?,
    };
    match host.facts.config.as_ref().and_then(|config| config.text("node.id")) {
        Some(id) if id != node.id.to_string() => {
            Err(DeployError::refused(format!("{node}: the host belongs to node {id}: correct the inventory")))
        }
        _ => Ok(Some(host)),
    }
}

pub fn remove<'a>(site: &mut Site<'a>, node: &'a Node) -> DeployResult {
    let progress = site.options.progress;
    let id = node.id;
    site.prepare_certificates()?;
    let leaving = connect_leaving(site, node)?;
    let cluster = site.cluster();
    let quorum: QuorumReport = cluster.query("quorum describe")?;
    let successors = find_successors(&quorum, node, &Vec::from_iter(site.inventory.voters()))?;

    // This is the first change, because it has checks of its own.
    if cluster.query::<BrokerList>("brokers list")?.find(id).is_some() {
        progress.note("moving replicas; `vltava topics reassign --list` shows the progress");
        if let Err(error) = cluster.run(&format!("brokers decommission {id}")) {
            // The command of an interrupted run may have finished first.
            if cluster.query::<BrokerList>("brokers list")?.find(id).is_some() {
                return Err(error);
            }
        }
        progress.report(format!("{node} is decommissioned"));
    }
    for successor in successors {
        promote(&cluster, successor)?;
        progress.report(format!("{successor} is a voter"));
    }
    if has_vote(&quorum, node) {
        cluster.run(&format!("quorum remove {id}"))?;
    }
    if let Some(host) = &leaving {
        host::stop(host.ssh)?;
    }
    // A listed observer would block the finalization of later upgrades.
    progress.wait_until(&format!("the quorum has forgotten {node}"), || {
        let quorum: QuorumReport = cluster.query("quorum describe")?;
        match quorum.observers.iter().chain(&quorum.voters).any(|controller| controller.id == id) {
            true => cluster.run(&format!("quorum remove {id}")).map(drop),
            false => Ok(()),
        }
    })?;
    progress.report(match leaving {
        Some(_) => format!("{node} is removed and stopped. Its files remain, and you can delete its line."),
        None => {
            format!("{node} is removed, but was not stopped. Repeat this command if its machine returns.")
        }
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::inventory::Inventory;
    use super::*;
    use crate::reports::Controller;

    /// Each word is a directory ID that begins with its node's ID.
    fn quorum(voters: &str, observers: &str) -> QuorumReport {
        let parse = |words: &str| {
            words
                .split_whitespace()
                .map(|word| Controller {
                    id: word[..1].parse().unwrap(),
                    directory_id: word.into(),
                    ..Controller::default()
                })
                .collect()
        };
        QuorumReport { voters: parse(voters), observers: parse(observers) }
    }

    #[test]
    fn the_old_vote_stays_while_its_controller_answers() {
        let step = |voters, observers| next_vote_step(&quorum(voters, observers), 3, "3new");
        assert_eq!(step("1 2 3old", ""), VoteStep::Wait);
        let mut lost = quorum("1 2 3old", "");
        lost.voters[2].silence = Some("no answer".into());
        assert_eq!(next_vote_step(&lost, 3, "3new"), VoteStep::Remove { directory_id: "3old".into() });
        assert_eq!(step("1 2", "3new"), VoteStep::Add);
        assert_eq!(step("1 2 3new", "3old"), VoteStep::Done);
    }

    #[test]
    fn a_voter_leaves_only_with_a_running_successor() {
        let successors = |fourth: &str, quorum| {
            let text = format!("1 a voter\n2 b voter\n3 c voter removed\n{fourth}");
            let inventory = Inventory::parse(Path::new("cluster.conf"), &text).unwrap();
            let found = find_successors(&quorum, &inventory.removed[0], &Vec::from_iter(inventory.voters()));
            found.map(|nodes| nodes.len()).map_err(|error| error.to_string())
        };
        assert!(successors("4 d", quorum("1 2 3", "4")).unwrap_err().contains("2 voters would remain"));
        assert!(successors("4 d voter", quorum("1 2 3", "")).unwrap_err().contains("up 4"));
        assert_eq!(successors("4 d voter", quorum("1 2 3", "4")), Ok(1));
        assert_eq!(successors("4 d voter", quorum("1 2 3 4", "")), Ok(0));
    }
}
