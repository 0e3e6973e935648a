//! Reads a history file event by event. A torn last frame ends the history; damage elsewhere is an error.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;

use bytes::Bytes;

use super::{HEADER_SIZE, MAGIC, messages};
use crate::event::Event;

#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("the history can't be read: {0}")]
    Io(#[from] io::Error),
    #[error("not a history file of this version: wrong magic bytes")]
    NotAHistory,
    #[error("the frame at byte {at} of the history is damaged: {what}")]
    Damaged { at: u64, what: String },
}

/// How a history file ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum FileEnd {
    /// With a complete frame.
    #[default]
    Whole,
    /// Within a frame, which is skipped: the recording process was killed.
    Torn,
}

/// Reads one history. Buffers one frame.
pub struct Reader<R> {
    input: R,
    /// File positions of the current frame and of the next one.
    frame_start: u64,
    frame_end: u64,
    /// The part of the current frame that is not decoded yet.
    body: Bytes,
    ended: Option<FileEnd>,
    has_failed: bool,
}

impl Reader<BufReader<File>> {
    pub fn open(path: &Path) -> Result<Self, ReadError> {
        Self::new(BufReader::with_capacity(1 << 18, File::open(path)?))
    }
}

impl<R: Read> Reader<R> {
    pub fn new(mut input: R) -> Result<Self, ReadError> {
        if read_up_to(&mut input, MAGIC.len())? != MAGIC {
            return Err(ReadError::NotAHistory);
        }
        let frame_end = MAGIC.len() as u64;
        Ok(Self { input, frame_start: 0, frame_end, body: Bytes::new(), ended: None, has_failed: false })
    }

    /// How the file ended; `None` before its end and after an error.
    pub fn ended(&self) -> Option<FileEnd> {
        self.ended
    }

    /// Buffers the next frame, or returns how the file ends.
    fn read_frame(&mut self) -> Result<Option<FileEnd>, ReadError> {
        self.frame_start = self.frame_end;
        let header = read_up_to(&mut self.input, HEADER_SIZE)?;
        let Ok([a, b, c, d, checksum @ ..]) = <[u8; HEADER_SIZE]>::try_from(header.as_slice()) else {
            return Ok(Some(if header.is_empty() { FileEnd::Whole } else { FileEnd::Torn }));
        };
        let length = u32::from_le_bytes([a, b, c, d]) as usize;
        let body = read_up_to(&mut self.input, length)?;
        // Empty frames are never written.
        if length > 0 && body.len() == length && crc32c::crc32c(&body) == u32::from_le_bytes(checksum) {
            self.frame_end += (HEADER_SIZE + length) as u64;
            self.body = body.into();
            return Ok(None);
        }
        // An invalid frame is the torn last one if only zeros follow, which a power cut may leave.
        loop {
            let rest = read_up_to(&mut self.input, 64 << 10)?;
            if rest.is_empty() {
                return Ok(Some(FileEnd::Torn));
            }
            if rest.iter().any(|byte| *byte != 0) {
                return Err(self.damaged("wrong length or checksum".to_owned()));
            }
        }
    }

    fn read_event(&mut self) -> Result<Option<Event>, ReadError> {
        if self.body.is_empty() {
            self.ended = self.read_frame()?;
        }
        if self.ended.is_some() {
            return Ok(None);
        }
        messages::decode(&mut self.body).map(Some).map_err(|what| self.damaged(what))
    }

    fn damaged(&self, what: String) -> ReadError {
        ReadError::Damaged { at: self.frame_start, what }
    }
}

/// Allocates for the bytes that are there, not for `length`, which may be damaged.
fn read_up_to(input: &mut impl Read, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take(length as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

impl<R: Read> Iterator for Reader<R> {
    type Item = Result<Event, ReadError>;

    /// Nothing follows an error.
    fn next(&mut self) -> Option<Self::Item> {
        if self.has_failed || self.ended.is_some() {
            return None;
        }
        let event = self.read_event();
        self.has_failed = event.is_err();
        event.transpose()
    }
}
