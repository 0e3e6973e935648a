//! Measures a thread's largest single allocation, which a decoder may make because of a length in its input,
//! and its peak memory use.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

thread_local! {
    static LARGEST: Cell<usize> = const { Cell::new(0) };
    /// Since the last reset; below 0 when more was freed than allocated.
    static LIVE: Cell<isize> = const { Cell::new(0) };
    static PEAK: Cell<isize> = const { Cell::new(0) };
}

/// The system allocator with counters. Make it the `#[global_allocator]` of a process that runs targets.
pub struct Counting;

fn record_size(bytes: usize) {
    // An exiting thread has lost its thread-locals, and runs no target.
    let _ = LARGEST.try_with(|largest| largest.set(largest.get().max(bytes)));
}

fn record_change(allocated: usize, freed: usize) {
    let _ = LIVE.try_with(|live| {
        live.set(live.get() + allocated.cast_signed() - freed.cast_signed());
        let _ = PEAK.try_with(|peak| peak.set(peak.get().max(live.get())));
    });
}

// SAFETY: every call is passed on as it came.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        record_size(layout.size());
        record_change(layout.size(), 0);
        // SAFETY: the caller's promises are passed on.
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        record_size(layout.size());
        record_change(layout.size(), 0);
        // SAFETY: the caller's promises are passed on.
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        record_size(size);
        record_change(size, layout.size());
        // SAFETY: the caller's promises are passed on.
        unsafe { System.realloc(pointer, layout, size) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        record_change(0, layout.size());
        // SAFETY: the caller's promises are passed on.
        unsafe { System.dealloc(pointer, layout) }
    }
}

/// Resets this thread's counters.
pub fn reset() {
    LARGEST.set(0);
    LIVE.set(0);
    PEAK.set(0);
}

/// This thread's peak of live bytes allocated since [`reset`]; 0 unless [`Counting`] is installed.
pub fn peak() -> usize {
    PEAK.get().max(0).cast_unsigned()
}

/// This thread's largest allocation since [`reset`], in bytes; 0 unless [`Counting`] is installed.
pub fn largest() -> usize {
    LARGEST.get()
}
