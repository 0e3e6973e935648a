//! Transactions against a naive model, the list of all batches: through restarts, power cuts, lost side
//! files, truncation, retention and compaction, a reader of committed records sees what the model says.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use vltava_model::batch::{
    Batch, BatchBuilder, Compression, EndMarker, ProducerStamp, Record, TransactionResult,
};
use vltava_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};
use vltava_storage::{CrashMode, MemoryStorage, Storage};

use crate::log::testing::log_context;
use crate::log::*;

const DIR: &str = "/logs/topic-0";

/// The id of a producer whose batches have no sequence numbers, like those with a consumer group's offsets.
const UNNUMBERED: u64 = 4;

/// How long markers and tombstones stay, in ms.
const RETENTION_MS: i64 = 50;

fn at(offset: u64) -> Offset {
    Offset::new(offset)
}

/// The transactional status of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum BatchStatus {
    Committed,
    Open,
    Aborted,
    Marker,
}

/// The status of each batch, and the first batch of each open transaction.
fn statuses(batches: &[Batch]) -> (Vec<BatchStatus>, Vec<usize>) {
    let mut statuses = Vec::new();
    let mut open = BTreeMap::<ProducerId, Vec<usize>>::new();
    for (index, batch) in batches.iter().enumerate() {
        if let Some(marker) = batch.end_marker() {
            let status = match marker.result {
                TransactionResult::Commit => BatchStatus::Committed,
                TransactionResult::Abort => BatchStatus::Aborted,
            };
            open.remove(&marker.producer).into_iter().flatten().for_each(|index| statuses[index] = status);
            statuses.push(BatchStatus::Marker);
        } else if batch.header().is_transactional {
            open.entry(batch.header().producer().unwrap().id).or_default().push(index);
            statuses.push(BatchStatus::Open);
        } else {
            statuses.push(BatchStatus::Committed);
        }
    }
    (statuses, open.into_values().map(|indexes| indexes[0]).collect())
}

/// A record of each key, for a log that ends at `end`.
fn written(end: Offset, keys: &[u32], by: impl FnOnce(BatchBuilder) -> BatchBuilder) -> Batch {
    let mut builder = by(BatchBuilder::new(Compression::None));
    for (n, key) in (end.get()..).zip(keys) {
        builder
            .append(7, Some(format!("key {key}").as_bytes()), Some(format!("{n}").as_bytes()), &[])
            .unwrap();
    }
    builder.build_batch()
}

#[derive(Default)]
struct Producer {
    epoch: u16,
    sequence: u32,
    is_open: bool,
}

struct ModelHarness {
    storage: MemoryStorage,
    log: Option<Log>,
    rng: StdRng,
    batches: Vec<Batch>,
    producers: BTreeMap<u64, Producer>,
    rule: EpochRule,
    start: Offset,
    persisted: Offset,
    leader_epoch: u32,
    now_ms: i64,
    is_compacted: bool,
    /// The log end at the last compaction: committed records are never truncated.
    committed: Offset,
}

impl ModelHarness {
    fn new(seed: u64) -> Self {
        let storage = MemoryStorage::new();
        let mut rng = StdRng::seed_from_u64(seed);
        storage.create_dir_all(Path::new("/logs")).unwrap();
        storage.sync_dir(Path::new("/")).unwrap();
        let rule = if rng.random_bool(0.5) { EpochRule::Kept } else { EpochRule::Raised };
        let mut harness = Self {
            storage,
            log: None,
            rng,
            batches: Vec::new(),
            producers: BTreeMap::new(),
            rule,
            start: Offset::ZERO,
            persisted: Offset::ZERO,
            leader_epoch: 1,
            now_ms: 5,
            is_compacted: false,
            committed: Offset::ZERO,
        };
        harness.open(false);
        harness
    }

    fn open(&mut self, clean: bool) {
        let recovery_point = (clean || self.rng.random_bool(0.8)).then_some(self.persisted);
        let input = RecoveryInput { recovery_point, clean, now_ms: self.now_ms, ..RecoveryInput::default() };
        let config = LogConfig {
            segment_bytes: 700,
            index_interval_bytes: 100,
            retention_ms: None,
            ..LogConfig::default()
        };
        self.log = Some(Log::open(log_context(Arc::new(self.storage.clone())), config, input).unwrap());
    }

