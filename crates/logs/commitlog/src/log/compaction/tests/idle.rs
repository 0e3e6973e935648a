//! Logs whose active segment is sealed without an append.

use super::*;

fn offsets(log: &Log) -> Vec<u64> {
    records(log).iter().map(|record| record.offset.get()).collect()
}

#[test]
fn an_idle_log_is_compacted_to_its_end_and_continues_after_a_crash() {
    for mode in CrashMode::ALL {
        let storage = MemoryStorage::new();
        let mut log = open(&storage, RecoveryInput::default());
        storage.sync_dir(Path::new("/")).unwrap();
        append(&mut log, 1, &[("user", Some("secret")), ("user", None)]);
        assert_eq!(
            [4, 5].map(|age_ms| log.is_active_older_than(Duration::from_millis(age_ms), 9)),
            [true, false]
        );
        log.seal_active().unwrap();
        compact(&mut log, settings(0));
        compact(&mut log, settings(2 * HOUR_MS));
        assert_eq!(offsets(&log), [1], "the last record stays, and the value that it deletes does not");
        let storage = storage.crash(&mut StdRng::seed_from_u64(1), mode);
        let mut log =
            open(&storage, RecoveryInput { recovery_point: Some(Offset::ZERO), ..RecoveryInput::default() });
        assert_eq!(log.last_append().map(|last| last.at_ms), Some(5), "{mode:?}");
        append(&mut log, 1, &[("user", Some("new"))]);
        assert_eq!(offsets(&log), [1, 2], "{mode:?}");
        log.seal_active().unwrap();
        compact(&mut log, settings(2 * HOUR_MS));
        assert_eq!(offsets(&log), [2], "{mode:?}");
    }
}

#[test]
fn a_record_without_a_key_stays_while_it_is_the_last() {
    let mut log = open(&MemoryStorage::new(), RecoveryInput::default());
    let mut builder = BatchBuilder::new(Compression::None);
    for _ in 0..2 {
        builder.append(7, None, Some(b"v"), &[]).unwrap();
    }
    log.append(&positioned(builder, 0, 1), 5).unwrap();
    log.seal_active().unwrap();
    compact(&mut log, settings(0));
    assert_eq!(offsets(&log), [1]);
}

#[test]
fn the_last_marker_stays_and_its_aborted_records_do_not() {
    let mut log = open(&MemoryStorage::new(), RecoveryInput::default());
    append_transactional(&mut log, 0, "aborted");
    append_marker(&mut log, TransactionResult::Abort);
    log.seal_active().unwrap();
    compact(&mut log, settings(0));
    assert_eq!(compact(&mut log, settings(2 * HOUR_MS)).held_tombstone, Some(Offset::new(1)));
    assert_eq!(offsets(&log), [1]);
    append(&mut log, 1, &[("next", Some("v"))]);
    compact(&mut log, settings(2 * HOUR_MS));
    assert_eq!(offsets(&log), [2]);
}

#[test]
fn a_copy_of_a_compacted_segment_counts_as_created_by_the_copy() {
    let mut log = open(&MemoryStorage::new(), RecoveryInput::default());
    let created = |log: &Log, offset| log.reader().source_segment(Offset::new(offset)).unwrap().0.created_ms;
    append(&mut log, 1, &[("a", Some("1"))]);
    assert_eq!(created(&log, 0), Some(5), "the active segment rolls by this time");
    log.seal_active().unwrap();
    append(&mut log, 1, &[("b", Some(&"2".repeat(600)))]);
    log.seal_active().unwrap();
    assert_eq!([created(&log, 0), created(&log, 1)], [None, Some(5)]);
    compact(&mut log, settings(0));
    assert_eq!([created(&log, 0), created(&log, 1)], [None, None]);
}

#[test]
fn merged_segments_lose_their_snapshots_without_another_append() {
    let storage = MemoryStorage::new();
    let mut log = open(&storage, RecoveryInput::default());
    for _ in 0..5 {
        append(&mut log, 1, &[("a", Some("1"))]);
        log.seal_active().unwrap();
    }
    compact(&mut log, settings(0));
    log.advance_recovery_point(log.log_end()).unwrap();
    let mut names = storage.list(Path::new("/logs/topic-0")).unwrap();
    names.retain(|name| name.ends_with(".snapshot"));
    assert_eq!(names, ["00000000000000000005.snapshot"]);
}
