//! Records which metadata directories have lost their vote, and why. Raft's membership has no history.
//!
//! A record precedes its change of the membership, so it may name a directory that still votes.

use vltava_metadata::record;
use vltava_model::DirectoryId;
use vltava_proto::v1::{HealingRecord, RetiredVoter};
use vltava_raft_store::VoterId;

use super::{Decision, View};

/// How many retired directories are remembered.
const RETIRED_MAX: usize = 128;

/// Why a directory has lost its vote.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum VoterRetirement {
    /// An administrator removed it.
    Removed,
    /// Self-healing gives its vote to this directory.
    SucceededBy(VoterId),
}

pub(crate) fn retirement_of(retired: &[RetiredVoter], voter: VoterId) -> Option<VoterRetirement> {
    let entry = retired.iter().find(|entry| is_entry_of(entry, voter))?;
    Some(successor_in(entry).map_or(VoterRetirement::Removed, VoterRetirement::SucceededBy))
}

/// Whether self-healing chose this voter, and no administrator has removed its node since.
pub(crate) fn is_successor(retired: &[RetiredVoter], voter: VoterId) -> bool {
    retired.iter().any(|entry| successor_in(entry) == Some(voter))
}

/// Records a retirement; `None` deletes it.
pub(crate) fn decide(view: &View, voter: VoterId, retirement: Option<VoterRetirement>) -> Decision<()> {
    let stored = view.image.healing();
    let mut retired_voters = stored.retired_voters.clone();
    update(&mut retired_voters, voter, retirement);
    if retired_voters == stored.retired_voters {
        return Decision::unchanged(());
    }
    Decision {
        records: vec![record::healing(HealingRecord { retired_voters, ..stored.clone() })],
        response: (),
    }
}

pub(crate) fn update(retired: &mut Vec<RetiredVoter>, voter: VoterId, retirement: Option<VoterRetirement>) {
    if retirement.is_some() && retirement_of(retired, voter) == Some(VoterRetirement::Removed) {
        return;
    }
    retired.retain(|entry| !is_entry_of(entry, voter));
    let successor = match retirement {
        None => return,
        Some(VoterRetirement::SucceededBy(successor)) => successor.directory.to_be_bytes().to_vec(),
        Some(VoterRetirement::Removed) => {
            for entry in retired.iter_mut().filter(|entry| successor_in(entry) == Some(voter)) {
                entry.successor_directory_id.clear();
            }
            Vec::new()
        }
    };
    retired.push(RetiredVoter {
        node_id: voter.node,
        directory_id: voter.directory.to_be_bytes().to_vec().into(),
        successor_directory_id: successor.into(),
    });
    retired.drain(..retired.len().saturating_sub(RETIRED_MAX));
}

fn is_entry_of(entry: &RetiredVoter, voter: VoterId) -> bool {
    entry.node_id == voter.node && entry.directory_id == voter.directory.to_be_bytes()[..]
}

fn successor_in(entry: &RetiredVoter) -> Option<VoterId> {
    DirectoryId::from_slice(&entry.successor_directory_id).map(|id| VoterId::new(entry.node_id, id.get()))
}

#[cfg(test)]
mod tests {
    use super::VoterRetirement::{Removed, SucceededBy};
    use super::*;

    const OLD: VoterId = VoterId::new(3, 30);
    const NEW: VoterId = VoterId::new(3, 31);

    #[test]
    fn only_an_addition_undoes_a_removal() {
        let mut retired = Vec::new();
        update(&mut retired, OLD, Some(Removed));
        update(&mut retired, OLD, Some(SucceededBy(NEW)));
        assert_eq!(retirement_of(&retired, OLD), Some(Removed));
        update(&mut retired, OLD, None);
        assert_eq!(retirement_of(&retired, OLD), None);
    }

    #[test]
    fn removing_a_successor_keeps_its_predecessor_retired() {
        let mut retired = Vec::new();
        update(&mut retired, OLD, Some(SucceededBy(NEW)));
        assert!(is_successor(&retired, NEW));
        update(&mut retired, NEW, Some(Removed));
        assert!(!is_successor(&retired, NEW));
        assert_eq!(retirement_of(&retired, OLD), Some(Removed));
    }

    #[test]
    fn the_oldest_entries_are_dropped() {
        let mut retired = Vec::new();
        for directory in 1..=500 {
            update(&mut retired, VoterId::new(3, directory), Some(Removed));
        }
        assert_eq!(retired.len(), RETIRED_MAX);
        assert_eq!(retirement_of(&retired, VoterId::new(3, 500)), Some(Removed));
    }
}
