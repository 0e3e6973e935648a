//! The leader's side of a replication stream: receives subscriptions and progress, pushes batches and
//! watermarks.
//!
//! Two tasks for each stream: one receives from the follower, one sends (`sender`). So a follower that is
//! slow to take data can always report progress.

mod backlog;
mod congestion_window;
mod copier;
mod copy_queue;
mod encoding;
mod sender;
mod subscription;
mod throttle;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use copier::{Copier, InFlightCopies};
use sender::{Credit, Sender, SenderCommand};
use subscription::Subscription;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status, Streaming};
use vltava_model::epochs::LeaderEpochs;
use vltava_model::locking::MutexExt;
use vltava_model::{
    BrokerEpoch, DirectoryId, ErrorCode, LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId, TopicPartition,
};
use vltava_partition::{
    FollowerProgress, FollowerSuspended, RECENT_EPOCHS_MAX, ReplicaIdentity, StreamNumber,
};
use vltava_proto::status;
use vltava_proto::v1::{
    Diverging, Follow, FollowReply, FollowerMessage, LeaderMessage, LogStart, Progress, ReplicaHello,
    Suspension, Watermark, follow_reply,
};
use vltava_transport::EncodedMessages;

use crate::peer_disks::ReportedProgress;
use crate::shard::command::{Command, LeaderStart, Subscribe, SubscribeOutcome};
use crate::shard::handle::{CommandBurst, PartitionHandle};
use crate::shard::shared::ReadStatus;
use crate::state::BrokerState;
use crate::wake_set::WakeSet;

/// How many messages may wait for the connection.
const OUT_QUEUE: usize = 4;

/// How many accepted subscriptions may wait for the sender.
const JOIN_QUEUE: usize = 1024;

/// The most subscriptions on one stream; more indicates a broken peer.
const SLOTS_MAX: usize = 200_000;

/// Up to this many progress reports of one message may be applied on this task. More are worth a shard's wake-up.
const INLINE_REPORTS_MAX: usize = 4;

/// Serves one stream until it ends. The response carries [`EncodedMessages`], and its own stream only a final error.
/// Fails if the first message is not a valid hello.
pub async fn serve(
    state: Arc<BrokerState>,
    mut inbound: Streaming<FollowerMessage>,
) -> Result<Response<ReceiverStream<Result<LeaderMessage, Status>>>, Status> {
    let first =
        inbound.message().await?.ok_or_else(|| invalid_request("the stream ended before its hello"))?;
    let hello = first.hello.clone().ok_or_else(|| invalid_request("the first message must carry a hello"))?;
    let follower = check_hello(&state, &hello)?;
    let (out, messages) = mpsc::channel(OUT_QUEUE);
    let (fail, failure) = mpsc::channel(1);
    let (joins, joined) = mpsc::channel(JOIN_QUEUE);
    let wake = Arc::new(WakeSet::default());
    let credit = Arc::new(Credit::default());
    let in_flight = Arc::new(InFlightCopies::new(first.grant_bytes));
    let copier = Copier::new(state.clone(), follower.node, in_flight.clone());
    let sender = Sender::new(wake.clone(), credit.clone(), copier, out);
    let sending = tokio::spawn(sender.run(joined));
    let reader = StreamReader { state, follower, wake, credit, in_flight, joins, slots: BTreeMap::new() };
    tokio::spawn(async move {
        let ended = reader.run(first, inbound).await;
        sending.abort();
        if let Err(status) = ended {
            tracing::debug!(%status, "replication stream ended");
            // Best effort: the peer may be gone.
            let _ = fail.try_send(Err(status));
        }
    });
    let mut response = Response::new(ReceiverStream::new(failure));
    response.extensions_mut().insert(EncodedMessages::new(messages));
    Ok(response)
}

fn invalid_request(message: &str) -> Status {
    status::status(ErrorCode::InvalidRequest, message)
}

