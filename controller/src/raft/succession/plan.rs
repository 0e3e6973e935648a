//! Decides whether a new metadata directory takes over the vote of its node. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use vltava_healing::repair_subject;
use vltava_model::DirectoryId;
use vltava_model::configs::HealingMode;
use vltava_model::seeded::{SeededBug, seeded};
use vltava_proto::v1::{Repair, RepairKind, RepairState, RetiredVoter};
use vltava_raft_store::VoterId;

use crate::decide::retire_voters::{VoterRetirement, retirement_of};
use crate::raft::vote_claims::VoteClaim;

/// A process repeats its claim every second, so a shorter silence proves nothing.
const SILENCE_MIN: Duration = Duration::from_secs(2);

/// A controller that runs with a voter's node id and another directory.
#[derive(Clone, Debug)]
pub(super) struct VoteClaimant {
    pub claim: VoteClaim,
    /// When it first claimed the vote in this term. The voter has been probed since then.
    pub since: Duration,
    pub heard_at: Duration,
    /// Where it answered the latest probes.
    pub answers_at: BTreeSet<String>,
    /// Whether its own log names it as a voter, which reveals an old disk whose retirement is not recorded.
    pub has_voted: bool,
    /// Whether its release supports the cluster's feature level.
    pub is_compatible: bool,
}

/// What the active controller has seen in its term, on the session clock.
#[derive(Debug, Default)]
pub(super) struct VoterSightings {
    pub claimants: BTreeMap<VoterId, VoteClaimant>,
    pub voters_heard_at: BTreeMap<VoterId, Duration>,
    /// The voters that answered the latest probes.
    pub live_voters: BTreeSet<VoterId>,
}

/// The committed state. The quorum is not in joint consensus.
#[derive(Debug)]
pub(super) struct SuccessionInput {
    pub mode: HealingMode,
    pub now: Duration,
    pub session_timeout: Duration,
    /// With their recorded addresses.
    pub voters: BTreeMap<VoterId, String>,
    pub observers: BTreeSet<VoterId>,
    pub caught_up: BTreeSet<VoterId>,
    pub retired: Vec<RetiredVoter>,
}

/// The next step for a voter whose vote is claimed.
#[derive(Debug)]
pub(super) struct VoterSuccession {
    pub old: VoterId,
    pub new: VoterId,
    /// Where the new directory is expected.
    pub address: String,
    pub since: Duration,
    pub step: Result<SuccessionStep, SuccessionObstacle>,
}

/// In order. Every condition is checked again before each step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SuccessionStep {
    Admit,
    Retire,
    Swap,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SuccessionObstacle {
    /// This directory is live too.
    SecondProcess(VoterId),
    FormerVoter,
    /// It is a directory whose vote was given to another, and has been told to take a new identity.
    Renewing,
    RemovedByAdministrator,
    Unreachable,
    IncompatibleRelease,
    UnknownAddress,
    NoMajority,
    OnlyAdvised,
    CatchingUp,
    /// The old directory must stay silent for this much longer.
    Silence(Duration),
}

pub(super) fn plan(input: &SuccessionInput, seen: &VoterSightings) -> Vec<VoterSuccession> {
    if input.mode == HealingMode::Off {
        return Vec::new();
    }
    let succession = |(old, recorded): (&VoterId, &String)| {
        let claimants = seen.claimants.iter().filter(|(new, _)| new.node == old.node && *new != old);
        let (new, claimant) = claimants.max_by_key(|(_, it)| it.heard_at)?;
        let VoteClaimant { claim, answers_at, .. } = claimant;
        let address = answers_at.get(recorded).or(answers_at.get(&claim.address)).or(answers_at.first());
        let address = address.unwrap_or(&claim.address).clone();
        let step = next_step(input, seen, *old, *new);
        Some(VoterSuccession { old: *old, new: *new, address, since: claimant.since, step })
    };
    input.voters.iter().filter_map(succession).collect()
}

fn next_step(
    input: &SuccessionInput,
    seen: &VoterSightings,
    old: VoterId,
    new: VoterId,
) -> Result<SuccessionStep, SuccessionObstacle> {
    let claimant = &seen.claimants[&new];
    let silence = input.session_timeout.max(SILENCE_MIN);
    let rivals = seen.claimants.iter().filter(|(id, _)| id.node == new.node && **id != new);
    let mut rivals =
        rivals.map(|(id, it)| (id, &it.heard_at)).chain(seen.voters_heard_at.get_key_value(&old));
    if let Some((rival, _)) = rivals.find(|(_, at)| **at > claimant.since && input.now < **at + silence) {
        return Err(SuccessionObstacle::SecondProcess(*rival));
    }
    let retirement = retirement_of(&input.retired, old);
    // The log of a chosen successor may contain a swap that was never committed.
    let is_chosen = retirement == Some(VoterRetirement::SucceededBy(new));
    let is_trusted = claimant.claim.is_authenticated || claimant.answers_at.contains(&input.voters[&old]);
    let live = input.voters.keys().filter(|id| **id != old && seen.live_voters.contains(*id)).count();
    let remaining = (claimant.since + silence).saturating_sub(input.now);
    let own_retirement = retirement_of(&input.retired, new);
    let has_returned = matches!(own_retirement, Some(VoterRetirement::SucceededBy(_)))
        && !seeded(SeededBug::BarsReturnedVolume);
    // A returned directory meets the conditions of an empty one before it gives up its state.
    if !has_returned && (own_retirement.is_some() || (claimant.has_voted && !is_chosen)) {
        Err(SuccessionObstacle::FormerVoter)
    } else if retirement == Some(VoterRetirement::Removed) {
        Err(SuccessionObstacle::RemovedByAdministrator)
    } else if claimant.answers_at.is_empty() {
        Err(SuccessionObstacle::Unreachable)
    } else if !claimant.is_compatible {
        Err(SuccessionObstacle::IncompatibleRelease)
    } else if !is_trusted {
        Err(SuccessionObstacle::UnknownAddress)
    } else if live <= input.voters.len() / 2 {
        Err(SuccessionObstacle::NoMajority)
    } else if input.mode != HealingMode::On {
        Err(SuccessionObstacle::OnlyAdvised)
    } else if has_returned {
        Err(SuccessionObstacle::Renewing)
    } else if !input.observers.contains(&new) {
        Ok(SuccessionStep::Admit)
    } else if !input.caught_up.contains(&new) {
        Err(SuccessionObstacle::CatchingUp)
    } else if !remaining.is_zero() {
        Err(SuccessionObstacle::Silence(remaining))
    } else if is_chosen {
        Ok(SuccessionStep::Swap)
    } else {
        Ok(SuccessionStep::Retire)
    }
}

