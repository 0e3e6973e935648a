//! One partition's groups: loads them, runs requests on them, and responds once the changes are durable.
//!
//! End markers are appended after the records of their turn, and each is applied once the log has it.

use std::collections::VecDeque;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use vltava_broker_core::requests::markers;
use vltava_broker_core::state::BrokerState;
use vltava_broker_core::state::consumed_offsets::VALIDITY;
use vltava_coordinator::transactions::Producer;
use vltava_coordinator::{
    Context, Coordinator, GroupId, OffsetAndMetadata, OffsetKey, Output, Record, Reply, Settings,
    ShareGroupFact, Token,
};
use vltava_kafka::DecodeError;
use vltava_metadata::Image;
use vltava_model::batch::{self, Batch, ProducerStamp, TransactionResult};
use vltava_model::seeded::{SeededBug, seeded};
use vltava_model::{ErrorCode, MetadataOffset, Refusal, Time};
use vltava_transport::client_log;

use super::cluster::ClusterView;
use super::consumed;
use super::deleted_topics::{self, Misplaced};
use super::job::{Job, MarkerRequest, PendingGroupReplies, Turn};
use super::offset_expiry::OffsetExpiry;
use super::{records, store};
use crate::coordinators::host::{Host, TurnResult};
use crate::coordinators::job::ExecutedJob;
use crate::coordinators::log::{AppendOutcome, StateLog};

/// Once a turn has produced this many records, further requests wait for the next one.
const MAX_RECORDS_PER_TURN: usize = 4096;

pub struct GroupHost {
    state: Arc<BrokerState>,
    settings: Arc<Settings>,
    log: StateLog,
    started_at: Instant,
    expiry: OffsetExpiry,
    waiting: PendingGroupReplies,
    /// The member count of all groups of the broker, and this coordinator's share of it.
    all_members: Arc<AtomicUsize>,
    members: usize,
    /// When committed offsets were last reported to retention. Initially this coordinator's start: until then
    /// another one may have reported them.
    last_reported_at: Time,
    published: watch::Receiver<MetadataOffset>,
    /// The metadata of the last durable turn.
    applied_image: Arc<Image>,
    misplaced: Misplaced,
}

pub struct GroupEffects {
    replies: Vec<(Token, Reply)>,
    markers: Vec<MarkerRequest>,
    metadata: MetadataUpdate,
}

/// The metadata changes that a turn applies to the groups.
struct MetadataUpdate {
    image: Arc<Image>,
    /// Topics that were created, deleted or resized, or whose ACLs changed.
    changed_topics: Vec<Arc<str>>,
    misplaced: Misplaced,
}

/// Whether a change rewinds an offset that retention may rely on.
fn rewinds_offset(
    (before, image): (&Coordinator, &Image),
    change: &Record,
    is_waited_for: impl Fn(&GroupId, &OffsetKey) -> bool,
) -> bool {
    let (group, key, value) = match change {
        Record::Offset { group, key, value } => (group, key, value.as_ref()),
        Record::PendingOffset { group, key, value, .. } => (group, key, Some(value)),
        Record::Share { group, fact: ShareGroupFact::State(partition, state) } => {
            let start =
                state.as_ref().and_then(|state| state.progress.as_ref()).map(|new| new.records.start());
            let known = before.share_progress(group, *partition);
            let topic =
                known.filter(|known| start < Some(known.records.start())).and(image.topic(partition.topic));
            return topic.is_some_and(|topic| {
                is_waited_for(group, &OffsetKey { topic: topic.name.clone(), partition: partition.partition })
            });
        }
        Record::Group { .. } | Record::Consumer { .. } | Record::Share { .. } | Record::Streams { .. } => {
            return false;
        }
    };
    // Retention does not rely on an offset of an earlier topic of that name.
    let is_rewind = |known: &OffsetAndMetadata| {
        value.is_none_or(|new| new.offset < known.offset && new.topic_id == known.topic_id)
    };
    before.committed(group, key).is_some_and(is_rewind) && is_waited_for(group, key)
}

