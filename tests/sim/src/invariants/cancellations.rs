//! An unfinished automatic move is cancelled when its missing broker returns, or when the mode is no longer `on`.
//!
//! Faults can delay that for any time, so only a controller that runs and has nothing else to commit is judged.

use std::collections::BTreeMap;

use vltava_controller::QuorumView;
use vltava_metadata::{Image, PartitionImage};
use vltava_proto::v1::RepairKind;

use super::CheckResult;
use super::repairs::is_healing_on;
use crate::clock::Millis;
use crate::host::HostId;

/// Several rounds of planning.
const IDLE_MAX: Millis = 4_000;
/// A leader sends heartbeats more often, unless its process is paused.
const STEP_INTERVAL_MAX: Millis = 500;

struct IdlePeriod {
    view: QuorumView,
    since: Millis,
    until: Millis,
}

#[derive(Default)]
pub struct CancellationRules {
    idle: BTreeMap<HostId, IdlePeriod>,
}

impl CancellationRules {
    /// Checks a controller whose disk does not hang, after its step.
    pub fn check(&mut self, host: HostId, view: QuorumView, image: &Image, now: Millis) -> CheckResult {
        if !view.is_leader || view.applied.map(|applied| applied.index) != view.last_index {
            return Ok(());
        }
        let period = self.idle.get(&host).filter(|it| it.view == view && now <= it.until + STEP_INTERVAL_MAX);
        let since = period.map_or(now, |period| period.since);
        self.idle.insert(host, IdlePeriod { view, since, until: now });
        let overdue = image.reassigning_partitions().find(|partition| {
            now > since + IDLE_MAX
                && image.partition(*partition).is_some_and(|known| is_unwanted(image, known))
        });
        overdue.map_or(Ok(()), |partition| {
            let known = image.partition(partition);
            Err(format!("self-healing has not cancelled a move since {since} ms: {partition}: {known:?}"))
        })
    }
}

fn is_unwanted(image: &Image, known: &PartitionImage) -> bool {
    let is_copying = known.target().any(|node| known.adding.contains(&node) && !known.isr.contains(&node));
    let has_returned = known.repair == Some(RepairKind::LostBroker)
        && known.original().any(|node| known.removing.contains(&node) && known.isr.contains(&node));
    known.repair.is_some() && known.leader.is_some() && is_copying && (has_returned || !is_healing_on(image))
}
