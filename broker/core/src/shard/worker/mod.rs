//! The state of a shard: processes commands and completions in turns, and submits each turn's changes to the
//! journals.

mod log_changes;
mod maintenance;
mod open;
mod swap;
mod threads;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use vltava_commitlog::durability::CommitClaim;
use vltava_model::{DirectoryId, ErrorCode, Offset, TopicPartition};
use vltava_partition::{DiskLatencies, Event, Time};
use vltava_threads::Notifier;
use vltava_threads::queue::{self, Disconnected, Receiver};

use super::command::{Assign, Command, Produce, ProduceFailure, SubscribeOutcome};
use super::group::{Completion, JournalGroups};
use super::handle::ShardHandle;
use super::relief::ShardSender;
use super::replica::{Payload, Replica};
use super::turn::{DeferredWork, RESUBMIT_DELAY, Turn, TurnResources};
use crate::directories::DeletedFiles;
use crate::shard::proposal::Proposals;
use crate::state::BrokerState;

/// The tick interval of state machines that need one.
const TICK: Duration = Duration::from_millis(200);

/// The longest time between ticks when no partition has a timer, so that an idle node sleeps.
const TICK_IDLE: Duration = Duration::from_secs(5);

/// How old the latencies of the disks may be. A suspected stall is confirmed only after a longer time.
const LATENCIES_INTERVAL: Duration = Duration::from_millis(150);

/// The most commands in one turn, so that journals and peers get their changes promptly.
const TURN_COMMANDS_MAX: usize = 64;

pub struct Worker {
    state: Arc<BrokerState>,
    shard: ShardHandle,
    proposals: Proposals,
    /// Notified for commands and for completions.
    notifier: Notifier,
    commands: Arc<Receiver<Command>>,
    resources: TurnResources,
    replicas: HashMap<TopicPartition, Replica>,
    /// The replicas that have not continued yet after the change of their log.
    changed: VecDeque<TopicPartition>,
    /// The replicas that [`Self::open_queued`] opens together.
    opening: Vec<open::OpenRequest>,
    paused: BTreeMap<TopicPartition, swap::PausedReplica>,
    /// The assignments of offline replicas: damaged ones, and those that wait for disk space.
    offline: BTreeMap<TopicPartition, Assign>,
    /// The offline replicas that wait for disk space.
    awaiting_space: BTreeSet<TopicPartition>,
    /// This turn's produce requests; each partition's are appended together when the turn ends.
    produced: BTreeMap<TopicPartition, VecDeque<Produce>>,
    groups: JournalGroups,
    points: Vec<(DirectoryId, TopicPartition, Offset)>,
    next_tick: Instant,
    file_pass: Option<maintenance::FilePass>,
    /// Whether the next pass applies retention.
    is_retention_due: bool,
    /// The last [`crate::clock::Clock::corrected_ms`] that was applied to the logs.
    restamped_ms: Option<i64>,
    /// The producer ids of this shard that the metrics include.
    counted_producers: u64,
}

/// What a shard waits for between turns, besides completions.
#[derive(Clone, Copy)]
struct Pause {
    until: Instant,
    is_accepting_commands: bool,
}

enum LoopControl {
    Continue,
    Exit,
}

impl Worker {
    pub fn new(
        state: Arc<BrokerState>,
        shard: ShardHandle,
        proposals: Proposals,
        (notifier, commands): (Notifier, Receiver<Command>),
        origin: Instant,
    ) -> Self {
        // Bounded by the groups that the journals accept.
        let (done, completions) = queue::unbounded(&notifier);
        let resources = TurnResources {
            origin,
            latencies: DiskLatencies::default(),
            latencies_expire_at: Time::new(Duration::ZERO),
            tokens: 0,
            effects: Vec::new(),
            acks: Vec::new(),
            deferred: Vec::new(),
            changes: VecDeque::new(),
            done: ShardSender::new(done, shard.relief().clone()),
            completions: Arc::new(completions),
            stash: VecDeque::new(),
            flush_timers: BTreeSet::new(),
            wakes: Vec::new(),
            reports: Vec::new(),
        };
        Self {
            state,
            shard,
            proposals,
            notifier,
            commands: Arc::new(commands),
            resources,
            replicas: HashMap::new(),
            changed: VecDeque::new(),
            opening: Vec::new(),
            paused: BTreeMap::new(),
            offline: BTreeMap::new(),
            awaiting_space: BTreeSet::new(),
            produced: BTreeMap::new(),
            groups: JournalGroups::default(),
            points: Vec::new(),
            next_tick: origin + TICK,
            file_pass: None,
            is_retention_due: false,
            restamped_ms: None,
            counted_producers: 0,
        }
    }

