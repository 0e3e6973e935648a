//! Executes the plan: injects and heals faults on schedule, notices nodes that exit, and records all of it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rand::SeedableRng;
use rand::rngs::StdRng;
use vltava_history::event::{FaultBegins, FaultRef, Retention};
use vltava_model::{NodeId, TopicPartition};

use crate::Fallible;
use crate::cluster::Role;
use crate::cluster_view::PartitionView;
use crate::faults::{Fault, FaultKind, Injection, Testbed};
use crate::plan::PlannedFault;
use crate::run_log::RunLog;
use crate::unavailability::{AffectedPartition, FaultTimeline};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const REPAIR_CHECK_INTERVAL: Duration = Duration::from_millis(400);

struct ActiveFault {
    fault: Box<dyn Fault>,
    kind: &'static FaultKind,
    rng: StdRng,
    until: Instant,
    id: FaultRef,
}

#[derive(Default, Debug)]
pub struct FaultStats {
    /// How often each kind of fault was injected.
    pub injected: BTreeMap<&'static str, u32>,
    /// Faults that found no target, or were due during an exclusive one.
    pub skipped: u32,
    pub timeline: FaultTimeline,
}

pub struct Nemesis<'a> {
    testbed: &'a mut Testbed,
    run_log: &'a RunLog,
    active: Vec<ActiveFault>,
    stats: FaultStats,
    repairs_checked_at: Instant,
}

impl<'a> Nemesis<'a> {
    pub fn new(testbed: &'a mut Testbed, run_log: &'a RunLog) -> Self {
        let timeline = FaultTimeline::new(testbed.cluster.ids(Role::Controller));
        let stats = FaultStats { timeline, ..FaultStats::default() };
        Self { testbed, run_log, active: Vec::new(), stats, repairs_checked_at: Instant::now() }
    }

    /// Executes the plan from `start` until `end` or until `stop` is set, then heals the remaining faults.
    pub fn run(
        mut self,
        plan: &[PlannedFault],
        start: Instant,
        end: Instant,
        stop: &AtomicBool,
    ) -> Fallible<FaultStats> {
        let mut plan = plan.iter().peekable();
        while Instant::now() < end && !stop.load(Ordering::SeqCst) {
            if let Some(planned) = plan.next_if(|planned| start + planned.at <= Instant::now()) {
                self.inject(planned)?;
            }
            self.heal(|active| active.until <= Instant::now())?;
            self.poll_cluster()?;
            std::thread::sleep(POLL_INTERVAL);
        }
        self.heal(|_| true)?;
        Ok(self.stats)
    }

    fn record_fault_state(&mut self) {
        self.stats.timeline.record(self.run_log.now(), self.testbed.fault_state());
    }

    fn poll_cluster(&mut self) -> Fallible<()> {
        let exits = self.testbed.cluster.exits()?;
        for exit in &exits {
            self.run_log.log(&format!("node {} exited: {}", exit.node, exit.status));
        }
        if !exits.is_empty() {
            self.record_fault_state();
        }
        self.testbed.record_exits(exits);
        for exit in std::mem::take(&mut self.testbed.unexpected_exits) {
            self.run_log.violation(&exit);
        }
        if self.repairs_checked_at.elapsed() > REPAIR_CHECK_INTERVAL {
            let before = self.testbed.data_losses.len();
            self.testbed.check_repairs()?;
            if self.testbed.data_losses.len() < before {
                self.run_log.log("lost data has been repaired");
            }
            self.advance_faults()?;
            self.repairs_checked_at = Instant::now();
        }
        Ok(())
    }

    fn advance_faults(&mut self) -> Fallible<()> {
        for active in &mut self.active {
            if active.fault.advance(self.testbed)? {
                active.until = Instant::now();
            }
        }
        if self.active.iter().any(|active| active.kind.is_exclusive) {
            self.record_fault_state();
        }
        Ok(())
    }

    /// Describes a partition whose leader is hit by the fault that is being injected.
    fn affected_partition(&self, led: &PartitionView) -> AffectedPartition {
        let name = &led.topic;
        let partition = self.run_log.recorder.partition(led.id, name, led.index, Retention::Everything);
        let fault = self.stats.injected.values().map(|times| *times as usize).sum();
        let topic_partition = TopicPartition::new(led.id, led.index);
        AffectedPartition {
            fault,
            partition,
            topic_partition,
            replicas: led.replicas.clone(),
            isr: led.isr.clone(),
        }
    }

    fn inject(&mut self, planned: &PlannedFault) -> Fallible<()> {
        if self.active.iter().any(|active| active.kind.is_exclusive) {
            self.stats.skipped += 1;
            return Ok(());
        }
        self.heal(|_| planned.kind.is_exclusive)?;
        let mut rng = StdRng::seed_from_u64(planned.seed);
        let mut fault = (planned.kind.make)();
        let leaderships = self.testbed.view.leaderships();
        let at = self.run_log.now();
        let Some(Injection { nodes, detail }) = fault.inject(self.testbed, &mut rng)? else {
            self.stats.skipped += 1;
            return Ok(());
        };
        self.record_fault_state();
        let led = nodes.iter().filter_map(|node| leaderships.get(node)).flatten();
        let affected_partitions: Vec<AffectedPartition> =
            led.take(FaultBegins::LEADS_MAX).map(|led| self.affected_partition(led)).collect();
        let name = planned.kind.name;
        self.run_log.log(&format!("{name} {nodes:?} {detail} for {:.1?}", planned.duration));
        *self.stats.injected.entry(name).or_default() += 1;
        let begins = FaultBegins {
            fault: FaultRef::new(0),
            kind: name.to_owned(),
            leads: affected_partitions.iter().map(|affected| affected.partition).collect(),
            nodes: nodes.into_iter().map(NodeId::new).collect(),
            detail,
            at,
        };
        self.stats.timeline.record_affected(affected_partitions);
        let id = self.run_log.recorder.fault_begins(begins);
        self.active.push(ActiveFault {
            fault,
            kind: planned.kind,
            rng,
            until: Instant::now() + planned.duration,
            id,
        });
        Ok(())
    }

    fn heal(&mut self, is_over: impl Fn(&ActiveFault) -> bool) -> Fallible<()> {
        let (ended, active) = std::mem::take(&mut self.active).into_iter().partition(is_over);
        self.active = active;
        let ended: Vec<ActiveFault> = ended;
        for mut healed in ended {
            healed.fault.heal(self.testbed, &mut healed.rng)?;
            self.record_fault_state();
            self.run_log.log(&format!("{} is over", healed.kind.name));
            self.run_log.recorder.fault_ends(healed.id, self.run_log.now());
        }
        Ok(())
    }
}
