//! The follower's side of replication streams: one task for each broker that leads a partition followed here.
//!
//! Shards request subscriptions and report progress. The task maintains the stream, reconnects with backoff,
//! and passes data to the shards. Data that are read but not yet appended are limited by the bytes granted to
//! the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use vltava_commitlog::log::SourceSegment;
use vltava_metadata::Image;
use vltava_model::batch::{Batch, BatchError};
use vltava_model::epochs::LeaderEpochs;
use vltava_model::locking::MutexExt;
use vltava_model::{
    Backoff, BrokerEpoch, DirectoryId, LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId, TopicPartition,
};
use vltava_proto::status;
use vltava_proto::v1::replica_client::ReplicaClient;
use vltava_proto::v1::{
    Follow, FollowReply, FollowerEpoch, FollowerMessage, LeaderMessage, Progress, ReplicaData, ReplicaHello,
    Suspension, follow_reply,
};
use vltava_transport::{Dialer, WithResponses};

use crate::channel::broker_address;
use crate::channel::{self, MAX_MESSAGE_BYTES};
use crate::links::Links;
use crate::registration::Registration;
use crate::replication_window::{ReleasedBytes, WindowPermit};
use crate::shard::command::{Command, LeaderResponse, LeaderStart};
use crate::shard::handle::{CommandBurst, ShardHandle};
use crate::shard::shared::ReadStatus;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(1000));

/// The backoff after a refused subscription: the leader may not know of its election yet.
const REFUSED_BACKOFF: Duration = Duration::from_millis(20);

/// A stream without subscriptions is closed after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Messages that may wait for the connection.
const OUT_QUEUE: usize = 16;

/// A shard's request to follow a partition, with the current state of the local log.
#[derive(Clone)]
pub struct FollowSpec {
    pub partition: TopicPartition,
    pub shard: ShardHandle,
    /// The leader's epoch.
    pub epoch: LeaderEpoch,
    pub log_start: Offset,
    pub log_end: Offset,
    pub durable_end: Offset,
    /// The leader epoch of the last local record.
    pub last_epoch: Option<LeaderEpoch>,
    pub recent_epochs: LeaderEpochs,
    pub defended_end: Offset,
    pub directory: DirectoryId,
}

/// A partition that a shard temporarily cannot follow.
#[derive(Clone)]
pub struct SuspendSpec {
    pub partition: TopicPartition,
    pub shard: ShardHandle,
    /// The leader's epoch.
    pub epoch: LeaderEpoch,
    pub directory: DirectoryId,
}

/// The progress of a local follower replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProgressReport {
    pub epoch: LeaderEpoch,
    pub log_start: Offset,
    pub log_end: Offset,
    pub durable_end: Offset,
    pub reads: ReadStatus,
}

/// All streams on which this broker follows.
pub struct Followers {
    context: Arc<FollowerContext>,
    runtime: tokio::runtime::Handle,
}

/// Shared by the tasks of all streams.
struct FollowerContext {
    streams: Mutex<Streams>,
    /// Numbers the connections to all leaders, so that a leader can recognise a late message of an earlier
    /// one as stale.
    connections: AtomicU64,
    links: Arc<Links>,
    registration: Arc<Registration>,
    /// Has the leaders' addresses.
    image: Arc<ArcSwap<Image>>,
    dialer: Dialer,
    /// How many bytes a leader may have in flight to this broker.
    window: u64,
}

#[derive(Default)]
struct Streams {
    by_leader: BTreeMap<NodeId, Arc<Stream>>,
    /// No new streams are started.
    is_closed: bool,
}

#[derive(Default)]
struct PendingUpdates {
    follow: BTreeMap<TopicPartition, FollowSpec>,
    unfollow: BTreeSet<TopicPartition>,
    progress: BTreeMap<TopicPartition, ProgressReport>,
    /// Sent once; the shard repeats it if needed.
    suspend: BTreeMap<TopicPartition, SuspendSpec>,
    ended: bool,
}

struct Stream {
    leader: NodeId,
    pending: Mutex<PendingUpdates>,
    released: Arc<ReleasedBytes>,
}

