//! A broker's session: registration, heartbeats, and the feed of metadata, on one stream.
//!
//! A session belongs to one active term and ends with it at once, so that brokers look for the next active
//! controller. When its stream closes, the broker has a short grace period to reconnect before it is fenced.
//! Sessions decide nothing: metadata changes go through the queue.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tonic::Streaming;
use vltava_metadata::BrokerState;
use vltava_model::{BrokerEpoch, ErrorCode, IncarnationId, MetadataOffset, NodeId};
use vltava_proto::v1::{
    BrokerMessage, ControllerMessage, ErrorDetail, Heartbeat, HeartbeatReply, RegisterBroker, Registered,
    broker_message, controller_message,
};
use vltava_proto::{levels, status};

use crate::active_term::{ActiveTerm, GRPC};
use crate::decide;
use crate::decide::heartbeat::HeartbeatSender;
use crate::decide::register_broker::Registration;
use crate::decide::shut_down_broker::ShutdownStatus;
use crate::feed::{Feed, FeedResult};
use crate::feed_snapshot::SharedSnapshot;
use crate::liveness::SessionId;
use crate::queue::{Queue, QueueError};
use crate::raft::local_node::LocalNode;
use crate::raft::membership::Members;
use crate::state_machine::PublishedMetadata;
use crate::timing::{SessionTiming, Timing};

const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(5);
/// How many messages may wait for a slow broker.
pub(crate) const OUTBOUND_CAPACITY: usize = 4;
/// How many bytes of records one message of the feed holds, unless a single entry is larger.
const FEED_MESSAGE_BYTES: usize = 1 << 20;

/// The fields of [`ControllerMessage`] whose values are encoded once for all brokers.
#[derive(Clone, Copy)]
enum FeedField {
    Records = 4,
    Snapshot = 5,
    SnapshotPart = 7,
}

/// The state that all sessions share.
pub(crate) struct Sessions {
    pub local: Arc<LocalNode>,
    pub published: PublishedMetadata,
    pub feed: Arc<Feed>,
    pub snapshot: SharedSnapshot,
    pub queue: Queue,
    pub timing: Timing,
    pub members: Members,
}

/// Carries encoded [`ControllerMessage`]s, in pieces that sessions can share.
pub(crate) type Outbound = mpsc::Sender<Vec<Bytes>>;

fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

/// A heartbeat with the timing under which it was counted. The broker is sent exactly that timing, so that it
/// never believes in a longer timeout than the controller enforces.
type ReceivedHeartbeat = (Heartbeat, SessionTiming);

/// Why a session ends.
enum SessionEnd {
    /// The broker or its connection is gone.
    Disconnected,
    /// The broker is sent this error.
    Error(ErrorDetail),
    /// Another process has an open session as this broker.
    Duplicate(NodeId),
}

impl From<QueueError> for SessionEnd {
    fn from(error: QueueError) -> Self {
        Self::Error(error.detail())
    }
}

/// A registered session.
struct Session {
    active_term: Arc<ActiveTerm>,
    id: SessionId,
    sender: HeartbeatSender,
    out: Outbound,
}

impl Drop for Session {
    fn drop(&mut self) {
        self.active_term.disconnected(self.sender.node, self.id);
    }
}

impl Sessions {
    /// Serves one stream to its end.
    pub(crate) async fn serve(self: Arc<Self>, mut inbound: Streaming<BrokerMessage>, out: Outbound) {
        let mut registered_address = String::new();
        let detail = match self.session(&mut inbound, &out).await {
            Ok(()) | Err(SessionEnd::Disconnected) => return,
            Err(SessionEnd::Error(detail)) => detail,
            Err(SessionEnd::Duplicate(node)) => {
                let image = self.published.image();
                let endpoint = image.broker(node).and_then(|broker| broker.endpoint(GRPC));
                registered_address = endpoint.map(|it| it.address().to_string()).unwrap_or_default();
                let text = format!(
                    "another process is broker {node} and has an open session: give each broker its own node.id"
                );
                status::detail(ErrorCode::DuplicateBrokerRegistration, text)
            }
        };
        let term = self.queue.active().map_or(0, |active_term| active_term.term);
        if detail.code == i32::from(ErrorCode::InvalidRegistration.number()) {
            // The broker logs this itself, and retries until it is stopped.
            tracing::debug!(reason = %detail.message, "a broker's registration is refused");
        } else {
            tracing::info!(error = %detail.name, reason = %detail.message, "a broker's session is refused or ended");
        }
        let message = ControllerMessage {
            stamp: Some(self.local.stamp(term)),
            message: Some(controller_message::Message::Error(detail)),
            registered_address,
        };
        let _ =
            timeout(self.timing.session().session_timeout, out.send(vec![message.encode_to_vec().into()]))
                .await;
    }

