//! The thread of a shard: processes commands and completions in turns, and submits each turn's changes to the
//! journals.

mod open;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use vltava_model::{DirectoryId, ErrorCode, Offset, TopicPartition};
use vltava_partition::{Event, Time};
use vltava_threads::Bell;
use vltava_threads::queue::{self, Disconnected, Receiver};

use super::command::{Assign, Command, LeaderAnswer, Produce, SubscribeOutcome, Unacknowledged};
use super::group::{Completion, Groups};
use super::handle::ShardHandle;
use super::host::{Host, Payload};
use super::turn::{After, OFFER_AGAIN, Tools, Turn};
use crate::shard::proposal::Proposals;
use crate::state::BrokerState;

/// The tick interval of state machines that need one.
const TICK: Duration = Duration::from_millis(200);

/// The longest time between ticks when no partition has a timer, so that an idle node sleeps.
const TICK_CALM: Duration = Duration::from_secs(5);

/// The most commands in one turn, so that journals and peers get their changes promptly.
const TURN_MAX: usize = 64;

pub struct Worker {
    state: Arc<BrokerState>,
    shard: ShardHandle,
    proposals: Proposals,
    /// Rings for commands and for completions.
    bell: Bell,
    commands: Receiver<Command>,
    tools: Tools,
    hosts: HashMap<TopicPartition, Host>,
    /// The assignments of offline replicas: damaged ones, and those that wait for disk space.
    waiting: BTreeMap<TopicPartition, Assign>,
    /// The offline replicas that wait for disk space.
    roomless: BTreeSet<TopicPartition>,
    /// This turn's produce requests; each partition's are appended together when the turn ends.
    produced: BTreeMap<TopicPartition, VecDeque<Produce>>,
    groups: Groups,
    points: Vec<(DirectoryId, TopicPartition, Offset)>,
    next_tick: Instant,
    /// The last [`crate::clock::Clock::corrected_ms`] that was applied to the logs.
    restamped_ms: Option<i64>,
}

enum Flow {
    On,
    End,
}

impl Worker {
    pub fn new(
        state: Arc<BrokerState>,
        shard: ShardHandle,
        proposals: Proposals,
        (bell, commands): (Bell, Receiver<Command>),
        origin: Instant,
    ) -> Self {
        // Bounded by the groups that the journals accept.
        let (done, completions) = queue::unbounded(&bell);
        let tools = Tools {
            origin,
            tokens: 0,
            effects: Vec::new(),
            acks: Vec::new(),
            after: Vec::new(),
            done,
            completions,
            stash: VecDeque::new(),
            alarms: BTreeSet::new(),
            wakes: Vec::new(),
            reports: Vec::new(),
        };
        Self {
            state,
            shard,
            proposals,
            bell,
            commands,
            tools,
            hosts: HashMap::new(),
            waiting: BTreeMap::new(),
            roomless: BTreeSet::new(),
            produced: BTreeMap::new(),
            groups: Groups::default(),
            points: Vec::new(),
            next_tick: origin + TICK,
            restamped_ms: None,
        }
    }

    /// Runs until [`Command::Close`], or until all senders are dropped.
    pub fn run(mut self) {
        loop {
            if let Flow::End = self.turn() {
                return;
            }
        }
    }

    fn turn(&mut self) -> Flow {
        // Backpressure: while a journal is full, no commands are taken, so the queue fills and refuses
        // requests.
        let blocked = !self.groups.is_empty();
        let alarm = self.tools.alarms.first().map(|(at, _)| self.tools.origin + at.since_start());
        let due = alarm.map_or(self.next_tick, |alarm| alarm.min(self.next_tick));
        let wait = if blocked { OFFER_AGAIN } else { due.saturating_duration_since(Instant::now()) };
        let (completions, commands) = (&self.tools.completions, &self.commands);
        self.bell.wait(|| completions.is_ready() || (!blocked && commands.is_ready()), Some(wait));
        let mut calm = true;
        for _ in 0..TURN_MAX {
            let mut idle = true;
            while let Some(completion) = self.next_completion() {
                idle = false;
                self.complete(completion);
            }
            if !blocked && !self.groups.are_large() {
                match self.commands.try_recv() {
                    Ok(Some(command)) => {
                        idle = false;
                        if let Flow::End = self.take(command) {
                            return Flow::End;
                        }
                    }
                    Ok(None) => {}
                    Err(Disconnected) => return Flow::End,
                }
            }
            if idle {
                break;
            }
            calm = false;
        }
        self.append_produced();
        // Peers first: their latency is higher than the disk's.
        self.tools.tell_peers(&self.state);
        self.groups.submit(&self.state.directories, &self.tools.done);
        self.ring();
        let now = Instant::now();
        if now >= self.next_tick {
            let pause = self.tick();
            self.tools.tell_peers(&self.state);
            self.next_tick = Instant::now() + pause;
        } else if !calm {
            self.next_tick = self.next_tick.min(now + TICK);
        }
        Flow::On
    }