impl Followers {
    /// The streams' tasks will run on the caller's runtime.
    pub fn new(
        links: Arc<Links>,
        registration: Arc<Registration>,
        image: Arc<ArcSwap<Image>>,
        dialer: Dialer,
        window: u64,
    ) -> Self {
        let streams = Mutex::default();
        let connections = AtomicU64::new(0);
        let context =
            Arc::new(FollowerContext { streams, connections, links, registration, image, dialer, window });
        Self { context, runtime: tokio::runtime::Handle::current() }
    }

    /// Ends all streams.
    pub fn close(&self) {
        let mut streams = self.context.streams.locked();
        streams.is_closed = true;
        for stream in std::mem::take(&mut streams.by_leader).into_values() {
            stream.pending.locked().ended = true;
            stream.released.changed.notify_one();
        }
    }

    /// Subscribes or resubscribes. Called from shard threads.
    pub fn follow(&self, leader: NodeId, spec: FollowSpec) {
        self.update_or_start(leader, |pending| {
            pending.unfollow.remove(&spec.partition);
            pending.progress.remove(&spec.partition);
            pending.suspend.remove(&spec.partition);
            pending.follow.insert(spec.partition, spec);
        });
    }

    /// Stops following temporarily, and tells the leader. Called from shard threads.
    pub fn suspend(&self, leader: NodeId, spec: SuspendSpec) {
        self.update_or_start(leader, |pending| {
            pending.follow.remove(&spec.partition);
            pending.progress.remove(&spec.partition);
            pending.unfollow.insert(spec.partition);
            pending.suspend.insert(spec.partition, spec);
        });
    }

    /// Changes the pending updates for a leader, and starts a stream to it if there is none.
    fn update_or_start(&self, leader: NodeId, change: impl FnOnce(&mut PendingUpdates)) {
        let mut streams = self.context.streams.locked();
        if streams.is_closed {
            return;
        }
        let stream = streams.by_leader.entry(leader).or_insert_with(|| {
            let released = Arc::new(ReleasedBytes::new(self.context.window));
            let stream = Arc::new(Stream { leader, pending: Mutex::default(), released });
            self.runtime.spawn(run(stream.clone(), self.context.clone()));
            stream
        });
        change(&mut stream.pending.locked());
        stream.released.changed.notify_one();
    }

    pub fn unfollow(&self, leader: NodeId, partition: TopicPartition) {
        self.update_existing(leader, |pending| {
            pending.follow.remove(&partition);
            pending.progress.remove(&partition);
            pending.suspend.remove(&partition);
            pending.unfollow.insert(partition);
        });
    }

    /// Reports the progress of partitions; a later report replaces an earlier one. Each stream is woken once.
    pub fn progress(&self, reports: impl IntoIterator<Item = (NodeId, TopicPartition, ProgressReport)>) {
        let streams = &self.context.streams.locked().by_leader;
        let mut woken = BTreeSet::new();
        for (leader, partition, report) in reports {
            if let Some(stream) = streams.get(&leader) {
                stream.pending.locked().progress.insert(partition, report);
                woken.insert(leader);
            }
        }
        for stream in woken.iter().filter_map(|leader| streams.get(leader)) {
            stream.released.changed.notify_one();
        }
    }

    fn update_existing(&self, leader: NodeId, change: impl FnOnce(&mut PendingUpdates)) {
        let stream = self.context.streams.locked().by_leader.get(&leader).cloned();
        if let Some(stream) = stream {
            change(&mut stream.pending.locked());
            stream.released.changed.notify_one();
        }
    }
}

/// The subscriptions on one connection.
#[derive(Default)]
struct Slots {
    next: u32,
    by_slot: BTreeMap<u32, FollowedPartition>,
    by_partition: BTreeMap<TopicPartition, u32>,
    /// Partitions that were reported to the leader as suspended.
    suspended: BTreeMap<TopicPartition, FollowedPartition>,
}

#[derive(Clone)]
struct FollowedPartition {
    partition: TopicPartition,
    epoch: LeaderEpoch,
    shard: ShardHandle,
}

impl Slots {
    fn remove(&mut self, partition: TopicPartition) -> Option<u32> {
        let slot = self.by_partition.remove(&partition)?;
        self.by_slot.remove(&slot);
        Some(slot)
    }
}

