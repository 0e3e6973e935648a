//! Recognises a voter whose disk was reverted to an older state: its log ends before a committed entry that it is
//! known to have stored (ADR 60).
//!
//! Such a voter has forgotten entries and possibly a vote, so it refuses all of Raft's calls, and takes a new identity
//! once a quorum works without it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use openraft::rt::WatchReceiver;
use vltava_metadata::Image;
use vltava_model::seeded::{SeededBug, seeded};
use vltava_raft_store::{RaftLogId, VoterId};

use super::{Raft, last_log};

#[derive(Debug, Default)]
pub(crate) struct RevertState {
    is_reverted: AtomicBool,
    /// The term in which this controller accepts reverted voters, or 0.
    lenient_term: AtomicU64,
    /// The term of the latest leader that has contradicted this controller's committed entries, or 0.
    contradicted_term: AtomicU64,
    is_outvoted: AtomicBool,
}

impl RevertState {
    /// Whether the latest call from a peer has shown this controller's log to be reverted.
    pub(crate) fn is_reverted(&self) -> bool {
        self.is_reverted.load(Ordering::Acquire)
    }

    /// Whether this controller's log reaches the entry that a caller knows it to have stored.
    pub(crate) async fn check_own_log(&self, raft: &Raft, stored_index: Option<u64>) -> bool {
        let seen = raft.metrics().borrow_watched().last_log_index;
        // The metrics may lag behind an acknowledgement. If Raft has stopped, the call fails anyway.
        let is_reverted = seen < stored_index
            && last_log(raft).await.is_ok_and(|last| last.map(|last| last.index) < stored_index);
        if !self.is_reverted.swap(is_reverted, Ordering::AcqRel) && is_reverted {
            tracing::error!(
                log_end = seen,
                stored_index,
                "the metadata directory lacks entries that it had stored, as after a restore from a snapshot: this \
                 controller does not vote. Once the other voters have a quorum, it starts over like an empty one"
            );
        }
        !is_reverted
    }

    /// Whether to refuse the leader of `term`. The refusal lasts for that term, so that its heartbeats do not make this
    /// controller look healthy.
    pub(crate) fn refuses_leader(&self, term: u64, is_contradicted: bool) -> bool {
        if is_contradicted && self.contradicted_term.swap(term, Ordering::AcqRel) != term {
            tracing::error!(
                term,
                "the active controller lacks metadata that this one has committed, as after a disk was reverted. This \
                 node does not follow it, and may have the only copy of newer data: see \"The controllers have lost \
                 metadata\" in docs/operating/virtual-machines.md"
            );
        }
        let is_refused = self.contradicted_term.load(Ordering::Acquire) == term;
        self.is_outvoted.store(is_refused, Ordering::Release);
        is_refused
    }

    /// Whether this controller has refused the latest leader that called it.
    pub(crate) fn is_outvoted(&self) -> bool {
        self.is_outvoted.load(Ordering::Acquire)
    }

    /// Accepts reverted voters in `term`. That is safe only if every voter has confirmed that it has no entry that
    /// this controller lacks, and it is needed if too few are intact, as after a restore of all machines.
    pub(crate) fn accept_reverted_voters(&self, term: u64) {
        self.lenient_term.store(term, Ordering::Release);
    }

    pub(crate) fn accepts_reverted_voters(&self, term: u64) -> bool {
        self.lenient_term.load(Ordering::Acquire) == term
    }
}

/// The index of an entry that the metadata knows this voter to have stored.
pub(crate) fn stored_index(image: &Image, voter: VoterId) -> Option<u64> {
    let progress = &image.healing().voter_progress;
    let own = progress.iter().find(|it| it.directory_id == voter.directory.to_be_bytes()[..]);
    own.map(|it| it.index).filter(|_| !seeded(SeededBug::TrustsRevertedDisk))
}

/// Whether a log with `entry` cannot also have the `committed` one. A leader has such a log only if most voters were
/// reverted, and have elected it without the others.
pub(crate) fn contradicts(entry: RaftLogId, committed: RaftLogId) -> bool {
    let terms = entry.leader_id.term.cmp(&committed.leader_id.term);
    let indexes = entry.index.cmp(&committed.index);
    terms.is_ne() && terms != indexes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_contradicts_a_committed_one_if_their_terms_and_indexes_are_in_different_orders() {
        let id = |term, index| vltava_raft_store::Position { term, index }.into();
        for (term, index) in [(4, 9), (5, 9), (5, 10), (5, 11), (6, 11)] {
            assert!(!contradicts(id(term, index), id(5, 10)), "{term} {index}");
        }
        for (term, index) in [(6, 9), (6, 10), (4, 10), (4, 11)] {
            assert!(contradicts(id(term, index), id(5, 10)), "{term} {index}");
        }
    }
}
