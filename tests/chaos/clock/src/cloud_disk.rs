//! Makes a process's disks behave like a cloud volume, if `VLTAVA_CLOUD_DISK` is set: an fsync takes at least 2 ms,
//! fsyncs overlap, and at most 3,000 start per second. The real fsync still runs.
//!
//! `VLTAVA_FSYNC_DELAY` names a file. While it exists, each fsync first waits for as many milliseconds as it says.

use std::ffi::{OsString, c_void};
use std::os::fd::BorrowedFd;
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustix::mm::MsyncFlags;

const LATENCY: Duration = Duration::from_millis(2);
const INTERVAL: Duration = Duration::from_nanos(1_000_000_000 / 3_000);

/// The earliest start of the next fsync; `None` on an ordinary disk.
static NEXT_START: LazyLock<Option<Mutex<Instant>>> =
    LazyLock::new(|| std::env::var_os("VLTAVA_CLOUD_DISK").map(|_| Mutex::new(Instant::now())));

static DELAY_FILE: LazyLock<Option<OsString>> = LazyLock::new(|| std::env::var_os("VLTAVA_FSYNC_DELAY"));

unsafe extern "C" {
    fn __errno_location() -> *mut i32;
}

fn flush(real: impl FnOnce() -> rustix::io::Result<()>) -> i32 {
    if let Some(ms) = DELAY_FILE.as_ref().and_then(|file| std::fs::read_to_string(file).ok()?.parse().ok()) {
        std::thread::sleep(Duration::from_millis(ms));
    }
    let done_at = NEXT_START.as_ref().map(|next| {
        let mut next = next.lock().unwrap_or_else(PoisonError::into_inner);
        let start = Instant::now().max(*next);
        *next = start + INTERVAL;
        start + LATENCY
    });
    let result = real();
    if let Some(done_at) = done_at {
        std::thread::sleep(done_at.saturating_duration_since(Instant::now()));
    }
    let Err(error) = result else { return 0 };
    // SAFETY: the C library returns the address of this thread's `errno`.
    unsafe { *__errno_location() = error.raw_os_error() };
    -1
}

fn sync(fd: i32, real: fn(BorrowedFd<'_>) -> rustix::io::Result<()>) -> i32 {
    // SAFETY: the descriptor is not negative, and is used only for this call, which checks that it is open.
    flush(|| if fd < 0 { Err(rustix::io::Errno::BADF) } else { real(unsafe { BorrowedFd::borrow_raw(fd) }) })
}

/// Replaces the C library's function.
///
/// # Safety
/// The range must be mapped.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn msync(address: *mut c_void, len: usize, flags: u32) -> i32 {
    // SAFETY: guaranteed by the caller.
    flush(|| unsafe { rustix::mm::msync(address, len, MsyncFlags::from_bits_retain(flags)) })
}

/// Replaces the C library's function.
#[unsafe(no_mangle)]
pub extern "C" fn fsync(fd: i32) -> i32 {
    sync(fd, |fd| rustix::fs::fsync(fd))
}

/// Replaces the C library's function.
#[unsafe(no_mangle)]
pub extern "C" fn fdatasync(fd: i32) -> i32 {
    sync(fd, |fd| rustix::fs::fdatasync(fd))
}
