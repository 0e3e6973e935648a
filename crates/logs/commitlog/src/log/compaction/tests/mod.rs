//! Compaction keeps the last record of each key, readable by every method, and after a crash at any moment.

mod forgotten_producers;
mod idle;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use vltava_model::batch::{
    Batch, BatchBuilder, BatchHeader, Compression, EndMarker, ProducerStamp, Record, RecordView,
    TransactionResult,
};
use vltava_model::epochs::LeaderEpochs;
use vltava_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, seeded};
use vltava_storage::{CrashMode, MemoryStorage, Storage};

use super::*;
use crate::durability::{RecoveredBody, RecoveredFrame};
use crate::log::config::LogConfig;
use crate::log::testing::{log_context, positioned};
use crate::log::{Producers, RecoveryInput, RetentionScope, ScanMode};

const HOUR_MS: i64 = 3_600_000;

fn config() -> LogConfig {
    LogConfig { segment_bytes: 600, index_interval_bytes: 100, retention_ms: None, ..LogConfig::default() }
}

fn settings(now_ms: i64) -> CompactionSettings {
    CompactionSettings {
        now_ms: Some(now_ms),
        delete_retention: Duration::from_secs(3600),
        buffer_bytes: 1 << 20,
        tombstones_below: Offset::MAX,
    }
}

fn open(storage: &MemoryStorage, input: RecoveryInput) -> Log {
    Log::open(log_context(Arc::new(storage.clone())), config(), input).unwrap()
}

/// Records of a key and a value, or of a key alone.
fn batch(base: u64, epoch: u32, records: &[(&str, Option<&str>)]) -> Batch {
    let mut builder = BatchBuilder::new(Compression::None);
    for (key, value) in records {
        builder.append(1_000 + base as i64, Some(key.as_bytes()), value.map(str::as_bytes), &[]).unwrap();
    }
    positioned(builder, base, epoch)
}

fn append(log: &mut Log, epoch: u32, records: &[(&str, Option<&str>)]) -> Batch {
    let batch = batch(log.log_end().get(), epoch, records);
    log.append(&batch, 5).unwrap();
    batch
}

/// One pass over all that is sealed.
fn compact(log: &mut Log, settings: CompactionSettings) -> CompactionStats {
    run(log.compactor(log.log_end(), settings), log)
}

fn run(mut compactor: Compactor, log: &mut Log) -> CompactionStats {
    loop {
        match compactor.step().unwrap().0 {
            CompactionStep::More => {}
            CompactionStep::Ready(compacted) => assert!(log.install(*compacted).unwrap()),
            CompactionStep::Done(stats) => return stats,
        }
    }
}

/// All batches; checks that they have no gaps.
fn batches(log: &Log) -> Vec<Batch> {
    let reader = log.reader();
    let end = log.log_end();
    let mut next = log.log_start();
    let mut all = Vec::<Batch>::new();
    while next < end {
        let read = reader.read(next, 200, end).unwrap();
        assert!(read.end > next, "nothing is read at {next}");
        for batch in Batch::split(read.bytes, usize::MAX).unwrap() {
            let follows =
                all.last().is_none_or(|last| last.header().end_offset() == batch.header().base_offset);
            assert!(follows, "{:?}", batch.header());
            all.push(batch);
        }
        next = read.end;
    }
    all
}

fn records(log: &Log) -> Vec<Record> {
    let start = log.log_start();
    let all = batches(log);
    let all = all.iter().flat_map(|batch| batch.records().unwrap().map(Result::unwrap));
    all.filter(|record| record.offset >= start).collect()
}

type Values = BTreeMap<String, Option<String>>;

/// The final value of each key.
fn values(records: &[Record]) -> Values {
    let text = |bytes: &bytes::Bytes| String::from_utf8(bytes.to_vec()).unwrap();
    let pair = |record: &Record| (text(record.key.as_ref().unwrap()), record.value.as_ref().map(text));
    records.iter().map(pair).collect()
}

fn scanned_epochs(log: &Log) -> LeaderEpochs {
    let mut epochs = LeaderEpochs::new();
    for batch in batches(log) {
        epochs.assign(batch.header().leader_epoch.unwrap(), batch.header().base_offset).unwrap();
    }
    epochs.advance_start(log.log_start());
    epochs
}