/// Why the changes of one request must be rolled back instead of appended.
fn rejection(changes: &[Record], record_max: usize) -> Option<ErrorCode> {
    // The log would reject such a record, and all others in the same append.
    if let Some(record) = changes.iter().find(|record| record.size() > record_max) {
        if let Some(left_out) = client_log::admit(Ipv4Addr::UNSPECIFIED.into()) {
            tracing::warn!(
                group = %record.group(), bytes = record.size(), max_bytes = record_max,
                "a request was refused because the group's state is too large to store: use group.protocol=consumer, \
                 or fewer members or topics{left_out}"
            );
        }
        return Some(ErrorCode::InvalidRequest);
    }
    let refusal = Refusal::broken_invariant(changes.iter().find_map(Record::violation)?);
    tracing::error!(%refusal, "a request to a group was rolled back");
    Some(refusal.code)
}

/// Replays a record of the log.
fn replay(groups: &mut Coordinator, batch: &Batch, record: batch::Record) -> Result<(), DecodeError> {
    if batch.header().is_control {
        if let Some(marker) = batch.end_marker() {
            groups.end_transaction(marker.producer, marker.result == TransactionResult::Commit);
        }
        return Ok(());
    }
    let Some(key) = record.key else { return Ok(()) };
    let stamp = batch.header().producer().filter(|_| batch.header().is_transactional);
    match (records::decode(key, record.value)?, stamp) {
        (Some(Record::Offset { group, key, value: Some(value) }), Some(ProducerStamp { id, epoch, .. })) => {
            groups.replay(Record::PendingOffset { group, key, producer: Producer { id, epoch }, value });
        }
        (Some(record), _) => groups.replay(record),
        (None, _) => {}
    }
    Ok(())
}

impl Host for GroupHost {
    type StateMachine = Coordinator;
    type Reply = Reply;
    type Record = Record;
    type Effects = GroupEffects;

    const WHAT: &'static str = "groups";

    fn log(&self) -> &StateLog {
        &self.log
    }

    async fn load(&self) -> Result<Coordinator, Refusal> {
        let started = Instant::now();
        let mut groups = Coordinator::new(self.settings.clone());
        groups.set_cluster(ClusterView::new(&self.state.image(), &self.state.options.groups));
        let mut count = 0;
        if !seeded(SeededBug::ForgetsGroups) {
            count = self.log.read(|batch, record| replay(&mut groups, batch, record)).await?;
        }
        groups.begin(self.now());
        let took_ms = started.elapsed().as_millis();
        tracing::debug!(partition = %self.log.handle.partition(), records = count, took_ms, "coordinating groups");
        Ok(groups)
    }

    fn on_loaded(&mut self, groups: &mut Coordinator) {
        // The groups may have been loaded with an older image; they detect differences on their own.
        self.published.mark_unchanged();
        self.applied_image = self.state.image();
        groups.set_cluster(ClusterView::new(&self.applied_image, &self.state.options.groups));
        self.misplaced = Misplaced::All;
    }

    fn on_unloaded(&mut self) {
        self.set_member_count(0);
    }

    fn pending_replies(&mut self) -> &mut PendingGroupReplies {
        &mut self.waiting
    }

    fn expiry_interval(&self) -> Duration {
        self.state.options.groups.retention_check_interval
    }

    fn next_tick(&self, groups: &Coordinator) -> Option<Instant> {
        groups.next_tick().map(|due| self.started_at + due.since_start())
    }

    async fn wait_for_input(&mut self) {
        // The sender lives as long as the broker's state.
        let _ = self.published.changed().await;
    }

    fn turn(
        &mut self,
        groups: &mut Coordinator,
        jobs: &mut VecDeque<Job>,
        is_expiry_due: bool,
    ) -> TurnResult<Self> {
        let image = self.state.image();
        let mut changed_topics = image.topics_resized_since(&self.applied_image);
        changed_topics.extend(image.topics_reauthorised_since(&self.applied_image));
        // A commit may have arrived after the offsets of its topic were moved.
        let mut misplaced = if is_expiry_due { Misplaced::All } else { self.misplaced.clone() };
        misplaced.note(groups, &self.applied_image, &image, &changed_topics);
        changed_topics.extend(image.topics_relocated_since(&self.applied_image));
        let metadata = MetadataUpdate { image, changed_topics, misplaced };
        let mut result = self.run_jobs(groups, jobs, is_expiry_due, metadata);
        if seeded(SeededBug::AnswersCommitsEarly) {
            result.executed.drain(..).for_each(|executed| executed.complete(Ok(())));
        }
        result
    }

    async fn append(&self, records: Vec<Record>) -> AppendOutcome {
        let timeout = self.state.options.groups.commit_timeout;
        store::store(&self.log, records, self.settings.record_max, timeout).await
    }