    fn log(&mut self) -> &mut Log {
        self.log.as_mut().unwrap()
    }

    fn append(&mut self, batch: Batch) {
        let end = self.log().log_end();
        let epoch = LeaderEpoch::new(self.leader_epoch);
        let now_ms = self.now_ms;
        let batch = batch.with_position(end, epoch);
        self.log().append(&batch, now_ms).unwrap();
        self.batches.push(batch);
    }

    /// Appends a few records, optionally from a producer; those with ids from 2 on are transactional.
    fn write(&mut self, id: Option<u64>) {
        let count = self.rng.random_range(1..4);
        let keys: Vec<u32> = (0..count).map(|_| self.rng.random_range(0..6)).collect();
        let end = self.log().log_end();
        let Some(id) = id else { return self.append(written(end, &keys, |builder| builder)) };
        let producer = self.producers.entry(id).or_default();
        let batch = loop {
            let stamp = ProducerStamp {
                id: ProducerId::new(id),
                epoch: ProducerEpoch::new(producer.epoch),
                base_sequence: Sequence::new(if id == UNNUMBERED { 0 } else { producer.sequence }),
            };
            let batch = written(end, &keys, |builder| match id {
                0..2 => builder.producer(stamp),
                _ => builder.transactional(stamp),
            });
            let producers = self.log.as_ref().unwrap().producers();
            if id >= 2 && !producer.is_open {
                assert_ne!(
                    producers.check(batch.header()),
                    ProducerCheck::Append,
                    "the transaction is not verified"
                );
            }
            let check = match id {
                UNNUMBERED => producers.check_offsets(&[], batch.header(), end).unwrap(),
                _ => producers.check_joined(batch.header(), Some(end)),
            };
            match check {
                ProducerCheck::Append => break batch,
                // Its last batch was deleted, and no snapshot has it any more.
                ProducerCheck::OutOfOrder { .. } | ProducerCheck::Unknown if !producer.is_open => {
                    (producer.epoch, producer.sequence) = (producer.epoch + 1, 0);
                }
                check => panic!("{check:?} of {:?}", batch.header()),
            }
        };
        producer.sequence += count;
        producer.is_open = id >= 2;
        self.append(batch);
    }

    fn end(&mut self, id: u64) {
        let Some(producer) = self.producers.get_mut(&id) else { return };
        if self.rule == EpochRule::Raised {
            (producer.epoch, producer.sequence) = (producer.epoch + 1, 0);
        }
        producer.is_open = false;
        let epoch = ProducerEpoch::new(producer.epoch);
        let result =
            if self.rng.random_bool(0.5) { TransactionResult::Abort } else { TransactionResult::Commit };
        let coordinator_epoch = LeaderEpoch::new(3);
        let marker = EndMarker { producer: ProducerId::new(id), epoch, result, coordinator_epoch };
        let rule = self.rule;
        assert_eq!(self.log().producers().check_marker(&[], &marker, rule), Some(ProducerCheck::Append));
        self.append(marker.to_batch(7));
    }

    fn sync(&mut self) {
        let log = self.log();
        let point = log.sync_point().unwrap();
        point.files.iter().for_each(|file| file.sync_data().unwrap());
        log.synced(&point).unwrap();
        self.persisted = log.recovery_point();
    }

    /// What is derived from the log may be lost at any time.
    fn lose_side_files(&mut self) {
        for name in self.storage.list(Path::new(DIR)).unwrap() {
            let is_derived = name.ends_with(".snapshot") || name == "aborted-transactions";
            if is_derived && self.rng.random_bool(0.3) {
                self.storage.remove(&Path::new(DIR).join(name)).unwrap();
            }
        }
    }

