//! Keeps a file open without a descriptor, by mapping it.
//!
//! A mapping holds the open file, with the record of failed write-backs that Linux keeps for it, and `msync`
//! is an `fdatasync` of the mapped range. The pages are never accessed, so they need no memory and cannot
//! cause a signal.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use rustix::process::{Resource, getrlimit};

use crate::DetachedFile;
use crate::hang_detection::tracked;
use crate::reserve::failed_sync;

/// How far a mapping reaches beyond the end of its file, for later appends.
const GROWTH_BYTES: u64 = 4 << 20;

static MAPPINGS: AtomicUsize = AtomicUsize::new(0);
static MAPPED_BYTES: AtomicUsize = AtomicUsize::new(0);

struct Mapping {
    address: usize,
    len: usize,
}

/// `None` at the limit of mappings, and if the file system does not support them.
pub(super) fn detach(file: &File) -> Option<DetachedFile> {
    let len_max = file.metadata().ok()?.len() + GROWTH_BYTES;
    let len = usize::try_from(len_max).ok()?;
    // Allocations and new threads fail if mappings or address space run out.
    let has_room = MAPPINGS.load(Ordering::Relaxed) < system_mappings_max()? / 2
        && MAPPED_BYTES.load(Ordering::Relaxed).saturating_add(len) <= address_space()? / 4;
    let mapping = has_room.then(|| Mapping::new(file, len))??;
    Some(DetachedFile {
        len_max,
        sync_data: Box::new(move || tracked(|| mapping.sync()).map_err(failed_sync)),
    })
}

/// A failure is not remembered, because its cause may be the lack of a file descriptor.
fn system_mappings_max() -> Option<usize> {
    static MAX: OnceLock<usize> = OnceLock::new();
    MAX.get().copied().or_else(|| {
        let max = std::fs::read_to_string("/proc/sys/vm/max_map_count").ok()?.trim().parse().ok()?;
        Some(*MAX.get_or_init(|| max))
    })
}

/// The size of the address space, near whose end Linux places stacks; `None` if the process may not use all of it.
fn address_space() -> Option<usize> {
    let limit = getrlimit(Resource::As).current;
    limit.is_none().then_some((&raw const limit).addr())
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
            MAPPED_BYTES.fetch_add(len, Ordering::Relaxed);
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
            MAPPED_BYTES.fetch_sub(self.len, Ordering::Relaxed);
        }
    }
}
