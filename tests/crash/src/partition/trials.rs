//! Crash trials: after every disk operation in every crash mode, during startup, and repeatedly on one disk.

use rand::SeedableRng;
use rand::rngs::StdRng;
use vltava_commitlog::durability::{EntryBody, JournalEntry};
use vltava_model::batch::{Batch, BatchBuilder, Compression};
use vltava_model::{BrokerEpoch, LeaderEpoch, Offset};
use vltava_storage::{CrashMode, MemoryStorage};

use super::history::Content;
use super::process::{Assignment, AuditError, NOW_MS, Process, Setup, audit, catch_panic, empty_disk};
use super::workload::{Ending, Workload};
use crate::count::{Counts, Outcome};
use crate::random::Random;
use crate::{corrupt, threads};

/// The length of a run that is crashed at every operation.
const CALLS: usize = 40;

/// Run number `run` of a seed.
fn generate(seed: u64, run: u64) -> Workload {
    let mut random = Random::for_case(seed, run);
    let setup = Setup::random(&mut random);
    Workload::generate(empty_disk(), setup, Assignment::default(), (0, CALLS, Ending::Any), &mut random)
        .expect("a log directory opens on an empty disk")
}

/// The calls of a run, each with the number of disk operations before it.
pub fn explain(seed: u64, run: u64) -> Vec<String> {
    trace(&generate(seed, run)).collect()
}

pub(super) fn trace(workload: &Workload) -> impl Iterator<Item = String> {
    let setup = format!("{:?}, {} to {}", workload.setup, workload.started, workload.storage.operations());
    let script = workload.script.iter().map(|(when, what)| format!("{when:>6}  {what}"));
    std::iter::once(setup).chain(script)
}

/// The run numbers to try: one, or all.
fn runs(only: Option<u64>) -> std::ops::Range<u64> {
    only.map_or(0..u64::MAX, |run| run..run + 1)
}

/// Crashes runs after every operation, in every mode, until `states` states are checked.
pub fn crashes(seed: u64, states: u64, only: Option<u64>) -> Counts {
    let mut counts = Counts::default();
    for run in runs(only) {
        let workload = generate(seed, run);
        for operations in 0..=workload.storage.operations() {
            let past = workload.storage.at(operations);
            for mode in CrashMode::ALL {
                if counts.tried >= states {
                    return counts;
                }
                let mut random = Random::for_case(seed ^ run << 32, (operations as u64) << 2 | mode as u64);
                let survivor = past.survivor(&mut rng(&mut random), mode);
                let outcome = judge(&workload, operations, &survivor, &mut random);
                counts.add(outcome, true, || {
                    let at = workload.call_at(operations);
                    format!("run {run}, operation {operations} ({at}), {mode:?}")
                });
            }
        }
    }
    counts
}

/// Crashes a run, and crashes again during the restart.
pub fn crashes_at_start(seed: u64, states: u64, only: Option<u64>) -> Counts {
    let mut counts = Counts::default();
    for run in runs(only) {
        let workload = generate(seed, run);
        let mut random = Random::for_case(!seed, run);
        for _ in 0..12 {
            let operations = random.below(workload.storage.operations() as u64 + 1) as usize;
            let mode = if random.percent(30) { CrashMode::Kill } else { CrashMode::Tear };
            let survivor = workload.storage.at(operations).survivor(&mut rng(&mut random), mode);
            survivor.record();
            threads::enter(random.below(u64::MAX));
            let started = catch_panic(|| {
                Process::start(&survivor, workload.setup, &workload.assignment(operations)).map(drop)
            });
            if let Err(panic) = started {
                counts.add(Outcome::Lost(panic), true, || format!("run {run}, operation {operations}"));
            }
            for start in 0..=survivor.operations() {
                for mode in [CrashMode::LoseUnsynced, CrashMode::Reorder, CrashMode::Tear] {
                    if counts.tried >= states {
                        return counts;
                    }
                    let again = survivor.at(start).survivor(&mut rng(&mut random), mode);
                    let outcome = judge(&workload, operations, &again, &mut random);
                    counts.add(outcome, true, || {
                        let at = workload.call_at(operations);
                        format!("run {run}, operations {operations} ({at}) and {start}, {mode:?}")
                    });
                }
            }
        }
    }
    counts
}

