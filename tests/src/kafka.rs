//! A minimal blocking client of Kafka's wire protocol that sends exactly the requests it is given.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use bytes::Bytes;
use vltava_kafka::client::{Call, decode_response, frame_request};

/// The read and write timeout, long enough for a busy machine.
const IO_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection to a listener on this machine.
pub struct Connection {
    stream: TcpStream,
    last_correlation_id: i32,
}

impl Connection {
    pub fn open(port: u16) -> io::Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(IO_TIMEOUT))?;
        stream.set_write_timeout(Some(IO_TIMEOUT))?;
        Ok(Self { stream, last_correlation_id: 0 })
    }

    /// Sends a request and waits for its response. Panics if that can't be decoded or has another correlation
    /// id.
    pub fn call<R: Call>(&mut self, version: i16, request: &R) -> io::Result<R::Response> {
        self.last_correlation_id += 1;
        self.send(
            &frame_request(version, self.last_correlation_id, Some("tests"), request).into_vec().concat(),
        )?;
        let decoded = decode_response::<R>(version, self.receive()?);
        let (correlation_id, response) = decoded.expect("the response decodes");
        assert_eq!(correlation_id, self.last_correlation_id, "responses come in order");
        Ok(response)
    }

    /// Sends raw bytes.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)
    }

    /// The next response, without its length prefix.
    pub fn receive(&mut self) -> io::Result<Bytes> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length)?;
        let mut frame = vec![0; u32::from_be_bytes(length) as usize];
        self.stream.read_exact(&mut frame)?;
        Ok(frame.into())
    }

    /// Shuts down the write half and reads until the peer closes. Returns `false` on a timeout.
    pub fn end(&mut self, timeout: Duration) -> bool {
        let mut rest = Vec::new();
        let ended = self
            .stream
            .shutdown(Shutdown::Write)
            .and_then(|()| self.stream.set_read_timeout(Some(timeout)))
            .and_then(|()| self.stream.read_to_end(&mut rest));
        // A peer that closes with unread data resets the connection, which counts as closed.
        !matches!(ended, Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut))
    }
}
