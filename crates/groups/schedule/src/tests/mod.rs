//! A schedule on a log and a disk in memory, against a plain list of what waits.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use vltava_model::batch::{Batch, BatchBuilder, Compression, Record, RecordHeader};
use vltava_model::key_hash::partition_of_key;
use vltava_model::{LeaderEpoch, Offset, PartitionIndex, ProducerId, TopicId};
use vltava_storage::{CrashMode, MemoryStorage, Storage, create_dir_durably};

use super::*;

mod replacements;

const START_MS: i64 = 1_800_000_000_000;
const DIR: &str = "/log";
const SOURCE: PartitionIndex = PartitionIndex::new(4);

#[derive(Default)]
struct MemoryLog {
    batches: Vec<Batch>,
    start: Offset,
}

impl MemoryLog {
    fn end(&self) -> Offset {
        self.batches.last().map_or(Offset::ZERO, |last| last.header().end_offset())
    }
}

impl ScheduleLog for MemoryLog {
    type Error = Infallible;

    fn start(&self) -> Offset {
        self.start
    }

    fn read(&self, from: Offset, bytes_max: usize) -> Result<CommittedBatches, Infallible> {
        if from < self.start {
            return Ok(CommittedBatches { batches: Vec::new(), next: self.start });
        }
        let first = self.batches.partition_point(|batch| batch.header().end_offset() <= from);
        let batches: Vec<Batch> = self.batches[first..].iter().take(bytes_max.min(3)).cloned().collect();
        Ok(CommittedBatches { next: batches.last().unwrap().header().end_offset(), batches })
    }
}

/// A record to schedule.
#[derive(Clone, Default)]
struct Sent {
    key: Option<String>,
    value: Option<Vec<u8>>,
    headers: Vec<(&'static str, String)>,
}

fn due_at(due_ms: i64, key: Option<&str>) -> Sent {
    Sent {
        key: key.map(str::to_owned),
        value: Some(Vec::new()),
        headers: vec![("deliver-at", due_ms.to_string())],
    }
}

fn replacing(mut record: Sent) -> Sent {
    record.headers.push(("deliver-replace", String::new()));
    record
}

/// A leader, its log, the saved state and the target.
struct Partition {
    log: MemoryLog,
    disk: MemoryStorage,
    saved: ScheduleState,
    schedule: Schedule,
    epoch: u32,
    memory_max: usize,
    target: Target,
    /// What the target's partitions know of producers.
    appended: BTreeSet<(PartitionIndex, ProducerId, u16)>,
    delivered: Vec<(PartitionIndex, Record)>,
    producers: u64,
    now_ms: i64,
}

fn open(
    disk: &MemoryStorage,
    log: &MemoryLog,
    saved: &ScheduleState,
    epoch: u32,
) -> Result<Schedule, IndexError> {
    create_dir_durably(disk, Path::new(DIR)).unwrap();
    let files = IndexFiles { storage: Arc::new(disk.clone()), dir: DIR.into() };
    let end_of = |_| log.end();
    let leader = LeaderLog {
        partition: SOURCE,
        epoch: LeaderEpoch::new(epoch),
        end_of: &end_of,
        compacted_to: Offset::ZERO,
    };
    Schedule::open(files, saved.clone(), &leader, (log.start, u64::from(epoch) << 32))
}

impl Partition {
    fn new(memory_max: usize) -> Self {
        let (disk, log, saved) = (MemoryStorage::new(), MemoryLog::default(), ScheduleState::default());
        let mut schedule = open(&disk, &log, &saved, 0).unwrap();
        schedule.limit_memory(memory_max);
        let route = Route { topic: TopicId::new(9), partitions: 3, is_by_key: true };
        let target = Target { route, batch_bytes_max: 1000, needs_keys: false };
        let (appended, delivered) = Default::default();
        Self {
            log,
            disk,
            saved,
            schedule,
            epoch: 0,
            memory_max,
            target,
            appended,
            delivered,
            producers: 0,
            now_ms: START_MS,
        }
    }

    fn append(&mut self, records: &[Sent], compression: Compression) -> Offset {
        let (mut batch, base) = (BatchBuilder::new(compression), self.log.end());
        for (record, offset) in records.iter().zip(base.get()..) {
            let all = record.headers.iter().cloned().chain([("id", offset.to_string())]);
            let headers: Vec<_> =
                all.map(|(name, value)| RecordHeader::new(name, Some(value.into()))).collect();
            batch
                .append(0, record.key.as_deref().map(str::as_bytes), record.value.as_deref(), &headers)
                .unwrap();
        }
        let batch = batch.build_batch().with_due_time(self.now_ms, self.now_ms + 50);
        self.log.batches.push(batch.with_position(base, LeaderEpoch::new(self.epoch)));
        base
    }

