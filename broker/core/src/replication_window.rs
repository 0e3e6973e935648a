//! Flow control on a replication stream: a leader's data count against its window until the shard has
//! appended them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

/// Released bytes get a message of their own from this amount on.
const GRANT_THRESHOLD: u64 = 64 * 1024;

/// Bytes of the window that can be granted to the leader again.
#[derive(Default)]
pub struct ReleasedBytes {
    bytes: AtomicU64,
    /// Notified when there is something to send to the leader.
    pub changed: Notify,
}

impl ReleasedBytes {
    /// Releases bytes that will not be appended.
    pub fn add(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::AcqRel);
    }

    pub fn take(&self) -> u64 {
        self.bytes.swap(0, Ordering::AcqRel)
    }
}

/// Received bytes that the shard has not appended yet. Dropping it lets the leader send as many again.
pub struct WindowPermit {
    bytes: u64,
    released: Arc<ReleasedBytes>,
}

impl WindowPermit {
    pub fn new(bytes: u64, released: Arc<ReleasedBytes>) -> Self {
        Self { bytes, released }
    }
}

impl Drop for WindowPermit {
    fn drop(&mut self) {
        let before = self.released.bytes.fetch_add(self.bytes, Ordering::AcqRel);
        // Small amounts are sent with the next progress report.
        if before < GRANT_THRESHOLD && before + self.bytes >= GRANT_THRESHOLD {
            self.released.changed.notify_one();
        }
    }
}
