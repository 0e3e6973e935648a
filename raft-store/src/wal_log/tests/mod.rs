//! The log against a simple model and against the sled log, across files, and after crashes and damage.

mod full_disk;
mod resync;

use std::path::Path;

use proptest::prelude::*;
use rand::SeedableRng;
use rand::rngs::StdRng;
use vltava_storage::{CrashMode, Fault, FaultPoint, MemoryStorage, RealStorage};

use super::*;
use crate::memory_log::MemoryLog;
use crate::sled_log::SledLog;
use crate::testing::{contents, position, run_call, steps, stored, trials, vote};

/// Small enough that a few calls fill a file, and that some groups do not fit into a slot.
const TINY: WalOptions = WalOptions { file_bytes: 16 << 10, slot_bytes: 1024, log_id: 42 };
const DIR: &str = "/raft";

fn memory() -> MemoryStorage {
    let storage = MemoryStorage::new();
    storage.create_dir_all(Path::new(DIR)).unwrap();
    storage.sync_dir(Path::new("/")).unwrap();
    storage
}

fn try_open(storage: &MemoryStorage) -> Result<WalLog, OpenError> {
    WalLog::open(Arc::new(storage.clone()), Path::new(DIR), TINY)
}

fn open_in(storage: &MemoryStorage) -> WalLog {
    try_open(storage).unwrap()
}

fn file_names(storage: &MemoryStorage) -> Vec<String> {
    storage.list(&Path::new(DIR).join(DIRECTORY)).unwrap()
}

fn path(number: u64) -> PathBuf {
    Path::new(DIR).join(DIRECTORY).join(file::name(FileNumber(number)))
}

fn overwrite(storage: &MemoryStorage, path: &Path, position: u64, bytes: &[u8]) {
    storage.open(path).unwrap().write_at(position, bytes).unwrap();
}

fn damage_of(storage: &MemoryStorage) -> String {
    match try_open(storage) {
        Err(OpenError::Damaged { what, .. }) => what,
        other => panic!("no damage, but {other:?}"),
    }
}

#[test]
fn writes_survive_reopening() {
    let storage = memory();
    let mut log = open_in(&storage);
    assert_eq!(contents(&log), (LogBounds::default(), None, None, vec![]));
    log.save_vote(vote(3)).unwrap();
    let entries: Vec<_> = (0..200).map(|i| stored(3, i, 100)).collect();
    for pair in entries.chunks(2) {
        log.append(pair).unwrap();
    }
    log.note_committed(Some(position(3, 40)));
    log.save_committed().unwrap();
    log.purge_up_to(position(3, 9)).unwrap();
    log.truncate_from(195).unwrap();
    let before = contents(&log);
    assert!(file_names(&storage).len() > 2, "it rolled: {:?}", file_names(&storage));
    drop(log);
    assert_eq!(contents(&open_in(&storage)), before);
    assert_eq!(before.0, LogBounds { purged: Some(position(3, 9)), last: Some(position(3, 194)) });
    assert_eq!(before.3, entries[10..195]);
}

#[test]
fn the_log_works_on_a_real_disk_and_preallocates_its_files() {
    let dir = tempfile::tempdir().unwrap();
    let open = || WalLog::open(RealStorage::shared(), dir.path(), WalOptions::new(7)).unwrap();
    let mut log = open();
    let newest = dir.path().join("wal").join(file::name(FileNumber::FIRST));
    assert_eq!(std::fs::metadata(&newest).unwrap().len(), WalOptions::new(7).file_bytes);
    for index in 0..300 {
        log.append(&[stored(1, index, 5000)]).unwrap();
    }
    assert_eq!(std::fs::metadata(&newest).unwrap().len(), WalOptions::new(7).file_bytes);
    let before = contents(&log);
    assert!(matches!(
        WalLog::open(RealStorage::shared(), dir.path(), WalOptions::new(7)),
        Err(OpenError::InUse { .. })
    ));
    drop(log);
    assert_eq!(contents(&open()), before);
}

