//! A full disk: the log continues in its reserve, then refuses changes, and resumes by itself when there is
//! space.

use vltava_storage::RESERVE;

use super::*;

/// Writes entries of 900 bytes and an occasional vote until the disk is full; returns the next index.
fn fill(log: &mut WalLog, from: u64) -> u64 {
    for index in from..from + 100_000 {
        let before = contents(log);
        let written = match index % 7 {
            0 => log.save_vote(vote(index)).and_then(|()| log.append(&[stored(1, index, 900)])),
            _ => log.append(&[stored(1, index, 900)]),
        };
        match written {
            Ok(()) => {}
            Err(LogError::DiskFull) => {
                let after = contents(log);
                assert_eq!((before.0, before.3), (after.0, after.3), "nothing has changed");
                return index;
            }
            Err(error) => panic!("{index}: {error}"),
        }
    }
    panic!("the disk is never full");
}

#[test]
fn a_full_disk_is_not_fatal() {
    let storage = memory();
    let mut log = open_in(&storage);
    log.append(&[stored(1, 0, 900)]).unwrap();
    storage.set_capacity(Some(storage.used()));
    let next = fill(&mut log, 1);
    assert!(next > 200, "the reserve must hold more than {next} changes");
    assert!(storage.list(&Path::new(DIR).join(RESERVE)).unwrap().is_empty());
    let before = contents(&log);
    for _ in 0..3 {
        assert!(matches!(log.append(&[stored(1, next, 900)]), Err(LogError::DiskFull)));
        assert!(matches!(log.save_vote(vote(1 << 40)), Err(LogError::DiskFull)));
        assert!(matches!(log.truncate_from(next - 1), Err(LogError::DiskFull)));
    }
    assert_eq!(contents(&log), before);
    drop(log);
    // A start on the full disk, after a power cut.
    let survivor = storage.survivor(&mut StdRng::seed_from_u64(1), CrashMode::LoseUnsynced);
    survivor.set_capacity(Some(survivor.used()));
    let mut log = open_in(&survivor);
    assert_eq!(contents(&log), before);
    assert!(matches!(log.append(&[stored(1, next, 900)]), Err(LogError::DiskFull)));
    survivor.set_capacity(None);
    log.append(&[stored(1, next, 900)]).unwrap();
    log.save_vote(vote(1 << 40)).unwrap();
    assert_eq!(survivor.list(&Path::new(DIR).join(RESERVE)).unwrap().len(), 4, "it is set aside again");
    let before = contents(&log);
    drop(log);
    assert_eq!(contents(&open_in(&survivor)), before);
}

#[test]
fn purging_frees_space() {
    let storage = memory();
    let mut log = open_in(&storage);
    for index in 0..200 {
        log.append(&[stored(1, index, 900)]).unwrap();
    }
    storage.set_capacity(Some(storage.used()));
    log.purge_up_to(position(1, 190)).unwrap();
    let next = fill(&mut log, 200);
    assert!(next > 300, "{next}");
}

#[test]
fn a_group_that_is_too_large_leaves_the_reserve_to_others() {
    let storage = memory();
    let mut log = open_in(&storage);
    storage.set_capacity(Some(storage.used()));
    assert!(matches!(log.append(&[stored(1, 0, 2 << 20)]), Err(LogError::DiskFull)));
    assert_eq!(storage.list(&Path::new(DIR).join(RESERVE)).unwrap().len(), 4);
    log.append(&[stored(1, 0, 9000)]).unwrap();
    log.append(&[stored(1, 1, 9000)]).unwrap();
}
