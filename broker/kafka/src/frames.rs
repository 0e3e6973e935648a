//! Reads request frames from a stream: a four-byte length, then that many bytes. The buffer grows as they
//! arrive, as far as the request's [`RequestCharge`] allows.

use std::io;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::Instant;
use vltava_broker_core::request_memory::{
    ARRIVAL_PAUSE_MAX, OVERDUE_CHECK_INTERVAL, Received, RequestCharge, arrival_time_max,
};

use super::lazy_timeout::lazy_timeout;

/// The shortest request: API key, version and correlation id.
const REQUEST_MIN: usize = 8;

/// The length and the API key of a request.
const PREFIX_BYTES: usize = 6;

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
    #[error("a request of {0} bytes that arrives slowly, while others wait for its memory")]
    HoldsMemory(usize),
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
    let key = lazy_timeout(ARRIVAL_PAUSE_MAX, stream.read_i16()).await;
    Ok(key.map_err(|_| FrameError::Stalled(length))??)
}

/// Reads the rest of a short request after its API key, and returns the whole frame. Fails if the stream ends early
/// or is too slow.
pub async fn read_rest(
    stream: &mut (impl AsyncRead + Unpin),
    key: i16,
    length: usize,
) -> Result<Bytes, FrameError> {
    Ok(read_body(stream, key, length, 0, None).await?.freeze())
}

/// Like [`read_rest`], but also takes as much of the next request's length and key as has arrived, and replaces
/// `prefix` with it. This saves a system call: either the next body can be read at once, or the short read
/// tells the runtime that the socket is empty. Only a short request may come without a `charge`.
pub async fn read_rest_and_prefix(
    stream: &mut (impl AsyncRead + Unpin),
    key: i16,
    length: usize,
    prefix: &mut Vec<u8>,
    charge: Option<&mut RequestCharge>,
) -> Result<Bytes, FrameError> {
    let mut body = read_body(stream, key, length, PREFIX_BYTES, charge).await?;
    // A copy, because a batch in a shared buffer could not get its offset in place.
    prefix.clear();
    prefix.extend_from_slice(&body[length..]);
    body.truncate(length);
    Ok(body.freeze())
}

/// Reads a frame, and up to `extra` bytes after it without waiting for them.
async fn read_body(
    stream: &mut (impl AsyncRead + Unpin),
    key: i16,
    length: usize,
    extra: usize,
    mut charge: Option<&mut RequestCharge>,
) -> Result<BytesMut, FrameError> {
    let mut body = BytesMut::new();
    let mut capacity = 0;
    let mut time_left = arrival_time_max(length);
    let mut silence = Duration::ZERO;
    while body.len() < length {
        if body.len() >= capacity {
            capacity = length;
            if let Some(charge) = &mut charge {
                charge.grow(body.len()).await;
                capacity = charge.capacity();
            }
            body.reserve(capacity + extra - body.len());
            if body.is_empty() {
                body.put_i16(key);
            }
        }
        let left = (capacity + extra - body.len()) as u64;
        let began = Instant::now();
        match lazy_timeout(OVERDUE_CHECK_INTERVAL, (&mut *stream).take(left).read_buf(&mut body)).await {
            Ok(Ok(0)) => return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
            Ok(Ok(_)) if body.len() >= length => break,
            Ok(read) => silence = read.map(|_| Duration::ZERO)?,
            Err(_) => silence += OVERDUE_CHECK_INTERVAL,
        }
        time_left = time_left.saturating_sub(began.elapsed());
        if silence >= ARRIVAL_PAUSE_MAX || time_left.is_zero() {
            return Err(FrameError::Stalled(length));
        }
        let received = Received { request: body.len(), connection: body.len() };
        if charge.as_mut().is_some_and(|charge| charge.is_overdue(received)) {
            return Err(FrameError::HoldsMemory(length));
        }
    }
    if let Some(charge) = charge {
        // The bytes beyond the last capacity may have completed the request.
        if !charge.is_whole() {
            charge.grow(length).await;
        }
        charge.mark_arrived();
    }
    Ok(body)
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use vltava_broker_core::request_memory::RequestPool;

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
        let long = vec![7; 1_000];
        assert_eq!(whole(&long, long.len()).await.unwrap(), long);
        assert!(matches!(whole(&long, long.len() + 1).await, Err(FrameError::Io(_))));
        assert_eq!(whole(b"abcdefghi", 8).await.unwrap(), b"abcdefgh"[..]);
        assert!(matches!(whole(b"abcdefghi", 7).await, Err(FrameError::TooShort(7))));
    }

    #[tokio::test]
    async fn a_request_of_the_clients_default_size_gets_one_exact_buffer() {
        let length = (1 << 20) + 100;
        let mut charge = RequestPool::new(64 << 20, Default::default()).begin(None, length, 1);
        let body =
            read_body(&mut tokio::io::repeat(7), 0, length, PREFIX_BYTES, Some(&mut charge)).await.unwrap();
        assert_eq!(body.capacity(), length + PREFIX_BYTES);
    }

    #[tokio::test(start_paused = true)]
    async fn truncated_requests_that_fill_the_pool_and_its_reserve_delay_a_whole_one_briefly() {
        const LENGTH: usize = 3 << 20;
        let pool = RequestPool::new(4 << 20, Default::default());
        let mut truncated = tokio::task::JoinSet::new();
        while pool.longest_wait().is_zero() {
            let mut charge = pool.begin(None, LENGTH, 1);
            truncated.spawn(async move {
                let (silent, _client) = tokio::io::duplex(1);
                let mut stream = tokio::io::repeat(7).take(100_000).chain(silent);
                read_body(&mut stream, 0, LENGTH, 0, Some(&mut charge)).await
            });
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let began = Instant::now();
        let sent = Vec::from_iter((0..LENGTH).map(|at| (at % 251) as u8));
        let body =
            read_body(&mut &sent[2..], 1, LENGTH, 0, Some(&mut pool.begin(None, LENGTH, 1))).await.unwrap();
        assert!(body == sent && began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
        assert!(matches!(truncated.join_next().await, Some(Ok(Err(FrameError::HoldsMemory(LENGTH))))));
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
                let frame = read_rest_and_prefix(&mut stream, key, length, &mut prefix, None).await.unwrap();
                assert_eq!(frame, expected, "cut at {cut}");
                if cut == 0 && length == 8 {
                    assert_eq!(prefix.len(), PREFIX_BYTES);
                }
            }
            assert!(prefix.is_empty());
        }
    }
}