#[test]
fn a_group_larger_than_a_file_gets_a_file_that_holds_it() {
    let storage = memory();
    let mut log = open_in(&storage);
    let sizes = [10, 40_000, 0, 300_000, 20, 1_000];
    let entries: Vec<_> = sizes.iter().enumerate().map(|(i, size)| stored(1, i as u64, *size)).collect();
    for entry in &entries {
        log.append(std::slice::from_ref(entry)).unwrap();
    }
    drop(log);
    let mut log = open_in(&storage);
    assert_eq!(log.read(0..100, usize::MAX).unwrap(), entries);
    assert_eq!(log.read(1..100, 10).unwrap(), entries[1..2]);
    assert_eq!(log.read(2..4, 1000).unwrap(), entries[2..3]);
    log.truncate_from(1).unwrap();
    log.append(&[stored(2, 1, 5)]).unwrap();
    drop(log);
    assert_eq!(open_in(&storage).read(0..100, usize::MAX).unwrap(), [stored(1, 0, 10), stored(2, 1, 5)]);
}

#[test]
fn purged_files_are_deleted_and_the_vote_is_kept() {
    let storage = memory();
    let mut log = open_in(&storage);
    log.save_vote(vote(6)).unwrap();
    for index in 0..400 {
        log.append(&[stored(1, index, 200)]).unwrap();
        if index % 50 == 49 {
            log.purge_up_to(position(1, index - 10)).unwrap();
            assert!(file_names(&storage).len() <= 3, "{:?}", file_names(&storage));
        }
    }
    let before = contents(&log);
    drop(log);
    assert!(!storage.exists(&path(1)).unwrap());
    assert_eq!(contents(&open_in(&storage)), before);
    assert_eq!(before.1, Some(vote(6)));
}

#[test]
fn invalid_changes_are_refused_and_change_nothing() {
    let storage = memory();
    let mut log = open_in(&storage);
    log.append(&(0..10).map(|i| stored(2, i, 8)).collect::<Vec<_>>()).unwrap();
    log.purge_up_to(position(2, 3)).unwrap();
    log.note_committed(Some(position(2, 6)));
    let before = contents(&log);
    for bad in [stored(2, 11, 1), stored(2, 9, 1), stored(1, 10, 1)] {
        assert!(matches!(log.append(&[bad]), Err(LogError::Refused(_))));
    }
    for index in [0, 3, 4, 6] {
        assert!(matches!(log.truncate_from(index), Err(LogError::Refused(_))), "{index}");
    }
    assert_eq!(contents(&log), before);
    log.truncate_from(7).unwrap();
    log.purge_up_to(position(2, 2)).unwrap();
    assert_eq!(log.bounds(), LogBounds { purged: Some(position(2, 3)), last: Some(position(2, 6)) });
}