#[test]
fn the_last_record_of_each_key_stays_where_it_was() {
    let storage = MemoryStorage::new();
    let mut log = open(&storage, RecoveryInput::default());
    let keys = ["a", "b", "c"];
    let mut all = Vec::new();
    for n in 0..200u32 {
        let value = format!("{n}");
        let batch =
            append(&mut log, 1 + n / 90, &[(keys[n as usize % 3], Some(&value)), ("same", Some("s"))]);
        all.extend(batch.records().unwrap().map(Result::unwrap));
    }
    let before = log.size_bytes().unwrap();
    let epochs = log.epochs().clone();
    let sealed = log.active().base();
    let stats = compact(&mut log, settings(0));
    let left = records(&log);
    let last =
        |record: &Record| !all.iter().any(|later| later.offset > record.offset && later.key == record.key);
    // Records that only the active segment supersedes stay, because compaction does not read it.
    let is_last = |record: &Record| {
        last(record)
            || all
                .iter()
                .filter(|later| later.offset < sealed)
                .all(|later| later.offset <= record.offset || later.key != record.key)
    };
    let expected: Vec<Record> =
        all.iter().filter(|record| record.offset >= sealed || is_last(record)).cloned().collect();
    assert_eq!(left, expected);
    assert_eq!(stats.removed_records as usize, all.len() - left.len());
    assert!(log.size_bytes().unwrap() < before / 10, "{} of {before}", log.size_bytes().unwrap());
    assert_eq!((log.epochs(), &scanned_epochs(&log)), (&epochs, &epochs));
    let reader = log.reader();
    for record in &left {
        let hit = reader.offset_for_timestamp(record.timestamp_ms, log.log_end()).unwrap().unwrap();
        assert!(hit.timestamp_ms >= record.timestamp_ms && hit.offset <= record.offset);
    }
    assert_eq!(
        reader.offset_of_latest_timestamp(log.log_end()).unwrap().map(|hit| hit.offset),
        left.iter()
            .max_by_key(|record| (record.timestamp_ms, std::cmp::Reverse(record.offset)))
            .map(|record| record.offset)
    );
    // Nothing is left to compact, also after a restart.
    let stats = |log: &Log| log.reader().dirty_stats(log.log_end(), None).unwrap();
    assert_eq!(stats(&log).dirty_bytes, 0);
    assert_eq!(compact(&mut log, settings(0)).removed_records, 0);
    let point = log.close_clean().unwrap();
    for clean in [true, false] {
        let log =
            open(&storage, RecoveryInput { recovery_point: Some(point), clean, ..RecoveryInput::default() });
        assert_eq!(records(&log), left);
        assert_eq!(stats(&log).dirty_bytes, 0);
        drop(log);
    }
    let log = open(&storage, RecoveryInput { scan: ScanMode::All, ..RecoveryInput::default() });
    assert_eq!((records(&log), log.epochs()), (left, &epochs));
}

#[test]
fn replaced_segments_are_closed_although_the_journal_refers_to_them() {
    let storage = MemoryStorage::new();
    let mut log = open(&storage, RecoveryInput::default());
    for _ in 0..100 {
        append(&mut log, 1, &[("key", Some("value"))]);
    }
    let journaled = log.sync_point().unwrap();
    let before = storage.open_files();
    compact(&mut log, settings(0));
    assert!(storage.open_files() < before / 2, "{} of {before} files are open", storage.open_files());
    journaled.files.iter().for_each(|file| file.sync_data().unwrap());
}

#[test]
fn a_log_with_more_keys_than_memory_takes_several_passes() {
    let storage = MemoryStorage::new();
    let mut log = open(&storage, RecoveryInput::default());
    for n in 0..300 {
        append(&mut log, 1, &[(&format!("key {}", n % 100), Some("v"))]);
    }
    let expected = values(&records(&log));
    // Room for 20 keys or so.
    let few = CompactionSettings { buffer_bytes: 24 * 4 * 7, ..settings(0) };
    let mut passes = 0;
    while log.reader().dirty_stats(log.log_end(), None).unwrap().dirty_bytes > 0 {
        compact(&mut log, few);
        passes += 1;
        assert_eq!(values(&records(&log)), expected);
        assert!(passes < 100);
    }
    assert!(passes > 5, "{passes}");
    let sealed = records(&log).iter().filter(|record| record.offset < log.active().base()).count();
    assert_eq!(sealed, 100, "each key once");
}

