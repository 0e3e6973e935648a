//! Overrides the libc symbols through which all crates reach the system's randomness and clocks. After
//! [`intercept`], both are functions of the seed and of simulated time; before, they are the system's.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::clock;

static IS_INTERCEPTING: AtomicBool = AtomicBool::new(false);
static STATE: AtomicU64 = AtomicU64::new(0);

/// From now on randomness comes from `seed` and time from [`clock`]. Exactly one thread may run at a time.
pub fn intercept(seed: u64) {
    STATE.store(seed, Ordering::Relaxed);
    IS_INTERCEPTING.store(true, Ordering::Release);
}

/// Changes with every draw, so equal runs end with equal states.
pub fn state() -> u64 {
    STATE.load(Ordering::Relaxed)
}

/// The real monotonic clock, for measuring the simulator itself.
pub fn real_time() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the kernel writes one `timespec`, which `time` is.
    unsafe { libc::syscall(libc::SYS_clock_gettime, libc::CLOCK_MONOTONIC, &raw mut time) };
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

/// The processor time of all children that have ended and were waited for.
pub fn children_cpu() -> Duration {
    // SAFETY: all zeroes is a `rusage`.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: the kernel writes one `rusage`, which `usage` is.
    unsafe { libc::getrusage(libc::RUSAGE_CHILDREN, &raw mut usage) };
    let duration = |time: libc::timeval| Duration::new(time.tv_sec as u64, time.tv_usec as u32 * 1000);
    duration(usage.ru_utime) + duration(usage.ru_stime)
}

/// Makes malloc keep freed memory, in one arena for all threads: a run is short, and only one thread runs at
/// a time.
pub fn disable_malloc_trim() {
    for (parameter, value) in [
        (libc::M_ARENA_MAX, 1),
        (libc::M_TRIM_THRESHOLD, i32::MAX),
        (libc::M_MMAP_THRESHOLD, 1 << 30),
        (libc::M_TOP_PAD, 16 << 20),
    ] {
        // SAFETY: takes no pointer. If it fails, malloc keeps its defaults.
        unsafe { libc::mallopt(parameter, value) };
    }
}

/// The next 64 bits (splitmix64).
fn next() -> u64 {
    const STEP: u64 = 0x9E37_79B9_7F4A_7C15;
    let mut z = STATE.fetch_add(STEP, Ordering::Relaxed).wrapping_add(STEP);
    z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}

/// Replaces libc's.
///
/// # Safety
/// `buffer` must be valid for writes of `length` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, flags: u32) -> isize {
    if !IS_INTERCEPTING.load(Ordering::Acquire) {
        // SAFETY: as for this function.
        return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) as isize };
    }
    if length == 0 {
        return 0;
    }
    // SAFETY: the caller guarantees exclusive access to `length` bytes at `buffer`.
    let bytes = unsafe { std::slice::from_raw_parts_mut(buffer, length) };
    for chunk in bytes.chunks_mut(8) {
        chunk.copy_from_slice(&next().to_le_bytes()[..chunk.len()]);
    }
    length as isize
}

/// Replaces libc's.
///
/// # Safety
/// `buffer` must be valid for writes of `length` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getentropy(buffer: *mut u8, length: usize) -> i32 {
    // SAFETY: as for this function.
    if unsafe { getrandom(buffer, length, 0) } == length as isize { 0 } else { -1 }
}

/// Replaces libc's.
///
/// # Safety
/// `time` must be valid for a write.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> i32 {
    let cpu = matches!(clock, libc::CLOCK_PROCESS_CPUTIME_ID | libc::CLOCK_THREAD_CPUTIME_ID);
    if cpu || !IS_INTERCEPTING.load(Ordering::Acquire) {
        // SAFETY: as for this function.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) as i32 };
    }
    let (tv_sec, tv_nsec) = match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => clock::wall(),
        _ => clock::monotonic(),
    };
    // SAFETY: the caller guarantees one writable `timespec` at `time`.
    unsafe { time.write(libc::timespec { tv_sec, tv_nsec }) };
    0
}