#[test]
fn the_first_failed_write_or_sync_is_fatal_and_loses_nothing_acknowledged() {
    for at in [FaultPoint::Write, FaultPoint::SyncData, FaultPoint::SyncDir, FaultPoint::Name] {
        for after in 0..60 {
            let storage = memory();
            let mut log = open_in(&storage);
            let fault = Fault { at, path: DIR.into(), after, times: 1, error: std::io::ErrorKind::Other };
            storage.inject(fault);
            let mut model = MemoryLog::default();
            let mut tried = model.clone();
            let mut failed = false;
            for index in 0..60 {
                let entry = [stored(1, index, 900)];
                tried = model.clone();
                tried.append(&entry).unwrap();
                if index % 20 == 19 {
                    tried.purge_up_to(position(1, index - 2)).unwrap();
                }
                let done = log.append(&entry).and_then(|()| match index % 20 {
                    19 => log.purge_up_to(position(1, index - 2)),
                    _ => Ok(()),
                });
                if let Err(error) = done {
                    assert!(matches!(error, LogError::Io { .. }), "{error}");
                    failed = true;
                    break;
                }
                model = tried.clone();
            }
            if !failed {
                break;
            }
            let again = log.save_vote(vote(1));
            assert!(matches!(again, Err(LogError::Failed(_))), "{at:?} {after}: {again:?}");
            drop(log);
            // The process restarts on the same page cache and continues; then the power fails.
            let mut log = open_in(&storage);
            let found = contents(&log);
            let mut partly = model.clone();
            let next = model.bounds().last.map_or(0, |last| last.index + 1);
            partly.append(&[stored(1, next, 900)]).unwrap();
            let legal = [contents(&model), contents(&partly), contents(&tried)];
            assert!(legal.contains(&found), "{at:?} {after}: {:?}", found.0);
            let reported = storage.survivor(&mut StdRng::seed_from_u64(after), CrashMode::LoseUnsynced);
            assert_eq!(
                contents(&open_in(&reported)),
                found,
                "{at:?} {after}: what it reports right away is durable"
            );
            log.save_vote(vote(9)).unwrap();
            let written = contents(&log);
            drop(log);
            let survivor = storage.survivor(&mut StdRng::seed_from_u64(after), CrashMode::LoseUnsynced);
            assert_eq!(contents(&open_in(&survivor)), written, "{at:?} {after}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: trials("VLTAVA_RAFT_MODEL_TRIALS", 300) as u32,
        failure_persistence: None,
        rng_seed: proptest::test_runner::RngSeed::Fixed(7),
        ..ProptestConfig::default()
    })]

    #[test]
    fn the_log_matches_the_model_also_across_reopening(steps in steps(40)) {
        let storage = memory();
        let mut log = open_in(&storage);
        let mut model = MemoryLog::default();
        for (step, reopen) in steps {
            let actual = run_call(&mut log, &step); let expected = run_call(&mut model, &step);
            prop_assert_eq!(actual, expected, "{:?}", step);
            if reopen {
                drop(log);
                log = open_in(&storage);
            }
            prop_assert_eq!(contents(&log), contents(&model), "{:?}", step);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: trials("VLTAVA_RAFT_MODEL_TRIALS", 16) as u32,
        failure_persistence: None,
        rng_seed: proptest::test_runner::RngSeed::Fixed(11),
        ..ProptestConfig::default()
    })]

    #[test]
    fn all_three_logs_do_the_same(steps in steps(16)) {
        let storage = memory();
        let dir = tempfile::tempdir().unwrap();
        let mut wal = open_in(&storage);
        let mut sled = SledLog::open(dir.path(), 16 << 20).unwrap();
        let mut model = MemoryLog::default();
        for (step, reopen) in steps {
            let expected = run_call(&mut model, &step);
            prop_assert_eq!(run_call(&mut wal, &step), expected.clone(), "{:?}", step);
            prop_assert_eq!(run_call(&mut sled, &step), expected, "{:?}", step);
            if reopen {
                drop((wal, sled));
                wal = open_in(&storage);
                sled = SledLog::open(dir.path(), 16 << 20).unwrap();
            }
            prop_assert_eq!(contents(&wal), contents(&model), "{:?}", step);
            prop_assert_eq!(contents(&sled), contents(&model), "{:?}", step);
        }
    }
}

/// A log with three small groups in one file, and their offsets.
fn three_groups() -> (MemoryStorage, Vec<u64>) {
    let storage = memory();
    let mut log = open_in(&storage);
    let mut locations = Vec::new();
    for index in 0..3 {
        locations.push(log.position);
        log.append(&[stored(1, index, 100)]).unwrap();
    }
    (storage, locations)
}

fn last_index(storage: &MemoryStorage) -> u64 {
    open_in(storage).bounds().last.unwrap().index
}

#[test]
fn a_damaged_newest_group_is_restored_from_its_slot_and_the_other_way_round() {
    let (storage, locations) = three_groups();
    for page in [locations[2], 8192, 8192 + 1024] {
        overwrite(&storage, &path(1), page, &[0; 512]);
        assert_eq!(last_index(&storage), 2, "{page}");
        // The group is repaired on disk.
        let whole = storage.open(&path(1)).unwrap();
        let mut bytes = [0; 4];
        whole.read_exact_at(locations[2], &mut bytes).unwrap();
        assert_eq!(&bytes, b"VLWG");
    }
}