#[test]
fn tombstones_are_removed_after_the_delete_retention() {
    let storage = MemoryStorage::new();
    let mut log = open(&storage, RecoveryInput::default());
    append(&mut log, 1, &[("gone", Some("v")), ("stays", Some("v"))]);
    append(&mut log, 1, &[("gone", None)]);
    log.roll().unwrap();
    append(&mut log, 1, &[("other", Some("v"))]);
    let keys = |log: &Log| values(&records(log)).into_keys().collect::<Vec<_>>();
    let due = |log: &Log| log.reader().dirty_stats(log.log_end(), None).unwrap().tombstones_due_ms;
    assert_eq!(due(&log), i64::MAX);
    // While the clock is not trusted, the delete horizon cannot be set.
    compact(&mut log, CompactionSettings { now_ms: None, ..settings(0) });
    assert_eq!((records(&log).len(), due(&log)), (3, i64::MIN));
    for now_ms in [10, HOUR_MS, HOUR_MS + 9] {
        compact(&mut log, settings(now_ms));
        assert_eq!(
            (keys(&log), due(&log)),
            (["gone", "other", "stays"].map(String::from).to_vec(), HOUR_MS + 10)
        );
    }
    compact(&mut log, CompactionSettings { now_ms: None, ..settings(0) });
    assert_eq!(records(&log).len(), 3);
    compact(&mut log, settings(HOUR_MS + 10));
    assert_eq!((keys(&log), due(&log)), (["other", "stays"].map(String::from).to_vec(), i64::MAX));
}

#[test]
fn tombstones_stay_that_other_replicas_need() {
    let storage = MemoryStorage::new();
    let mut log = open(&storage, RecoveryInput::default());
    append(&mut log, 1, &[("one", None), ("two", None)]);
    log.roll().unwrap();
    append(&mut log, 1, &[("other", Some("v"))]);
    compact(&mut log, settings(0));
    let left = |log: &Log| records(log).iter().map(|record| record.offset.get()).collect::<Vec<_>>();
    for (below, held, expected) in [(0, Some(0), vec![0, 1, 2]), (1, Some(1), vec![1, 2]), (2, None, vec![2])]
    {
        let needed = CompactionSettings { tombstones_below: Offset::new(below), ..settings(HOUR_MS) };
        assert_eq!(compact(&mut log, needed).held_tombstone, held.map(Offset::new));
        assert_eq!((left(&log), log.reader().compacted_to()), (expected, Offset::new(2)));
    }
}

/// Compaction does not fill a nearly full disk, and gives up if space runs out during the pass.
#[test]
fn compaction_uses_no_more_space_than_is_free() {
    let storage = MemoryStorage::new();
    let mut log = open(&storage, RecoveryInput::default());
    (0..60).for_each(|n| drop(append(&mut log, 1, &[(&format!("key {}", n % 9), Some("v"))])));
    let before = records(&log);
    let largest = log.active().extent().unwrap();
    let enough = u64::from(largest.bytes.max(600)) + u64::from(largest.batches.max(8)) * 24;
    for space in [0, 300, enough] {
        let mut compactor = log.compactor(log.log_end(), settings(0));
        compactor.limit_space(move || space);
        let ended = loop {
            match compactor.step() {
                Ok((CompactionStep::More, _)) => {}
                Ok((CompactionStep::Ready(compacted), _)) => assert!(log.install(*compacted).unwrap()),
                Ok((CompactionStep::Done(_), _)) => break Ok(()),
                Err(error) => break Err(error),
            }
        };
        assert_eq!(ended.is_ok(), space == enough, "{space}: {ended:?}");
        assert!(matches!(ended, Ok(()) | Err(CompactError::NoSpace)), "{ended:?}");
        assert_eq!(records(&log).len() < before.len(), space == enough);
    }
    // It fills up while a segment is written.
    let calls = std::sync::atomic::AtomicU32::new(0);
    (0..60).for_each(|_| drop(append(&mut log, 1, &[("k", Some("v"))])));
    let mut compactor = log.compactor(log.log_end(), settings(0));
    compactor.limit_space(move || {
        if calls.fetch_add(1, std::sync::atomic::Ordering::Relaxed) < 4 { enough } else { 0 }
    });
    let ended = (0..1_000).find_map(|_| compactor.step().err());
    assert!(matches!(ended, Some(CompactError::NoSpace)), "{ended:?}");
    drop(compactor);
    assert!(storage.files_in(&log.location.dir, |name| name.contains("compacted-")).unwrap().is_empty());
}

#[test]
fn a_timestamp_far_from_the_delete_horizon_is_no_damage() {
    let storage = MemoryStorage::new();
    let mut log = open(&storage, RecoveryInput::default());
    let mut builder = BatchBuilder::new(Compression::None);
    builder.append(i64::MIN, Some(b"k"), None, &[]).unwrap();
    log.append(&positioned(builder, 0, 1), 5).unwrap();
    log.roll().unwrap();
    append(&mut log, 1, &[("other", Some("v"))]);
    compact(&mut log, settings(10));
    assert_eq!(records(&log).iter().map(|record| record.timestamp_ms).collect::<Vec<_>>(), [i64::MIN, 1_001]);
}

