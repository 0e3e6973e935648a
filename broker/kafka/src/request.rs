//! Decodes a request, and defines the errors that close a connection.

use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use vltava_access::Caller;
use vltava_broker_core::request_memory::{BrokerMemory, RequestPool};
use vltava_kafka::{ApiKey, DecodeError, Request, decode_header};

use super::context::Context;
use super::frames::FrameError;
use super::server::KafkaServer;
use super::throttle::{Mute, Throttle};
use super::versions;

/// The longest request that carries no records, in bytes.
const NON_PRODUCE_BYTES_MAX: usize = 4 << 20;

/// A request without records needs at most this many times its length in memory, with its response: a
/// two-byte name becomes a string and an error message.
const DECODED_SIZE_FACTOR: usize = 64;

/// What a Fetch keeps of that while it waits for records. The rest is needed only while a worker runs it.
const WAITING_FETCH_FACTOR: usize = 8;

/// Why a request gets no response, and its connection is closed.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("cannot parse the request: {0}")]
    Malformed(#[from] DecodeError),
    /// Clients should know the supported versions from ApiVersions.
    #[error("{} version {version} is not supported", key.name())]
    UnsupportedVersion { key: ApiKey, version: i16 },
    #[error(
        "{name} of {length} bytes exceeds the limit of {NON_PRODUCE_BYTES_MAX} bytes for requests other than Produce"
    )]
    TooLong { name: &'static str, length: usize },
    #[error("a request with {0} partitions exceeds queued.max.request.bytes")]
    TooManyPartitions(usize),
    #[error("this broker is cut off from the cluster")]
    Isolated,
    #[error("idle for longer than connections.max.idle.ms")]
    Idle,
    #[error("its quotas throttle it for longer than connections.max.idle.ms")]
    Muted,
    #[error("the SASL session expired before the client re-authenticated (KIP-368)")]
    SessionExpired,
    #[error("re-authentication failed: {0}")]
    ReauthenticationFailed(String),
}

/// Checks the API key and length before the body is read, so that a rejected request takes no memory.
pub fn key(number: i16, length: usize) -> Result<ApiKey, RequestError> {
    let key = ApiKey::from_number(number).ok_or(DecodeError::UnknownApi(number))?;
    if !has_opaque_payload(key) && length > NON_PRODUCE_BYTES_MAX {
        return Err(RequestError::TooLong { name: key.name(), length });
    }
    Ok(key)
}

/// The request is `None` for an unknown version of ApiVersions.
pub fn decode(
    server: &Arc<KafkaServer>,
    caller: &mut Caller,
    mute: &Mute,
    key: ApiKey,
    mut frame: Bytes,
) -> Result<(Context, Option<Request>), RequestError> {
    let length = frame.len();
    let header = decode_header(&mut frame)?;
    if header.client_id.as_deref() != caller.client_id.as_deref() {
        caller.client_id = header.client_id.as_deref().map(Into::into);
        caller.identify_connection();
    }
    let context = Context {
        state: server.services.state.clone(),
        server: server.clone(),
        caller: caller.clone(),
        key,
        version: header.api_version,
        correlation_id: header.correlation_id,
        length,
        throttle: Throttle::new(mute.clone()),
        memory: Mutex::default(),
        deferred: Mutex::default(),
        close_cause: OnceLock::new(),
    };
    if key == ApiKey::ApiVersions && !key.versions().contains(&header.api_version) {
        return Ok((context, None));
    }
    if !versions::serves(key, header.api_version) {
        return Err(RequestError::UnsupportedVersion { key, version: header.api_version });
    }
    let request = Request::decode(key, header.api_version, frame)?;
    Ok((context, Some(request)))
}

/// How many times its length a request takes in memory; records are not copied.
pub fn memory_factor(key: ApiKey) -> usize {
    match key {
        ApiKey::Fetch => WAITING_FETCH_FACTOR,
        _ if has_opaque_payload(key) => 1,
        _ => DECODED_SIZE_FACTOR,
    }
}

pub fn memory_pool(memory: &BrokerMemory, key: ApiKey) -> &RequestPool {
    match key {
        ApiKey::Produce => &memory.kafka_records,
        ApiKey::Fetch | ApiKey::ShareFetch => &memory.kafka_fetches,
        _ => &memory.kafka_requests,
    }
}

/// Whether most of the request is a payload that decoding does not copy, and whose size the handler checks.
fn has_opaque_payload(key: ApiKey) -> bool {
    matches!(key, ApiKey::Produce | ApiKey::PushTelemetry)
}
