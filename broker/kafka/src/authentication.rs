//! Takes a new connection to its first request: the TLS handshake, then a login if the listener requires one.
//!
//! The peer may be anybody, so this phase has its own limits and uses no memory that requests share: see
//! [`LOGIN_TIMEOUT`], [`LOGIN_REQUEST_MAX`] and [`unauthenticated`](super::unauthenticated).

use std::future::{Future, poll_fn};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;
use vltava_access::{Caller, ListenerAccess, TokenGroups};
use vltava_broker_core::configs;
use vltava_kafka::messages::api_versions_response::ApiVersionsResponse;
use vltava_kafka::messages::sasl_authenticate_request::SaslAuthenticateRequest;
use vltava_kafka::messages::sasl_authenticate_response::SaslAuthenticateResponse;
use vltava_kafka::messages::sasl_handshake_request::SaslHandshakeRequest;
use vltava_kafka::messages::sasl_handshake_response::SaslHandshakeResponse;
use vltava_kafka::{ApiKey, Request};
use vltava_model::ErrorCode;
use vltava_security::principal::{Principal, UnmappedName};
use vltava_security::sasl::{Exchange, ExchangeStep, Mechanism};
use vltava_transport::Connection;

use super::context::{Context, Reply};
use super::errors::NONE;
use super::frames::{self, FrameError};
use super::login::{self, Login, LoginAction, LoginSession};
use super::request::{self, RequestError};
use super::server::KafkaServer;
use super::throttle::Mute;
use super::versions;

/// For the handshake and the login together.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest request before a login, in bytes: tokens have up to 60 KiB, and Kerberos tickets 48,000.
const LOGIN_REQUEST_MAX: usize = 64 * 1024;

/// The first byte of a Kerberos client's first token. No API key begins with it.
const GSSAPI_TOKEN_TAG: u8 = 0x60;

/// Delays the response to a failed login, and so the next attempt.
pub const FAILED_LOGIN_DELAY: Duration = Duration::from_millis(100);

/// A connection that may send requests.
pub struct AuthenticatedClient {
    pub caller: Caller,
    /// The SASL session, if the listener requires a login.
    pub session: Option<LoginSession>,
}

