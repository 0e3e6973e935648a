//! The session with the active controller: registration, heartbeats, and the metadata feed, on one stream.
//!
//! When the stream ends the broker looks for the active controller again and resumes with the same
//! incarnation, which keeps its broker epoch. Messages of a controller with an older term than one seen
//! before are refused.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, Interval, MissedTickBehavior};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};
use vltava_metadata::{BrokerState as RegistrationState, stored_epochs_to_proto};
use vltava_model::{Backoff, BrokerEpoch, ClusterId, ErrorCode, LevelRange, MetadataOffset, NodeId};
use vltava_proto::status;
use vltava_proto::v1::controller_client::ControllerClient;
use vltava_proto::v1::{
    BrokerMessage, BrokerState as WireState, ControllerMessage, Heartbeat, MetadataRecord, RegisterBroker,
    Registered, broker_message, controller_message,
};
use vltava_storage::hang_detection::{DiskStatus, HangDetector};

use super::duplicates;
use super::locate::{ActiveController, Locator};
use super::reconcile::FeedEvent;
use super::round_trips::RoundTrips;
use crate::channel::{self, MAX_MESSAGE_BYTES};
use crate::clock::wall_ms;
use crate::controller_client::controller_channel::ControllerTarget;
use crate::options::FatalReason;
use crate::state::BrokerState;

const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// How often a broker retries a registration that only an operator can make succeed.
const REJECTED_BACKOFF: Duration = Duration::from_secs(5);

/// Carries the address of the registered broker with a refusal, within this process.
const REGISTERED_ADDRESS: &str = "registered-address";

/// How long opening a session may take.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a broker without a session checks whether its disks still hang.
const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Controlled shutdown, as negotiated through the session.
pub struct SessionControl {
    /// Set when the broker wants to stop.
    pub wants_shutdown: watch::Receiver<bool>,
    /// Set when the controller allows the shutdown.
    pub may_shut_down: watch::Sender<bool>,
}

