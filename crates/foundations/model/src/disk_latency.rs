//! The speed of a disk, as brokers report it to each other.

use std::time::Duration;

/// How fast a log directory has made records durable in the last few seconds.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct DiskLatency {
    /// The shortest commit. Only a lasting slowness raises it.
    pub shortest: Duration,
    /// The longest wait of a record. It includes queues, pauses of the process, and waits that have not ended.
    pub longest: Duration,
}

/// A disk is far slower than another if it takes this many times as long. An equally slow one may take several times as long for a
/// write: it can wait for a commit in progress, a segment's fsync and space in the journal.
pub const FAR_SLOWER: u32 = 8;

impl DiskLatency {
    /// A disk that takes less is never treated as slow.
    pub const SLOW: Duration = Duration::from_millis(200);

    /// Whether any record has waited for long.
    pub fn has_delays(&self) -> bool {
        self.longest >= Self::SLOW
    }
}