/// A replica that is copied from a compacted log must know its producers.
#[test]
fn the_newest_batch_of_every_producer_is_still_known() {
    let storage = MemoryStorage::new();
    let mut log = open(&storage, RecoveryInput::default());
    let mut sequences = [0; 4];
    for n in 0..120u64 {
        let id = n % 4 * (1 + n % 3) % 4;
        let mut builder = BatchBuilder::new(Compression::None).producer(ProducerStamp {
            id: ProducerId::new(id),
            epoch: ProducerEpoch::new(0),
            base_sequence: Sequence::new(sequences[id as usize]),
        });
        for _ in 0..1 + n % 3 {
            builder.append(7, Some(b"one key"), Some(b"v"), &[]).unwrap();
            sequences[id as usize] += 1;
        }
        log.append(&positioned(builder, log.log_end().get(), 1), 5).unwrap();
    }
    compact(&mut log, settings(0));
    let mut copied = Producers::new();
    batches(&log).iter().for_each(|batch| copied.update(batch, 5));
    for (id, state) in log.producers().iter() {
        let newest = |state: &crate::log::ProducerState| {
            let last = state.batches.last().unwrap();
            (last.base_sequence, last.last_sequence, last.base_offset, last.last_offset)
        };
        let (_, known) = copied.iter().find(|(known, _)| *known == id).unwrap();
        assert_eq!(newest(known), newest(state), "{id:?}");
    }
}

#[test]
fn a_whole_batch_that_stays_in_its_place_keeps_its_bytes() {
    let stamp =
        ProducerStamp { id: ProducerId::new(1), epoch: ProducerEpoch::new(0), base_sequence: Sequence::ZERO };
    let anonymous = || BatchBuilder::new(Compression::None);
    // Neither a producer's newest batch nor an epoch's first one covers the removed offsets before it.
    for (mut builder, epoch) in [(anonymous().producer(stamp), 1), (anonymous(), 2)] {
        let mut log = open(&MemoryStorage::new(), RecoveryInput::default());
        append(&mut log, 1, &[("replaced", Some("v"))]);
        // Writing a scheduled batch again would reset these timestamps.
        for (timestamp_ms, key) in [(1, b"a"), (2, b"b")] {
            builder.append(timestamp_ms, Some(key), Some(b"v"), &[]).unwrap();
        }
        let whole = positioned(builder, 1, epoch).with_due_time(5, 9);
        log.append(&whole, 5).unwrap();
        while log.active().base() < Offset::new(5) {
            append(&mut log, epoch, &[("replaced", Some("v"))]);
        }
        compact(&mut log, settings(0));
        let compacted = batches(&log);
        assert_eq!(compacted[0].header().record_count, 0);
        assert_eq!(compacted[1].bytes(), whole.bytes(), "epoch {epoch}");
    }
}

#[test]
fn a_producers_empty_batch_is_removed_once_it_writes_again() {
    let storage = MemoryStorage::new();
    let mut log = open(&storage, RecoveryInput::default());
    for sequence in 0..10 {
        let mut builder = BatchBuilder::new(Compression::None).producer(ProducerStamp {
            id: ProducerId::new(1),
            epoch: ProducerEpoch::new(0),
            base_sequence: Sequence::new(sequence),
        });
        builder.append(7, Some(b"k"), Some(b"v"), &[]).unwrap();
        log.append(&positioned(builder, log.log_end().get(), 1), 5).unwrap();
        (0..20).for_each(|_| drop(append(&mut log, 1, &[("k", Some("v"))])));
        compact(&mut log, settings(0));
        let left = batches(&log);
        let left = left.iter().map(Batch::header).filter(|header| header.producer().is_some());
        assert_eq!(left.map(|header| header.record_count).collect::<Vec<_>>(), [0]);
    }
}

/// A record of a transaction of producer 1.
fn append_transactional(log: &mut Log, sequence: u32, key: &str) {
    let mut builder = BatchBuilder::new(Compression::None).transactional(ProducerStamp {
        id: ProducerId::new(1),
        epoch: ProducerEpoch::new(0),
        base_sequence: Sequence::new(sequence),
    });
    builder.append(7, Some(key.as_bytes()), Some(b"v"), &[]).unwrap();
    log.append(&positioned(builder, log.log_end().get(), 1), 5).unwrap();
}

