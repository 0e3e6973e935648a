//! The history file: append-only frames of protobuf messages.
//!
//! A file is the magic `VLTHIST2`, then frames. A frame is the length of its body and the body's CRC32C (4
//! bytes each, little-endian), then the body: one length-delimited message for each event. A frame is read
//! whole or not at all, so a killed process loses only its last frame. The format may change between
//! versions.

mod messages;
mod reader;
mod writer;

pub use reader::{FileEnd, ReadError, Reader};
pub use writer::Writer;

const MAGIC: [u8; 8] = *b"VLTHIST2";
/// Bytes in front of a frame's body.
const HEADER_SIZE: usize = 8;

#[cfg(test)]
mod tests;
