//! The state machine of one partition in one share group, as requests and the queue's task share it. Each use takes a
//! lock for one step of the machine: that costs less than a message to a task and back.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use arc_swap::{ArcSwap, ArcSwapOption};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::Instant;
use vltava_broker_core::requests::offsets::reported_end;
use vltava_broker_core::requests::read::Isolation;
use vltava_broker_core::requests::target;
use vltava_broker_core::shard::handle::PartitionHandle;
use vltava_broker_core::state::BrokerState;
use vltava_broker_core::wake_set::{SlotTrigger, WakeSet};
use vltava_coordinator::share_partition::{
    AcknowledgeError, Acknowledgement, SharePartition, Summary, Version,
};
use vltava_coordinator::{GroupId, MemberId};
use vltava_model::configs::share::ShareConfig;
use vltava_model::locking::MutexExt;
use vltava_model::{ErrorCode, LeaderEpoch, Refusal, Time, TopicPartition};

use super::current_batch::CurrentBatch;

pub struct Queue {
    pub group: GroupId,
    pub handle: PartitionHandle,
    /// The leader epoch in which its state was last loaded.
    epoch: AtomicU32,
    pub config: ArcSwap<ShareConfig>,
    /// The average of the last read, which sizes the next one.
    pub bytes_per_record: AtomicUsize,
    pub(super) current_batch: CurrentBatch,
    /// Why its dead letters can't be written, when that has lasted for a while.
    pub dead_letter_error: ArcSwapOption<Refusal>,
    opened_at: Instant,
    phase: Mutex<Phase>,
    /// For those who wait for records, or for a state to be stored.
    changed: Arc<Notify>,
    /// For the queue's task.
    has_work: Notify,
}

enum Phase {
    /// With the members that wait for it.
    Loading(BTreeSet<MemberId>),
    Serving(SharePartition),
    /// The state machine is kept only to report which acknowledgements were stored.
    Closed(Refusal, Option<SharePartition>),
}

impl Queue {
    pub fn new(group: GroupId, handle: PartitionHandle, epoch: LeaderEpoch, config: ShareConfig) -> Self {
        Self {
            group,
            handle,
            epoch: AtomicU32::new(epoch.get()),
            config: ArcSwap::from_pointee(config),
            bytes_per_record: AtomicUsize::new(0),
            current_batch: CurrentBatch::default(),
            dead_letter_error: ArcSwapOption::empty(),
            opened_at: Instant::now(),
            phase: Mutex::new(Phase::Loading(BTreeSet::new())),
            changed: Arc::default(),
            has_work: Notify::new(),
        }
    }

