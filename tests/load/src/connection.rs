//! One connection with pipelined requests: responses come in the same order.

use std::io;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};
use vltava_kafka::client::{Call, decode_response, frame_request};
use vltava_transport::ByteStream;

use crate::RequestError;
use crate::security::Security;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// In bytes. No client here requests that much.
const RESPONSE_BYTES_MAX: u32 = 64 << 20;

/// Closed when it is dropped.
pub struct Connection {
    client_id: String,
    next_correlation_id: AtomicI32,
    requests: mpsc::UnboundedSender<QueuedRequest>,
}

struct QueuedRequest {
    frame: Vec<Bytes>,
    response: oneshot::Sender<Bytes>,
}

impl Connection {
    /// Connects to `HOST:PORT`, and logs in if `security` has a login.
    pub async fn open(address: &str, client_id: &str, security: &Security) -> Result<Self, RequestError> {
        let opened = tokio::time::timeout(CONNECT_TIMEOUT, security.connect(address)).await;
        let stream = opened.unwrap_or(Err(RequestError::NoResponse("the connection attempt timed out")))?;
        let (requests, queue) = mpsc::unbounded_channel();
        tokio::spawn(run_connection(stream, queue));
        Ok(Self { client_id: client_id.to_owned(), next_correlation_id: AtomicI32::new(0), requests })
    }

    pub fn is_closed(&self) -> bool {
        self.requests.is_closed()
    }

    /// Sends a request at once. The returned future waits for its response.
    pub fn call<R: Call>(
        &self,
        version: i16,
        request: &R,
    ) -> impl Future<Output = Result<R::Response, RequestError>> + Send + use<R> {
        let correlation_id = self.next_correlation_id.fetch_add(1, Ordering::Relaxed);
        let frame = frame_request(version, correlation_id, Some(&self.client_id), request).into_vec();
        let (response, receiver) = oneshot::channel();
        // If the connection is closed, the receiver reports that.
        let _ = self.requests.send(QueuedRequest { frame, response });
        async move {
            let frame = receiver.await.map_err(|_| RequestError::NoResponse("the connection broke"))?;
            parse_response::<R>(version, correlation_id, frame)
        }
    }
}

/// Decodes the response to the request with this correlation id.
pub(crate) fn parse_response<R: Call>(
    version: i16,
    correlation_id: i32,
    frame: Bytes,
) -> Result<R::Response, RequestError> {
    let invalid = |reason: String| RequestError::InvalidResponse(format!("{}: {reason}", R::KEY.name()));
    let (received, response) =
        decode_response::<R>(version, frame).map_err(|error| invalid(error.to_string()))?;
    if received != correlation_id {
        return Err(invalid(format!("correlation id {received} instead of {correlation_id}")));
    }
    Ok(response)
}

/// The next frame, without its length prefix.
pub(crate) async fn read_frame(input: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
    let length = input.read_u32().await?;
    if length > RESPONSE_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("a response of {length} bytes")));
    }
    let mut frame = vec![0; length as usize];
    input.read_exact(&mut frame).await?;
    Ok(frame.into())
}

/// Writes requests and reads responses until either side closes the connection.
async fn run_connection(stream: Box<dyn ByteStream>, mut queue: mpsc::UnboundedReceiver<QueuedRequest>) {
    let (mut input, mut output) = tokio::io::split(stream);
    let (in_flight_sender, mut in_flight) = mpsc::unbounded_channel::<oneshot::Sender<Bytes>>();
    let writing = async {
        while let Some(QueuedRequest { frame, response }) = queue.recv().await {
            if in_flight_sender.send(response).is_err() {
                return;
            }
            for part in frame {
                if output.write_all(&part).await.is_err() {
                    return;
                }
            }
            // TLS may buffer what does not fill a record.
            if output.flush().await.is_err() {
                return;
            }
        }
    };
    let reading = async {
        while let Some(response) = in_flight.recv().await {
            let Ok(frame) = read_frame(&mut input).await else { return };
            // The caller may have given up.
            let _ = response.send(frame);
        }
    };
    tokio::select! {
        () = writing => {}
        () = reading => {}
    }
}