    fn next_timer(&self) -> Instant {
        let alarm =
            self.resources.flush_timers.first().map(|(at, _)| self.resources.origin + at.since_start());
        let slice = self.file_pass.as_ref().map(|pass| pass.next_slice);
        alarm.into_iter().chain(slice).fold(self.next_tick, Instant::min)
    }

    fn pause(&self) -> Pause {
        let is_blocked = !self.groups.is_empty();
        let until = if is_blocked { Instant::now() + RESUBMIT_DELAY } else { self.next_timer() };
        Pause { until, is_accepting_commands: !is_blocked }
    }

    /// Handles the queued messages. [`Self::end_turn`] or [`Self::end_turn_with_claim`] must follow.
    fn begin_turn(&mut self) -> LoopControl {
        // Backpressure: while a journal is full, no commands are taken, so the queue fills and refuses
        // requests.
        let is_blocked = !self.groups.is_empty();
        let mut was_idle = true;
        for _ in 0..TURN_COMMANDS_MAX {
            let mut idle = true;
            while let Some(completion) = self.next_completion() {
                idle = false;
                self.complete(completion);
            }
            if !is_blocked && !self.groups.is_any_full() {
                match self.commands.try_recv() {
                    Ok(Some(command)) => {
                        idle = false;
                        if let LoopControl::Exit = self.handle(command) {
                            return LoopControl::Exit;
                        }
                    }
                    Ok(None) => {}
                    Err(Disconnected) => return LoopControl::Exit,
                }
            }
            if idle {
                break;
            }
            was_idle = false;
        }
        self.append_produced();
        self.finish_log_changes();
        // Peers first: their latency is higher than the disk's.
        self.resources.notify_peers(&self.state);
        if !was_idle {
            self.next_tick = self.next_tick.min(Instant::now() + TICK);
        }
        LoopControl::Continue
    }

    /// Submits the turn's changes, and runs the timers that are due.
    fn end_turn(&mut self) {
        self.groups.submit(&self.state.directories, &self.resources.done);
        // Retention adds journal entries, so like a command it waits while a journal is full.
        if self.file_pass.is_some() && self.groups.is_empty() {
            self.continue_file_pass();
            self.groups.submit(&self.state.directories, &self.resources.done);
            self.resources.notify_peers(&self.state);
        }
        self.fire_flush_timers();
        if Instant::now() >= self.next_tick {
            let pause = self.tick();
            self.resources.notify_peers(&self.state);
            self.next_tick = Instant::now() + pause;
        }
    }

    /// Like [`Self::end_turn`], but leaves the commit to the caller if both the shard and a journal are idle.
    fn end_turn_with_claim(&mut self) -> Option<CommitClaim> {
        // Timers must not run under a claim, because they may wait for the journal.
        if !self.groups.is_empty()
            && !self.commands.is_ready()
            && Instant::now() < self.next_timer()
            && let Some(claim) = self.groups.claim(&self.state.directories)
        {
            self.groups.submit(&self.state.directories, &self.resources.done);
            return Some(claim);
        }
        self.end_turn();
        None
    }

    /// Handles a command between turns, on a runtime worker, or returns it. A follower's progress qualifies
    /// because it only moves the high watermark, completes requests and proposes ISRs, all in memory.
    fn run_inline(&mut self, command: Command) -> Option<Command> {
        // It must not overtake a queued command, and a shard in a long sleep must wake to resume its ticks.
        if !matches!(command, Command::FollowerProgress { .. })
            || self.commands.is_ready()
            || self.next_tick > Instant::now() + TICK
        {
            return Some(command);
        }
        vltava_model::mark_branch!(InlineFollowerProgress);
        self.handle(command);
        self.resources.notify_peers(&self.state);
        None
    }

    fn next_completion(&mut self) -> Option<Completion> {
        // This thread holds a sender itself, so the queue never disconnects.
        let next = || self.resources.completions.try_recv().ok().flatten();
        self.resources.stash.pop_front().or_else(next)
    }