    fn step(&mut self) {
        self.now_ms += 1;
        match self.rng.random_range(0..100) {
            0..20 => self.write(None),
            20..30 => {
                let id = self.rng.random_range(0..2);
                self.write(Some(id));
            }
            30..60 => {
                let id = self.rng.random_range(2..5);
                self.write(Some(id));
            }
            60..78 => {
                let id = self.rng.random_range(2..5);
                self.end(id);
            }
            78..81 => {
                self.persisted = self.log.take().unwrap().close_clean().unwrap();
                self.open(true);
            }
            81..86 => {
                self.sync();
                self.log = None;
                let mode = CrashMode::ALL[self.rng.random_range(0..4)];
                self.storage = self.storage.crash(&mut self.rng, mode);
                if self.rng.random_bool(0.5) {
                    self.lose_side_files();
                }
                self.open(false);
                // As a broker does before anything else.
                self.sync();
            }
            86..90 => self.truncate(),
            90..93 => {
                let stable = self.stable().get();
                let to = at(self.rng.random_range(self.start.get()..=stable.max(self.start.get())));
                self.log().advance_log_start(to).unwrap();
                let end = self.log().log_end();
                self.log().retention(RetentionScope::BelowStart, end).unwrap();
                self.start = to;
            }
            93..96 => self.compact(),
            _ => self.sync(),
        }
        self.check();
    }

    fn stable(&mut self) -> Offset {
        let end = self.log().log_end();
        self.log().commit(end);
        self.log().first_unstable().unwrap_or(end).max(self.start)
    }

    fn truncate(&mut self) {
        let lowest = self.start.max(self.committed).get();
        let end = self.log().log_end().get();
        let to = at(self.rng.random_range(lowest..=end.max(lowest)));
        self.leader_epoch += 1;
        let epoch = LeaderEpoch::new(self.leader_epoch);
        let now_ms = self.now_ms;
        let end = self.log().truncate_to(to, epoch, now_ms).unwrap();
        self.persisted = self.log().recovery_point();
        self.batches.retain(|batch| batch.header().end_offset() <= end);
        // Their producers restart, with a newer epoch.
        for id in 0..5 {
            let epoch = self.producers.get(&id).map_or(0, |producer| producer.epoch);
            self.producers.insert(id, Producer { epoch: epoch + 1, ..Producer::default() });
        }
        for id in 2..5 {
            self.end(id);
        }
    }

    fn compact(&mut self) {
        self.is_compacted = true;
        self.committed = self.log().log_end();
        let end = self.stable();
        let settings = CompactionSettings {
            now_ms: self.rng.random_bool(0.9).then_some(self.now_ms),
            delete_retention: Duration::from_millis(RETENTION_MS as u64),
            buffer_bytes: if self.rng.random_bool(0.2) { 400 } else { 1 << 20 },
            tombstones_below: Offset::MAX,
        };
        let mut compactor = self.log().compactor(end, settings);
        loop {
            match compactor.step().unwrap().0 {
                CompactionStep::More => {}
                CompactionStep::Ready(compacted) => assert!(self.log().install(*compacted).unwrap()),
                CompactionStep::Done(_) => return,
            }
            if self.rng.random_bool(0.05) {
                // It was interrupted.
                return;
            }
        }
    }

    /// What a reader of committed records gets, in small pieces.
    fn visible(&mut self, stable: Offset) -> Vec<Record> {
        let reader = self.log().reader();
        let mut next = self.start;
        let mut seen = Vec::new();
        while next < stable {
            let read = reader.read(next, 150, stable).unwrap();
            assert!(read.end > next);
            let aborted = reader.aborted(reader.removals(), next, read.end).unwrap();
            assert!(aborted.is_sorted_by_key(|transaction| transaction.first));
            let aborted = AbortedBatches::new(&aborted);
            for batch in Batch::split(read.bytes, usize::MAX).unwrap() {
                if !batch.header().is_control && !aborted.contains(batch.header()) {
                    seen.extend(
                        batch.records().unwrap().map(Result::unwrap).filter(|record| record.offset >= next),
                    );
                }
            }
            next = read.end;
        }
        seen
    }

