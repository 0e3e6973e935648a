//! The process' memory allocator, and the return of free memory to the system.
//!
//! The allocator purges free pages only during later allocations, and pages that other threads have freed
//! only on the owning thread. Without this module an idle node would keep the memory of its last load.

use std::io;
use std::time::Duration;

use vltava_threads::set_idle_hook;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How often free pages of the allocator are returned to the system.
const PURGE_INTERVAL: Duration = Duration::from_secs(5);

/// Returns free memory to the system regularly, also while the process is idle.
///
/// # Errors
/// When no thread can be started.
pub fn start_purging() -> io::Result<()> {
    set_idle_hook(purge);
    // A thread of its own, since all others may sleep for long.
    let run = || {
        loop {
            std::thread::sleep(PURGE_INTERVAL);
            purge();
        }
    };
    std::thread::Builder::new().name("free-pages".to_owned()).spawn(run).map(drop)
}

fn purge() {
    // Forced, so that it includes pages that were full at the last call, and pages that were freed less than a second ago.
    mimalloc::collect(true);
}