    /// Splits the worker into its replicas and the resources that they use.
    fn parts(&mut self) -> (&mut HashMap<TopicPartition, Replica>, Turn<'_>) {
        let now = Time::new(self.resources.origin.elapsed());
        if now >= self.resources.latencies_expire_at {
            self.resources.latencies = self.state.latencies(self.resources.origin);
            self.resources.latencies_expire_at = now.after(LATENCIES_INTERVAL);
        }
        let turn = Turn {
            state: &self.state,
            shard: &self.shard,
            proposals: &self.proposals,
            groups: &mut self.groups,
            now,
            wall_ms: self.state.clock.now_ms(),
            points: &mut self.points,
            resources: &mut self.resources,
        };
        (&mut self.replicas, turn)
    }

    /// Runs `act` on a partition's replica, after its pending log change. Returns `false` if there is no such replica.
    fn with_replica(
        &mut self,
        partition: TopicPartition,
        act: impl FnOnce(&mut Replica, &mut Turn<'_>),
    ) -> bool {
        let has_changes = !self.resources.changes.is_empty() || !self.changed.is_empty();
        if has_changes && self.replicas.get(&partition).is_some_and(Replica::has_pending_change) {
            self.finish_log_changes();
        }
        self.enter_replica(partition, act)
    }

    /// Runs `act` on a partition's replica, then the work that it deferred.
    fn enter_replica(
        &mut self,
        partition: TopicPartition,
        act: impl FnOnce(&mut Replica, &mut Turn<'_>),
    ) -> bool {
        let (replicas, mut turn) = self.parts();
        let Some(replica) = replicas.get_mut(&partition) else { return false };
        act(replica, &mut turn);
        for deferred in std::mem::take(&mut self.resources.deferred) {
            self.run_deferred(deferred);
        }
        true
    }

    /// Separate from [`Self::enter_replica`], which is instantiated for each closure and would recurse endlessly
    /// at compile time.
    fn run_deferred(&mut self, deferred: DeferredWork) {
        match deferred {
            DeferredWork::Fail(of, directory, reason) => {
                let replica = self.replicas.get(&of);
                let partition =
                    replica.map_or_else(|| of.to_string(), |replica| replica.assigned().shared.name());
                tracing::error!(
                    partition,
                    reason,
                    "a write failed: its log directory goes offline. Check the disk, and \
                     see `vltava cluster health` for the repair"
                );
                self.state.directories.fail(directory, &reason);
                self.fail_directory(directory);
            }
            DeferredWork::Damaged(of, cause, what) => self.take_offline(of, cause, &what),
            DeferredWork::SuspendAppends(of, shortage) => {
                self.with_replica(of, |replica, turn| replica.suspend_appends(turn, shortage));
            }
            DeferredWork::Rebuild(of) => {
                self.with_replica(of, Replica::rebuild);
            }
            DeferredWork::Settled(of) => {
                self.with_replica(of, Replica::settled);
            }
        }
    }

    fn fail_directory(&mut self, directory: DirectoryId) {
        vltava_model::mark_branch!(LogDirectoryFailed);
        let of: Vec<_> = self
            .replicas
            .iter()
            .filter(|(_, replica)| replica.directory() == directory)
            .map(|(of, _)| *of)
            .collect();
        for partition in of {
            self.with_replica(partition, Replica::stop);
        }
    }

    fn complete(&mut self, completion: Completion) {
        if self.is_awaited_by_log_change(&completion) {
            self.resources.stash.push_front(completion);
            return self.finish_log_changes();
        }
        match completion {
            Completion::Group { directory, outcome: Ok(marks) } => {
                for mark in marks {
                    self.with_replica(mark.partition, |replica, turn| {
                        // A replica that has left a failed directory did not wait for its journal.
                        if replica.directory() == directory {
                            replica.durable(turn, mark);
                        }
                    });
                }
            }
            Completion::Group { directory, outcome: Err(reason) }
            | Completion::Sync { directory, outcome: Err(reason), .. } => {
                self.state.directories.fail(directory, &reason);
                self.fail_directory(directory);
            }
            Completion::Sync { partition, replica: id, point, up_to, outcome: Ok(()), .. } => {
                self.with_replica(partition, |replica, turn| {
                    if replica.id() == id {
                        replica.flushed(turn, &point, up_to);
                    }
                });
            }
            Completion::Epochs { partition, replica: id, epochs, outcome, flushed } => {
                self.with_replica(partition, |replica, turn| {
                    if replica.id() == id {
                        replica.epochs_saved(turn, epochs, outcome, flushed);
                    }
                });
            }
        }
    }

    /// Syncs the relaxed logs whose flush timers have expired.
    fn fire_flush_timers(&mut self) {
        let now = Time::new(self.resources.origin.elapsed());
        while let Some((_, partition)) =
            self.resources.flush_timers.first().filter(|(at, _)| *at <= now).copied()
        {
            self.resources.flush_timers.pop_first();
            self.with_replica(partition, Replica::on_flush_timer);
        }
    }

    /// Ticks the state machines that need it, and returns the delay until the next tick if nothing happens.
    fn tick(&mut self) -> Duration {
        let now = Time::new(self.resources.origin.elapsed());
        let due = |(of, replica): (&TopicPartition, &Replica)| replica.wants_tick(now).then_some(*of);
        let due_partitions: Vec<_> = self.replicas.iter().filter_map(due).collect();
        let is_idle = due_partitions.is_empty() && self.offline.is_empty();
        for partition in due_partitions {
            self.with_replica(partition, Replica::tick);
        }
        self.retry_recreate();
        self.finish_log_changes();
        if !is_idle {
            return TICK;
        }
        let next = self.replicas.values().filter_map(Replica::next_tick).min();
        next.map_or(TICK_IDLE, |at| at.since(now)).clamp(TICK, TICK_IDLE)
    }

    fn handle(&mut self, command: Command) -> LoopControl {
        match command {
            Command::Produce(request) => {
                self.produced.entry(request.partition).or_default().push_back(*request);
            }
            Command::ProduceAll(requests) => {
                for request in requests {
                    self.produced.entry(request.partition).or_default().push_back(request);
                }
                // At once, so that a turn ends when its journal group is full.
                self.append_produced();
            }
            Command::Subscribe(request) => {
                let partition = request.partition;
                if self.replicas.contains_key(&partition) {
                    self.with_replica(partition, |replica, turn| replica.subscribe(turn, *request));
                } else {
                    let refusal = SubscribeOutcome::Refused(ErrorCode::UnknownTopicOrPartition);
                    let _ = request.reply.send(refusal);
                }
            }
            Command::Assign { mut partitions, done } => {
                // A broker reports its disks before it is unfenced. With older latencies, a slow one would rejoin.
                self.resources.latencies_expire_at = Time::new(Duration::ZERO);
                self.finish_log_changes();
                partitions.iter_mut().for_each(|assign| self.finish_swap(assign));
                partitions.retain(|assign| !self.paused.contains_key(&assign.partition));
                partitions.iter().for_each(|assign| self.abandon_failed_replica(assign));
                self.create(&partitions);
                for assign in partitions {
                    self.assign(assign);
                }
                self.open_queued();
                self.groups.submit(&self.state.directories, &self.resources.done);
                self.save_points();
                let _ = done.send(());
            }
            Command::Remove { partitions, done } => {
                self.remove(&partitions);
                let _ = done.send(());
            }
            Command::Release { partition } => {
                self.with_replica(partition, |replica, turn| {
                    replica.step(turn, Event::Released, Payload::default())
                });
            }
            Command::Isolated { partition } => {
                self.with_replica(partition, |replica, turn| {
                    replica.step(turn, Event::Isolated, Payload::default())
                });
            }
            Command::DeleteRecords { partition, before, origin, reply } => {
                if self.replicas.contains_key(&partition) {
                    self.with_replica(partition, |replica, turn| {
                        replica.delete_records(turn, before, origin, reply)
                    });
                }
            }
            Command::Inspect { partition, callback } => {
                // If the partition is gone, the callback is dropped, and with it the channel on which the
                // caller waits.
                self.with_replica(partition, |replica, _| callback(replica.log()));
            }
            Command::Install { partition, reader, compacted, reply } => {
                let mut is_installed = false;
                self.with_replica(partition, |replica, turn| {
                    is_installed = replica.is_read_by(&reader) && replica.install(turn, *compacted);
                });
                // The receiver is gone when the broker stops.
                let _ = reply.send(is_installed);
            }
            Command::PrepareSwap { partition, target, copy, reply } => {
                self.finish_log_changes();
                if let Some(outcome) = self.prepare_swap(partition, target, copy) {
                    // The receiver is gone when the broker stops.
                    let _ = reply.send(outcome);
                }
            }
            Command::Damaged { partition, reader, cause, what } => {
                if self.replicas.get(&partition).is_some_and(|replica| replica.is_read_by(&reader)) {
                    self.take_offline(partition, cause, &what);
                }
            }
            Command::DirectoryFailed { directory } => self.fail_directory(directory),
            Command::Maintain { retention } => self.maintain(retention),
            Command::Close { done } => {
                self.finish_log_changes();
                self.close();
                let _ = done.send(());
                return LoopControl::Exit;
            }
            Command::FollowerProgress { partition, progress, log_start, reads } => {
                self.with_replica(partition, |replica, turn| {
                    replica.follower_progress(turn, progress, log_start, reads)
                });
            }
            Command::FollowerSuspended { partition, suspension } => {
                let event = Event::FollowerSuspended(suspension);
                self.with_replica(partition, |replica, turn| replica.step(turn, event, Payload::default()));
            }
            Command::FollowerGone { partition, slot, wake } => {
                self.with_replica(partition, |replica, turn| replica.follower_gone(turn, slot, &wake));
            }
            Command::LeaderData { partition, epoch, batches, source, high_watermark, log_start, permit } => {
                self.with_replica(partition, |replica, turn| {
                    replica.leader_data(turn, epoch, batches, source, high_watermark, log_start)
                });
                drop(permit);
            }
            Command::LeaderResponse { partition, epoch, response } => {
                self.with_replica(partition, |replica, turn| {
                    replica.leader_response(turn, epoch, response);
                    replica.retain_if_restoring(turn);
                });
            }
            Command::ManifestRead { partition } => {
                self.with_replica(partition, |replica, turn| {
                    replica.follow_leader_start(turn);
                    replica.retain_if_restoring(turn);
                });
            }
            Command::RetainRestored { partition } => {
                self.with_replica(partition, |replica, turn| replica.retain_if_restoring(turn));
            }
            Command::StreamLost { partition, epoch } => {
                let event = Event::StreamLost { leader_epoch: epoch };
                self.with_replica(partition, |replica, turn| replica.step(turn, event, Payload::default()));
            }
            Command::IsrResponse { partition, proposal, outcome } => {
                let event = Event::IsrResponse { proposal, outcome };
                self.with_replica(partition, |replica, turn| replica.step(turn, event, Payload::default()));
            }
        }
        LoopControl::Continue
    }

    fn append_produced(&mut self) {
        for (partition, mut requests) in std::mem::take(&mut self.produced) {
            while !requests.is_empty() {
                if !self.with_replica(partition, |replica, turn| replica.produce(turn, &mut requests)) {
                    for request in requests.drain(..) {
                        let refused = ProduceFailure::Refused(ErrorCode::NotLeaderOrFollower);
                        self.state.record_refused_batch(partition, request.batch.header(), refused.code());
                        // The caller may be gone.
                        let _ = request.reply.send(Err(refused));
                    }
                }
            }
        }
    }

    fn remove(&mut self, partitions: &[TopicPartition]) {
        partitions.iter().for_each(|partition| self.cancel_swap(*partition));
        for partition in partitions {
            self.with_replica(*partition, Replica::leave);
        }
        self.forget_replicas(partitions);
        // A replica that was never opened, for damage or lack of space, still has files.
        self.free_later(self.state.directories.delete(partitions));
    }

    /// Stops replicas, and drops their state in memory.
    fn forget_replicas(&mut self, partitions: &[TopicPartition]) {
        for partition in partitions {
            self.with_replica(*partition, |replica, turn| {
                replica.stop(turn);
                replica.settle(turn);
            });
        }
        // No recovery point may be saved for a deleted partition.
        self.points.retain(|(_, of, _)| !partitions.contains(of));
        for partition in partitions {
            drop(self.replicas.remove(partition));
            self.offline.remove(partition);
            self.awaiting_space.remove(partition);
            self.state.damages.forget(*partition);
        }
    }

    fn free_later(&self, remains: DeletedFiles) {
        let state = self.state.clone();
        // Free the space on another thread: nobody waits for it, but all partitions wait for this thread.
        let freeing = vltava_threads::spawn("deletions", move || state.directories.free(remains));
        if let Err(error) = freeing {
            tracing::warn!(
                %error,
                "cannot start a thread to free the space of deleted partitions: the space is freed at the \
                 broker's next start. Check the limit on threads (TasksMax or `ulimit -u`)"
            );
        }
    }
}

#[cfg(test)]
mod tests;
