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
    // A node refuses huge pages. While the allocator expects them, it returns memory only in whole blocks of 2 MiB.
    // Its `no_thp` feature would also turn them off for the programs that `vltava work` starts.
    mimalloc::option_set_enabled(mimalloc::sys::mi_option_allow_thp, false);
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

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    fn resident_bytes() -> usize {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let kib = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        kib.trim_end_matches("kB").trim().parse::<usize>().unwrap() << 10
    }

    #[test]
    fn free_memory_between_buffers_in_use_is_returned() {
        const BUFFER_BYTES: usize = 1 << 20;
        vltava_node::limits::refuse_huge_pages();
        start_purging().unwrap();
        let pair = |_| (vec![1_u8; BUFFER_BYTES], vec![1_u8; BUFFER_BYTES]);
        let (kept, freed): (Vec<_>, Vec<_>) = (0..64).map(pair).unzip();
        let (before, freed_bytes) = (resident_bytes(), freed.len() * BUFFER_BYTES);
        drop(std::hint::black_box(freed));
        purge();
        let returned = before.saturating_sub(resident_bytes());
        assert!(returned > freed_bytes / 2, "{returned} of {freed_bytes} bytes");
        std::hint::black_box(kept);
    }
}