    fn encode(&self, term: u64, message: Option<controller_message::Message>) -> Vec<u8> {
        ControllerMessage { stamp: Some(self.local.stamp(term)), message, ..Default::default() }
            .encode_to_vec()
    }

    async fn session(
        &self,
        inbound: &mut Streaming<BrokerMessage>,
        out: &Outbound,
    ) -> Result<(), SessionEnd> {
        let first = timeout(REGISTRATION_TIMEOUT, inbound.message()).await;
        let Ok(Ok(Some(BrokerMessage { message: Some(broker_message::Message::Register(register)) }))) =
            first
        else {
            let text = "a session must begin with a registration";
            return Err(SessionEnd::Error(status::detail(ErrorCode::InvalidRequest, text)));
        };
        let mut active_terms = self.queue.active_term();
        let active_term = self.queue.active()?;
        let broker_offset = MetadataOffset::new(register.metadata_offset);
        let session = self.register(active_term.clone(), register, out).await?;
        let (heartbeat_sender, newest) = watch::channel(None);
        tokio::select! {
            // The active term was replaced: this controller lost leadership.
            _ = active_terms.wait_for(|now| !now.as_ref().is_some_and(|now| Arc::ptr_eq(now, &active_term))) => {
                Err(self.queue.not_active().into())
            }
            end = self.read_heartbeats(inbound, &session, heartbeat_sender) => end,
            end = self.send_replies(&session, newest) => end,
            end = self.push_metadata(broker_offset, &session) => end,
        }
    }

    async fn register(
        &self,
        active_term: Arc<ActiveTerm>,
        register: RegisterBroker,
        out: &Outbound,
    ) -> Result<Session, SessionEnd> {
        let node = NodeId::new(register.node_id);
        let incarnation = IncarnationId::from_slice(&register.incarnation_id).ok_or_else(|| {
            SessionEnd::Error(status::detail(ErrorCode::InvalidRequest, "an incarnation id must be 16 bytes"))
        })?;
        // The broker counts as alive from now on, so that a fencing that waits in the queue can't overtake
        // it.
        let id = {
            let mut liveness = active_term.liveness();
            match liveness.connected_process(node, active_term.now()) {
                Some(other) if other != incarnation => {
                    liveness.report_duplicate(node);
                    return Err(SessionEnd::Duplicate(node));
                }
                _ => {
                    let id = liveness.connected(node, incarnation, active_term.now());
                    liveness.set_levels(node, id, levels(register.levels));
                    id
                }
            }
        };
        let sender =
            HeartbeatSender { node, broker_epoch: BrokerEpoch::ZERO, caught_up_at: MetadataOffset::ZERO };
        // From here on, `Drop` tells the liveness table however the session ends.
        let mut session = Session { active_term, id, sender, out: out.clone() };
        let mut deciding =
            pin!(self.queue.decide(move |view| decide::register_broker::decide(view, &register)));
        // A broker sends no heartbeats before the response, which may wait for slow disks.
        let committed = loop {
            match timeout(self.timing.session().heartbeat_interval, &mut deciding).await {
                Ok(committed) => break committed?,
                Err(_) if out.is_closed() => return Err(SessionEnd::Disconnected),
                Err(_) => _ = session.active_term.liveness().heartbeat(node, id, session.active_term.now()),
            }
        };
        let Registration { broker_epoch, cluster, caught_up_at, .. } = committed.response;
        session.sender = HeartbeatSender { node, broker_epoch, caught_up_at };
        tracing::info!(broker = %node, epoch = %broker_epoch, "a broker is registered");
        let timing = self.timing.session();
        let registered = Registered {
            broker_epoch: broker_epoch.get(),
            cluster_id: cluster.to_wire(),
            high_watermark: caught_up_at.get(),
            heartbeat_interval_ms: millis(timing.heartbeat_interval),
            session_timeout_ms: millis(timing.session_timeout),
        };
        self.send(&session, controller_message::Message::Registered(registered)).await?;
        Ok(session)
    }

    async fn send(&self, session: &Session, message: controller_message::Message) -> Result<(), SessionEnd> {
        let encoded = self.encode(session.active_term.term, Some(message));
        self.send_encoded(session, vec![Bytes::from(encoded)]).await
    }