    fn change_leader(&mut self, disk: MemoryStorage) {
        self.epoch += 1;
        self.schedule = open(&disk, &self.log, &self.saved, self.epoch).unwrap();
        self.schedule.limit_memory(self.memory_max);
        self.disk = disk;
        self.save();
    }

    fn save(&mut self) {
        self.saved = self.schedule.state().clone();
    }

    fn index(&mut self) -> Summary {
        while !self.schedule.index_log(&self.log, self.log.end()).unwrap() {}
        self.schedule.maintain().unwrap()
    }

    /// Saves the next step, and returns its batches.
    fn next_step(&mut self) -> Option<StepBatches> {
        if self.schedule.state().step.is_some() {
            return Some(self.schedule.repeat_step(&self.log, self.now_ms).unwrap());
        }
        if !self.schedule.has_due(&self.target, self.now_ms) {
            return None;
        }
        if self.schedule.needs_producer() {
            self.producers += 1;
            self.schedule.set_producer(ProducerId::new(self.producers));
        }
        let batches = self.schedule.begin_step(&self.log, &self.target, (self.now_ms, self.now_ms)).unwrap();
        self.save();
        Some(batches)
    }

    fn send(&mut self, batches: &[(PartitionIndex, Batch)]) {
        for (partition, batch) in batches {
            let stamp = batch.header().producer().unwrap();
            if self.appended.insert((*partition, stamp.id, stamp.epoch.get())) {
                self.delivered.extend(batch.records().unwrap().map(|record| (*partition, record.unwrap())));
            }
        }
    }

    /// Returns the offsets of the records that it has delivered.
    fn deliver(&mut self) -> Vec<u64> {
        let before = self.delivered.len();
        self.index();
        while let Some(step) = self.next_step() {
            assert!(step.batches.iter().all(|(_, batch)| batch.bytes().len() <= self.target.batch_bytes_max));
            self.send(&step.batches);
            self.schedule.end_step();
        }
        self.delivered[before..].iter().map(|(_, record)| number(record, "id")).collect()
    }

    fn run_files(&self) -> Vec<String> {
        self.disk
            .list(Path::new(DIR))
            .unwrap()
            .into_iter()
            .filter(|name| name.starts_with("schedule-run"))
            .collect()
    }
}

fn number<T: std::str::FromStr<Err: std::fmt::Debug>>(record: &Record, name: &str) -> T {
    let header = record.headers.iter().find(|header| header.key == name).unwrap();
    std::str::from_utf8(header.value.as_deref().unwrap()).unwrap().parse().unwrap()
}

/// Records with any due times and keys, leaders that die at any point, indexes that are lost, and merges in between.
fn simulate(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut it = Partition::new(*[4, 16, 300].choose(&mut random).unwrap());
    // By offset: the due time and the key.
    let mut waiting: BTreeMap<u64, (i64, Option<String>)> = BTreeMap::new();
    let mut merge = None;
    for _ in 0..150 {
        it.now_ms += random.random_range(-10..60);
        for _ in 0..random.random_range(0..3) {
            let mut records = Vec::new();
            for offset in (it.log.end().get()..).take(random.random_range(1..12)) {
                let key = random.random_ratio(3, 4).then(|| format!("k{}", random.random_range(0..40)));
                let due_ms = it.now_ms
                    + *[-500, 0, 200, 5000, 1 << 40].choose(&mut random).unwrap() / random.random_range(1..9);
                let mut record = Sent {
                    value: Some(vec![7; random.random_range(0..200)]),
                    ..due_at(due_ms, key.as_deref())
                };
                if key.is_some() && random.random_ratio(1, 6) {
                    waiting.retain(|_, (_, other)| *other != key);
                    record = replacing(Sent { value: record.value.filter(|_| random.random()), ..record });
                }
                waiting.extend(record.value.is_some().then_some((offset, (due_ms, key))));
                records.push(record);
            }
            it.append(&records, *[Compression::None, Compression::Lz4].choose(&mut random).unwrap());
        }
        if random.random_ratio(1, 40) {
            it.log.start = Offset::new(random.random_range(it.log.start.get()..=it.log.end().get()));
            waiting = waiting.split_off(&it.log.start.get());
        }
        let summary = it.index();
        let due = || waiting.values().map(|(due_ms, _)| *due_ms);
        let expected = (waiting.len() as u64, due().min(), due().max());
        assert_eq!((summary.waiting, summary.next_due_ms, summary.last_due_ms), expected, "seed {seed}");
        let needed_from = it.schedule.state().needed_from().get();
        assert!(
            waiting.keys().all(|offset| *offset >= needed_from),
            "seed {seed}: retention would delete what waits"
        );
        if random.random() {
            merge.take().into_iter().for_each(|merged| it.schedule.end_merge(merged));
            merge = it.schedule.begin_merge().map(|merge| merge.run().unwrap());
        }
        let before = it.delivered.len();
        while let Some(step) = it.next_step() {
            assert!(it.saved.progress.marks().len() <= 3, "seed {seed}: {:?}", it.saved.progress);
            let is_lost = random.random_ratio(1, 15);
            let sent = if is_lost { random.random_range(0..=step.batches.len()) } else { step.batches.len() };
            it.send(&step.batches[..sent]);
            if is_lost {
                let mode = *CrashMode::ALL.choose(&mut random).unwrap();
                let disk =
                    if random.random() { it.disk.survivor(&mut random, mode) } else { MemoryStorage::new() };
                merge = None;
                it.change_leader(disk);
                it.index();
            } else {
                it.schedule.end_step();
            }
        }
        for (partition, record) in &it.delivered[before..] {
            let offset: u64 = number(record, "id");
            let (due_ms, key) =
                waiting.remove(&offset).unwrap_or_else(|| panic!("seed {seed}: {offset} does not wait"));
            assert!(
                due_ms <= it.now_ms && due_ms == number::<i64>(record, "delivered-at"),
                "seed {seed}: {offset}"
            );
            assert_eq!(
                *partition,
                key.map_or(PartitionIndex::new(1), |key| partition_of_key(key.as_bytes(), 3))
            );
        }
        assert!(
            waiting.values().all(|(due_ms, _)| *due_ms > it.now_ms),
            "seed {seed}: a due record is skipped"
        );
        for batch in &it.log.batches {
            let check = |record: vltava_model::batch::RecordView<'_>| {
                let is_finished = it.saved.is_finished(
                    batch.header(),
                    record.offset,
                    Timing::of(batch.header(), &record).unwrap(),
                );
                assert!(
                    !(is_finished && waiting.contains_key(&record.offset.get())),
                    "seed {seed}: the cleaner removes what waits"
                );
            };
            if random.random_ratio(1, 20) {
                batch.visit(check).unwrap();
            }
        }
    }
}