    fn phase(&self) -> MutexGuard<'_, Phase> {
        self.phase.locked()
    }

    pub fn isolation(&self) -> Isolation {
        if self.config.load().reads_committed { Isolation::ReadCommitted } else { Isolation::ReadUncommitted }
    }

    pub fn instant(&self, time: Time) -> Instant {
        self.opened_at + time.since_start()
    }

    /// Completes at the next change. Call it before reading the state, then await it.
    pub fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Like [`Self::changed`], but marks the partition instead of waking a task.
    pub fn mark_when_changed(&self, set: Arc<WakeSet<TopicPartition>>) -> SlotTrigger {
        SlotTrigger::new(self.changed.clone(), set, self.handle.partition())
    }

    /// Completes when there is something to store, or the next timer may be an earlier one.
    pub fn has_work(&self) -> Notified<'_> {
        self.has_work.notified()
    }

    pub fn wake_host(&self) {
        self.has_work.notify_one();
    }

    /// The epoch for reads of the log. It is behind the partition's while the queue's task takes over a new one.
    pub fn epoch(&self) -> LeaderEpoch {
        LeaderEpoch::new(self.epoch.load(Ordering::Acquire))
    }

    pub fn set_epoch(&self, epoch: LeaderEpoch) {
        self.epoch.store(epoch.get(), Ordering::Release);
    }

    /// Returns the epoch in which this broker leads the partition now.
    pub fn check_leader(&self, state: &BrokerState) -> Result<LeaderEpoch, Refusal> {
        match self.handle.shared().check_leader(None) {
            Ok((epoch, ..)) => Ok(epoch),
            Err(code) => Err(target::explain(state, self.handle.partition(), code)),
        }
    }

    /// Runs a step that gives waiting members nothing new. `None` while the state is being loaded.
    ///
    /// # Errors
    /// When the queue is closed.
    pub fn with<T>(&self, step: impl FnOnce(&mut SharePartition, Time) -> T) -> Result<Option<T>, Refusal> {
        match &mut *self.phase() {
            Phase::Loading(_) => Ok(None),
            Phase::Serving(machine) => {
                let had_unstored = machine.has_unstored();
                let result = step(machine, Time::new(self.opened_at.elapsed()));
                if !had_unstored && machine.has_unstored() {
                    self.wake_host();
                }
                Ok(Some(result))
            }
            Phase::Closed(why, _) => Err(why.clone()),
        }
    }

    /// Like [`Self::with`], and wakes those who wait.
    pub fn change<T>(&self, step: impl FnOnce(&mut SharePartition, Time) -> T) -> Result<Option<T>, Refusal> {
        let result = self.with(step);
        self.changed.notify_waiters();
        result
    }

    /// Starts serving the loaded state.
    pub fn begin(&self, mut machine: SharePartition) {
        let mut phase = self.phase();
        if let Phase::Loading(members) = &*phase {
            machine.set_settings((&**self.config.load()).into());
            members.iter().for_each(|member| machine.join(member));
            *phase = Phase::Serving(machine);
        }
        self.changed.notify_waiters();
    }

    pub fn set_config(&self, config: ShareConfig) {
        if **self.config.load() != config {
            let settings = (&config).into();
            self.config.store(Arc::new(config));
            // A closed queue has no use for it.
            let _ = self.change(|machine, _| machine.set_settings(settings));
        }
    }

    pub fn join(&self, member: &MemberId) {
        match &mut *self.phase() {
            Phase::Loading(members) => _ = members.insert(member.clone()),
            Phase::Serving(machine) => {
                // The group may have been empty, and reset, while a delay or a dead member's session kept this open.
                machine.verify_ownership();
                machine.join(member);
            }
            Phase::Closed(..) => {}
        }
        self.wake_host();
    }

    /// Releases what the member holds.
    pub fn leave(&self, member: &MemberId) {
        match &mut *self.phase() {
            Phase::Loading(members) => _ = members.remove(member),
            Phase::Serving(machine) => {
                // A member that follows the partition to its next leader has not failed.
                if self.handle.shared().check_leader(None).is_err() {
                    machine.take_back(member);
                }
                machine.leave(member);
            }
            Phase::Closed(..) => {}
        }
        self.wake_host();
        self.changed.notify_waiters();
    }

    /// `None` unless it is serving.
    pub fn summary(&self) -> Option<Summary> {
        let end = reported_end(self.handle.shared(), self.isolation());
        self.with(|machine, _| machine.summary(end)).ok().flatten()
    }

    pub fn is_idle(&self) -> bool {
        match &*self.phase() {
            Phase::Loading(members) => members.is_empty(),
            Phase::Serving(machine) => machine.is_idle(),
            Phase::Closed(..) => true,
        }
    }

    pub fn is_closed(&self) -> bool {
        matches!(*self.phase(), Phase::Closed(..))
    }

    /// Fails all requests from now on.
    pub fn close(&self, why: Refusal) {
        let mut phase = self.phase();
        *phase = match std::mem::replace(&mut *phase, Phase::Loading(BTreeSet::new())) {
            Phase::Loading(_) => Phase::Closed(why, None),
            Phase::Serving(machine) => Phase::Closed(why, Some(machine)),
            closed @ Phase::Closed(..) => closed,
        };
        self.changed.notify_waiters();
    }

    /// Applies all of the acknowledgements, or none. They count once the returned version is stored.
    pub fn acknowledge(&self, member: &MemberId, all: &[Acknowledgement]) -> Result<Version, Refusal> {
        let applied = self.change(|machine, now| machine.acknowledge(member, all, now))?;
        applied.ok_or_else(not_held)?.map_err(|error| {
            let code = match error {
                AcknowledgeError::NotHeld(_) | AcknowledgeError::RenewalOff => ErrorCode::InvalidRecordState,
                AcknowledgeError::OutOfOrder
                | AcknowledgeError::WrongTypeCount
                | AcknowledgeError::NeverFetched(_) => ErrorCode::InvalidRequest,
            };
            Refusal::new(code, error.to_string())
        })
    }

    /// Waits until a version is stored.
    ///
    /// # Errors
    /// When the queue is closed before that is known.
    pub async fn stored(&self, version: Version) -> Result<(), Refusal> {
        loop {
            let changed = self.changed();
            match &*self.phase() {
                Phase::Serving(machine) | Phase::Closed(_, Some(machine)) if machine.is_stored(version) => {
                    return Ok(());
                }
                Phase::Closed(why, _) => return Err(why.clone()),
                Phase::Loading(_) | Phase::Serving(_) => {}
            }
            changed.await;
        }
    }
}

/// The error for an acknowledgement of a member that has got no record of the partition.
pub fn not_held() -> Refusal {
    let message =
        "the member holds no record of the partition in this share session: they are delivered again";
    Refusal::new(ErrorCode::InvalidRecordState, message)
}