    async fn send_feed(
        &self,
        session: &Session,
        field: FeedField,
        pieces: &[Bytes],
    ) -> Result<(), SessionEnd> {
        let length: usize = pieces.iter().map(Bytes::len).sum();
        let mut head = self.encode(session.active_term.term, None);
        encode_key(field as u32, WireType::LengthDelimited, &mut head);
        encode_varint(length as u64, &mut head);
        let mut message = vec![Bytes::from(head)];
        message.extend_from_slice(pieces);
        self.send_encoded(session, message).await
    }

    /// Ends the session if the broker accepts no message for a whole session timeout.
    async fn send_encoded(&self, session: &Session, message: Vec<Bytes>) -> Result<(), SessionEnd> {
        match timeout(self.timing.session().session_timeout, session.out.send(message)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(SessionEnd::Disconnected),
        }
    }

    /// Reads heartbeats. They count when they arrive, however long their responses take.
    async fn read_heartbeats(
        &self,
        inbound: &mut Streaming<BrokerMessage>,
        session: &Session,
        newest: watch::Sender<Option<ReceivedHeartbeat>>,
    ) -> Result<(), SessionEnd> {
        loop {
            let Ok(Some(message)) = inbound.message().await else { return Err(SessionEnd::Disconnected) };
            let Some(broker_message::Message::Heartbeat(heartbeat)) = message.message else {
                let text = "a registered session carries heartbeats only";
                return Err(SessionEnd::Error(status::detail(ErrorCode::InvalidRequest, text)));
            };
            let node = session.sender.node;
            let timing = self.timing.session();
            let is_open = {
                let mut liveness = session.active_term.liveness();
                liveness.set_session_timeout(timing.session_timeout);
                liveness.heartbeat(node, session.id, session.active_term.now())
            };
            if !is_open {
                let text =
                    format!("the session of broker {node} is over: it was fenced or has a newer session");
                return Err(SessionEnd::Error(status::detail(ErrorCode::StaleBrokerEpoch, text)));
            }
            if let Some(wall_clock_ms) = heartbeat.wall_clock_ms {
                session.active_term.record_wall_clock(node, wall_clock_ms);
            }
            self.record_reports(session, &heartbeat);
            newest.send_replace(Some((heartbeat, timing)));
        }
    }

    fn record_reports(&self, session: &Session, heartbeat: &Heartbeat) {
        let node = session.sender.node;
        let image = self.published.image();
        let reported = heartbeat.unreachable_brokers.iter().copied().map(NodeId::new);
        let unreachable = reported.filter(|other| image.broker(*other).is_some()).collect();
        session.active_term.latencies.record(node, &heartbeat.disks);
        let mut liveness = session.active_term.liveness();
        liveness.reachability.report(node, unreachable);
        if heartbeat.has_all_directories {
            liveness.set_deleted_up_to(node, MetadataOffset::new(heartbeat.metadata_offset));
        }
        if heartbeat.round_trip_ms > 0 {
            liveness.set_round_trip(node, Duration::from_millis(heartbeat.round_trip_ms.into()));
        }
    }

    /// Responds to the newest heartbeat only: each repeats the requests of the one before. The broker hears from this
    /// controller even while a decision waits for slow disks, and at once when another broker has become slow.
    async fn send_replies(
        &self,
        session: &Session,
        mut newest: watch::Receiver<Option<ReceivedHeartbeat>>,
    ) -> Result<(), SessionEnd> {
        let mut slowdowns = session.active_term.latencies.slowdowns();
        loop {
            tokio::select! {
                changed = newest.changed() => changed.map_err(|_| SessionEnd::Disconnected)?,
                _ = slowdowns.changed() => {
                    let timing = newest.borrow().as_ref().map(|(_, timing)| *timing);
                    if let Some(timing) = timing {
                        self.send_reply(session, timing, HeartbeatReply::default()).await?;
                    }
                    continue;
                }
            }
            let Some((heartbeat, timing)) = newest.borrow_and_update().clone() else { continue };
            let heartbeat_sent_ms = heartbeat.sent_ms;
            let mut deciding = pin!(self.handle_heartbeat(session, heartbeat));
            let may_shut_down = loop {
                match timeout(timing.heartbeat_interval, &mut deciding).await {
                    Ok(shutdown) => break shutdown? == ShutdownStatus::MayStop,
                    Err(_) => self.send_reply(session, timing, HeartbeatReply::default()).await?,
                }
            };
            let reply = HeartbeatReply { heartbeat_sent_ms, may_shut_down, ..HeartbeatReply::default() };
            self.send_reply(session, timing, reply).await?;
        }
    }

