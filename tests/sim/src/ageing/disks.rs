//! Walks all files of a simulated disk.

use std::path::{Path, PathBuf};

use vltava_storage::{MemoryStorage, Storage};

/// Every file and directory, with the root first.
pub fn paths(disk: &MemoryStorage) -> Vec<PathBuf> {
    let mut paths = vec![Path::new("/").to_owned()];
    let mut next = 0;
    while let Some(path) = paths.get(next).cloned() {
        // Listing a file fails.
        paths.extend(disk.list(&path).unwrap_or_default().into_iter().map(|name| path.join(name)));
        next += 1;
    }
    paths
}

/// Makes everything durable, as the kernel does within a minute.
pub fn write_back(disk: &MemoryStorage) {
    for path in paths(disk) {
        let synced = if disk.list(&path).is_ok() {
            disk.sync_dir(&path)
        } else {
            disk.open(&path).and_then(|file| file.sync_data())
        };
        synced.expect("these disks have no faults");
    }
}
