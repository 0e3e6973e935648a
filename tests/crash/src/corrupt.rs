//! Corrupts the files of an in-memory disk, without knowing their formats.

use std::path::{Path, PathBuf};

use rand::SeedableRng;
use rand::rngs::StdRng;
use vltava_storage::{CrashMode, MemoryStorage, Storage};

use crate::random::Random;

pub fn copy(storage: &MemoryStorage) -> MemoryStorage {
    storage.survivor(&mut StdRng::seed_from_u64(0), CrashMode::Kill)
}

/// A file's length in bytes.
pub fn length(storage: &MemoryStorage, path: &Path) -> u64 {
    storage.open(path).and_then(|file| file.len()).expect("the file is there")
}

/// All files below a directory, sorted.
pub fn files_below(storage: &MemoryStorage, dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for name in storage.list(dir).expect("the directory is there") {
        let path = dir.join(name);
        match storage.list(&path) {
            Ok(_) => found.extend(files_below(storage, &path)),
            Err(_) => found.push(path),
        }
    }
    found
}

fn any_file<'a>(storage: &MemoryStorage, files: &'a [PathBuf], random: &mut Random) -> (&'a Path, u64) {
    let path = &files[random.below(files.len() as u64) as usize];
    (path, length(storage, path))
}

/// Flips a random bit of a random file and returns a description.
pub fn flip(storage: &MemoryStorage, files: &[PathBuf], random: &mut Random) -> String {
    let (path, length) = any_file(storage, files, random);
    if length == 0 {
        return format!("{} is empty; ", path.display());
    }
    let bit = random.below(length * 8);
    storage.flip_bit(path, bit / 8, (bit % 8) as u8);
    format!("bit {bit} of {} flipped; ", path.display())
}

/// Applies one random corruption to a random file and returns a description.
pub fn any(storage: &MemoryStorage, files: &[PathBuf], random: &mut Random) -> String {
    let (path, length) = any_file(storage, files, random);
    let name = path.display().to_string();
    let file = storage.open(path).expect("it was listed");
    let unit = [512, 4096][random.below(2) as usize];
    let page = random.below(length.div_ceil(unit).max(1)) * unit;
    let size = unit.min(length - page) as usize;
    match random.below(10) {
        0..3 => flip(storage, files, random),
        3..5 => {
            file.write_at(page, &vec![0; size]).expect("in-memory writes succeed");
            format!("{size} bytes at {page} of {name} zeroed")
        }
        5..7 => {
            // A misdirected or lost write: the page holds bytes from elsewhere.
            let (from, from_length) = any_file(storage, files, random);
            let start = random.below(from_length.div_ceil(unit).max(1)) * unit;
            let mut bytes = vec![0; size.min((from_length - start) as usize)];
            let from_file = storage.open(from).expect("it was listed");
            from_file.read_exact_at(start, &mut bytes).expect("the range is within the file");
            file.write_at(page, &bytes).expect("in-memory writes succeed");
            format!("{} bytes at {page} of {name} are those at {start} of {}", bytes.len(), from.display())
        }
        7 => {
            let bytes: Vec<u8> = (0..size).map(|_| random.below(256) as u8).collect();
            file.write_at(page, &bytes).expect("in-memory writes succeed");
            format!("{size} bytes at {page} of {name} randomized")
        }
        8 => {
            let cut = random.below(length.max(1));
            file.set_len(cut).expect("in-memory truncation succeeds");
            format!("{name} truncated to {cut} bytes")
        }
        _ => {
            storage.remove(path).expect("it was listed");
            format!("{name} removed")
        }
    }
}