fn check_hello(state: &BrokerState, hello: &ReplicaHello) -> Result<Peer, Status> {
    if vltava_model::ClusterId::from_slice(&hello.cluster_id) != Some(state.cluster_id()) {
        return Err(status::status(
            ErrorCode::InconsistentClusterId,
            "the follower belongs to another cluster",
        ));
    }
    if NodeId::new(hello.leader_id) != state.node_id {
        let message = format!("this is node {}, not {}", state.node_id, hello.leader_id);
        return Err(status::status(ErrorCode::InvalidRequest, message));
    }
    Ok(Peer {
        node: NodeId::new(hello.follower_id),
        broker_epoch: BrokerEpoch::new(hello.broker_epoch),
        stream: StreamNumber::new(hello.stream_number),
    })
}

/// The broker at the other end of a stream.
#[derive(Clone, Copy)]
struct Peer {
    node: NodeId,
    broker_epoch: BrokerEpoch,
    stream: StreamNumber,
}

struct StreamReader {
    state: Arc<BrokerState>,
    follower: Peer,
    wake: Arc<WakeSet>,
    credit: Arc<Credit>,
    in_flight: Arc<InFlightCopies>,
    joins: mpsc::Sender<SenderCommand>,
    slots: BTreeMap<u32, AcceptedSubscription>,
}

/// An accepted subscription, as the receiving task knows it.
struct AcceptedSubscription {
    handle: PartitionHandle,
    epoch: LeaderEpoch,
    follower: ReplicaIdentity,
    /// As last reported.
    log_end: u64,
    synced_end: u64,
    /// Shared by all replicas in the follower's log directory.
    disk_progress: Arc<Mutex<ReportedProgress>>,
}

impl AcceptedSubscription {
    fn record_progress(&mut self, progress: &Progress, now: std::time::Instant) {
        let mut disk = self.disk_progress.locked();
        if std::mem::replace(&mut self.log_end, progress.log_end_offset) < self.log_end {
            disk.appended_at = Some(now);
        }
        if std::mem::replace(&mut self.synced_end, progress.synced_end_offset) < self.synced_end {
            disk.synced_at = Some(now);
        }
    }
}

impl StreamReader {
    async fn run(
        mut self,
        first: FollowerMessage,
        mut inbound: Streaming<FollowerMessage>,
    ) -> Result<(), Status> {
        let mut next = Some(first);
        let ended = loop {
            if let Some(message) = next.take()
                && let Err(status) = self.handle_message(message).await
            {
                break Err(status);
            }
            match inbound.message().await {
                Ok(Some(message)) => next = Some(message),
                Ok(None) => break Ok(()),
                Err(status) => break Err(status),
            }
        };
        for (slot, accepted) in std::mem::take(&mut self.slots) {
            self.report_gone(slot, &accepted.handle).await;
        }
        ended
    }

    async fn handle_message(&mut self, message: FollowerMessage) -> Result<(), Status> {
        if message.grant_bytes > 0 {
            self.credit.grant(message.grant_bytes);
        }
        for slot in message.unfollow {
            if let Some(accepted) = self.slots.remove(&slot) {
                self.report_gone(slot, &accepted.handle).await;
                self.send_to_sender(SenderCommand::Leave(slot)).await?;
            }
        }
        for suspension in message.suspended {
            self.handle_suspension(&suspension).await?;
        }
        for follow in message.follow {
            self.follow(follow).await?;
        }
        let is_short = message.progress.len() <= INLINE_REPORTS_MAX;
        let mut burst = CommandBurst::default();
        let now = std::time::Instant::now();
        for progress in message.progress {
            if let Some(accepted) = self.slots.get_mut(&progress.slot) {
                accepted.record_progress(&progress, now);
            }
            self.progress(progress, is_short, &mut burst).await;
        }
        Ok(())
    }

    async fn send_to_sender(&self, command: SenderCommand) -> Result<(), Status> {
        self.joins.send(command).await.map_err(|_| Status::cancelled("the sending side ended"))
    }

    async fn report_gone(&self, slot: u32, handle: &PartitionHandle) {
        let partition = handle.partition();
        handle.send_waiting(Command::FollowerGone { partition, slot, wake: self.wake.clone() }).await;
    }

