//! Limits connections that have not logged in yet. They are cheap to open, so a flood of them must not lock others
//! out: when there is no room, the address with the most connections loses its oldest one.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Mutex;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;
use vltava_access::client_network;
use vltava_model::locking::MutexExt;

/// After this time a connection may be evicted for any other one. Honest clients log in within milliseconds, even
/// when a thousand start at once.
const GRACE_PERIOD: Duration = Duration::from_secs(2);
/// Each connection takes memory, and may wait for a password check.
const CONNECTIONS_MAX: usize = 5000;

pub struct UnauthenticatedConnections {
    max: usize,
    slots: Mutex<Slots>,
}

#[derive(Default)]
struct Slots {
    next: u64,
    count: usize,
    /// The connections of each address, in order of arrival.
    by_address: BTreeMap<IpAddr, BTreeMap<u64, WaitingConnection>>,
    /// The address with the most connections is the last, and among equals the one with the oldest connection.
    by_share: BTreeSet<Share>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Share {
    connections: usize,
    oldest: Reverse<u64>,
    address: IpAddr,
}

struct WaitingConnection {
    since: Instant,
    /// Dropping it evicts the connection.
    _eviction: oneshot::Sender<()>,
}

/// One connection's slot; dropped when it has logged in or closed.
pub struct UnauthenticatedSlot<'a> {
    unauthenticated: &'a UnauthenticatedConnections,
    address: IpAddr,
    id: u64,
    evicted: oneshot::Receiver<()>,
}

impl Slots {
    fn share_of(&self, address: IpAddr) -> Option<Share> {
        let connections = self.by_address.get(&address)?;
        Some(Share { connections: connections.len(), oldest: Reverse(*connections.keys().next()?), address })
    }

    /// Adds a connection, or removes one.
    fn set(&mut self, address: IpAddr, id: u64, connection: Option<WaitingConnection>) {
        if let Some(before) = self.share_of(address) {
            self.by_share.remove(&before);
            self.count -= before.connections;
        }
        let connections = self.by_address.entry(address).or_default();
        match connection {
            Some(connection) => connections.insert(id, connection),
            None => connections.remove(&id),
        };
        if let Some(after) = self.share_of(address) {
            self.by_share.insert(after);
            self.count += after.connections;
        } else {
            self.by_address.remove(&address);
        }
    }
}

impl UnauthenticatedConnections {
    pub fn new(max: usize) -> Self {
        Self { max: max.min(CONNECTIONS_MAX), slots: Mutex::default() }
    }

    /// Takes a slot, evicting another connection if necessary. `None` if none can be evicted yet.
    pub fn acquire(&self, address: IpAddr) -> Option<UnauthenticatedSlot<'_>> {
        let address = client_network(address);
        let mut slots = self.slots.locked();
        let now = Instant::now();
        if slots.count >= self.max {
            let largest = *slots.by_share.last()?;
            let own = slots.share_of(address).map_or(0, |share| share.connections);
            let since = slots.by_address[&largest.address][&largest.oldest.0].since;
            if largest.connections <= own + 1 && now - since < GRACE_PERIOD {
                return None;
            }
            slots.set(largest.address, largest.oldest.0, None);
        }
        let (eviction, evicted) = oneshot::channel();
        let id = slots.next;
        slots.next += 1;
        slots.set(address, id, Some(WaitingConnection { since: now, _eviction: eviction }));
        Some(UnauthenticatedSlot { unauthenticated: self, address, id, evicted })
    }
}

impl UnauthenticatedSlot<'_> {
    /// Completes when the connection is evicted.
    pub async fn evicted(&mut self) {
        // Nothing is ever sent.
        let _ = (&mut self.evicted).await;
    }
}

impl Drop for UnauthenticatedSlot<'_> {
    fn drop(&mut self) {
        self.unauthenticated.slots.locked().set(self.address, self.id, None);
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const FLOODER: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));
    const OTHER: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 2));

    #[tokio::test(start_paused = true)]
    async fn the_oldest_connection_is_evicted_for_a_new_one() {
        let unauthenticated = UnauthenticatedConnections::new(2);
        let mut first = unauthenticated.acquire(FLOODER).expect("there is room");
        let _second = unauthenticated.acquire(FLOODER).expect("there is room");
        assert!(unauthenticated.acquire(FLOODER).is_none(), "both may be about to log in");
        tokio::time::sleep(GRACE_PERIOD).await;
        let third = unauthenticated.acquire(FLOODER).expect("the first one is evicted");
        first.evicted().await;
        drop(first);
        drop(third);
        assert!(unauthenticated.acquire(FLOODER).is_some(), "a login frees a slot, too");
        assert_eq!(unauthenticated.slots.locked().count, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_neither_refuses_nor_evicts_another_address() {
        let unauthenticated = UnauthenticatedConnections::new(usize::MAX);
        let flood =
            || Vec::from_iter((0..2 * CONNECTIONS_MAX).filter_map(|_| unauthenticated.acquire(FLOODER)));
        let first_flood = flood();
        assert_eq!(first_flood.len(), CONNECTIONS_MAX);
        let mut other = unauthenticated.acquire(OTHER).expect("the flood makes room at once");
        tokio::time::sleep(GRACE_PERIOD).await;
        let second_flood = flood();
        assert_eq!(other.evicted.try_recv(), Err(oneshot::error::TryRecvError::Empty));
        drop((first_flood, second_flood, other));
        let slots = unauthenticated.slots.locked();
        assert!(slots.count == 0 && slots.by_address.is_empty() && slots.by_share.is_empty());
    }
}