    async fn apply_effects(&mut self, groups: &mut Coordinator, effects: GroupEffects) {
        self.applied_image = effects.metadata.image;
        self.misplaced = effects.metadata.misplaced;
        self.set_member_count(groups.member_count());
        for (token, reply) in effects.replies {
            self.waiting.respond(token, Ok(reply));
        }
        self.end_transactions(groups, effects.markers).await;
    }

    fn discard_effects(&mut self, effects: GroupEffects, code: ErrorCode) -> bool {
        effects.markers.into_iter().for_each(|marker| _ = marker.reply.send(Err(code)));
        let has_changed_topics = !effects.metadata.changed_topics.is_empty();
        if has_changed_topics {
            self.published.mark_changed();
        }
        has_changed_topics
    }
}

impl GroupHost {
    pub fn new(log: StateLog, settings: Arc<Settings>, all_members: Arc<AtomicUsize>) -> Self {
        let started_at = Instant::now();
        let waiting = PendingGroupReplies::default();
        let last_reported_at = Time::default();
        Self {
            state: log.state.clone(),
            expiry: OffsetExpiry::new(log.state.clone(), settings.offsets_retention),
            published: log.state.metadata_published(),
            applied_image: log.state.image(),
            misplaced: Misplaced::All,
            settings,
            log,
            started_at,
            waiting,
            all_members,
            members: 0,
            last_reported_at,
        }
    }

    fn now(&self) -> Time {
        Time::new(self.started_at.elapsed())
    }

    /// Updates the broker's count of members, which all its coordinators share.
    fn set_member_count(&mut self, members: usize) {
        let all = &self.all_members;
        let before = std::mem::replace(&mut self.members, members);
        if members > before {
            all.fetch_add(members - before, Ordering::Relaxed);
        } else {
            let counted = all.fetch_sub(before - members, Ordering::Relaxed);
            assert!(
                counted >= before,
                "the broker counts {counted} members, and this coordinator alone {before}"
            );
        }
    }

    /// Applies the metadata changes, runs the queued requests in order, and then the timers.
    fn run_jobs(
        &mut self,
        groups: &mut Coordinator,
        jobs: &mut VecDeque<Job>,
        is_expiry_due: bool,
        mut metadata: MetadataUpdate,
    ) -> TurnResult<Self> {
        let image = &metadata.image;
        let mut output = Output::default();
        let mut all_executed = Vec::new();
        let mut markers = Vec::new();
        let mut random = rand::random;
        let members = self.all_members.load(Ordering::Relaxed);
        let now = self.now();
        let wall_ms = self.state.clock.now_ms();
        let mut context = Context { now, wall_ms, random: &mut random, members };
        groups.set_cluster(ClusterView::new(image, &self.state.options.groups));
        // Before the requests: a commit for a new topic would overwrite the offset of a deleted one.
        metadata.misplaced.resolve(groups, image, &mut output);
        if !metadata.changed_topics.is_empty() {
            groups.topics_changed(&mut context, &metadata.changed_topics, &mut output);
        }
        let state = &self.state;
        let record_max = self.settings.record_max;
        let is_waited_for = |group: &GroupId, key: &OffsetKey| consumed::is_waited_for(state, group, key);
        let waiting = &mut self.waiting;
        let last_reported_at = &mut self.last_reported_at;
        let mut turn = Turn {
            groups,
            context,
            output: &mut output,
            waiting,
            markers: &mut markers,
            reported_at: last_reported_at,
        };
        while turn.output.records.len() < MAX_RECORDS_PER_TURN
            && let Some(job) = jobs.pop_front()
        {
            let before = turn.groups.clone();
            let records = turn.output.records.len();
            let replies = turn.output.replies.len();
            let first_token = turn.waiting.next_token();
            let complete = job.run(&mut turn);
            let changes = &turn.output.records[records..];
            let Some(code) = rejection(changes, record_max) else {
                let is_rewind =
                    changes.iter().any(|change| rewinds_offset((&before, image), change, is_waited_for));
                let after = is_rewind.then(|| self.started_at + turn.reported_at.since_start() + VALIDITY);
                all_executed.extend(complete.map(|complete| ExecutedJob { complete, after }));
                continue;
            };
            *turn.groups = before;
            turn.output.records.truncate(records);
            turn.output.replies.truncate(replies);
            complete.into_iter().for_each(|complete| complete(Err(code)));
            turn.waiting.refuse_from(first_token, code);
        }
        let Turn { groups, mut context, output: out, .. } = turn;
        if jobs.is_empty() {
            // Only after the queued requests: a heartbeat among them may keep a member's session alive.
            groups.tick(&mut context, out);
        }
        if is_expiry_due {
            let image = self.state.image();
            let is_kept = |group: &GroupId, key: &OffsetKey| {
                is_waited_for(group, key) || deleted_topics::is_dormant(&image, key)
            };
            self.expiry.sweep(groups, &image, is_kept, out);
            if self.state.check_current(&image).is_ok() {
                groups.delete_obsolete_offsets(
                    |key, committed| deleted_topics::is_obsolete(&image, key, committed),
                    out,
                );
                groups.delete_obsolete_share_states(
                    |partition| image.stored_topic(partition.topic).is_none(),
                    out,
                );
            }
        }
        for group in &output.oversized_groups {
            // Members cause it at each rebalance, and none of them alone.
            let Some(left_out) = client_log::admit(Ipv4Addr::UNSPECIFIED.into()) else { continue };
            tracing::warn!(%group, "some partitions are unassigned because a member's assignment is too large to store: add members to the group{left_out}");
        }
        let effects = GroupEffects { replies: output.replies, markers, metadata };
        TurnResult { records: output.records, executed: all_executed, effects }
    }