/// Why a connection ends before its first request.
#[derive(Debug, thiserror::Error)]
pub enum AuthenticationError {
    /// An I/O error, or the client has disconnected.
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(
        "a request of {0} bytes exceeds the limit of {LOGIN_REQUEST_MAX} bytes before SASL authentication"
    )]
    TooLong(u32),
    #[error(
        "unexpected {0} before SASL authentication: the client needs security.protocol=SASL_PLAINTEXT or SASL_SSL"
    )]
    LoginRequired(&'static str),
    #[error("authentication failed: {0}")]
    Refused(String),
    /// No mapping rule turns the certificate's subject into a principal.
    #[error("cannot derive a principal from the client certificate: {0}")]
    UnmappedCertificate(#[from] UnmappedName),
    #[error("it was evicted because there are too many unauthenticated connections")]
    TooManyUnauthenticated,
    #[error("its address opens more connections than its quota connection_creation_rate allows")]
    ConnectionRateExceeded,
    #[error("the client did not authenticate within {} s", LOGIN_TIMEOUT.as_secs())]
    Timeout,
}

impl From<FrameError> for AuthenticationError {
    fn from(error: FrameError) -> Self {
        match error {
            FrameError::Io(error) => Self::Io(error),
            FrameError::TooLong { length, .. } => Self::TooLong(length),
            error => Self::Request(error.into()),
        }
    }
}

/// Drives a connection until it may send requests. On an error it must be closed.
pub async fn authenticate_connection(
    server: &Arc<KafkaServer>,
    listener_access: &ListenerAccess,
    connection: &mut Connection,
) -> Result<AuthenticatedClient, AuthenticationError> {
    let host = connection.peer().map_or(Ipv4Addr::UNSPECIFIED.into(), |peer| peer.ip().to_canonical());
    let mut authenticating =
        pin!(tokio::time::timeout(LOGIN_TIMEOUT, admit(server, listener_access, host, connection)));
    // Without TLS and logins this completes at once, and the connection never counts as unauthenticated.
    let result = match poll_fn(|context| Poll::Ready(authenticating.as_mut().poll(context))).await {
        Poll::Ready(result) => result,
        Poll::Pending => {
            let mut slot =
                server.unauthenticated.acquire(host).ok_or(AuthenticationError::TooManyUnauthenticated)?;
            tokio::select! {
                result = authenticating => result,
                () = slot.evicted() => return Err(AuthenticationError::TooManyUnauthenticated),
            }
        }
    };
    result.unwrap_or(Err(AuthenticationError::Timeout))
}

async fn admit(
    server: &Arc<KafkaServer>,
    listener_access: &ListenerAccess,
    host: IpAddr,
    connection: &mut Connection,
) -> Result<AuthenticatedClient, AuthenticationError> {
    let wait = listener_access.access.record_connection(host);
    if !wait.is_zero() {
        // If it were closed at once, the client would reconnect at once.
        tokio::time::sleep(wait).await;
        return Err(AuthenticationError::ConnectionRateExceeded);
    }
    connection.handshake().await?;
    let principal = match listener_access.needs_login() {
        // The principal is not known yet: on this listener a certificate alone is no login.
        true => Principal::anonymous(),
        false => listener_access.principal_of(connection.certificate().as_deref())?,
    };
    let caller = Caller {
        principal,
        client_id: None,
        listener: listener_access.listener.clone(),
        host,
        connection: Caller::next_connection(),
        used_until: 0,
        open_connection: connection.open_connection().cloned(),
        groups: None,
        session: None,
        access: listener_access.access.clone(),
    };
    if listener_access.needs_login() {
        return log_in(server, listener_access, caller, connection).await;
    }
    Ok(AuthenticatedClient { caller, session: None })
}

/// Handles requests until the client has logged in.
async fn log_in(
    server: &Arc<KafkaServer>,
    listener_access: &ListenerAccess,
    mut caller: Caller,
    connection: &mut Connection,
) -> Result<AuthenticatedClient, AuthenticationError> {
    let mut login = Login::new(&listener_access.mechanisms);
    loop {
        let length = frames::read_length(connection, LOGIN_REQUEST_MAX).await?;
        let length = length.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
        let (buffers, next) = 'message: {
            if login.uses_raw_tokens() {
                let mut message = vec![0; length];
                connection.read_exact(&mut message).await?;
                break 'message handle_raw_token(&mut login, listener_access, caller.host, message.into())
                    .await;
            }
            let number = frames::read_key(connection, length).await?;
            // Kerberos clients such as Sarama skip the handshake.
            if number.to_be_bytes()[0] == GSSAPI_TOKEN_TAG {
                let message = frames::read_rest(connection, number, length).await?;
                let begin = |mechanism| begin(server, listener_access, mechanism);
                break 'message match login.handshake(Mechanism::Gssapi.name(), 0, begin).1 {
                    LoginAction::Continue => {
                        handle_raw_token(&mut login, listener_access, caller.host, message).await
                    }
                    refusal => (None, refusal),
                };
            }
            let key = request::key(number, length)?;
            if !is_login_api(key) {
                return Err(AuthenticationError::LoginRequired(key.name()));
            }
            let frame = frames::read_rest(connection, number, length).await?;
            let (context, request) = request::decode(server, &mut caller, &Mute::default(), key, frame)?;
            let (reply, next) = match request {
                None if login.accepts_api_versions() => {
                    (Some(versions::unsupported(&context).await), LoginAction::Continue)
                }
                None => return Err(AuthenticationError::LoginRequired(key.name())),
                Some(request) => handle_login_request(&mut login, listener_access, &context, request).await,
            };
            (reply.map(pieces), next)
        };
        if let LoginAction::Refuse(_) = next {
            tokio::time::sleep(FAILED_LOGIN_DELAY).await;
        }
        for piece in buffers.into_iter().flatten() {
            connection.write_all(&piece).await?;
        }
        connection.flush().await?;
        match next {
            LoginAction::Continue => {}
            LoginAction::Accept(session, proof) => {
                caller.groups = TokenGroups::of(&proof);
                caller.principal = session.principal.clone();
                // An expired login may still be renewed, so only the next request finds out.
                caller.session = listener_access.session(session.principal.name(), &proof, None);
                return Ok(AuthenticatedClient { caller, session: Some(session) });
            }
            LoginAction::Refuse(cause) => {
                // The response must arrive before the connection closes.
                connection.shutdown().await?;
                return Err(AuthenticationError::Refused(cause));
            }
        }
    }
}

fn begin(server: &KafkaServer, listener_access: &ListenerAccess, mechanism: Mechanism) -> Exchange {
    let state = &server.services.state;
    match (mechanism, &listener_access.kerberos) {
        (Mechanism::Gssapi, Some(acceptor)) => {
            acceptor.clone().begin(&configs::kerberos_rules(&state.image(), &state.options))
        }
        _ => listener_access.access.begin(mechanism),
    }
}

