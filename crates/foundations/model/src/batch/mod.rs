//! Record batches: the unit in which records travel and are stored, byte for byte Kafka's format 2.
//!
//! A batch is verified once when it enters a node and then passed on unchanged; the leader sets only the base
//! offset and the leader epoch, which the checksum does not cover. No input causes a panic, and no memory is
//! reserved for a count that the bytes claim.
//!
//! - `header`: the first 61 bytes.
//! - `record`, `varint`, `reader`: one record, and all records of a batch.
//! - `view`: a record that is borrowed from its batch, and copies of it.
//! - `builder`: builds batches.
//! - `compression`, `lz4`, `recompress`: the codecs, and conversion between them.
//! - `filter`: removes records from a batch.
//! - `marker`: the end of a transaction.
//! - `error`: why a batch is invalid.

mod builder;
mod compression;
mod error;
mod filter;
mod header;
mod lz4;
mod marker;
mod reader;
mod recompress;
mod record;
#[cfg(test)]
mod tests;
mod unpacked;
mod varint;
mod view;

use bytes::{Bytes, BytesMut};

pub use builder::BatchBuilder;
pub use compression::Compression;
pub use error::BatchError;
pub use filter::FilterOptions;
pub use header::{Author, BatchHeader, HEADER_BYTES, MAGIC, PREFIX_BYTES, ProducerStamp, TimestampType};
pub use marker::{EndMarker, TransactionResult};
pub use reader::{MAX_DECOMPRESSED_BYTES, NO_TIMESTAMP, Records, RecordsSummary};
pub use record::{MAX_RECORD_HEADERS, Record, RecordHeader, record_len_bound};
pub use unpacked::UnpackedBatch;
pub use view::{EncodedRecord, HeaderViews, RecordView};

use crate::{LeaderEpoch, Offset};

/// The largest batch that is accepted from a client, whatever configs allow, in bytes. With its envelope it
/// fits into 64 MiB, the message limit of all clients and brokers.
pub const MAX_BATCH_BYTES: usize = (64 << 20) - (4 << 10);

/// The smallest record: a length, attributes, two deltas, a null key and value, and a header count.
const MIN_RECORD_BYTES: usize = 7;

/// One whole batch whose header and checksum have been verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    header: BatchHeader,
    bytes: Bytes,
}

impl Batch {
    /// Takes the bytes of exactly one batch and verifies length, version, checksum and counts.
    ///
    /// The records are not checked: see [`Self::validate_records`].
    ///
    /// # Errors
    /// When one of these checks fails.
    pub fn parse(bytes: Bytes) -> Result<Self, BatchError> {
        // An invalid field means corruption in transit, unless the checksum is right.
        let header = whole_header(&bytes).map_err(|error| match error {
            BatchError::Malformed(_) => header::verify_checksum(&bytes).err().unwrap_or(error),
            error => error,
        })?;
        if bytes.len() > header.length {
            return Err(BatchError::TrailingBytes { extra: bytes.len() - header.length });
        }
        header::verify_checksum(&bytes)?;
        let records = header.length - HEADER_BYTES;
        if header.compression == Compression::None
            && (header.record_count as usize).saturating_mul(MIN_RECORD_BYTES) > records
        {
            return Err(BatchError::Malformed("the record count is larger than the bytes can hold"));
        }
        Ok(Self { header, bytes })
    }

    /// Splits consecutive batches, each at most `max_batch_bytes` long, and verifies each.
    ///
    /// The batches share the memory of `bytes`.
    ///
    /// # Errors
    /// The error of the first invalid batch, including a truncated last one.
    pub fn split(bytes: Bytes, max_batch_bytes: usize) -> Result<Vec<Self>, BatchError> {
        // Counts the batches first, so that the allocation stays in proportion to the bytes.
        let mut count = 0;
        let mut at = 0;
        while at < bytes.len() {
            let length = whole_header(&bytes[at..])?.length;
            if length > max_batch_bytes {
                return Err(BatchError::TooLarge { bytes: length, limit: max_batch_bytes });
            }
            at += length;
            count += 1;
        }
        let mut batches = Vec::with_capacity(count);
        let mut rest = bytes;
        while !rest.is_empty() {
            let length = whole_header(&rest)?.length;
            batches.push(Self::parse(rest.split_to(length))?);
        }
        Ok(batches)
    }