    /// Appends end markers, and then applies them to the groups. Only then do the transaction coordinators
    /// get their responses, so that the committed offsets are visible by then. After an error they resend the
    /// marker, whether or not the log has it.
    async fn end_transactions(&self, groups: &mut Coordinator, markers: Vec<MarkerRequest>) {
        let partition = self.log.handle.partition();
        let epoch = Some(self.log.epoch);
        let timeout = self.state.options.groups.commit_timeout;
        let mut writing = Vec::with_capacity(markers.len());
        for MarkerRequest { end, leader_epoch, reply } in markers {
            if leader_epoch.is_some_and(|expected| expected != self.log.epoch) {
                // The transaction coordinator may have stopped waiting.
                let _ = reply.send(Err(ErrorCode::FencedLeaderEpoch));
                continue;
            }
            let ending = markers::begin(&self.state, partition, end, epoch, timeout);
            writing.push((end.marker, reply, ending.await));
        }
        for (marker, reply, ending) in writing {
            let ended = match ending {
                Ok(ending) => ending.wait(&self.state).await,
                Err(refusal) => Err(refusal),
            };
            if ended.is_ok() {
                groups.end_transaction(marker.producer, marker.result == TransactionResult::Commit);
            }
            let _ = reply.send(ended.map_err(|refusal| refusal.code));
        }
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::{Offset, PartitionIndex, ProducerEpoch, ProducerId};

    use super::*;

    #[test]
    fn only_offsets_that_retention_relies_on_count_as_rewinds() {
        let change = |offset: Option<u64>| {
            let value = offset.map(|offset| OffsetAndMetadata {
                offset: Offset::new(offset),
                leader_epoch: None,
                metadata: "".into(),
                at_ms: 0,
                expires_ms: None,
                topic_id: None,
                is_mirrored: false,
                source: None,
            });
            let key = OffsetKey { topic: "t".into(), partition: PartitionIndex::new(0) };
            Record::Offset { group: "g".into(), key, value }
        };
        let (mut groups, image) = (Coordinator::new(Arc::default()), Image::empty());
        assert!(!rewinds_offset((&groups, &image), &change(Some(5)), |_, _| true), "nothing was committed");
        groups.replay(change(Some(10)));
        assert_eq!(
            [Some(9), None, Some(10)].map(|to| rewinds_offset((&groups, &image), &change(to), |_, _| true)),
            [true, true, false]
        );
        assert!(!rewinds_offset((&groups, &image), &change(None), |_, _| false), "no retention waits for it");
        let producer = Producer { id: ProducerId::new(1), epoch: ProducerEpoch::ZERO };
        let pending = |offset| match change(Some(offset)) {
            Record::Offset { group, key, value: Some(value) } => {
                Record::PendingOffset { group, key, producer, value }
            }
            other => other,
        };
        assert_eq!(
            [9, 10].map(|to| rewinds_offset((&groups, &image), &pending(to), |_, _| true)),
            [true, false],
            "its transaction may be committed"
        );
    }
}