/// Runs successive processes on one disk, each ended by a crash or a clean shutdown.
pub fn repeated_crashes(seed: u64, states: u64, only: Option<u64>) -> Counts {
    let mut counts = Counts::default();
    for run in runs(only) {
        let mut random = Random::for_case(seed ^ 0x5704, run);
        let setup = Setup::random(&mut random);
        let mut storage = empty_disk();
        let mut assignment = Assignment::default();
        let mut epoch = 0;
        for number in 0..25 {
            if counts.tried >= states {
                return counts;
            }
            let calls = 1 + (number % 8) * 3;
            let result = catch_panic(|| {
                Workload::generate(storage, setup, assignment, (epoch, calls, Ending::Any), &mut random)
            });
            let workload = match result.and_then(|result| result) {
                Ok(workload) => workload,
                Err(why) => {
                    counts.add(Outcome::Refused(why), true, || format!("run {run}, process {number}"));
                    break;
                }
            };
            // Crashes during startup are judged by the previous process's history: `crashes_at_start` covers
            // them.
            let many = (workload.storage.operations() - workload.started) as u64;
            let operations = workload.started + random.below(many + 1) as usize;
            let operations = if random.percent(25) { workload.storage.operations() } else { operations };
            let mode = CrashMode::ALL[random.below(4) as usize];
            let survivor = workload.storage.at(operations).survivor(&mut rng(&mut random), mode);
            let outcome = judge(&workload, operations, &corrupt::copy(&survivor), &mut random);
            let has_failed = matches!(outcome, Outcome::Lost(_) | Outcome::Refused(_));
            counts.add(outcome, true, || {
                let at = workload.call_at(operations);
                format!("run {run}, process {number}, operation {operations} ({at}), {mode:?}")
            });
            if only.is_some() {
                counts.samples.push(format!("process {number}, crashed after {operations}, {mode:?}:"));
                counts.samples.extend(trace(&workload));
            }
            if has_failed {
                break;
            }
            (storage, epoch, assignment) = (survivor, workload.epoch + 1, workload.assignment(operations));
        }
    }
    counts
}

fn rng(random: &mut Random) -> StdRng {
    StdRng::seed_from_u64(random.below(u64::MAX))
}

/// Restarts on the disk that a crash at time `operations` left, classifies the result, and checks a second
/// crash.
fn judge(workload: &Workload, operations: usize, survivor: &MemoryStorage, random: &mut Random) -> Outcome {
    threads::enter(random.below(u64::MAX));
    let judged = catch_panic(|| {
        let assignment = workload.assignment(operations);
        let mut may_have_marker = false;
        if random.percent(10) {
            // A short-lived process runs in between. If all logs had been closed cleanly, it writes the same
            // marker.
            let epoch = workload
                .clean_shutdown
                .map_or(BrokerEpoch::new(u64::MAX), |clean_shutdown| clean_shutdown.epoch);
            match Process::start_and_end(survivor, workload.setup, epoch, random) {
                Ok(had_logs) => may_have_marker = !had_logs,
                Err(why) => return Outcome::Refused(why),
            }
        }
        let mut process = match Process::start(survivor, workload.setup, &assignment) {
            Ok(process) => process,
            Err(why) => return Outcome::Refused(why),
        };
        let outcome = judge_started(workload, operations, &process, may_have_marker);
        if !matches!(outcome, Outcome::Exact | Outcome::Ahead) {
            return outcome;
        }
        if let Err(why) = append_and_crash_again(workload, &mut process, random) {
            return Outcome::Lost(why);
        }
        outcome
    });
    judged.unwrap_or_else(Outcome::Lost)
}

fn judge_started(
    workload: &Workload,
    operations: usize,
    process: &Process,
    may_have_marker: bool,
) -> Outcome {
    if let Some((partition, why)) = process.refused.first_key_value() {
        return Outcome::Refused(format!("{partition}: {why}"));
    }
    if operations >= workload.started && process.directory != workload.directory {
        return Outcome::Lost("the directory has another identity".to_owned());
    }
    if !process.directories.failed().is_empty() {
        return Outcome::Lost("the directory failed".to_owned());
    }
    let mut outcome = Outcome::Exact;
    let mut is_complete = true;
    for history in workload.histories.iter().filter(|history| history.began() <= operations) {
        if history.must_exist(operations) == Some(false) && process.found.contains(&history.partition) {
            return Outcome::Lost(format!("{} is there again", history.partition));
        }
        let Some(log) = process.logs.get(&history.partition) else { continue };
        let found = match audit(log) {
            Ok(found) => found,
            Err(AuditError::Damaged(what)) => return Outcome::Refused(what),
            Err(AuditError::Inconsistent(what)) => {
                return Outcome::Lost(format!("{}: {what}", history.partition));
            }
        };
        is_complete &= found.end() == history.now().end();
        match history.judge(operations, &found) {
            Outcome::Exact => {}
            Outcome::Ahead => outcome = Outcome::Ahead,
            other => return other,
        }
    }
    match marker_error(workload, operations, process, is_complete) {
        Some(wrong) if !may_have_marker => Outcome::Lost(wrong),
        _ => outcome,
    }
}

