//! Decompresses the requests of calls with `grpc-encoding: gzip`.
//!
//! tonic would decompress on a runtime worker, and outside the memory budget. Here a message's size is read from its
//! gzip trailer. The service checks that size against its limit, and memory is reserved, before any work is done.

use std::io::Read;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::{Either, Ready, ready};
use futures_util::stream::{BoxStream, StreamExt, try_unfold};
use http_body::Frame;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http;
use tower_service::Service;
use vltava_broker_core::request_memory::RequestCharge;
use vltava_broker_core::requests::Caller;
use vltava_broker_core::state::BrokerState;
use vltava_model::ErrorCode;
use vltava_proto::status::status;
use vltava_transport::MessageSplitBody;

const ENCODING_HEADER: &str = "grpc-encoding";

/// The prefix of each message: whether it is compressed (1), and its length (4).
const PREFIX_BYTES: usize = 5;
const COMPRESSED: u8 = 1;

/// A message of up to this size is decompressed at once, on the runtime's worker.
const SMALL_MESSAGE_BYTES: usize = 32 << 10;

/// Marks a request whose body is still compressed, because it reserves its memory first.
#[derive(Clone, Copy)]
pub struct CompressedBody;

/// The memory for the decompressed messages of one call.
#[tonic::async_trait]
pub trait GzipBudget: Send + 'static {
    /// Waits for memory for a large message. A permit that it returns is held while the message is decompressed.
    async fn reserve(&mut self, bytes: usize) -> Option<RequestCharge>;
}

/// For calls that carry no records, whose handlers reserve nothing.
struct SharedBudget {
    state: Arc<BrokerState>,
    connection: Option<u64>,
}

#[tonic::async_trait]
impl GzipBudget for SharedBudget {
    async fn reserve(&mut self, bytes: usize) -> Option<RequestCharge> {
        Some(self.state.memory.grpc_records.acquire(self.connection, bytes).await)
    }
}

/// Services that accept compressed requests.
#[derive(Clone)]
pub struct WithGzip<S> {
    pub service: S,
    pub state: Arc<BrokerState>,
    /// Whether the service of a path decompresses a [`CompressedBody`] itself.
    pub is_delegated: fn(&str) -> bool,
}

impl<S: Service<http::Request<Body>, Response = http::Response<Body>>> Service<http::Request<Body>>
    for WithGzip<S>
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<S::Future, Ready<Result<S::Response, S::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        match request.headers().get(ENCODING_HEADER).map(http::HeaderValue::as_bytes) {
            None | Some(b"identity") => return Either::Left(self.service.call(request)),
            Some(b"gzip") => {}
            Some(_) => {
                let mut refusal =
                    Status::unimplemented("the request's compression is not supported: use gzip, or none")
                        .into_http();
                refusal
                    .headers_mut()
                    .insert("grpc-accept-encoding", http::HeaderValue::from_static("gzip,identity"));
                return Either::Right(ready(Ok(refusal)));
            }
        }
        request.headers_mut().remove(ENCODING_HEADER);
        if (self.is_delegated)(request.uri().path()) {
            request.extensions_mut().insert(CompressedBody);
            return Either::Left(self.service.call(request));
        }
        let connection = request.extensions().get().and_then(Caller::connection_number);
        let options = GzipOptions {
            budget: Box::new(SharedBudget { state: self.state.clone(), connection }),
            message_bytes_max: vltava_proto::codec::LOG_REQUEST_BYTES,
            is_unary: false,
        };
        Either::Left(self.service.call(request.map(|body| decompress(body, options))))
    }
}

pub struct GzipOptions {
    pub budget: Box<dyn GzipBudget>,
    /// Applies before and after decompression.
    pub message_bytes_max: usize,
    /// Waits for the end of the request first. Otherwise a client could keep much memory by withholding it.
    pub is_unary: bool,
}

/// The same messages without compression.
pub fn decompress(body: Body, options: GzipOptions) -> Body {
    let reader =
        MessageReader { body: MessageSplitBody::new(body), options, announced: None, has_ended: false };
    let pieces = try_unfold(reader, |mut reader| async move {
        let piece = reader.next_piece().await?;
        Ok::<_, Status>(piece.map(|piece| (piece, reader)))
    });
    Body::new(PieceBody(pieces.boxed()))
}

