//! A partition's directory in any state: open, read, append, reopen. This reads segments and their side
//! files, indexes, producer snapshots, leader epochs and the log state.
//!
//! Input: a byte of recovery flags, then a script of changes to the files of a small log.

use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use vltava_commitlog::log::{IndexCache, Log, LogConfig, LogContext, RecoveryInput, ScanMode, TailBudget};
use vltava_model::batch::{Batch, BatchBuilder, Compression, EndMarker, ProducerStamp, TransactionResult};
use vltava_model::{
    LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, ProducerId, Sequence, TopicId, TopicPartition,
};
use vltava_storage::{FilePool, MemoryStorage};

use super::batch::small_batch;
use crate::damage::{Files, Script, disk, files_of};
use crate::seal;

const DIR: &str = "/logs/topic-0";
const NOW_MS: i64 = 1_000_000;

static GOOD: LazyLock<Files> = LazyLock::new(good_files);

pub(super) fn partition() -> TopicPartition {
    TopicPartition::new(TopicId::new(77), PartitionIndex::new(0))
}

fn context(storage: &MemoryStorage) -> LogContext {
    LogContext {
        files: FilePool::new(Arc::new(storage.clone()), 3, std::thread::sleep),
        dir: PathBuf::from(DIR),
        partition: partition(),
        topic_name: "topic".into(),
        tail_budget: TailBudget::new(4 << 10),
        index_cache: IndexCache::new(256),
    }
}

fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 700,
        index_interval_bytes: 100,
        tail_bytes_max: 1 << 10,
        ..LogConfig::default()
    }
}

fn positioned(records: u64, compression: Compression, base: Offset, epoch: u32) -> Batch {
    let batch = Batch::parse(small_batch(compression, records)).expect("a built batch is whole");
    batch.with_position(base, LeaderEpoch::new(epoch))
}

/// An aborted transaction that starts at `base`.
fn aborted(base: Offset) -> [Batch; 2] {
    let producer = ProducerId::new(11);
    let epoch = ProducerEpoch::new(1);
    let stamp = ProducerStamp { id: producer, epoch, base_sequence: Sequence::ZERO };
    let mut builder = BatchBuilder::new(Compression::None).transactional(stamp);
    builder.append(NOW_MS, Some(b"k"), None, &[]).expect("it is small");
    let result = TransactionResult::Abort;
    let marker = EndMarker { producer, epoch, result, coordinator_epoch: LeaderEpoch::new(4) };
    let at = |batch: Batch, offset| batch.with_position(offset, LeaderEpoch::new(2));
    [at(builder.build_batch(), base), at(marker.to_batch(NOW_MS), base.next())]
}

/// A log with several segments, two epochs, a producer, an aborted transaction, a truncation and an advanced
/// start.
fn good_files() -> Files {
    let storage = MemoryStorage::new();
    let mut log =
        Log::open(context(&storage), config(), RecoveryInput::default()).expect("an empty log opens");
    log.assign_epoch(LeaderEpoch::new(1), Offset::ZERO);
    for records in [2, 3, 1, 4] {
        let end = log.log_end();
        log.append(&positioned(records, Compression::None, end, 1), NOW_MS).expect("it can be appended");
    }
    log.truncate_to(Offset::new(6), LeaderEpoch::new(2), NOW_MS).expect("it can be cut");
    let end = log.log_end();
    log.assign_epoch(LeaderEpoch::new(2), end);
    for compression in [Compression::Lz4, Compression::None, Compression::Zstd, Compression::None] {
        let end = log.log_end();
        log.append(&positioned(3, compression, end, 2), NOW_MS).expect("it can be appended");
    }
    for batch in aborted(log.log_end()) {
        log.append(&batch, NOW_MS).expect("it can be appended");
    }
    log.advance_log_start(Offset::new(2)).expect("its start can move");
    log.close_clean().expect("it can be closed");
    files_of(&storage, Path::new(DIR))
}

