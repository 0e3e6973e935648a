//! The sled backend in real directories, copied before and after each call: a power cut mixes the pages of
//! the two copies.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Once;

use tempfile::TempDir;
use vltava_raft_store::{LogError, MetaLog, OpenError, SledLog};

use super::script::{LogState, Sizes, entry, step};
use crate::count::{Counts, Outcome};
use crate::random::Random;

const CACHE_BYTES: u64 = 8 << 20;
const WITNESS: &str = "witness";
/// Typical sizes of metadata entries.
const SMALL: Sizes = Sizes { usual: 400, large: 500 };
/// With these, sled often starts, frees or truncates a segment during a call.
const LARGE: Sizes = Sizes { usual: 14_000, large: 80_000 };

/// A temporary directory, on tmpfs if possible: the trials test contents, not the disk.
fn directory() -> TempDir {
    let memory = Path::new("/dev/shm");
    let made = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() };
    made.expect("a temporary directory can be made")
}

/// Hides the panics that sled raises for most damage on the thread that opens it. Other panics still print.
fn silence_sled_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let default_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if std::thread::current().name().is_none_or(|name| !name.starts_with("raft-log-open")) {
                default_hook(info);
            }
        }));
    });
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("the temporary directory is writable");
    for file in fs::read_dir(from).expect("the path exists") {
        let file = file.expect("the path exists");
        let target = to.join(file.file_name());
        if file.file_type().expect("it has a type").is_dir() {
            copy(&file.path(), &target);
        } else {
            fs::copy(file.path(), target).expect("the temporary directory is writable");
        }
    }
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for file in fs::read_dir(directory).expect("the path exists") {
        let path = file.expect("the path exists").path();
        if path.is_dir() { found.extend(files(&path)) } else { found.push(path) }
    }
    found.sort();
    found
}

/// When the power was cut.
#[derive(Clone, Copy)]
enum CutPoint {
    /// While sled and the witness were written concurrently.
    Any,
    /// While only sled was written.
    BeforeWitness,
    /// After sled was synced, while the witness was written.
    AfterSled,
}

/// Builds a directory as a power cut may leave it: each file as last synced, plus any subset of the pages
/// written since, possibly torn at a sector.
fn cut_power(before: &Path, after: &Path, target: &Path, order: CutPoint, random: &mut Random) {
    for path in files(after) {
        let name = path.strip_prefix(after).expect("it lies in there");
        let all_or_none = match (order, name == Path::new(WITNESS)) {
            (CutPoint::BeforeWitness, true) => Some(before),
            (CutPoint::AfterSled, false) => Some(after),
            _ => None,
        };
        let into = target.join(name);
        fs::create_dir_all(into.parent().expect("it lies in a directory")).expect("a directory can be made");
        if let Some(version) = all_or_none {
            fs::copy(version.join(name), into).expect("the temporary directory is writable");
            continue;
        }
        let mut bytes = fs::read(before.join(name)).unwrap_or_default();
        let new = fs::read(&path).expect("the path exists");
        let old = bytes.clone();
        for (at, page) in new.chunks(4096).enumerate() {
            let start = at * 4096;
            if old.get(start..start + page.len()).is_some_and(|old| old == page) {
                continue;
            }
            let keep = match random.below(5) {
                0 | 1 => 0,
                2 => (random.below(8) as usize * 512).min(page.len()),
                _ => page.len(),
            };
            if keep > 0 {
                bytes.resize(bytes.len().max(start + keep), 0);
                bytes[start..start + keep].copy_from_slice(&page[..keep]);
            }
        }
        fs::write(into, bytes).expect("the temporary directory is writable");
    }
}

/// Whether the slot in which two witnesses differ holds the change itself, not only the state after it.
fn has_change(old: &Path, new: &Path) -> bool {
    let [old, new] = [old, new].map(|path| fs::read(path).expect("there is always a witness"));
    let slots = old.chunks(old.len() / 2).zip(new.chunks(new.len() / 2));
    let changed = slots.filter(|(old, new)| old != new).map(|(_, new)| new).next();
    changed.is_none_or(|slot| {
        let state = usize::from(u16::from_le_bytes([slot[16], slot[17]]));
        slot[18 + state] == 1
    })
}

/// Reopens the log, classifies its state, and checks that it accepts an append.
fn judge(directory: &Path, acknowledged: &LogState, written: &LogState) -> Outcome {
    let mut log = match SledLog::open(directory, CACHE_BYTES) {
        Ok(log) => log,
        Err(OpenError::Damaged { what, .. }) => return Outcome::Refused(what),
        Err(other) => return Outcome::Lost(format!("not reported as damage: {other}")),
    };
    let found = match LogState::of(&log) {
        Ok(found) => found,
        Err(error) => return Outcome::Lost(format!("it opens, but reads fail: {error}")),
    };
    let next = log.bounds().last.map_or(0, |last| last.index + 1);
    let appended: Result<(), LogError> = log.append(&[entry(1 << 40, next, 10)]);
    if let Err(error) = appended {
        return Outcome::Refused(format!("it opens, but the next append fails: {error}"));
    }
    if found == *acknowledged {
        Outcome::Exact
    } else if found == *written {
        Outcome::Ahead
    } else {
        Outcome::Lost(format!("{} instead of {}", found.summary(), acknowledged.summary()))
    }
}

