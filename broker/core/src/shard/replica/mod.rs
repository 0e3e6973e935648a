//! One partition on its shard: its state machine, its log, and the requests waiting for it.

mod ack_timer;
mod admission;
mod effects;
mod flush;
mod follower_reads;
mod log_change;
mod maintenance;
mod marker_fence;
mod mirror_guard;
mod produce;
mod swap;
mod tiering;
mod truncation;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::oneshot;
use vltava_commitlog::durability::EntryBody;
use vltava_commitlog::log::{Caching, Log, LogReader, SourceSegment};
use vltava_model::batch::Batch;
use vltava_model::{DirectoryId, ErrorCode, LeaderEpoch, NodeId, Offset, ProducerId, TopicPartition};
use vltava_partition::{
    AppendStatus, Event, FollowerProgress, FollowerSubscribe, LeaderData, Partition, ReplicaIdentity,
    ReplicaRole, RequestToken, Time,
};

use self::ack_timer::AckTimer;
use self::flush::{EpochSaveState, FlushState};
use self::follower_reads::FollowerReads;
use self::log_change::LogChange;
use self::marker_fence::MarkerAttempt;
use super::command::{
    Assign, DeletionOrigin, LeaderResponse, LeaderStart, ProduceAck, ProduceFailure, Subscribe,
};
use super::convert::{are_contiguous, assignment, local_log, log_config, settings};
use super::group::Durable;
use super::shared::{PartitionShared, ReadReplica, ReadStatus};
use super::turn::{Ack, Shortage, Turn};
use crate::replication::follower::ProgressReport;
use crate::slow_writes::WriteTimer;
use crate::wake_set::WakeSet;

/// A request that waits for its response.
enum PendingRequest {
    Produce {
        reply: oneshot::Sender<Result<ProduceAck, ProduceFailure>>,
        /// The batch's base offset; `None` if the state machine assigned none.
        appended_at: Option<Offset>,
        is_duplicate: bool,
        _timer: WriteTimer,
    },
    Subscribe(Box<Subscribe>),
    Delete(oneshot::Sender<Result<Offset, ErrorCode>>),
}

/// A follower's stream, to be woken when there is something to send.
struct Subscriber {
    follower: NodeId,
    subscription: RequestToken,
    slot: u32,
    wake: Arc<WakeSet>,
    ack_timer: AckTimer,
    /// Set while the follower reports that it is readable.
    read_replica: Option<ReadReplica>,
}

/// Whether the effects of a step have succeeded so far.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum StepStatus {
    #[default]
    Ok,
    /// An effect failed: the rest of the step must be skipped.
    Failed,
}

/// A deletion of records that waits until no in-sync replica has them. Otherwise the next leader could bring
/// them back.
struct Deletion {
    log_start: Offset,
    deadline: Time,
    reply: oneshot::Sender<Result<Offset, ErrorCode>>,
}

/// The shortest suspension after an append ran out of space: a disk that reports free space may still have
/// too little.
const SUSPENSION_MIN: Duration = Duration::from_millis(500);

/// How long a deletion waits for the in-sync replicas.
const DELETION_TIMEOUT: Duration = Duration::from_secs(30);

/// The data that a step's effects need besides the effects themselves.
#[derive(Default)]
pub struct Payload {
    /// Batches from clients or the leader, in order, with their offsets set.
    pub batches: Vec<Batch>,
    /// The leader's segment from which the batches are copied.
    source: Option<SourceSegment>,
    /// The leader's state of the producers, for a log that begins anew.
    producers: Bytes,
    /// The requests that this step completes.
    acks: Vec<Ack>,
    status: StepStatus,
}

