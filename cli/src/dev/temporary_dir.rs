//! The data directory of an ephemeral cluster. Its process holds a lock on it, so that a later start can recognise
//! and remove the directory of a process that was killed.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

const PREFIX: &str = "vltava-ephemeral-";

/// Created after the directory is locked. Without it, the directory's process may be just starting.
const MARKER: &str = "remove-when-unlocked";

/// Removed when it is dropped.
pub struct TemporaryDir {
    path: PathBuf,
    lock: File,
}

impl TemporaryDir {
    pub fn create(parent: &Path) -> io::Result<Self> {
        // Containers that share the parent directory may have the same process ids.
        let nanos = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
        let path = std::path::absolute(parent)?.join(format!("{PREFIX}{}-{nanos:x}", std::process::id()));
        DirBuilder::new().mode(0o700).create(&path)?;
        let dir = Self { lock: File::open(&path)?, path };
        dir.lock.lock()?;
        File::create(dir.path.join(MARKER))?;
        let owner = dir.lock.metadata()?.uid();
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(PREFIX)
                && let Err(error) = remove_if_abandoned(&entry.path(), owner)
            {
                // Several processes may be removing it.
                tracing::debug!(%error, "cannot remove {}", entry.path().display());
            }
        }
        Ok(dir)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

fn remove_if_abandoned(path: &Path, owner: u32) -> io::Result<()> {
    let metadata = fs::symlink_metadata(path)?;
    if !metadata.is_dir() || metadata.uid() != owner || !path.join(MARKER).exists() {
        return Ok(());
    }
    let lock = File::open(path)?;
    if lock.try_lock().is_ok() { remove(path) } else { Ok(()) }
}

/// Removes the marker last, so that a later start completes an interrupted removal.
fn remove(path: &Path) -> io::Result<()> {
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        }
    }
    fs::remove_dir_all(path)
}

impl Drop for TemporaryDir {
    fn drop(&mut self) {
        if let Err(error) = remove(&self.path) {
            tracing::warn!(%error, "cannot remove {}", self.path.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_abandoned_directories_are_removed() {
        let parent = tempfile::tempdir().unwrap();
        let make = |name: &str, file: &str| {
            let path = parent.path().join(name);
            fs::create_dir_all(path.join("node1")).unwrap();
            File::create(path.join(file)).unwrap();
            path
        };
        let running = TemporaryDir::create(parent.path()).unwrap();
        let abandoned = make(&format!("{PREFIX}abandoned"), MARKER);
        let starting = make(&format!("{PREFIX}starting"), "other");
        let unrelated = make("unrelated", MARKER);
        std::os::unix::fs::symlink(&unrelated, parent.path().join(format!("{PREFIX}link"))).unwrap();

        let own = TemporaryDir::create(parent.path()).unwrap().path().to_owned();
        assert!(!abandoned.exists() && !own.exists());
        assert!(running.path().exists() && starting.exists() && unrelated.join("node1").exists());
    }
}
