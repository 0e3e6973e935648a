//! Serves one connection. Requests start as they arrive, so that appends are pipelined; responses are sent in
//! request order. The client first passes [`authentication`].
//!
//! The number of requests in flight and their memory are limited, per connection and in total
//! ([`vltava_broker_core::request_memory`]), and so are its records ([`vltava_broker_core::produce_window`]): a client that
//! sends more is not read.

use std::future::poll_fn;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, BufReader};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, Sleep};
use vltava_access::{Caller, ListenerAccess, SessionEnd, TokenGroups};
use vltava_broker_core::request_memory::{self, RequestCharge};
use vltava_broker_core::state::BrokerState;
use vltava_kafka::{ApiKey, Request};
use vltava_transport::{Connection, client_log};

use super::authentication::{self, AuthenticatedClient, AuthenticationError, FAILED_LOGIN_DELAY};
use super::context::{Context, PendingReply, Reply};
use super::frames::{self, FrameError};
use super::lazy_timeout::lazy_timeout;
use super::login::{LoginAction, Reauthentication, RequestRole};
use super::request::{self, RequestError};
use super::response_writer::{IN_FLIGHT_MAX, InFlightRequest, SharedResources, write_responses};
use super::server::KafkaServer;
use super::throttle::Mute;
use super::{dispatch, known_topics, produce, versions};

/// Memory for one connection's requests in flight, in KiB; a larger request is accepted alone.
const CONNECTION_KIB_MAX: usize = 32 * 1024;

/// How long the requests in flight may take once the password of their connection is no longer valid.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(20);

/// A connection's only request needs no shared memory up to this size, in KiB, so that small requests get
/// through whatever other clients do.
const SMALL_REQUEST_KIB: usize = 64;

/// The memory per partition for a Produce request's state and response.
const PARTITION_BYTES: usize = 1024;

/// A small request arrives by one system call, instead of one each for its length, its key and its body. The
/// body of a larger one bypasses the buffer.
const INPUT_BUFFER_BYTES: usize = 2048;

/// Keeps the deadline of an unlimited `connections.max.idle.ms` from overflowing.
const IDLE_TIME_MAX: Duration = Duration::from_secs(30 * 365 * 24 * 60 * 60);

struct ConnectionState {
    listener_access: Arc<ListenerAccess>,
    caller: Caller,
    reauthentication: Reauthentication,
    mute: Mute,
}

/// Ends the share sessions of a connection, also when its task is aborted.
struct ShareSessionsGuard<'a> {
    server: &'a KafkaServer,
    connection: u64,
}

impl Drop for ShareSessionsGuard<'_> {
    fn drop(&mut self) {
        self.server.share_sessions().end(self.connection);
    }
}

/// Serves until the client disconnects or sends a request that gets no response.
pub async fn run(server: Arc<KafkaServer>, listener_access: Arc<ListenerAccess>, mut connection: Connection) {
    let state = &server.services.state;
    let client = connection.peer().map_or_else(|| "?".to_owned(), |address| address.to_string());
    let host = connection.peer().map_or(Ipv4Addr::UNSPECIFIED.into(), |address| address.ip());
    let AuthenticatedClient { caller, session } =
        match authentication::authenticate_connection(&server, &listener_access, &mut connection).await {
            Ok(authenticated) => authenticated,
            Err(cause) => return log_rejection(&client, host, &cause),
        };
    caller.identify_connection();
    let session_end = caller.wait_for_session_end();
    let share_sessions = ShareSessionsGuard { server: &server, connection: caller.connection };
    let reauthentication = Reauthentication::new(session);
    let mut peer = ConnectionState { listener_access, caller, reauthentication, mute: Mute::default() };
    let (input, output) = tokio::io::split(connection);
    let mut input = BufReader::with_capacity(INPUT_BUFFER_BYTES, input);
    let (queue, in_flight) = mpsc::channel(IN_FLIGHT_MAX);
    let is_closing = AtomicBool::new(false);
    let reading = async {
        let ended = read_requests(&server, &mut peer, &mut input, queue, &is_closing).await;
        server.share_sessions().stop_fetching(share_sessions.connection);
        let is_expired = matches!(ended, Err(RequestError::SessionExpired));
        if let Err(cause) = ended {
            match cause {
                RequestError::Frame(FrameError::Io(error)) => {
                    tracing::debug!(client, %error, "a Kafka client's connection broke")
                }
                RequestError::Idle
                | RequestError::Muted
                | RequestError::Isolated
                | RequestError::SessionExpired
                | RequestError::ReauthenticationFailed(_) => {
                    tracing::debug!(client, "closing a Kafka client's connection: {cause}")
                }
                RequestError::UnsupportedVersion { key, version } => {
                    server.unsupported_clients.report(&client, &peer.caller, (key, version));
                }
                cause => warn(&client, host, &cause),
            }
        }
        if is_closing.load(Ordering::Relaxed) {
            // Closing a socket with unread input would reset the connection, and discard the last responses.
            let _ = tokio::io::copy_buf(&mut input, &mut tokio::io::sink()).await;
        }
        is_expired
    };
    // Requests in flight get their responses even if the client sends no more, unless its session has
    // expired. A request that gets no response closes both directions.
    let writing = write_responses(&client, output, in_flight, state.options.connections_idle_max);
    let ending = async {
        if session_end.await == SessionEnd::UserDeleted {
            return tracing::info!(client, "closing a Kafka client's connection: its user was deleted");
        }
        // The client may have the current password, and would repeat a request that has no response.
        tracing::info!(client, "closing a Kafka client's connection: its password is no longer valid");
        is_closing.store(true, Ordering::Relaxed);
        tokio::time::sleep(CLOSE_TIMEOUT).await;
    };
    let serving = async {
        tokio::pin!(reading, writing);
        tokio::select! {
            // The writer relies on being polled after the reader.
            biased;
            is_expired = &mut reading => if !is_expired { writing.await },
            () = &mut writing => if is_closing.load(Ordering::Relaxed) { reading.await; },
        }
    };
    tokio::select! {
        // The reader relies on being polled after `is_closing` is set.
        biased;
        () = ending => {}
        () = serving => {}
    }
}

