//! What operators and platforms do to machines on purpose: rollouts, boots without a volume, clones, and reverts to
//! snapshots. Each is a list of steps, and runs while no other fault is active.

use std::collections::VecDeque;
use std::process::Child;
use std::time::{Duration, Instant};

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::{Fallible, Fault, Injection, Testbed};
use crate::cluster_view::PartitionView;

const DUPLICATE_EXIT_CODE: i32 = 75;
/// Long enough for the other nodes to store evidence that is newer than the snapshot.
const SNAPSHOT_AGE: Duration = Duration::from_secs(12);
const CLONE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
pub enum MachineFaultKind {
    Rollout,
    MissingVolume,
    Clone,
    RevertedDisk,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Waits until all nodes are ready and all replicas are in sync.
    AwaitWhole,
    /// Waits for one node's `/health/ready`, and for nothing else.
    AwaitReady(u32),
    Wait(Duration),
    Snapshot(u32),
    Restart(u32),
    BootEmpty(u32),
    BootSnapshot(u32),
    StartClone(u32),
    AwaitCloneExit,
}

pub struct MachineFault {
    kind: MachineFaultKind,
    steps: VecDeque<Step>,
    step_began_at: Instant,
    clone: Option<Child>,
}

impl MachineFault {
    pub fn new(kind: MachineFaultKind) -> Self {
        Self { kind, steps: VecDeque::new(), step_began_at: Instant::now(), clone: None }
    }

    /// Returns whether the step is complete.
    fn run(&mut self, step: Step, testbed: &mut Testbed) -> Fallible<bool> {
        let cluster = &mut testbed.cluster;
        match step {
            Step::AwaitWhole => return Ok(is_whole(testbed)),
            Step::AwaitReady(node) => {
                let is_ready = cluster.check_ready(node).is_ok();
                if is_ready {
                    testbed.release(node);
                }
                return Ok(is_ready);
            }
            Step::Wait(duration) => return Ok(self.step_began_at.elapsed() >= duration),
            Step::Snapshot(node) => {
                testbed.claimed.insert(node, "machine");
                cluster.pause(node)?;
                cluster.node(node).disk.take_snapshot()?;
                cluster.resume(node)?;
            }
            Step::Restart(node) | Step::BootEmpty(node) | Step::BootSnapshot(node) => {
                testbed.claimed.insert(node, "machine");
                cluster.kill(node)?;
                match step {
                    Step::BootEmpty(_) => cluster.node_mut(node).disk.wipe()?,
                    Step::BootSnapshot(_) => cluster.node_mut(node).disk.revert_to_snapshot()?,
                    _ => {}
                }
                cluster.start(node)?;
            }
            Step::StartClone(node) => self.clone = Some(cluster.start_clone(node)?),
            Step::AwaitCloneExit => {
                let exit = self.clone.as_mut().expect("an earlier step has started it").try_wait()?;
                if exit.is_none() && self.step_began_at.elapsed() < CLONE_TIMEOUT {
                    return Ok(false);
                }
                if exit.and_then(|status| status.code()) != Some(DUPLICATE_EXIT_CODE) {
                    testbed.unexpected_exits.push(format!("a clone did not exit as a duplicate: {exit:?}"));
                }
            }
        }
        Ok(true)
    }
}

fn is_whole(testbed: &Testbed) -> bool {
    let cluster = &testbed.cluster;
    testbed.data_losses.is_empty()
        && cluster.nodes().iter().all(|node| cluster.check_ready(node.id).is_ok())
        && testbed.view.partitions().is_ok_and(|all| all.iter().all(PartitionView::is_fully_replicated))
}

impl Fault for MachineFault {
    fn inject(&mut self, testbed: &mut Testbed, rng: &mut StdRng) -> Fallible<Option<Injection>> {
        use Step::*;
        let mut nodes: Vec<u32> = testbed.cluster.nodes().iter().map(|node| node.id).collect();
        nodes.shuffle(rng);
        let active = testbed.view.quorum().ok().and_then(|quorum| quorum.leader_id);
        let node = active.filter(|_| rng.random_bool(0.4)).unwrap_or(nodes[0]);
        let steps = match self.kind {
            MachineFaultKind::Rollout => {
                nodes.iter().flat_map(|id| [BootEmpty(*id), AwaitReady(*id)]).collect()
            }
            MachineFaultKind::MissingVolume => {
                vec![Snapshot(node), BootEmpty(node), AwaitWhole, BootSnapshot(node), AwaitReady(node)]
            }
            MachineFaultKind::Clone => {
                vec![Snapshot(node), StartClone(node), AwaitCloneExit, AwaitReady(node)]
            }
            MachineFaultKind::RevertedDisk => {
                vec![
                    Snapshot(node),
                    Restart(node),
                    AwaitWhole,
                    Wait(SNAPSHOT_AGE),
                    BootSnapshot(node),
                    AwaitReady(node),
                ]
            }
        };
        self.steps = [AwaitWhole].into_iter().chain(steps).chain([AwaitWhole]).collect();
        let is_rollout = matches!(self.kind, MachineFaultKind::Rollout);
        Ok(Some(Injection::new(if is_rollout { nodes } else { vec![node] }, "")))
    }

    fn advance(&mut self, testbed: &mut Testbed) -> Fallible<bool> {
        while let Some(&step) = self.steps.front() {
            if !self.run(step, testbed)? {
                return Ok(false);
            }
            self.steps.pop_front();
            self.step_began_at = Instant::now();
        }
        Ok(true)
    }

    fn heal(&mut self, testbed: &mut Testbed, _: &mut StdRng) -> Fallible<()> {
        testbed.claimed.retain(|_, reason| *reason != "machine");
        Ok(())
    }
}

impl Drop for MachineFault {
    fn drop(&mut self) {
        if let Some(Err(error)) = self.clone.as_mut().map(|clone| clone.kill().and_then(|()| clone.wait())) {
            eprintln!("a clone can't be killed: {error}");
        }
    }
}