/// Cuts the power during random calls with small entries, several ways each, `states` times in all.
pub fn power_cuts(seed: u64, states: u64) -> Counts {
    run_power_cuts(seed, states, SMALL)
}

/// Like [`power_cuts`], with large entries.
pub fn power_cuts_across_segments(seed: u64, states: u64) -> Counts {
    run_power_cuts(seed, states, LARGE)
}

fn run_power_cuts(seed: u64, states: u64, sizes: Sizes) -> Counts {
    silence_sled_panics();
    let mut counts = Counts::default();
    let mut random = Random(seed);
    let mut run = 0;
    while counts.tried < states {
        run += 1;
        let work = directory();
        let copies = directory();
        let old = copies.path().join("old");
        let new = copies.path().join("new");
        let target = copies.path().join("cut");
        let mut log = SledLog::open(work.path(), CACHE_BYTES).expect("a log opens in an empty directory");
        let mut acknowledged = LogState::of(&log).expect("an intact log is readable");
        copy(work.path(), &old);
        for call in 0..60 {
            step(&mut log, &mut random, sizes).expect("calls succeed on a disk without faults");
            let written = LogState::of(&log).expect("an intact log is readable");
            copy(work.path(), &new);
            let witness_has_change = has_change(&old.join(WITNESS), &new.join(WITNESS));
            for cut in 0..8 {
                if counts.tried >= states {
                    return counts;
                }
                // A change that does not fit into the witness is synced in sled first.
                let order = match (witness_has_change, random.below(2)) {
                    (true, _) => CutPoint::Any,
                    (false, 0) => CutPoint::BeforeWitness,
                    (false, _) => CutPoint::AfterSled,
                };
                cut_power(&old, &new, &target, order, &mut random);
                let outcome = judge(&target, &acknowledged, &written);
                counts.add(outcome, true, || format!("run {run}, call {call}, cut {cut}"));
                fs::remove_dir_all(&target).expect("it was just made");
            }
            fs::remove_dir_all(&old).expect("it was just made");
            fs::rename(&new, &old).expect("it was just made");
            acknowledged = written;
        }
    }
    counts
}

/// Applies one random corruption to a closed log, `trials` times.
pub fn damage(seed: u64, trials: u64) -> Counts {
    silence_sled_panics();
    let mut counts = Counts::default();
    let mut random = Random(seed);
    let mut template = None;
    for trial in 0..trials {
        if trial % 500 == 0 {
            let made = directory();
            let mut log = SledLog::open(made.path(), CACHE_BYTES).expect("a log opens in an empty directory");
            for _ in 0..300 {
                step(&mut log, &mut random, SMALL).expect("calls succeed on a disk without faults");
            }
            let acknowledged = LogState::of(&log).expect("an intact log is readable");
            drop(log);
            template = Some((made, acknowledged));
        }
        let (whole, acknowledged) = template.as_ref().expect("there is one from the first trial on");
        let damaged = directory();
        copy(whole.path(), damaged.path());
        let description = corrupt(damaged.path(), &mut random);
        let outcome = judge(damaged.path(), acknowledged, acknowledged);
        counts.add(outcome, false, || format!("trial {trial}: {description}"));
    }
    counts
}

/// Applies one random corruption to one file and returns a description.
fn corrupt(directory: &Path, random: &mut Random) -> String {
    let all: Vec<_> = files(directory).into_iter().filter(|f| !f.ends_with("lock")).collect();
    let file = match random.below(3) {
        0 => all[random.below(all.len() as u64) as usize].clone(),
        1 => directory.join(WITNESS),
        _ => directory.join("log/db"),
    };
    let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let handle = fs::OpenOptions::new().read(true).write(true).open(&file).expect("the path exists");
    let length = handle.metadata().expect("it is open").len().max(1);
    let page = random.below(length.div_ceil(4096)) * 4096;
    let size = (length - page).min(4096) as usize;
    let done = match random.below(10) {
        0..4 => {
            let bit = random.below(length * 8);
            let mut byte = [0];
            let read = handle.read_at(&mut byte, bit / 8);
            read.and_then(|_| handle.write_all_at(&[byte[0] ^ (1 << (bit % 8))], bit / 8))
                .map(|()| format!("bit {bit} of {name} flipped"))
        }
        4..7 => {
            handle.write_all_at(&vec![0; size], page).map(|()| format!("page at {page} of {name} zeroed"))
        }
        7..9 => {
            let length = random.below(length);
            handle.set_len(length).map(|()| format!("{name} cut to {length} bytes"))
        }
        _ => fs::remove_file(&file).map(|()| format!("{name} removed")),
    };
    done.expect("the temporary directory is writable")
}