struct PieceBody(BoxStream<'static, Result<Bytes, Status>>);

impl http_body::Body for PieceBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        self.0.poll_next_unpin(context).map_ok(Frame::data)
    }
}

struct MessageReader {
    body: MessageSplitBody<Body>,
    options: GzipOptions,
    /// The message whose prefix was passed on last.
    announced: Option<CompressedMessage>,
    has_ended: bool,
}

struct CompressedMessage {
    bytes: Vec<u8>,
    /// According to its trailer.
    decompressed_bytes: usize,
}

impl MessageReader {
    /// A prefix, or a part of a message.
    async fn next_piece(&mut self) -> Result<Option<Bytes>, Status> {
        if let Some(message) = self.announced.take() {
            return self.decompress(message).await.map(Some);
        }
        if self.body.message_bytes_left() > 0 {
            return self.next_data().await;
        }
        let mut prefix = Vec::with_capacity(PREFIX_BYTES);
        while prefix.len() < PREFIX_BYTES {
            match self.next_data().await? {
                Some(data) => prefix.extend_from_slice(&data),
                None if prefix.is_empty() => return Ok(None),
                None => return Err(invalid("it is truncated")),
            }
        }
        if prefix[0] != COMPRESSED {
            return Ok(Some(Bytes::from(prefix)));
        }
        let message = self.read_compressed().await?;
        let length = (message.decompressed_bytes as u32).to_be_bytes();
        // The service takes an empty message from its prefix alone, so it has to be verified now.
        if message.decompressed_bytes == 0 {
            self.decompress(message).await?;
        } else {
            self.announced = Some(message);
        }
        Ok(Some(Bytes::from([&[0_u8][..], &length[..]].concat())))
    }

    async fn next_data(&mut self) -> Result<Option<Bytes>, Status> {
        while !self.has_ended {
            let body = &mut self.body;
            let frame =
                std::future::poll_fn(|context| http_body::Body::poll_frame(Pin::new(&mut *body), context));
            match frame.await.transpose()?.map(Frame::into_data) {
                Some(Ok(data)) if data.is_empty() => {}
                Some(Ok(data)) => return Ok(Some(data)),
                Some(Err(_)) | None => self.has_ended = true,
            }
        }
        Ok(None)
    }

    async fn read_compressed(&mut self) -> Result<CompressedMessage, Status> {
        self.check_size(self.body.message_bytes_left())?;
        let mut bytes = Vec::with_capacity(self.body.message_bytes_left());
        while self.body.message_bytes_left() > 0 {
            bytes.extend_from_slice(&self.next_data().await?.ok_or_else(|| invalid("it is truncated"))?);
        }
        let size = bytes.last_chunk::<4>().ok_or_else(|| invalid("it is too short"))?;
        let decompressed_bytes = u32::from_le_bytes(*size) as usize;
        self.check_size(decompressed_bytes)?;
        if self.options.is_unary && self.next_data().await?.is_some() {
            return Err(status(ErrorCode::InvalidRequest, "a unary call must have one request"));
        }
        Ok(CompressedMessage { bytes, decompressed_bytes })
    }

    fn check_size(&self, bytes: usize) -> Result<(), Status> {
        let max = self.options.message_bytes_max;
        if bytes <= max {
            return Ok(());
        }
        Err(Status::out_of_range(format!(
            "a compressed request of {bytes} bytes exceeds the limit of {max}: split it into smaller requests"
        )))
    }

    async fn decompress(&mut self, message: CompressedMessage) -> Result<Bytes, Status> {
        let bytes = message.decompressed_bytes.max(message.bytes.len());
        if bytes <= SMALL_MESSAGE_BYTES {
            return message.decompress();
        }
        let permit = self.options.budget.reserve(bytes).await;
        let work = move || {
            let _permit = permit;
            message.decompress()
        };
        vltava_threads::joined(vltava_threads::offload(work)).await
    }
}