/// The transaction of producer 1 ends, and everything is committed.
fn append_marker(log: &mut Log, result: TransactionResult) {
    let producer = ProducerId::new(1);
    let epoch = ProducerEpoch::new(0);
    let marker = EndMarker { producer, epoch, result, coordinator_epoch: LeaderEpoch::new(1) };
    let end = log.log_end();
    log.append(&marker.to_batch(7).with_position(end, LeaderEpoch::new(1)), 5).unwrap();
    log.commit(end.next());
}

/// A follower that copies them may continue from a replica that no longer has the marker; the next abort
/// would then cover them.
#[test]
fn records_of_a_committed_transaction_need_no_marker_once_they_are_compacted() {
    let storage = MemoryStorage::new();
    let mut log = open(&storage, RecoveryInput::default());
    for sequence in 0..3 {
        append_transactional(&mut log, sequence, &format!("key {sequence}"));
        append_marker(&mut log, TransactionResult::Commit);
    }
    log.roll().unwrap();
    append(&mut log, 1, &[("other", Some("v"))]);
    let before = records(&log);
    compact(&mut log, settings(0));
    assert_eq!(records(&log), before);
    let left = batches(&log);
    assert!(left.iter().map(Batch::header).all(|header| header.is_control || !header.is_transactional));
}

#[test]
fn markers_stay_that_other_replicas_need() {
    let storage = MemoryStorage::new();
    let mut log = open(&storage, RecoveryInput::default());
    append(&mut log, 1, &[("k", Some("v"))]);
    append_transactional(&mut log, 0, "aborted");
    append_marker(&mut log, TransactionResult::Abort);
    log.roll().unwrap();
    append_transactional(&mut log, 1, "later");
    append_marker(&mut log, TransactionResult::Commit);
    // The marker's batch now begins at 1, where the aborted record was.
    compact(&mut log, settings(0));
    for (below, held, left) in [(2, Some(2), 2), (3, None, 1)] {
        let needed = CompactionSettings { tombstones_below: Offset::new(below), ..settings(HOUR_MS) };
        assert_eq!(compact(&mut log, needed).held_tombstone, held.map(Offset::new));
        let markers = batches(&log).iter().filter(|batch| batch.header().is_control).count();
        assert_eq!(markers, left, "all replicas are compacted up to {below}");
    }
}

/// The follower has not compacted, so its log may end inside a batch of this log.
#[test]
fn a_follower_gets_what_it_lacks_wherever_its_log_ends() {
    let storage = MemoryStorage::new();
    let mut log = open(&storage, RecoveryInput::default());
    for n in 0..60 {
        append(&mut log, 1, &[(if n % 20 == 0 { "rare" } else { "often" }, Some("v")), ("often", Some("v"))]);
    }
    compact(&mut log, settings(0));
    let all = records(&log);
    let reader = log.reader();
    let end = log.log_end();
    for from in 0..end.get() {
        let mut next = Offset::new(from);
        let mut copied = Vec::new();
        while next < end {
            let read = reader.read_for_follower(next, next, 150, end).unwrap();
            for batch in Batch::split(read.bytes, usize::MAX).unwrap() {
                assert_eq!(batch.header().base_offset, next, "from {from}");
                next = batch.header().end_offset();
                copied.extend(batch.records().unwrap().map(Result::unwrap));
            }
        }
        let expected: Vec<Record> =
            all.iter().filter(|record| record.offset.get() >= from).cloned().collect();
        assert_eq!(copied, expected, "from {from}");
    }
}

/// A follower may have been told to begin there.
#[test]
fn the_batch_that_holds_the_logs_start_begins_where_it_did() {
    let storage = MemoryStorage::new();
    let mut log = open(&storage, RecoveryInput::default());
    (0..60).for_each(|_| drop(append(&mut log, 1, &[("k", Some("v")), ("k", Some("v"))])));
    log.advance_log_start(Offset::new(5)).unwrap();
    for _ in 0..3 {
        let first = log.reader().base_of(log.log_start(), log.log_end()).unwrap();
        assert_eq!(first, Some(Offset::new(4)));
        compact(&mut log, settings(0));
    }
    assert!(log.size_bytes().unwrap() < 1_000);
}

