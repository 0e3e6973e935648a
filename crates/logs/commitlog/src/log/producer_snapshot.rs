//! Producer state as a file, `<offset>.snapshot`: the state after all batches below that offset.
//!
//! While the batches before it exist, a damaged or missing one only costs a longer scan, so it is written without
//! syncing. That at the log start is [synced](super::producers_at_start).
//!
//! Layout, big-endian: magic, version, offset (8), number of producers; per producer id (8), epoch
//! (2), time of the last append (8), number of batches (1), per batch base and last sequence (4 each), base
//! and last offset (8 each), timestamp (8); crc32c of all before, continued from the partition's identity.
//!
//! Version 2 is written if there is something about transactions. It adds, after each producer's batches, 1 +
//! the first offset of its open transaction (8), 1 + the offset of its last marker (8) and that marker's
//! coordinator epoch (4), with 0 for none; and after all producers the last transaction in the file of
//! [`aborted`](super::aborted) transactions: 1 + its marker (8) and the checksum (4).

use std::convert::Infallible;
use std::io;

use vltava_model::fields::FieldReader;
use vltava_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};

use super::aborted::AbortedWatermark;
use super::check::CheckSeed;
use super::location::{FileKind, LogLocation};
use super::producers::{LastMarker, ProducerState, Producers};
use super::recent_batches::{ProducedBatch, REMEMBERED_BATCHES, RecentBatches};

const MAGIC: &[u8; 4] = b"VPRD";
const VERSION: u32 = 1;
const VERSION_WITH_TRANSACTIONS: u32 = 2;

/// A snapshot is written and verified in pieces of about this size, so that a large one needs no copy in memory.
const PIECE_BYTES: usize = 256 << 10;

/// The content of a snapshot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ProducerSnapshot {
    pub producers: Producers,
    /// The last transaction in the file of aborted transactions; `None` if there are none.
    pub aborted: Option<AbortedWatermark>,
}

impl ProducerSnapshot {
    /// Adapts the state to a log that begins at `log_start` and is compacted up to `compacted_to`. `None` if
    /// a transaction is open that began in the compacted part: it had ended by then, and its marker may be
    /// gone, so that only the batches tell.
    pub(crate) fn of_log(mut self, offset: Offset, log_start: Offset, compacted_to: Offset) -> Option<Self> {
        if offset < log_start {
            self.producers.begin_at(log_start);
        }
        let is_valid = self.producers.first_open().is_none_or(|first| first >= compacted_to);
        is_valid.then_some(self)
    }
}

pub(crate) fn encode(
    seed: CheckSeed,
    offset: Offset,
    producers: &Producers,
    aborted: Option<AbortedWatermark>,
) -> Vec<u8> {
    let mut bytes = Vec::new();
    let Ok(()) = encode_pieces(seed, offset, producers, aborted, |piece| {
        bytes.extend_from_slice(piece);
        Ok::<(), Infallible>(())
    });
    bytes
}

