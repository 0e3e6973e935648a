//! Reads that take place while their response is being sent, so that each piece is still in the CPU cache when
//! the socket copies it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use vltava_commitlog::log::{PlannedRead, ReadError};
use vltava_model::thresholds::Threshold;
use vltava_threads::{joined, offload};

use super::{Isolation, Position, Slice, headers, read_uncounted};
use crate::state::BrokerState;

/// The deferred reads of one request, by the index of their position.
pub type DeferredReads = BTreeMap<usize, DeferredRead>;

/// Committed batches of one partition that have been located but not yet read.
pub struct DeferredRead {
    state: Arc<BrokerState>,
    position: Position,
    /// `None` after the last piece.
    plan: Option<PlannedRead>,
    bytes: usize,
    records_read: u64,
}

impl DeferredRead {
    /// Smaller reads are not deferred.
    pub const BYTES_MIN: usize = 256 << 10;
    /// Smaller pieces cost more in system calls and wake-ups of the client than they save in cache misses.
    const PIECE_BYTES: usize = 1 << 20;

    /// Returns `None` if the position needs a normal read, which also reports any error.
    pub(super) fn plan(state: &Arc<BrokerState>, position: &Position) -> Option<(Slice, Self)> {
        let reader = position.check_readable().ok()?;
        let committed = position.handle.shared().readable_end(position.isolation);
        if position.offset >= committed || position.is_remote() || !position.is_in_range() {
            return None;
        }
        let removals = reader.removals();
        let plan = reader.plan(
            position.offset,
            Threshold::StreamedFetch.or(Self::BYTES_MIN),
            position.max_bytes,
            committed,
            Threshold::StreamedPiece.or(Self::PIECE_BYTES),
        )?;
        let aborted = match position.isolation {
            Isolation::ReadUncommitted => Vec::new(),
            Isolation::ReadCommitted => reader.aborted(removals, position.offset, plan.end())?,
        };
        // Another leader may have rewritten the log during planning. Later changes fail the plan's checksums.
        position.check_readable().ok()?;
        let slice = Slice { aborted, ..Slice::empty(plan.end()) };
        let bytes = plan.bytes();
        Some((
            slice,
            Self {
                state: state.clone(),
                position: position.clone(),
                plan: Some(plan),
                bytes,
                records_read: 0,
            },
        ))
    }

    /// The size of all pieces.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn partition_name(&self) -> String {
        self.position.handle.shared().name()
    }

    /// As [`PlannedRead::unpin`].
    pub fn unpin(&mut self) {
        if let Some(plan) = &mut self.plan {
            plan.unpin();
        }
    }

    pub const fn is_finished(&self) -> bool {
        self.plan.is_none()
    }

    /// Reads and verifies the next piece, or all remaining ones if that takes the disk. Returns none at the
    /// end. After an error, the response cannot be completed, and the client's retry gets a normal read.
    pub async fn next_pieces(&mut self) -> Result<Vec<Bytes>, ReadError> {
        let Some(mut plan) = self.plan.take() else { return Ok(Vec::new()) };
        let pieces = if let Some(piece) = plan.next_cached() {
            vltava_model::mark_branch!(StreamedFetchFromCache);
            self.plan = (!plan.is_finished()).then_some(plan);
            vec![piece]
        } else {
            vltava_model::mark_branch!(StreamedFetchFromDisk);
            let rest = joined(offload(move || plan.read_rest())).await;
            if rest.is_err() {
                self.report_if_corrupt().await;
            }
            rest?
        };
        for piece in &pieces {
            self.records_read += headers(piece).map(|header| u64::from(header.record_count)).sum::<u64>();
        }
        if self.plan.is_none() {
            self.position.handle.shared().traffic().fetched(self.records_read, self.bytes);
        }
        Ok(pieces)
    }

    /// Starts the repair even if the client never retries. A normal read tells corruption from a truncated or
    /// deleted segment, and reports it.
    async fn report_if_corrupt(&self) {
        if !self.position.is_remote()
            && let Err(refusal) = Box::pin(read_uncounted(&self.state, &self.position)).await
        {
            tracing::debug!(partition = self.position.handle.shared().name(), %refusal, "a deferred read failed");
        }
    }
}