#[test]
fn a_result_is_not_installed_after_the_log_changed() {
    let fill = |log: &mut Log| (0..60).for_each(|_| drop(append(log, 1, &[("k", Some("v"))])));
    let changes: [fn(&mut Log); 3] = [
        |log| {
            log.truncate_to(Offset::new(3), LeaderEpoch::new(2), 5).unwrap();
        },
        |log| log.delete_all_and_start_at(Offset::ZERO, LeaderEpoch::new(2)).unwrap(),
        |log| {
            log.advance_log_start(log.active().base()).unwrap();
            drop(log.retention(RetentionScope::BelowStart, log.log_end()).unwrap());
        },
    ];
    for (which, change) in changes.iter().enumerate() {
        let storage = MemoryStorage::new();
        let mut log = open(&storage, RecoveryInput::default());
        fill(&mut log);
        let mut compactor = log.compactor(log.log_end(), settings(0));
        let compacted = loop {
            if let CompactionStep::Ready(compacted) = compactor.step().unwrap().0 {
                break compacted;
            }
        };
        change(&mut log);
        let before = records(&log);
        assert!(!log.install(*compacted).unwrap(), "change {which}");
        assert_eq!(records(&log), before);
        let names = storage.files_in(&log.location.dir, |name| name.contains("compacted-")).unwrap();
        assert!(names.is_empty(), "change {which}: {names:?}");
    }
}

#[test]
fn merging_segments_does_not_keep_records_beyond_their_retention() {
    let config = LogConfig {
        segment_bytes: 1 << 20,
        segment_ms: Duration::from_secs(1_800),
        retention_ms: Some(Duration::from_secs(24 * 3_600)),
        ..config()
    };
    let mut log =
        Log::open(log_context(Arc::new(MemoryStorage::new())), config, RecoveryInput::default()).unwrap();
    for hour in 0..100 {
        let now_ms = (hour + 1) as i64 * HOUR_MS;
        log.append(&batch(hour, 1, &[(&hour.to_string(), Some("v"))]), now_ms).unwrap();
        compact(&mut log, settings(now_ms));
        drop(log.retention(RetentionScope::SizeAndTime { now_ms }, log.log_end()).unwrap());
    }
    let hours_kept = records(&log).len();
    assert!((25..=31).contains(&hours_kept), "{hours_kept}");
    assert!(log.shared.view.load().segments.len() <= 7, "segments are still merged");
}

/// A pass ends when its log changes. It never mistakes the change for damage, and never loops.
#[test]
fn a_log_may_change_at_any_moment_of_a_pass() {
    let fill = |log: &mut Log, epoch: u32, records: &[(&str, Option<&str>)]| {
        (0..100).for_each(|_| drop(append(log, epoch, records)));
    };
    let changes: [fn(&mut Log); 3] = [
        |log| {
            log.advance_log_start(Offset::new(150)).unwrap();
            drop(log.retention(RetentionScope::BelowStart, log.log_end()).unwrap());
        },
        |log| {
            log.truncate_to(Offset::new(103), LeaderEpoch::new(2), 5).unwrap();
        },
        |log| log.delete_all_and_start_at(Offset::new(1), LeaderEpoch::new(2)).unwrap(),
    ];
    for (which, change) in changes.iter().enumerate() {
        for change_at in (0..60).step_by(3) {
            let storage = MemoryStorage::new();
            let mut log = open(&storage, RecoveryInput::default());
            fill(&mut log, 1, &[("k", Some("v"))]);
            compact(&mut log, settings(0));
            fill(&mut log, 1, &[("k", Some("v"))]);
            let mut compactor = log.compactor(log.log_end(), settings(0));
            let ends = (0..1_000).any(|step| {
                if step == change_at {
                    change(&mut log);
                    // Batches end elsewhere than before.
                    fill(&mut log, 2, &[("k", Some("v")), ("l", Some("v")), ("m", None)]);
                }
                match compactor.step() {
                    Ok((CompactionStep::More, _)) => false,
                    Ok((CompactionStep::Ready(compacted), _)) => !log.install(*compacted).unwrap(),
                    Ok((CompactionStep::Done(_), _)) => true,
                    Err(CompactError::Changed | CompactError::Read(ReadError::OutOfRange { .. })) => true,
                    Err(error) => panic!("change {which} at step {change_at}: {error}"),
                }
            });
            assert!(ends, "change {which} at step {change_at}");
            records(&log);
        }
    }
}

/// A reader that began before is not disturbed by new files under the old names.
#[test]
fn old_segments_can_be_read_while_others_take_their_place() {
    let storage = MemoryStorage::new();
    let mut log = open(&storage, RecoveryInput::default());
    (0..60).for_each(|_| drop(append(&mut log, 1, &[("k", Some("v"))])));
    let old = log.shared.view.load_full();
    compact(&mut log, settings(0));
    for segment in &old.segments[..old.segments.len() - 1] {
        let span = segment.locate(segment.base(), 10_000, Offset::MAX).unwrap().unwrap();
        assert_eq!(span.end, segment.extent().unwrap().end);
        segment.read(&span).unwrap();
    }
    assert!(log.shared.view.load().segments.len() < old.segments.len());
}

