//! Limits for open connections: of all listeners together, of one of them, and of one address.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::client_log;

/// How many connections may be open at once, for all listeners that share these limits.
#[derive(Clone, Debug)]
pub struct ConnectionLimits {
    all: Limit,
    /// A lower limit for some of the listeners.
    subset: Option<Limit>,
    addresses: Option<Arc<AddressCounts>>,
    /// Counters by the names of the listeners.
    counts: Arc<Mutex<BTreeMap<String, Arc<ListenerCounts>>>>,
    /// The counters of the listener that these limits are for, and how to raise its limit.
    listener: Option<(Arc<ListenerCounts>, &'static str)>,
}

/// A maximum, and the permits that are left.
#[derive(Clone, Debug)]
struct Limit {
    max: usize,
    free: Arc<Semaphore>,
}

impl Limit {
    fn new(max: usize) -> Self {
        let max = max.min(Semaphore::MAX_PERMITS);
        Self { max, free: Arc::new(Semaphore::new(max)) }
    }
}

#[derive(Debug, Default)]
struct ListenerCounts {
    max: usize,
    open: AtomicUsize,
    refused: AtomicU64,
}

/// The connections of one listener.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListenerUsage {
    pub listener: String,
    pub open: usize,
    /// The maximum number.
    pub max: usize,
    /// Connections that were closed at once because of the maximum.
    pub refused: u64,
}

/// Counts as one open connection until it is dropped.
pub(crate) struct ConnectionPermit {
    _subset: Option<OwnedSemaphorePermit>,
    _all: OwnedSemaphorePermit,
    counts: Option<Arc<ListenerCounts>>,
}

/// The number of open connections of each address that has any.
#[derive(Debug)]
struct AddressCounts {
    max: usize,
    open: Mutex<BTreeMap<IpAddr, usize>>,
}

/// Counts as one connection of its address until it is dropped; `None` if addresses have no limit.
pub(crate) struct AddressPermit(Option<(Arc<AddressCounts>, IpAddr)>);

impl ConnectionLimits {
    pub fn new(connections_max: usize) -> Self {
        let all = Limit::new(connections_max);
        Self { all, subset: None, addresses: None, counts: Arc::default(), listener: None }
    }

    /// The same limits, with a lower maximum for the listeners that use the result: the rest is left to
    /// others.
    #[must_use]
    pub fn at_most(&self, connections_max: usize) -> Self {
        Self { subset: Some(Limit::new(connections_max)), ..self.clone() }
    }

    /// The same limits, with a maximum for each address. Further connections from there are closed at once.
    /// Clones count together.
    #[must_use]
    pub fn per_address(self, max: usize) -> Self {
        let addresses = (max < usize::MAX).then(|| Arc::new(AddressCounts { max, open: Mutex::default() }));
        Self { addresses, ..self }
    }

    /// The same limits for a listener with counters of its own. A connection beyond the maximum is closed at
    /// once, so that its client can go elsewhere, and logged with the `remedy`. Other listeners let it wait.
    #[must_use]
    pub fn for_listener(&self, name: &str, remedy: &'static str) -> Self {
        let max = self.subset.as_ref().map_or(self.all.max, |subset| subset.max.min(self.all.max));
        let mut all = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        let counts = all
            .entry(name.to_owned())
            .or_insert_with(|| Arc::new(ListenerCounts { max, ..ListenerCounts::default() }));
        Self { listener: Some((counts.clone(), remedy)), ..self.clone() }
    }

    /// The counters of all listeners that share these limits.
    pub fn usage(&self) -> Vec<ListenerUsage> {
        let all = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        let usage = |(listener, counts): (&String, &Arc<ListenerCounts>)| ListenerUsage {
            listener: listener.clone(),
            open: counts.open.load(Ordering::Relaxed),
            max: counts.max,
            refused: counts.refused.load(Ordering::Relaxed),
        };
        all.iter().map(usage).collect()
    }

    /// Counts a connection for its address; `None`, with a log line, if that has too many.
    pub(crate) fn admit_address(&self, peer: Option<SocketAddr>) -> Option<AddressPermit> {
        let (Some(addresses), Some(peer)) = (&self.addresses, peer) else { return Some(AddressPermit(None)) };
        let (address, max) = (peer.ip().to_canonical(), addresses.max);
        let mut all = addresses.open.lock().unwrap_or_else(PoisonError::into_inner);
        let open = all.get(&address).copied().unwrap_or_default();
        if open >= max {
            drop(all);
            client_log::refused(
                Some(peer),
                &format!("its address has {open} open already, of {max} that it may have"),
            );
            return None;
        }
        all.insert(address, open + 1);
        Some(AddressPermit(Some((addresses.clone(), address))))
    }

    pub(crate) fn try_acquire(&self) -> Option<ConnectionPermit> {
        let acquire = |limit: &Limit| limit.free.clone().try_acquire_owned().ok();
        let subset = match &self.subset {
            Some(subset) => Some(acquire(subset)?),
            None => None,
        };
        Some(self.permit(subset, acquire(&self.all)?))
    }

    /// `None` never happens, because the semaphores are never closed.
    pub(crate) async fn acquire(self) -> Option<ConnectionPermit> {
        let subset = match &self.subset {
            Some(subset) => Some(subset.free.clone().acquire_owned().await.ok()?),
            None => None,
        };
        let all = self.all.free.clone().acquire_owned().await.ok()?;
        Some(self.permit(subset, all))
    }

    fn permit(&self, subset: Option<OwnedSemaphorePermit>, all: OwnedSemaphorePermit) -> ConnectionPermit {
        let counts = self.listener.as_ref().map(|(counts, _)| counts.clone());
        if let Some(counts) = &counts {
            counts.open.fetch_add(1, Ordering::Relaxed);
        }
        ConnectionPermit { _subset: subset, _all: all, counts }
    }

    /// Whether a connection beyond the maximum is to be closed. If so, counts and logs it.
    pub(crate) fn refuses(&self, peer: Option<SocketAddr>) -> bool {
        let Some((counts, remedy)) = &self.listener else { return false };
        counts.refused.fetch_add(1, Ordering::Relaxed);
        let is_own = self.subset.as_ref().is_some_and(|subset| subset.free.available_permits() == 0);
        let max = if is_own { counts.max } else { self.all.max };
        client_log::refused(peer, &format!("the connection limit is reached, {max}: {remedy}"));
        true
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        if let Some(counts) = &self.counts {
            counts.open.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Drop for AddressPermit {
    fn drop(&mut self) {
        let Some((addresses, address)) = &self.0 else { return };
        let mut all = addresses.open.lock().unwrap_or_else(PoisonError::into_inner);
        match all.get_mut(address) {
            Some(open @ 2..) => *open -= 1,
            _ => drop(all.remove(address)),
        }
    }
}
