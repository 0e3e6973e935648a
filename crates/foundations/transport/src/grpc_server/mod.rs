//! Serves tonic's services on the `h2` library, with receive windows that share a budget.
//!
//! tonic's own server gives every stream the same window for as long as its connection lasts, so the memory
//! for unread requests grows with the number of streams.
//!
//! - `call`: runs one call, and sends its response.
//! - `send_window`: keeps responses from filling the buffers on a slow link.
//! - `socket`: notes what arrives from the client.
//! - `frame_scanner`: reads in that what the HTTP/2 library rejects or hides.
//! - `requests`: the open request streams of a connection.
//! - `inbox`: the unread bytes of one request stream.
//! - `windows`: the budget, and a connection's part of it.
//! - `window_size`: decides the size of a window, without I/O.

mod call;
mod frame_scanner;
mod inbox;
mod requests;
mod send_window;
mod socket;
mod window_size;
mod windows;

use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use h2::{Ping, PingPong};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_stream::StreamExt;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::transport::server::Connected;

use crate::preface_deadline::PREFACE_TIMEOUT;
use crate::{Connection, Incoming};
pub use call::{StallHandler, StallVerdict, parse_timeout};
use requests::{COMPACTION_BYTES_MIN, OpenRequests};
use send_window::SendWindow;
use socket::{MeteredSocket, ReadMeter};
use window_size::WINDOW_MIN;
use windows::ConnectionWindows;
pub use windows::WindowBudget;

/// The most concurrent streams on one connection.
const STREAMS_MAX: u32 = 10_000;

/// The largest size of a request's headers, in bytes. It leaves room for a token that lists hundreds of groups.
pub const HEADER_BYTES_MAX: u32 = 64 << 10;

/// A response produces no further message while this many of its bytes are unsent.
const SEND_BUFFER_BYTES: usize = 400 << 10;

/// How long a ping waits for a peer without flow control. A proxy such as nginx stops reading, also pings, for as long
/// as its own client is busy.
const UNREAD_PING_TIMEOUT: Duration = Duration::from_secs(3600);

/// The HTTP/2 settings of a gRPC listener.
#[derive(Clone)]
pub struct GrpcServer {
    pub windows: Arc<WindowBudget>,
    /// The flow-control window of a connection, in bytes. It must be so large that held-back streams do not
    /// block the others.
    pub connection_window: u32,
    /// The largest frame that a client may send, in bytes.
    pub frame_bytes: u32,
    /// How long a connection is silent before it is pinged. It is closed after twice that silence.
    pub keepalive: Duration,
}

#[derive(Debug, thiserror::Error)]
enum ConnectionError {
    #[error(transparent)]
    Http2(#[from] h2::Error),
    #[error("the client did not respond to a keepalive ping")]
    KeepaliveTimeout,
    #[error("the client did not complete the HTTP/2 handshake in time")]
    HandshakeTimeout,
}

impl GrpcServer {
    /// Serves until `stop` completes. It then closes the listener, and waits for the calls in progress.
    pub async fn serve<S>(self, mut incoming: Incoming, service: S, stop: impl Future<Output = ()>)
    where
        S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
        S: Clone + Send + Sync + 'static,
        S::Future: Send,
    {
        let stopping = watch::Sender::new(());
        let mut stop = pin!(stop);
        loop {
            let connection = tokio::select! {
                biased;
                () = &mut stop => break,
                Some(Ok(connection)) = incoming.next() => connection,
            };
            let serving = self.clone().serve_connection(connection, service.clone(), stopping.subscribe());
            tokio::spawn(async move {
                if let Err(error) = serving.await {
                    tracing::debug!(%error, "a gRPC connection failed");
                }
            });
        }
        drop(incoming);
        stopping.send_replace(());
        stopping.closed().await;
    }