    async fn handle_suspension(&self, suspension: &Suspension) -> Result<(), Status> {
        let (Some(topic), Some(directory)) =
            (TopicId::from_slice(&suspension.topic_id), DirectoryId::from_slice(&suspension.directory_id))
        else {
            return Err(invalid_request("an id is not 16 bytes long"));
        };
        let partition = TopicPartition::new(topic, PartitionIndex::new(suspension.partition));
        // If the partition is not known yet, the follower will repeat the suspension.
        let Some(handle) = self.state.partition(partition) else { return Ok(()) };
        let Peer { node, broker_epoch, .. } = self.follower;
        let leader_epoch = LeaderEpoch::new(suspension.leader_epoch);
        let event =
            FollowerSuspended { follower: ReplicaIdentity { node, broker_epoch, directory }, leader_epoch };
        handle.send_waiting(Command::FollowerSuspended { partition, suspension: event }).await;
        let log_start = handle.shared().local_log_start();
        // Check after reading the offset: a shard gives up leadership before it publishes later offsets.
        if handle.shared().leader_epoch() != Some(leader_epoch) {
            return Ok(());
        }
        self.send_to_sender(SenderCommand::LogStart(LogStart {
            topic_id: suspension.topic_id.clone(),
            partition: suspension.partition,
            leader_epoch: suspension.leader_epoch,
            log_start_offset: log_start.get(),
        }))
        .await
    }

    async fn progress(&self, progress: Progress, is_short_message: bool, burst: &mut CommandBurst) {
        // An unknown slot was just unfollowed.
        let Some(accepted) = self.slots.get(&progress.slot) else { return };
        // Usually no copy is running.
        if self.in_flight.has_pieces() {
            // With `flush.messages`, the follower may never fsync a piece, and does not report it if it does.
            let is_synced = self.state.topic_config(accepted.handle.partition().topic).is_synced();
            let end = if is_synced { progress.synced_end_offset } else { progress.log_end_offset };
            self.in_flight.synced(progress.slot, Offset::new(end));
        }
        let log_start = Offset::new(progress.log_start_offset);
        let reads = ReadStatus { is_readable: progress.is_readable, has_readers: progress.has_readers };
        let progress = FollowerProgress {
            follower: accepted.follower,
            leader_epoch: accepted.epoch,
            log_end: Offset::new(progress.log_end_offset),
            durable_end: Offset::new(progress.synced_end_offset),
        };
        let partition = accepted.handle.partition();
        let command = Command::FollowerProgress { partition, progress, log_start, reads };
        let shard = accepted.handle.shard();
        let unhandled = if is_short_message { shard.try_run(command) } else { Some(command) };
        if let Some(command) = unhandled {
            burst.send(shard, command).await;
        }
    }

    async fn follow(&mut self, follow: Follow) -> Result<(), Status> {
        let slot = follow.slot;
        if self.slots.len() >= SLOTS_MAX {
            return Err(status::status(
                ErrorCode::ThrottlingQuotaExceeded,
                "too many partitions on one stream",
            ));
        }
        if let Some(accepted) = self.slots.remove(&slot) {
            self.report_gone(slot, &accepted.handle).await;
            self.send_to_sender(SenderCommand::Leave(slot)).await?;
        }
        match self.subscribe(&follow).await {
            Ok(NewSubscription { handle, follower, subscription, reply }) => {
                let accepted = AcceptedSubscription {
                    handle,
                    epoch: subscription.epoch,
                    follower,
                    log_end: follow.log_end_offset,
                    synced_end: follow.synced_end_offset,
                    disk_progress: self.state.peer_disks.progress_of(follower.directory),
                };
                self.slots.insert(slot, accepted);
                self.send_to_sender(SenderCommand::Join(slot, *subscription, reply)).await
            }
            Err(reply) => self.send_to_sender(SenderCommand::Reply(FollowReply { slot, ..*reply })).await,
        }
    }

