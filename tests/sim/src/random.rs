//! Streams of random numbers from one seed, one for each purpose: drawing more from one does not change the
//! others.

use std::sync::{Mutex, MutexGuard, PoisonError};

use rand::RngExt;
use rand::rngs::StdRng;
pub use vltava_load::random_stream as stream;

pub type Random = StdRng;

/// A stream for several threads. Only one runs at a time, so the lock is never contended.
pub struct SharedRandom(Mutex<Random>);

impl SharedRandom {
    pub fn new(seed: u64, purpose: &str) -> Self {
        Self(Mutex::new(stream(seed, purpose)))
    }

    pub fn lock(&self) -> MutexGuard<'_, Random> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `bound` must not be zero.
    pub fn below(&self, bound: u64) -> u64 {
        self.lock().random_range(0..bound)
    }

    /// True with a probability of `times` in a thousand.
    pub fn permille(&self, times: u64) -> bool {
        times > 0 && self.below(1000) < times
    }
}
