//! Appends events to a history file, a frame at a time.

use std::io::{self, Write};

use super::{MAGIC, messages};
use crate::event::Event;

/// A frame is written once its body has this many bytes.
const FRAME_SIZE: usize = 64 << 10;

/// Writes one history. Buffers at most one frame.
pub struct Writer<W> {
    out: W,
    body: Vec<u8>,
}

impl<W: Write> Writer<W> {
    pub fn new(mut out: W) -> io::Result<Self> {
        out.write_all(&MAGIC)?;
        Ok(Self { out, body: Vec::new() })
    }

    /// The event may stay buffered until the next [`Self::flush`].
    pub fn append(&mut self, event: &Event) -> io::Result<()> {
        messages::encode(event, &mut self.body);
        if self.body.len() < FRAME_SIZE { Ok(()) } else { self.write_frame() }
    }

    fn write_frame(&mut self) -> io::Result<()> {
        let body = std::mem::take(&mut self.body);
        if body.is_empty() {
            return Ok(());
        }
        let length = u32::try_from(body.len()).map_err(io::Error::other)?;
        self.out.write_all(&[&length.to_le_bytes()[..], &crc32c::crc32c(&body).to_le_bytes(), &body].concat())
    }

    /// Writes what is buffered; does not sync.
    pub fn flush(&mut self) -> io::Result<()> {
        self.write_frame()?;
        self.out.flush()
    }

    /// Flushes, and returns the underlying writer.
    pub fn finish(mut self) -> io::Result<W> {
        self.flush()?;
        Ok(self.out)
    }
}