/// Records a run with compactions, truncations and appends, then crashes it after every operation.
#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn a_crash_at_any_moment_loses_nothing() {
    for seed in 0..2 {
        let mut rng = StdRng::seed_from_u64(seed);
        let storage = MemoryStorage::recording();
        let mut log = open(&storage, RecoveryInput::default());
        let mut frames = Vec::new();
        let mut epoch = 1;
        // By operation count: the journal's frames at that point, and the keys' values.
        let mut states: Vec<(usize, Vec<RecoveredFrame>, Values, Offset)> = Vec::new();
        let state = |log: &Log, frames: &[RecoveredFrame]| {
            (storage.operations(), frames.to_vec(), values(&records(log)), log.log_end())
        };
        for round in 0..4 {
            for _ in 0..rng.random_range(10..40) {
                let key = format!("key {}", rng.random_range(0..5));
                let value = rng.random_bool(0.8).then_some("value");
                let batch = append(&mut log, epoch, &[(&key, value), ("same", Some("v"))]);
                let base_offset = batch.header().base_offset;
                let end_offset = batch.header().end_offset();
                let body = RecoveredBody::Append { base_offset, end_offset, bytes: batch.into_bytes() };
                frames.push(RecoveredFrame { leader_epoch: LeaderEpoch::new(epoch), body });
            }
            states.push(state(&log, &frames));
            // No time passes, so tombstones stay and the keys' values do not change.
            compact(&mut log, settings(0));
            states.push(state(&log, &frames));
            if round == 2 {
                epoch += 1;
                let to = Offset::new(rng.random_range(0..log.log_end().get()));
                let body = RecoveredBody::Truncate { to };
                frames.push(RecoveredFrame { leader_epoch: LeaderEpoch::new(epoch), body });
                let cut_from = storage.operations();
                log.truncate_to(to, LeaderEpoch::new(epoch), 5).unwrap();
                let after = state(&log, &frames);
                // During the truncation, the log is in neither state.
                states.push((cut_from, after.1.clone(), after.2.clone(), after.3));
                states.push(after);
            }
        }
        let mut at = 0;
        for operations in states[0].0..=storage.operations() {
            while states.get(at + 1).is_some_and(|next| next.0 <= operations) {
                at += 1;
            }
            let (_, frames, expected, end) = &states[at];
            let past = storage.at(operations);
            let mode = CrashMode::ALL[rng.random_range(0..CrashMode::ALL.len())];
            let survivor = past.survivor(&mut rng, mode);
            let what = format!("seed {seed}, operation {operations}, {mode:?}");
            let input = || RecoveryInput {
                recovery_point: Some(Offset::ZERO),
                frames: frames.clone(),
                ..RecoveryInput::default()
            };
            let context = log_context(Arc::new(survivor.clone()));
            let log = Log::open(context, config(), input()).unwrap_or_else(|error| panic!("{what}: {error}"));
            // Appends after the last recorded state may or may not be there.
            assert!(log.log_end() >= *end, "{what}: it ends at {}, not {end}", log.log_end());
            if log.log_end() == *end {
                assert_eq!(&values(&records(&log)), expected, "{what}");
            }
            drop(log);
            let again = survivor.survivor(&mut rng, mode);
            let log = open(&again, input());
            assert!(log.log_end() >= *end, "{what}, and again");
            scanned_epochs(&log);
        }
    }
}