pub struct Replica {
    partition: TopicPartition,
    shared: Arc<PartitionShared>,
    machine: Partition,
    log: Log,
    reader: LogReader,
    directory: DirectoryId,
    /// Distinguishes this replica from earlier replicas of the same partition.
    id: RequestToken,
    assign: Assign,
    pending_requests: BTreeMap<RequestToken, PendingRequest>,
    subscribers: Vec<Subscriber>,
    following: Option<NodeId>,
    reads: FollowerReads,
    flush: FlushState,
    /// For a relaxed log: when the oldest record was appended that no finished or running sync covers.
    unsynced_since: Option<Time>,
    /// Whether the shard has a flush timer for that record.
    has_flush_timer: bool,
    epochs: EpochSaveState,
    /// The journal groups with entries of this partition that are not durable yet, including the one being
    /// built.
    in_flight: u32,
    /// The log end at the last idle check.
    idle_end: Option<Offset>,
    /// Since when appends are suspended for lack of disk space or file descriptors.
    suspended_since: Option<Time>,
    deletions: Vec<Deletion>,
    /// The log starts that followers last reported.
    follower_starts: BTreeMap<NodeId, Offset>,
    /// The latest marker request for each producer in this leader epoch.
    marker_attempts: BTreeMap<ProducerId, MarkerAttempt>,
    /// When this replica last took over from another leader.
    took_over_at: Option<Instant>,
    /// While there is one, the state machine may be ahead of the log.
    change: Option<Box<LogChange>>,
}

impl Replica {
    /// `log` must have just been opened and made durable.
    pub fn new(turn: &mut Turn<'_>, log: Log, directory: DirectoryId, assign: Assign) -> Self {
        let local =
            ReplicaIdentity { node: turn.state.node_id, broker_epoch: turn.state.broker_epoch(), directory };
        let mut machine = Partition::new(local, local_log(&log, log.log_start()), settings(&assign));
        if let Some(stored) = turn.state.directories.stored_watermark(directory, assign.partition) {
            machine.restore_watermark(stored);
        }
        Self {
            partition: assign.partition,
            shared: assign.shared.clone(),
            machine,
            reader: log.reader(),
            reads: FollowerReads::new(log.log_end()),
            log,
            directory,
            id: turn.token(),
            assign,
            pending_requests: BTreeMap::new(),
            subscribers: Vec::new(),
            following: None,
            flush: FlushState::Idle { records: 0 },
            unsynced_since: None,
            has_flush_timer: false,
            epochs: EpochSaveState::Idle,
            in_flight: 0,
            idle_end: None,
            suspended_since: None,
            deletions: Vec::new(),
            follower_starts: BTreeMap::new(),
            marker_attempts: BTreeMap::new(),
            took_over_at: None,
            change: None,
        }
    }

    pub fn directory(&self) -> DirectoryId {
        self.directory
    }

    /// Distinguishes this replica from earlier replicas of the same partition.
    pub fn id(&self) -> RequestToken {
        self.id
    }

    /// Whether `reader` reads this log, and not a deleted one.
    pub fn is_read_by(&self, reader: &LogReader) -> bool {
        self.reader.is_of_same_log(reader)
    }

    /// The newest leader epoch that this replica has seen.
    pub fn newest_epoch(&self) -> LeaderEpoch {
        let acted_in = match self.machine.role() {
            ReplicaRole::Leading { epoch, .. } | ReplicaRole::Following { epoch, .. } => Some(epoch),
            ReplicaRole::Idle | ReplicaRole::Failed => None,
        };
        acted_in.max(Some(self.epoch())).unwrap_or_default()
    }

    /// The latest assignment.
    pub fn assigned(&self) -> &Assign {
        &self.assign
    }

    pub fn log(&mut self) -> &mut Log {
        &mut self.log
    }

    /// Returns the log for closing.
    pub fn into_log(self) -> Log {
        self.log
    }

    /// Whether a tick has work to do.
    pub fn wants_tick(&self, now: Time) -> bool {
        self.suspended_since.is_some()
            || !self.deletions.is_empty()
            || self.machine.next_tick().is_some_and(|due| due <= now)
    }

    /// The state machine's next timer.
    pub fn next_tick(&self) -> Option<Time> {
        self.machine.next_tick()
    }

    pub fn is_stopped(&self) -> bool {
        self.machine.role() == ReplicaRole::Failed
    }

    fn is_leader(&self) -> bool {
        matches!(self.machine.role(), ReplicaRole::Leading { .. })
    }

