//! The write-ahead log on an in-memory disk: crashes after every write, sync and directory change, and
//! corruption.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rand::SeedableRng;
use rand::rngs::StdRng;
use vltava_raft_store::{MetaLog, OpenError, WalLog, WalOptions};
use vltava_storage::{CrashMode, MemoryStorage, Storage};

use super::script::{LogState, Sizes, entry, step};
use crate::corrupt;
use crate::count::{Counts, Outcome};
use crate::random::Random;

const DIR: &str = "/raft";
/// Some groups fit into a slot, some do not, and a few need a file of their own.
const SIZES: Sizes = Sizes { usual: 400, large: 3_000 };

fn empty() -> MemoryStorage {
    let storage = MemoryStorage::new();
    storage.create_dir_all(Path::new(DIR)).expect("in-memory directories can be created");
    storage.sync_dir(Path::new("/")).expect("in-memory syncs succeed");
    storage
}

fn open(storage: &MemoryStorage, options: WalOptions) -> Result<WalLog, OpenError> {
    WalLog::open(Arc::new(storage.clone()), Path::new(DIR), options)
}

/// Random sizes, small enough that a few dozen calls reach every edge case.
fn options(random: &mut Random) -> WalOptions {
    WalOptions {
        file_bytes: 12_288 + 4096 * random.below(4),
        slot_bytes: [512, 1024, 4096][random.below(3) as usize],
        log_id: random.below(u64::MAX),
    }
}

/// One run of a process, with the states that it acknowledged.
struct Workload {
    storage: MemoryStorage,
    options: WalOptions,
    /// Each state with the number of disk operations after which it was acknowledged. The first is the
    /// initial state.
    acknowledged: Vec<(usize, LogState)>,
}

fn generate(seed: u64, calls: usize) -> Workload {
    let mut random = Random(seed);
    let options = options(&mut random);
    generate_on(empty(), options, &mut random, calls).expect("a log opens on an empty disk")
}

/// Runs on a disk that may already hold a log. Fails if the log refuses to open.
fn generate_on(
    storage: MemoryStorage,
    options: WalOptions,
    random: &mut Random,
    calls: usize,
) -> Result<Workload, String> {
    storage.record();
    let mut log = open(&storage, options).map_err(|e| e.to_string())?;
    let mut acknowledged = vec![(0, read_state(&log)), (storage.operations(), read_state(&log))];
    for _ in 0..calls {
        step(&mut log, random, SIZES).expect("calls succeed on a disk without faults");
        acknowledged.push((storage.operations(), read_state(&log)));
    }
    Ok(Workload { storage, options, acknowledged })
}

fn read_state(log: &WalLog) -> LogState {
    LogState::of(log).expect("a disk without faults reads")
}

impl Workload {
    /// Classifies the state found after a crash at time `operations`.
    fn judge(&self, operations: usize, found: Result<LogState, String>) -> Outcome {
        let found = match found {
            Ok(found) => found,
            Err(why) => return Outcome::Refused(why),
        };
        let at = self.acknowledged.iter().rposition(|(done, _)| *done <= operations).unwrap_or(0);
        if found == self.acknowledged[at].1 {
            return Outcome::Exact;
        }
        match self.acknowledged.get(at + 1) {
            Some((_, next)) if found == *next => Outcome::Ahead,
            _ => {
                Outcome::Lost(format!("{} instead of {}", found.summary(), self.acknowledged[at].1.summary()))
            }
        }
    }
}

/// Reopens a crashed log, appends, and crashes again: the append must survive. Returns the state at the first
/// reopening.
fn append_and_crash_again(
    survivor: &MemoryStorage,
    options: WalOptions,
    rng: &mut StdRng,
) -> Result<LogState, String> {
    let mut log = open(survivor, options).map_err(|e| e.to_string())?;
    let found = LogState::of(&log).map_err(|e| format!("it does not read: {e}"))?;
    let next = log.bounds().last.map_or(0, |last| last.index + 1);
    log.append(&[entry(1 << 40, next, 100)]).map_err(|e| format!("the next append fails: {e}"))?;
    let expected = read_state(&log);
    let again = survivor.survivor(rng, CrashMode::Tear);
    drop(log);
    let log = open(&again, options).map_err(|e| format!("after a second crash: {e}"))?;
    if LogState::of(&log).is_ok_and(|found| found == expected) {
        Ok(found)
    } else {
        Err("LOST: after a second crash".into())
    }
}

