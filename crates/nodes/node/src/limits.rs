//! Resource limits of the process: raises the limit of open files to the hard limit, because each log in use
//! has two open files; and turns off transparent huge pages.
//!
//! The file descriptors are divided between log files and connections at the start, so that neither can take
//! those of the other.

use rustix::fs::Mode;
use rustix::process::{Resource, getrlimit, setrlimit};

/// Used if the system sets no limit.
const UNLIMITED: u64 = 1 << 20;

/// `OPEN_MAX` of macOS, which reports no hard limit but can refuse a soft limit above this.
const MACOS_FILES_MAX: u64 = 10_240;

/// The number of file descriptors for everything except log files and client connections: journals, metadata,
/// listeners, the runtime, connections to other nodes, removed files, and files that are open only for a
/// moment.
const RESERVED: usize = 192;

/// How many files and connections a node may have open.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Descriptors {
    pub files: usize,
    /// Connections of clients and other brokers.
    pub connections: usize,
}

impl Descriptors {
    /// The share of each of `nodes` nodes in a process that may open `limit` files; `None` for no limit. A
    /// quarter is for connections, up to `connections_max`.
    pub fn share(limit: Option<u64>, nodes: usize, connections_max: usize) -> Self {
        let limit = usize::try_from(limit.unwrap_or(UNLIMITED)).unwrap_or(usize::MAX) / nodes.max(1);
        // With a very low limit it takes half of it, and waits if that is not enough.
        let available = limit.saturating_sub(RESERVED).max(limit / 2);
        let connections = (available / 4).min(connections_max).max(1);
        Self { files: available.saturating_sub(connections).max(2), connections }
    }
}

/// Raises the limit of open files to the hard limit, and returns the new one; `None` if there is none.
pub fn raise_open_files() -> Option<u64> {
    let mut limit = getrlimit(Resource::Nofile);
    let before = limit.current;
    limit.current = limit.maximum.or(before.map(|before| before.max(MACOS_FILES_MAX)));
    match setrlimit(Resource::Nofile, limit) {
        Ok(()) => getrlimit(Resource::Nofile).current,
        Err(error) => {
            tracing::warn!(
                %error, ?before,
                "cannot raise the limit of open files: raise it with LimitNOFILE or `ulimit -n`. See 'File \
                 descriptors' in docs/operating/sizing.md"
            );
            before
        }
    }
}

/// Turns off transparent huge pages for this process. With pages of 2 MiB, an allocator that uses a little of
/// many pages has all of them in memory: three times the memory of an idle node.
pub fn refuse_huge_pages() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::warn!(%error, "cannot disable transparent huge pages: the node may use more memory than it needs");
    }
}

/// Keeps other users out of every file and directory that the process creates: they have records and password hashes.
pub fn hide_new_files_from_others() {
    let inherited = rustix::process::umask(Mode::RWXO);
    rustix::process::umask(inherited | Mode::RWXO);
}

#[cfg(test)]
mod tests {
    use rustix::process::Rlimit;

    use super::*;

    #[test]
    fn the_limit_is_what_the_system_allows_at_most() {
        let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: Some(512), maximum }).unwrap();
        assert_eq!(getrlimit(Resource::Nofile).current, Some(512));
        assert_eq!(raise_open_files(), maximum);
        assert_eq!(getrlimit(Resource::Nofile).current, maximum);
    }

    #[test]
    fn logs_and_connections_together_leave_room_for_the_rest() {
        assert_eq!(
            Descriptors::share(Some(20_000), 1, 130_000),
            Descriptors { files: 14_856, connections: 4_952 }
        );
        assert_eq!(
            Descriptors::share(Some(20_000), 3, 130_000),
            Descriptors { files: 4_856, connections: 1_618 }
        );
        assert_eq!(Descriptors::share(None, 1, 130_000).connections, 130_000);
        for limit in 8..5_000 {
            let Descriptors { files, connections } = Descriptors::share(Some(limit), 1, 130_000);
            assert!(files >= 2 && connections >= 1);
            let rest = limit as usize - files - connections;
            assert!(rest >= RESERVED.min(limit as usize / 2), "{limit}");
        }
    }
}
