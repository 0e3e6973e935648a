//! The threads of a store. They are separate from those that serve clients, so that a store that hangs exhausts no shared
//! pool, and hashing or sending a part delays no producer.

use std::io;

use vltava_threads::SideRuntime;

/// Above the limit on concurrent calls to a directory. The rest resolve host names and read the logs that are uploaded.
const BLOCKING_THREADS_MAX: usize = super::directory::CALLS_MAX + 8;

pub(super) fn start() -> io::Result<SideRuntime> {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    SideRuntime::start(|builder| {
        builder
            .worker_threads((processors / 2).clamp(2, 4))
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("vltava-store")
            .on_thread_start(vltava_threads::make_thread_preemptible)
    })
}
