//! A TCP proxy in front of a node's listener that holds bytes back as a test's rules say. Connections stay
//! open and silent meanwhile, as when packets are lost and retransmitted; afterwards everything arrives,
//! late.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::socket_owner;

/// The read buffer's size.
const CHUNK_BYTES: usize = 16 * 1024;

/// How long a connection that is about to break still accepts bytes, so that a request is complete.
const CAPTURE_TIME: Duration = Duration::from_millis(50);
const CAPTURE_BYTES_MAX: u64 = 1 << 20;
/// How long the connection stays open after a late delivery, because servers cancel the requests of a closed one.
const LINGER_TIME: Duration = Duration::from_secs(1);

/// A connection breaks for its caller, but the server still gets the last bytes.
pub struct LateDelivery {
    /// Until the caller's end is closed.
    pub silence: Duration,
    /// From then until the delivery.
    pub delay: Duration,
}

struct LateBytes {
    bytes: Vec<u8>,
    delivery: LateDelivery,
}

/// The process id of each node.
pub type Processes = Arc<Mutex<BTreeMap<u32, u32>>>;

/// One end of a connection: a node's id, or `None` for any other process.
pub type Peer = Option<u32>;

/// The current state of the network.
pub trait Rules: Send + Sync + 'static {
    /// Whether bytes pass in this direction.
    fn is_open(&self, from: Peer, to: Peer) -> bool;

    /// Whether bytes pass on the connections that `caller` opens to the listener on `port`.
    fn is_port_open(&self, _caller: Peer, _port: u16) -> bool {
        true
    }

    /// The connections that `caller` has opened are closed whenever this number changes.
    fn resets(&self, _caller: Peer) -> u32 {
        0
    }

    /// The extra delay of a chunk of this size.
    fn delay(&self, _from: Peer, _to: Peer, _bytes: usize) -> Duration {
        Duration::ZERO
    }

    /// Whether the chunk that `caller` sends to `port`, `idle` after the previous one, breaks the connection.
    fn late_delivery(&self, _caller: Peer, _port: u16, _idle: Duration) -> Option<LateDelivery> {
        None
    }
}

/// Accepts connections and forwards them to node `to`, which listens on the local `port`.
pub async fn accept_loop<R: Rules>(
    listener: TcpListener,
    (to, port): (u32, u16),
    processes: Processes,
    rules: watch::Receiver<R>,
) {
    loop {
        match listener.accept().await {
            Ok((near, peer)) => {
                tokio::spawn(serve(near, peer, (to, port), processes.clone(), rules.clone()));
            }
            // For example, out of file descriptors: some may be closed soon.
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn serve<R: Rules>(
    mut near: TcpStream,
    peer: SocketAddr,
    (to, port): (u32, u16),
    processes: Processes,
    mut rules: watch::Receiver<R>,
) {
    let Ok(here) = near.local_addr() else { return };
    let find = move || {
        // A copy, so that lookups do not queue: clients give up after a second, and connect again.
        let processes = processes.lock().unwrap_or_else(PoisonError::into_inner).clone();
        socket_owner::find(peer, here, &processes)
    };
    // A connection that is already gone is dropped.
    let Ok(Some(from)) = tokio::task::spawn_blocking(find).await else { return };
    let to = Some(to);
    // As in a TCP handshake, both directions have to be open.
    if rules.wait_for(|rules| rules.is_open(from, to) && rules.is_open(to, from)).await.is_err() {
        return;
    }
    // If the node is not listening, closing the connection tells the client.
    let Ok(mut far) = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await else { return };
    if near.set_nodelay(true).and_then(|()| far.set_nodelay(true)).is_err() {
        return;
    }
    let ((near_read, near_write), (far_read, far_write)) = (near.split(), far.split());
    let is_port_open = move |rules: &R| rules.is_port_open(from, port);
    let late_delivery = move |rules: &R, idle| rules.late_delivery(from, port, idle);
    let upstream = pump(near_read, far_write, (from, to), is_port_open, late_delivery, rules.clone());
    let downstream = pump(far_read, near_write, (to, from), is_port_open, |_: &R, _| None, rules.clone());
    let resets = rules.borrow().resets(from);
    let late = tokio::select! {
        ended = async { tokio::try_join!(upstream, downstream) } => ended.err(),
        _ = rules.wait_for(|rules| rules.resets(from) != resets) => None,
    };
    if let Some(late) = late {
        deliver_late(near, far, late).await;
    }
}

/// Either end may have closed the connection meanwhile, so errors are expected.
async fn deliver_late(near: TcpStream, mut far: TcpStream, LateBytes { mut bytes, delivery }: LateBytes) {
    let mut near = near.take(CAPTURE_BYTES_MAX);
    let _ = timeout(CAPTURE_TIME, near.read_to_end(&mut bytes)).await;
    sleep(delivery.silence).await;
    drop(near);
    sleep(delivery.delay).await;
    if far.write_all(&bytes).await.is_ok() {
        sleep(LINGER_TIME).await;
    }
}

/// Forwards bytes in one direction until the sender closes, or returns those that are to arrive late. The close
/// is held back like data.
async fn pump<R: Rules>(
    mut read: impl AsyncRead + Unpin,
    mut write: impl AsyncWrite + Unpin,
    (from, to): (Peer, Peer),
    is_port_open: impl Fn(&R) -> bool,
    late_delivery: impl Fn(&R, Duration) -> Option<LateDelivery>,
    mut rules: watch::Receiver<R>,
) -> Result<(), LateBytes> {
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        let idle_since = Instant::now();
        // A read error counts as the end of the stream.
        let length = read.read(&mut chunk).await.unwrap_or(0);
        let delay = match rules.wait_for(|rules| rules.is_open(from, to) && is_port_open(rules)).await {
            Ok(rules) => rules.delay(from, to, length),
            Err(_) => return Ok(()),
        };
        if length > 0
            && let Some(delivery) = late_delivery(&rules.borrow(), idle_since.elapsed())
        {
            return Err(LateBytes { bytes: chunk[..length].to_vec(), delivery });
        }
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        if length == 0 || write.write_all(&chunk[..length]).await.is_err() {
            // Pass the close on; this fails if the receiver is gone too.
            let _ = write.shutdown().await;
            return Ok(());
        }
    }
}
