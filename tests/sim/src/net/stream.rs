//! Streams and listeners on the simulated network, for `vltava_transport`.

use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use vltava_transport::{Accept, ByteStream, DialFuture, Network};

use super::{Backlog, Conn, ConnId, Endpoint, EndpointState, Packet, Side, SimNetwork, WINDOW, net};
use crate::host::{self, HostId};

/// Routes all connections of this process over the simulated network.
pub fn install() {
    vltava_transport::install(Box::new(Simulated));
}

struct Simulated;

impl Network for Simulated {
    fn dial(&self, address: &str) -> DialFuture {
        let address = address.to_owned();
        Box::pin(async move {
            let parts = address.rsplit_once(':');
            let target = parts.and_then(|(name, port)| Some((host::find(name)?, port.parse().ok()?)));
            let Some((target, port)) = target else {
                return Err(io::Error::new(ErrorKind::NotFound, format!("no machine is at {address}")));
            };
            let stream = SimStream { conn: open(host::current(), target, port), side: 0 };
            poll_fn(|context| stream.poll_opened(context)).await?;
            Ok(Box::new(stream) as Box<dyn ByteStream>)
        })
    }
}

fn open(from: HostId, to: HostId, port: u16) -> ConnId {
    let mut net = net();
    net.last_conn += 1;
    let id = net.last_conn;
    net.conns.insert(id, Conn { port, is_blackholed: false, ends: [Endpoint::new(from), Endpoint::new(to)] });
    net.send(id, 0, Packet::Dial);
    id
}

/// One end of a connection.
struct SimStream {
    conn: ConnId,
    side: Side,
}

impl SimStream {
    /// Calls `act` on this end, and drops the waker that it returns after the network's lock is released.
    fn with<R>(&self, act: impl FnOnce(&mut SimNetwork, ConnId, Side) -> (R, Option<Waker>)) -> R {
        let (result, waker) = act(&mut net(), self.conn, self.side);
        drop(waker);
        result
    }

    fn poll_opened(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with(|net, conn, side| {
            let end = net.end(conn, side);
            match end.state {
                EndpointState::Opening => (Poll::Pending, end.reader.replace(context.waker().clone())),
                EndpointState::Broken(kind) => (Poll::Ready(Err(kind.into())), None),
                EndpointState::Open | EndpointState::Dropped => (Poll::Ready(Ok(())), None),
            }
        })
    }

    /// Sends as much of `len` bytes as the window allows; `copy` supplies them.
    fn poll_send(
        &self,
        context: &mut Context<'_>,
        len: usize,
        copy: impl FnOnce(usize) -> Bytes,
    ) -> Poll<io::Result<usize>> {
        self.with(|net, conn, side| {
            let end = net.end(conn, side);
            if let EndpointState::Broken(kind) = end.state {
                return (Poll::Ready(Err(kind.into())), None);
            }
            if end.is_shut_down {
                return (Poll::Ready(Err(ErrorKind::BrokenPipe.into())), None);
            }
            let room = WINDOW.saturating_sub(end.unacked).min(len);
            if room == 0 && len > 0 {
                return (Poll::Pending, end.writer.replace(context.waker().clone()));
            }
            end.unacked += room;
            if room > 0 {
                net.send(conn, side, Packet::Bytes(copy(room)));
            }
            (Poll::Ready(Ok(room)), None)
        })
    }
}

impl AsyncRead for SimStream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (poll, writer) = self.with(|net, conn, side| {
            let end = net.end(conn, side);
            let read = end.take(buffer);
            if read == 0 && buffer.remaining() > 0 {
                return match end.state {
                    EndpointState::Broken(kind) => ((Poll::Ready(Err(kind.into())), None), None),
                    _ if end.has_peer_finished => ((Poll::Ready(Ok(())), None), None),
                    _ => ((Poll::Pending, None), end.reader.replace(context.waker().clone())),
                };
            }
            let other = net.end(conn, 1 - side);
            other.unacked = other.unacked.saturating_sub(read);
            ((Poll::Ready(Ok(())), other.writer.take()), None)
        });
        if let Some(writer) = writer {
            writer.wake();
        }
        poll
    }
}

impl Endpoint {
    /// Moves received bytes into `buffer`, and returns their number.
    fn take(&mut self, buffer: &mut ReadBuf<'_>) -> usize {
        let mut read = 0;
        while buffer.remaining() > 0
            && let Some(front) = self.unread.front_mut()
        {
            let taken = front.len().min(buffer.remaining());
            buffer.put_slice(&front[..taken]);
            front.advance(taken);
            read += taken;
            if front.is_empty() {
                self.unread.pop_front();
            }
        }
        read
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_send(context, bytes.len(), |room| Bytes::copy_from_slice(&bytes[..room]))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let len = parts.iter().map(|part| part.len()).sum();
        self.poll_send(context, len, |room| {
            let mut bytes = BytesMut::with_capacity(room);
            for part in parts {
                bytes.extend_from_slice(&part[..part.len().min(room - bytes.len())]);
            }
            bytes.freeze()
        })
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with(|net, conn, side| {
            let end = net.end(conn, side);
            if !end.is_shut_down && end.state == EndpointState::Open {
                end.is_shut_down = true;
                net.send(conn, side, Packet::Finish);
            }
            (Poll::Ready(Ok(())), None)
        })
    }
}

impl Drop for SimStream {
    fn drop(&mut self) {
        let wakers = {
            let mut net = net();
            // The connections of a killed process are closed before it is dropped.
            if !net.conns.contains_key(&self.conn) {
                return;
            }
            let end = net.end(self.conn, self.side);
            let Endpoint { state, is_shut_down, .. } = *end;
            let has_unread = !end.unread.is_empty();
            end.state = EndpointState::Dropped;
            end.unread.clear();
            let wakers = (end.reader.take(), end.writer.take());
            match state {
                EndpointState::Open if has_unread => net.send(self.conn, self.side, Packet::Reset),
                EndpointState::Open if !is_shut_down => net.send(self.conn, self.side, Packet::Finish),
                EndpointState::Open
                | EndpointState::Opening
                | EndpointState::Broken(_)
                | EndpointState::Dropped => {}
            }
            net.remove_if_closed(self.conn);
            wakers
        };
        drop(wakers);
    }
}

pub struct SimListener {
    host: HostId,
    port: u16,
}

impl SimListener {
    /// Listens on a port of the current machine. Panics if the port is in use.
    pub fn bind(port: u16) -> Self {
        let host = host::current();
        let before = net().listeners.insert((host, port), Backlog::default());
        assert!(before.is_none(), "two listeners on port {port} of {host}");
        Self { host, port }
    }
}

impl Accept for SimListener {
    fn poll_accept(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Box<dyn ByteStream>>> {
        let mut net = net();
        let Some(backlog) = net.listeners.get_mut(&(self.host, self.port)) else {
            return Poll::Ready(Err(ErrorKind::NotConnected.into()));
        };
        let Some(conn) = backlog.waiting.pop_front() else {
            let before = backlog.waker.replace(context.waker().clone());
            drop(net);
            drop(before);
            return Poll::Pending;
        };
        Poll::Ready(Ok(Box::new(SimStream { conn, side: 1 })))
    }
}

impl Drop for SimListener {
    fn drop(&mut self) {
        let backlog = net().listeners.remove(&(self.host, self.port));
        for conn in backlog.into_iter().flat_map(|backlog| backlog.waiting) {
            drop(SimStream { conn, side: 1 });
        }
    }
}
