//! The rolling restart. `plan` orders the nodes, this module guards each step, and a [`Fleet`] performs it.

mod cluster;
mod plan;

use vltava_model::Level;

pub use self::cluster::{Cluster, EXIT_UNAVAILABLE};
use self::plan::{Action, Step};
pub use self::plan::{Member, ProcessState, Scope};
use crate::error::refuse_if_any;
use crate::program::ProgramOutput;
use crate::reports::{Broker, BrokerList};
use crate::{DeployError, DeployResult, Progress};

/// The machines or pods that run the nodes.
pub trait Fleet {
    fn run_vltava(&self, node: u32, arguments: &[&str]) -> DeployResult<ProgramOutput>;

    fn process_state(&self, node: u32) -> DeployResult<ProcessState>;

    /// Records the current processes of these nodes, so that a later run finds them [`Member::is_pending`].
    fn record_pending(&self, nodes: &[u32]) -> DeployResult;

    /// Ends the old processes, and starts new ones with the new files. Does not wait for readiness.
    fn restart(&self, nodes: &[u32]) -> DeployResult;

    /// Discards what [`Fleet::recover`] would have needed.
    fn confirm(&self, node: u32) -> DeployResult;

    /// Undoes a failed restart as far as possible, and returns what the operator needs to know.
    fn recover(&self, node: u32) -> DeployResult<String>;

    /// Explains how to restart these nodes although the cluster cannot spare them, or is unhealthy.
    fn describe_override(&self, nodes: &[u32]) -> String;
}

pub struct Rollout<'a> {
    pub fleet: &'a dyn Fleet,
    pub members: &'a [Member],
    pub scope: Scope,
    pub accepts_pauses: bool,
    /// Lets healthy nodes restart in a cluster that was unhealthy before, because that may be the remedy.
    pub accepts_unhealthy_cluster: bool,
    pub progress: Progress,
}

/// Why nodes of this release cannot join a cluster at this feature level, if they cannot.
pub fn check_level(level: u32) -> Option<String> {
    (level < Level::LOWEST.get()).then(|| {
        format!(
            "the cluster is at feature level {level}, and releases after 0.6.0 need level {}: roll out 0.6.0 with that \
             release's tools first, and run `vltava upgrade finalize`",
            Level::LOWEST
        )
    })
}

