//! Which controllers can vote.

use std::collections::BTreeSet;

use vltava_model::DirectoryId;
use vltava_proto::v1::{DescribeQuorumResponse, QuorumReplica, RepairKind};

use super::{Count, FaultTolerance, Problem, named_nodes};
use crate::healing::HealingStatus;

/// The kind of the problem that no controller is active.
pub(super) const NO_LEADER: &str = "quorum";

/// A controller that is further behind, in log entries, does not count as a healthy voter.
const LAG_MAX: u64 = 1_000;

/// The voters of the controller quorum.
pub(super) struct Quorum {
    pub leader: Option<u32>,
    voters: Vec<Voter>,
}

struct Voter {
    id: u32,
    address: String,
    directory: String,
    fault: Option<VoterFault>,
}

/// Why a controller can't vote.
enum VoterFault {
    /// It does not respond, for this reason.
    Unreachable(String),
    /// The disk was replaced: a controller with this directory id responds at its address.
    DiskReplaced(String),
    /// It lacks entries that it had stored.
    Reverted,
    /// It refuses a leader that lacks entries which it has committed.
    Outvoted,
    /// The number of missing log entries.
    Behind(u64),
}

impl VoterFault {
    fn of(voter: &QuorumReplica) -> Option<Self> {
        if let Some(why) = &voter.silence {
            // During a rolling upgrade, nodes of 0.6.0 say so only with this text, and the wrong remedy could lose metadata.
            let is_outvoted =
                voter.is_outvoted || why.contains("it was outvoted by controllers that lack metadata");
            return Some(if is_outvoted { Self::Outvoted } else { Self::Unreachable(why.clone()) });
        }
        if !voter.answering_directory_id.is_empty() {
            return Some(Self::DiskReplaced(directory(&voter.answering_directory_id)));
        }
        if voter.log_end_offset.is_some() && voter.log_end_offset < voter.stored_offset {
            return Some(Self::Reverted);
        }
        voter.lag.filter(|lag| *lag > LAG_MAX).map(Self::Behind)
    }
}

fn directory(id: &[u8]) -> String {
    DirectoryId::from_slice(id).map(|id| id.to_string()).unwrap_or_default()
}

impl Quorum {
    pub fn of(quorum: &DescribeQuorumResponse) -> Self {
        let voter = |voter: &QuorumReplica| Voter {
            id: voter.id,
            address: voter.address.clone(),
            directory: directory(&voter.directory_id),
            // A leader reports how far it has compared the logs, and not where they end.
            fault: VoterFault::of(voter)
                .filter(|it| quorum.leader_id.is_none() || !matches!(it, VoterFault::Reverted)),
        };
        Self { leader: quorum.leader_id, voters: quorum.voters.iter().map(voter).collect() }
    }

    pub fn count(&self) -> Count {
        Count { all: self.voters.len(), healthy: self.healthy_voters().count() }
    }