/// For `cargo xtask mutants`.
fn plant_bug() {
    vltava_model::seeded::plant(std::env::var(vltava_model::seeded::VARIABLE).ok().as_deref()).unwrap();
}

#[test]
fn every_record_is_delivered_once_when_it_is_due() {
    plant_bug();
    (0..25).for_each(simulate);
}

#[test]
fn a_copy_has_the_record_without_the_headers_that_delay_it() {
    plant_bug();
    let mut it = Partition::new(100);
    let headers = [
        ("deliver-after", "1s"),
        ("trace", "a"),
        ("deliver-replace", ""),
        ("delivered-at", "5"),
        ("trace", "b"),
    ];
    let headers = headers.map(|(name, value)| (name, value.to_owned())).into();
    it.append(
        &[Sent { key: Some("k".into()), value: Some(b"v".into()), headers }, Sent::default()],
        Compression::Zstd,
    );
    it.now_ms = START_MS + 49;
    assert!(it.deliver().is_empty());
    it.now_ms = START_MS + 50;
    assert_eq!(it.deliver(), [1], "the batch's default");
    it.now_ms = START_MS + 1007;
    assert_eq!(it.deliver(), [0]);

    let (_, copy) = &it.delivered[1];
    assert_eq!(
        (copy.key.as_deref(), copy.value.as_deref(), copy.timestamp_ms),
        (Some(&b"k"[..]), Some(&b"v"[..]), it.now_ms)
    );
    let header = |it: &RecordHeader| format!("{}={}", it.key, it.value.as_deref().unwrap().escape_ascii());
    assert_eq!(
        copy.headers.iter().map(header).collect::<Vec<_>>(),
        ["trace=a", "trace=b", "id=0", "delivered-at=1800000001000"]
    );
}

#[test]
fn a_refused_record_holds_up_no_other_and_goes_when_the_target_takes_it() {
    plant_bug();
    let mut it = Partition::new(100);
    it.target.route.partitions = 1;
    it.target.needs_keys = true;
    let large = Sent { value: Some(vec![1; 5000]), ..due_at(0, Some("k")) };
    it.append(&[due_at(0, None), large.clone(), due_at(0, Some("small"))], Compression::None);
    it.append(&[Sent { key: Some("compressed".to_owned()), ..large }], Compression::Lz4);
    assert_eq!(it.deliver(), [2, 3], "the last one fits since it is compressed");
    let summary = it.index();
    assert_eq!((summary.waiting, summary.refused, summary.refusal), (0, 2, Some(RefusalCause::TooLarge)));
    it.save();
    assert_eq!(it.saved.needed_from(), Offset::ZERO);

    it.change_leader(MemoryStorage::new());
    assert!(it.deliver().is_empty());
    it.target.batch_bytes_max = 10_000;
    assert_eq!(it.deliver(), [1]);
    it.target.needs_keys = false;
    assert_eq!(it.deliver(), [0]);
    assert_eq!((it.index().refused, it.schedule.state().needed_from()), (0, Offset::new(4)));
}