/// Logs why a connection was rejected.
fn log_rejection(client: &str, host: IpAddr, cause: &AuthenticationError) {
    // Refused logins are in the audit log, and failed handshakes were logged where they failed.
    let is_usual = matches!(
        cause,
        AuthenticationError::Io(_)
            | AuthenticationError::Refused(_)
            | AuthenticationError::ConnectionRateExceeded
            | AuthenticationError::Timeout
    );
    if is_usual {
        tracing::debug!(client, "closing a Kafka client's connection: {cause}");
    } else {
        warn(client, host, cause);
    }
}

/// Logs why a connection is closed; warnings are rate-limited per host.
fn warn(client: &str, host: IpAddr, cause: &dyn std::fmt::Display) {
    match client_log::admit(host) {
        Some(left_out) => tracing::warn!(client, "closing a Kafka client's connection: {cause}{left_out}"),
        None => tracing::debug!(client, "closing a Kafka client's connection: {cause}"),
    }
}

async fn read_requests(
    server: &Arc<KafkaServer>,
    peer: &mut ConnectionState,
    input: &mut (impl AsyncRead + Unpin),
    queue: mpsc::Sender<InFlightRequest>,
    is_closing: &AtomicBool,
) -> Result<(), RequestError> {
    let state = &server.services.state;
    let connection = peer.caller.connection_number();
    let connection_memory = Arc::new(Semaphore::new(CONNECTION_KIB_MAX));
    let mut idle_timer = pin!(tokio::time::sleep(state.options.connections_idle_max));
    let mut prefix = Vec::<u8>::new();
    let mut latest_at_last_request = 0;
    loop {
        // Reserve a slot first: a request that was read must start, and one that has started must get its
        // response.
        let Ok(slot) = queue.reserve().await else { return Ok(()) };
        // A client that waits for a response is not idle.
        let is_idle = || connection_memory.available_permits() == CONNECTION_KIB_MAX;
        let mut head = AsyncReadExt::chain(prefix.as_slice(), &mut *input);
        let length = tokio::select! {
            biased;
            () = poll_fn(|_| if is_closing.load(Ordering::Relaxed) { Poll::Ready(()) } else { Poll::Pending }) => None,
            length = next_length(state, &mut head, idle_timer.as_mut(), is_idle) => length?,
        };
        let Some(length) = length else { return Ok(()) };
        // Requests that a proxy has held back arrive together, and so do not vouch for each other.
        if is_idle() {
            peer.caller.used_until = latest_at_last_request;
        }
        latest_at_last_request = Caller::latest_connection();
        let muted = lazy_timeout(state.options.connections_idle_max, peer.mute.wait_until_unmuted());
        muted.await.map_err(|_| RequestError::Muted)?;
        let number = frames::read_key(&mut head, length).await?;
        let key = request::key(number, length)?;
        let factor = request::memory_factor(key);
        let kib = request_memory::kib(length * factor);
        let is_small = kib <= SMALL_REQUEST_KIB && is_idle();
        let permits = u32::try_from(kib.min(CONNECTION_KIB_MAX)).unwrap_or(u32::MAX);
        let connection_permit = connection_memory
            .clone()
            .acquire_many_owned(permits)
            .await
            .expect("the semaphore is never closed");
        let mut charge =
            (!is_small).then(|| request::memory_pool(&state.memory, key).begin(connection, length, factor));
        let frame = frames::read_rest_and_prefix(input, number, length, &mut prefix, charge.as_mut()).await?;
        let mut shared = SharedResources { memory: charge.into_iter().collect(), admitted: None };
        if key == ApiKey::Produce {
            shared.admitted = Some(state.admit_records(connection, length).await);
        }
        let (context, request) = request::decode(server, &mut peer.caller, &peer.mute, key, frame)?;
        let (reply, refused) =
            match (peer.reauthentication.classify(key, context.version, Instant::now()), request) {
                (RequestRole::SessionExpired, _) => return Err(RequestError::SessionExpired),
                (_, None) => (versions::unsupported(&context), None),
                (RequestRole::Login(login), Some(request)) => {
                    let (reply, next) =
                        authentication::handle_login_request(login, &peer.listener_access, &context, request)
                            .await;
                    peer.apply_login_step(reply, next)
                }
                (RequestRole::Request, _)
                    if !is_served_in_isolation(key) && state.admission.is_isolated() =>
                {
                    return Err(RequestError::Isolated);
                }
                (RequestRole::Request, Some(request)) => {
                    if waits_for_other_members(key) {
                        shared.memory.clear();
                    }
                    shared.memory.extend(reserve_response_memory(state, connection, &request).await?);
                    (begin(context, request).await, None)
                }
            };
        slot.send(InFlightRequest { reply, is_produce: key == ApiKey::Produce, shared, connection_permit });
        if let Some(cause) = refused {
            return Err(RequestError::ReauthenticationFailed(cause));
        }
    }
}

