//! Follows running repairs from round to round: estimates their end, and notices it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use vltava_model::NodeId;
use vltava_proto::v1::{EndedRepair, Repair, RepairState};

use crate::status::{RepairCause, millis};

#[derive(Debug, Default)]
pub(crate) struct RepairProgress(BTreeMap<RepairCause, RunningRepair>);

#[derive(Debug, Default)]
struct RunningRepair {
    started_at: Duration,
    replicas: u32,
    /// The most bytes that have remained, and when.
    peak_bytes: u64,
    peak_at: Duration,
}

impl RepairProgress {
    /// Adds estimates to `repairs`, and returns those that no longer run.
    pub fn update(
        &mut self,
        repairs: &mut [Repair],
        withdrawn: &BTreeSet<RepairCause>,
        now: Duration,
    ) -> Vec<EndedRepair> {
        for repair in repairs.iter_mut().filter(|it| it.state() == RepairState::Running) {
            let new = RunningRepair { started_at: now, ..RunningRepair::default() };
            let running = self.0.entry(cause_of(repair)).or_insert(new);
            running.replicas = running.replicas.max(repair.replicas);
            repair.ends_in_ms = repair.bytes.and_then(|bytes| running.estimate_ms(bytes, now));
        }
        let mut ended = Vec::new();
        self.0.retain(|cause, running| {
            let rest: Vec<_> =
                repairs.iter().filter(|it| cause_of(it) == *cause).map(Repair::state).collect();
            let continues = rest.contains(&RepairState::Running) || rest.contains(&RepairState::Preparing);
            if !continues {
                ended.push(EndedRepair {
                    kind: cause.kind.into(),
                    node_id: cause.node.map(NodeId::get),
                    is_complete: rest.is_empty() && !withdrawn.contains(cause),
                    replicas: running.replicas,
                    duration_ms: millis(now.saturating_sub(running.started_at)),
                    time_ms: None,
                });
            }
            continues
        });
        ended
    }
}

impl RunningRepair {
    fn estimate_ms(&mut self, remaining: u64, now: Duration) -> Option<u64> {
        if remaining > self.peak_bytes {
            self.peak_bytes = remaining;
            self.peak_at = now;
        }
        let copied = u128::from(self.peak_bytes - remaining);
        let estimate =
            (now.saturating_sub(self.peak_at).as_millis() * u128::from(remaining)).checked_div(copied)?;
        u64::try_from(estimate).ok()
    }
}

fn cause_of(repair: &Repair) -> RepairCause {
    RepairCause { kind: repair.kind(), node: repair.node_id.map(NodeId::new) }
}
