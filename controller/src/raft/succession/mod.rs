//! Gives a voter's vote to the new metadata directory of its node (ADR 3): collects claims, probes the controllers,
//! and takes the steps that `plan` decides. Nothing is sent while no vote is claimed.

mod plan;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::ChangeMembers;
use vltava_access::log_automatic_change;
use vltava_model::DirectoryId;
use vltava_proto::levels;
use vltava_proto::v1::{EndedRepair, RepairKind};
use vltava_raft_store::{VoterId, VoterNode};

use self::plan::{
    SuccessionInput, SuccessionObstacle, SuccessionStep, VoteClaimant, VoterSightings, VoterSuccession,
};
use super::membership::{Members, has_caught_up, incoming_successor};
use super::vote_claims::{CLAIMS_MAX, SuccessionInbox};
use crate::active_term::ActiveTerm;
use crate::decide::retire_voters::VoterRetirement;
use crate::queue::{Queue, QueueError};
use crate::timing::Timing;

const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const BUSY_INTERVAL: Duration = Duration::from_millis(250);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs until it is dropped at the end of the term.
pub(crate) async fn run(members: &Members, queue: &Queue, active_term: &ActiveTerm, timing: &Timing) {
    // It is from an earlier term.
    members.take_inbox();
    members.set_renewals(BTreeSet::new());
    let mut task = SuccessionTask { members, queue, active_term, timing, seen: VoterSightings::default() };
    loop {
        task.read_inbox();
        task.probe().await;
        if let Err(error) = task.advance().await {
            tracing::warn!(
                %error,
                "a change of voters could not be completed yet: retrying. Check with `vltava quorum describe` \
                 that the voters are running"
            );
            tokio::time::sleep(IDLE_INTERVAL).await;
        }
        tokio::time::sleep(if task.seen.claimants.is_empty() { IDLE_INTERVAL } else { BUSY_INTERVAL }).await;
    }
}

struct SuccessionTask<'a> {
    members: &'a Members,
    queue: &'a Queue,
    active_term: &'a ActiveTerm,
    timing: &'a Timing,
    seen: VoterSightings,
}

