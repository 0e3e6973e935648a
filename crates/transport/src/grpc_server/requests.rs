//! The request streams of one connection that are still being read, and how much was read from them.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::{FlowControl, Reason, RecvStream};
use http_body::{Body, Frame};
use tokio::time::Instant;
use vltava_model::locking::MutexExt;

/// Shared by a connection's task and the bodies of its requests.
pub(super) struct OpenRequests(Mutex<RequestState>);

struct RequestState {
    /// By stream id.
    streams: BTreeMap<u32, FlowControl>,
    recent_bytes: u64,
    last_heard: Instant,
}

/// What a connection needs windows for.
pub(super) struct Demand {
    /// The open streams and the next one, which gets the current window as soon as the client opens it.
    pub streams: u64,
    /// The bytes that were read, halved by each [`OpenRequests::decay`].
    pub recent_bytes: u64,
}

impl OpenRequests {
    pub fn new() -> Self {
        Self(Mutex::new(RequestState {
            streams: BTreeMap::new(),
            recent_bytes: 0,
            last_heard: Instant::now(),
        }))
    }

    fn state(&self) -> MutexGuard<'_, RequestState> {
        self.0.locked()
    }

    /// The stream counts as open until its body is dropped.
    pub fn open(self: &Arc<Self>, mut stream: RecvStream) -> RequestBody {
        let id = stream.stream_id().as_u32();
        let mut state = self.state();
        state.streams.insert(id, stream.flow_control().clone());
        state.last_heard = Instant::now();
        RequestBody { id, stream, requests: self.clone() }
    }

    pub fn demand(&self) -> Demand {
        let state = self.state();
        Demand { streams: state.streams.len() as u64 + 1, recent_bytes: state.recent_bytes }
    }

    pub fn decay(&self) {
        self.state().recent_bytes /= 2;
    }

    /// When the client last showed that it is alive.
    pub fn last_heard(&self) -> Instant {
        self.state().last_heard
    }

    pub fn record_pong(&self) {
        self.state().last_heard = Instant::now();
    }

    /// The unread bytes that do not fit into `window`, because they arrived before it shrank.
    pub fn excess_bytes(&self, window: u32) -> u64 {
        let excess = |stream: &FlowControl| (stream.used_capacity() as u64).saturating_sub(window.into());
        self.state().streams.values().map(excess).sum()
    }

    /// Sends the window updates that became due when the window shrank. The library checks that only when
    /// bytes are released, so a stream that has none left to read would wait forever.
    pub fn send_window_updates(&self) {
        for stream in self.state().streams.values_mut() {
            stream.release_capacity(0).expect("only a release of more than was received fails");
        }
    }
}

/// The body of a request. The client may send as much again as is read from it.
pub(super) struct RequestBody {
    id: u32,
    stream: RecvStream,
    requests: Arc<OpenRequests>,
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = h2::Error;

    /// Ignores trailers, which gRPC requests do not have.
    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let data = match ready!(self.stream.poll_data(context)).transpose() {
            Ok(Some(data)) => data,
            Ok(None) => return Poll::Ready(None),
            Err(error) if error.reason() == Some(Reason::NO_ERROR) => return Poll::Ready(None),
            Err(error) => return Poll::Ready(Some(Err(error))),
        };
        // Counted first, because the release wakes the connection's task, which may then enlarge the window.
        let mut state = self.requests.state();
        state.recent_bytes += data.len() as u64;
        state.last_heard = Instant::now();
        drop(state);
        let released = self.stream.flow_control().release_capacity(data.len());
        Poll::Ready(Some(released.map(|()| Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.stream.is_end_stream()
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        self.requests.state().streams.remove(&self.id);
    }
}
