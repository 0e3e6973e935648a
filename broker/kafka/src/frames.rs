//! Reads request frames from a stream: a four-byte length, then that many bytes. Only a limited buffer is
//! allocated for bytes that have not arrived.

use std::io;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::lazy_timeout::lazy_timeout;

/// The most that is allocated before any bytes are received. Growing a buffer copies it, so this covers the clients'
/// default request size of about 1 MiB. A large request has reserved its memory by then.
const PREALLOCATION_MAX: usize = 2 << 20;

/// The shortest request: API key, version and correlation id.
const REQUEST_MIN: usize = 8;

/// The length and the API key of a request.
const PREFIX_BYTES: usize = 6;

/// The longest pause within a request, and the lowest transfer rate beyond that.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const BYTES_PER_SECOND_MIN: u64 = 16 * 1024;

/// Why a frame could not be read; the connection is then closed.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// An I/O error, or the stream ended within a request.
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("a request of {length} bytes, socket.request.max.bytes is {max}")]
    TooLong { length: u32, max: usize },
    #[error("a request of {0} bytes, which is too short")]
    TooShort(usize),
    #[error("a request of {0} bytes that did not arrive in time")]
    Stalled(usize),
    #[error("the client speaks {0} to a plaintext Kafka listener")]
    WrongProtocol(&'static str),
}

/// The protocol that the client speaks, if its first bytes are no length that a Kafka client would send.
fn other_protocol(first: [u8; 4]) -> Option<&'static str> {
    match &first {
        [0x16, 0x03, 0x00..=0x04, _] => Some("TLS (security.protocol=SSL or SASL_SSL)"),
        b"GET " | b"POST" | b"PUT " | b"HEAD" | b"OPTI" | b"DELE" | b"CONN" => Some("HTTP"),
        b"PRI " => Some("HTTP/2, perhaps gRPC"),
        _ => None,
    }
}

/// The length of the next request; `None` when the stream ended before one.
pub async fn read_length(
    stream: &mut (impl AsyncRead + Unpin),
    max: usize,
) -> Result<Option<usize>, FrameError> {
    let mut first = [0; 4];
    let mut filled = 0;
    while filled < first.len() {
        match stream.read(&mut first[filled..]).await? {
            0 if filled == 0 => return Ok(None),
            0 => return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
            more => filled += more,
        }
    }
    if let Some(protocol) = other_protocol(first) {
        return Err(FrameError::WrongProtocol(protocol));
    }
    let length = u32::from_be_bytes(first);
    match usize::try_from(length) {
        Ok(fits) if fits <= max => Ok(Some(fits)),
        _ => Err(FrameError::TooLong { length, max }),
    }
}

/// Reads the API key at the start of a request.
pub async fn read_key(stream: &mut (impl AsyncRead + Unpin), length: usize) -> Result<i16, FrameError> {
    if length < REQUEST_MIN {
        return Err(FrameError::TooShort(length));
    }
    let key = lazy_timeout(STALL_TIMEOUT, stream.read_i16()).await;
    Ok(key.map_err(|_| FrameError::Stalled(length))??)
}

/// Reads the rest of a request after its API key, and returns the whole frame. Fails if the stream ends early
/// or is too slow.
pub async fn read_rest(
    stream: &mut (impl AsyncRead + Unpin),
    key: i16,
    length: usize,
) -> Result<Bytes, FrameError> {
    Ok(read_in_time(stream, key, length, 0).await?.freeze())
}

/// Like [`read_rest`], but also takes as much of the next request's length and key as has arrived, and replaces
/// `prefix` with it. This saves a system call: either the next body can be read at once, or the short read
/// tells the runtime that the socket is empty.
pub async fn read_rest_and_prefix(
    stream: &mut (impl AsyncRead + Unpin),
    key: i16,
    length: usize,
    prefix: &mut Vec<u8>,
) -> Result<Bytes, FrameError> {
    let mut body = read_in_time(stream, key, length, PREFIX_BYTES).await?;
    // A copy, because a batch in a shared buffer could not get its offset in place.
    prefix.clear();
    prefix.extend_from_slice(&body[length..]);
    body.truncate(length);
    Ok(body.freeze())
}

/// Reads a frame, and up to `extra` bytes after it without waiting for them.
async fn read_in_time(
    stream: &mut (impl AsyncRead + Unpin),
    key: i16,
    length: usize,
    extra: usize,
) -> Result<BytesMut, FrameError> {
    let timeout = STALL_TIMEOUT + Duration::from_secs(length as u64 / BYTES_PER_SECOND_MIN);
    let arrived = lazy_timeout(timeout, read_body(stream, key, length, extra)).await;
    arrived.map_err(|_| FrameError::Stalled(length))?
}

