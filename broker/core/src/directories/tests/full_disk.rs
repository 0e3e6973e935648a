//! Startup on a completely full disk.

use vltava_storage::RESERVE;

use super::*;

fn fill(storage: &MemoryStorage) {
    storage.set_capacity(Some(storage.used()));
}

/// Three logs with records in segments and in the journal, from a process that was killed at various points.
#[test]
fn a_start_on_a_full_disk_has_everything_and_can_delete_it() {
    let storage = MemoryStorage::recording();
    let directories = open(&storage);
    directories.replay_done();
    for index in 0..3 {
        let mut log = open_log(&directories, index).unwrap();
        append(&directories, &mut log, index, 4);
        if index == 1 {
            log.advance_log_start(Offset::new(2)).unwrap();
        }
    }
    let all = storage.operations();
    for operations in [all / 3, all / 2, all * 2 / 3, all - 1, all] {
        let killed = survivor(&storage.at(operations), 1, CrashMode::Kill);
        fill(&killed);
        let again = open(&killed);
        let mut ends = Vec::new();
        for index in 0..3 {
            let mut log = open_log(&again, index).unwrap();
            ensure_durable(&again, &mut log, index, Journaling::Each);
            ends.push(log.log_end().get());
        }
        again.replay_done();
        assert!(operations < all || ends == [4, 4, 4], "{operations}: {ends:?}");
        let deleted = again.delete(&[partition(0)]);
        // Or the journal, which prepares its next file in the background, may take what is freed.
        killed.set_capacity(Some(0));
        let used = killed.used();
        again.free(deleted);
        assert_eq!(again.failed(), []);
        assert!(killed.used() < used || ends[0] == 0);
    }
}

/// After a power loss, another program has taken the space of the records that only the journal has now.
#[test]
fn the_frames_of_a_log_are_kept_until_there_is_space_to_open_it() {
    let storage = MemoryStorage::new();
    let directories = open(&storage);
    directories.replay_done();
    let mut log = open_log(&directories, 0).unwrap();
    append(&directories, &mut log, 0, 6);
    let lost = survivor(&storage, 3, CrashMode::LoseUnsynced);
    lost.remove_dir_all(&Path::new(DIR).join(RESERVE)).unwrap();
    fill(&lost);
    let again = open(&lost);
    for _ in 0..2 {
        assert!(matches!(open_log(&again, 0), Err(OpenLogError::DiskFull)));
    }
    again.replay_done();
    // Another log writes enough that the journal would reuse its files if it could.
    lost.set_capacity(None);
    let mut other = open_log(&again, 1).unwrap();
    append(&again, &mut other, 1, 400);
    let once_more = open(&survivor(&lost, 3, CrashMode::LoseUnsynced));
    assert_eq!(open_log(&once_more, 0).unwrap().log_end(), Offset::new(6));
    // With space available, the log opens.
    let mut log = open_log(&again, 0).unwrap();
    assert_eq!(log.log_end(), Offset::new(6));
    ensure_durable(&again, &mut log, 0, Journaling::Each);
    append(&again, &mut other, 1, 400);
    let last = open(&survivor(&lost, 3, CrashMode::LoseUnsynced));
    assert_eq!(open_log(&last, 0).unwrap().log_end(), Offset::new(6));
    assert_eq!(open_log(&last, 1).unwrap().log_end(), Offset::new(800));
}
