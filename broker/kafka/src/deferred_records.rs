//! Places records that have not been read yet in an encoded Fetch response (ADR 25).
//!
//! The encoder and the fetch sessions need only the length of a partition's records, and the encoder never copies
//! them. They get a placeholder of that length, which is recognized by its address in the encoded frame.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use bytes::Bytes;
use vltava_broker_core::requests::read::DeferredRead;
use vltava_commitlog::log::PlannedRead;
use vltava_kafka::Pieces;

/// The most deferred reads in one response.
pub const READS_MAX: usize = 256;

/// Each placeholder of a response starts at a different byte of this buffer, whose content is never accessed.
static PLACEHOLDERS: LazyLock<Vec<u8>> = LazyLock::new(|| vec![0; PlannedRead::BYTES_MAX + READS_MAX]);

pub enum ResponsePart {
    Encoded(Bytes),
    Records(Box<DeferredRead>),
}

/// The deferred reads of one response, by the address of their placeholder.
#[derive(Default)]
pub struct DeferredRecords(BTreeMap<usize, DeferredRead>);

impl DeferredRecords {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the placeholder to encode instead of the records.
    pub fn add(&mut self, read: DeferredRead) -> Bytes {
        let start = self.0.len();
        let placeholder = Bytes::from_static(&PLACEHOLDERS[start..start + read.bytes()]);
        self.0.insert(placeholder.as_ptr().addr(), read);
        placeholder
    }

    /// Replaces the placeholders in a frame with their reads.
    pub fn into_parts(mut self, frame: Pieces) -> Vec<ResponsePart> {
        let to_part = |piece: Bytes| match self.0.remove(&piece.as_ptr().addr()) {
            Some(read) => ResponsePart::Records(Box::new(read)),
            None => ResponsePart::Encoded(piece),
        };
        frame.into_vec().into_iter().map(to_part).collect()
    }
}