async fn run(stream: Arc<Stream>, context: Arc<FollowerContext>) {
    let mut backoff = BACKOFF;
    loop {
        if stream.pending.locked().ended {
            return;
        }
        let mut slots = Slots::default();
        let ended = connection(&stream, &context, &mut slots, &mut backoff).await;
        for followed in slots.by_slot.into_values() {
            let lost = Command::StreamLost { partition: followed.partition, epoch: followed.epoch };
            followed.shard.send_waiting(lost).await;
        }
        match ended {
            Ok(StreamEnd::Idle) => {
                if retire(&stream, &context) {
                    return;
                }
            }
            Ok(StreamEnd::Closed) => return,
            Err(status) => {
                tracing::debug!(leader = %stream.leader, %status, "replication stream lost");
                context.links.suspect(stream.leader);
                tokio::time::sleep(backoff.next_delay()).await;
            }
        }
    }
}

/// Removes an idle stream, unless an update was queued meanwhile.
fn retire(stream: &Arc<Stream>, context: &FollowerContext) -> bool {
    let streams = &mut context.streams.locked().by_leader;
    let pending = stream.pending.locked();
    if !pending.follow.is_empty() || !pending.suspend.is_empty() {
        return false;
    }
    drop(pending);
    streams.remove(&stream.leader);
    true
}

enum StreamEnd {
    Idle,
    Closed,
}

async fn connection(
    stream: &Arc<Stream>,
    context: &FollowerContext,
    slots: &mut Slots,
    backoff: &mut Backoff,
) -> Result<StreamEnd, Status> {
    let address = broker_address(&context.image.load(), stream.leader)
        .ok_or_else(|| Status::unavailable("the leader's address is not known yet"))?;
    let channel = channel::watched(&context.dialer, &address, context.window);
    let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
    let mut client = ReplicaClient::new(WithResponses(channel))
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let (out, outbound) = mpsc::channel(OUT_QUEUE);
    stream.released.take();
    let broker_epoch = context.registration.epoch();
    let hello = FollowerMessage {
        hello: Some(hello(context, stream.leader, broker_epoch)),
        grant_bytes: context.window,
        ..Default::default()
    };
    out.send(hello).await.map_err(|_| Status::cancelled("closed"))?;
    let connect = client.replicate(ReceiverStream::new(outbound));
    let mut inbound = tokio::time::timeout(Duration::from_secs(3), connect)
        .await
        .map_err(|_| Status::deadline_exceeded("the leader did not answer"))??
        .into_inner();
    loop {
        let idle = slots.by_slot.is_empty();
        tokio::select! {
            biased;
            () = stream.released.changed.notified() => {
                if stream.pending.locked().ended {
                    return Ok(StreamEnd::Closed);
                }
                if context.registration.epoch() != broker_epoch {
                    // This broker left the cluster and came back: the leader knows this stream under the old
                    // broker epoch.
                    return Err(Status::aborted("this broker has registered again"));
                }
                let message = collect(stream, slots);
                let has_updates = !message.follow.is_empty() || !message.unfollow.is_empty()
                    || !message.progress.is_empty() || !message.suspended.is_empty() || message.grant_bytes > 0;
                if has_updates && out.send(message).await.is_err() {
                    return Err(Status::unavailable("the connection closed"));
                }
            }
            message = inbound.message() => {
                let message = message?.ok_or_else(|| Status::unavailable("the leader closed the stream"))?;
                backoff.reset();
                receive(stream, context, slots, message).await?;
            }
            () = tokio::time::sleep(IDLE_TIMEOUT), if idle => return Ok(StreamEnd::Idle),
        }
    }
}

fn hello(context: &FollowerContext, leader: NodeId, broker_epoch: BrokerEpoch) -> ReplicaHello {
    let me = &context.registration;
    ReplicaHello {
        cluster_id: me.cluster().unwrap_or_default().to_wire(),
        follower_id: me.node_id.get(),
        broker_epoch: broker_epoch.get(),
        leader_id: leader.get(),
        incarnation_id: me.incarnation.to_wire(),
        stream_number: context.connections.fetch_add(1, Ordering::Relaxed) + 1,
    }
}