/// Runs sessions until the task is aborted.
pub async fn run(state: Arc<BrokerState>, feed: mpsc::Sender<FeedEvent>, mut control: SessionControl) {
    let mut locator = Locator::new(&state.options.controllers, state.options.dialer.clone());
    let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
    let max_term = AtomicU64::new(0);
    let mut reported = None;
    let mut hang_detector = HangDetector::new(state.disk_call_limit());
    loop {
        wait_while_disk_hangs(&state, &mut hang_detector).await;
        let located = locator.locate(state.known_cluster_id()).await;
        state.controller_contact.set_voters(locator.voters().to_vec());
        if let Some(located) = located.filter(|found| found.term >= max_term.load(Ordering::Relaxed)) {
            let started = Instant::now();
            let ended = session(&state, &located, &feed, &mut control, &max_term, &mut hang_detector).await;
            state.controller.set(None);
            locator.learn(&state.controller_contact.voters());
            match ended {
                Ok(()) => return,
                // The broker is stopping, and has dropped the feed's reader first.
                Err(_) if feed.is_closed() => return,
                Err(status) => {
                    let reason = (located.node, status.message().to_owned());
                    // Log the end of a session, but not the same refusal repeatedly.
                    if started.elapsed() > OPEN_TIMEOUT || reported.as_ref() != Some(&reason) {
                        log_session_end(&located, &status);
                        reported = Some(reason);
                    }
                    if let Some((reason, why)) = fatal_error(&status) {
                        (state.options.fatal)(reason, why);
                        return;
                    }
                    let registered_at =
                        status.metadata().get(REGISTERED_ADDRESS).and_then(|it| it.to_str().ok());
                    if let Some(address) = registered_at.filter(|address| !address.is_empty())
                        && duplicates::yield_to_registered(&state, address).await
                    {
                        return;
                    }
                    let detail = status::detail_of(&status);
                    if status::code_of(&detail) == ErrorCode::InvalidRegistration {
                        state.set_active(false);
                        state.controller.refuse(detail.message);
                        state.admission.leave();
                        tokio::time::sleep(REJECTED_BACKOFF).await;
                        continue;
                    }
                }
            }
            if started.elapsed() > BACKOFF_MAX {
                backoff.reset();
            }
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// Waits while a shard is stuck in a disk call. Without a session the controller fences this broker, and
/// others lead.
async fn wait_while_disk_hangs(state: &BrokerState, hang_detector: &mut HangDetector) {
    let mut is_logged = false;
    while check_disk(state, hang_detector) == DiskStatus::Hung {
        if !is_logged {
            let waited = state.shard_calls.longest().unwrap_or_default();
            tracing::error!(
                ?waited,
                "a disk does not answer: this broker stops leading and following partitions until the disk responds"
            );
            is_logged = true;
        }
        tokio::time::sleep(DISK_CHECK_INTERVAL).await;
    }
    if is_logged {
        tracing::info!("the disk answers again");
    }
}

/// The errors that no retry can fix. The process must exit, so that it is not mistaken for a broker that will
/// serve soon.
fn fatal_error(status: &Status) -> Option<(FatalReason, String)> {
    let detail = status::detail_of(status);
    match status::code_of(&detail) {
        ErrorCode::InconsistentClusterId => {
            let why = format!("{}: correct `log.dirs` or `controller.quorum.voters`", detail.message);
            Some((FatalReason::ForeignData, why))
        }
        // A status without details does not come from a controller.
        ErrorCode::UnsupportedVersion if !status.details().is_empty() => {
            Some((FatalReason::FeatureLevel, detail.message))
        }
        _ => None,
    }
}

fn check_disk(state: &BrokerState, hang_detector: &mut HangDetector) -> DiskStatus {
    hang_detector.set_limit(state.disk_call_limit());
    hang_detector.check(state.shard_calls.longest())
}

fn log_session_end(located: &ActiveController, status: &Status) {
    let detail = status::detail_of(status);
    let address = &located.address;
    match status::code_of(&detail) {
        ErrorCode::NotController | ErrorCode::NetworkException => {
            let reason = status::cause_of(status);
            tracing::info!(controller = %located.node, address, reason, "the controller session ended: looking for the active controller");
        }
        _ => {
            tracing::warn!(
                controller = %located.node, address, error = %detail.name, reason = %detail.message,
                "the controller session was refused or lost: retrying. If this persists, fix the logged \
                 reason"
            );
        }
    }
}

async fn session(
    state: &Arc<BrokerState>,
    located: &ActiveController,
    feed: &mpsc::Sender<FeedEvent>,
    control: &mut SessionControl,
    max_term: &AtomicU64,
    hang_detector: &mut HangDetector,
) -> Result<(), Status> {
    let lazy = || {
        let channel = channel::lazy(&state.options.dialer, &located.address);
        channel.map_err(|error| Status::unavailable(error.to_string()))
    };
    let mut client = ControllerClient::new(lazy()?)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let (out, outbound) = mpsc::channel(8);
    send(&out, broker_message::Message::Register(registration(state)))?;
    let opening = async {
        let mut inbound = client.session(ReceiverStream::new(outbound)).await?.into_inner();
        let first = next(&mut inbound, max_term).await?;
        match first {
            controller_message::Message::Registered(registered) => Ok((inbound, registered)),
            _ => Err(Status::internal("the controller did not answer the registration")),
        }
    };
    let (mut inbound, registered) = tokio::time::timeout(OPEN_TIMEOUT, opening)
        .await
        .map_err(|_| Status::deadline_exceeded("the controller did not answer the registration"))??;
    accept(state, &registered).await?;
    tracing::info!(controller = %located.node, broker_epoch = registered.broker_epoch, "registered");
    let target_high = MetadataOffset::new(registered.high_watermark);
    forward(feed, FeedEvent::Registered { high_watermark: target_high })?;
    state.controller.set(Some(ControllerTarget {
        node: located.node,
        channel: lazy()?,
        committed: target_high,
    }));

    let mut timing = SessionTiming::of(registered.heartbeat_interval_ms, registered.session_timeout_ms);
    let mut beat = heartbeat_timer(Instant::now(), timing);
    let began = Instant::now();
    let mut round_trips = RoundTrips::default();
    let mut last_message = Instant::now();
    let mut snapshot_records = Vec::new();
    let mut published = state.metadata_published();
    let mut failures = state.directories.failures();
    loop {
        tokio::select! {
            message = next(&mut inbound, max_term) => {
                last_message = Instant::now();
                let message = message?;
                if let controller_message::Message::Heartbeat(reply) = &message
                {
                    if let Some(sent_ms) = reply.heartbeat_sent_ms {
                        round_trips.record(sent_ms, elapsed_ms(began));
                    }
                    let now = SessionTiming::of(reply.heartbeat_interval_ms, reply.session_timeout_ms);
                    if std::mem::replace(&mut timing, now) != now {
                        beat = heartbeat_timer(last_message + timing.heartbeat, timing);
                    }
                }
                state.controller_contact.record_message(timing.timeout);
                handle_message(state, feed, control, &mut snapshot_records, message)?;
            }
            _ = beat.tick() => {
                if check_disk(state, hang_detector) == DiskStatus::Hung {
                    return Err(Status::unavailable("a disk of this broker does not respond"));
                }
                if state.pauses.elapsed(last_message) > timing.timeout {
                    return Err(Status::unavailable("the controller sent nothing for broker.session.timeout.ms"));
                }
                send(&out, heartbeat(state, control, began, &round_trips))?;
            }
            // Changes that the controller waits for are sent at once.
            changed = published.changed(), if !state.is_active() => {
                if changed.is_ok() && *published.borrow_and_update() >= target_high {
                    send(&out, heartbeat(state, control, began, &round_trips))?;
                }
            }
            changed = control.wants_shutdown.changed() => {
                if changed.is_ok() {
                    send(&out, heartbeat(state, control, began, &round_trips))?;
                }
            }
            changed = failures.changed() => {
                if changed.is_ok() {
                    send(&out, heartbeat(state, control, began, &round_trips))?;
                }
            }
        }
    }
}

/// The session's timing, as set by the controller.
#[derive(Clone, Copy, PartialEq, Eq)]
struct SessionTiming {
    heartbeat: Duration,
    /// Both sides end the session after this long without a message.
    timeout: Duration,
}

impl SessionTiming {
    fn of(heartbeat_interval_ms: u32, session_timeout_ms: u32) -> Self {
        Self {
            heartbeat: Duration::from_millis(heartbeat_interval_ms.max(10).into()),
            timeout: Duration::from_millis(session_timeout_ms.max(100).into()),
        }
    }
}

fn heartbeat_timer(first: Instant, timing: SessionTiming) -> Interval {
    let mut beat = tokio::time::interval_at(first, timing.heartbeat);
    beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
    beat
}

async fn next(
    inbound: &mut Streaming<ControllerMessage>,
    max_term: &AtomicU64,
) -> Result<controller_message::Message, Status> {
    let message =
        inbound.message().await?.ok_or_else(|| Status::unavailable("the controller closed the session"))?;
    let term = message.stamp.as_ref().map_or(0, |stamp| stamp.term);
    if max_term.fetch_max(term, Ordering::Relaxed) > term {
        return Err(status::status(
            ErrorCode::NotController,
            "the message is from a controller of an older term",
        ));
    }
    match message.message {
        Some(controller_message::Message::Error(error)) => {
            let mut status = status::from_detail(error);
            if let Ok(address) = message.registered_address.parse() {
                status.metadata_mut().insert(REGISTERED_ADDRESS, address);
            }
            Err(status)
        }
        known => known.ok_or_else(|| Status::internal("the controller sent a message of an unknown kind")),
    }
}

fn send(out: &mpsc::Sender<BrokerMessage>, message: broker_message::Message) -> Result<(), Status> {
    out.try_send(BrokerMessage { message: Some(message) })
        .map_err(|_| Status::unavailable("the send queue to the controller is full"))
}

fn forward(feed: &mpsc::Sender<FeedEvent>, event: FeedEvent) -> Result<(), Status> {
    feed.try_send(event)
        .map_err(|_| Status::resource_exhausted("this broker can't keep up with the metadata"))
}

fn registration(state: &BrokerState) -> RegisterBroker {
    RegisterBroker {
        cluster_id: state.known_cluster_id().map(|id| id.to_wire()).unwrap_or_default(),
        node_id: state.node_id.get(),
        incarnation_id: state.registration.incarnation.to_wire(),
        endpoints: state.options.advertised.iter().map(endpoint).collect(),
        rack: state.options.rack.clone(),
        directories: state.working_directories().iter().map(|id| id.to_wire()).collect(),
        previous_broker_epoch: state.clean_epoch.map(BrokerEpoch::get),
        metadata_offset: state.received_offset().get(),
        levels: Some(LevelRange::SUPPORTED.into()),
        stored_epochs: stored_epochs_to_proto(&state.directories.epochs_at_start()),
        metadata_position: state.image().position().or(state.directories.position_at_start()),
        accepts_older_metadata: state.directories.accepts_older_metadata(),
    }
}

fn elapsed_ms(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX)
}

fn heartbeat(
    state: &BrokerState,
    control: &SessionControl,
    session_began: Instant,
    round_trips: &RoundTrips,
) -> broker_message::Message {
    let epoch = state.broker_epoch();
    broker_message::Message::Heartbeat(Heartbeat {
        metadata_offset: state.image().offset().get(),
        wants_shutdown: *control.wants_shutdown.borrow(),
        failed_directories: state.failed_directories().iter().map(|id| id.to_wire()).collect(),
        wall_clock_ms: Some(wall_ms()),
        sent_ms: Some(elapsed_ms(session_began)),
        round_trip_ms: round_trips.shortest_ms(),
        unreachable_brokers: state.links.unreachable().into_iter().map(NodeId::get).collect(),
        stored_broker_epoch: state.directories.has_stored_epoch(epoch).then_some(epoch.get()),
        has_all_directories: state.directories.are_all_online(),
        disks: state.report_latencies(),
    })
}

async fn accept(state: &BrokerState, registered: &Registered) -> Result<(), Status> {
    let cluster = ClusterId::from_slice(&registered.cluster_id)
        .ok_or_else(|| Status::internal("the controller's cluster id is not 16 bytes long"))?;
    state
        .registered(cluster, BrokerEpoch::new(registered.broker_epoch))
        .await
        .map_err(|error| status::status(ErrorCode::InconsistentClusterId, error))
}

/// `snapshot_records` collects the parts of a snapshot until its last one arrives.
fn handle_message(
    state: &BrokerState,
    feed: &mpsc::Sender<FeedEvent>,
    control: &SessionControl,
    snapshot_records: &mut Vec<MetadataRecord>,
    message: controller_message::Message,
) -> Result<(), Status> {
    match message {
        controller_message::Message::Records(records) => {
            let base = MetadataOffset::new(records.base_offset);
            let end = MetadataOffset::new(records.base_offset + records.records.len() as u64);
            forward(feed, FeedEvent::Records { base, records: records.records })?;
            state.set_received_offset(end);
            Ok(())
        }
        controller_message::Message::SnapshotPart(part) => {
            snapshot_records.extend(part.records);
            Ok(())
        }
        controller_message::Message::Snapshot(mut snapshot) => {
            snapshot_records.append(&mut snapshot.records);
            snapshot.records = std::mem::take(snapshot_records);
            let end = MetadataOffset::new(snapshot.offset);
            forward(feed, FeedEvent::Snapshot(snapshot))?;
            state.set_received_offset(end);
            Ok(())
        }
        controller_message::Message::Heartbeat(reply) => {
            let image = state.image();
            let is_active = reply.state() == WireState::Active;
            if is_active {
                // Once this broker is unfenced, its image has all brokers.
                let has_vote = |node: NodeId| node == state.node_id || image.has_clock_vote(node);
                let voters = image.brokers().filter(|broker| has_vote(broker.node_id)).count();
                state.clock.update(state.node_id, &reply.clocks, voters);
            }
            let is_listed = |node: NodeId| reply.latencies.iter().any(|it| it.broker_id == node.get());
            let is_live = |node| image.broker(node).is_some_and(|it| it.state != RegistrationState::Fenced);
            let is_peer = |node| node != state.node_id && (is_live(node) || is_listed(node));
            state.peer_disks.update(&reply.latencies, std::time::Instant::now(), is_peer);
            state.set_active(is_active);
            state.controller_contact.set_voters(reply.voter_addresses);
            if reply.has_duplicate {
                state.registration.record_duplicate();
            }
            if reply.may_shut_down {
                control.may_shut_down.send_replace(true);
            }
            Ok(())
        }
        controller_message::Message::Error(error) => Err(status::from_detail(error)),
        controller_message::Message::Registered(_) => {
            Err(Status::internal("a second response to the registration"))
        }
    }
}

fn endpoint(advertised: &crate::options::AdvertisedEndpoint) -> vltava_proto::v1::Endpoint {
    vltava_proto::v1::Endpoint {
        listener: advertised.listener.clone(),
        host: advertised.host.clone(),
        port: advertised.port.into(),
    }
}