    /// Applies committed metadata.
    pub fn assign(&mut self, turn: &mut Turn<'_>, assign: Assign) {
        let before = settings(&self.assign);
        let after = settings(&assign);
        // A timer for the old `flush.ms` may fire too late.
        self.has_flush_timer &= assign.config.flush_ms == self.assign.config.flush_ms;
        self.note_untiered_start(&assign);
        self.assign = assign;
        self.configure_log(turn);
        let truncation = self.pending_truncation();
        if truncation.is_some() {
            self.stop(turn);
        }
        self.schedule_flush(turn);
        if before != after {
            if before.durability != after.durability {
                self.journal_segment_sync(turn);
            }
            self.step(turn, Event::Configured(after), Payload::default());
        }
        match truncation {
            Some(to) => self.apply_truncation(turn, to),
            None => self.apply_assignment(turn),
        }
    }

    fn apply_assignment(&mut self, turn: &mut Turn<'_>) {
        let assignment = assignment(&self.assign);
        let role = self.machine.role();
        if self.machine.leader_epoch().is_some_and(|epoch| epoch != assignment.state.leader_epoch) {
            // This is the last moment at which a match in the old epoch counts. The replica may stop before it matches
            // in the new one, as in a controlled shutdown, and would then not defend its records after the restart.
            self.record_watermark(turn);
        }
        self.step(turn, Event::Assigned(assignment), Payload::default());
        if self.is_leader() && self.machine.role() != role {
            self.resume_at_tier_end(turn);
        }
    }

    /// Applies the topic's config for the current role. Followers get no tail cache: their readers use
    /// the page cache, and memory that is freed soon is reused without the kernel zeroing new pages.
    fn configure_log(&mut self, turn: &Turn<'_>) {
        let mut config = log_config(&self.assign);
        if !self.is_leader() {
            config.tail_bytes_max = 0;
        }
        self.log.configure(config);
        self.update_caching(turn);
    }

    fn update_caching(&self, turn: &Turn<'_>) {
        // A new coordinator reads its whole log at once, and compaction reads the log of every replica.
        let Assign { is_internal, config, .. } = &self.assign;
        let is_read_by_broker = *is_internal || config.cleanup.compact || config.delivery.is_some();
        let has_readers = self.is_leader() || is_read_by_broker || self.reads.last_read.is_some();
        self.log.set_caching(match turn.state.options.evicts_pages {
            false => Caching::Everything,
            true if has_readers => Caching::ForConsumers,
            true => Caching::Tail,
        });
    }

    /// Journals a sync of the segments. If later appends bypass the journal, old frames must not be replayed
    /// over them. If they are journaled from now on, the unjournaled records before them must not be missing.
    fn journal_segment_sync(&mut self, turn: &mut Turn<'_>) {
        match self.log.sync_point() {
            Ok(point) => {
                let body = EntryBody::Sync { end_offset: self.log.log_end(), segments: point.files };
                self.journal(turn, body);
            }
            Err(error) => turn.handle_error_later(self.partition, self.directory, &error),
        }
    }

    fn epoch(&self) -> LeaderEpoch {
        self.assign.image.leader_epoch
    }

    /// Steps the state machine and runs its effects.
    pub fn step(&mut self, turn: &mut Turn<'_>, event: Event, payload: Payload) {
        let mut effects = turn.take_effects();
        self.machine.step(event, turn.now, &turn.resources.latencies, &mut effects);
        self.run_effects(turn, effects, payload);
    }

    /// Publishes the result of a step whose effects have all run, and completes its requests.
    fn end_step(&mut self, turn: &mut Turn<'_>, mut payload: Payload) {
        // After a failure the state machine is ahead of the log. It is corrected right after this; until then
        // its offsets must not be published.
        let is_done = payload.status == StepStatus::Ok;
        if is_done {
            self.publish(turn);
            self.publish_readability(turn);
        }
        // Acknowledge only after the new offsets are visible to readers.
        for (token, result) in payload.acks.drain(..) {
            self.acknowledge(turn, token, result);
        }
        turn.return_acks(payload.acks);
        if is_done {
            self.complete_deletions(turn);
        }
    }