/// Reclassifies a refusal as a loss if the second crash lost data.
fn reclassify_loss(outcome: Outcome) -> Outcome {
    match outcome {
        Outcome::Refused(why) if why.starts_with("LOST") => Outcome::Lost(why),
        other => other,
    }
}

/// Crashes runs after every operation, in every mode, until `states` states are checked.
pub fn crashes(seed: u64, states: u64) -> Counts {
    let mut counts = Counts::default();
    for run in 0.. {
        let workload = generate(seed.wrapping_mul(1_000_003).wrapping_add(run), 40);
        for operations in 0..=workload.storage.operations() {
            let past = workload.storage.at(operations);
            for (mode, times) in [
                (CrashMode::Kill, 1),
                (CrashMode::LoseUnsynced, 1),
                (CrashMode::Reorder, 2),
                (CrashMode::Tear, 4),
            ] {
                for time in 0..times {
                    if counts.tried >= states {
                        return counts;
                    }
                    let mut rng = StdRng::seed_from_u64(seed ^ (operations as u64) << 8 ^ time);
                    let survivor = past.survivor(&mut rng, mode);
                    let found = append_and_crash_again(&survivor, workload.options, &mut rng);
                    let outcome = reclassify_loss(workload.judge(operations, found));
                    counts
                        .add(outcome, true, || format!("run {run}, operation {operations}, {mode:?} {time}"));
                }
            }
        }
    }
    counts
}

/// Crashes a run, and crashes again while the log opens.
pub fn crashes_at_start(seed: u64, states: u64) -> Counts {
    let mut counts = Counts::default();
    let mut random = Random(seed);
    for run in 0.. {
        let workload = generate(seed.wrapping_mul(1_000_003).wrapping_add(run), 40);
        for _ in 0..40 {
            let operations = random.below(workload.storage.operations() as u64 + 1) as usize;
            let mut rng = StdRng::seed_from_u64(random.below(u64::MAX));
            let survivor = workload.storage.at(operations).survivor(&mut rng, CrashMode::Tear);
            survivor.record();
            drop(open(&survivor, workload.options));
            for start in 0..=survivor.operations() {
                for mode in [CrashMode::LoseUnsynced, CrashMode::Reorder, CrashMode::Tear] {
                    if counts.tried >= states {
                        return counts;
                    }
                    let again = survivor.at(start).survivor(&mut rng, mode);
                    let outcome = reclassify_loss(
                        workload
                            .judge(operations, append_and_crash_again(&again, workload.options, &mut rng)),
                    );
                    counts.add(outcome, true, || {
                        format!("run {run}, operations {operations} and {start}, {mode:?}")
                    });
                }
            }
        }
    }
    counts
}

/// Runs successive processes on one disk, each ended by a crash.
pub fn repeated_crashes(seed: u64, states: u64) -> Counts {
    let mut counts = Counts::default();
    for run in 0.. {
        let mut random = Random(seed.wrapping_mul(1_000_003).wrapping_add(run));
        let options = options(&mut random);
        let mut storage = empty();
        for number in 0..25 {
            if counts.tried >= states {
                return counts;
            }
            let workload = match generate_on(storage, options, &mut random, 1 + number % 8) {
                Ok(workload) => workload,
                Err(why) => {
                    counts.add(Outcome::Refused(why), true, || format!("run {run}, process {number}"));
                    break;
                }
            };
            // Crashes during startup are judged by the previous process's history: `crashes_at_start` covers
            // them.
            let from = workload.acknowledged[1].0;
            let to = workload.storage.operations();
            let operations = from + random.below((to - from) as u64 + 1) as usize;
            let mut rng = StdRng::seed_from_u64(random.below(u64::MAX));
            let mode = if random.below(4) == 0 { CrashMode::Reorder } else { CrashMode::Tear };
            let survivor = workload.storage.at(operations).survivor(&mut rng, mode);
            let found = open(&corrupt::copy(&survivor), options)
                .map_err(|e| e.to_string())
                .map(|log| read_state(&log));
            let outcome = workload.judge(operations, found);
            counts.add(outcome, true, || {
                format!("run {run}, process {number}, operation {operations}, {mode:?}")
            });
            storage = survivor;
        }
    }
    counts
}

