//! Finds the process that opened a TCP connection, from tables in `/proc` that users may read for their own
//! processes.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;

/// Attempts to find a socket: a read of the kernel's table may skip one while others are opened and closed.
const LOOKUP_ATTEMPTS: u32 = 10;

/// The node in `processes` that connected from `peer` to `near`. `Some(None)` if another process did, and
/// `None` if the connection is gone.
pub fn find(peer: SocketAddr, near: SocketAddr, processes: &BTreeMap<u32, u32>) -> Option<Option<u32>> {
    let socket = (0..LOOKUP_ATTEMPTS).find_map(|_| socket_of(peer, near))?;
    Some(owner(&format!("socket:[{socket}]"), processes))
}

/// The node whose process has a socket.
fn owner(socket: &str, processes: &BTreeMap<u32, u32>) -> Option<u32> {
    let has = |process: &u32| {
        let files = fs::read_dir(format!("/proc/{process}/fd")).into_iter().flatten().flatten();
        files
            .map(|file| file.path())
            .any(|file| fs::read_link(file).is_ok_and(|link| link.as_os_str() == socket))
    };
    processes.iter().find(|(_, process)| has(process)).map(|(node, _)| *node)
}

/// The inode of the socket that is connected from `peer` to `near`. Both addresses are needed: the same port
/// is used for other connections, some of them closed and without an owner.
fn socket_of(peer: SocketAddr, near: SocketAddr) -> Option<String> {
    let from = table_address(peer)?;
    let to = table_address(near)?;
    let table = fs::read_to_string("/proc/net/tcp").ok()?;
    // Only one line is split: with several clusters on the machine the table has many thousands.
    let (_, rest) = table.split_once(&format!(" {from} {to} "))?;
    rest.split_whitespace().nth(6).map(str::to_owned)
}

/// An address in the format of `/proc/net/tcp`.
fn table_address(address: SocketAddr) -> Option<String> {
    let SocketAddr::V4(address) = address else { return None };
    Some(format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port()))
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_connection_is_distinguished_from_others_on_the_same_port() {
        let [one, other] = [2, 3].map(|host| TcpListener::bind((Ipv4Addr::new(127, 0, 0, host), 0)).unwrap());
        let near = one.local_addr().unwrap();
        let made = TcpStream::connect(near).unwrap();
        let peer = made.local_addr().unwrap();
        let me = BTreeMap::from([(7, std::process::id())]);
        assert_eq!(find(peer, near, &me), Some(Some(7)));
        assert_eq!(find(peer, near, &BTreeMap::new()), Some(None));
        assert_eq!(find(peer, other.local_addr().unwrap(), &me), None);
    }
}
