//! Asks the cluster by running `vltava` on its nodes.

use std::cell::Cell;

use serde::de::DeserializeOwned;

use super::{Fleet, Member, ProcessState};
use crate::program::ProgramOutput;
use crate::reports::{BrokerList, ClusterReport, HealthReport, StopReport};
use crate::{DeployError, DeployResult, Progress};

const EXIT_NOT_FOUND: i32 = 3;
pub const EXIT_UNAVAILABLE: i32 = 5;

pub struct Cluster<'a> {
    fleet: &'a dyn Fleet,
    /// The ready nodes come first.
    peers: Vec<u32>,
    /// Advances after each bad answer, which may be the fault of the peer that gave it.
    turn: Cell<usize>,
}

impl<'a> Cluster<'a> {
    pub fn new(fleet: &'a dyn Fleet, members: &[Member]) -> Self {
        let mut peers: Vec<_> = members.iter().collect();
        peers.sort_by_key(|member| member.process != ProcessState::Ready);
        Self { fleet, peers: peers.iter().map(|member| member.id).collect(), turn: Cell::new(0) }
    }

    /// Runs a command on one node, if possible on none of `avoided`.
    fn run_avoiding(&self, avoided: &[u32], command: &str) -> DeployResult<ProgramOutput> {
        let mut peers = self.peers.clone();
        peers.sort_by_key(|peer| avoided.contains(peer));
        let peer = peers.iter().cycle().nth(self.turn.get());
        let peer = peer.ok_or_else(|| DeployError::Failed("no node can be reached".into()))?;
        let output = self.fleet.run_vltava(*peer, &command.split_whitespace().collect::<Vec<_>>());
        if !output.as_ref().is_ok_and(|output| output.code == Some(0)) {
            self.turn.set(self.turn.get() + 1);
        }
        output
    }

    pub fn run(&self, command: &str) -> DeployResult<String> {
        self.run_avoiding(&[], command)?.require_success(&format!("`vltava {command}` failed"))
    }

    /// Asks a second node if the first one has no answer.
    pub fn query<T: DeserializeOwned>(&self, command: &str) -> DeployResult<T> {
        let ask = || self.run_avoiding(&[], &format!("{command} --timeout 5s --output json"))?.parse_json();
        ask().or_else(|_| ask())
    }

    /// Returns `None`, with a note, if no node reports it.
    pub fn feature_level(&self, progress: Progress) -> Option<u32> {
        let report = self.query::<ClusterReport>("cluster describe");
        report
            .inspect_err(|error| progress.note(format!("the feature level is unknown: {error}")))
            .ok()?
            .feature_level()
    }

    /// Also has a peer call the `probed` brokers at their advertised addresses, because the broker that supplies the list
    /// always reaches itself.
    pub fn list_brokers(&self, probed: &[u32]) -> DeployResult<BrokerList> {
        let mut list: BrokerList = self.query("brokers list")?;
        for broker in list.brokers.iter_mut().filter(|it| it.is_reachable() && probed.contains(&it.id)) {
            let Some(address) = broker.endpoints.iter().find_map(|it| it.strip_prefix("GRPC://")) else {
                continue;
            };
            let output = self
                .run_avoiding(&[broker.id], &format!("cluster describe --server {address} --timeout 5s"))?;
            if output.code == Some(EXIT_UNAVAILABLE) {
                broker.log_dirs = None;
            }
        }
        Ok(list)
    }

    pub fn require_health(&self) -> DeployResult {
        let report: HealthReport = self.query("cluster health --wait")?;
        report.problems.first().map_or(Ok(()), |problem| Err(DeployError::Failed(problem.to_string())))
    }

    pub fn check_stop(&self, nodes: &[u32], accepts_pauses: bool) -> DeployResult<StopReport> {
        let ids = nodes.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
        let pauses = if accepts_pauses { "--accept-pauses" } else { "" };
        let command =
            format!("cluster health --before-stop {ids} {pauses} --wait --timeout 5s --output json");
        let output = self.run_avoiding(nodes, &command)?;
        match output.code {
            // A node that has never joined cannot be missed.
            Some(EXIT_NOT_FOUND) if nodes.len() == 1 => Ok(StopReport::default()),
            _ => output.parse_json(),
        }
    }
}
