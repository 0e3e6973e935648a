//! Serves tonic's services on the `h2` library, with receive windows that share a budget.
//!
//! tonic's own server gives every stream the same window for as long as its connection lasts, so the memory
//! for unread requests grows with the number of streams.
//!
//! - `call`: runs one call, and sends its response.
//! - `requests`: the open request streams of a connection.
//! - `windows`: the budget, and a connection's part of it.
//! - `window_size`: decides the size of a window, without I/O.

mod call;
mod requests;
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
use tokio::time::{sleep_until, timeout};
use tokio_stream::StreamExt;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::transport::server::Connected;

use crate::preface_deadline::PREFACE_TIMEOUT;
use crate::{Connection, Incoming};
pub use call::parse_timeout;
use requests::OpenRequests;
use window_size::WINDOW_MIN;
use windows::ConnectionWindows;
pub use windows::WindowBudget;

/// The most concurrent streams on one connection.
const STREAMS_MAX: u32 = 10_000;

/// The largest size of a request's headers, in bytes. The library's default is 16 MiB.
const HEADER_BYTES_MAX: u32 = 16 << 10;

/// A response produces no further message while this many of its bytes are unsent.
const SEND_BUFFER_BYTES: usize = 400 << 10;

/// The HTTP/2 settings of a gRPC listener.
#[derive(Clone)]
pub struct GrpcServer {
    pub windows: Arc<WindowBudget>,
    /// The flow-control window of a connection, in bytes. It must be so large that held-back streams do not
    /// block the others.
    pub connection_window: u32,
    /// The largest frame that a client may send, in bytes.
    pub frame_bytes: u32,
    /// How long a connection is silent before it is pinged, and the timeout of that ping.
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
        let handshake = self.builder().handshake::<_, Bytes>(socket);
        let mut connection = tokio::select! {
            biased;
            _ = &mut stop => return Ok(()),
            connection = timeout(PREFACE_TIMEOUT, handshake) => connection.map_err(|_| ConnectionError::HandshakeTimeout)??,
        };
        let requests = Arc::new(OpenRequests::new());
        let pings = connection.ping_pong().expect("a new connection has its handle for pings");
        let mut unresponsive = pin!(keep_alive(pings, &requests, self.keepalive));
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
                        tokio::spawn(call::run(service.clone(), request, responder));
                    }
                    Poll::Ready(None) => return Poll::Ready(Ok(())),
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

/// Pings a connection whenever it has been silent for `interval`. Returns when a ping fails.
async fn keep_alive(mut pings: PingPong, requests: &OpenRequests, interval: Duration) -> ConnectionError {
    loop {
        let last_heard = requests.last_heard();
        sleep_until(last_heard + interval).await;
        if requests.last_heard() > last_heard {
            continue;
        }
        match timeout(interval, pings.ping(Ping::opaque())).await {
            Ok(Ok(_)) => requests.record_pong(),
            Ok(Err(error)) => return error.into(),
            Err(_) => return ConnectionError::KeepaliveTimeout,
        }
    }
}

#[cfg(test)]
mod tests;