#[test]
fn the_newest_group_is_the_only_one_that_may_be_missing() {
    // Neither the group nor its slot: it was never acknowledged.
    let (storage, locations) = three_groups();
    overwrite(&storage, &path(1), locations[2], &[0; 512]);
    overwrite(&storage, &path(1), 8192 + 1024, &[0; 1024]);
    assert_eq!(last_index(&storage), 1);
    // Both copies are present and corrupt: no crash does that.
    let (storage, locations) = three_groups();
    overwrite(&storage, &path(1), locations[2] + 60, &[0xff; 4]);
    overwrite(&storage, &path(1), 8192 + 1024 + 90, &[0xff; 4]);
    assert!(damage_of(&storage).contains("no crash leaves both like that"));
    // An earlier group that is in no slot any more: the later ones prove that it was durable.
    let (storage, locations) = three_groups();
    overwrite(&storage, &path(1), locations[0] + 60, &[0xff; 4]);
    assert!(damage_of(&storage).contains("change 1 cannot be read"));
    // Even if only the later group's slot is left.
    overwrite(&storage, &path(1), locations[0], &[0; 1536]);
    assert!(damage_of(&storage).contains("as change 3 shows"));
    // Even if only the later group's head is left.
    let (storage, locations) = three_groups();
    overwrite(&storage, &path(1), locations[1], &[0; 512]);
    overwrite(&storage, &path(1), locations[2] + 60, &[0xff; 4]);
    overwrite(&storage, &path(1), 8192, &[0; 2048]);
    assert!(damage_of(&storage).contains("as change 3 shows"));
}

#[test]
fn a_group_that_no_slot_holds_is_proved_by_its_slot() {
    let storage = memory();
    let mut log = open_in(&storage);
    log.append(&[stored(1, 0, 10)]).unwrap();
    let location = log.position;
    log.append(&[stored(1, 1, 4000)]).unwrap();
    drop(log);
    let mut rng = StdRng::seed_from_u64(1);
    let damaged = storage.survivor(&mut rng, CrashMode::Kill);
    overwrite(&damaged, &path(1), location + 2000, &[0; 512]);
    assert!(damage_of(&damaged).contains("as change 2 shows"));
    // Without the proof it was never acknowledged.
    overwrite(&damaged, &path(1), 8192, &[0; 512]);
    assert_eq!(last_index(&damaged), 0);
    // The proof alone may be lost.
    overwrite(&storage, &path(1), 8192, &[0; 512]);
    assert_eq!(last_index(&storage), 1);
}

/// Fills the first file and continues in the second.
fn two_files() -> MemoryStorage {
    let storage = memory();
    let mut log = open_in(&storage);
    while log.files.len() < 2 {
        let next = log.bounds().last.map_or(0, |last| last.index + 1);
        log.append(&[stored(1, next, 300)]).unwrap();
    }
    storage
}

#[test]
fn missing_and_foreign_files_are_damage() {
    let storage = two_files();
    let copy = || storage.survivor(&mut StdRng::seed_from_u64(1), CrashMode::Kill);
    let first_gone = copy();
    first_gone.remove(&path(1)).unwrap();
    assert!(damage_of(&first_gone).contains("are gone with a file older than 2"));
    let second_gone = copy();
    second_gone.remove(&path(2)).unwrap();
    assert!(damage_of(&second_gone).contains("file 2 of it is gone"));
    let both_gone = copy();
    both_gone.remove_dir_all(&Path::new(DIR).join(DIRECTORY)).unwrap();
    assert!(damage_of(&both_gone).contains("its files are gone"));
    let cut = copy();
    cut.open(&path(2)).unwrap().set_len(12_000).unwrap();
    assert!(damage_of(&cut).contains("another length"));
    let swapped = copy();
    swapped.rename(&path(2), &path(3)).unwrap();
    swapped.rename(&path(1), &path(2)).unwrap();
    assert!(damage_of(&swapped).contains("is another file"));
    let both_headers = copy();
    overwrite(&both_headers, &path(2), 0, &[0; 8192]);
    assert!(damage_of(&both_headers).contains("its header cannot be read"));
    // The origin file is needed only when all other files are lost.
    let origin = copy();
    origin.remove(&Path::new(DIR).join(ORIGIN)).unwrap();
    let whole = contents(&open_in(&storage));
    assert_eq!(contents(&open_in(&origin)), whole);
    assert!(origin.exists(&Path::new(DIR).join(ORIGIN)).unwrap(), "it is written again");
    let other = copy();
    origin::write(&other, Path::new(DIR), 43).unwrap();
    assert!(damage_of(&other).contains("belongs to another log"));
}