    /// Publishes the new offsets, and wakes followers' streams.
    fn publish(&mut self, turn: &mut Turn<'_>) {
        let offsets = self.machine.offsets();
        self.shared.set_durable_end(offsets.durable_end);
        let moved = offsets.log_end != self.shared.log_end()
            || offsets.high_watermark != self.shared.high_watermark()
            || offsets.log_start != self.shared.local_log_start();
        if !moved {
            return;
        }
        let has_log_start_moved = offsets.log_start != self.shared.local_log_start();
        let grew = offsets.log_end != self.shared.log_end();
        if grew {
            self.start_ack_timers(offsets.log_end, turn.now);
        }
        if offsets.high_watermark != self.shared.high_watermark() {
            self.log.commit(offsets.high_watermark);
        }
        self.shared.set_first_unstable(self.log.first_unstable());
        self.shared.set_offsets(offsets.log_start, offsets.high_watermark, offsets.log_end);
        if has_log_start_moved {
            self.report(turn);
        }
        for subscriber in &self.subscribers {
            // Unless consumers wait for a new watermark, streams poll for it: it usually goes out with the next data.
            let has_readers = subscriber.read_replica.is_some_and(|replica| replica.has_readers);
            if has_log_start_moved || grew || has_readers {
                turn.wake_later(&subscriber.wake, subscriber.slot);
            }
        }
    }

    /// Reports this replica's progress to the leader.
    fn report(&mut self, turn: &mut Turn<'_>) {
        if let ReplicaRole::Following { leader, epoch } = self.machine.role() {
            let offsets = self.machine.offsets();
            let report = ProgressReport {
                epoch,
                log_start: offsets.log_start,
                log_end: offsets.log_end,
                durable_end: offsets.durable_end,
                reads: self.read_status(turn),
            };
            turn.report_later(leader, self.partition, report);
        }
    }

    pub fn follower_progress(
        &mut self,
        turn: &mut Turn<'_>,
        progress: FollowerProgress,
        log_start: Offset,
        reads: ReadStatus,
    ) {
        self.stop_ack_timer(turn, &progress);
        if progress.leader_epoch == self.epoch() {
            self.update_read_replica(progress.follower.node, log_start, reads);
        }
        self.follower_starts.insert(progress.follower.node, log_start);
        self.step(turn, Event::FollowerProgress(progress), Payload::default());
    }

    /// A follower that is catching up is not timed, because its latency is that of its backlog.
    fn start_ack_timers(&mut self, log_end: Offset, now: Time) {
        for Subscriber { follower, ack_timer, .. } in &mut self.subscribers {
            if ack_timer.is_due(now)
                && (self.machine.may_be_in_sync(*follower) || self.assign.leaving.contains(follower))
            {
                ack_timer.start(log_end, now);
            }
        }
    }

    fn stop_ack_timer(&mut self, turn: &Turn<'_>, progress: &FollowerProgress) {
        let follower = progress.follower.node;
        let replicated = if self.assign.config.is_synced() { progress.durable_end } else { progress.log_end };
        if let Some(subscriber) = self.subscribers.iter_mut().find(|it| it.follower == follower)
            && let Some(latency) = subscriber.ack_timer.stop(replicated, turn.now)
        {
            turn.state.links.record_ack(follower, latency, Instant::now());
        }
    }

    /// Completes deletions that every in-sync replica has applied, or that have timed out.
    fn complete_deletions(&mut self, turn: &Turn<'_>) {
        if self.deletions.is_empty() {
            return;
        }
        let me = turn.state.node_id;
        let is_leader = self.is_leader();
        let isr = self.machine.isr();
        let slowest =
            isr.iter().filter(|node| **node != me).map(|node| self.follower_starts.get(node).copied());
        let lowest_start = slowest.map(Option::unwrap_or_default).min();
        for deletion in std::mem::take(&mut self.deletions) {
            if lowest_start.is_none_or(|lowest_start| lowest_start >= deletion.log_start) && is_leader {
                respond(deletion.reply, Ok(deletion.log_start));
            } else if !is_leader {
                respond(deletion.reply, Err(ErrorCode::NotLeaderOrFollower));
            } else if turn.now >= deletion.deadline {
                respond(deletion.reply, Err(ErrorCode::RequestTimedOut));
            } else {
                self.deletions.push(deletion);
            }
        }
    }

