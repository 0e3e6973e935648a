//! Remembers passwords that were correct recently, so that a client with many connections is not checked
//! slowly for each.
//!
//! Stores neither passwords nor anything from which they could be guessed, but HMACs with a key that only
//! this process has. Each covers a password and the stored key of its credential, so that it becomes useless
//! when the password changes or the user is deleted.

use std::collections::{BTreeSet, VecDeque};
use std::sync::{Mutex, MutexGuard};

use ring::hmac;
use vltava_model::access::{ScramKeys, ScramMechanism};
use vltava_model::locking::MutexExt;

/// The maximum number of remembered passwords. Then the oldest is removed.
const CAPACITY: usize = 4096;

type Tag = [u8; 32];

pub(super) struct PasswordCache {
    key: hmac::Key,
    entries: Mutex<Entries>,
}

#[derive(Default)]
struct Entries {
    tags: BTreeSet<Tag>,
    oldest_first: VecDeque<Tag>,
}

impl PasswordCache {
    pub fn new(key: &[u8; 32]) -> Self {
        Self { key: hmac::Key::new(hmac::HMAC_SHA256, key), entries: Mutex::default() }
    }

    pub fn contains(&self, password: &str, mechanism: ScramMechanism, keys: &ScramKeys) -> bool {
        let tag = self.tag(password, mechanism, keys);
        self.lock().tags.contains(&tag)
    }

    /// Remembers a password that was correct for a credential.
    pub fn add(&self, password: &str, mechanism: ScramMechanism, keys: &ScramKeys) {
        let tag = self.tag(password, mechanism, keys);
        let mut entries = self.lock();
        if !entries.tags.insert(tag) {
            return;
        }
        entries.oldest_first.push_back(tag);
        if entries.oldest_first.len() > CAPACITY
            && let Some(oldest) = entries.oldest_first.pop_front()
        {
            entries.tags.remove(&oldest);
        }
    }

    fn tag(&self, password: &str, mechanism: ScramMechanism, keys: &ScramKeys) -> Tag {
        // The length of a stored key depends only on its mechanism, so no two pairs have the same bytes.
        let mut context = hmac::Context::with_key(&self.key);
        context.update(mechanism.name().as_bytes());
        context.update(&keys.stored);
        context.update(password.as_bytes());
        let mut tag = Tag::default();
        tag.copy_from_slice(context.sign().as_ref());
        tag
    }

    fn lock(&self) -> MutexGuard<'_, Entries> {
        self.entries.locked()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn the_oldest_is_forgotten_first() {
        let keys = ScramKeys { stored: Bytes::from_static(b"stored"), server: Bytes::new() };
        let cache = PasswordCache::new(&[0; 32]);
        let contains = |password: usize| cache.contains(&password.to_string(), ScramMechanism::Sha256, &keys);
        for password in (0..CAPACITY).chain([0]) {
            cache.add(&password.to_string(), ScramMechanism::Sha256, &keys);
        }
        assert!(contains(0) && contains(CAPACITY - 1) && !contains(CAPACITY));
        cache.add(&CAPACITY.to_string(), ScramMechanism::Sha256, &keys);
        assert!(!contains(0) && contains(1) && contains(CAPACITY));
    }
}
