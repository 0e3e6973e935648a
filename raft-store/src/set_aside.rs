//! Moves the state of a Raft directory into a folder within it, so that the directory starts empty.

use std::io;
use std::path::Path;

use vltava_storage::{Storage, create_dir_durably};

use crate::engine::LogEngine;
use crate::open::{LOCK, SNAPSHOTS};

/// The state that was set aside last.
pub const FORMER_STATE: &str = "former";
/// While it exists, the directory has only a part of its state, and must not be opened.
const UNFINISHED: &str = "former.unfinished";

/// Sets the log, the snapshots and the caller's `own_file` aside, in place of any earlier state. The store must be
/// closed. Other files stay.
pub fn set_aside(storage: &dyn Storage, directory: &Path, own_file: &str) -> io::Result<()> {
    create_dir_durably(storage, &directory.join(UNFINISHED))?;
    finish_setting_aside(storage, directory, own_file)
}

/// Completes a [`set_aside`] that a crash has interrupted, if any. Call it before the store is opened.
pub fn finish_setting_aside(storage: &dyn Storage, directory: &Path, own_file: &str) -> io::Result<()> {
    let unfinished = directory.join(UNFINISHED);
    if !storage.exists(&unfinished)? {
        return Ok(());
    }
    let Some(_lock) = storage.lock(&directory.join(LOCK))? else {
        return Err(io::Error::new(io::ErrorKind::ResourceBusy, "another process uses the directory"));
    };
    let mut names = vec![SNAPSHOTS, own_file];
    for engine in LogEngine::ALL {
        names.extend_from_slice(&engine.marker_names());
    }
    for name in names {
        if storage.exists(&directory.join(name))? {
            storage.rename(&directory.join(name), &unfinished.join(name))?;
        }
    }
    storage.sync_dir(&unfinished)?;
    let former = directory.join(FORMER_STATE);
    if storage.exists(&former)? {
        storage.remove_dir_all(&former)?;
    }
    storage.sync_dir(directory)?;
    storage.rename(&unfinished, &former)?;
    storage.sync_dir(directory)
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;
    use vltava_storage::{CrashMode, MemoryStorage, replace_file};

    use super::*;

    const STATE: [&str; 3] = ["wal.origin", "snapshots", "identity"];

    #[test]
    fn after_a_crash_at_any_step_all_of_the_state_is_there_or_none() {
        let directory = Path::new("/raft");
        let storage = MemoryStorage::new();
        create_dir_durably(&storage, &directory.join(FORMER_STATE)).unwrap();
        for name in STATE.into_iter().chain(["notes"]) {
            replace_file(&storage, &directory.join(name), &[b"x"]).unwrap();
        }
        storage.record();
        set_aside(&storage, directory, "identity").unwrap();
        let count_in = |disk: &MemoryStorage, folder: &Path| {
            STATE.iter().filter(|name| disk.exists(&folder.join(name)).unwrap()).count()
        };
        assert_eq!(count_in(&storage, &directory.join(FORMER_STATE)), STATE.len());
        for step in 0..=storage.operations() {
            for mode in CrashMode::ALL {
                let disk = storage.at(step).survivor(&mut StdRng::seed_from_u64(step as u64), mode);
                finish_setting_aside(&disk, directory, "identity").unwrap();
                assert!([0, STATE.len()].contains(&count_in(&disk, directory)), "step {step}, {mode:?}");
                assert!(disk.exists(&directory.join("notes")).unwrap());
            }
        }
    }
}