    /// The header's fields.
    pub const fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// The whole batch as it is stored and sent.
    pub const fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// The whole batch as it is stored and sent.
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }

    /// Sets the base offset and the leader epoch. Copies the bytes if they are shared.
    ///
    /// # Panics
    /// When the last record's offset would exceed [`Offset::MAX`], or the epoch Kafka's 31 bits: a bug in the
    /// caller.
    #[must_use]
    pub fn with_position(self, base_offset: Offset, leader_epoch: LeaderEpoch) -> Self {
        let end = base_offset.checked_add(u64::from(self.header.last_offset_delta) + 1);
        assert!(end.is_some(), "a batch at {base_offset} would pass the largest offset");
        let mut bytes = writable(self.bytes);
        bytes[..8].copy_from_slice(&base_offset.to_wire().to_be_bytes());
        bytes[header::LEADER_EPOCH_AT..][..4]
            .copy_from_slice(&header::leader_epoch_to_wire(Some(leader_epoch)));
        let header = BatchHeader { base_offset, leader_epoch: Some(leader_epoch), ..self.header };
        Self { header, bytes: bytes.freeze() }
    }

    /// Replaces the producer id, epoch and base sequence, and updates the checksum. Copies the bytes if they
    /// are shared.
    #[must_use]
    pub fn with_producer(self, stamp: ProducerStamp) -> Self {
        let mut bytes = writable(self.bytes);
        let mut header = BatchHeader { author: Author::Producer(stamp), ..self.header };
        if let Some(front) = bytes.first_chunk_mut() {
            header.write(front);
        }
        header.crc = crc32c::crc32c(&bytes[header::CRC_COVERS_FROM..]);
        bytes[header::CRC_AT..][..4].copy_from_slice(&header.crc.to_be_bytes());
        Self { header, bytes: bytes.freeze() }
    }

    /// Gives every record the leader's append time (`message.timestamp.type=LogAppendTime`), and updates the
    /// checksum. Copies the bytes if they are shared.
    #[must_use]
    pub fn with_append_time(self, now_ms: i64) -> Self {
        self.with_times(TimestampType::LogAppendTime, now_ms, None)
    }

    /// As [`Self::with_append_time`], and marks the batch as scheduled: its records are due at `due_ms`, unless
    /// their headers say otherwise.
    #[must_use]
    pub fn with_due_time(self, now_ms: i64, due_ms: i64) -> Self {
        self.with_times(TimestampType::LogAppendTime, now_ms, Some(due_ms))
    }

    /// Makes the records' own timestamps count, whatever the client wrote into the header. `newest_ms` is the
    /// newest of them, from [`Self::validate_records`]. Copies nothing if the header is already right.
    #[must_use]
    pub fn with_create_time(self, newest_ms: i64) -> Self {
        self.with_times(TimestampType::CreateTime, newest_ms, None)
    }

    /// Also clears unknown attribute bits, which a later reader might interpret.
    fn with_times(self, timestamp_type: TimestampType, max_timestamp: i64, due_ms: Option<i64>) -> Self {
        // Only compaction may set the delete horizon, but a client may have.
        let own = BatchHeader { has_delete_horizon: false, ..self.header };
        let (is_scheduled, base_timestamp) = (due_ms.is_some(), due_ms.unwrap_or(own.base_timestamp));
        let mut header = BatchHeader { timestamp_type, max_timestamp, is_scheduled, base_timestamp, ..own };
        let attributes = header.attributes();
        if header == self.header && self.bytes[header::ATTRIBUTES_AT..].starts_with(&attributes) {
            return self;
        }
        let mut bytes = writable(self.bytes);
        bytes[header::ATTRIBUTES_AT..][..2].copy_from_slice(&attributes);
        bytes[header::BASE_TIMESTAMP_AT..][..8].copy_from_slice(&base_timestamp.to_be_bytes());
        bytes[header::MAX_TIMESTAMP_AT..][..8].copy_from_slice(&max_timestamp.to_be_bytes());
        header.crc = crc32c::crc32c(&bytes[header::CRC_COVERS_FROM..]);
        bytes[header::CRC_AT..][..4].copy_from_slice(&header.crc.to_be_bytes());
        Self { header, bytes: bytes.freeze() }
    }
}

fn writable(bytes: Bytes) -> BytesMut {
    bytes.try_into_mut().unwrap_or_else(|shared| BytesMut::from(&shared[..]))
}

/// The header of the batch at the front of `bytes`, all of which must be there.
fn whole_header(bytes: &[u8]) -> Result<BatchHeader, BatchError> {
    let header = BatchHeader::peek(bytes)?.ok_or_else(|| match bytes.get(header::MAGIC_AT) {
        // Older formats have shorter headers, with the version in the same place.
        Some(magic) if *magic != MAGIC as u8 => BatchError::Magic(*magic as i8),
        _ => BatchError::Truncated { have: bytes.len(), need: HEADER_BYTES },
    })?;
    if bytes.len() < header.length {
        return Err(BatchError::Truncated { have: bytes.len(), need: header.length });
    }
    Ok(header)
}
