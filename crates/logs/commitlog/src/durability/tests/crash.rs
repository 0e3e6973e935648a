//! Crashes at every point, in every way: acknowledged changes are there, in order, followed by nothing but
//! started ones.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::model_log::ModelLog;
use super::*;
use vltava_storage::CrashMode;

const PARTITIONS: u32 = 4;

fn fresh() -> MemoryStorage {
    let storage = MemoryStorage::new();
    storage.create_dir_all(Path::new("/log")).unwrap();
    storage.sync_dir(Path::new("/")).unwrap();
    storage
}

/// Takes each partition's frames out of a recovered journal.
fn take_frames(recovered: &mut RecoveredJournal) -> Vec<Vec<RecoveredFrame>> {
    (0..PARTITIONS).map(|index| recovered.take(partition(index)).unwrap()).collect()
}

fn replay(storage: &MemoryStorage, frames: &[Vec<RecoveredFrame>]) -> Vec<ModelLog> {
    (0..).zip(frames).map(|(index, frames)| ModelLog::open(storage, index, frames)).collect()
}

/// The logs that a restart would find.
fn recover(storage: &MemoryStorage) -> Vec<ModelLog> {
    replay(storage, &take_frames(&mut Journal::recover(storage, &dir()).unwrap()))
}

/// Restarts in the broker's order: the journal starts before its frames are applied.
fn restart(storage: &MemoryStorage) -> (Journal, Vec<ModelLog>) {
    let mut recovered = Journal::recover(storage, &dir()).unwrap();
    let frames = take_frames(&mut recovered);
    let options = JournalOptions { partition_bytes_max: 12 << 10, ..tiny() };
    let journal = Journal::start(Arc::new(storage.clone()), recovered, options, Arc::new(())).unwrap();
    let models = replay(storage, &frames);
    models.iter().for_each(ModelLog::sync);
    (journal, models)
}

/// One run of a process.
struct ProcessRun {
    /// The logs' content at its start.
    before: Vec<Vec<u32>>,
    /// The number of storage operations that its recovery took.
    recovered: usize,
    models: Vec<ModelLog>,
}

/// Runs random appends, small and large, and truncations, with a varying number in flight.
fn run_process(storage: &MemoryStorage, rng: &mut StdRng, steps: usize) -> ProcessRun {
    storage.record();
    let (journal, mut models) = restart(storage);
    let before = models.iter().map(|model| model.cells.clone()).collect();
    let recovered = storage.operations();
    let replay_done_at = rng.random_range(0..steps / 4);
    for step in 0..steps {
        if step == replay_done_at {
            journal.replay_done();
        }
        if step % 40 == 0 {
            journal.set_size_limit(if rng.random_bool(0.5) { u64::MAX } else { 0 });
        }
        if step % 30 >= 20 {
            journal.erase_older_than(Duration::ZERO, Instant::now());
        }
        let model = &mut models[rng.random_range(0..PARTITIONS) as usize];
        match rng.random_range(0..20) {
            0 if !model.cells.is_empty() => {
                flush(&journal);
                model.truncate(rng.random_range(0..model.cells.len() as u64), &journal);
            }
            1..6 => flush(&journal),
            kind => {
                let count = if kind == 6 { rng.random_range(180..400) } else { rng.random_range(1..80) };
                let (mut entries, done) = model.append(count);
                if rng.random_bool(0.2) {
                    // Mix in another partition's change.
                    entries.push(entry(90, EntryBody::StartOffset { to: Offset::new(step as u64) }));
                }
                journal.submit(entries, done).unwrap();
            }
        }
    }
    if rng.random_bool(0.2) {
        journal.close().unwrap()
    } else {
        drop(journal)
    }
    ProcessRun { before, recovered, models }
}

impl ProcessRun {
    /// Checks `found` against a crash of this run after `operations`.
    fn check(&self, operations: usize, found: &[ModelLog]) -> Result<(), String> {
        let mut logs = self.models.iter().zip(&self.before).zip(found);
        logs.try_for_each(|((model, before), found)| model.check(before, operations, &found.cells))
    }
}

/// Waits for all submissions in flight.
fn flush(journal: &Journal) {
    commit(journal, vec![]).unwrap();
}

#[test]
fn nothing_acknowledged_is_lost_at_any_crash_point() {
    let storage = fresh();
    let run = run_process(&storage, &mut StdRng::seed_from_u64(1), 90);
    for operations in 0..=storage.operations() {
        for mode in CrashMode::ALL {
            let survivor =
                storage.at(operations).survivor(&mut StdRng::seed_from_u64(operations as u64), mode);
            if let Err(wrong) = run.check(operations, &recover(&survivor)) {
                panic!("after {operations} operations, {mode:?}: {wrong}");
            }
        }
    }
}

/// Consecutive runs on the same disk, each ended by a crash, some during recovery.
#[test]
fn nothing_acknowledged_is_lost_in_repeated_crashes() {
    for seed in 0..6 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut storage = fresh();
        // The last run that completed its recovery, and where it crashed: its unacknowledged changes are
        // settled only once a later run has recovered.
        let mut last: Option<(ProcessRun, usize)> = None;
        for number in 0..12 {
            let run = run_process(&storage, &mut rng, 60);
            let mut end = (0, storage.clone());
            for _ in 0..6 {
                let operations = crash_point(&mut rng, run.recovered, storage.operations());
                let mode = CrashMode::ALL[rng.random_range(0..4)];
                let crash = rng.random();
                let survive = || storage.at(operations).survivor(&mut StdRng::seed_from_u64(crash), mode);
                let found = recover(&survive());
                let verdict = match &last {
                    Some((last, end)) if operations < run.recovered => last.check(*end, &found),
                    _ => run.check(operations, &found),
                };
                if let Err(wrong) = verdict {
                    panic!("seed {seed}, run {number}, after {operations} operations, {mode:?}: {wrong}");
                }
                end = (operations, survive());
            }
            if end.0 >= run.recovered {
                last = Some((run, end.0));
            }
            storage = end.1;
        }
    }
}

/// A killed process can leave a `Truncate` frame in the page cache alone. If its replay reached the disk and the frame
/// did not, the log would be shorter than the `Synced` frame before it says.
#[test]
fn a_replayed_truncation_does_not_outlive_its_frame() {
    let storage = fresh();
    storage.record();
    let (journal, mut models) = restart(&storage);
    journal.replay_done();
    let (entries, _) = models[0].append(300);
    commit(&journal, entries).unwrap();
    let synced = storage.operations();
    models[0].truncate(290, &journal);
    drop(journal);
    for killed_at in synced..=storage.operations() {
        let killed = storage.at(killed_at).survivor(&mut StdRng::seed_from_u64(0), CrashMode::Kill);
        killed.record();
        drop(restart(&killed));
        for cut_at in 0..=killed.operations() {
            for seed in 0..8 {
                let cut = killed.at(cut_at).survivor(&mut StdRng::seed_from_u64(seed), CrashMode::Reorder);
                let cells = recover(&cut)[0].cells.len();
                assert!(
                    matches!(cells, 290 | 300),
                    "seed {seed}, at {killed_at} and {cut_at}: {cells} cells"
                );
            }
        }
    }
}

/// A random crash point, often within recovery.
fn crash_point(rng: &mut StdRng, recovered: usize, total: usize) -> usize {
    if rng.random_bool(0.3) { rng.random_range(0..=recovered) } else { rng.random_range(0..=total) }
}
