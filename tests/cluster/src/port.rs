//! Local ports for nodes, which stay theirs while they are stopped.

use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use rustix::net::{self, AddressFamily, SocketFlags, SocketType};

/// Below the fixed ports of the test scripts, and below the ephemeral ports, so that no outgoing connection
/// takes a stopped node's port.
const PORTS: Range<u16> = 10_000..21_000;
const BLOCK_SIZE: u16 = 100;

/// A port that is free now, and that neither this process nor a concurrent test run hands out again.
///
/// # Panics
/// When none is free.
pub fn free_port() -> u16 {
    static ALLOCATOR: Mutex<PortAllocator> = Mutex::new(PortAllocator::new());
    ALLOCATOR.lock().unwrap_or_else(PoisonError::into_inner).allocate().expect("a port is free")
}

struct PortAllocator {
    /// A UDP socket on a block's first port reserves the block. The kernel releases it however the process
    /// ends, and it does not get in the way of a TCP listener.
    reservations: Vec<UdpSocket>,
    unused: Range<u16>,
}

impl PortAllocator {
    const fn new() -> Self {
        Self { reservations: Vec::new(), unused: 0..0 }
    }

    fn allocate(&mut self) -> Option<u16> {
        loop {
            if let Some(port) = self.unused.find(|port| try_bind(*port).is_ok()) {
                return Some(port);
            }
            let mut blocks = PORTS.step_by(BLOCK_SIZE.into());
            let reservation = blocks.find_map(|first| UdpSocket::bind((Ipv4Addr::LOCALHOST, first)).ok())?;
            let first = reservation.local_addr().ok()?.port();
            self.unused = first..first + BLOCK_SIZE;
            self.reservations.push(reservation);
        }
    }
}

/// Does not listen: a process that another thread is starting has a copy of the socket until its `exec`, and a
/// listening copy would keep the node from binding.
fn try_bind(port: u16) -> rustix::io::Result<()> {
    let socket = net::socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
    net::sockopt::set_socket_reuseaddr(&socket, true)?;
    net::bind(&socket, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, port))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn concurrent_runs_never_share_a_port() {
        let mut runs = [PortAllocator::new(), PortAllocator::new()];
        let ports: BTreeSet<u16> = (0..300).map(|turn| runs[turn % 2].allocate().unwrap()).collect();
        assert_eq!(ports.len(), 300);
    }

    #[test]
    fn a_port_is_handed_out_once_and_not_while_somebody_listens() {
        let port = free_port();
        let _listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        assert!(try_bind(port).is_err());
        assert_ne!(free_port(), port);
    }
}
