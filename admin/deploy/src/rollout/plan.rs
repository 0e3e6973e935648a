//! Decides which nodes a rollout restarts, and in which order.

use crate::reports::BrokerList;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ProcessState {
    #[default]
    Stopped,
    /// It has exited by itself. Its supervisor may be about to start it again.
    Crashed,
    NotReady,
    Ready,
}

impl ProcessState {
    pub fn is_running(self) -> bool {
        matches!(self, Self::NotReady | Self::Ready)
    }
}

/// A node as it was before the rollout.
#[derive(Clone, Debug, Default)]
pub struct Member {
    pub id: u32,
    pub name: String,
    pub rack: Option<String>,
    pub process: ProcessState,
    /// The other members only answer questions about the cluster.
    pub is_selected: bool,
    /// A restart would give it different files.
    pub has_changes: bool,
    /// An earlier rollout meant to restart this process, and ended before that.
    pub is_pending: bool,
    /// An earlier rollout restarted it, and ended before it was ready.
    pub is_unconfirmed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    StoppedNodes,
    EachNode,
    EachRack,
}

/// The variants are in the order in which a rollout performs them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Action {
    /// Stopped nodes start together, because none becomes ready without a quorum.
    Start,
    /// Waits for a node that an earlier rollout has restarted.
    Confirm,
    /// Restarts a node that does not serve.
    Revive,
    /// Restarts a node that its peers cannot reach, or that has a failed disk or lagging replicas.
    Repair,
    Restart,
}

#[derive(Debug)]
pub struct Step<'a> {
    pub action: Action,
    pub members: Vec<&'a Member>,
}

impl Step<'_> {
    pub fn ids(&self) -> Vec<u32> {
        self.members.iter().map(|member| member.id).collect()
    }

    pub fn name(&self) -> String {
        self.members.iter().map(|member| member.name.as_str()).collect::<Vec<_>>().join(" and ")
    }

    pub fn stops_nodes(&self) -> bool {
        self.action > Action::Confirm
    }
}

/// `brokers` is `None` if the cluster did not answer.
pub fn plan<'a>(members: &'a [Member], brokers: Option<&BrokerList>, scope: Scope) -> Vec<Step<'a>> {
    let selected = || members.iter().filter(|member| member.is_selected);
    let is_resuming = selected().any(|member| member.is_pending || member.is_unconfirmed);
    let mut steps: Vec<Step<'a>> = Vec::new();
    for member in selected() {
        let is_current = is_resuming && !member.is_pending && !member.has_changes;
        let action = if !member.process.is_running() {
            Action::Start
        } else if scope != Scope::StoppedNodes && !is_current {
            restart_action(member, brokers)
        } else if member.is_unconfirmed {
            Action::Confirm
        } else {
            continue;
        };
        let shared_step = steps.iter_mut().filter(|step| step.action == action).find(|step| match action {
            Action::Start | Action::Confirm => true,
            Action::Revive | Action::Repair => false,
            Action::Restart => scope == Scope::EachRack && step.members[0].rack == member.rack,
        });
        match shared_step {
            Some(step) => step.members.push(member),
            None => steps.push(Step { action, members: vec![member] }),
        }
    }
    steps.sort_by_key(|step| step.action);
    steps
}

fn restart_action(member: &Member, brokers: Option<&BrokerList>) -> Action {
    match brokers.and_then(|list| list.find(member.id)) {
        _ if member.process != ProcessState::Ready => Action::Revive,
        Some(broker) if !broker.is_active() => Action::Revive,
        Some(broker) if !broker.is_reachable() => Action::Repair,
        Some(broker) if broker.in_sync < broker.replicas || !broker.failed_directories().is_empty() => {
            Action::Repair
        }
        _ => Action::Restart,
    }
}
