//! The directory of a run's files. Directories that aborted runs left behind are removed.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::fs::{FlockOperation, flock};

use crate::Fallible;

const PREFIX: &str = "vltava-chaos-";
/// A marker file: the directory is kept for inspection.
const KEEP: &str = "KEEP";
const LOCK: &str = "lock";

pub struct RunDir {
    dir: PathBuf,
    is_kept: bool,
    _lock: File,
}

impl RunDir {
    /// Creates a directory in `parent`, after removing stale ones.
    pub fn create(parent: &Path, seed: u64) -> Fallible<Self> {
        fs::create_dir_all(parent)?;
        for stale in stale_dirs(parent)? {
            eprintln!("removing the directory of an earlier run: {}", stale.display());
            fs::remove_dir_all(stale)?;
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis();
        let dir = parent.join(format!("{PREFIX}{seed}-{now}"));
        fs::create_dir(&dir)?;
        let lock = File::create(dir.join(LOCK))?;
        flock(&lock, FlockOperation::NonBlockingLockExclusive)?;
        Ok(Self { dir, is_kept: false, _lock: lock })
    }

    pub fn path(&self) -> &Path {
        &self.dir
    }

    /// Protects the directory from removal, by this run and by later ones.
    pub fn keep(&mut self) -> Fallible<()> {
        self.is_kept = true;
        Ok(fs::write(self.dir.join(KEEP), "")?)
    }
}

impl Drop for RunDir {
    fn drop(&mut self) {
        if !self.is_kept
            && let Err(error) = fs::remove_dir_all(&self.dir)
        {
            eprintln!("{} can't be removed: {error}", self.dir.display());
        }
    }
}

/// The directories of runs that are neither kept nor locked.
fn stale_dirs(parent: &Path) -> Fallible<Vec<PathBuf>> {
    let mut stale = Vec::new();
    for entry in fs::read_dir(parent)? {
        let path = entry?.path();
        let is_run_dir = path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(PREFIX));
        if !is_run_dir || path.join(KEEP).exists() {
            continue;
        }
        let is_unlocked = match File::open(path.join(LOCK)) {
            Ok(lock) => flock(&lock, FlockOperation::NonBlockingLockExclusive).is_ok(),
            // It is being created, or is not a run's directory.
            Err(_) => false,
        };
        if is_unlocked {
            stale.push(path);
        }
    }
    Ok(stale)
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn stale_runs_are_removed_and_kept_ones_and_running_ones_are_not() {
        let parent = TempDir::new().expect("a temporary directory can be made");
        let running = RunDir::create(parent.path(), 1).unwrap();
        let mut kept = RunDir::create(parent.path(), 2).unwrap();
        kept.keep().unwrap();
        let kept_dir = kept.path().to_owned();
        drop(kept);
        let left = parent.path().join("vltava-chaos-3-0");
        fs::create_dir(&left).unwrap();
        fs::write(left.join(LOCK), "").unwrap();
        let other = parent.path().join("other");
        fs::create_dir(&other).unwrap();
        let next = RunDir::create(parent.path(), 4).unwrap();
        assert!(running.path().exists() && kept_dir.exists() && other.exists() && !left.exists());
        let dir = next.path().to_owned();
        drop(next);
        assert!(!dir.exists());
    }
}
