//! Rollouts on a fleet that records what is done to it.

use std::cell::RefCell;
use std::time::Duration;

use serde_json::json;

use super::*;

#[derive(Default)]
struct RecordingFleet {
    /// The cluster is unhealthy until this node restarts.
    lagging: Option<u32>,
    /// The cluster is unhealthy once this node has restarted.
    harmful: Option<u32>,
    crashing: Option<u32>,
    never_ready: Option<u32>,
    losing_disk: Option<u32>,
    unreachable_before_restart: Option<u32>,
    unreachable_after_restart: Option<u32>,
    /// It has a partition's only replica.
    sole_holder: Option<u32>,
    /// It may not stop for now.
    indispensable: Option<u32>,
    events: RefCell<Vec<String>>,
}

impl RecordingFleet {
    fn has_restarted(&self, node: u32) -> bool {
        self.events.borrow().contains(&format!("restart [{node}]"))
    }

    fn is_reachable(&self, node: u32) -> bool {
        Some(node)
            != if self.has_restarted(node) {
                self.unreachable_after_restart
            } else {
                self.unreachable_before_restart
            }
    }

    fn history(&self) -> String {
        self.events.borrow().join(", ")
    }

    fn rollout<'a>(&'a self, members: &'a [Member]) -> Rollout<'a> {
        Rollout {
            fleet: self,
            members,
            scope: Scope::EachNode,
            accepts_pauses: false,
            accepts_unhealthy_cluster: false,
            progress: Progress { on_result: |_| {}, on_note: |_| {}, timeout: Duration::ZERO },
        }
    }
}

impl Fleet for RecordingFleet {
    fn run_vltava(&self, peer: u32, arguments: &[&str]) -> DeployResult<ProgramOutput> {
        let problem = |passes| json!({"what": "a problem", "remedy": "its remedy", "passes": passes});
        let report = match arguments {
            ["brokers", ..] => json!({"brokers": Vec::from_iter((1..=3).map(|id| json!({
                "id": id, "state": "active", "endpoints": [format!("GRPC://{id}")],
                "replicas": 1, "in_sync": u32::from(self.lagging != Some(id)),
                "log_dirs": [{"path": "/disk2", "failed": self.losing_disk == Some(id) && self.has_restarted(id)}],
            })))}),
            [_, _, "--server", address, ..] if !self.is_reachable(address.parse().unwrap()) => {
                return Ok(ProgramOutput {
                    code: Some(EXIT_UNAVAILABLE),
                    stdout: String::new(),
                    stderr: String::new(),
                });
            }
            [_, _, "--before-stop", ids, flags @ ..] => {
                let node = ids.parse().ok();
                assert_ne!(node, Some(peer), "a peer is asked first");
                let pauses = node == self.sole_holder && !flags.contains(&"--accept-pauses");
                let obstacle = (pauses || node == self.indispensable).then(|| problem(!pauses));
                json!({"obstacles": Vec::from_iter(obstacle), "pauses": []})
            }
            _ => {
                let is_unhealthy = self.lagging.is_some_and(|node| !self.has_restarted(node))
                    || self.harmful.is_some_and(|node| self.has_restarted(node));
                json!({"problems": Vec::from_iter(is_unhealthy.then(|| problem(true)))})
            }
        };
        Ok(ProgramOutput { code: Some(0), stdout: report.to_string(), stderr: String::new() })
    }

    fn process_state(&self, node: u32) -> DeployResult<ProcessState> {
        Ok(match Some(node) {
            node if node == self.crashing => ProcessState::Crashed,
            node if node == self.never_ready => ProcessState::NotReady,
            _ => ProcessState::Ready,
        })
    }

    fn record_pending(&self, nodes: &[u32]) -> DeployResult {
        self.events.borrow_mut().push(format!("record {nodes:?}"));
        Ok(())
    }

    fn restart(&self, nodes: &[u32]) -> DeployResult {
        self.events.borrow_mut().push(format!("restart {nodes:?}"));
        Ok(())
    }

    fn confirm(&self, node: u32) -> DeployResult {
        self.events.borrow_mut().push(format!("confirm {node}"));
        Ok(())
    }

    fn recover(&self, node: u32) -> DeployResult<String> {
        self.events.borrow_mut().push(format!("recover {node}"));
        Ok(String::new())
    }

    fn describe_override(&self, nodes: &[u32]) -> String {
        format!("override {nodes:?}")
    }
}

fn members() -> [Member; 3] {
    [1, 2, 3].map(|id| Member { id, process: ProcessState::Ready, is_selected: true, ..Member::default() })
}

fn planned(members: &[Member], scope: Scope) -> String {
    let steps = plan::plan(members, None, scope);
    steps.iter().map(|step| format!("{:?} {:?}", step.action, step.ids())).collect::<Vec<_>>().join(", ")
}

