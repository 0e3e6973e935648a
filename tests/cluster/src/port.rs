//! Local ports for nodes, which stay theirs while they are stopped.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::net::{self, AddressFamily, SocketFlags, SocketType};

/// Below the ephemeral ports, so that no outgoing connection takes a stopped node's port.
const FIRST_PORT: u32 = 12_000;
const PORTS: u32 = 18_000;

/// A port that is free now, and that this process does not hand out again.
///
/// # Panics
/// When none is free.
pub fn free_port() -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    for _ in 0..PORTS {
        // Concurrent processes start at different ports.
        let step = NEXT.fetch_add(1, Ordering::Relaxed).wrapping_add(std::process::id().wrapping_mul(211));
        let port = u16::try_from(FIRST_PORT + step % PORTS).expect("the range lies below 65,536");
        if try_bind(port).is_ok() {
            return port;
        }
    }
    panic!("no port is free");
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
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_port_is_handed_out_once_and_not_while_somebody_listens() {
        let port = free_port();
        let _listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap();
        assert!(try_bind(port).is_err());
        assert_ne!(free_port(), port);
    }
}
