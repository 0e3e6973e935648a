//! A map that bounds its size by forgetting the oldest entries.

use std::collections::HashMap;
use std::hash::Hash;

/// An entry survives at least `GENERATION` later insertions, and at most twice as many.
pub struct RecentMap<K, V, const GENERATION: usize> {
    current: HashMap<K, V>,
    previous: HashMap<K, V>,
}

impl<K, V, const GENERATION: usize> Default for RecentMap<K, V, GENERATION> {
    fn default() -> Self {
        Self { current: HashMap::new(), previous: HashMap::new() }
    }
}

impl<K: Eq + Hash, V, const GENERATION: usize> RecentMap<K, V, GENERATION> {
    pub fn get(&self, key: &K) -> Option<&V> {
        self.current.get(key).or_else(|| self.previous.get(key))
    }

    pub fn insert(&mut self, key: K, value: V) {
        if self.current.len() >= GENERATION {
            self.previous = std::mem::take(&mut self.current);
        }
        self.current.insert(key, value);
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        self.current.remove(key).or(self.previous.remove(key))
    }
}
