//! State that the calls of one connection share, for as long as any of them holds it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use vltava_model::locking::MutexExt;

/// By the numbers of the connections.
pub(super) struct PerConnection<T>(Mutex<BTreeMap<u64, Weak<T>>>);

impl<T> Default for PerConnection<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> PerConnection<T> {
    /// A call without a connection shares nothing.
    pub fn get_or_insert(&self, connection: Option<u64>, new: impl FnOnce() -> T) -> Arc<T> {
        let Some(number) = connection else { return Arc::new(new()) };
        let mut all = self.0.locked();
        if let Some(state) = all.get(&number).and_then(Weak::upgrade) {
            return state;
        }
        // Unused entries are removed only at certain sizes, so that the cost per call stays small.
        if all.len().is_power_of_two() && !all.contains_key(&number) {
            all.retain(|_, state| state.strong_count() > 0);
        }
        let state = Arc::new(new());
        all.insert(number, Arc::downgrade(&state));
        state
    }
}