impl SuccessionTask<'_> {
    fn read_inbox(&mut self) {
        let SuccessionInbox { claims, callers } = self.members.take_inbox();
        let now = self.active_term.now();
        let voters = self.members.voters();
        let lifetime = plan::claim_lifetime(self.timing.session().session_timeout);
        let claimants = &mut self.seen.claimants;
        for (id, claim) in claims {
            if claimants.len() < CLAIMS_MAX || claimants.contains_key(&id) {
                let since = claimants.get(&id).map_or(now, |known| known.since);
                let answers_at = BTreeSet::new();
                claimants.insert(
                    id,
                    VoteClaimant {
                        claim,
                        since,
                        heard_at: now,
                        answers_at,
                        has_voted: false,
                        is_compatible: false,
                    },
                );
            }
        }
        claimants.retain(|id, it| {
            now < it.heard_at + lifetime && voters.iter().any(|voter| voter.node == id.node && voter != id)
        });
        self.seen.voters_heard_at.extend(callers.into_iter().map(|id| (id, now)));
        self.seen.voters_heard_at.retain(|id, _| voters.contains(id));
    }

    /// Asks who runs at every known address of the voters and the claimants.
    async fn probe(&mut self) {
        if self.seen.claimants.is_empty() {
            return;
        }
        let peers = self.members.peers();
        let voters = self.input().voters;
        let mut addresses: BTreeSet<String> =
            voters.iter().flat_map(|(id, recorded)| peers.addresses().candidates(*id, recorded)).collect();
        for claimant in self.seen.claimants.values_mut() {
            claimant.answers_at.clear();
            addresses.insert(claimant.claim.address.clone());
        }
        let responses = peers.identify_all(addresses.iter().cloned().collect(), PROBE_TIMEOUT).await;
        let now = self.active_term.now();
        let level = self.timing.image().level();
        self.seen.live_voters = BTreeSet::from([peers.local().voter]);
        for (address, response) in addresses.into_iter().zip(responses) {
            let Ok(response) = response else { continue };
            let Some(directory) = DirectoryId::from_slice(&response.directory_id) else { continue };
            let id = VoterId::new(response.node_id, directory.get());
            if voters.contains_key(&id) {
                self.seen.live_voters.insert(id);
            } else if let Some(claimant) = self.seen.claimants.get_mut(&id) {
                claimant.heard_at = now;
                claimant.answers_at.insert(address);
                claimant.is_compatible = levels(response.levels).incompatibility(level).is_none();
                claimant.has_voted =
                    response.voters.iter().any(|it| it.directory_id == response.directory_id);
            }
        }
        self.seen.voters_heard_at.extend(self.seen.live_voters.iter().map(|id| (*id, now)));
    }

    fn input(&self) -> SuccessionInput {
        let image = self.timing.image();
        let metrics = self.members.metrics();
        let membership = metrics.membership_config.membership();
        let with_address = |id: VoterId| Some((id, membership.get_node(&id)?.address.clone()));
        SuccessionInput {
            mode: self.timing.healing_in(&image).mode,
            now: self.active_term.now(),
            session_timeout: self.timing.session_in(&image).session_timeout,
            voters: membership.voter_ids().filter_map(with_address).collect(),
            observers: membership.non_write_voter_ids().collect(),
            caught_up: membership.non_write_voter_ids().filter(|id| has_caught_up(&metrics, *id)).collect(),
            retired: image.healing().retired_voters.clone(),
        }
    }

    /// Takes at most one step, so that each follows fresh probes.
    async fn advance(&self) -> Result<(), QueueError> {
        let Some(_guard) = self.members.try_lock() else { return Ok(()) };
        if self.members.is_joint() {
            // In every mode: the change may be an administrator's, and the quorum needs both majorities until it ends.
            let successor = incoming_successor(&self.members.metrics());
            self.members.complete_joint_change().await?;
            return match successor {
                Some(new) => self.record_swap(new, Duration::ZERO).await,
                None => Ok(()),
            };
        }
        let input = self.input();
        let successions = plan::plan(&input, &self.seen);
        self.active_term
            .healing
            .set_voter_repairs(successions.iter().map(VoterSuccession::to_repair).collect());
        let renewing = successions.iter().filter(|it| it.step == Err(SuccessionObstacle::Renewing));
        self.members.set_renewals(renewing.map(|it| it.new).collect());
        let abandoned = plan::abandoned_observers(&input, &self.seen);
        if !abandoned.is_empty() {
            self.members.change(ChangeMembers::RemoveNodes(abandoned.clone()), true).await?;
            for id in abandoned {
                log_change(id, "has disappeared, and is no observer any more");
            }
            return Ok(());
        }
        let next = successions.iter().find_map(|it| Some((it, it.step.ok()?)));
        match next {
            Some((succession, step)) => self.take_step(succession, step).await,
            None => Ok(()),
        }
    }

    async fn take_step(&self, succession: &VoterSuccession, step: SuccessionStep) -> Result<(), QueueError> {
        let VoterSuccession { old, new, ref address, since, .. } = *succession;
        match step {
            SuccessionStep::Admit => {
                // The config file may still name the old machine.
                self.members.peers().addresses().confirm(new, address);
                let nodes = BTreeMap::from([(new, VoterNode { address: address.clone() })]);
                self.members.change(ChangeMembers::AddNodes(nodes), true).await?;
                log_change(new, &format!("is an observer at {address}"));
                Ok(())
            }
            SuccessionStep::Retire => {
                self.members.record_retirement(old, Some(VoterRetirement::SucceededBy(new))).await
            }
            SuccessionStep::Swap => {
                let voters =
                    self.members.voters().into_iter().map(|id| if id == old { new } else { id }).collect();
                self.members.change(ChangeMembers::ReplaceAllVoters(voters), false).await?;
                self.record_swap(new, since).await
            }
        }
    }

    async fn record_swap(&self, new: VoterId, since: Duration) -> Result<(), QueueError> {
        log_change(new, "has taken over the vote of the former directory");
        let duration = self.active_term.now().saturating_sub(since);
        let ended = EndedRepair {
            kind: RepairKind::EmptyVoter.into(),
            node_id: Some(new.node),
            is_complete: true,
            duration_ms: u64::try_from(duration.as_millis()).unwrap_or(u64::MAX),
            ..EndedRepair::default()
        };
        crate::healing::record_ended(self.queue, ended).await
    }
}

fn log_change(member: VoterId, change: &str) {
    let directory = DirectoryId::new(member.directory);
    log_automatic_change(&format!("controller {}", member.node), &format!("directory {directory} {change}"));
}