    pub fn subscribe(&mut self, turn: &mut Turn<'_>, request: Subscribe) {
        let token = turn.token();
        let event = Event::FollowerSubscribe(FollowerSubscribe {
            token,
            follower: request.follower,
            stream: request.stream,
            leader_epoch: request.epoch,
            log_start: request.log_start,
            log_end: request.log_end,
            durable_end: request.durable_end,
            last_epoch: request.last_epoch,
            recent_epochs: request.recent_epochs.clone(),
            defended_end: request.defended_end,
            first_batch: self.first_batch(request.log_end),
        });
        self.pending_requests.insert(token, PendingRequest::Subscribe(Box::new(request)));
        self.step(turn, event, Payload::default());
    }

    /// The base offset of the first batch, if it matters to a follower whose log ends at `log_end`.
    fn first_batch(&self, log_end: Offset) -> Offset {
        let log_start = self.machine.offsets().log_start;
        if log_end > log_start {
            return log_start;
        }
        // The log is empty, or unreadable, which the follower learns when it reads.
        self.reader.base_of(log_start, self.log.log_end()).ok().flatten().unwrap_or(log_start)
    }

    /// A follower's subscription ended.
    pub fn follower_gone(&mut self, turn: &mut Turn<'_>, slot: u32, wake: &Arc<WakeSet>) {
        let index =
            self.subscribers.iter().position(|known| known.slot == slot && Arc::ptr_eq(&known.wake, wake));
        if let Some(index) = index {
            let Subscriber { follower, subscription, .. } = self.subscribers.swap_remove(index);
            self.publish_read_replicas();
            self.step(turn, Event::FollowerGone { follower, subscription }, Payload::default());
        }
    }

    /// Appends batches from the leader.
    pub fn leader_data(
        &mut self,
        turn: &mut Turn<'_>,
        leader_epoch: LeaderEpoch,
        batches: Vec<Batch>,
        source: Option<SourceSegment>,
        high_watermark: Offset,
        log_start: Offset,
    ) {
        if !turn.state.directories.has_room(self.directory) {
            // Drop the data: the leader continues without this replica until there is space.
            return self.suspend_appends(turn, Shortage::DiskSpace);
        }
        let (Some(first), Some(last)) = (batches.first(), batches.last()) else { return };
        let base_offset = first.header().base_offset;
        let end_offset = last.header().end_offset();
        if !are_contiguous(&batches) {
            tracing::error!(
                partition = self.shared.name(),
                "the leader sent batches with a gap between them: they are discarded. Report a bug with the \
                 logs of both brokers"
            );
            return self.step(turn, Event::StreamLost { leader_epoch }, Payload::default());
        }
        let mut batch_epochs: Vec<(LeaderEpoch, Offset)> = Vec::new();
        for header in batches.iter().map(Batch::header) {
            if let Some(epoch) = header.leader_epoch
                && batch_epochs.last().is_none_or(|(last, _)| *last != epoch)
            {
                batch_epochs.push((epoch, header.base_offset));
            }
        }
        let log_start = self.accepted_start(leader_epoch, log_start);
        let data =
            LeaderData { leader_epoch, base_offset, end_offset, batch_epochs, high_watermark, log_start };
        let event = Event::LeaderData(data);
        self.step(turn, event, Payload { batches, source, ..Payload::default() });
    }