#[test]
fn a_file_without_space_for_a_roll_record_is_damage() {
    let storage = memory();
    let mut log = open_in(&storage);
    log.append(&[stored(1, 0, 300)]).unwrap();
    let position = log.position;
    let header = log.current().header;
    drop(log);
    let ends_at = |capacity| {
        let copy = storage.survivor(&mut StdRng::seed_from_u64(1), CrashMode::Kill);
        copy.open(&path(1)).unwrap().set_len(capacity).unwrap();
        let page = FileHeader { capacity, ..header }.encode();
        overwrite(&copy, &path(1), 0, &[page, page].concat());
        copy
    };
    assert!(damage_of(&ends_at(position)).contains("is shorter than it was"));
    let mut log = open_in(&ends_at(position + ROLL_BYTES as u64));
    log.append(&[stored(1, 1, 300)]).unwrap();
    assert_eq!(log.files.len(), 2);
}

#[test]
fn a_newer_format_is_distinguished_from_damage() {
    let storage = two_files();
    let mut page = [0; format::HEADER_BYTES];
    let file = storage.open(&path(2)).unwrap();
    file.read_exact_at(0, &mut page).unwrap();
    page[8] = 2;
    let end = format::HEADER_BYTES - 4;
    let crc = crc32c::crc32c(&page[..end]);
    page[end..].copy_from_slice(&crc.to_le_bytes());
    file.write_at(0, &page).unwrap();
    file.write_at(format::HEADER_BYTES as u64, &page).unwrap();
    let error = try_open(&storage).unwrap_err();
    assert!(matches!(error, OpenError::NewerFormat { what: "version", number: 2, .. }), "{error}");
    assert!(error.to_string().contains("newer release"), "{error}");
}

#[test]
fn a_crash_at_any_point_of_a_roll_is_recovered() {
    let storage = memory();
    storage.record();
    let mut log = open_in(&storage);
    let mut history = vec![(storage.operations(), contents(&log))];
    while log.files.len() < 3 {
        let next = log.bounds().last.map_or(0, |last| last.index + 1);
        log.append(&[stored(1, next, 300)]).unwrap();
        history.push((storage.operations(), contents(&log)));
    }
    // Kill the process after every operation.
    for operations in history[0].0..=storage.operations() {
        let mut rng = StdRng::seed_from_u64(7);
        let survivor = storage.at(operations).survivor(&mut rng, CrashMode::Kill);
        let mut log = open_in(&survivor);
        let at = history.iter().rposition(|(done, _)| *done <= operations).unwrap();
        let found = contents(&log);
        let legal = found == history[at].1 || history.get(at + 1).is_some_and(|next| found == next.1);
        assert!(legal, "after {operations}: {:?}", found.0);
        let next = found.0.last.map_or(0, |last| last.index + 1);
        for index in next..next + 20 {
            log.append(&[stored(1, index, 300)]).unwrap();
        }
        let written = contents(&log);
        drop(log);
        assert_eq!(contents(&open_in(&survivor)), written);
    }
}

#[test]
fn deleted_files_that_reappear_before_a_gap_are_removed() {
    let storage = memory();
    let mut log = open_in(&storage);
    let back = storage.survivor(&mut StdRng::seed_from_u64(1), CrashMode::Kill);
    let first = back.open(&path(1)).unwrap();
    let mut bytes = vec![0; first.len().unwrap() as usize];
    first.read_exact_at(0, &mut bytes).unwrap();
    for index in 0..200 {
        log.append(&[stored(1, index, 300)]).unwrap();
    }
    log.purge_up_to(position(1, 180)).unwrap();
    let before = contents(&log);
    drop(log);
    assert!(!storage.exists(&path(1)).unwrap() && !storage.exists(&path(2)).unwrap());
    storage.create(&path(1)).unwrap().write_at(0, &bytes).unwrap();
    assert_eq!(contents(&open_in(&storage)), before);
    assert!(!storage.exists(&path(1)).unwrap());
}
