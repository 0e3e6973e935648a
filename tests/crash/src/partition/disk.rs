//! An in-memory disk that may switch to another thread of the process before any mutating operation.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use vltava_storage::{DetachedFile, MemoryStorage, Storage, StorageFile, StorageLock};

use crate::threads;

/// One operation in this many is preempted.
const PREEMPT_ONE_IN: u64 = 6;

pub struct PreemptingDisk(pub MemoryStorage);

struct PreemptingFile(Arc<dyn StorageFile>);

fn preempt() {
    threads::preempt(PREEMPT_ONE_IN);
}

fn preempting(file: Arc<dyn StorageFile>) -> Arc<dyn StorageFile> {
    Arc::new(PreemptingFile(file))
}

impl Storage for PreemptingDisk {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn StorageFile>> {
        preempt();
        self.0.create(path).map(preempting)
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn StorageFile>> {
        self.0.open(path).map(preempting)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.0.exists(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.0.list(dir)
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        preempt();
        self.0.create_dir_all(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        preempt();
        self.0.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        preempt();
        self.0.remove(path)
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        preempt();
        self.0.remove_dir_all(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        preempt();
        self.0.sync_dir(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn StorageLock>>> {
        self.0.lock(path)
    }
}

impl StorageFile for PreemptingFile {
    fn read_at(&self, pos: u64, buf: &mut [u8]) -> io::Result<usize> {
        self.0.read_at(pos, buf)
    }

    fn read_cached(&self, pos: u64, len: usize) -> Option<Vec<u8>> {
        self.0.read_cached(pos, len)
    }

    fn write_all_at(&self, pos: u64, slices: &[IoSlice<'_>]) -> io::Result<()> {
        preempt();
        self.0.write_all_at(pos, slices)
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        preempt();
        self.0.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        preempt();
        self.0.sync_data()
    }

    fn detach(&self) -> Option<DetachedFile> {
        let detached = self.0.detach()?;
        let sync_data = Box::new(move || {
            preempt();
            (detached.sync_data)()
        });
        Some(DetachedFile { len_max: detached.len_max, sync_data })
    }

    fn allocate_zeroed(&self, len: u64) -> io::Result<()> {
        preempt();
        self.0.allocate_zeroed(len)
    }

    fn reserve(&self, len: u64) -> io::Result<()> {
        preempt();
        self.0.reserve(len)
    }
}
