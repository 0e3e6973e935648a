//! Lets the administrator pause clients. They poll it, because simulated hosts cannot wake each other's tasks.

use std::sync::atomic::{AtomicU32, Ordering};

/// It is open while it has no [`Hold`].
#[derive(Default)]
pub(super) struct Gate(AtomicU32);

pub struct Hold<'a>(&'a AtomicU32);

impl Gate {
    pub fn hold(&self) -> Hold<'_> {
        self.0.fetch_add(1, Ordering::SeqCst);
        Hold(&self.0)
    }

    pub fn is_open(&self) -> bool {
        self.0.load(Ordering::SeqCst) == 0
    }
}

impl Drop for Hold<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}