pub(super) fn run(input: &[u8]) {
    let mut script = Script::new(input);
    let flags = script.byte();
    let mut files = GOOD.clone();
    script.change(&mut files);
    if flags & 1 == 1 {
        seal::files(&mut files, partition());
    }
    let recovery_point = match flags >> 1 & 3 {
        0 => None,
        1 => Some(Offset::ZERO),
        2 => Some(Offset::new(6)),
        _ => Some(Offset::new(1 << 20)),
    };
    let clean = flags & 8 != 0;
    let storage = disk(&files);
    let scan = if flags & 16 != 0 { ScanMode::All } else { ScanMode::Needed };
    let input = RecoveryInput { recovery_point, clean, scan, now_ms: NOW_MS, ..RecoveryInput::default() };
    open_and_use(&storage, input);
}

/// Opens, reads everything, appends and reopens: what was readable before must read the same.
pub(super) fn open_and_use(storage: &MemoryStorage, input: RecoveryInput) {
    let Ok(mut log) = Log::open(context(storage), config(), input) else { return };
    let before = read_all(&log);
    let end = log.log_end();
    assert!(log.log_start() <= end, "a log starts before it ends");
    let epoch = log.epochs().latest().map_or(LeaderEpoch::new(3), |latest| latest.next());
    // Fuzzed offsets and epochs may be about to overflow.
    if end.get() > 1 << 40 || epoch.get() > 1 << 30 {
        return;
    }
    log.assign_epoch(epoch, end);
    let batch = positioned(2, Compression::None, end, epoch.get());
    if log.append(&batch, NOW_MS).is_err() {
        return;
    }
    assert_eq!(log.log_end().get(), end.get() + 2);
    let Ok(point) = log.sync_point() else { return };
    point.files.iter().for_each(|file| file.sync_data().expect("memory syncs"));
    if log.synced(&point).is_err() {
        return;
    }
    let recovery_point = Some(log.recovery_point());
    drop(log);
    let again = RecoveryInput { recovery_point, now_ms: NOW_MS, ..RecoveryInput::default() };
    let log = Log::open(context(storage), config(), again);
    let log = log.unwrap_or_else(|error| panic!("a log that was opened and appended to must open: {error}"));
    if let Some(before) = before {
        let after = read_all(&log).expect("what could be read can be read again");
        assert!(after.starts_with(&before), "what was read must read the same");
        assert_eq!(after.len(), before.len() + 1);
    }
}

/// All batches, when none is damaged.
fn read_all(log: &Log) -> Option<Vec<Bytes>> {
    let reader = log.reader();
    let mut at = log.log_start();
    let end = log.log_end();
    let mut batches = Vec::new();
    while at < end {
        let read = reader.read(at, 1 << 10, end).ok()?;
        let found = Batch::split(read.bytes.clone(), usize::MAX).expect("what is read was checked");
        assert!(read.end > at, "a read makes progress");
        for batch in &found {
            assert!(batch.header().end_offset() > at && batch.header().last_offset() < end);
        }
        batches.extend(found.into_iter().map(Batch::into_bytes));
        at = read.end;
        let _ = reader.offset_for_timestamp(1_001, end);
    }
    Some(batches)
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds: Vec<Vec<u8>> = (0..32).map(|flags| vec![flags]).collect();
    for file in 0..u8::try_from(GOOD.len()).expect("there are few files") {
        // With recomputed checksums: overwrite bytes, truncate, zero a range, remove the file.
        for flags in [1, 3, 5, 9] {
            seeds.push(vec![flags, 0, file, 0, 30, 3, 1, 2, 3, 4]);
            seeds.push(vec![flags, 2, file, 0, 50]);
            seeds.push(vec![flags, 4, file, 0, 100, 40]);
            seeds.push(vec![flags, 7, file, 0, 0]);
        }
    }
    seeds
}