    fn check(&mut self) {
        let stable = self.stable();
        let start = self.start;
        let end = self.log().log_end();
        let (statuses, open) = statuses(&self.batches);
        let first = |index: &usize| self.batches[*index].header().base_offset;
        let lowest = open.iter().map(first).min().unwrap_or(end).max(start);
        // A log that has forgotten what lies below its start can't tell that a transaction began there.
        let is_left = |(batch, status): &(&Batch, &BatchStatus)| {
            **status == BatchStatus::Open && batch.header().end_offset() > start
        };
        let highest =
            self.batches.iter().zip(&statuses).find(is_left).map(|(batch, _)| batch.header().base_offset);
        let highest = highest.unwrap_or(end).max(start);
        assert!((lowest..=highest).contains(&stable), "{stable} is not between {lowest} and {highest}");
        let committed_batch = |(batch, status): (&Batch, &BatchStatus)| {
            (*status == BatchStatus::Committed).then(|| batch.clone())
        };
        let expected = self.batches.iter().zip(&statuses).filter_map(committed_batch);
        let expected =
            expected.flat_map(|batch| batch.records().unwrap().map(Result::unwrap).collect::<Vec<_>>());
        let expected: Vec<Record> =
            expected.filter(|record| (start..stable).contains(&record.offset)).collect();
        let seen = self.visible(stable);
        if !self.is_compacted {
            assert_eq!(seen, expected);
            return;
        }
        assert!(seen.iter().all(|record| expected.contains(record)), "an uncommitted record is visible");
        let last: BTreeMap<_, _> = expected.iter().map(|record| (&record.key, record)).collect();
        for record in last.values() {
            assert!(seen.contains(record), "{record:?} is gone");
        }
    }
}

#[test]
#[ignore = "slow; see .ci/test-tiers"]
fn readers_of_committed_records_see_exactly_those() {
    for seed in 0..80 {
        let run = std::panic::AssertUnwindSafe(|| {
            let mut harness = ModelHarness::new(seed);
            (0..150).for_each(|_| harness.step());
        });
        if let Err(panic) = std::panic::catch_unwind(run) {
            eprintln!("seed {seed}");
            std::panic::resume_unwind(panic);
        }
    }
}

/// Only the committed records remain of transactions that ended long ago.
#[test]
fn markers_are_removed_after_the_delete_retention() {
    let mut harness = ModelHarness::new(1);
    for n in 0..200 {
        harness.write(Some(2 + n % 3));
        harness.end(2 + n % 3);
    }
    (0..20).for_each(|_| harness.write(None));
    let control = |harness: &mut ModelHarness| {
        let reader = harness.log().reader();
        let end = harness.log().log_end();
        let mut next = Offset::ZERO;
        let mut count = 0;
        while next < end {
            let read = reader.read(next, 10_000, end).unwrap();
            let batches = Batch::split(read.bytes, usize::MAX).unwrap();
            count += batches.iter().filter(|batch| batch.header().is_control).count();
            next = read.end;
        }
        count
    };
    let settings = |now_ms| CompactionSettings {
        now_ms: Some(now_ms),
        delete_retention: Duration::from_millis(RETENTION_MS as u64),
        buffer_bytes: 1 << 20,
        tombstones_below: Offset::MAX,
    };
    let compact = |harness: &mut ModelHarness, now_ms| {
        let end = harness.stable();
        let mut compactor = harness.log().compactor(end, settings(now_ms));
        loop {
            match compactor.step().unwrap().0 {
                CompactionStep::More => {}
                CompactionStep::Ready(compacted) => assert!(harness.log().install(*compacted).unwrap()),
                CompactionStep::Done(_) => return,
            }
        }
    };
    assert_eq!(control(&mut harness), 200);
    harness.is_compacted = true;
    // The first pass removes records; markers go in a later one, after the delete retention.
    for now_ms in [1_000, 1_000 + RETENTION_MS - 1] {
        compact(&mut harness, now_ms);
        harness.check();
        assert_eq!(control(&mut harness), 200);
    }
    compact(&mut harness, 10_000);
    compact(&mut harness, 20_000);
    harness.check();
    let left = control(&mut harness);
    assert!(left <= 12, "{left} markers are left");
    let removals = harness.log().reader().removals();
    let aborted = harness.log().reader().aborted(removals, Offset::ZERO, Offset::MAX).unwrap();
    assert!(aborted.len() <= left, "{} aborted transactions are known", aborted.len());
}