fn pieces(reply: Reply) -> Vec<Bytes> {
    match reply {
        Reply::Send(pieces, _) => pieces.into_vec(),
        // Only Fetch responses are streamed.
        Reply::Stream(..) | Reply::Nothing | Reply::Close(_) => Vec::new(),
    }
}

/// Whether this API is allowed before a login.
fn is_login_api(key: ApiKey) -> bool {
    matches!(key, ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate)
}

/// Handles a request during a login. Without a response the connection is just closed.
pub async fn handle_login_request(
    login: &mut Login,
    listener_access: &ListenerAccess,
    context: &Context,
    request: Request,
) -> (Option<Reply>, LoginAction) {
    match request {
        Request::ApiVersions(request) if login.accepts_api_versions() => {
            let mut response = versions::handle(context, request).await;
            if response.error_code == NONE {
                login.mark_versions_sent();
            }
            (Some(context.reply(&mut response)), LoginAction::Continue)
        }
        Request::ApiVersions(_) => {
            let error_code = ErrorCode::IllegalSaslState.number();
            let mut response = ApiVersionsResponse { error_code, ..ApiVersionsResponse::default() };
            (
                Some(context.reply(&mut response)),
                LoginAction::Refuse("ApiVersions during SASL authentication".to_owned()),
            )
        }
        Request::SaslHandshake(request) => {
            let begin = |mechanism| begin(&context.server, listener_access, mechanism);
            let (mut response, next) = login.handshake(&request.mechanism, context.version, begin);
            (Some(context.reply(&mut response)), next)
        }
        Request::SaslAuthenticate(request) => {
            let (response, next) =
                step(login, listener_access, context.caller.host, request.auth_bytes).await;
            (response.map(|mut response| context.reply(&mut response)), next)
        }
        _ => (None, LoginAction::Refuse(format!("{} during SASL authentication", context.key.name()))),
    }
}

/// Handles a SASL token without a Kafka header. Its response has none either, so a refusal only closes the
/// connection.
async fn handle_raw_token(
    login: &mut Login,
    listener_access: &ListenerAccess,
    host: IpAddr,
    message: Bytes,
) -> (Option<Vec<Bytes>>, LoginAction) {
    let (response, next) = step(login, listener_access, host, message).await;
    if let LoginAction::Accept(LoginSession { mechanism: Mechanism::Gssapi, .. }, _) = next {
        // The client would take even an empty token for the response to its first request.
        return (None, next);
    }
    let buffers = response.filter(|response| response.error_code == NONE).map(|response| {
        let length = u32::try_from(response.auth_bytes.len()).unwrap_or(u32::MAX);
        vec![Bytes::copy_from_slice(&length.to_be_bytes()), response.auth_bytes]
    });
    (buffers, next)
}

async fn step(
    login: &mut Login,
    listener_access: &ListenerAccess,
    host: IpAddr,
    message: Bytes,
) -> (Option<SaslAuthenticateResponse>, LoginAction) {
    let Some((mechanism, exchange)) = login.exchange() else {
        let (response, next) = login::unexpected();
        return (Some(response), next);
    };
    let step = listener_access.step(host, exchange, message).await;
    match &step {
        ExchangeStep::Continue { .. } => {}
        ExchangeStep::Done { name, .. } => listener_access.audit_login(host, mechanism, Ok(name)),
        ExchangeStep::Refused(refusal) => listener_access.audit_login(host, mechanism, Err(refusal)),
    }
    if let ExchangeStep::Refused(failure) = &step
        && failure.is_retriable()
    {
        // Clients retry after a broken connection, but give up permanently after a refusal.
        return (None, LoginAction::Refuse(failure.to_string()));
    }
    let (response, next) = login.apply_step(step, Instant::now());
    (Some(response), next)
}

/// SaslHandshake when no login is required or allowed.
pub async fn handshake(_: &Context, _: SaslHandshakeRequest) -> SaslHandshakeResponse {
    SaslHandshakeResponse { error_code: ErrorCode::IllegalSaslState.number(), mechanisms: Vec::new() }
}

/// SaslAuthenticate when no login is in progress.
pub async fn authenticate(_: &Context, _: SaslAuthenticateRequest) -> SaslAuthenticateResponse {
    login::unexpected().0
}
