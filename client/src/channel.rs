//! gRPC channels, with the settings for throughput and for detecting an unresponsive server.

use std::time::Duration;

use tonic::transport::{Channel, Endpoint};
use vltava_model::ErrorCode;
use vltava_transport::Dialer;

use crate::error::ClientError;
pub(crate) use crate::security::SecuredChannel;

/// The largest message that this client takes, in bytes.
pub(crate) const MAX_MESSAGE_BYTES: usize = 64 * 1024 * 1024;

/// Consumers' credits bound what a broker sends, so this only has to stay above any useful `read_ahead_bytes`.
const STREAM_WINDOW: u32 = 64 * 1024 * 1024;
/// Large, because the HTTP/2 library closes a connection with too many small unread frames relative to this
/// window, which a slow consumer of single records causes. Consumers' credits bound the read-ahead, not this
/// window.
const CONNECTION_WINDOW: u32 = 512 * 1024 * 1024;
/// The largest HTTP/2 frame from the server. Each frame costs a system call at both ends.
const FRAME_BYTES: u32 = 64 * 1024;
const KEEPALIVE: Duration = Duration::from_secs(5);

/// Added to errors about an advertised address. Behind a tunnel or a published port, such an address is often
/// reachable only from the brokers' own network.
pub(crate) const ADVERTISED: &str = ", which a broker's `advertised.listeners` names (have the brokers advertise addresses that this client can reach)";

/// Prefixes an error message with the address, unless it contains it.
pub(crate) fn with_address(address: &str, message: &str) -> String {
    if message.contains(address) { message.to_owned() } else { format!("{address}: {message}") }
}

/// A channel to `HOST:PORT` that connects on first use and sends no credentials. `origin` follows the address
/// in errors.
pub(crate) fn lazy(address: &str, dialer: &Dialer, origin: &'static str) -> Result<Channel, ClientError> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|error| {
        ClientError::new(ErrorCode::InvalidRequest, format!("'{address}' is not HOST:PORT: {error}"))
    })?;
    let endpoint = endpoint
        // Operators see it in place of a client id.
        .user_agent("vltava-client")
        .expect("it is a valid header")
        .connect_timeout(Duration::from_secs(2))
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(KEEPALIVE)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_frame_size(FRAME_BYTES);
    Ok(dialer.connect_lazy_from(&endpoint, origin))
}