    fn next_completion(&mut self) -> Option<Completion> {
        // This thread holds a sender itself, so the queue never disconnects.
        let next = || self.tools.completions.try_recv().ok().flatten();
        self.tools.stash.pop_front().or_else(next)
    }

    /// Splits the worker into its hosts and the resources that they use.
    fn parts(&mut self) -> (&mut HashMap<TopicPartition, Host>, Turn<'_>) {
        let turn = Turn {
            state: &self.state,
            shard: &self.shard,
            proposals: &self.proposals,
            groups: &mut self.groups,
            now: Time::new(self.tools.origin.elapsed()),
            wall_ms: self.state.clock.now_ms(),
            points: &mut self.points,
            tools: &mut self.tools,
        };
        (&mut self.hosts, turn)
    }

    /// Runs `act` on a partition's host, then the work that it deferred. Returns `false` if there is no such
    /// host.
    fn with(&mut self, partition: TopicPartition, act: impl FnOnce(&mut Host, &mut Turn<'_>)) -> bool {
        let (hosts, mut turn) = self.parts();
        let Some(host) = hosts.get_mut(&partition) else { return false };
        act(host, &mut turn);
        for after in std::mem::take(&mut self.tools.after) {
            self.act_on(after);
        }
        true
    }

    /// Separate from [`Self::with`], which is instantiated for each closure and would recurse endlessly at
    /// compile time.
    fn act_on(&mut self, after: After) {
        match after {
            After::Fail(of, directory, reason) => {
                let host = self.hosts.get(&of);
                let partition = host.map_or_else(|| of.to_string(), |host| host.assigned().shared.name());
                tracing::error!(partition, reason, "a write failed: its log directory goes offline");
                self.state.directories.fail(directory, &reason);
                self.fail_directory(directory);
            }
            After::Damaged(of, cause, what) => self.damaged(of, cause, &what),
            After::SuspendAppends(of, shortage) => {
                self.with(of, |host, turn| host.suspend_appends(turn, shortage));
            }
            After::Rebuild(of) => {
                self.with(of, Host::rebuild);
            }
            After::Settled(of) => {
                self.with(of, Host::settled);
            }
        }
    }

    fn fail_directory(&mut self, directory: DirectoryId) {
        let of: Vec<_> =
            self.hosts.iter().filter(|(_, host)| host.directory() == directory).map(|(of, _)| *of).collect();
        for partition in of {
            self.with(partition, Host::stop);
        }
    }

    fn complete(&mut self, completion: Completion) {
        match completion {
            Completion::Group { outcome: Ok(marks), .. } => {
                for mark in marks {
                    self.with(mark.partition, |host, turn| host.durable(turn, mark));
                }
            }
            Completion::Group { directory, outcome: Err(reason) }
            | Completion::Sync { directory, outcome: Err(reason), .. } => {
                self.state.directories.fail(directory, &reason);
                self.fail_directory(directory);
            }
            Completion::Sync { partition, host: id, point, up_to, outcome: Ok(()), .. } => {
                self.with(partition, |host, turn| {
                    if host.id() == id {
                        host.flushed(turn, &point, up_to);
                    }
                });
            }
            Completion::Epochs { partition, host: id, epochs, outcome, flushed } => {
                self.with(partition, |host, turn| {
                    if host.id() == id {
                        host.epochs_saved(turn, epochs, outcome, flushed);
                    }
                });
            }
        }
    }

    /// Syncs the relaxed logs whose flush timers have expired.
    fn ring(&mut self) {
        let now = Time::new(self.tools.origin.elapsed());
        while let Some((_, partition)) = self.tools.alarms.first().filter(|(at, _)| *at <= now).copied() {
            self.tools.alarms.pop_first();
            self.with(partition, Host::flush_in_time);
        }
    }

    /// Ticks the state machines that need it, and returns the delay until the next tick if nothing happens.
    fn tick(&mut self) -> Duration {
        let now = Time::new(self.tools.origin.elapsed());
        let due = |(of, host): (&TopicPartition, &Host)| host.wants_tick(now).then_some(*of);
        let restless: Vec<_> = self.hosts.iter().filter_map(due).collect();
        let is_calm = restless.is_empty() && self.waiting.is_empty();
        for partition in restless {
            self.with(partition, Host::tick);
        }
        self.try_again();
        if !is_calm {
            return TICK;
        }
        let next = self.hosts.values().filter_map(Host::next_tick).min();
        next.map_or(TICK_CALM, |at| at.since(now)).clamp(TICK, TICK_CALM)
    }

    fn take(&mut self, command: Command) -> Flow {
        match command {
            Command::Produce(request) => {
                self.produced.entry(request.partition).or_default().push_back(*request);
            }
            Command::Subscribe(request) => {
                let partition = request.partition;
                if self.hosts.contains_key(&partition) {
                    self.with(partition, |host, turn| host.subscribe(turn, *request));
                } else {
                    let refusal = SubscribeOutcome::Refused(ErrorCode::UnknownTopicOrPartition);
                    let _ = request.reply.send(refusal);
                }
            }
            Command::Assign { partitions, done } => {
                self.create(&partitions);
                for assign in partitions {
                    self.assign(assign);
                }
                self.groups.submit(&self.state.directories, &self.tools.done);
                self.save_points();
                let _ = done.send(());
            }
            Command::Remove { partitions, done } => {
                self.remove(&partitions);
                let _ = done.send(());
            }
            Command::DeleteRecords { partition, before, reply } => {
                if self.hosts.contains_key(&partition) {
                    self.with(partition, |host, turn| host.delete_records(turn, before, reply));
                }
            }
            Command::Inspect { partition, look } => {
                // If the partition is gone, the callback is dropped, and with it the channel on which the
                // caller waits.
                self.with(partition, |host, _| look(host.log()));
            }
            Command::Install { partition, reader, compacted, reply } => {
                let mut is_installed = false;
                self.with(partition, |host, turn| {
                    is_installed = host.is_read_by(&reader) && host.install(turn, *compacted);
                });
                // The receiver is gone when the broker stops.
                let _ = reply.send(is_installed);
            }
            Command::Damaged { partition, reader, cause, what } => {
                if self.hosts.get(&partition).is_some_and(|host| host.is_read_by(&reader)) {
                    self.damaged(partition, cause, &what);
                }
            }
            Command::DirectoryFailed { directory } => self.fail_directory(directory),
            Command::Maintain { retention } => self.maintain(retention),
            Command::Close { done } => {
                self.close();
                let _ = done.send(());
                return Flow::End;
            }
            replication => self.take_replication(replication),
        }
        Flow::On
    }

    fn take_replication(&mut self, command: Command) {
        match command {
            Command::FollowerProgress { partition, progress, log_start } => {
                self.with(partition, |host, turn| host.follower_progress(turn, progress, log_start));
            }
            Command::FollowerSuspended { partition, word } => {
                let event = Event::FollowerSuspended(word);
                self.with(partition, |host, turn| host.step(turn, event, Payload::default()));
            }
            Command::FollowerGone { partition, slot, wake } => {
                self.with(partition, |host, turn| host.follower_gone(turn, slot, &wake));
            }
            Command::LeaderData { partition, epoch, batches, high_watermark, log_start, receipt } => {
                self.with(partition, |host, turn| {
                    host.leader_data(turn, epoch, batches, high_watermark, log_start)
                });
                drop(receipt);
            }
            Command::LeaderAnswer { partition, epoch: leader_epoch, answer } => {
                let event = match answer {
                    LeaderAnswer::Watermark { high_watermark, log_start } => {
                        Event::LeaderWatermark { leader_epoch, high_watermark, log_start }
                    }
                    LeaderAnswer::Diverging { epoch, end } => {
                        Event::LeaderDiverging { leader_epoch, epoch, end }
                    }
                    LeaderAnswer::StartAt(log_start) => Event::LeaderStartAt { leader_epoch, log_start },
                };
                self.with(partition, |host, turn| host.step(turn, event, Payload::default()));
            }
            Command::StreamLost { partition, epoch } => {
                let event = Event::StreamLost { leader_epoch: epoch };
                self.with(partition, |host, turn| host.step(turn, event, Payload::default()));
            }
            Command::IsrAnswer { partition, proposal, outcome } => {
                let event = Event::IsrAnswered { proposal, outcome };
                self.with(partition, |host, turn| host.step(turn, event, Payload::default()));
            }
            _ => unreachable!("all other commands were taken before"),
        }
    }

    fn append_produced(&mut self) {
        for (partition, mut requests) in std::mem::take(&mut self.produced) {
            while !requests.is_empty() {
                if !self.with(partition, |host, turn| host.produce(turn, &mut requests)) {
                    for request in requests.drain(..) {
                        // The caller may be gone.
                        let refused = Unacknowledged::Refused(ErrorCode::NotLeaderOrFollower);
                        let _ = request.reply.send(Err(refused));
                    }
                }
            }
        }
    }

    fn remove(&mut self, partitions: &[TopicPartition]) {
        for partition in partitions {
            self.with(*partition, |host, turn| {
                host.stop(turn);
                host.settle(turn);
            });
        }
        // No recovery point may be saved for a deleted partition.
        self.points.retain(|(_, of, _)| !partitions.contains(of));
        for partition in partitions {
            drop(self.hosts.remove(partition));
            self.waiting.remove(partition);
            self.roomless.remove(partition);
            self.state.damages.forget(*partition);
        }
        // A replica that was never opened, for damage or a failed directory, still has files.
        let remains = self.state.directories.delete(partitions);
        let state = self.state.clone();
        // Free the space on another thread: nobody waits for it, but all partitions wait for this thread.
        let freeing = vltava_threads::spawn("deletions", move || state.directories.free(remains));
        if let Err(error) = freeing {
            tracing::warn!(%error, "no thread frees what deleted partitions took: the next start does it");
        }
    }
}

#[cfg(test)]
mod tests;