    /// Adds the current state to a reply.
    async fn send_reply(
        &self,
        session: &Session,
        timing: SessionTiming,
        reply: HeartbeatReply,
    ) -> Result<(), SessionEnd> {
        let HeartbeatSender { node, broker_epoch, .. } = session.sender;
        let image = self.published.image();
        let known = image.broker(node).filter(|broker| broker.broker_epoch == broker_epoch);
        let active_term = &session.active_term;
        let has_duplicate = active_term.liveness().take_duplicate(node);
        let now = active_term.now();
        // Until a broker is fenced it can join an ISR, so leaders must still be able to compare its disks.
        let is_present = |broker| {
            active_term.liveness().connected_process(broker, now).is_some()
                || image.broker(broker).is_some_and(|it| it.state != BrokerState::Fenced)
        };
        let reply = HeartbeatReply {
            state: known.map_or(BrokerState::Fenced, |broker| broker.state).to_proto().into(),
            high_watermark: image.offset().get(),
            clocks: session.active_term.wall_clocks_of(&image),
            latencies: active_term.latencies.to_proto(is_present),
            has_duplicate,
            heartbeat_interval_ms: millis(timing.heartbeat_interval),
            session_timeout_ms: millis(timing.session_timeout),
            voter_addresses: self.members.identities().into_iter().map(|voter| voter.address).collect(),
            ..reply
        };
        self.send(session, controller_message::Message::Heartbeat(reply)).await
    }

    async fn handle_heartbeat(
        &self,
        session: &Session,
        heartbeat: Heartbeat,
    ) -> Result<ShutdownStatus, SessionEnd> {
        let sender = session.sender;
        let image = self.published.image();
        let known = image.broker(sender.node).filter(|broker| broker.broker_epoch == sender.broker_epoch);
        let is_unchanged = known.is_some_and(|broker| {
            let failed = heartbeat.failed_directories.iter();
            let mut newly_failed =
                failed.filter(|id| broker.directories.iter().any(|known| known.to_bytes() == ***id));
            broker.state == BrokerState::Active
                && !heartbeat.wants_shutdown
                && newly_failed.next().is_none()
                && decide::heartbeat::with_stored_epoch(broker, &heartbeat).is_none()
        });
        if is_unchanged {
            return Ok(ShutdownStatus::Pending);
        }
        let active_term = session.active_term.clone();
        let decided = self.queue.decide(move |view| {
            let decision = decide::heartbeat::decide(view, &sender, &heartbeat)?;
            // Here, because the session may end before the unfencing is committed.
            if decision.response.state == BrokerState::Active {
                active_term.healing.record_presence(sender.node);
            }
            Ok(decision)
        });
        match decided.await {
            Ok(decided) => Ok(decided.response.shutdown),
            // The broker is alive and retries: a slow queue must not end its session.
            Err(QueueError::Full | QueueError::OutcomeUnknown) => Ok(ShutdownStatus::Pending),
            Err(error) => Err(error.into()),
        }
    }

    /// Pushes records to the broker as they are committed.
    async fn push_metadata(&self, from: MetadataOffset, session: &Session) -> Result<(), SessionEnd> {
        let mut next = from;
        let mut offsets = self.published.offsets();
        loop {
            offsets.borrow_and_update();
            match self.feed.next(next, FEED_MESSAGE_BYTES) {
                FeedResult::UpToDate => offsets.changed().await.map_err(|_| SessionEnd::Disconnected)?,
                FeedResult::Records { encoded, end } => {
                    self.send_feed(session, FeedField::Records, &encoded).await?;
                    next = end;
                }
                FeedResult::Snapshot => next = self.push_snapshot(session).await?,
                FeedResult::Ahead => {
                    let text = format!(
                        "the broker has metadata up to {next}, more than this cluster: its metadata came from another cluster"
                    );
                    return Err(SessionEnd::Error(status::detail(ErrorCode::InconsistentClusterId, text)));
                }
            }
        }
    }

    /// Returns the snapshot's offset.
    async fn push_snapshot(&self, session: &Session) -> Result<MetadataOffset, SessionEnd> {
        let snapshot = self.snapshot.get(&self.published, &self.feed);
        let parts = snapshot.parts().await;
        let (separate, last) = parts.split_at(parts.len() - 1);
        for part in separate {
            self.send_feed(session, FeedField::SnapshotPart, std::slice::from_ref(part)).await?;
        }
        self.send_feed(session, FeedField::Snapshot, last).await?;
        Ok(snapshot.offset())
    }
}
