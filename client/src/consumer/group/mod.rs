//! Group membership of a consumer: its partitions and their committed offsets.
//!
//! | module | what |
//! |---|---|
//! | [`consumer`] | the public methods of a member |
//! | [`rebalance`] | handles rebalances |
//! | [`subscription`] | options of a membership, and the rebalance callback |
//! | [`transactional`] | offsets that are committed in a producer's transactions |
//! | [`session`] | the stream to the group's coordinator |
//! | [`poll_timer`] | the time since the last poll |
//!
//! All changes happen during a poll, because only then are the records returned before known to be processed.

mod consumer;
mod poll_timer;
mod rebalance;
mod session;
mod subscription;
mod transactional;

pub(super) use session::is_permanent;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use vltava_model::{ErrorCode, Offset, PartitionIndex};
use vltava_proto::v1::OffsetCommit;

pub use self::consumer::CommitOffset;
use self::poll_timer::PollTimer;
use self::session::{CommitResult, Session, SessionCommand, SessionEvent};
use self::subscription::{AUTO_COMMIT_INTERVAL, Callback};
pub use self::subscription::{Rebalance, Subscription, TopicPartition};
use super::{Consumer, PartitionKey, StartAt, deadline};
use crate::error::ClientError;

pub(super) struct Membership {
    /// `group.id`.
    id: String,
    /// The member's own id and epoch, as of the last assignment.
    member_id: String,
    member_epoch: u32,
    /// Whether a partition was revoked with records that were returned but not committed.
    has_lost_uncommitted: bool,
    auto_commit: Option<Duration>,
    start: StartAt,
    callback: Option<Callback>,
    commands: mpsc::UnboundedSender<SessionCommand>,
    events: mpsc::UnboundedReceiver<SessionEvent>,
    poll_timer: Arc<PollTimer>,
    session: JoinHandle<()>,
    /// The assigned partitions with their committed offsets.
    owned: BTreeMap<PartitionKey, Option<Offset>>,
    /// Each topic's partition count when it was first read here. Partitions above it were added later.
    partition_counts: BTreeMap<String, u32>,
    /// When [`GroupEvent::Tick`] comes next.
    tick_at: Instant,
    /// The automatic commit in flight.
    pending_commit: Option<oneshot::Receiver<CommitResult>>,
    failed: Option<ClientError>,
}

pub(super) enum GroupEvent {
    Event(Option<SessionEvent>),
    /// Time to record the partition counts of new topics, and for an automatic commit.
    Tick,
}

/// The group's next event. Never completes without a group.
pub(super) async fn next(group: &mut Option<Box<Membership>>) -> GroupEvent {
    match group {
        Some(group) => group.next().await,
        None => std::future::pending().await,
    }
}

impl Membership {
    fn join(consumer: &Consumer, subscription: Subscription) -> Self {
        let Subscription { join, auto_commit, start, callback } = subscription;
        let (commands, command_receiver) = mpsc::unbounded_channel();
        let (event_sender, events) = mpsc::unbounded_channel();
        let poll_timer = Arc::new(PollTimer::new());
        let id = join.group_id.clone();
        let session =
            Session::new(consumer.client.clone(), join, command_receiver, event_sender, poll_timer.clone());
        Self {
            id,
            member_id: String::new(),
            member_epoch: 0,
            has_lost_uncommitted: false,
            auto_commit,
            start,
            callback,
            commands,
            events,
            poll_timer,
            session: tokio::spawn(session.run()),
            owned: BTreeMap::new(),
            partition_counts: BTreeMap::new(),
            tick_at: deadline(auto_commit.unwrap_or(AUTO_COMMIT_INTERVAL)),
            pending_commit: None,
            failed: None,
        }
    }

    async fn next(&mut self) -> GroupEvent {
        if self.failed.is_some() {
            return std::future::pending().await;
        }
        tokio::select! {
            event = self.events.recv() => GroupEvent::Event(event),
            () = tokio::time::sleep_until(self.tick_at) => GroupEvent::Tick,
        }
    }

    fn try_next(&mut self) -> Option<GroupEvent> {
        if self.failed.is_some() {
            return None;
        }
        if self.tick_at <= Instant::now() {
            return Some(GroupEvent::Tick);
        }
        self.events.try_recv().ok().map(|event| GroupEvent::Event(Some(event)))
    }

    fn notify(&mut self, rebalance: Rebalance<'_>) {
        if let Some(callback) = &mut self.callback {
            let callback = callback.get_mut().unwrap_or_else(std::sync::PoisonError::into_inner);
            callback(rebalance);
        }
    }

    /// Sends a commit. If the session has ended, the receiver fails.
    fn commit(&self, offsets: Vec<OffsetCommit>) -> oneshot::Receiver<CommitResult> {
        let (reply, result) = oneshot::channel();
        let _ = self.commands.send(SessionCommand::Commit(offsets, reply));
        result
    }

    /// Records the committed offsets; returns the first error.
    fn record_commit(
        &mut self,
        result: Result<CommitResult, oneshot::error::RecvError>,
    ) -> Result<(), ClientError> {
        fn ended() -> ClientError {
            ClientError::new(ErrorCode::UnknownMemberId, "the consumer is not a member of the group")
        }
        let result = result.map_err(|_| self.failed.clone().unwrap_or_else(ended))??;
        let mut failed = None;
        for partition in result {
            let key = (partition.topic, PartitionIndex::new(partition.partition));
            match partition.error {
                None => {
                    if let Some(committed) = self.owned.get_mut(&key) {
                        *committed = Some(Offset::new(partition.offset));
                    }
                }
                Some(error) => _ = failed.get_or_insert_with(|| ClientError::from(error)),
            }
        }
        failed.map_or(Ok(()), Err)
    }

    /// Records the result of the last automatic commit. Returns whether it is still in flight.
    fn poll_pending_commit(&mut self) -> bool {
        let Some(result) = &mut self.pending_commit else { return false };
        let result = match result.try_recv() {
            Err(oneshot::error::TryRecvError::Empty) => return true,
            Err(oneshot::error::TryRecvError::Closed) => None,
            Ok(result) => Some(result),
        };
        self.pending_commit = None;
        if let Some(Err(error)) = result.map(|result| self.record_commit(Ok(result))) {
            tracing::warn!(%error, "the automatic commit failed and will be retried");
        }
        false
    }

    /// The start of a partition without a committed offset. A partition added later is read from its
    /// beginning, since all its records are new.
    fn start_of(&self, topic: &str, partition: u32) -> StartAt {
        let is_new = self.partition_counts.get(topic).is_some_and(|count| partition >= *count);
        if is_new && self.start == StartAt::Latest { StartAt::Earliest } else { self.start }
    }
}

fn named((topic, partition): &PartitionKey) -> TopicPartition {
    TopicPartition { topic: topic.clone(), partition: partition.get() }
}

fn commit_of((topic, partition): &PartitionKey, offset: Offset) -> OffsetCommit {
    OffsetCommit {
        topic: topic.clone(),
        partition: partition.get(),
        offset: offset.get(),
        ..OffsetCommit::default()
    }
}
