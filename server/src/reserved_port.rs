//! A port that is bound but not listened on, so that connections are refused and no other process can take it.

use std::io;

use rustix::net::sockopt::{ipv6_v6only, set_ipv6_v6only};
use tokio::net::{TcpListener, TcpSocket};

/// The same as for sockets that tokio opens itself.
const BACKLOG: u32 = 1024;

pub struct ReservedPort(TcpSocket);

impl ReservedPort {
    /// Takes over the address of an open listener, which has shown that the address can be used.
    pub fn new(listener: TcpListener) -> io::Result<Self> {
        let address = listener.local_addr()?;
        let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        if address.is_ipv6() {
            set_ipv6_v6only(&socket, ipv6_v6only(&listener)?)?;
        }
        drop(listener);
        // SO_REUSEADDR lets other processes bind the port too, but the closed connections of a previous one require it.
        if socket.bind(address).is_err() {
            socket.set_reuseaddr(true)?;
            socket.bind(address)?;
            socket.set_reuseaddr(false)?;
        }
        Ok(Self(socket))
    }

    pub fn listen(self) -> io::Result<TcpListener> {
        self.0.set_reuseaddr(true)?;
        self.0.listen(BACKLOG)
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn the_port_refuses_clients_and_other_listeners_until_it_listens() {
        let mut listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        // In the second round, a closed connection of the first one still has the port.
        for _ in 0..2 {
            let port = ReservedPort::new(listener).unwrap();
            assert_eq!(
                TcpStream::connect(address).await.unwrap_err().kind(),
                io::ErrorKind::ConnectionRefused
            );
            assert_eq!(TcpListener::bind(address).await.unwrap_err().kind(), io::ErrorKind::AddrInUse);
            listener = port.listen().unwrap();
            let _client = TcpStream::connect(address).await.unwrap();
            drop(listener.accept().await.unwrap());
        }
    }
}
