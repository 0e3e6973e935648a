//! Limits connections that have not logged in yet, in total and for each address: each takes memory and one
//! of the allowed connections, and costs its client nothing.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::Access;

/// The maximum for one address. A thousand clients on one machine, or behind one router, must be able to
/// start at the same time.
const OF_ADDRESS_MAX: usize = 1200;
/// The maximum for all addresses: a part of the connections that a broker accepts, but more than a few
/// machines that fail to log in can open.
const ALL_MAX: usize = 5000;

/// The number of such connections by address.
#[derive(Default)]
pub(crate) struct Strangers(Mutex<BTreeMap<IpAddr, usize>>);

/// Counts as an unauthenticated connection. To be dropped when the client has logged in or disconnected.
#[derive(Debug)]
pub struct UnauthenticatedPermit {
    access: Arc<Access>,
    address: IpAddr,
}

impl Access {
    /// Counts a new connection whose client has to log in. `None` if there are too many: then it has to be
    /// closed.
    pub fn admit_unauthenticated(self: &Arc<Self>, address: IpAddr) -> Option<UnauthenticatedPermit> {
        let address = owner(address);
        let mut strangers = self.strangers.lock();
        let (all, of_address) = (strangers.values().sum::<usize>(), strangers.get(&address).copied());
        if all >= ALL_MAX || of_address.is_some_and(|count| count >= OF_ADDRESS_MAX) {
            return None;
        }
        *strangers.entry(address).or_default() += 1;
        Some(UnauthenticatedPermit { access: self.clone(), address })
    }
}

impl Drop for UnauthenticatedPermit {
    fn drop(&mut self) {
        let mut strangers = self.access.strangers.lock();
        if let Some(count) = strangers.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                strangers.remove(&self.address);
            }
        }
    }
}

impl Strangers {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<IpAddr, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Addresses that count together: for IPv6 the network of 64 bits, in which a machine can have any number of
/// addresses.
fn owner(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_its_share_of_connections_that_have_not_logged_in() {
        let access = Access::open();
        let come = |address: &str| access.admit_unauthenticated(address.parse().unwrap());
        let mut first: Vec<UnauthenticatedPermit> =
            (0..OF_ADDRESS_MAX).map(|_| come("10.0.0.1").unwrap()).collect();
        assert!(come("10.0.0.1").is_none() && come("::ffff:10.0.0.1").is_none());
        assert!(come("10.0.0.2").is_some());
        first.pop();
        assert!(come("10.0.0.1").is_some(), "who has logged in makes room");

        let network: Vec<UnauthenticatedPermit> =
            (0..OF_ADDRESS_MAX).map(|number| come(&format!("2001:db8::{number:x}")).unwrap()).collect();
        assert!(come("2001:db8::ffff:1").is_none() && come("2001:db8:0:1::1").is_some());
        drop((first, network));
        assert!(access.strangers.lock().is_empty());
    }

    #[test]
    fn all_addresses_together_have_a_bound() {
        let access = Access::open();
        let come =
            |number: usize| access.admit_unauthenticated(std::net::Ipv4Addr::from_bits(number as u32).into());
        let all: Vec<UnauthenticatedPermit> = (0..ALL_MAX).map(|number| come(number).unwrap()).collect();
        assert!(come(ALL_MAX).is_none());
        drop(all);
        assert!(come(ALL_MAX).is_some());
    }
}