/// How long a silent claimant is remembered: longer than it can stop a rival.
pub(super) fn claim_lifetime(session_timeout: Duration) -> Duration {
    session_timeout.max(SILENCE_MIN) * 2
}

/// Observers that were admitted for a succession, and have disappeared.
pub(super) fn abandoned_observers(input: &SuccessionInput, seen: &VoterSightings) -> BTreeSet<VoterId> {
    // Claims do not survive a failover, so a new term waits for them.
    if input.mode != HealingMode::On || input.now < claim_lifetime(input.session_timeout) {
        return BTreeSet::new();
    }
    let silent = input.observers.iter().filter(|id| !seen.claimants.contains_key(*id));
    silent.filter(|id| input.voters.keys().any(|voter| voter.node == id.node)).copied().collect()
}

impl VoterSuccession {
    pub fn to_repair(&self) -> Repair {
        let (state, description) = self.describe();
        let starts_in_ms = match self.step {
            Err(SuccessionObstacle::Silence(remaining)) => u64::try_from(remaining.as_millis()).ok(),
            _ => None,
        };
        Repair {
            kind: RepairKind::EmptyVoter.into(),
            node_id: Some(self.old.node),
            state: state.into(),
            description,
            starts_in_ms,
            ..Repair::default()
        }
    }

    fn describe(&self) -> (RepairState, String) {
        let node = self.old.node;
        let address = &self.address;
        let old = DirectoryId::new(self.old.directory);
        let new = DirectoryId::new(self.new.directory);
        let subject = repair_subject(RepairKind::EmptyVoter, Some(node));
        let commands = format!(
            "To give it the vote, run `vltava quorum remove {node} --directory-id {old}`, then `vltava quorum \
             add {node}@{address}`."
        );
        let Err(obstacle) = self.step else {
            return (RepairState::Running, format!("{subject}. It is taking over the old directory's vote."));
        };
        match obstacle {
            SuccessionObstacle::SecondProcess(rival) => (
                RepairState::Unsafe,
                format!(
                    "Two processes run as controller {node}: directory {new} at {address}, and directory {}. \
                     The vote stays with {old}. Stop one of them, or give it another `node.id`.",
                    DirectoryId::new(rival.directory)
                ),
            ),
            SuccessionObstacle::FormerVoter => (
                RepairState::Unsafe,
                format!(
                    "Controller {node} runs with directory {new}, which has lost its vote to directory {old}. Start it \
                     with that directory if it still exists. {commands}"
                ),
            ),
            SuccessionObstacle::Renewing => (
                RepairState::Running,
                format!(
                    "Controller {node} is back with its former directory {new}, and starts over like an empty one."
                ),
            ),
            SuccessionObstacle::RemovedByAdministrator => (
                RepairState::Overridden,
                format!("{subject}, but an administrator has begun to remove this voter. {commands}"),
            ),
            SuccessionObstacle::Unreachable => (
                RepairState::Unsafe,
                format!(
                    "{subject}, and does not answer at {address}. Check that it runs and can be reached."
                ),
            ),
            SuccessionObstacle::IncompatibleRelease => (
                RepairState::Unsafe,
                format!("{subject}, but does not support the feature level. Install the cluster's release."),
            ),
            SuccessionObstacle::UnknownAddress => (
                RepairState::Unsafe,
                format!(
                    "{subject}, but has neither the voter's address nor a node's credentials. {commands}"
                ),
            ),
            SuccessionObstacle::NoMajority => (
                RepairState::Unsafe,
                format!(
                    "{subject}, but no majority of the voters answers without it. Start the other voters."
                ),
            ),
            SuccessionObstacle::OnlyAdvised => (RepairState::Advised, format!("{subject}. {commands}")),
            SuccessionObstacle::CatchingUp => {
                (RepairState::Running, format!("{subject}. It is copying the metadata log as an observer."))
            }
            SuccessionObstacle::Silence(_) => (
                RepairState::Delayed,
                format!("{subject}. It votes once the old directory has been silent for a session timeout."),
            ),
        }
    }
}