/// Drains the pending updates into one message.
fn collect(stream: &Stream, slots: &mut Slots) -> FollowerMessage {
    let mut pending = stream.pending.locked();
    let mut message = FollowerMessage::default();
    for partition in std::mem::take(&mut pending.unfollow) {
        message.unfollow.extend(slots.remove(partition));
        slots.suspended.remove(&partition);
    }
    for (partition, spec) in std::mem::take(&mut pending.follow) {
        message.unfollow.extend(slots.remove(partition));
        slots.suspended.remove(&partition);
        let slot = slots.next;
        slots.next += 1;
        message.follow.push(follow(slot, &spec));
        slots.by_slot.insert(slot, FollowedPartition { partition, epoch: spec.epoch, shard: spec.shard });
        slots.by_partition.insert(partition, slot);
    }
    for (partition, spec) in std::mem::take(&mut pending.suspend) {
        message.suspended.push(suspension(&spec));
        slots
            .suspended
            .insert(partition, FollowedPartition { partition, epoch: spec.epoch, shard: spec.shard });
    }
    for (partition, report) in std::mem::take(&mut pending.progress) {
        let Some(slot) = slots.by_partition.get(&partition) else { continue };
        if slots.by_slot.get(slot).is_some_and(|followed| followed.epoch == report.epoch) {
            message.progress.push(Progress {
                slot: *slot,
                log_end_offset: report.log_end.get(),
                synced_end_offset: report.durable_end.get(),
                log_start_offset: report.log_start.get(),
                is_readable: report.reads.is_readable,
                has_readers: report.reads.has_readers,
            });
        }
    }
    message.grant_bytes = stream.released.take();
    message
}

fn follow(slot: u32, spec: &FollowSpec) -> Follow {
    let recent_epochs = (spec.recent_epochs.entries().iter())
        .map(|(epoch, start)| FollowerEpoch { epoch: epoch.get(), start_offset: start.get() });
    Follow {
        slot,
        topic_id: spec.partition.topic.to_wire(),
        partition: spec.partition.partition.get(),
        leader_epoch: spec.epoch.get(),
        log_end_offset: spec.log_end.get(),
        recent_epochs: recent_epochs.collect(),
        defended_end_offset: spec.defended_end.get(),
        last_fetched_epoch: spec.last_epoch.map(LeaderEpoch::get),
        synced_end_offset: spec.durable_end.get(),
        log_start_offset: spec.log_start.get(),
        directory_id: spec.directory.to_wire(),
    }
}

fn suspension(spec: &SuspendSpec) -> Suspension {
    Suspension {
        topic_id: spec.partition.topic.to_wire(),
        partition: spec.partition.partition.get(),
        leader_epoch: spec.epoch.get(),
        directory_id: spec.directory.to_wire(),
    }
}

async fn receive(
    stream: &Arc<Stream>,
    context: &FollowerContext,
    slots: &mut Slots,
    message: LeaderMessage,
) -> Result<(), Status> {
    let burst = &mut CommandBurst::default();
    for reply in message.replies {
        handle_reply(burst, slots, reply).await;
    }
    for data in
        message.data.chunk_by(|one, next| one.slot == next.slot && one.source_segment == next.source_segment)
    {
        let Some(followed) = slots.by_slot.get(&data[0].slot) else {
            // Unfollowed while the data was in flight: its bytes still have to be released.
            stream.released.add(length(data));
            continue;
        };
        let command = batches(stream, followed, data).map_err(|error| {
            let image = context.image.load();
            let topic = image.topic(followed.partition.topic).map_or("a deleted topic", |topic| &topic.name);
            let partition = format!("{topic}-{}", followed.partition.partition);
            tracing::error!(
                partition, leader = %stream.leader, %error,
                "the leader sent a corrupted batch: it is discarded, and replication reconnects. If this \
                 recurs, check the leader's disk, the network and the memory of both machines"
            );
            Status::data_loss(error.to_string())
        })?;
        burst.send(&followed.shard, command).await;
    }
    for mark in message.watermarks {
        let Some(followed) = slots.by_slot.get(&mark.slot) else { continue };
        let response = LeaderResponse::Watermark {
            high_watermark: Offset::new(mark.high_watermark),
            log_start: Offset::new(mark.log_start_offset),
        };
        send_to_shard(burst, followed, response).await;
    }
    for begins in message.log_starts {
        let Some(topic) = TopicId::from_slice(&begins.topic_id) else { continue };
        let partition = TopicPartition::new(topic, PartitionIndex::new(begins.partition));
        let Some(suspended) = slots.suspended.get(&partition) else { continue };
        if suspended.epoch == LeaderEpoch::new(begins.leader_epoch) {
            let log_start = Offset::new(begins.log_start_offset);
            // Only the log start is known to be committed.
            send_to_shard(
                burst,
                suspended,
                LeaderResponse::Watermark { high_watermark: log_start, log_start },
            )
            .await;
        }
    }
    Ok(())
}

