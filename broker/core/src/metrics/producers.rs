//! The clients that have written to a topic lately, so that an operator can be told whom a change affects.

use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard};

use vltava_access::Caller;
use vltava_model::locking::MutexExt;
use vltava_security::principal::Principal;

const PRODUCERS_MAX: usize = 16;

/// Longer client ids are cut: clients choose them, and there are as many tables as topics.
const CLIENT_ID_BYTES_MAX: usize = 100;

const RECENT_MS: i64 = 10 * 60 * 1000;

#[derive(Clone, Debug)]
pub struct RecentProducer {
    pub principal: Principal,
    pub client_id: Box<str>,
    pub host: IpAddr,
    written_ms: i64,
}

/// The latest [`PRODUCERS_MAX`] producers of one topic.
#[derive(Default)]
pub struct RecentProducers(Mutex<Vec<RecentProducer>>);

impl RecentProducers {
    /// Allocates only for a producer that is not known yet.
    pub fn record(&self, caller: &Caller, now_ms: i64) {
        let client_id = caller.client_id.as_deref().unwrap_or_default();
        let client_id = &client_id[..client_id.floor_char_boundary(CLIENT_ID_BYTES_MAX)];
        let mut producers = self.lock();
        let is_caller = |it: &&mut RecentProducer| {
            it.host == caller.host && &*it.client_id == client_id && it.principal == caller.principal
        };
        if let Some(known) = producers.iter_mut().find(is_caller) {
            known.written_ms = now_ms;
            return;
        }
        let is_full = producers.len() == PRODUCERS_MAX;
        // With more producers than places, one is replaced at most every millisecond.
        if is_full && producers.last().is_some_and(|newest| newest.written_ms == now_ms) {
            return;
        }
        if is_full && let Some(oldest) = (0..PRODUCERS_MAX).min_by_key(|index| producers[*index].written_ms) {
            producers.remove(oldest);
        }
        let principal = caller.principal.clone();
        producers.push(RecentProducer {
            principal,
            client_id: client_id.into(),
            host: caller.host,
            written_ms: now_ms,
        });
    }

    /// Those that have written within [`RECENT_MS`].
    pub fn recent(&self, now_ms: i64) -> Vec<RecentProducer> {
        self.lock().iter().filter(|it| now_ms.saturating_sub(it.written_ms) <= RECENT_MS).cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<RecentProducer>> {
        self.0.locked()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(id: &str) -> Caller {
        Caller { client_id: Some(id.into()), ..Caller::node() }
    }

    fn ids(producers: &RecentProducers, now_ms: i64) -> Vec<String> {
        producers.recent(now_ms).into_iter().map(|producer| producer.client_id.into()).collect()
    }

    #[test]
    fn a_producer_is_named_once_and_until_it_is_silent_for_long() {
        let producers = RecentProducers::default();
        for (id, now_ms) in [("a", 0), ("b", 1), ("a", 2)] {
            producers.record(&client(id), now_ms);
        }
        assert_eq!(ids(&producers, 2), ["a", "b"]);
        assert_eq!(ids(&producers, RECENT_MS + 2), ["a"]);
    }

    #[test]
    fn many_producers_and_long_ids_take_bounded_memory() {
        let producers = RecentProducers::default();
        for number in 0..1000 {
            producers.record(&client("steady"), number);
            producers.record(&client(&format!("{number}-{}", "ř".repeat(500))), number);
        }
        let ids = ids(&producers, 1000);
        assert_eq!((ids.len(), ids[0].as_str()), (PRODUCERS_MAX, "steady"));
        assert!(ids[PRODUCERS_MAX - 1].starts_with("999-"), "{ids:?}");
        assert!(ids.iter().all(|id| id.len() <= CLIENT_ID_BYTES_MAX));
    }
}
