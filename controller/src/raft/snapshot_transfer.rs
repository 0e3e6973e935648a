//! Splits a snapshot into chunks for a follower, and joins them there.

use bytes::Bytes;
use vltava_raft_store::{RaftSnapshot, RaftVote, SnapshotMetaRecord};

use super::wire::{ChunkPosition, SnapshotChunk, SnapshotMismatch};

/// Bytes of a snapshot in one message.
const CHUNK_BYTES: usize = 1 << 20;

/// There is at least one chunk, also for an empty snapshot.
pub(crate) fn split(vote: RaftVote, snapshot: RaftSnapshot) -> impl Iterator<Item = SnapshotChunk> {
    let meta = SnapshotMetaRecord::new(&snapshot.meta, &snapshot.snapshot);
    let data = Bytes::from(snapshot.snapshot);
    (0..data.len().max(1)).step_by(CHUNK_BYTES).map(move |offset| {
        let end = data.len().min(offset + CHUNK_BYTES);
        let done = end == data.len();
        SnapshotChunk { vote, meta: meta.clone(), offset: offset as u64, data: data.slice(offset..end), done }
    })
}

/// The chunks that have arrived of the latest snapshot.
#[derive(Debug, Default)]
pub(crate) struct PartialSnapshot {
    id: String,
    data: Vec<u8>,
}

impl PartialSnapshot {
    /// Returns the snapshot with its last chunk. A sender may repeat a chunk, or start over.
    ///
    /// # Errors
    /// The bytes before the chunk are missing.
    pub(crate) fn add(&mut self, chunk: SnapshotChunk) -> Result<Option<RaftSnapshot>, SnapshotMismatch> {
        let id = chunk.meta.snapshot_id.clone();
        let received = if id == self.id { self.data.len() as u64 } else { 0 };
        if chunk.offset > received {
            let expect = ChunkPosition { id: id.clone(), offset: 0 };
            return Err(SnapshotMismatch { expect, got: ChunkPosition { id, offset: chunk.offset } });
        }
        self.id = id;
        self.data.truncate(chunk.offset as usize);
        self.data.extend_from_slice(&chunk.data);
        Ok(chunk.done.then(|| RaftSnapshot { meta: chunk.meta.into(), snapshot: std::mem::take(self).data }))
    }
}

#[cfg(test)]
mod tests {
    use vltava_raft_store::{Position, RaftSnapshotMeta, VoterId};

    use super::*;

    fn snapshot(index: u64, bytes: usize) -> RaftSnapshot {
        let meta =
            RaftSnapshotMeta { last_log_id: Some(Position { term: 2, index }.into()), ..Default::default() };
        RaftSnapshot { meta, snapshot: (0..bytes).map(|at| (at % 251) as u8 ^ index as u8).collect() }
    }

    fn chunks(snapshot: &RaftSnapshot) -> Vec<SnapshotChunk> {
        split(RaftVote::new_committed(2, VoterId::new(1, 1)), snapshot.clone()).collect()
    }

    /// Adds chunks of which only the last completes a snapshot.
    fn assert_joins(partial: &mut PartialSnapshot, chunks: &[&SnapshotChunk], expected: &RaftSnapshot) {
        let (last, before) = chunks.split_last().unwrap();
        for chunk in before {
            assert!(partial.add((*chunk).clone()).unwrap().is_none());
        }
        let joined = partial.add((*last).clone()).unwrap().unwrap();
        assert!(joined.meta == expected.meta && joined.snapshot == expected.snapshot);
    }

    #[test]
    fn a_snapshot_of_any_size_arrives_whole() {
        let mut partial = PartialSnapshot::default();
        for (bytes, count) in [(0, 1), (1, 1), (CHUNK_BYTES, 1), (CHUNK_BYTES + 1, 2), (3 * CHUNK_BYTES, 3)] {
            let sent = snapshot(7, bytes);
            let chunks = chunks(&sent);
            assert_eq!(chunks.len(), count, "{bytes}");
            assert_joins(&mut partial, &chunks.iter().collect::<Vec<_>>(), &sent);
        }
    }

    #[test]
    fn repeated_chunks_and_an_abandoned_longer_snapshot_leave_no_trace() {
        let (abandoned, sent) = (chunks(&snapshot(7, 4 * CHUNK_BYTES)), snapshot(8, 2 * CHUNK_BYTES + 5));
        let new = chunks(&sent);
        let order = [&abandoned[0], &abandoned[1], &abandoned[2], &new[0], &new[1], &new[1], &new[2]];
        assert_joins(&mut PartialSnapshot::default(), &order, &sent);
    }

    #[test]
    fn a_chunk_after_a_gap_or_of_another_snapshot_is_refused() {
        let sent = snapshot(7, 3 * CHUNK_BYTES);
        let (own, other) = (chunks(&sent), chunks(&snapshot(8, 3 * CHUNK_BYTES)));
        let mut partial = PartialSnapshot::default();
        assert!(partial.add(own[1].clone()).is_err());
        assert!(partial.add(own[0].clone()).is_ok());
        assert!(partial.add(own[2].clone()).is_err());
        assert!(partial.add(other[1].clone()).is_err());
        assert_joins(&mut partial, &[&own[1], &own[2]], &sent);
    }
}