#[test]
fn stopped_nodes_start_together_before_any_node_stops() {
    let mut members = members();
    members[1].process = ProcessState::Crashed;
    members[2].process = ProcessState::Stopped;
    assert_eq!(planned(&members, Scope::EachNode), "Start [2, 3], Restart [1]");
    assert_eq!(planned(&members, Scope::StoppedNodes), "Start [2, 3]");
}

#[test]
fn only_the_healthy_nodes_of_a_rack_restart_together() {
    let mut members = members().map(|member| Member { rack: Some((member.id % 2).to_string()), ..member });
    assert_eq!(planned(&members, Scope::EachRack), "Restart [1, 3], Restart [2]");
    members[2].process = ProcessState::NotReady;
    assert_eq!(planned(&members, Scope::EachRack), "Revive [3], Restart [1], Restart [2]");
}

#[test]
fn a_resumed_rollout_skips_nodes_unless_their_files_changed_again() {
    let mut members = members();
    members[1].is_unconfirmed = true;
    members[2].is_pending = true;
    assert_eq!(planned(&members, Scope::EachNode), "Confirm [2], Restart [3]");
    members[0].has_changes = true;
    assert_eq!(planned(&members, Scope::EachNode), "Confirm [2], Restart [1], Restart [3]");
}

#[test]
fn the_unhealthy_node_restarts_first() {
    let fleet = RecordingFleet { lagging: Some(3), ..RecordingFleet::default() };
    fleet.rollout(&members()).run().unwrap();
    assert_eq!(
        fleet.history(),
        "record [3, 1, 2], restart [3], confirm 3, restart [1], confirm 1, restart [2], confirm 2"
    );
}

#[test]
fn a_failed_node_is_recovered_and_ends_the_rollout() {
    for fleet in [
        RecordingFleet { crashing: Some(1), ..RecordingFleet::default() },
        RecordingFleet { never_ready: Some(1), ..RecordingFleet::default() },
        RecordingFleet { unreachable_after_restart: Some(1), ..RecordingFleet::default() },
        RecordingFleet { losing_disk: Some(1), ..RecordingFleet::default() },
    ] {
        fleet.rollout(&members()).run().unwrap_err();
        assert_eq!(fleet.history(), "record [1, 2, 3], restart [1], recover 1");
    }
}

#[test]
fn a_slow_start_is_not_undone() {
    let fleet = RecordingFleet { never_ready: Some(1), ..RecordingFleet::default() };
    let mut members = members();
    members[0].process = ProcessState::Stopped;
    fleet.rollout(&members).run().unwrap_err();
    assert_eq!(fleet.history(), "record [2, 3], restart [1]");
}

#[test]
fn a_pause_at_the_last_node_is_refused_before_the_first_restart() {
    let fleet = RecordingFleet { sole_holder: Some(3), ..RecordingFleet::default() };
    assert!(matches!(fleet.rollout(&members()).run(), Err(DeployError::Refused(_))));
    assert_eq!(fleet.history(), "");
    Rollout { accepts_pauses: true, ..fleet.rollout(&members()) }.run().unwrap();
    assert!(fleet.has_restarted(3));
}

#[test]
fn even_an_unhealthy_node_waits_until_it_may_stop() {
    let fleet = RecordingFleet { lagging: Some(2), indispensable: Some(2), ..RecordingFleet::default() };
    let error = fleet.rollout(&members()).run().unwrap_err().to_string();
    assert!(error.ends_with("its remedy\noverride [2]"), "{error}");
    assert_eq!(fleet.history(), "");
}

#[test]
fn only_a_problem_that_precedes_the_rollout_can_be_accepted() {
    let mut members = members();
    members[2].is_selected = false;
    let fleet = RecordingFleet { harmful: Some(1), ..RecordingFleet::default() };
    Rollout { accepts_unhealthy_cluster: true, ..fleet.rollout(&members) }.run().unwrap_err();
    assert!(fleet.has_restarted(1) && !fleet.has_restarted(2));

    let fleet = RecordingFleet { lagging: Some(3), ..RecordingFleet::default() };
    fleet.rollout(&members).run().unwrap_err();
    assert_eq!(fleet.history(), "");
    Rollout { accepts_unhealthy_cluster: true, ..fleet.rollout(&members) }.run().unwrap_err();
    assert!(fleet.has_restarted(2));
}

#[test]
fn an_unreachable_node_restarts_first() {
    let fleet = RecordingFleet { unreachable_before_restart: Some(3), ..RecordingFleet::default() };
    fleet.rollout(&members()).run().unwrap();
    assert!(fleet.history().starts_with("record [3, 1, 2]"), "{}", fleet.history());
}