impl Rollout<'_> {
    pub fn run(&self) -> DeployResult {
        let cluster = Cluster::new(self.fleet, self.members);
        let brokers = self.list_brokers(&cluster);
        let steps = plan::plan(self.members, brokers.as_ref(), self.scope);
        self.report_skipped(&steps);
        if brokers.is_some() {
            self.refuse_permanent_obstacles(&cluster, &steps)?;
        }
        let needs_health = !self.accepts_unhealthy_cluster || cluster.require_health().is_ok();
        let mut unrecorded: Vec<u32> =
            steps.iter().filter(|step| step.stops_nodes()).flat_map(Step::ids).collect();
        for step in &steps {
            if step.stops_nodes() {
                self.wait_for_stop(&cluster, step, needs_health)
                    .map_err(|error| error.with_remedy(&self.fleet.describe_override(&step.ids())))?;
            }
            // This follows the first guard, so that a refused rollout leaves no trace.
            if !unrecorded.is_empty() {
                self.fleet.record_pending(&std::mem::take(&mut unrecorded))?;
            }
            if step.action != Action::Confirm {
                self.fleet.restart(&step.ids())?;
            }
            self.settle(&cluster, step, brokers.as_ref())?;
        }
        self.wait_for_health(&cluster)
    }

    fn list_brokers(&self, cluster: &Cluster<'_>) -> Option<BrokerList> {
        self.members.iter().find(|member| member.process == ProcessState::Ready)?;
        let brokers = cluster.list_brokers(&Vec::from_iter(self.members.iter().map(|member| member.id)));
        brokers
            .inspect_err(|error| self.progress.note(format!("the brokers' state is unknown: {error}")))
            .ok()
    }

    fn report_skipped(&self, steps: &[Step<'_>]) {
        let planned: Vec<u32> = steps.iter().flat_map(Step::ids).collect();
        for member in self.members {
            if self.scope != Scope::StoppedNodes && member.is_selected && !planned.contains(&member.id) {
                self.progress
                    .report(format!("{} is skipped: it has restarted since this rollout began", member.name));
            }
        }
    }

    fn refuse_permanent_obstacles(&self, cluster: &Cluster<'_>, steps: &[Step<'_>]) -> DeployResult {
        let mut reasons = Vec::new();
        // An obstacle for a healthy node must not keep an unhealthy one from being repaired.
        for step in steps.iter().take_while(|step| step.action == Action::Restart) {
            let goal = format!("the cluster says whether {} may stop", step.name());
            let report =
                self.progress.wait_until(&goal, || cluster.check_stop(&step.ids(), self.accepts_pauses))?;
            let permanent = report.obstacles.iter().filter(|obstacle| obstacle.passes == Some(false));
            reasons.extend(permanent.map(|obstacle| format!("{} may not stop: {obstacle}", step.name())));
        }
        refuse_if_any(reasons)
    }

    fn wait_for_health(&self, cluster: &Cluster<'_>) -> DeployResult {
        self.progress.wait_until("the cluster is healthy", || cluster.require_health())
    }

    fn wait_for_stop(&self, cluster: &Cluster<'_>, step: &Step<'_>, needs_health: bool) -> DeployResult {
        if needs_health && step.action == Action::Restart {
            self.wait_for_health(cluster)?;
        }
        let report = self.progress.wait_until(&format!("{} may stop", step.name()), || {
            let report = cluster.check_stop(&step.ids(), self.accepts_pauses)?;
            match report.obstacles.iter().find(|obstacle| obstacle.passes != Some(false)) {
                Some(obstacle) => Err(DeployError::Failed(obstacle.to_string())),
                None => Ok(report),
            }
        })?;
        if let Some(obstacle) = report.obstacles.first() {
            return Err(DeployError::Failed(format!("{} may not stop: {obstacle}", step.name())));
        }
        for pause in report.pauses {
            self.progress.note(format!("while {} restarts, {}", step.name(), pause.what));
        }
        Ok(())
    }

    /// Confirms or recovers every node of a step, also after one of them has failed.
    fn settle(&self, cluster: &Cluster<'_>, step: &Step<'_>, before: Option<&BrokerList>) -> DeployResult {
        let mut failures = Vec::new();
        let mut waiting = step.members.clone();
        // The nodes are polled together, because one may be waiting for another that has crashed.
        let result = self.progress.wait_until("the started nodes are ready", || {
            let mut outcome = Ok(());
            for member in std::mem::take(&mut waiting) {
                match self.try_confirm(cluster, member, before) {
                    Ok(Verdict::Works) => {
                        let verb = if step.stops_nodes() { "restarted" } else { "started" };
                        self.progress.report(format!("{} is {verb}", member.name));
                    }
                    Ok(Verdict::Fails(reason)) => failures.push(self.recover(member, &reason)),
                    Err(reason) => {
                        waiting.push(member);
                        outcome = Err(reason);
                    }
                }
            }
            if step.action == Action::Start && !failures.is_empty() { Ok(()) } else { outcome }
        });
        if let Err(timeout) = result {
            failures.push(timeout.to_string());
            if matches!(step.action, Action::Repair | Action::Restart) {
                failures.extend(waiting.iter().map(|member| self.recover(member, "did not become ready")));
            } else {
                // These nodes did not serve before either, and may only lack a quorum or time to copy.
                failures.push(self.fleet.describe_override(&step.ids()));
            }
        }
        if failures.is_empty() { Ok(()) } else { Err(DeployError::Failed(failures.join("\n"))) }
    }

    /// An error means that there is no verdict yet.
    fn try_confirm(
        &self,
        cluster: &Cluster<'_>,
        member: &Member,
        before: Option<&BrokerList>,
    ) -> DeployResult<Verdict> {
        match self.fleet.process_state(member.id)? {
            ProcessState::Ready => {}
            ProcessState::Crashed => return Ok(Verdict::Fails("does not start".into())),
            _ => return Err(DeployError::Failed(format!("{} is not ready", member.name))),
        }
        if let Some(before) = before.and_then(|list| list.find(member.id)).filter(|broker| broker.is_active())
        {
            let brokers = cluster.list_brokers(&[member.id])?;
            if before.is_reachable() && !brokers.find(member.id).is_some_and(Broker::is_reachable) {
                return Err(DeployError::Failed(format!(
                    "{} cannot be reached at its advertised address",
                    member.name
                )));
            }
            let failed = brokers.find(member.id).map(Broker::failed_directories).unwrap_or_default();
            if before.is_reachable() && failed.len() > before.failed_directories().len() {
                return Ok(Verdict::Fails(format!("cannot use {}", failed.join(" and "))));
            }
        }
        self.fleet.confirm(member.id).map(|()| Verdict::Works)
    }

    fn recover(&self, member: &Member, reason: &str) -> String {
        let outcome =
            self.fleet.recover(member.id).unwrap_or_else(|error| format!("Its recovery failed: {error}"));
        format!("{} {reason}, so the rollout has stopped. {outcome}", member.name)
    }
}

enum Verdict {
    Works,
    Fails(String),
}

#[cfg(test)]
mod tests;