async fn send_to_shard(burst: &mut CommandBurst, followed: &FollowedPartition, response: LeaderResponse) {
    let command = Command::LeaderResponse { partition: followed.partition, epoch: followed.epoch, response };
    burst.send(&followed.shard, command).await;
}

/// The total size of the batches in `pieces`, in bytes.
fn length(pieces: &[ReplicaData]) -> u64 {
    pieces.iter().map(|piece| piece.batches.len() as u64).sum()
}

/// Converts contiguous pieces of one partition and source segment to a command. The last piece has the newest
/// watermarks.
fn batches(
    stream: &Arc<Stream>,
    followed: &FollowedPartition,
    pieces: &[ReplicaData],
) -> Result<Command, BatchError> {
    let permit = WindowPermit::new(length(pieces), stream.released.clone());
    let mut batches = Vec::with_capacity(pieces.len());
    for piece in pieces {
        batches.extend(Batch::split(piece.batches.clone(), MAX_MESSAGE_BYTES)?);
    }
    let marks = |of: fn(&ReplicaData) -> u64| Offset::new(pieces.iter().map(of).max().unwrap_or_default());
    let source = pieces[0].source_segment.map(|it| SourceSegment {
        base: Offset::new(it.base_offset),
        created_ms: it.created_ms,
        last_append_ms: it.last_append_ms,
    });
    Ok(Command::LeaderData {
        partition: followed.partition,
        epoch: followed.epoch,
        batches,
        source,
        high_watermark: marks(|piece| piece.high_watermark),
        log_start: marks(|piece| piece.log_start_offset),
        permit,
    })
}

async fn handle_reply(burst: &mut CommandBurst, slots: &mut Slots, reply: FollowReply) {
    let Some(followed) = slots.by_slot.get(&reply.slot).cloned() else { return };
    let response = match reply.outcome {
        Some(follow_reply::Outcome::Accepted(mark)) => {
            if !reply.producers.is_empty() {
                send_to_shard(burst, &followed, LeaderResponse::Producers(reply.producers)).await;
            }
            let accepted = LeaderResponse::Watermark {
                high_watermark: Offset::new(mark.high_watermark),
                log_start: Offset::new(mark.log_start_offset),
            };
            send_to_shard(burst, &followed, accepted).await;
            return;
        }
        Some(follow_reply::Outcome::Diverging(diverging)) => LeaderResponse::Diverging {
            epoch: LeaderEpoch::new(diverging.epoch),
            end: Offset::new(diverging.end_offset),
        },
        Some(follow_reply::Outcome::StartAt(offset)) => {
            LeaderResponse::StartAt(LeaderStart { offset: Offset::new(offset), producers: reply.producers })
        }
        Some(follow_reply::Outcome::HandingOver(log_start)) => {
            send_to_shard(
                burst,
                &followed,
                LeaderResponse::HandingOver { log_start: Offset::new(log_start) },
            )
            .await;
            return subscribe_later(slots, followed);
        }
        Some(follow_reply::Outcome::Error(detail)) => {
            let code = status::code_of(&detail);
            tracing::debug!(partition = %followed.partition, %code, "subscription refused");
            return subscribe_later(slots, followed);
        }
        None => return,
    };
    slots.remove(followed.partition);
    send_to_shard(burst, &followed, response).await;
}

fn subscribe_later(slots: &mut Slots, followed: FollowedPartition) {
    slots.remove(followed.partition);
    tokio::spawn(async move {
        tokio::time::sleep(REFUSED_BACKOFF).await;
        let lost = Command::StreamLost { partition: followed.partition, epoch: followed.epoch };
        followed.shard.send_waiting(lost).await;
    });
}