async fn read_body(
    stream: &mut (impl AsyncRead + Unpin),
    key: i16,
    length: usize,
    extra: usize,
) -> Result<BytesMut, FrameError> {
    let mut body = BytesMut::with_capacity((length + extra).min(PREALLOCATION_MAX));
    body.put_i16(key);
    while body.len() < length {
        if body.len() == body.capacity() {
            body.reserve((length - body.len()).min(body.len().max(PREALLOCATION_MAX)));
        }
        let left = (length + extra - body.len()) as u64;
        let more = lazy_timeout(STALL_TIMEOUT, (&mut *stream).take(left).read_buf(&mut body)).await;
        if more.map_err(|_| FrameError::Stalled(length))?? == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
    }
    Ok(body)
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    async fn first(bytes: &[u8]) -> Result<Option<usize>, FrameError> {
        read_length(&mut &*bytes, 1000).await
    }

    #[tokio::test]
    async fn lengths_are_bounded_and_other_protocols_named() {
        assert_eq!(first(b"\0\0\x03\xe8rest").await.unwrap(), Some(1000));
        assert_eq!(first(b"").await.unwrap(), None);
        assert!(matches!(first(b"\0\0").await, Err(FrameError::Io(_))));
        assert!(matches!(first(b"\0\0\x03\xe9").await, Err(FrameError::TooLong { length: 1001, .. })));
        assert!(matches!(first(b"\xff\xff\xff\xff").await, Err(FrameError::TooLong { .. })));
        let message = |error: Result<_, FrameError>| error.unwrap_err().to_string();
        assert!(message(first(b"\x16\x03\x01\x02").await).contains("speaks TLS"));
        assert!(message(first(b"GET /topics HTTP/1.1").await).contains("speaks HTTP"));
    }

    #[tokio::test]
    async fn a_request_is_whole_or_an_error() {
        async fn whole(bytes: &[u8], length: usize) -> Result<Bytes, FrameError> {
            let mut stream = bytes;
            let key = read_key(&mut stream, length).await?;
            read_rest(&mut stream, key, length).await
        }
        let long = vec![7; 3 * PREALLOCATION_MAX + 1];
        assert_eq!(whole(&long, long.len()).await.unwrap(), long);
        assert!(matches!(whole(&long, long.len() + 1).await, Err(FrameError::Io(_))));
        assert_eq!(whole(b"abcdefghi", 8).await.unwrap(), b"abcdefgh"[..]);
        assert!(matches!(whole(b"abcdefghi", 7).await, Err(FrameError::TooShort(7))));
    }

    #[tokio::test]
    async fn a_request_of_the_clients_default_size_gets_one_exact_buffer() {
        let length = (1 << 20) + 100;
        let body = read_body(&mut tokio::io::repeat(7), 0, length, PREFIX_BYTES).await.unwrap();
        assert_eq!(body.capacity(), length + PREFIX_BYTES);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_stalls_times_out() {
        let (mut server, mut client) = tokio::io::duplex(100);
        client.write_all(b"abcdefgh").await.unwrap();
        let key = read_key(&mut server, 9).await.unwrap();
        assert!(matches!(read_rest(&mut server, key, 9).await, Err(FrameError::Stalled(9))));
    }

    #[tokio::test]
    async fn pipelined_requests_are_intact_wherever_a_read_ends() {
        let sent = b"\0\0\0\x08abcdefgh\0\0\0\x09ijklmnopq";
        for cut in 0..=sent.len() {
            let mut stream = AsyncReadExt::chain(&sent[..cut], &sent[cut..]);
            let mut prefix = Vec::<u8>::new();
            for expected in ["abcdefgh", "ijklmnopq"] {
                let mut head = AsyncReadExt::chain(prefix.as_slice(), &mut stream);
                let length = read_length(&mut head, 100).await.unwrap().unwrap();
                let key = read_key(&mut head, length).await.unwrap();
                let frame = read_rest_and_prefix(&mut stream, key, length, &mut prefix).await.unwrap();
                assert_eq!(frame, expected, "cut at {cut}");
                if cut == 0 && length == 8 {
                    assert_eq!(prefix.len(), PREFIX_BYTES);
                }
            }
            assert!(prefix.is_empty());
        }
    }
}
