//! Sends a snapshot to a follower in chunks, and joins them there.

use std::cmp::Ordering;

use bytes::Bytes;
use vltava_raft_store::{RaftSnapshot, RaftVote, SnapshotMetaRecord};

use super::wire::{ChunkPosition, ChunkResponse, SnapshotChunk, SnapshotMismatch};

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

/// Why a follower has not taken a chunk.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ChunkRefusal {
    #[error("{0}")]
    Mismatch(SnapshotMismatch),
    /// Only reverted disks give a term two leaders. openraft would count the snapshot as installed.
    #[error("it follows another leader of the same term")]
    OtherLeader,
}

/// Sends snapshots to one follower. A failed transfer resumes at the chunk that failed, so that it also completes on
/// a link that keeps breaking.
#[derive(Debug, Default)]
pub(crate) struct SnapshotSender {
    /// The chunk that was sent last, if no response has arrived for it.
    unacknowledged: Option<ChunkPosition>,
}

impl SnapshotSender {
    /// Returns the follower's vote. It has installed the snapshot unless that is higher than `vote`.
    pub(crate) async fn send<E: From<ChunkRefusal>, F: Future<Output = Result<ChunkResponse, E>>>(
        &mut self,
        vote: RaftVote,
        snapshot: RaftSnapshot,
        mut call: impl FnMut(SnapshotChunk) -> F,
    ) -> Result<RaftVote, E> {
        for chunk in split(vote, snapshot) {
            let position = ChunkPosition { id: chunk.meta.snapshot_id.clone(), offset: chunk.offset };
            if self
                .unacknowledged
                .as_ref()
                .is_some_and(|it| it.id == position.id && position.offset < it.offset)
            {
                continue;
            }
            self.unacknowledged = Some(position);
            let response = match call(chunk.clone()).await {
                Ok(response) => response,
                // This reconnects at once. openraft's backoff grows with each failed transfer, even one that made progress.
                Err(_) => call(chunk).await?,
            };
            self.unacknowledged = None;
            let theirs: RaftVote = match response {
                ChunkResponse::Received(theirs) => theirs.into(),
                ChunkResponse::Mismatch(mismatch) => return Err(ChunkRefusal::Mismatch(mismatch).into()),
            };
            match theirs.partial_cmp(&vote) {
                Some(Ordering::Less | Ordering::Equal) => {}
                Some(Ordering::Greater) => return Ok(theirs),
                None => return Err(ChunkRefusal::OtherLeader.into()),
            }
        }
        Ok(vote)
    }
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

    fn leader(term: u64, node: u32) -> RaftVote {
        RaftVote::new_committed(term, VoterId::new(node, 1))
    }

    fn chunks(snapshot: &RaftSnapshot) -> Vec<SnapshotChunk> {
        split(leader(2, 1), snapshot.clone()).collect()
    }

    #[derive(Debug, PartialEq, Eq, thiserror::Error)]
    enum Failure {
        #[error("the link broke")]
        Link,
        #[error("{0}")]
        Refusal(#[from] ChunkRefusal),
    }

    /// A sender that leads term 2, and its follower.
    struct Link {
        sender: SnapshotSender,
        follower_vote: RaftVote,
        partial: PartialSnapshot,
        installed: Option<RaftSnapshot>,
    }

    impl Link {
        fn new(follower_vote: RaftVote) -> Self {
            Self { sender: Default::default(), follower_vote, partial: Default::default(), installed: None }
        }

        /// All responses after the first `responses` are lost.
        async fn send(&mut self, snapshot: &RaftSnapshot, mut responses: u32) -> Result<RaftVote, Failure> {
            let call = |chunk| {
                let response = match self.partial.add(chunk) {
                    Ok(whole) => {
                        self.installed = whole;
                        ChunkResponse::Received(self.follower_vote.into())
                    }
                    Err(mismatch) => ChunkResponse::Mismatch(mismatch),
                };
                let result = if responses == 0 { Err(Failure::Link) } else { Ok(response) };
                responses = responses.saturating_sub(1);
                std::future::ready(result)
            };
            self.sender.send(leader(2, 1), snapshot.clone(), call).await
        }

        fn has_installed(&self, snapshot: &RaftSnapshot) -> bool {
            self.installed.as_ref().is_some_and(|it| it.snapshot == snapshot.snapshot)
        }
    }

    #[tokio::test]
    async fn a_failed_transfer_resumes_at_the_chunk_that_failed() {
        let sent = snapshot(7, 4 * CHUNK_BYTES);
        let mut link = Link::new(leader(2, 1));
        assert_eq!(link.send(&sent, 1).await, Err(Failure::Link));
        assert_eq!(link.send(&sent, 1).await, Err(Failure::Link));
        assert_eq!(link.send(&sent, 2).await, Ok(leader(2, 1)));
        assert!(link.has_installed(&sent));
    }

    #[tokio::test]
    async fn one_failure_of_each_chunk_does_not_fail_the_transfer() {
        let mut offsets = Vec::new();
        let call = |chunk: SnapshotChunk| {
            let is_repeat = offsets.last() == Some(&chunk.offset);
            offsets.push(chunk.offset);
            std::future::ready(
                is_repeat.then(|| ChunkResponse::Received(chunk.vote.into())).ok_or(Failure::Link),
            )
        };
        let sent = SnapshotSender::default().send(leader(2, 1), snapshot(7, 3 * CHUNK_BYTES), call).await;
        assert_eq!((sent, offsets.len()), (Ok(leader(2, 1)), 6));
    }

    #[tokio::test]
    async fn a_transfer_starts_over_for_a_newer_snapshot_or_a_restarted_follower() {
        let (older, newer) = (snapshot(7, 3 * CHUNK_BYTES), snapshot(8, 3 * CHUNK_BYTES));
        let mut link = Link::new(leader(2, 1));
        assert_eq!(link.send(&older, 2).await, Err(Failure::Link));
        assert_eq!(link.send(&newer, 1).await, Err(Failure::Link));
        link.partial = PartialSnapshot::default();
        assert!(matches!(link.send(&newer, 3).await, Err(Failure::Refusal(ChunkRefusal::Mismatch(_)))));
        assert_eq!(link.send(&newer, 3).await, Ok(leader(2, 1)));
        assert!(link.has_installed(&newer));
    }

    #[tokio::test]
    async fn a_follower_of_another_leader_does_not_count_as_having_installed_the_snapshot() {
        let sent = snapshot(7, 1);
        assert_eq!(Link::new(leader(3, 2)).send(&sent, 1).await, Ok(leader(3, 2)));
        assert_eq!(Link::new(leader(2, 2)).send(&sent, 1).await, Err(ChunkRefusal::OtherLeader.into()));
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