impl ConnectionState {
    /// Applies the result of a re-authentication request. Returns the response, and the cause if the login
    /// failed.
    fn apply_login_step(
        &mut self,
        reply: Option<Reply>,
        next: LoginAction,
    ) -> (PendingReply, Option<String>) {
        let reply = reply.unwrap_or(Reply::Nothing);
        match next {
            LoginAction::Refuse(cause) => {
                let delayed = async move {
                    tokio::time::sleep(FAILED_LOGIN_DELAY).await;
                    reply
                };
                return (Box::pin(delayed), Some(cause));
            }
            LoginAction::Accept(session, proof) => {
                self.caller.groups = TokenGroups::of(&proof);
                if let Some(current) = &self.caller.session {
                    current.renew(self.listener_access.session(session.principal.name(), &proof, None));
                }
                self.reauthentication.renewed(session);
            }
            LoginAction::Continue => {}
        }
        (Box::pin(std::future::ready(reply)), None)
    }
}

/// The length of the next request; `None` when the client has disconnected.
async fn next_length(
    state: &BrokerState,
    input: &mut (impl AsyncRead + Unpin),
    mut idle_timer: Pin<&mut Sleep>,
    is_idle: impl Fn() -> bool,
) -> Result<Option<usize>, RequestError> {
    let mut next = pin!(frames::read_length(input, state.options.max_request_bytes));
    loop {
        // Postponing a timer is an atomic update, whereas a new one locks the runtime's timer wheel twice.
        idle_timer.as_mut().reset(Instant::now() + state.options.connections_idle_max.min(IDLE_TIME_MAX));
        tokio::select! {
            biased;
            length = &mut next => return Ok(length?),
            () = idle_timer.as_mut() => {}
        }
        if is_idle() {
            return Err(RequestError::Idle);
        }
    }
}

/// These requests are refused partition by partition. For the others, such as Metadata, only a closed
/// connection makes every client turn to another broker.
fn is_served_in_isolation(key: ApiKey) -> bool {
    matches!(key, ApiKey::Produce | ApiKey::Fetch | ApiKey::ListOffsets)
}

/// Whether the response may wait for other members of a group. Such a request must not hold memory that those
/// members need for theirs.
fn waits_for_other_members(key: ApiKey) -> bool {
    matches!(key, ApiKey::JoinGroup | ApiKey::SyncGroup)
}

/// Waits for memory for the per-partition results of a Produce request with many partitions. It comes from another pool than
/// the request's, because holders that wait for more of the same could deadlock.
async fn reserve_response_memory(
    state: &BrokerState,
    connection: Option<u64>,
    request: &Request,
) -> Result<Option<RequestCharge>, RequestError> {
    let Request::Produce(request) = request else { return Ok(None) };
    let partitions: usize = request.topic_data.iter().map(|topic| topic.partition_data.len()).sum();
    let bytes = partitions * PARTITION_BYTES;
    if bytes > state.options.queued_max_bytes {
        return Err(RequestError::TooManyPartitions(partitions));
    }
    match bytes <= SMALL_REQUEST_KIB * 1024 {
        true => Ok(None),
        false => Ok(Some(state.memory.kafka_results.acquire(connection, bytes).await)),
    }
}

/// Starts a request once this broker knows the topics that it names, or has caught up and is sure that they
/// don't exist. Produce waits for that in request order, and so delays the requests behind it.
pub async fn begin(context: Context, request: Request) -> PendingReply {
    let is_known = known_topics::are_known(&context.state.image(), &context.caller, &request);
    let request = match request {
        Request::Produce(request) => {
            if !is_known {
                context.state.read_index.catch_up().await;
            }
            return produce::begin(context, request).await;
        }
        request if is_known => return dispatch::begin(context, request),
        request => request,
    };
    let state = context.state.clone();
    Box::pin(async move {
        state.read_index.catch_up().await;
        dispatch::begin(context, request).await
    })
}