    /// The votes of a majority.
    pub fn majority(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// The controllers that can vote now.
    pub fn healthy_voters(&self) -> impl Iterator<Item = u32> {
        self.voters.iter().filter(|voter| voter.fault.is_none()).map(|voter| voter.id)
    }

    /// Says how few voters would be left, if losing these nodes would leave no majority.
    pub fn shortfall_without(&self, nodes: &BTreeSet<u32>) -> Option<String> {
        let Count { all, healthy } = self.count();
        let needed = self.majority();
        let left = self.healthy_voters().filter(|voter| !nodes.contains(voter)).count();
        (left < healthy && left < needed)
            .then(|| format!("{left} of {all} controllers would be left, and {needed} are needed"))
    }

    /// How many controllers may fail before the quorum has no majority.
    pub fn tolerance(&self) -> Option<FaultTolerance> {
        let (all, working, needed) = (self.voters.len(), self.healthy_voters().count(), self.majority());
        let limit = match all {
            1 => "there is one controller".to_owned(),
            _ => format!("{working} of {all} controllers can vote, and {needed} are needed"),
        };
        (all > 0).then(|| FaultTolerance { nodes: working.saturating_sub(needed), limit })
    }

    /// The controllers that can't be reached because a certificate has expired.
    pub fn with_expired_certificate(&self) -> BTreeSet<u32> {
        let is_expired =
            |voter: &&Voter| matches!(&voter.fault, Some(VoterFault::Unreachable(why)) if is_expiry(why));
        self.voters.iter().filter(is_expired).map(|voter| voter.id).collect()
    }

    /// The controllers that can't vote, then the lack of a leader.
    pub fn problems(&self, healing: Option<&HealingStatus>) -> Vec<Problem> {
        let mut problems: Vec<Problem> = self
            .voters
            .iter()
            .filter_map(|voter| Some(voter.problem(voter.fault.as_ref()?, self.leader.is_some(), healing)))
            .collect();
        if self.leader.is_none() && self.voters.is_empty() {
            problems.push(Problem::refusing(
                NO_LEADER,
                "no controller is active, and none reports a quorum",
                "start the controllers: a new cluster forms only when all of its voters are running",
            ));
        } else if self.leader.is_none() {
            let (all, needed) = (self.voters.len(), self.majority());
            let what = format!(
                "no controller is active: {} of {all} answer, {needed} are needed",
                self.healthy_voters().count()
            );
            problems.push(Problem::refusing(NO_LEADER, what, self.remedy_without_leader()));
        }
        problems
    }

    /// No command changes the voters without a quorum, so only their own directories can restore it.
    fn remedy_without_leader(&self) -> String {
        let is_replaced = |voter: &&Voter| matches!(voter.fault, Some(VoterFault::DiskReplaced(_)));
        let replaced: BTreeSet<u32> = self.voters.iter().filter(is_replaced).map(|voter| voter.id).collect();
        let lacking = self.majority().saturating_sub(self.voters.len() - replaced.len());
        if self.voters.iter().all(|voter| voter.fault.is_none()) {
            "see the controllers' logs: they say why they do not reach one another".to_owned()
        } else if lacking == 0 {
            "start the controllers that do not answer, or fix what keeps them from voting".to_owned()
        } else {
            format!(
                "bring back the former metadata directories of {}, at least {lacking}; if they no longer exist, nothing can \
                 restore this quorum: leave the surviving brokers running, consume the records that they still serve, and \
                 restore a backup into a new cluster with other data directories",
                named_nodes("controller", &replaced)
            )
        }
    }
}

impl Voter {
    fn problem(&self, fault: &VoterFault, has_leader: bool, healing: Option<&HealingStatus>) -> Problem {
        let Self { id, address, directory, .. } = self;
        let (what, remedy) = match fault {
            VoterFault::Unreachable(why) => {
                // A removed voter never regains its vote automatically.
                let replace = match healing.is_some_and(HealingStatus::is_on) {
                    true => format!("start another one with node.id = {id} and an empty disk, or "),
                    false => String::new(),
                };
                let remedy = match is_expiry(why) {
                    true => RENEW_CERTIFICATES.to_owned(),
                    false if !has_leader => "start it with its own metadata directory: `systemctl start vltava` on its \
                                             machine, or see its log there; if it is running, check its network"
                        .to_owned(),
                    false => format!(
                        "start it: `systemctl start vltava` on its machine, or see its log there; if it is \
                         running, check its network; if the machine is lost, {replace}remove it from the quorum: \
                         `vltava quorum remove {id}`"
                    ),
                };
                (format!("controller {id} at {address} does not answer ({why})"), remedy)
            }
            VoterFault::DiskReplaced(new) => (
                format!(
                    "controller {id} at {address} can't vote: its disk was replaced, and the vote is that of the old one (directory id \
                     {directory}, now {new})"
                ),
                match healing.is_some_and(|it| it.is_repairing(RepairKind::EmptyVoter, *id)) {
                    _ if !has_leader => format!(
                        "start it with the metadata directory whose file `identity` has directory.id={directory}: its volume \
                         may not be mounted, or another volume may be mounted over it"
                    ),
                    true => "wait for self-healing to restore its vote: `vltava healing status`".to_owned(),
                    false => format!(
                        "give its vote to the new disk: `vltava quorum remove {id} --directory-id {directory}`, \
                         then `vltava quorum add {id}@{address}`"
                    ),
                },
            ),
            VoterFault::Reverted => (
                format!("controller {id} at {address} can't vote: its disk was reverted to an older state"),
                "start all other voters, and restart those that run: it then starts over like an empty one"
                    .to_owned(),
            ),
            VoterFault::Outvoted => (
                format!(
                    "controller {id} at {address} can't vote: it was outvoted by controllers that lack metadata, as after \
                     their disks were reverted"
                ),
                "keep its disk, which may have the only copy of that metadata, and see \"The controllers have lost metadata\" \
                 in docs/operating/virtual-machines.md"
                    .to_owned(),
            ),
            VoterFault::Behind(lag) => (
                format!("controller {id} at {address} lacks {lag} entries of the metadata log"),
                "it catches up by itself: if that takes long, see its log".to_owned(),
            ),
        };
        Problem::new("controller", what, remedy)
    }
}

/// What to do about an expired certificate.
pub(super) const RENEW_CERTIFICATES: &str = "make new certificates with `vltava security renew`, and copy them over the old ones on each node: \
     they take effect within seconds, without a restart";

/// Whether the TLS error of a connection means that a certificate has expired.
pub(super) fn is_expiry(why: &str) -> bool {
    why.to_ascii_lowercase().contains("expired")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_that_has_not_formed_asks_for_all_voters() {
        let problems = Quorum::of(&DescribeQuorumResponse::default()).problems(None);
        assert!(matches!(&problems[..], [it] if it.remedy.contains("all of its voters")), "{problems:?}");
    }
}