#[test]
fn records_from_before_deliver_to_are_not_delivered() {
    let mut it = Partition::new(100);
    it.append(&[due_at(0, None)], Compression::None);
    it.log.batches[0] = it.log.batches[0].clone().with_append_time(5);
    it.append(&[due_at(0, None)], Compression::None);
    assert_eq!(it.deliver(), [1]);
}

#[test]
fn records_that_take_the_offsets_of_lost_ones_are_delivered() {
    let mut it = Partition::new(100);
    it.append(&[due_at(0, None)], Compression::None);
    it.append(&[due_at(START_MS, None)], Compression::None);
    assert_eq!(it.deliver(), [0, 1]);
    it.index();
    it.save();
    let before = it.saved.clone();

    it.log.batches.pop();
    it.change_leader(it.disk.clone());
    it.append(&[due_at(0, None)], Compression::None);
    let timing = Timing { due_ms: 0, effect: Effect::Add };
    assert!(
        !before.is_finished(it.log.batches[1].header(), Offset::new(1), timing),
        "not by an older state either"
    );
    assert_eq!(it.deliver(), [1]);
}

#[test]
fn runs_stay_few_and_go_with_their_records() {
    let mut it = Partition::new(50);
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..400 {
        let record =
            |_| due_at(START_MS + random.random_range(1..1000), Some(&random.random::<u64>().to_string()));
        it.append(&(0..50).map(record).collect::<Vec<_>>(), Compression::None);
        it.index();
        while let Some(merge) = it.schedule.begin_merge() {
            it.schedule.end_merge(merge.run().unwrap());
        }
    }
    assert_eq!(it.index().waiting, 20_000);
    assert!((2..30).contains(&it.run_files().len()), "{:?}", it.run_files());

    // Without the log, which a restart does not read again.
    let batches = std::mem::take(&mut it.log.batches);
    it.log.batches.extend(batches.last().cloned());
    it.change_leader(it.disk.clone());
    assert_eq!(it.index().waiting, 20_000);

    (it.log.batches, it.now_ms, it.target.batch_bytes_max) = (batches, START_MS + 1000, 1 << 20);
    assert_eq!(it.deliver().into_iter().collect::<BTreeSet<_>>().len(), 20_000);
    assert_eq!((it.index().waiting, it.run_files()), (0, Vec::new()));
}

#[test]
fn a_key_with_more_records_than_memory_has_room_for_is_cancelled() {
    let mut it = Partition::new(8);
    it.append(&vec![due_at(START_MS + 10, Some("k")); 500], Compression::None);
    it.append(&[due_at(START_MS + 5, Some("other"))], Compression::None);
    it.append(&[replacing(Sent { value: None, ..due_at(0, Some("k")) })], Compression::None);
    let summary = it.index();
    assert_eq!((summary.waiting, summary.last_due_ms), (1, Some(START_MS + 5)));
    it.now_ms += 10;
    assert_eq!(it.deliver(), [500]);
}

#[test]
fn any_damage_of_the_index_is_noticed() {
    let mut it = Partition::new(8);
    it.append(&vec![due_at(START_MS + 10, None); 300], Compression::None);
    it.index();
    for name in it.disk.list(Path::new(DIR)).unwrap() {
        let path = Path::new(DIR).join(&name);
        for position in (0..it.disk.open(&path).unwrap().len().unwrap()).step_by(37) {
            it.disk.flip_bit(&path, position, 3);
            let opened = open(&it.disk, &it.log, &it.saved, 1);
            assert!(matches!(opened, Err(IndexError::Damaged(_))), "{name} at {position}");
            it.disk.flip_bit(&path, position, 3);
        }
    }
}

#[test]
fn a_cancellation_is_needed_until_the_index_on_disk_has_it() {
    let cancel = |key| replacing(Sent { value: None, ..due_at(0, Some(key)) });
    let mut it = Partition::new(100);
    it.append(&[due_at(START_MS + 10, Some("written")), due_at(START_MS + 10, None)], Compression::None);
    it.index();
    it.append(&[due_at(START_MS + 10, Some("in memory")), cancel("in memory")], Compression::None);
    let needed = it.append(&[cancel("written")], Compression::None);
    it.append(&[due_at(START_MS + 10, None)], Compression::None);
    assert_eq!((it.index().waiting, it.schedule.replacements_needed_from()), (2, needed));

    // As if the cleaner had removed all that it may.
    it.log.batches.remove(1);
    it.change_leader(it.disk.clone());
    assert_eq!((it.index().waiting, it.schedule.replacements_needed_from()), (2, it.log.end()));
}
