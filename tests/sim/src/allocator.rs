//! The global allocator, which counts the live memory of each simulated machine.

use std::alloc::{GlobalAlloc, Layout};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use mimalloc::MiMalloc;

use crate::host::{self, HostId};

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// By host id.
static LIVE_BYTES: [AtomicU64; 256] = [const { AtomicU64::new(0) }; 256];

static IS_UNCOUNTED: AtomicBool = AtomicBool::new(false);

/// Counts what `work` allocates for no machine. It must not block.
pub fn uncounted<T>(work: impl FnOnce() -> T) -> T {
    IS_UNCOUNTED.store(true, Ordering::Relaxed);
    let result = work();
    IS_UNCOUNTED.store(false, Ordering::Relaxed);
    result
}

/// The bytes that a machine's processes have allocated, and that nobody has freed.
pub fn live_bytes(host: HostId) -> u64 {
    LIVE_BYTES[host.0 as usize].load(Ordering::Relaxed)
}

/// Stores the allocating host in a byte after each allocation, because another one may free it. The memory comes from mimalloc,
/// which is faster than the system's allocator for processes that live for a second.
struct CountingAllocator;

fn with_owner(layout: Layout) -> Layout {
    Layout::from_size_align(layout.size() + 1, layout.align()).unwrap_or_else(|_| std::process::abort())
}

/// One thread runs all machines, so this needs no atomic addition.
fn count(owner: u8, bytes: i64) {
    let live = &LIVE_BYTES[usize::from(owner)];
    live.store(live.load(Ordering::Relaxed).wrapping_add_signed(bytes), Ordering::Relaxed);
}

// SAFETY: mimalloc gets the same layout for the allocation and its release, and the extra byte is beyond what the caller uses.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the size is not zero.
        let block = unsafe { MiMalloc.alloc(with_owner(layout)) };
        if !block.is_null() {
            let owner = if IS_UNCOUNTED.load(Ordering::Relaxed) { 0 } else { host::current().0 as u8 };
            // SAFETY: this is the block's last byte.
            unsafe { block.add(layout.size()).write(owner) };
            count(owner, layout.size() as i64);
        }
        block
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: `alloc` has written this byte.
        count(unsafe { block.add(layout.size()).read() }, -(layout.size() as i64));
        // SAFETY: `alloc` has returned the block for this layout.
        unsafe { MiMalloc.dealloc(block, with_owner(layout)) };
    }
}
