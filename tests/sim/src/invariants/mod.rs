//! Invariants of the cluster, which hold at every moment of a run: one file for each, listed in
//! `tests/sim/README.md`.
//!
//! After each step of a machine, changes in its process's published state are compared with all earlier
//! observations. The checks never change or delay daemons, and know nothing of the run's faults.

mod cancellations;
mod clocks;
mod follower_reads;
mod images;
mod logs;
mod moves;
mod partitions;
mod quorum;
mod registrations;
mod repairs;
mod replicas;
mod reported_ends;
mod topics;
mod truncations;
mod voters;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use vltava_broker_core::state::BrokerState;
use vltava_controller::QuorumView;
use vltava_load::moves::ExpectedReplicas;
use vltava_metadata::{Delta, Image};
use vltava_model::{BrokerEpoch, NodeId, Offset, TopicPartition};

use crate::host::HostId;
use crate::machine::{ExitCause, Machine, Role};
use crate::{clock, healing, scheduler};
use cancellations::CancellationRules;
pub use clocks::SteadyState;
use follower_reads::FollowerReads;
use images::Images;
pub use logs::{Agreement as LogAgreement, lacks_batches};
use moves::ForgottenTopics;
use partitions::Partitions;
use quorum::Quorum;
use registrations::Registrations;
use repairs::RepairRules;
use replicas::Replicas;
use reported_ends::ReportedEnds;
use topics::Topics;
use voters::VoterRules;

pub type Violation = String;

type CheckResult = Result<(), Violation>;