/// Checks that the clean shutdown marker is present exactly when it should be.
fn marker_error(
    workload: &Workload,
    operations: usize,
    process: &Process,
    is_complete: bool,
) -> Option<String> {
    match (process.clean_shutdown_epoch, workload.clean_shutdown) {
        (None, Some(clean_shutdown)) if clean_shutdown.done <= operations => {
            Some("the clean shutdown marker is lost".to_owned())
        }
        // Startup had not yet consumed the previous process's marker.
        (Some(_), _) if operations < workload.started => None,
        (Some(marker_epoch), Some(clean_shutdown)) if clean_shutdown.issued <= operations && is_complete => {
            (marker_epoch != clean_shutdown.epoch).then(|| {
                format!(
                    "the clean shutdown marker has epoch {marker_epoch} instead of {}",
                    clean_shutdown.epoch
                )
            })
        }
        (Some(marker_epoch), _) => Some(format!("{marker_epoch} did not shut down cleanly")),
        (None, _) => None,
    }
}

/// Appends a batch to every log, crashes again, and checks that nothing is lost.
fn append_and_crash_again(
    workload: &Workload,
    process: &mut Process,
    random: &mut Random,
) -> Result<(), String> {
    let epoch = LeaderEpoch::new(workload.epoch + 1);
    let mut entries = Vec::new();
    let mut expected: Vec<Content> = Vec::new();
    for (partition, log) in &mut process.logs {
        let mut after = audit(log).map_err(|error| format!("{error:?}"))?;
        let batch = batch(log.log_end(), epoch);
        let appended =
            log.append(&batch, NOW_MS).map_err(|error| format!("the next append fails: {error}"))?;
        let base_offset = appended.base;
        let end_offset = appended.end;
        let bytes = appended.bytes;
        let segment = appended.segment;
        let body = EntryBody::Append { base_offset, end_offset, bytes, segment };
        entries.push(JournalEntry { partition: *partition, leader_epoch: epoch, body });
        after.batches.push(batch);
        expected.push(after);
    }
    let (done, finished) = vltava_threads::queue::unbounded(&vltava_threads::Notifier::new());
    let journal = process.directories.journal(process.directory).ok_or("the journal is gone")?;
    let submitted = journal.submit(entries, Box::new(move |outcome| drop(done.send(outcome))));
    submitted.map_err(|refused| format!("the next append fails: {}", refused.error))?;
    let outcome = finished.recv().map_err(|_| "the journal dropped the callback".to_owned())?;
    outcome.map_err(|error| format!("the next append fails: {error}"))?;
    drop(journal);
    let again = process.storage.survivor(&mut rng(random), CrashMode::Tear);
    let served = process.logs.keys().copied().collect();
    let again = Process::start(&again, workload.setup, &Assignment { served, ..Assignment::default() })
        .map_err(|why| format!("after another crash it does not start: {why}"))?;
    if let Some((partition, why)) = again.refused.first_key_value() {
        return Err(format!("after another crash: {partition}: {why}"));
    }
    if let Some(marker_epoch) = again.clean_shutdown_epoch {
        return Err(format!("after another crash {marker_epoch} appears to have shut down cleanly"));
    }
    for ((partition, log), expected) in again.logs.iter().zip(expected) {
        let found = audit(log).map_err(|error| format!("after another crash: {error:?}"))?;
        if (found.start, &found.batches) != (expected.start, &expected.batches) {
            return Err(format!("after another crash {partition} has {found} instead of {expected}"));
        }
    }
    Ok(())
}

/// A batch of one record.
fn batch(base: Offset, epoch: LeaderEpoch) -> Batch {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.append(50, None, Some(b"another"), &[]).expect("a small record fits");
    let batch = Batch::parse(builder.build()).expect("it was just built");
    batch.with_position(base, epoch)
}
