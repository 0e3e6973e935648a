//! Finds the process that opened a TCP connection. A user needs no privileges to do so for their own processes.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;

use rustix::net::{AddressFamily, SocketFlags, SocketType, netlink, socket_with};

/// The message type of requests and of successful responses. sock_diag(7) describes their layouts.
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const REQUEST_BYTES: u32 = 72;
const IPPROTO_TCP: u8 = 6;
/// The position of `idiag_inode` in a response.
const INODE_AT: usize = 84;

/// The node in `processes` that connected from `peer` to `near`. `Some(None)` if another process did, and
/// `None` if the connection is gone.
pub fn find(peer: SocketAddr, near: SocketAddr, processes: &BTreeMap<u32, u32>) -> Option<Option<u32>> {
    let socket = socket_of(peer, near)?;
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
///
/// Reading `/proc/net/tcp` instead takes milliseconds. On a busy machine, nodes then reconnect faster than a proxy
/// can identify them.
fn socket_of(peer: SocketAddr, near: SocketAddr) -> Option<u32> {
    let (SocketAddr::V4(peer), SocketAddr::V4(near)) = (peer, near) else { return None };
    let request = [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &[0; 8], // The sequence number and the sender.
        &[AddressFamily::INET.as_raw() as u8, IPPROTO_TCP, 0, 0],
        &[0xff; 4], // All states.
        &peer.port().to_be_bytes(),
        &near.port().to_be_bytes(),
        &peer.ip().octets(),
        &[0; 12],
        &near.ip().octets(),
        &[0; 12],
        &[0; 4],    // Any interface.
        &[0xff; 8], // No cookie.
    ];
    let kernel = socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC,
        Some(netlink::SOCK_DIAG),
    )
    .expect("the kernel has socket diagnostics");
    let mut response = [0; 512];
    rustix::io::write(&kernel, &request.concat()).expect("the kernel takes the request");
    rustix::io::read(&kernel, &mut response).expect("the kernel responds");
    let is_found = response[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes();
    response[INODE_AT..].first_chunk().filter(|_| is_found).map(|inode| u32::from_ne_bytes(*inode))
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
