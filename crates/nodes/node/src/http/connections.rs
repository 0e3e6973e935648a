//! Connections of the HTTP listener: handshakes run concurrently, and the number of connections is limited.
//! At the limit, a new connection replaces the one that has been idle the longest: a browser keeps six open
//! for a page, and an attacker as many as possible, but neither may block a health check.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::extract::connect_info::Connected;
use axum::serve::IncomingStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, Sleep};
use tokio_stream::StreamExt;
use vltava_model::locking::MutexExt;
use vltava_transport::{Connection, Incoming};

/// Limited by the file descriptors that logs and clients leave.
pub(super) const CONNECTIONS_MAX: usize = 100;
/// The time after which an idle connection is closed. Prometheus connects once a minute.
const IDLE_TIMEOUT: Duration = Duration::from_secs(150);

/// The client at the other end of a connection.
#[derive(Clone, Debug)]
pub struct Peer {
    /// `None` on a network without addresses.
    pub address: Option<IpAddr>,
    /// The subject of its certificate, if it has one.
    pub certificate: Option<Arc<str>>,
}

impl Peer {
    /// The address of a request's sender.
    pub fn address_of(request: &axum::http::Extensions) -> Option<IpAddr> {
        request.get::<axum::extract::ConnectInfo<Self>>()?.address
    }
}

impl Connected<IncomingStream<'_, Connections>> for Peer {
    fn connect_info(stream: IncomingStream<'_, Connections>) -> Self {
        stream.remote_addr().clone()
    }
}

pub(super) struct Connections {
    incoming: Incoming,
    max: usize,
    open: SharedSlots,
    handshakes: JoinSet<Option<(Connection, Slot)>>,
}

impl Connections {
    pub fn new(incoming: Incoming, max: usize) -> Self {
        Self { incoming, max: max.max(2), open: SharedSlots::default(), handshakes: JoinSet::new() }
    }
}

/// The open connections, shared by all of them.
#[derive(Clone, Default)]
struct SharedSlots(Arc<Mutex<SlotTable>>);

/// Open connections by their last activity. Removing an entry closes the connection.
#[derive(Default)]
struct SlotTable {
    last: u64,
    open: BTreeMap<u64, oneshot::Sender<Infallible>>,
}

struct Slot {
    open: SharedSlots,
    sequence: u64,
    /// Completes when another connection needs the slot; `None` from then on.
    evicted: Option<oneshot::Receiver<Infallible>>,
}

impl SlotTable {
    fn insert(&mut self, evict: oneshot::Sender<Infallible>) -> u64 {
        self.last += 1;
        self.open.insert(self.last, evict);
        self.last
    }
}

impl SharedSlots {
    fn lock(&self) -> MutexGuard<'_, SlotTable> {
        self.0.locked()
    }

    /// Adds a new connection, closing the idlest ones if need be. One slot always stays free for the next
    /// one.
    fn acquire(&self, max: usize) -> Slot {
        let (evict, evicted) = oneshot::channel();
        let mut table = self.lock();
        while table.open.len() + 1 >= max {
            table.open.pop_first();
        }
        Slot { sequence: table.insert(evict), open: self.clone(), evicted: Some(evicted) }
    }
}

impl Slot {
    /// Records activity on the connection.
    fn touch(&mut self) {
        let mut table = self.open.lock();
        if let Some(evict) = table.open.remove(&self.sequence) {
            self.sequence = table.insert(evict);
        }
    }

    /// Completes when another connection has taken the slot.
    fn poll_evicted(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let Some(evicted) = &mut self.evicted else { return Poll::Ready(()) };
        Pin::new(evicted).poll(context).map(|_| self.evicted = None)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.open.lock().open.remove(&self.sequence);
    }
}

impl axum::serve::Listener for Connections {
    type Io = IdleLimitedConnection;
    type Addr = Peer;

    async fn accept(&mut self) -> (IdleLimitedConnection, Peer) {
        loop {
            tokio::select! {
                next = self.incoming.next() => if let Some(Ok(mut connection)) = next {
                    // The cause of a failure was logged where it happened.
                    let mut slot = self.open.acquire(self.max);
                    self.handshakes.spawn(async move {
                        tokio::select! {
                            done = connection.handshake() => done.ok()?,
                            () = poll_fn(|context| slot.poll_evicted(context)) => return None,
                        }
                        Some((connection, slot))
                    });
                },
                Some(done) = self.handshakes.join_next() => if let Ok(Some((connection, slot))) = done {
                    let address = connection.peer().map(|address| address.ip());
                    let peer = Peer { address, certificate: connection.certificate() };
                    return (IdleLimitedConnection { connection, slot, idle_timer: Box::pin(tokio::time::sleep(IDLE_TIMEOUT)) }, peer);
                },
            }
        }
    }

    fn local_addr(&self) -> io::Result<Peer> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// A connection that ends after a long idle time, or when another connection needs its slot.
pub(super) struct IdleLimitedConnection {
    connection: Connection,
    slot: Slot,
    idle_timer: Pin<Box<Sleep>>,
}

/// Whether an operation shows that the client is alive.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Activity {
    Counts,
    Ignored,
}

impl IdleLimitedConnection {
    /// Runs an operation of the connection. While it is pending, the connection may time out or lose its
    /// slot.
    fn poll_operation<T>(
        &mut self,
        context: &mut Context<'_>,
        activity: Activity,
        operation: impl FnOnce(Pin<&mut Connection>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if let Poll::Ready(done) = operation(Pin::new(&mut self.connection), context) {
            if activity == Activity::Counts {
                self.idle_timer.as_mut().reset(Instant::now() + IDLE_TIMEOUT);
                self.slot.touch();
            }
            return Poll::Ready(done);
        }
        let has_ended =
            self.idle_timer.as_mut().poll(context).is_ready() || self.slot.poll_evicted(context).is_ready();
        if has_ended { Poll::Ready(Err(io::ErrorKind::TimedOut.into())) } else { Poll::Pending }
    }
}

impl AsyncRead for IdleLimitedConnection {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.get_mut()
            .poll_operation(context, Activity::Counts, |stream, context| stream.poll_read(context, buffer))
    }
}

impl AsyncWrite for IdleLimitedConnection {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut()
            .poll_operation(context, Activity::Counts, |stream, context| stream.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().poll_operation(context, Activity::Counts, |stream, context| {
            stream.poll_write_vectored(context, parts)
        })
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    /// Completes at once if nothing is left to be sent, as on an idle connection.
    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut()
            .poll_operation(context, Activity::Ignored, |stream, context| stream.poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut()
            .poll_operation(context, Activity::Ignored, |stream, context| stream.poll_shutdown(context))
    }
}