    async fn subscribe(&self, follow: &Follow) -> Result<NewSubscription, Box<FollowReply>> {
        let (Some(topic), Some(directory)) =
            (TopicId::from_slice(&follow.topic_id), DirectoryId::from_slice(&follow.directory_id))
        else {
            return Err(refused(ErrorCode::InvalidRequest, "an id is not 16 bytes long"));
        };
        let partition = TopicPartition::new(topic, PartitionIndex::new(follow.partition));
        let handle = self
            .state
            .partition(partition)
            .ok_or_else(|| refused(ErrorCode::UnknownTopicOrPartition, "no such partition here (yet)"))?;
        if follow.recent_epochs.len() > RECENT_EPOCHS_MAX {
            return Err(refused(ErrorCode::InvalidRequest, "too many leader epochs are named"));
        }
        let recent_epochs = (follow.recent_epochs.iter())
            .map(|recent| (LeaderEpoch::new(recent.epoch), Offset::new(recent.start_offset)));
        let recent_epochs = LeaderEpochs::from_entries(recent_epochs.collect())
            .map_err(|error| refused(ErrorCode::InvalidRequest, &error.to_string()))?;
        let epoch = LeaderEpoch::new(follow.leader_epoch);
        let Peer { node, broker_epoch, stream } = self.follower;
        let follower = ReplicaIdentity { node, broker_epoch, directory };
        let (reply, response) = oneshot::channel();
        let command = Command::Subscribe(Box::new(Subscribe {
            partition,
            follower,
            stream,
            epoch,
            log_start: Offset::new(follow.log_start_offset),
            log_end: Offset::new(follow.log_end_offset),
            durable_end: Offset::new(follow.synced_end_offset),
            last_epoch: follow.last_fetched_epoch.map(LeaderEpoch::new),
            recent_epochs,
            defended_end: Offset::new(follow.defended_end_offset),
            slot: follow.slot,
            wake: self.wake.clone(),
            reply,
        }));
        handle.send_waiting(command).await;
        match response.await {
            Ok(SubscribeOutcome::Accepted { from, high_watermark, log_start, reader, producers }) => {
                let subscription = Subscription {
                    shared: handle.shared().clone(),
                    reader,
                    epoch,
                    // Nothing is read below the log start; earlier records come with the batch that spans it.
                    next: from.max(log_start),
                    log_end: from,
                    sent_watermark: high_watermark,
                    sent_log_start: log_start,
                    last_sent: Instant::now(),
                    copy_kind: (None, None),
                    joining_until: None,
                };
                let watermark = Watermark {
                    slot: follow.slot,
                    high_watermark: high_watermark.get(),
                    log_start_offset: log_start.get(),
                };
                let reply =
                    FollowReply { producers, ..reply_with(follow_reply::Outcome::Accepted(watermark)) };
                Ok(NewSubscription { handle, follower, subscription: Box::new(subscription), reply })
            }
            Ok(SubscribeOutcome::Diverging { epoch, end }) => {
                let diverging = Diverging { epoch: epoch.get(), end_offset: end.get() };
                Err(Box::new(reply_with(follow_reply::Outcome::Diverging(diverging))))
            }
            Ok(SubscribeOutcome::StartAt(LeaderStart { offset, producers })) => Err(Box::new(FollowReply {
                producers,
                ..reply_with(follow_reply::Outcome::StartAt(offset.get()))
            })),
            Ok(SubscribeOutcome::HandingOver { log_start }) => {
                Err(Box::new(reply_with(follow_reply::Outcome::HandingOver(log_start.get()))))
            }
            Ok(SubscribeOutcome::Refused(code)) => Err(refused(code, "the leader refused the subscription")),
            Err(_) => Err(refused(ErrorCode::NotLeaderOrFollower, "the partition is closing")),
        }
    }
}

struct NewSubscription {
    handle: PartitionHandle,
    follower: ReplicaIdentity,
    subscription: Box<Subscription>,
    reply: FollowReply,
}

fn refused(code: ErrorCode, message: &str) -> Box<FollowReply> {
    Box::new(reply_with(follow_reply::Outcome::Error(status::detail(code, message))))
}

/// Without its slot.
fn reply_with(outcome: follow_reply::Outcome) -> FollowReply {
    FollowReply { outcome: Some(outcome), ..FollowReply::default() }
}
