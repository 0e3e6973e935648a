//! Opens listening sockets. Errors say what to do.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::sockopt::set_ipv6_v6only;
use tokio::net::{TcpListener, TcpSocket};

use crate::config::{Address, ListenerName};

/// A process that was killed keeps its sockets until its last thread has ended. A new one waits so long for
/// them.
const ATTEMPTS: u32 = 20;
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The number of connections that may wait to be accepted: the same as for sockets that tokio opens itself.
const BACKLOG: u32 = 1024;

/// A listener that could not be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {name}://{address}: {problem}")]
pub struct BindError {
    pub name: ListenerName,
    pub address: Address,
    pub problem: String,
    #[source]
    pub source: io::Error,
}

/// Opens a listener. With port 0 the system chooses the port: see [`bound_address`].
///
/// If the port is in use, tries again for two seconds. An empty host means all IPv6 and IPv4 addresses of the
/// machine.
pub async fn bind(name: &ListenerName, address: &Address) -> Result<TcpListener, BindError> {
    let mut attempt = 1;
    loop {
        let opened = match address.host.as_str() {
            "" => bind_all(address.port).await,
            host => TcpListener::bind((host, address.port)).await,
        };
        match opened {
            Ok(listener) => return Ok(listener),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && attempt < ATTEMPTS => {
                attempt += 1;
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
            Err(source) => {
                let problem = explain(address, &source);
                return Err(BindError { name: name.clone(), address: address.clone(), problem, source });
            }
        }
    }
}

/// Opens a port on all addresses of the machine: by an IPv6 socket that also accepts IPv4, or by an IPv4
/// socket if the system has no IPv6.
async fn bind_all(port: u16) -> io::Result<TcpListener> {
    let dual_stack = || {
        let socket = TcpSocket::new_v6()?;
        // Some systems are configured for separate sockets.
        set_ipv6_v6only(&socket, false)?;
        socket.set_reuseaddr(true)?;
        socket.bind((Ipv6Addr::UNSPECIFIED, port).into())?;
        socket.listen(BACKLOG)
    };
    match dual_stack() {
        // IPv6 is turned off.
        Err(error)
            if error.kind() == io::ErrorKind::AddrNotAvailable
                || error.raw_os_error() == Some(Errno::AFNOSUPPORT.raw_os_error()) =>
        {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await
        }
        opened => opened,
    }
}

/// The address of an open listener, with the port that the system chose if `configured` has port 0.
pub fn bound_address(configured: &Address, listener: &TcpListener) -> Address {
    let port = listener.local_addr().map_or(configured.port, |address| address.port());
    Address::new(configured.host.clone(), port)
}

fn explain(address: &Address, error: &io::Error) -> String {
    let port = address.port;
    match error.kind() {
        // `ss` shows outgoing connections only with `-a`.
        io::ErrorKind::AddrInUse => format!(
            "port {port} is in use (`ss -tanp 'sport = :{port}'` shows by which process); stop that, or \
             change the port in `listeners`. An outgoing connection can also occupy a port in the range of \
             `sysctl net.ipv4.ip_local_port_range`: choose one outside it"
        ),
        io::ErrorKind::PermissionDenied => {
            format!("port {port} may not be opened by this user; choose one above 1023 in `listeners`")
        }
        io::ErrorKind::AddrNotAvailable => {
            format!("{} is not an address of this machine; correct `listeners`", address.host)
        }
        _ => format!("{error}; correct `listeners`"),
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_port_in_use_is_explained() {
        let any = Address::new("127.0.0.1", 0);
        let first = bind(&ListenerName::Grpc, &any).await.unwrap();
        let taken = bound_address(&any, &first);
        assert_ne!(taken.port, 0);
        let error = bind(&ListenerName::Http, &taken).await.unwrap_err().to_string();
        assert!(error.contains(&format!("HTTP://{taken}: port {} is in use", taken.port)), "{error}");
        drop(first);
        bind(&ListenerName::Grpc, &taken).await.unwrap();
    }

    #[tokio::test]
    async fn an_empty_host_is_reached_by_all_addresses() {
        let any = Address::new("", 0);
        let listener = bind(&ListenerName::KAFKA, &any).await.unwrap();
        let port = bound_address(&any, &listener).port;
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.unwrap();
        // A machine without IPv6 has no such address.
        if TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).await.is_ok() {
            TcpStream::connect((Ipv6Addr::LOCALHOST, port)).await.unwrap();
        }
        let taken = Address::new("", port);
        let error = bind(&ListenerName::KAFKA, &taken).await.unwrap_err().to_string();
        assert!(error.contains("is in use"), "{error}");
    }

    #[tokio::test]
    async fn an_address_of_another_machine_is_explained() {
        let error = bind(&ListenerName::Grpc, &Address::new("192.0.2.1", 0)).await.unwrap_err().to_string();
        assert!(error.contains("not an address of this machine"), "{error}");
    }
}
