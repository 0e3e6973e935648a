//! A minimal Kafka client on a blocking socket, so that the client's cost is negligible.

use std::io::{BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use bytes::Bytes;
use vltava_kafka::client::{Call, decode_response, frame_request};

use crate::Fallible;

/// The timeout for a response.
const TIMEOUT: Duration = Duration::from_secs(60);

const CLIENT_ID: &str = "compare";

/// A connection to one broker, used by one thread.
pub struct Connection {
    stream: BufReader<TcpStream>,
    /// The last response's buffer, reused because faulting in fresh pages would cost more than what is
    /// measured.
    buffer: Vec<u8>,
}

impl Connection {
    pub fn open(address: &str) -> Fallible<Self> {
        let stream = TcpStream::connect(address).map_err(|error| format!("{address}: {error}"))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        Ok(Self { stream: BufReader::new(stream), buffer: Vec::new() })
    }

    /// Sends a request and waits for its response.
    pub fn call<R: Call>(&mut self, version: i16, request: &R) -> Fallible<R::Response> {
        self.send(&frame(version, request))?;
        self.response::<R, _>(version, Ok)
    }

    /// Sends a request that was encoded with [`frame`].
    pub fn send(&mut self, frame: &[u8]) -> Fallible<()> {
        Ok(self.stream.get_mut().write_all(frame)?)
    }

    /// Waits for the next response, which must belong to a request of type `R`, and passes it to `inspect`.
    pub fn response<R: Call, T>(
        &mut self,
        version: i16,
        inspect: impl FnOnce(R::Response) -> Fallible<T>,
    ) -> Fallible<T> {
        let frame = self.frame()?;
        let result = inspect(decode_response::<R>(version, frame.clone())?.1);
        self.buffer = frame.into();
        result
    }

    /// The next response, without its length prefix.
    pub fn frame(&mut self) -> Fallible<Bytes> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length)?;
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.resize(u32::from_be_bytes(length) as usize, 0);
        self.stream.read_exact(&mut buffer)?;
        Ok(buffer.into())
    }

    /// The socket, for callers that poll many of them.
    pub fn into_stream(self) -> TcpStream {
        self.stream.into_inner()
    }
}

/// Encodes a request with its header and length prefix.
pub fn frame<R: Call>(version: i16, request: &R) -> Vec<u8> {
    frame_request(version, 1, Some(CLIENT_ID), request).into_vec().concat()
}
