//! Limits the log lines that clients can cause, even without a login, so that nobody can fill the log.
//! Suppressed lines are counted, and the next line reports their number.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// The limits per period, for one address and for all. Further lines are logged at level debug.
const PERIOD: Duration = Duration::from_secs(60);
const OF_ONE: u32 = 3;
const OF_ALL: u32 = 60;

/// How many lines about clients were suppressed before this one, as text to append to the line.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SuppressedCount(u64);

impl fmt::Display for SuppressedCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            0 => Ok(()),
            1 => f.write_str(" (1 more line about clients was left out before)"),
            many => write!(f, " ({many} more lines about clients were left out before)"),
        }
    }
}

/// The lines of the current period.
struct Lines {
    since: Option<Instant>,
    all: u32,
    by_address: BTreeMap<IpAddr, u32>,
    /// Since the last line that was logged.
    left_out: u64,
}

static LINES: Mutex<Lines> = Mutex::new(Lines::NONE);

impl Lines {
    const NONE: Self = Self { since: None, all: 0, by_address: BTreeMap::new(), left_out: 0 };

    fn admit(&mut self, address: IpAddr, now: Instant) -> Option<SuppressedCount> {
        if self.since.is_none_or(|since| now.duration_since(since) >= PERIOD) {
            *self = Self { since: Some(now), left_out: self.left_out, ..Self::NONE };
        }
        let of_address = self.by_address.get(&address).copied().unwrap_or_default();
        if of_address == OF_ONE || self.all == OF_ALL {
            self.left_out += 1;
            return None;
        }
        self.by_address.insert(address, of_address + 1);
        self.all += 1;
        Some(SuppressedCount(std::mem::take(&mut self.left_out)))
    }
}

/// Whether another line about a client at `address` may be logged.
pub fn admit(address: IpAddr) -> Option<SuppressedCount> {
    LINES.lock().unwrap_or_else(PoisonError::into_inner).admit(address.to_canonical(), Instant::now())
}

/// Logs that a connection is refused, with its address and the cause.
pub(crate) fn refused(peer: Option<SocketAddr>, cause: &dyn fmt::Display) {
    let client = peer.map_or_else(|| "?".to_owned(), |peer| peer.to_string());
    match admit(peer.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |peer| peer.ip())) {
        Some(left_out) => tracing::warn!(client, "refused a connection: {cause}{left_out}"),
        None => tracing::debug!(client, "refused a connection: {cause}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_does_not_keep_others_out_of_the_log_and_many_do_not_fill_it() {
        let (mut lines, now) = (Lines::NONE, Instant::now());
        let address = |number: u32| IpAddr::V4(Ipv4Addr::from_bits(number));
        let many = (0..1000).filter(|_| lines.admit(address(1), now).is_some()).count();
        assert_eq!(many, OF_ONE as usize);
        assert_eq!(lines.admit(address(2), now), Some(SuppressedCount(997)), "what was left out is counted");
        let of_others = (3..1000).filter(|number| lines.admit(address(*number), now).is_some()).count();
        assert_eq!(of_others, (OF_ALL - OF_ONE - 1) as usize);
        let left_out = 997 - of_others as u64;
        assert_eq!(
            lines.admit(address(1), now + PERIOD),
            Some(SuppressedCount(left_out)),
            "the next minute has its own"
        );
        assert_eq!(lines.admit(address(1), now + PERIOD), Some(SuppressedCount(0)));
    }
}
