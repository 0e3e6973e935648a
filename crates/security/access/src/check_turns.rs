//! Lets addresses take turns at the threads that check passwords, so that a flood of wrong passwords from one address
//! delays the login of another by one check.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use vltava_model::locking::MutexExt;

/// Addresses that count together: for IPv6 the network of 64 bits, in which a machine can have any number of
/// addresses.
pub fn client_network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

pub(crate) struct CheckTurns {
    thread_count: usize,
    threads: Arc<Semaphore>,
    /// The addresses with a check that runs or waits.
    queues: Mutex<HashMap<IpAddr, AddressQueue>>,
}

struct AddressQueue {
    checks: usize,
    /// An address has at most as many checks in the common queue as there are threads.
    places: Arc<Semaphore>,
}

/// Counts a check of an address until it is dropped.
struct QueuedCheck {
    turns: Arc<CheckTurns>,
    address: IpAddr,
}

/// The permission to use a thread.
pub(crate) struct CheckTurn {
    _thread: OwnedSemaphorePermit,
    _place: OwnedSemaphorePermit,
    _queued: QueuedCheck,
}

impl CheckTurns {
    pub fn new(thread_count: usize) -> Arc<Self> {
        Arc::new(Self {
            thread_count,
            threads: Arc::new(Semaphore::new(thread_count)),
            queues: Mutex::default(),
        })
    }

    /// How many checks of an address run or wait.
    pub fn checks_of(&self, address: IpAddr) -> usize {
        self.queues.locked().get(&client_network(address)).map_or(0, |queue| queue.checks)
    }

    pub async fn wait(self: &Arc<Self>, address: IpAddr) -> CheckTurn {
        let address = client_network(address);
        let places = {
            let mut queues = self.queues.locked();
            let new = || AddressQueue { checks: 0, places: Arc::new(Semaphore::new(self.thread_count)) };
            let queue = queues.entry(address).or_insert_with(new);
            queue.checks += 1;
            queue.places.clone()
        };
        let queued = QueuedCheck { turns: self.clone(), address };
        let place = places.acquire_owned().await.expect("nobody closes it");
        let thread = self.threads.clone().acquire_owned().await.expect("nobody closes it");
        CheckTurn { _thread: thread, _place: place, _queued: queued }
    }
}

impl Drop for QueuedCheck {
    fn drop(&mut self) {
        let mut queues = self.turns.queues.locked();
        let queue = queues.get_mut(&self.address).expect("a queue stays while it has checks");
        queue.checks -= 1;
        if queue.checks == 0 {
            queues.remove(&self.address);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_flood_from_one_network_delays_another_address_by_one_check() {
        const CHECK: Duration = Duration::from_millis(10);
        let turns = CheckTurns::new(2);
        let check = |address: String| {
            let turns = turns.clone();
            tokio::spawn(async move {
                let _turn = turns.wait(address.parse().unwrap()).await;
                sleep(CHECK).await;
            })
        };
        let start = Instant::now();
        let flood: Vec<_> = (0..1000).map(|number| check(format!("2001:db8::{number:x}"))).collect();
        check("10.0.0.2".into()).await.unwrap();
        assert_eq!(start.elapsed(), 2 * CHECK);
        for check in flood {
            check.await.unwrap();
        }
        assert_eq!(start.elapsed(), 501 * CHECK, "one address can use all threads");
        assert!(turns.queues.locked().is_empty());
    }
}
