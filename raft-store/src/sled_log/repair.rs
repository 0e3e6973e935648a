//! Replaces a sled store that lacks what its witness records with an empty one that begins after a peer's snapshot
//! (ADR 8).
//!
//! The witness is not written here, so an interrupted repair leaves a directory that is refused and repaired again.

use std::fs::{self, File};
use std::io;

use super::open::{self, SLED};
use super::{batch, sync};
use crate::error::OpenError;
use crate::files;
use crate::open::{SNAPSHOTS, StoreOptions};
use crate::record::StateRecord;
use crate::snapshot_store::{SnapshotStore, StoredSnapshot};
use crate::state_machine::StateMachine;
use crate::types::{Position, VoteRecord};

/// The repair of a directory whose [`OpenError::Damaged`] is repairable. It holds the directory's lock, and every call
/// blocks.
#[derive(Debug)]
pub struct SledRepair {
    options: StoreOptions,
    witnessed: StateRecord,
    _lock: File,
}

impl SledRepair {
    /// Changes nothing on disk.
    pub fn begin(options: StoreOptions) -> Result<Self, OpenError> {
        let lock = open::lock(&options.directory)?;
        let witnessed = open::read_witness(&options.directory)?.record;
        Ok(Self { options, witnessed, _lock: lock })
    }

    /// The end of the lost log. The snapshot must reach it.
    pub fn last_acknowledged(&self) -> Option<Position> {
        self.witnessed.last
    }

    /// Stores the snapshot of the leader with `leader_vote`, after `machine` has shown that it is readable.
    pub fn finish(
        self,
        snapshot: &StoredSnapshot,
        leader_vote: VoteRecord,
        mut machine: impl StateMachine,
    ) -> Result<(), OpenError> {
        let StoreOptions { storage, directory, .. } = &self.options;
        // A snapshot is committed. If it ends in the lost log's last term, it has all of that log. If it ends in a
        // later one, the entries that it lacks can never be committed.
        let end = snapshot.meta.last_log_id.map(Position::from);
        let end = end.filter(|end| Some(*end) >= self.witnessed.last).ok_or_else(|| {
            OpenError::damaged(directory, "the leader's snapshot lacks entries that were acknowledged")
        })?;
        machine.restore(end.index, &snapshot.data).map_err(|error| {
            OpenError::damaged(directory, format!("the leader's snapshot cannot be restored: {error}"))
        })?;
        let path = directory.join(SNAPSHOTS);
        let (snapshots, _) = SnapshotStore::open(storage.clone(), &path)?;
        let saved = snapshots.save(&snapshot.meta, machine.snapshot_version(), &snapshot.data);
        saved.map_err(OpenError::io("write a snapshot to", &path))?;
        let record = StateRecord {
            // A start accepts a store that is one change ahead, and brings the witness up to date.
            change: self.witnessed.change + 1,
            first: None,
            last: Some(end),
            purged: Some(end),
            chain: 0,
            // As with any message of a leader, only a later term replaces the vote.
            vote: self.witnessed.vote.filter(|own| own.term >= leader_vote.term).or(Some(leader_vote)),
            committed: Some(end),
        };
        self.replace_store(&record).map_err(OpenError::io("replace", &directory.join(SLED)))
    }

    fn replace_store(&self, record: &StateRecord) -> io::Result<()> {
        let path = self.options.directory.join(SLED);
        fs::remove_dir_all(&path)?;
        files::create_directory(&path)?;
        let db =
            open::open_sled(&self.options.directory, self.options.cache_bytes).map_err(io::Error::other)?;
        db.apply_batch(batch(&[], record))?;
        sync(&db, &File::open(path.join("db"))?).map_err(io::Error::other)?;
        files::sync_directory(&path)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::testing::{KeyValueMachine, options_for, position, stored, vote};
    use crate::{LogEngine, MetaLog, RaftSnapshotMeta, SledLog};

    fn open_log(directory: &Path) -> Result<SledLog, OpenError> {
        SledLog::open(directory, 1 << 20)
    }

    fn is_repairable(directory: &Path) -> bool {
        matches!(open_log(directory).unwrap_err(), OpenError::Damaged { is_repairable: true, .. })
    }

    /// Votes in term 5, and acknowledges entries up to 9 of term 3.
    fn write_log(directory: &Path) {
        let mut log = open_log(directory).unwrap();
        log.append(&Vec::from_iter((0..10).map(|index| stored(3, index, 10)))).unwrap();
        log.save_vote(vote(5)).unwrap();
    }

    fn lost_store() -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        write_log(directory.path());
        fs::remove_dir_all(directory.path().join(SLED)).unwrap();
        assert!(is_repairable(directory.path()));
        directory
    }

    fn repair(directory: &Path, end: Position, data: &str, leader_vote: VoteRecord) -> Result<(), OpenError> {
        let meta = RaftSnapshotMeta { last_log_id: Some(end.into()), ..Default::default() };
        let snapshot = StoredSnapshot { meta, data: data.into() };
        let repair = SledRepair::begin(options_for(LogEngine::Sled, directory))?;
        repair.finish(&snapshot, leader_vote, KeyValueMachine::default())
    }

    #[test]
    fn the_vote_is_kept_unless_the_leader_has_a_later_term() {
        for term in [4, 5, 6] {
            let directory = lost_store();
            let leader_vote = VoteRecord { term, voted_for: Some(99.into()), committed: true };
            repair(directory.path(), position(4, 7), "{}", leader_vote).unwrap();
            open_log(directory.path()).unwrap().append(&[stored(4, 8, 10)]).unwrap();
            let expected = if term > 5 { leader_vote } else { vote(5) };
            assert_eq!(open_log(directory.path()).unwrap().read_vote(), Some(expected));
        }
    }

    #[test]
    fn an_outdated_or_unreadable_snapshot_repairs_nothing() {
        let directory = lost_store();
        for (end, data) in [(position(3, 8), "{}"), (position(2, 20), "{}"), (position(3, 9), "{")] {
            repair(directory.path(), end, data, vote(5)).unwrap_err();
            assert!(is_repairable(directory.path()));
        }
    }

    #[test]
    fn a_repair_whose_new_store_was_lost_is_repeated() {
        let directory = lost_store();
        repair(directory.path(), position(3, 9), "{}", vote(5)).unwrap();
        fs::remove_dir_all(directory.path().join(SLED)).unwrap();
        assert!(is_repairable(directory.path()));
        repair(directory.path(), position(3, 12), "{}", vote(5)).unwrap();
        assert_eq!(open_log(directory.path()).unwrap().bounds().last, Some(position(3, 12)));
    }

    #[test]
    fn an_outdated_witness_is_not_trusted() {
        let directory = tempfile::tempdir().unwrap();
        write_log(directory.path());
        super::super::witness::create(directory.path()).unwrap();
        assert!(!is_repairable(directory.path()));
    }
}
