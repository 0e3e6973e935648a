//! Keeps a file open without a descriptor, by mapping it.
//!
//! A mapping holds the open file, with the record of failed write-backs that Linux keeps for it, and `msync`
//! is an `fdatasync` of the mapped range. The pages are never accessed, so they need no memory and cannot
//! cause a signal.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::process::{Resource, getrlimit};

use crate::DetachedFile;
use crate::hang_detection::tracked;
use crate::reserve::failed_sync;

/// How far a mapping reaches beyond the end of its file, for later appends.
const GROWTH_BYTES: u64 = 4 << 20;

static MAPPINGS: AtomicUsize = AtomicUsize::new(0);

/// Half of the system's limit, because allocations and new threads fail without mappings or address space.
static MAPPINGS_MAX: LazyLock<usize> = LazyLock::new(|| {
    let has_address_space = usize::BITS >= 64 && getrlimit(Resource::As).current.is_none();
    let limit = std::fs::read_to_string("/proc/sys/vm/max_map_count").ok().filter(|_| has_address_space);
    limit.and_then(|text| text.trim().parse::<usize>().ok()).unwrap_or(0) / 2
});

struct Mapping {
    address: usize,
    len: usize,
}

/// `None` at the limit of mappings, and if the file system does not support them.
pub(super) fn detach(file: &File) -> Option<DetachedFile> {
    if MAPPINGS.load(Ordering::Relaxed) >= *MAPPINGS_MAX {
        return None;
    }
    let len_max = file.metadata().ok()?.len() + GROWTH_BYTES;
    let mapping = Mapping::new(file, usize::try_from(len_max).ok()?)?;
    Some(DetachedFile {
        len_max,
        sync_data: Box::new(move || tracked(|| mapping.sync()).map_err(failed_sync)),
    })
}

impl Mapping {
    /// The file must be open for writing, or `msync` does nothing.
    fn new(file: &File, len: usize) -> Option<Self> {
        let anywhere = std::ptr::null_mut();
        // SAFETY: a new mapping at an address of the kernel's choice affects no memory of the program.
        let address =
            unsafe { libc::mmap(anywhere, len, libc::PROT_NONE, libc::MAP_SHARED, file.as_raw_fd(), 0) };
        (address != libc::MAP_FAILED).then(|| {
            MAPPINGS.fetch_add(1, Ordering::Relaxed);
            Self { address: address.addr(), len }
        })
    }

    fn start(&self) -> *mut libc::c_void {
        std::ptr::without_provenance_mut(self.address)
    }

    fn sync(&self) -> io::Result<()> {
        // SAFETY: the range is this mapping, and the call neither reads nor changes memory.
        match unsafe { libc::msync(self.start(), self.len, libc::MS_SYNC) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        // SAFETY: the range is this mapping, to which nothing refers.
        if unsafe { libc::munmap(self.start(), self.len) } == 0 {
            MAPPINGS.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
