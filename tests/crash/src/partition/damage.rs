//! Corrupts the files of a log directory: either all acknowledged data is recovered, or the damage is
//! reported.

use std::path::{Path, PathBuf};

use vltava_storage::MemoryStorage;

use super::process::{Assignment, AuditError, DIR, Process, Setup, audit, catch_panic, empty_disk};
use super::workload::{Ending, Workload};
use crate::count::{Counts, Outcome};
use crate::random::Random;
use crate::{corrupt, threads};

/// File name suffixes that a template must have for every kind of file to be corrupted.
const FILE_SUFFIXES: &[&str] = &[
    ".log",
    ".check",
    ".index",
    ".timeindex",
    ".snapshot",
    ".journal",
    "log-state",
    "leader-epoch-checkpoint",
    "recovery-point-offset-checkpoint",
    "high-watermark-checkpoint",
    "vltava.meta",
];

/// An intact log directory, copied for each trial.
struct Template {
    workload: Workload,
    files: Vec<PathBuf>,
}

impl Template {
    fn new(mut random: Random, setup: Setup, calls: usize, ending: Ending) -> Self {
        let workload =
            Workload::generate(empty_disk(), setup, Assignment::default(), (0, calls, ending), &mut random)
                .expect("a log directory opens on an empty disk");
        let files = corrupt::files_below(&workload.storage, Path::new(DIR));
        Self { workload, files }
    }

    /// A small directory that has a file of every kind.
    fn with_all_file_kinds(seed: u64, ending: Ending) -> Self {
        for number in 0.. {
            let random = Random::for_case(seed ^ 0xb175, number);
            let setup = Setup { journal_file_bytes: 8192, journal_max_bytes: 0, segment_bytes: 500 };
            let template = Self::new(random, setup, 30, ending);
            let has = |kind: &&str| template.files.iter().any(|path| path.to_string_lossy().ends_with(*kind));
            if FILE_SUFFIXES.iter().all(has) {
                return template;
            }
        }
        unreachable!("the range of seeds is unbounded")
    }

    fn copy(&self) -> MemoryStorage {
        corrupt::copy(&self.workload.storage)
    }

    /// Starts a broker on the damaged disk and classifies the result.
    fn judge(&self, damaged: &MemoryStorage, seed: u64) -> Outcome {
        threads::enter(seed);
        let judged = catch_panic(|| self.judge_started(damaged));
        judged.unwrap_or_else(Outcome::Lost)
    }

    fn judge_started(&self, damaged: &MemoryStorage) -> Outcome {
        let workload = &self.workload;
        let operations = self.workload.storage.operations();
        let process = match Process::start(damaged, workload.setup, &workload.assignment(operations)) {
            Ok(process) => process,
            Err(why) => return Outcome::Refused(why),
        };
        if process.directory != workload.directory {
            return Outcome::Lost("the directory has another identity".to_owned());
        }
        if process.clean_shutdown_epoch.is_some_and(|marker_epoch| {
            workload.clean_shutdown.is_none_or(|clean_shutdown| clean_shutdown.epoch != marker_epoch)
        }) {
            return Outcome::Lost("there is a clean shutdown marker without a clean shutdown".to_owned());
        }
        let mut outcome = Outcome::Exact;
        for history in &workload.histories {
            let partition = history.partition;
            if let Some(why) = process.refused.get(&partition) {
                outcome = Outcome::Refused(why.clone());
                continue;
            }
            let Some(log) = process.logs.get(&partition) else { continue };
            let found = match audit(log) {
                Ok(found) => found,
                Err(AuditError::Damaged(what)) => {
                    outcome = Outcome::Refused(what);
                    continue;
                }
                Err(AuditError::Inconsistent(what)) => return Outcome::Lost(format!("{partition}: {what}")),
            };
            if let lost @ Outcome::Lost(_) = history.judge(operations, &found) {
                return lost;
            }
        }
        outcome
    }
}

/// Bits of a segment's first batch that its CRC does not cover: one in the base offset, one in the leader
/// epoch.
const BITS_OUTSIDE_CRC: [u64; 2] = [8 * 7 + 1, 8 * 15 + 1];

/// Flips every `stride`th bit and [`BITS_OUTSIDE_CRC`] of each file, one at a time, in two small directories:
/// one shut down cleanly, one whose process was killed.
pub fn every_bit(seed: u64, stride: usize, only: Option<u64>) -> Counts {
    let mut counts = Counts::default();
    let mut number = 0;
    for ending in [Ending::Clean, Ending::Settled] {
        let template = Template::with_all_file_kinds(seed, ending);
        for path in &template.files {
            let length = corrupt::length(&template.workload.storage, path) * 8;
            let is_segment = path.extension().is_some_and(|extension| extension == "log");
            let beside = BITS_OUTSIDE_CRC.into_iter().filter(|bit| is_segment && *bit < length);
            for bit in (0..length).step_by(stride).chain(beside) {
                number += 1;
                if only.is_some_and(|only| only != number) {
                    continue;
                }
                let damaged = template.copy();
                damaged.flip_bit(path, bit / 8, (bit % 8) as u8);
                let outcome = template.judge(&damaged, bit);
                counts.add(outcome, only.is_some(), || {
                    format!("run {number}, {ending:?}, {} bit {bit}", path.display())
                });
            }
        }
    }
    counts
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Corruption {
    /// One corruption of any kind.
    One,
    /// 2 to 17 bits are flipped, anywhere.
    ManyBits,
}

/// How the process ended before the corruption.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LastShutdown {
    Clean,
    /// Killed with no writes in flight.
    Killed,
}

const TRIALS_PER_TEMPLATE: u64 = 50;

/// Applies random corruption to larger directories.
pub fn damage(
    seed: u64,
    trials: u64,
    (corruption, shutdown): (Corruption, LastShutdown),
    only: Option<u64>,
) -> Counts {
    let mut counts = Counts::default();
    let mut template: Option<(u64, Template)> = None;
    for trial in only.map_or(0..trials, |only| only..only + 1) {
        let number = trial / TRIALS_PER_TEMPLATE;
        if template.as_ref().is_none_or(|(of, _)| *of != number) {
            let mut random = Random::for_case(seed ^ 0xda3a, number);
            let ending = match shutdown {
                LastShutdown::Clean => Ending::Clean,
                LastShutdown::Killed if number.is_multiple_of(2) => Ending::BeforeMaintenance,
                LastShutdown::Killed => Ending::Settled,
            };
            let setup = Setup::random(&mut random);
            let calls = 40 + random.below(80) as usize;
            template = Some((number, Template::new(random, setup, calls, ending)));
        }
        let (_, template) = template.as_ref().expect("it was just made");
        let mut random = Random::for_case(seed ^ 0x7a1a, trial);
        let damaged = template.copy();
        let description = match corruption {
            Corruption::One => corrupt::any(&damaged, &template.files, &mut random),
            Corruption::ManyBits => (0..2 + random.below(16))
                .map(|_| corrupt::flip(&damaged, &template.files, &mut random))
                .collect(),
        };
        let outcome = template.judge(&damaged, random.below(u64::MAX));
        counts.add(outcome, only.is_some(), || format!("run {trial}, {description}"));
        if only.is_some() {
            counts.samples.extend(super::trials::trace(&template.workload));
        }
    }
    counts
}