/// A truncation falls inside a merged batch, and the journal has only some of the original batches. One crash
/// interrupts the truncation, another one the next start that completes it.
#[test]
fn a_truncation_inside_a_merged_batch_survives_repeated_crashes() {
    let storage = MemoryStorage::recording();
    storage.create_dir_all(Path::new("/logs")).unwrap();
    storage.sync_dir(Path::new("/")).unwrap();
    let mut log = open(&storage, RecoveryInput::default());
    append(&mut log, 1, &[("first", Some("v"))]);
    let mut frames = Vec::new();
    while log.log_end() < Offset::new(60) {
        let batch = append(&mut log, 1, &[("k", Some("v"))]);
        let base_offset = batch.header().base_offset;
        let end_offset = batch.header().end_offset();
        let body = RecoveredBody::Append { base_offset, end_offset, bytes: batch.into_bytes() };
        frames.push(RecoveredFrame { leader_epoch: LeaderEpoch::new(1), body });
    }
    // The remaining segments fit into one only after they have shrunk.
    for _ in 0..3 {
        compact(&mut log, settings(0));
    }
    let point = log.sync_point().unwrap();
    point.files.iter().for_each(|file| file.sync_data().unwrap());
    log.synced(&point).unwrap();
    assert_eq!(batches(&log)[1].header().base_offset, Offset::new(1));
    assert!(batches(&log)[1].header().end_offset() > Offset::new(40));

    let body = RecoveredBody::Truncate { to: Offset::new(30) };
    frames.push(RecoveredFrame { leader_epoch: LeaderEpoch::new(2), body });
    let input = || RecoveryInput {
        recovery_point: Some(Offset::new(60)),
        frames: frames[20..].to_vec(),
        ..RecoveryInput::default()
    };
    let start = |storage: &MemoryStorage, what: &str| {
        let opened = Log::open(log_context(Arc::new(storage.clone())), config(), input());
        let log = opened.unwrap_or_else(|error| panic!("{what}: {error}"));
        assert_eq!(records(&log)[0].key.as_deref(), Some(&b"first"[..]), "{what}");
    };
    let uncut = storage.operations();
    log.truncate_to(Offset::new(30), LeaderEpoch::new(2), 5).unwrap();
    assert_eq!(log.log_end(), Offset::new(1));
    let mut rng = StdRng::seed_from_u64(1);
    for operations in uncut..=storage.operations() {
        for mode in CrashMode::ALL {
            let what = format!("operation {operations}, {mode:?}");
            let survivor = storage.at(operations).survivor(&mut rng, mode);
            survivor.record();
            start(&survivor, &what);
            for again in 0..=survivor.operations() {
                start(&survivor.at(again).survivor(&mut rng, mode), &format!("{what}, then {again}"));
            }
        }
    }
}

/// Goes by a record's value.
struct ByValue;

impl DeliveryRule for ByValue {
    fn status(&self, _: &BatchHeader, record: &RecordView<'_>) -> Option<DeliveryStatus> {
        let (replaces, is_finished) = match record.value {
            Some(b"waits") => (false, false),
            Some(b"delivered") => (false, true),
            Some(b"replaces") => (true, false),
            None => (true, true),
            Some(_) => return None,
        };
        Some(DeliveryStatus { replaces, is_finished })
    }
}

#[test]
fn a_scheduled_log_loses_only_what_is_delivered_or_replaced() {
    seeded::plant(std::env::var(seeded::VARIABLE).ok().as_deref()).unwrap();
    let mut log = open(&MemoryStorage::new(), RecoveryInput::default());
    let (waits, delivered) = (Some("waits"), Some("delivered"));
    append(
        &mut log,
        1,
        &[("a", Some("unscheduled")), ("a", waits), ("b", waits), ("c", waits), ("c", delivered)],
    );
    append(&mut log, 1, &[("c", waits), ("a", Some("replaces")), ("b", None), ("b", waits)]);
    while log.active().base() < Offset::new(9) {
        append(&mut log, 1, &[("filler", delivered)]);
    }
    let mut clean = |tombstones_below| {
        let mut compactor =
            log.compactor(log.log_end(), CompactionSettings { tombstones_below, ..settings(0) });
        compactor.remove_delivered(ByValue);
        run(compactor, &mut log);
        let sealed = records(&log).into_iter().filter(|record| record.offset < log.active().base());
        sealed.map(|record| record.offset.get()).collect::<Vec<_>>()
    };
    assert_eq!(
        clean(Offset::ZERO),
        [0, 3, 5, 6, 7, 8],
        "another replica may still have the cancelled record"
    );
    assert_eq!(clean(Offset::MAX), [0, 3, 5, 6, 8]);
}

#[test]
fn an_interrupted_pass_records_how_far_its_keys_reach() {
    let storage = MemoryStorage::new();
    storage.create_dir_all(Path::new("/logs")).unwrap();
    storage.sync_dir(Path::new("/")).unwrap();
    let mut log = open(&storage, RecoveryInput::default());
    for n in 0..100 {
        append(&mut log, 1, &[(&format!("{}", n % 85), Some("value"))]);
    }
    let sealed = log.active().base();
    let mut compactor = log.compactor(log.log_end(), settings(0));
    while records(&log).len() == 100 {
        if let CompactionStep::Ready(compacted) = compactor.step().unwrap().0 {
            assert!(log.install(*compacted).unwrap());
        }
    }
    let survivor = storage.survivor(&mut StdRng::seed_from_u64(1), CrashMode::LoseUnsynced);
    let log = open(&survivor, RecoveryInput::default());
    assert_eq!(log.reader().compacted_to(), Offset::ZERO, "the pass has not finished");
    assert_eq!(log.compaction_reach(), sealed);
}
