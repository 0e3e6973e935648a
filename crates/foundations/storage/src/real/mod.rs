//! [`Storage`] on the operating system's file system.
//!
//! Positional, vectored, blocking calls. Retries nothing: a failed write or sync is reported as it is, for
//! its caller to act on. Single calls are tracked, to detect a disk that hangs; listing or removing a whole
//! directory is not, because that may take long on a healthy disk.

#[cfg(target_os = "linux")]
mod eviction;
#[cfg(target_os = "linux")]
mod mapping;
mod page_cache;
mod removed;
#[cfg(target_os = "linux")]
mod seccomp;

use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::buffer::spare_capacity;
use rustix::fs::FlockOperation;
use rustix::io::Errno;

use super::hang_detection::tracked;
use super::reserve::failed_sync;
use super::{FileSystemSpace, Storage, StorageFile, StorageLock};

/// The maximum number of slices in one call: `IOV_MAX` of Linux.
const SLICES_MAX: usize = 1024;

/// How many zeroes are written by one call.
const ZERO_CHUNK_BYTES: usize = 256 << 10;

/// The unit of `st_blocks`, whatever the block size of the file system.
const BLOCK_BYTES: u64 = 512;

/// Allocated space beyond a file's end below this size is not worth a call.
const SURPLUS_BYTES: u64 = 64 << 10;

#[derive(Clone, Copy, Debug, Default)]
pub struct RealStorage;

impl RealStorage {
    pub fn shared() -> Arc<dyn Storage> {
        Arc::new(Self)
    }
}

struct RealFile {
    file: File,
    /// The beginning of what may still have to be written out; [`NONE_UNWRITTEN`] if everything is under way.
    unwritten: AtomicU64,
}

const NONE_UNWRITTEN: u64 = u64::MAX;

impl RealFile {
    fn shared(file: File) -> Arc<dyn StorageFile> {
        Arc::new(Self { file, unwritten: AtomicU64::new(NONE_UNWRITTEN) })
    }
}

struct RealLock {
    file: File,
}

impl Drop for RealLock {
    fn drop(&mut self) {
        // Closing the file is not enough while a forked child has a copy of its descriptor.
        if let Err(error) = rustix::fs::flock(&self.file, FlockOperation::Unlock) {
            tracing::debug!(%error, "a lock is released only by closing its file");
        }
    }
}

impl StorageLock for RealLock {}