    async fn serve_connection<S>(
        self,
        socket: Connection,
        service: S,
        mut stopping: watch::Receiver<()>,
    ) -> Result<(), ConnectionError>
    where
        S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
        S: Clone + Send + Sync + 'static,
        S::Future: Send,
    {
        let peer = socket.connect_info();
        let mut stop = pin!(stopping.changed());
        let meter = Arc::new(ReadMeter::new(COMPACTION_BYTES_MIN));
        let handshake = self.builder().handshake::<_, Bytes>(MeteredSocket { socket, meter: meter.clone() });
        let mut connection = tokio::select! {
            biased;
            _ = &mut stop => return Ok(()),
            connection = timeout(PREFACE_TIMEOUT, handshake) => connection.map_err(|_| ConnectionError::HandshakeTimeout)??,
        };
        let requests = Arc::new(OpenRequests::new());
        let pings = connection.ping_pong().expect("a new connection has its handle for pings");
        let send_window = Arc::new(SendWindow::new());
        let mut unresponsive = pin!(keep_alive(pings, &meter, &send_window, self.keepalive));
        let mut windows = ConnectionWindows::new(self.windows, requests.clone());
        let mut is_stopping = false;
        poll_fn(|context| {
            if !is_stopping && stop.as_mut().poll(context).is_ready() {
                is_stopping = true;
                connection.graceful_shutdown();
            }
            loop {
                match connection.poll_accept(context)? {
                    Poll::Ready(Some((request, responder))) => {
                        let mut request = request.map(|stream| Body::new(requests.open(stream)));
                        request.extensions_mut().insert(peer.clone());
                        tokio::spawn(call::run(service.clone(), request, responder, send_window.clone()));
                    }
                    Poll::Ready(None) => return Poll::Ready(Ok(())),
                    Poll::Pending if meter.is_paused() => meter.resume(requests.compact()),
                    // The connection has to be polled again to send the new window.
                    Poll::Pending if windows.adjust(&mut connection, context) => {}
                    // Polled last, so that a response that arrived while this process was paused counts.
                    Poll::Pending => return unresponsive.as_mut().poll(context).map(Err),
                }
            }
        })
        .await
    }

    fn builder(&self) -> h2::server::Builder {
        let mut builder = h2::server::Builder::new();
        builder
            .initial_window_size(WINDOW_MIN)
            .initial_connection_window_size(self.connection_window)
            .max_frame_size(self.frame_bytes)
            .max_concurrent_streams(STREAMS_MAX)
            // Calls whose deadlines expire during a pause of this process arrive together with their resets.
            .max_pending_accept_reset_streams(STREAMS_MAX as usize)
            .max_header_list_size(HEADER_BYTES_MAX)
            // Uploads that are refused early would count as errors, and end the connection of a correct client.
            .max_local_error_reset_streams(None)
            .max_send_buffer_size(SEND_BUFFER_BYTES);
        builder
    }
}

/// Pings a connection when it opens, when its send window is half full, and when it has been silent for `interval`.
/// Returns when a ping fails. A ping may take any time while other bytes arrive, since its response can be behind them.
async fn keep_alive(
    mut pings: PingPong,
    meter: &ReadMeter,
    send_window: &SendWindow,
    interval: Duration,
) -> ConnectionError {
    // The first ping has no responses before it, so it measures the link itself.
    let mut shortest_round_trip = Duration::MAX;
    loop {
        let bytes = send_window.begin_ping();
        let sent_at = Instant::now();
        let patience = || if meter.has_unlimited_window() { UNREAD_PING_TIMEOUT } else { interval };
        let deadline = || sent_at.max(meter.last_heard() + interval) + patience();
        match before_deadline(deadline, pings.ping(Ping::opaque())).await {
            Some(Ok(_)) => {}
            Some(Err(error)) => return error.into(),
            None => return ConnectionError::KeepaliveTimeout,
        }
        let round_trip = sent_at.elapsed();
        shortest_round_trip = shortest_round_trip.min(round_trip);
        send_window.confirm(bytes, round_trip - shortest_round_trip);
        before_deadline(|| meter.last_heard() + interval, send_window.wait_until_ping_is_due()).await;
    }
}

/// Runs `work` until a deadline that may be postponed meanwhile.
async fn before_deadline<T>(deadline: impl Fn() -> Instant, work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    loop {
        let at = deadline();
        match timeout_at(at, &mut work).await {
            Ok(output) => return Some(output),
            Err(_) if deadline() > at => {}
            Err(_) => return None,
        }
    }
}

#[cfg(test)]
mod tests;
