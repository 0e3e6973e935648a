//! Connections of the HTTP listener: handshakes run concurrently, and the number of connections is limited.
//! At the limit, a new connection replaces the one that has been idle the longest: a browser keeps six open
//! for a page, and an attacker as many as possible, but neither may block a health check.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::extract::connect_info::Connected;
use axum::serve::IncomingStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, Sleep};
use tokio_stream::StreamExt;
use vltava_transport::{Connection, ConnectionLimits, Incoming, Listener};

/// Limited by the file descriptors that logs and clients leave.
pub(super) const CONNECTIONS_MAX: usize = 100;
/// The time after which an idle connection is closed. Prometheus connects once a minute.
const SILENCE_MAX: Duration = Duration::from_secs(150);

/// The client at the other end of a connection.
#[derive(Clone, Debug)]
pub struct Peer {
    /// `None` on a network without addresses.
    pub address: Option<IpAddr>,
    /// The subject of its certificate, if it has one.
    pub certificate: Option<Arc<str>>,
}

impl Connected<IncomingStream<'_, Connections>> for Peer {
    fn connect_info(stream: IncomingStream<'_, Connections>) -> Self {
        stream.remote_addr().clone()
    }
}

pub(super) struct Connections {
    incoming: Incoming,
    open: Open,
    handshakes: JoinSet<Option<(Connection, Seat)>>,
}

impl Connections {
    pub fn of(listener: Listener) -> Self {
        let incoming = listener.incoming(ConnectionLimits::new(CONNECTIONS_MAX));
        Self { incoming, open: Open::default(), handshakes: JoinSet::new() }
    }
}

/// The open connections, shared by all of them.
#[derive(Clone, Default)]
struct Open(Arc<Mutex<Turns>>);

/// Open connections by their last activity. Removing an entry closes the connection.
#[derive(Default)]
struct Turns {
    last: u64,
    open: BTreeMap<u64, oneshot::Sender<Infallible>>,
}

struct Seat {
    open: Open,
    turn: u64,
    /// Completes when another connection needs the slot; `None` from then on.
    taken: Option<oneshot::Receiver<Infallible>>,
}

impl Turns {
    fn insert(&mut self, end: oneshot::Sender<Infallible>) -> u64 {
        self.last += 1;
        self.open.insert(self.last, end);
        self.last
    }
}

impl Open {
    fn lock(&self) -> MutexGuard<'_, Turns> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a new connection, closing the idlest ones if need be. One slot always stays free for the next
    /// one.
    fn seat(&self) -> Seat {
        let (end, taken) = oneshot::channel();
        let mut turns = self.lock();
        while turns.open.len() + 1 >= CONNECTIONS_MAX {
            turns.open.pop_first();
        }
        Seat { turn: turns.insert(end), open: self.clone(), taken: Some(taken) }
    }
}

impl Seat {
    /// Notes activity on the connection.
    fn renew(&mut self) {
        let mut turns = self.open.lock();
        if let Some(end) = turns.open.remove(&self.turn) {
            self.turn = turns.insert(end);
        }
    }

    /// Completes when another connection has taken the slot.
    fn poll_taken(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Some(taken) = &mut self.taken else { return Poll::Ready(()) };
        Pin::new(taken).poll(context).map(|_| self.taken = None)
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.open.lock().open.remove(&self.turn);
    }
}

impl axum::serve::Listener for Connections {
    type Io = Timed;
    type Addr = Peer;

    async fn accept(&mut self) -> (Timed, Peer) {
        loop {
            tokio::select! {
                next = self.incoming.next() => if let Some(Ok(mut connection)) = next {
                    // The cause of a failure was logged where it happened.
                    let mut seat = self.open.seat();
                    self.handshakes.spawn(async move {
                        tokio::select! {
                            done = connection.handshake() => done.ok()?,
                            () = poll_fn(|context| seat.poll_taken(context)) => return None,
                        }
                        Some((connection, seat))
                    });
                },
                Some(done) = self.handshakes.join_next() => if let Ok(Some((connection, seat))) = done {
                    let address = connection.peer().map(|address| address.ip());
                    let peer = Peer { address, certificate: connection.certificate() };
                    return (Timed { connection, seat, end: Box::pin(tokio::time::sleep(SILENCE_MAX)) }, peer);
                },
            }
        }
    }

    fn local_addr(&self) -> io::Result<Peer> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// A connection that ends after a long idle time, or when another connection needs its slot.
pub(super) struct Timed {
    connection: Connection,
    seat: Seat,
    end: Pin<Box<Sleep>>,
}

/// Whether an operation shows that the client is alive.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shows {
    Life,
    Nothing,
}

impl Timed {
    /// Runs an operation of the connection. While it is pending, the connection may time out or lose its
    /// slot.
    fn watch<T>(
        &mut self,
        context: &mut Context<'_>,
        shows: Shows,
        act: impl FnOnce(Pin<&mut Connection>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if let Poll::Ready(done) = act(Pin::new(&mut self.connection), context) {
            if shows == Shows::Life {
                self.end.as_mut().reset(Instant::now() + SILENCE_MAX);
                self.seat.renew();
            }
            return Poll::Ready(done);
        }
        let is_over = self.end.as_mut().poll(context).is_ready() || self.seat.poll_taken(context).is_ready();
        if is_over { Poll::Ready(Err(io::ErrorKind::TimedOut.into())) } else { Poll::Pending }
    }
}

impl AsyncRead for Timed {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.get_mut().watch(context, Shows::Life, |stream, context| stream.poll_read(context, buffer))
    }
}

impl AsyncWrite for Timed {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().watch(context, Shows::Life, |stream, context| stream.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut()
            .watch(context, Shows::Life, |stream, context| stream.poll_write_vectored(context, parts))
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    /// Completes at once if nothing is left to be sent, as on an idle connection.
    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().watch(context, Shows::Nothing, |stream, context| stream.poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().watch(context, Shows::Nothing, |stream, context| stream.poll_shutdown(context))
    }
}