impl Storage for RealStorage {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn StorageFile>> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        Ok(RealFile::shared(tracked(|| page_cache::open(&options, path))?))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn StorageFile>> {
        let mut options = OpenOptions::new();
        options.read(true).write(true);
        Ok(RealFile::shared(tracked(|| page_cache::open(&options, path))?))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        path.try_exists()
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(dir)? {
            // Names that are not UTF-8 are not ours.
            if let Ok(name) = entry?.file_name().into_string() {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        fs::create_dir_all(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        tracked(|| removed::rename(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        tracked(|| removed::remove(path))
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        removed::remove_dir_all(dir)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        tracked(|| File::open(dir)?.sync_all().map_err(failed_sync))
    }

    fn space(&self, dir: &Path) -> io::Result<FileSystemSpace> {
        let stat = rustix::fs::statvfs(dir)?;
        Ok(FileSystemSpace {
            device: fs::metadata(dir)?.dev(),
            total_bytes: stat.f_blocks.saturating_mul(stat.f_frsize),
            used_bytes: stat.f_blocks.saturating_sub(stat.f_bfree).saturating_mul(stat.f_frsize),
            free_bytes: stat.f_bavail.saturating_mul(stat.f_frsize),
        })
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn StorageLock>>> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Some(Box::new(RealLock { file }))),
            Err(Errno::WOULDBLOCK) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

impl StorageFile for RealFile {
    fn read_at(&self, pos: u64, buf: &mut [u8]) -> io::Result<usize> {
        let mut done = 0;
        while done < buf.len() {
            match tracked(|| self.file.read_at(&mut buf[done..], pos + done as u64)) {
                Ok(0) => break,
                Ok(read) => done += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    fn read_new(&self, pos: u64, len: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(len);
        while bytes.len() < len {
            let at = pos + bytes.len() as u64;
            match tracked(|| rustix::io::pread(&self.file, spare_capacity(&mut bytes), at)) {
                Ok(0) => break,
                Ok(_) | Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        // The buffer may be larger than requested.
        bytes.truncate(len);
        Ok(bytes)
    }

    fn read_cached(&self, pos: u64, len: usize) -> Option<Vec<u8>> {
        page_cache::read(&self.file, pos, len)
    }

    #[cfg(target_os = "linux")]
    fn read_once(&self, pos: u64, len: usize) -> io::Result<Vec<u8>> {
        tracked(|| eviction::without_caching(&self.file, pos..pos + len as u64, || self.read_new(pos, len)))
    }

    #[cfg(target_os = "linux")]
    fn evict(&self, range: std::ops::Range<u64>) {
        tracked(|| eviction::evict(&self.file, range));
    }

    fn write_all_at(&self, from: u64, slices: &[IoSlice<'_>]) -> io::Result<()> {
        let mut pos = from;
        for chunk in slices.chunks(SLICES_MAX) {
            let total: usize = chunk.iter().map(|slice| slice.len()).sum();
            let written = tracked(|| write_some(&self.file, chunk, pos))?;
            if written < total {
                tracked(|| write_rest(&self.file, chunk, written, pos))?;
            }
            pos += total as u64;
        }
        // Afterwards, because a concurrent `write_out` would skip it.
        self.unwritten.fetch_min(from, Ordering::Relaxed);
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        tracked(|| self.file.set_len(len))
    }

    fn write_out(&self, bytes: u64) -> u64 {
        let from = self.unwritten.load(Ordering::Relaxed);
        let end = self.file.metadata().map_or(0, |metadata| metadata.len());
        let to = end.min(from.saturating_add(bytes));
        let rest = if to < end { to } else { NONE_UNWRITTEN };
        // If an earlier part was written meanwhile, that remains to be written out.
        let _ = self.unwritten.compare_exchange(from, rest, Ordering::Relaxed, Ordering::Relaxed);
        let begun = to.saturating_sub(from);
        if begun > 0 {
            // Nothing depends on it.
            let _ = tracked(|| page_cache::begin_writeback(&self.file, from, begun));
        }
        begun
    }

    fn sync_data(&self) -> io::Result<()> {
        self.unwritten.store(NONE_UNWRITTEN, Ordering::Relaxed);
        tracked(|| self.file.sync_data()).map_err(failed_sync)
    }

    #[cfg(target_os = "linux")]
    fn detach(&self) -> Option<super::DetachedFile> {
        mapping::detach(&self.file)
    }

    fn allocate_zeroed(&self, len: u64) -> io::Result<()> {
        let mut pos = self.len()?;
        if pos >= len {
            return Ok(());
        }
        if pos == 0 {
            disable_copy_on_write(&self.file);
        }
        // Allocates everything at once, so that a full disk is noticed before anything is written. The file
        // keeps its length until the zeroes are there.
        preallocate(&self.file, pos, len)?;
        // Writes zeroes instead of only allocating: a write into a block that was merely allocated changes
        // metadata, which makes its sync slower.
        let zeroes = vec![0; ZERO_CHUNK_BYTES.min((len - pos) as usize)];
        while pos < len {
            let chunk = zeroes.len().min((len - pos) as usize);
            self.file.write_all_at(&zeroes[..chunk], pos)?;
            pos += chunk as u64;
        }
        Ok(())
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        let end = self.len()?;
        // A hole would not do: on a full disk, writing into it fails.
        if end < len && preallocate(&self.file, end, len)? {
            self.set_len(len)
        } else {
            self.allocate_zeroed(len)
        }
    }

    fn reserve(&self, len: u64) -> io::Result<()> {
        let found = self.file.metadata()?;
        if len > found.len() {
            return tracked(|| preallocate(&self.file, found.len(), len)).map(drop);
        }
        // Allocated blocks include the file system's own indexes, and preallocation that it frees by itself.
        if found.blocks() * BLOCK_BYTES > found.len() + SURPLUS_BYTES {
            tracked(|| self.file.set_len(found.len()))?;
        }
        Ok(())
    }
}

/// Allocates space beyond the file's end, and returns whether the file system can do that.
#[cfg(target_os = "linux")]
fn preallocate(file: &File, from: u64, to: u64) -> io::Result<bool> {
    let allocate = || rustix::fs::fallocate(file, rustix::fs::FallocateFlags::KEEP_SIZE, from, to - from);
    match rustix::io::retry_on_intr(allocate) {
        Ok(()) => Ok(true),
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Other systems would also extend the file, although callers rely on its length.
#[cfg(not(target_os = "linux"))]
fn preallocate(_file: &File, _from: u64, _to: u64) -> io::Result<bool> {
    Ok(false)
}

/// Turns off copy-on-write for a new file on btrfs: there, overwriting a preallocated block would need a free
/// one, which a full disk does not have.
#[cfg(target_os = "linux")]
fn disable_copy_on_write(file: &File) {
    use rustix::fs::{IFlags, fstatfs, ioctl_getflags, ioctl_setflags};
    const BTRFS: u32 = 0x9123_683e;
    if fstatfs(file).is_ok_and(|found| found.f_type as u32 == BTRFS) {
        let set = ioctl_getflags(file).and_then(|flags| ioctl_setflags(file, flags | IFlags::NOCOW));
        if let Err(error) = set {
            tracing::warn!(
                %error,
                "btrfs keeps copy-on-write on for a preallocated file: a full disk will fail the directory. \
                 Keep enough space free, or use ext4 or XFS"
            );
        }
    }
}

#[cfg(not(target_os = "linux"))]
fn disable_copy_on_write(_file: &File) {}

/// One vectored write, repeated only when a signal interrupted it.
fn write_some(file: &File, slices: &[IoSlice<'_>], pos: u64) -> io::Result<usize> {
    loop {
        match rustix::io::pwritev(file, slices, pos) {
            Ok(0) if slices.iter().any(|slice| !slice.is_empty()) => {
                return Err(io::ErrorKind::WriteZero.into());
            }
            Ok(written) => return Ok(written),
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Finishes a write that the kernel cut short after `skip` bytes; rare, so it goes slice by slice.
fn write_rest(file: &File, slices: &[IoSlice<'_>], mut skip: usize, mut pos: u64) -> io::Result<()> {
    for slice in slices {
        if skip < slice.len() {
            file.write_all_at(&slice[skip..], pos + skip as u64)?;
            skip = 0;
        } else {
            skip -= slice.len();
        }
        pos += slice.len() as u64;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::suite;
    use super::*;

    #[test]
    fn keeps_the_contract_of_storage() {
        let dir = tempfile::tempdir().unwrap();
        suite::run(&RealStorage, dir.path());
    }

    #[test]
    fn writes_out_what_no_sync_has_and_all_of_it_once() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let file = RealStorage.create(&path).unwrap();
        file.write_at(0, &[1; 100]).unwrap();
        file.sync_data().unwrap();
        assert_eq!(file.write_out(100), 0);
        file.write_at(100, &[2; 100]).unwrap();
        file.write_at(200, &[3; 50]).unwrap();
        assert_eq!([100, 100, 100].map(|bytes| file.write_out(bytes)), [100, 50, 0]);
        file.write_at(40, &[4; 10]).unwrap();
        assert_eq!(file.write_out(1000), 210);
        assert!(page_cache::begin_writeback(&File::open(path).unwrap(), 0, 250).is_ok());
    }

    #[test]
    fn preallocates_and_frees_space_beyond_the_end() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let file = RealStorage.create(&path).unwrap();
        file.write_at(0, &[1; 100]).unwrap();
        let taken = || fs::metadata(&path).unwrap().blocks() * BLOCK_BYTES;
        file.reserve(1 << 20).unwrap();
        assert_eq!(file.len().unwrap(), 100);
        assert!(taken() >= 1 << 20, "{}", taken());
        file.reserve(0).unwrap();
        assert_eq!(file.len().unwrap(), 100);
        assert!(taken() <= SURPLUS_BYTES, "{}", taken());
    }

    #[test]
    fn finishes_a_write_that_was_cut_short() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let file = RealStorage.create(&path).unwrap();
        let slices = [IoSlice::new(b"abc"), IoSlice::new(b""), IoSlice::new(b"defg"), IoSlice::new(b"h")];
        for skip in 0..8 {
            file.set_len(0).unwrap();
            file.write_at(2, &b"abcdefgh"[..skip]).unwrap();
            write_rest(&File::options().write(true).open(&path).unwrap(), &slices, skip, 2).unwrap();
            let mut back = [0; 10];
            file.read_exact_at(0, &mut back).unwrap();
            assert_eq!(&back, b"\0\0abcdefgh", "skip {skip}");
        }
    }

    #[test]
    fn writes_more_slices_than_one_call_takes() {
        let dir = tempfile::tempdir().unwrap();
        let file = RealStorage.create(&dir.path().join("f")).unwrap();
        let bytes: Vec<[u8; 2]> = (0..3000u16).map(u16::to_be_bytes).collect();
        let slices: Vec<IoSlice<'_>> = bytes.iter().map(|pair| IoSlice::new(pair)).collect();
        file.write_all_at(1, &slices).unwrap();
        let mut back = vec![0; 6000];
        file.read_exact_at(1, &mut back).unwrap();
        assert_eq!(back, bytes.concat());
    }
}
