//! A connection's socket, which notes when the client was last heard, and pauses after a number of bytes.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;
use vltava_model::locking::MutexExt;

use super::frame_scanner::FrameScanner;
use crate::Connection;

/// Shared by a socket, which the HTTP/2 library owns, and the connection's task.
pub(super) struct ReadMeter(Mutex<ReadState>);

struct ReadState {
    last_heard: Instant,
    /// The bytes that may be read before the next pause.
    allowance: usize,
    frames: FrameScanner,
}

impl ReadMeter {
    pub fn new(allowance: usize) -> Self {
        Self(Mutex::new(ReadState { last_heard: Instant::now(), allowance, frames: FrameScanner::new() }))
    }

    /// When bytes last arrived, even if they were only a part of a frame or of a request that nobody reads.
    pub fn last_heard(&self) -> Instant {
        self.0.locked().last_heard
    }

    /// A paused socket wakes no task. Whoever polls it has to resume it, and poll again.
    pub fn is_paused(&self) -> bool {
        self.0.locked().allowance == 0
    }

    pub fn resume(&self, allowance: usize) {
        self.0.locked().allowance = allowance;
    }

    pub fn has_unlimited_window(&self) -> bool {
        self.0.locked().frames.has_unlimited_window()
    }

    fn record(&self, bytes: &mut [u8]) {
        let mut state = self.0.locked();
        state.frames.scan(bytes);
        state.last_heard = Instant::now();
        state.allowance = state.allowance.saturating_sub(bytes.len());
    }
}

pub(super) struct MeteredSocket {
    pub socket: Connection,
    pub meter: Arc<ReadMeter>,
}

impl AsyncRead for MeteredSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.meter.is_paused() {
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(context, buffer))?;
        let bytes = &mut buffer.filled_mut()[before..];
        if !bytes.is_empty() {
            self.meter.record(bytes);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for MeteredSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }
}