fn encode_pieces<E>(
    seed: CheckSeed,
    offset: Offset,
    producers: &Producers,
    aborted: Option<AbortedWatermark>,
    mut write: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<(), E> {
    // A broker that is refused must leave files that its former release reads, and 0.1.0 reads only the first version.
    let is_plain = |state: &ProducerState| state.open_from.is_none() && state.marker.is_none();
    let version = match aborted.is_none() && producers.iter().all(|(_, state)| is_plain(state)) {
        true => VERSION,
        false => VERSION_WITH_TRANSACTIONS,
    };
    let or_zero = |offset: Option<Offset>| offset.map_or(0, |offset| offset.get() + 1).to_be_bytes();
    let mut bytes = Vec::with_capacity(PIECE_BYTES.min(24 + producers.len() * 64));
    let mut sum = seed.sum(&[]);
    bytes.extend_from_slice(MAGIC);
    bytes.extend_from_slice(&version.to_be_bytes());
    bytes.extend_from_slice(&offset.get().to_be_bytes());
    bytes.extend_from_slice(&(producers.len() as u32).to_be_bytes());
    for (id, state) in producers.iter() {
        if bytes.len() >= PIECE_BYTES {
            sum = crc32c::crc32c_append(sum, &bytes);
            write(&bytes)?;
            bytes.clear();
        }
        bytes.extend_from_slice(&id.get().to_be_bytes());
        bytes.extend_from_slice(&state.epoch.get().to_be_bytes());
        bytes.extend_from_slice(&state.last_append_ms.to_be_bytes());
        bytes.push(state.batches.len() as u8);
        for batch in state.batches.iter() {
            bytes.extend_from_slice(&batch.base_sequence.get().to_be_bytes());
            bytes.extend_from_slice(&batch.last_sequence.get().to_be_bytes());
            bytes.extend_from_slice(&batch.base_offset.get().to_be_bytes());
            bytes.extend_from_slice(&batch.last_offset.get().to_be_bytes());
            bytes.extend_from_slice(&batch.timestamp_ms.to_be_bytes());
        }
        if version == VERSION_WITH_TRANSACTIONS {
            bytes.extend_from_slice(&or_zero(state.open_from));
            bytes.extend_from_slice(&or_zero(state.marker.map(|marker| marker.offset)));
            let epoch = state.marker.map_or(0, |marker| marker.coordinator_epoch.get());
            bytes.extend_from_slice(&epoch.to_be_bytes());
        }
    }
    if version == VERSION_WITH_TRANSACTIONS {
        bytes.extend_from_slice(&or_zero(aborted.map(|written| written.marker)));
        bytes.extend_from_slice(&aborted.map_or(0, |written| written.sum).to_be_bytes());
    }
    sum = crc32c::crc32c_append(sum, &bytes);
    bytes.extend_from_slice(&sum.to_be_bytes());
    write(&bytes)
}

/// Decodes a snapshot; `None` if it is damaged, or of another log or offset.
pub(crate) fn decode(seed: CheckSeed, offset: Offset, bytes: &[u8]) -> Option<ProducerSnapshot> {
    let (body, sum) = bytes.split_last_chunk::<4>()?;
    if seed.sum(body).to_be_bytes() != *sum {
        return None;
    }
    let mut fields = FieldReader(body);
    if fields.take()? != *MAGIC {
        return None;
    }
    let has_transactions = match fields.u32()? {
        VERSION => false,
        VERSION_WITH_TRANSACTIONS => true,
        _ => return None,
    };
    if fields.u64()? != offset.get() {
        return None;
    }
    let or_none = |number: u64| number.checked_sub(1).map(Offset::new);
    let mut producers = Producers::new();
    for _ in 0..fields.u32()? {
        let id = ProducerId::new(fields.u64()?);
        let epoch = ProducerEpoch::new(fields.u16()?);
        let last_append_ms = fields.i64()?;
        let [count] = fields.take()?;
        if usize::from(count) > REMEMBERED_BATCHES {
            return None;
        }
        let batches = RecentBatches::Empty;
        let mut state = ProducerState { epoch, batches, last_append_ms, open_from: None, marker: None };
        for _ in 0..count {
            state.batches.push(ProducedBatch {
                base_sequence: Sequence::new(fields.u32()?),
                last_sequence: Sequence::new(fields.u32()?),
                base_offset: Offset::new(fields.u64()?),
                last_offset: Offset::new(fields.u64()?),
                timestamp_ms: fields.i64()?,
            });
        }
        if has_transactions {
            state.open_from = or_none(fields.u64()?);
            let marker = or_none(fields.u64()?);
            let coordinator_epoch = LeaderEpoch::new(fields.u32()?);
            state.marker = marker.map(|offset| LastMarker { offset, coordinator_epoch });
        }
        producers.restore(id, state);
    }
    let mut aborted = None;
    if has_transactions {
        let marker = or_none(fields.u64()?);
        let sum = fields.u32()?;
        aborted = marker.map(|marker| AbortedWatermark { marker, sum });
    }
    fields.0.is_empty().then_some(ProducerSnapshot { producers, aborted })
}

/// Writes the state after all batches below `offset`, without syncing it.
pub(crate) fn write(
    location: &LogLocation,
    offset: Offset,
    producers: &Producers,
    aborted: Option<AbortedWatermark>,
) -> io::Result<()> {
    let file = location.storage.create(&location.path(offset, FileKind::Snapshot))?;
    let mut len = 0;
    encode_pieces(CheckSeed::new(location.partition, offset), offset, producers, aborted, |piece| {
        file.write_at(len, piece).map(|()| len += piece.len() as u64)
    })?;
    file.set_len(len)
}

/// Whether a snapshot exists and has the right checksum, which also identifies its log and its offset.
pub(crate) fn is_intact(location: &LogLocation, offset: Offset) -> io::Result<bool> {
    let file = match location.storage.open(&location.path(offset, FileKind::Snapshot)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        file => file?,
    };
    let Some(body) = file.len()?.checked_sub(4) else { return Ok(false) };
    let mut sum = CheckSeed::new(location.partition, offset).sum(&[]);
    for position in (0..body).step_by(PIECE_BYTES) {
        let piece = file.read_new(position, (body - position).min(PIECE_BYTES as u64) as usize)?;
        sum = crc32c::crc32c_append(sum, &piece);
    }
    Ok(body > 0 && file.read_new(body, 4)? == sum.to_be_bytes())
}

pub(crate) fn sync(location: &LogLocation, offset: Offset) -> io::Result<()> {
    location.storage.open(&location.path(offset, FileKind::Snapshot))?.sync_data()?;
    location.storage.sync_dir(&location.dir)
}

/// Reads a snapshot; `None` when it is missing or damaged.
pub(crate) fn read(location: &LogLocation, offset: Offset) -> io::Result<Option<ProducerSnapshot>> {
    let file = match location.storage.open(&location.path(offset, FileKind::Snapshot)) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let mut bytes = vec![0; usize::try_from(file.len()?).map_err(|_| io::ErrorKind::InvalidData)?];
    let read = file.read_at(0, &mut bytes)?;
    Ok(decode(CheckSeed::new(location.partition, offset), offset, &bytes[..read]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_model::{PartitionIndex, TopicId, TopicPartition};

    #[test]
    fn a_snapshot_reads_back_and_every_flipped_bit_or_truncation_is_detected() {
        [false, true].into_iter().for_each(reads_back_and_notices_damage);
    }

    fn reads_back_and_notices_damage(transactions: bool) {
        let seed =
            CheckSeed::new(TopicPartition::new(TopicId::new(1), PartitionIndex::new(2)), Offset::new(9));
        let mut producers = Producers::new();
        for id in 0..3u64 {
            let batch = ProducedBatch {
                base_sequence: Sequence::new(4),
                last_sequence: Sequence::new(5),
                base_offset: Offset::new(6),
                last_offset: Offset::new(7),
                timestamp_ms: -1,
            };
            let batches = (0..id + 1).map(|_| batch).collect();
            let marker = LastMarker { offset: Offset::ZERO, coordinator_epoch: LeaderEpoch::new(5) };
            let state = ProducerState {
                epoch: ProducerEpoch::new(3),
                batches,
                last_append_ms: 12,
                open_from: (transactions && id == 1).then_some(Offset::new(6)),
                marker: (transactions && id != 0).then_some(marker),
            };
            producers.restore(ProducerId::new(id), state);
        }
        let aborted = transactions.then_some(AbortedWatermark { marker: Offset::new(3), sum: 77 });
        let bytes = encode(seed, Offset::new(9), &producers, aborted);
        assert_eq!(bytes[7], if transactions { 2 } else { 1 }, "release 0.1.0 reads what it can");
        assert_eq!(decode(seed, Offset::new(9), &bytes), Some(ProducerSnapshot { producers, aborted }));
        assert_eq!(decode(seed, Offset::new(8), &bytes), None);
        for bit in 0..bytes.len() * 8 {
            let mut bad = bytes.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode(seed, Offset::new(9), &bad), None);
        }
        for len in 0..bytes.len() {
            assert_eq!(decode(seed, Offset::new(9), &bytes[..len]), None);
        }
    }
}