/// A cleanly closed log and its acknowledged state.
fn closed_log(seed: u64, calls: usize, options: WalOptions) -> (MemoryStorage, LogState) {
    let storage = empty();
    let mut log = open(&storage, options).expect("a log opens on an empty disk");
    let mut random = Random(seed);
    for _ in 0..calls {
        step(&mut log, &mut random, SIZES).expect("calls succeed on a disk without faults");
    }
    let state = read_state(&log);
    (storage, state)
}

fn files(storage: &MemoryStorage) -> Vec<PathBuf> {
    let wal = Path::new(DIR).join("wal");
    let names = storage.list(&wal).expect("the log is there");
    names.into_iter().map(|name| wal.join(name)).chain([Path::new(DIR).join("wal.origin")]).collect()
}

/// Opens a damaged log, which must either hold all that was acknowledged or refuse.
fn judge_damaged(storage: &MemoryStorage, options: WalOptions, acknowledged: &LogState) -> Outcome {
    match open(storage, options) {
        Err(OpenError::Damaged { what, .. }) => Outcome::Refused(what),
        Err(other) => Outcome::Lost(format!("not reported as damage: {other}")),
        Ok(log) => match LogState::of(&log) {
            Ok(found) if found == *acknowledged => Outcome::Exact,
            Ok(found) => Outcome::Lost(format!("{} instead of {}", found.summary(), acknowledged.summary())),
            Err(error) => Outcome::Lost(format!("it opens, but reads fail: {error}")),
        },
    }
}

/// Flips every `stride`th bit of every file of a few small logs, one at a time.
pub fn every_bit(seed: u64, stride: usize) -> Counts {
    let mut counts = Counts::default();
    for (calls, options) in [
        (6, WalOptions { file_bytes: 12_288, slot_bytes: 512, log_id: 3 }),
        (40, WalOptions { file_bytes: 16_384, slot_bytes: 1024, log_id: 4 }),
    ] {
        let (storage, acknowledged) = closed_log(seed, calls, options);
        for path in files(&storage) {
            for bit in (0..corrupt::length(&storage, &path) * 8).step_by(stride) {
                let damaged = corrupt::copy(&storage);
                damaged.flip_bit(&path, bit / 8, (bit % 8) as u8);
                let outcome = judge_damaged(&damaged, options, &acknowledged);
                counts.add(outcome, false, || format!("{calls} calls, {} bit {bit}", path.display()));
            }
        }
    }
    counts
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Corruption {
    /// One corruption of any kind.
    One,
    /// 2 to 17 bits are flipped, anywhere.
    ManyBits,
}

/// Applies random corruption to larger logs.
pub fn damage(seed: u64, trials: u64, corruption: Corruption) -> Counts {
    let mut counts = Counts::default();
    let mut random = Random(seed);
    let mut template = None;
    for trial in 0..trials {
        if trial % 100 == 0 {
            let options = WalOptions { file_bytes: 65_536, ..options(&mut random) };
            let (storage, acknowledged) =
                closed_log(random.below(u64::MAX), 100 + random.below(300) as usize, options);
            template = Some((storage, acknowledged, options));
        }
        let (storage, acknowledged, options) =
            template.as_ref().expect("there is one from the first trial on");
        let damaged = corrupt::copy(storage);
        let done = match corruption {
            Corruption::One => corrupt::any(&damaged, &files(&damaged), &mut random),
            Corruption::ManyBits => (0..2 + random.below(16))
                .map(|_| corrupt::flip(&damaged, &files(&damaged), &mut random))
                .collect(),
        };
        let outcome = judge_damaged(&damaged, *options, acknowledged);
        counts.add(outcome, false, || format!("trial {trial}: {done}"));
    }
    counts
}
