//! gRPC channels to peers, tuned for latency and for detecting unresponsive peers.

use std::time::Duration;

use tonic::transport::{Channel, Endpoint};
use vltava_access::grpc::BROKER_USER_AGENT;
use vltava_metadata::Image;
use vltava_model::NodeId;
use vltava_transport::Dialer;

/// The name of the listener that gRPC clients and other brokers use.
pub const GRPC: &str = "GRPC";

/// The largest message to or from a peer, in bytes: the largest batch plus the other fields of its message.
/// Release 0.1.0 accepted batches of up to 64 MiB from clients.
pub const MAX_MESSAGE_BYTES: usize = 72 * 1024 * 1024;

/// Flow-control window of one stream, in bytes. HTTP/2's 64 KiB costs half of the throughput.
pub const STREAM_WINDOW: u32 = 8 * 1024 * 1024;

/// The bounds of [`RequestWindows::stream`]. The upper one holds a producer's five batches of the default
/// `max.message.bytes`.
const REQUEST_WINDOW_MIN: u32 = 2 * 1024 * 1024;
const REQUEST_WINDOW_MAX: u32 = 6 * 1024 * 1024;

/// A request stream's window is this fraction of the memory for requests.
const REQUEST_WINDOW_DIVISOR: usize = 64;

/// Flow-control window of one connection, in bytes.
///
/// The HTTP/2 library closes a connection with many small unread frames: each counts as 256 bytes minus its
/// size, and the sum may reach half of this window. So this window is much larger than a stream's: a few
/// dozen streams, each full of the smallest requests, slow down only their senders.
pub const CONNECTION_WINDOW: u32 = 512 * 1024 * 1024;

/// The largest HTTP/2 frame that a peer may send, in bytes. Each frame costs a system call at both ends.
pub const FRAME_BYTES: u32 = 64 * 1024;

/// The ping interval of an idle connection, and the ping's timeout.
pub const KEEPALIVE: Duration = Duration::from_secs(5);

/// Ping interval and timeout of a connection to a leader. One that carries nothing in either direction is
/// closed after their sum, and reconnected as soon as possible.
const FAST_KEEPALIVE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(2));

/// The flow-control windows of the gRPC listener, in bytes.
pub struct RequestWindows {
    /// The most that a client may send on one stream that has not been read, and so in one round trip.
    pub stream: u32,
    /// A fixed multiple of the stream's window: see [`CONNECTION_WINDOW`].
    pub connection: u32,
}

impl RequestWindows {
    /// The windows that a broker with this `queued.max.request.bytes` can afford.
    pub fn within(budget: usize) -> Self {
        let share = u32::try_from(budget / REQUEST_WINDOW_DIVISOR).unwrap_or(u32::MAX);
        let stream = share.clamp(REQUEST_WINDOW_MIN, REQUEST_WINDOW_MAX);
        Self { stream, connection: stream * (CONNECTION_WINDOW / REQUEST_WINDOW_MIN) }
    }
}

/// A channel to `HOST:PORT` that connects when first used.
pub fn lazy(dialer: &Dialer, address: &str) -> Result<Channel, tonic::transport::Error> {
    with_keepalive(dialer, address, (KEEPALIVE, KEEPALIVE), STREAM_WINDOW)
}

/// Like [`lazy`] with faster failure detection, for a leader whose silence delays others. The follower's
/// `credit` limits the bytes in flight, so HTTP/2 must not limit them further.
pub fn watched(dialer: &Dialer, address: &str, credit: u64) -> Result<Channel, tonic::transport::Error> {
    // Twice the credit, because HTTP/2 returns its window late and in large steps.
    let window = u32::try_from(credit.saturating_mul(2)).unwrap_or(u32::MAX);
    with_keepalive(dialer, address, FAST_KEEPALIVE, window.clamp(STREAM_WINDOW, CONNECTION_WINDOW))
}

fn with_keepalive(
    dialer: &Dialer,
    address: &str,
    (interval, timeout): (Duration, Duration),
    stream_window: u32,
) -> Result<Channel, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
    let endpoint = endpoint
        .user_agent(BROKER_USER_AGENT)?
        .connect_timeout(Duration::from_secs(1))
        .tcp_nodelay(true)
        .http2_keep_alive_interval(interval)
        .keep_alive_timeout(timeout)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(stream_window)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_frame_size(FRAME_BYTES);
    Ok(dialer.connect_lazy(&endpoint))
}

/// `HOST:PORT` of a broker's gRPC listener.
pub fn broker_address(image: &Image, node: NodeId) -> Option<String> {
    Some(image.broker(node)?.endpoint(GRPC)?.address().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_windows_follow_the_budget_within_the_limits_of_http2() {
        let streams =
            [0, 128 << 20, 256 << 20, usize::MAX].map(|budget| RequestWindows::within(budget).stream);
        assert_eq!(streams, [2 << 20, 2 << 20, 4 << 20, 6 << 20]);
        assert!(i32::try_from(RequestWindows::within(usize::MAX).connection).is_ok());
    }
}
