//! A TCP proxy that adds latency without needing root. It delays requests and responses, but does not model
//! TCP's congestion or receive windows.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

const ONE_WAY: Duration = Duration::from_millis(50);
const CHUNK_BYTES: usize = 256 << 10;
const CHUNKS_IN_FLIGHT: usize = 512;

/// Accepts connections until it is dropped. Each of them ends when either peer closes it.
pub struct Proxy {
    address: SocketAddr,
    state: Arc<State>,
}

#[derive(Default)]
struct State {
    is_delaying: AtomicBool,
    is_closed: AtomicBool,
}

struct Chunk {
    due: Instant,
    bytes: Vec<u8>,
}

impl Proxy {
    pub fn start(listener: TcpListener, server: String) -> io::Result<Self> {
        let proxy = Self { address: listener.local_addr()?, state: Arc::default() };
        let state = proxy.state.clone();
        std::thread::spawn(move || {
            let connect = |client: TcpStream| {
                let server = TcpStream::connect(&server)?;
                forward(client.try_clone()?, server.try_clone()?, state.clone())?;
                forward(server, client, state.clone())
            };
            for client in listener.incoming().take_while(|_| !state.is_closed.load(Ordering::SeqCst)) {
                if let Err(error) = client.and_then(connect) {
                    eprintln!("the proxy to {server} dropped a connection: {error}");
                }
            }
        });
        Ok(proxy)
    }

    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Switches the round trip of 100 ms on or off, also for open connections.
    pub fn set_delaying(&self, is_delaying: bool) {
        self.state.is_delaying.store(is_delaying, Ordering::SeqCst);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.state.is_closed.store(true, Ordering::SeqCst);
        // Wakes the accepting thread, unless it has already ended.
        let _ = TcpStream::connect(self.address);
    }
}

fn forward(mut from: TcpStream, mut to: TcpStream, state: Arc<State>) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, chunks) = mpsc::sync_channel(CHUNKS_IN_FLIGHT);
    std::thread::spawn(move || {
        let mut buffer = vec![0; CHUNK_BYTES];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let delay = if state.is_delaying.load(Ordering::SeqCst) { ONE_WAY } else { Duration::ZERO };
            if sender.send(Chunk { due: Instant::now() + delay, bytes: buffer[..length].to_vec() }).is_err() {
                break;
            }
        }
    });
    std::thread::spawn(move || {
        for Chunk { due, bytes } in chunks {
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        // The peer may have closed first.
        let _ = to.shutdown(Shutdown::Both);
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_directions_are_delayed_and_a_close_is_passed_on() {
        let [front, back] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let proxy = Proxy::start(front, back.local_addr().unwrap().to_string()).unwrap();
        proxy.set_delaying(true);
        let mut client = TcpStream::connect(proxy.address).unwrap();
        let (mut server, _) = back.accept().unwrap();
        let began = Instant::now();
        client.write_all(b"ping").unwrap();
        let mut request = [0; 4];
        server.read_exact(&mut request).unwrap();
        server.write_all(&request).unwrap();
        drop(server);
        assert_eq!(io::read_to_string(client).unwrap(), "ping");
        assert!(began.elapsed() >= 2 * ONE_WAY);
    }
}