    /// Acts on a message of the leader that has no batches.
    pub fn leader_response(
        &mut self,
        turn: &mut Turn<'_>,
        leader_epoch: LeaderEpoch,
        response: LeaderResponse,
    ) {
        let mut payload = Payload::default();
        let event = match response {
            LeaderResponse::Watermark { high_watermark, log_start } => {
                let log_start = self.accepted_start(leader_epoch, log_start);
                Event::LeaderWatermark { leader_epoch, high_watermark, log_start }
            }
            LeaderResponse::Diverging { epoch, end } => Event::LeaderDiverging { leader_epoch, epoch, end },
            LeaderResponse::StartAt(LeaderStart { offset, producers }) => {
                payload.producers = producers;
                Event::LeaderStartAt { leader_epoch, log_start: offset }
            }
            LeaderResponse::HandingOver { log_start } => Event::LeaderHandingOver {
                leader_epoch,
                log_start: self.accepted_start(leader_epoch, log_start),
            },
            LeaderResponse::Producers(producers) => {
                return self.restore_producers(turn, leader_epoch, producers);
            }
        };
        self.step(turn, event, payload);
    }

    fn restore_producers(&mut self, turn: &mut Turn<'_>, leader_epoch: LeaderEpoch, producers: Bytes) {
        let is_following =
            matches!(self.machine.role(), ReplicaRole::Following { epoch, .. } if epoch == leader_epoch);
        if is_following && self.log.producers().is_empty() {
            self.change_log(
                turn,
                None,
                move |log| log.restore_producers(&producers),
                |replica, turn, result| {
                    if let Err(error) = result {
                        turn.handle_error_later(replica.partition, replica.directory, &error);
                    }
                },
            );
        }
    }

    /// Suspends appends temporarily, and tells the other replicas.
    pub fn suspend_appends(&mut self, turn: &mut Turn<'_>, shortage: Shortage) {
        let why = match shortage {
            Shortage::DiskSpace => {
                "the disk has no free space: delete records or topics, shorten retention, or enlarge the disk"
            }
            Shortage::FileDescriptors => "no file can be opened",
        };
        if self.suspended_since.replace(turn.now).is_none() {
            let what = if self.is_leader() { "leading" } else { "following" };
            tracing::warn!(partition = self.shared.name(), why, "{what} is suspended");
            self.step(turn, Event::AppendStatusChanged(AppendStatus::Blocked), Payload::default());
        }
    }

    pub fn tick(&mut self, turn: &mut Turn<'_>) {
        let is_over = self.suspended_since.is_some_and(|since| turn.now.since(since) >= SUSPENSION_MIN);
        if is_over && turn.state.directories.has_room(self.directory) {
            self.suspended_since = None;
            tracing::info!(partition = self.shared.name(), "appends resume");
            self.step(turn, Event::AppendStatusChanged(AppendStatus::Writable), Payload::default());
            if self.pending_truncation().is_some() {
                return self.assign(turn, self.assign.clone());
            }
        }
        self.step(turn, Event::Tick, Payload::default());
    }

    /// Deletes the records below `before`, or below the high watermark.
    pub fn delete_records(
        &mut self,
        turn: &mut Turn<'_>,
        before: Option<Offset>,
        origin: DeletionOrigin,
        reply: oneshot::Sender<Result<Offset, ErrorCode>>,
    ) {
        if let Err(code) = self.guard_deletion(origin) {
            return respond(reply, Err(code));
        }
        let token = turn.token();
        self.pending_requests.insert(token, PendingRequest::Delete(reply));
        self.step(turn, Event::DeleteRecords { token, before }, Payload::default());
    }

    /// A journal group with entries of this partition is durable.
    pub fn durable(&mut self, turn: &mut Turn<'_>, mark: Durable) {
        self.in_flight = self.in_flight.checked_sub(1).expect("only submitted groups complete");
        self.step(turn, Event::Durable(mark.up_to), Payload::default());
    }

    /// Stops a replica that moves or is deleted. Waiting clients get the error of a leader change, because some
    /// libraries pass a storage error on to the application.
    pub fn leave(&mut self, turn: &mut Turn<'_>) {
        self.shared.set_leaving(true);
        self.step(turn, Event::Isolated, Payload::default());
        self.stop(turn);
    }

    /// Takes the replica offline.
    pub fn stop(&mut self, turn: &mut Turn<'_>) {
        self.unsynced_since = None;
        self.step(turn, Event::StorageFailed, Payload::default());
    }
}

fn respond<T>(reply: oneshot::Sender<T>, outcome: T) {
    // The caller may be gone.
    let _ = reply.send(outcome);
}
