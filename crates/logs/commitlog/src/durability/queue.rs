//! Limits the entries that wait for the journal, by number and by bytes, and refuses more.
//!
//! Knows nothing of their content.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Instant;

/// Counts the submissions in the queue.
#[derive(Debug)]
pub(super) struct Admission {
    submissions: AtomicUsize,
    bytes: AtomicU64,
    submissions_max: usize,
    bytes_max: u64,
}

/// A place in the queue, released when this is dropped.
#[derive(Debug)]
pub(super) struct Reservation {
    admission: Arc<Admission>,
    bytes: u64,
    pub reserved_at: Instant,
}

impl Admission {
    pub fn new(submissions_max: usize, bytes_max: u64) -> Self {
        Self { submissions: AtomicUsize::new(0), bytes: AtomicU64::new(0), submissions_max, bytes_max }
    }

    /// Reserves a place for `bytes`; `None` if the queue is full. A submission larger than the whole queue is
    /// admitted alone.
    pub fn reserve(self: &Arc<Self>, bytes: u64) -> Option<Reservation> {
        let before = self.submissions.fetch_add(1, Ordering::AcqRel);
        let bytes_before = self.bytes.fetch_add(bytes, Ordering::AcqRel);
        // From here on, dropping it releases both.
        let reservation = Reservation { admission: Arc::clone(self), bytes, reserved_at: Instant::now() };
        let fits = before == 0 || before < self.submissions_max && bytes_before + bytes <= self.bytes_max;
        fits.then_some(reservation)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.admission.submissions.fetch_sub(1, Ordering::AcqRel);
        self.admission.bytes.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}