#[test]
fn no_transaction_stays_open_whose_marker_was_lost_below_the_logs_start() {
    let mut harness = ModelHarness::new(1);
    harness.write(Some(2));
    harness.sync();
    harness.end(2);
    let end = harness.log().log_end();
    harness.log().advance_log_start(end).unwrap();
    harness.log = None;
    let storage = harness.storage.crash(&mut harness.rng, CrashMode::LoseUnsynced);
    let input = RecoveryInput { recovery_point: Some(harness.persisted), ..RecoveryInput::default() };
    let log = Log::open(log_context(Arc::new(storage)), LogConfig::default(), input).unwrap();
    assert_eq!((log.log_start(), log.log_end(), log.first_unstable()), (end, end, None));
}

#[test]
fn a_boundary_is_the_last_offset_without_an_open_transaction() {
    for seed in 0..4 {
        let mut harness = ModelHarness::new(seed);
        for _ in 0..60 {
            let id = harness.rng.random_range(2..4);
            match harness.rng.random_range(0..4) {
                0 => harness.write(None),
                1 => harness.end(id),
                _ => harness.write(Some(id)),
            }
        }
        (2..4).for_each(|id| harness.end(id));
        harness.write(None);
        let search = harness.log().boundary_search();
        let mut expected = None;
        for (index, batch) in harness.batches.iter().enumerate() {
            if statuses(&harness.batches[..index]).1.is_empty() {
                expected = Some(batch.header().base_offset);
            }
            assert_eq!(search.last_up_to(batch.header().last_offset()).unwrap(), expected, "seed {seed}");
        }
    }
}

impl ModelHarness {
    fn begin_copy(&mut self) -> LogCopy {
        let staging = Path::new("/logs/future");
        if self.storage.exists(staging).unwrap() {
            self.storage.remove_dir_all(staging).unwrap();
        }
        self.storage.create_dir_all(staging).unwrap();
        let context = LogContext { dir: "/logs/copy".into(), ..log_context(Arc::new(self.storage.clone())) };
        LogCopy::new(self.log().reader(), context, staging.into())
    }

    /// Checks the finished copy, and continues with what a power cut leaves of it.
    fn adopt(&mut self, copy: LogCopy) {
        let source = self.log.take().unwrap();
        let copy = copy.finish(&source, self.now_ms).unwrap();
        assert_eq!((copy.epochs(), copy.first_unstable()), (source.epochs(), source.first_unstable()));
        assert_eq!(copy.compaction_reach(), source.compaction_reach());
        assert_eq!(copy.recovery_report(), &RecoveryReport::default(), "opening the copy reads no batches");
        self.persisted = copy.recovery_point();
        self.log = Some(copy);
        self.check();
        self.log = None;
        self.storage = self.storage.crash(&mut self.rng, CrashMode::LoseUnsynced);
        self.storage.remove_dir_all(Path::new(DIR)).unwrap();
        self.storage.rename(Path::new("/logs/copy"), Path::new(DIR)).unwrap();
        self.storage.sync_dir(Path::new("/logs")).unwrap();
        self.open(false);
        assert_eq!(self.log().log_end(), source.log_end());
        self.sync();
        self.check();
    }
}

#[test]
fn a_copy_follows_every_change_of_its_source() {
    for seed in 0..40 {
        let mut harness = ModelHarness::new(seed);
        let mut copy = harness.begin_copy();
        for _ in 0..150 {
            harness.step();
            if !copy.source().is_of_same_log(&harness.log().reader()) {
                copy = harness.begin_copy();
            }
            for _ in 0..harness.rng.random_range(0..8) {
                copy.step(300).unwrap();
            }
            if harness.rng.random_bool(0.08) {
                harness.adopt(copy);
                copy = harness.begin_copy();
            }
        }
    }
}