/// Fails with the first rule whose condition is true.
fn first_broken<const N: usize>(rules: [(&'static str, bool); N]) -> Result<(), &'static str> {
    rules.into_iter().try_for_each(|(rule, is_broken)| if is_broken { Err(rule) } else { Ok(()) })
}

/// One start of the process on a machine.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct ProcessId {
    host: HostId,
    start: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum DiskHealth {
    Intact,
    /// A fault has corrupted it.
    Damaged,
}

impl DiskHealth {
    fn of(machine: &Machine) -> Self {
        if machine.allowed_exits().contains(&ExitCause::Damage) { Self::Damaged } else { Self::Intact }
    }
}

/// For each partition, the highest offset below which clients saw records as committed. Clones share it.
#[derive(Clone, Default)]
pub struct ClientWatermarks(Arc<Mutex<BTreeMap<TopicPartition, Offset>>>);

impl ClientWatermarks {
    pub fn observe(&self, partition: TopicPartition, end: Offset) {
        let mut client_watermarks = self.lock();
        let known = client_watermarks.entry(partition).or_insert(end);
        *known = end.max(*known);
    }

    fn end(&self, partition: TopicPartition) -> Offset {
        self.lock().get(&partition).copied().unwrap_or(Offset::ZERO)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TopicPartition, Offset>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// All invariants, with their observations so far.
pub struct Invariants {
    images: Images,
    quorum: Quorum,
    partitions: Partitions,
    registrations: Registrations,
    topics: Topics,
    pub forgotten_topics: ForgottenTopics,
    replicas: Replicas,
    pub repairs: RepairRules,
    /// Checked only in runs without an operator.
    pub voters: VoterRules,
    cancellations: CancellationRules,
    /// Only in runs with zones.
    follower_reads: Option<FollowerReads>,
    /// By [`Fingerprint::slot`]: what was observed last.
    last: Vec<Option<Fingerprint>>,
}

/// Changes whenever anything changes that invariants read of a process.
#[derive(Clone, PartialEq, Debug)]
struct Fingerprint {
    process: ProcessId,
    image: ImageId,
    status: ProcessStatus,
}

impl Fingerprint {
    fn of_broker(process: ProcessId, broker: &BrokerState) -> Self {
        let image = broker.image();
        let activity = scheduler::resume_count(process.host);
        let committed = broker
            .partitions()
            .values()
            .map(|handle| handle.shared().high_watermark().get())
            .fold(0, u64::wrapping_add);
        let status = ProcessStatus::Broker {
            epoch: broker.broker_epoch(),
            is_active: broker.is_active(),
            activity,
            committed,
        };
        Self { process, image: ImageId(image), status }
    }

    /// A machine has one for its controller and one for its broker.
    fn slot(&self) -> usize {
        2 * self.process.host.0 as usize + usize::from(matches!(self.status, ProcessStatus::Broker { .. }))
    }
}

/// Compared by address. Holding the image keeps another one from getting that address.
#[derive(Clone, Debug)]
struct ImageId(Arc<Image>);

impl PartialEq for ImageId {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum ProcessStatus {
    Controller(QuorumView),
    /// `activity` counts how often its threads ran. Elsewhere, only a follower's progress changes a partition,
    /// which shows in `committed`, the sum of the high watermarks.
    Broker {
        epoch: BrokerEpoch,
        is_active: bool,
        activity: u64,
        committed: u64,
    },
}

impl Invariants {
    pub fn new(client_watermarks: ClientWatermarks) -> Self {
        Self {
            images: Images::default(),
            quorum: Quorum::default(),
            partitions: Partitions::default(),
            registrations: Registrations::default(),
            topics: Topics::default(),
            forgotten_topics: ForgottenTopics::default(),
            follower_reads: crate::zones::is_enabled().then(|| FollowerReads::new(client_watermarks.clone())),
            replicas: Replicas::new(client_watermarks),
            repairs: RepairRules::of_run(),
            voters: VoterRules::default(),
            cancellations: CancellationRules::default(),
            last: Vec::new(),
        }
    }

    /// Checks a machine after its step.
    pub fn check(&mut self, machine: &Machine) -> CheckResult {
        let handles = machine.handles();
        let process = ProcessId { host: machine.id, start: machine.starts };
        if let Some(controller) = &handles.controller {
            let view = controller.quorum();
            let image = controller.published().image();
            if healing::is_enabled() {
                self.voters.observe(controller.directory_id(), repairs::is_healing_on(&image), clock::now());
                self.voters.check(&controller.voter_sets(), clock::now())?;
                if !machine.allowed_exits().contains(&ExitCause::DiskHangs) {
                    self.cancellations.check(machine.id, view, &image, clock::now())?;
                }
            }
            let fingerprint = Fingerprint {
                process,
                image: ImageId(image.clone()),
                status: ProcessStatus::Controller(view),
            };
            if self.has_changed(&fingerprint) {
                self.quorum.check(process, controller.directory_id(), view)?;
                self.check_image(process, image, images::Source::Controller)?;
                self.store_fingerprint(fingerprint);
            }
        }
        if let Some(applied) = &handles.stopping_controller {
            self.check_image(process, applied.image(), images::Source::Controller)?;
        }
        if let Some(broker) = &handles.broker {
            let fingerprint = Fingerprint::of_broker(process, broker);
            if !self.has_changed(&fingerprint) {
                return Ok(());
            }
            self.check_broker(fingerprint, broker, machine)?;
        }
        match (&mut self.follower_reads, machine.role) {
            (Some(reads), Role::Broker(_)) => reads.check_broker(machine.id, handles.broker.as_deref()),
            (Some(reads), Role::Client) => reads.check_clients(),
            (None, _) | (_, Role::Controller(_)) => Ok(()),
        }
    }

    /// Compares the logs of all replicas on the disks of running brokers.
    pub fn compare_logs(&self, machines: &[Machine], agreement: LogAgreement) -> CheckResult {
        logs::compare(machines, self.newest(), agreement)
    }

    /// Checks that all reassignments have completed as requested and left nothing behind. For an idle
    /// cluster.
    pub fn check_moves_completed(&self, machines: &[Machine], expected: &ExpectedReplicas) -> CheckResult {
        moves::check_moves_completed(self.newest(), machines, expected, &self.forgotten_topics)
    }

    pub fn reported_ends(&self) -> ReportedEnds {
        self.replicas.reported_ends.clone()
    }

    pub fn steady_state(&self) -> Option<SteadyState> {
        SteadyState::of(self.images.newest(), self.quorum.term())
    }

    /// For runs with no faults but clock steps.
    pub fn check_unchanged(&self, steady: &SteadyState) -> CheckResult {
        steady.check_unchanged(self.images.newest(), self.quorum.term())
    }

    /// The newest metadata that any controller had applied.
    pub fn newest(&self) -> &Arc<Image> {
        self.images.newest()
    }

    /// Checks a broker whose controlled shutdown the controller has confirmed.
    pub fn check_shutdown(&self, node: NodeId) -> CheckResult {
        partitions::check_shutdown(self.images.newest(), node)
    }

    /// Whether a replica is known to have all committed records of its partition on stable storage.
    pub fn has_all_committed(&self, node: NodeId, partition: TopicPartition) -> bool {
        self.replicas.has_all_committed(node, partition)
    }

    /// A broker's disk was replaced: what the old one stored no longer counts.
    pub fn forget_disk(&mut self, node: NodeId) {
        self.replicas.forget_disk(node);
    }

    fn check_broker(
        &mut self,
        fingerprint: Fingerprint,
        broker: &BrokerState,
        machine: &Machine,
    ) -> CheckResult {
        let process = fingerprint.process;
        let image = fingerprint.image.0.clone();
        self.registrations.check_broker(process, broker, &image)?;
        self.check_image(process, image, images::Source::Broker)?;
        if self.store_fingerprint(fingerprint) == Some(scheduler::resume_count(process.host)) {
            return Ok(());
        }
        self.topics.check_broker(broker)?;
        self.replicas.check_broker(process, machine, broker, self.images.newest(), &mut self.partitions)
    }

    fn has_changed(&self, fingerprint: &Fingerprint) -> bool {
        self.last.get(fingerprint.slot()).and_then(Option::as_ref) != Some(fingerprint)
    }

    /// Stores a fingerprint. Returns the `activity` of the previous one, if that was a broker's.
    fn store_fingerprint(&mut self, fingerprint: Fingerprint) -> Option<u64> {
        let index = fingerprint.slot();
        if self.last.len() <= index {
            self.last.resize(index + 1, None);
        }
        match self.last[index].replace(fingerprint)?.status {
            ProcessStatus::Broker { activity, .. } => Some(activity),
            ProcessStatus::Controller(_) => None,
        }
    }

    fn check_image(&mut self, process: ProcessId, image: Arc<Image>, source: images::Source) -> CheckResult {
        let Some(new_image) = self.images.observe(process, image, source)? else { return Ok(()) };
        for (before, after) in new_image.transitions() {
            let delta = Delta::between((**before).clone(), (**after).clone());
            self.partitions.check_delta(&delta)?;
            self.registrations.check_delta(&delta)?;
            self.forgotten_topics.observe(&delta);
            if Arc::ptr_eq(after, self.images.newest()) {
                self.replicas.check_delta(&delta)?;
            }
            // An image that is observed late would repeat a part of the history.
            if Arc::ptr_eq(&new_image.image, self.images.newest()) {
                self.repairs.check_delta(&delta, clock::now())?;
            }
        }
        self.topics.check_image(&new_image.image)
    }
}
