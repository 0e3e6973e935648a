//! Limits how much memory one connection reserves for requests that have not arrived yet. Without that, the
//! requests of other connections would queue behind all those of a slow one.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, Weak};

use tokio::sync::Semaphore;
use vltava_broker_core::request_memory::{MemoryPermit, kib};
use vltava_threads::lock;

/// A connection's share is this fraction of the memory for requests.
const SHARE_DIVISOR: usize = 8;

pub struct ConnectionShares {
    share_kib: u32,
    /// By the client's address. A share exists only while it is in use.
    shares: Mutex<BTreeMap<Option<SocketAddr>, Weak<Semaphore>>>,
}

impl ConnectionShares {
    pub fn new(budget_bytes: usize) -> Self {
        let share_kib = u32::try_from(kib(budget_bytes / SHARE_DIVISOR)).unwrap_or(u32::MAX);
        Self { share_kib, shares: Mutex::default() }
    }

    /// A request that is larger than the share waits for all of it.
    pub async fn acquire(&self, client: Option<SocketAddr>, bytes: usize) -> MemoryPermit {
        let permits = u32::try_from(kib(bytes)).unwrap_or(u32::MAX).min(self.share_kib);
        self.share(client).acquire_many_owned(permits).await.expect("the semaphore is never closed")
    }

    fn share(&self, client: Option<SocketAddr>) -> Arc<Semaphore> {
        let mut shares = lock(&self.shares);
        if let Some(share) = shares.get(&client).and_then(Weak::upgrade) {
            return share;
        }
        // Unused entries are removed only at certain sizes, so that the cost per request stays small.
        if shares.len().is_power_of_two() {
            shares.retain(|_, share| share.strong_count() > 0);
        }
        let share = Arc::new(Semaphore::new(self.share_kib as usize));
        shares.insert(client, Arc::downgrade(&share));
        share
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_connection_that_has_used_its_share_delays_only_itself() {
        let shares = ConnectionShares::new(16 << 20);
        let acquire = |port| shares.acquire(Some(([127, 0, 0, 1], port).into()), 4 << 20).now_or_never();
        let first = acquire(1).unwrap();
        assert!((2..1000).all(|port| acquire(port).is_some()));
        assert!(acquire(1).is_none());
        assert!(lock(&shares.shares).len() <= 2, "closed connections are forgotten");
        drop(first);
        assert!(acquire(1).is_some());
    }
}