impl CompressedMessage {
    /// It stops one byte after the announced size, whatever the data expands to.
    fn decompress(self) -> Result<Bytes, Status> {
        let mut plain = Vec::with_capacity(self.decompressed_bytes);
        let mut decoder =
            flate2::bufread::GzDecoder::new(self.bytes.as_slice()).take(self.decompressed_bytes as u64 + 1);
        decoder.read_to_end(&mut plain).map_err(|error| invalid(&error.to_string()))?;
        if plain.len() != self.decompressed_bytes || !decoder.into_inner().into_inner().is_empty() {
            return Err(invalid("it is not one gzip member of the size in its trailer"));
        }
        Ok(Bytes::from(plain))
    }
}

fn invalid(reason: &str) -> Status {
    status(ErrorCode::InvalidRequest, format!("a gzip-compressed request is invalid: {reason}"))
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::sync::Mutex;

    use super::*;

    const BYTES_MAX: usize = 1 << 20;

    /// Notes the reservations.
    struct RecordingBudget(Arc<Mutex<Vec<usize>>>);

    #[tonic::async_trait]
    impl GzipBudget for RecordingBudget {
        async fn reserve(&mut self, bytes: usize) -> Option<RequestCharge> {
            self.0.lock().unwrap().push(bytes);
            None
        }
    }

    fn gzip(plain: &[u8]) -> Vec<u8> {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(plain).unwrap();
        encoder.finish().unwrap()
    }

    fn framed(flag: u8, message: &[u8]) -> Vec<u8> {
        [&[flag][..], &(message.len() as u32).to_be_bytes()[..], message].concat()
    }

    /// Sends the body in pieces of three bytes, which split every prefix.
    async fn read(sent: &[u8], reservations: &Arc<Mutex<Vec<usize>>>) -> Result<Vec<u8>, Status> {
        let pieces: Vec<Result<Bytes, Status>> =
            sent.chunks(3).map(|it| Ok(Bytes::copy_from_slice(it))).collect();
        let budget = Box::new(RecordingBudget(reservations.clone()));
        let options = GzipOptions { budget, message_bytes_max: BYTES_MAX, is_unary: false };
        let mut body = decompress(Body::new(PieceBody(futures_util::stream::iter(pieces).boxed())), options);
        let mut received = Vec::new();
        while let Some(frame) =
            std::future::poll_fn(|context| http_body::Body::poll_frame(Pin::new(&mut body), context)).await
        {
            received.extend_from_slice(&frame?.into_data().unwrap());
        }
        Ok(received)
    }

    #[tokio::test]
    async fn compressed_and_plain_messages_mix_and_large_ones_reserve_their_real_size() {
        let large = vec![7_u8; BYTES_MAX];
        let reservations = Arc::default();
        let sent = [
            framed(1, &gzip(b"small")),
            framed(0, b"plain"),
            framed(1, &gzip(b"")),
            framed(1, &gzip(&large)),
        ];
        let expected = [framed(0, b"small"), framed(0, b"plain"), framed(0, b""), framed(0, &large)];
        assert!(read(&sent.concat(), &reservations).await.unwrap() == expected.concat());
        assert_eq!(*reservations.lock().unwrap(), [BYTES_MAX]);
    }

    #[tokio::test]
    async fn oversized_and_corrupted_messages_are_refused_without_reserving_memory() {
        let reservations = Arc::default();
        let oversized = gzip(&vec![0_u8; BYTES_MAX + 1]);
        let refused = read(&framed(1, &oversized), &reservations).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::OutOfRange);
        let understated = |size: u32| [&oversized[..oversized.len() - 4], &size.to_le_bytes()[..]].concat();
        let complete = framed(1, &gzip(b"abc"));
        for sent in [
            framed(1, &understated(10)),
            framed(1, &understated(0)),
            framed(1, &[gzip(b"abc"), gzip(b"def")].concat()),
            framed(1, b"not gzip\x01\x00\x00\x00"),
            framed(1, b""),
            complete[..complete.len() - 1].to_vec(),
        ] {
            assert_eq!(read(&sent, &reservations).await.unwrap_err().code(), tonic::Code::InvalidArgument);
        }
        assert!(reservations.lock().unwrap().is_empty());
    }
}
