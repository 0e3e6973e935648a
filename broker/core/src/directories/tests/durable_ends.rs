//! Corruption above the recovery point is not mistaken for a torn write.

use vltava_commitlog::durability::DurableEnd;
use vltava_model::Level;

use super::*;

fn open_at(storage: &MemoryStorage, level: Level) -> Directories {
    let directories = open(storage);
    directories.set_level(level);
    directories
}

fn first_segment() -> PathBuf {
    Path::new(DIR).join(partition(0).to_string()).join("00000000000000000000.log")
}

/// Partition 0 has ten batches that a checkpoint has synced, and whose journal file is freed. No shard has noticed.
fn killed_after_checkpoint(level: Level) -> MemoryStorage {
    let storage = MemoryStorage::new();
    let directories = open_at(&storage, level);
    let mut logs = [0, 1].map(|index| open_log(&directories, index).unwrap());
    ensure_durable(&directories, &mut logs[0], 0, Journaling::Each);
    directories.replay_done();
    append(&directories, &mut logs[0], 0, 10);
    // Far more than the journal holds.
    append(&directories, &mut logs[1], 1, 1_000);
    survivor(&storage, 0, CrashMode::Kill)
}

#[test]
fn corruption_is_reported_after_a_checkpoint_has_freed_the_journals_copy() {
    let storage = killed_after_checkpoint(Level::HIGHEST);
    storage.flip_bit(&first_segment(), 500, 0);
    assert!(matches!(open_log(&open(&storage), 0), Err(OpenLogError::Damaged(_))));
}

#[test]
fn no_durable_end_is_stored_before_the_upgrade_is_finalized() {
    let directories = open(&killed_after_checkpoint(Level::LOWEST));
    let id = directories.of(partition(0)).unwrap();
    assert_eq!(directories.get(id).watermarks.get(partition(0)), None);
}

#[test]
fn a_lost_last_group_is_reported_once_its_end_was_stored() {
    let storage = MemoryStorage::new();
    let directories = open_at(&storage, Level::HIGHEST);
    let mut log = open_log(&directories, 0).unwrap();
    directories.replay_done();
    append(&directories, &mut log, 0, 2);
    let id = directories.of(partition(0)).unwrap();
    directories.record_durable_end(
        id,
        partition(0),
        DurableEnd { epoch: LeaderEpoch::new(1), offset: log.log_end() },
    );
    directories.save_watermarks();

    let intact = survivor(&storage, 0, CrashMode::LoseUnsynced);
    assert_eq!(open_log(&open(&intact), 0).unwrap().log_end(), Offset::new(2));

    let corrupted = survivor(&storage, 0, CrashMode::LoseUnsynced);
    let journal = Path::new(DIR).join("journal");
    let (name, bytes) = corrupted.files_in(&journal, |_| true).unwrap().into_iter().min().unwrap();
    corrupted.flip_bit(&journal.join(name), bytes.iter().rposition(|byte| *byte == b'v').unwrap() as u64, 0);
    assert!(matches!(open_log(&open(&corrupted), 0), Err(OpenLogError::Damaged(_))));
}

#[test]
fn a_replica_that_returns_empty_is_not_judged_by_its_predecessors_end() {
    let storage = killed_after_checkpoint(Level::HIGHEST);
    let directories = open_at(&storage, Level::HIGHEST);
    directories.replay_done();
    directories.free(directories.delete(&[partition(0)]));
    drop(open_log(&directories, 0).unwrap());
    let restarted = open(&survivor(&storage, 0, CrashMode::LoseUnsynced));
    assert_eq!(open_log(&restarted, 0).unwrap().log_end(), Offset::ZERO);
}
