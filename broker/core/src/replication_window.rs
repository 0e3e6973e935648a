//! Flow control on a replication stream: a leader's data count against its window until the shard has
//! appended them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Notify;

/// Released bytes get a message of their own once they reach this fraction of the window.
const GRANT_DIVISOR: u64 = 8;

/// Bytes of the window that can be granted to the leader again.
pub struct ReleasedBytes {
    bytes: AtomicU64,
    grant_threshold: u64,
    /// Notified when there is something to send to the leader.
    pub changed: Notify,
}

impl ReleasedBytes {
    pub fn new(window: u64) -> Self {
        Self { bytes: AtomicU64::new(0), grant_threshold: window / GRANT_DIVISOR, changed: Notify::new() }
    }

    /// Releases bytes. Small amounts are granted with the next progress report.
    pub fn add(&self, bytes: u64) {
        if self.bytes.fetch_add(bytes, Ordering::AcqRel) + bytes >= self.grant_threshold {
            self.changed.notify_one();
        }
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
        self.released.add(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    /// No progress report follows discarded bytes, so without a grant they could stall the stream.
    #[test]
    fn appended_and_discarded_bytes_ask_for_a_grant_at_an_eighth_of_the_window() {
        let released = Arc::new(ReleasedBytes::new(8 << 20));
        drop(WindowPermit::new((1 << 20) - 1, released.clone()));
        assert!(released.changed.notified().now_or_never().is_none());
        released.add(1);
        assert!(released.changed.notified().now_or_never().is_some());
        assert_eq!(released.take(), 1 << 20);
    }
}
