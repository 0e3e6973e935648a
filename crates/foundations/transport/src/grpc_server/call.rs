//! Runs one gRPC call: passes the request to the service, and sends the response as the client reads it.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use http_body::Body as _;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::{Status, TimeoutExpired};

use super::send_window::SendWindow;

/// A response's first message of up to this size bypasses the send window, so that short calls do not queue behind
/// the streams of their connection.
const SHORT_RESPONSE_BYTES: usize = 4 << 10;

/// The intervals at which a [`StallHandler`] is called double within these limits.
const STALL_INTERVAL_MIN: Duration = Duration::from_millis(250);
const STALL_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// In the extensions of a response that holds memory. While the client does not read the response, it is called at
/// intervals with the length of the stall. Waiting for a slow link is not a stall.
#[derive(Clone)]
pub struct StallHandler(Arc<dyn Fn(Duration) -> StallVerdict + Send + Sync>);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StallVerdict {
    Wait,
    /// Drops the response. A status would have to wait behind the unread bytes.
    Reset,
}

impl StallHandler {
    pub fn new(handler: impl Fn(Duration) -> StallVerdict + Send + Sync + 'static) -> Self {
        Self(Arc::new(handler))
    }
}

/// Runs a call until its response is sent or the client cancels it.
pub(super) async fn run<S>(
    service: S,
    request: http::Request<Body>,
    responder: SendResponse<Bytes>,
    window: Arc<SendWindow>,
) where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
{
    if let Err(error) = respond(service, request, responder, &window).await {
        tracing::debug!(%error, "a gRPC call ended before its response was sent");
    }
}

async fn respond<S>(
    service: S,
    request: http::Request<Body>,
    mut responder: SendResponse<Bytes>,
    window: &SendWindow,
) -> Result<(), h2::Error>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
{
    let response = tokio::select! {
        biased;
        response = call_with_deadline(service, request) => response,
        reason = poll_fn(|context| responder.poll_reset(context)) => return Err(reason?.into()),
    };
    let (mut head, body) = response.into_parts();
    let stall_handler = head.extensions.remove::<StallHandler>();
    let is_empty = body.is_end_stream();
    let stream = responder.send_response(http::Response::from_parts(head, ()), is_empty)?;
    if is_empty { Ok(()) } else { send_body(body, ResponseStream { stream, window, stall_handler }).await }
}

/// The client's deadline applies until the response begins, as in tonic's server.
async fn call_with_deadline<S>(mut service: S, request: http::Request<Body>) -> http::Response<Body>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
{
    let timeout = request.headers().get("grpc-timeout").and_then(|value| parse_timeout(value.to_str().ok()?));
    let Ok(()) = poll_fn(|context| service.poll_ready(context)).await;
    let responding = service.call(request);
    let Ok(response) = match timeout {
        None => responding.await,
        Some(timeout) => match tokio::time::timeout(timeout, responding).await {
            Ok(response) => response,
            Err(_) => Ok(Status::cancelled(TimeoutExpired(()).to_string()).into_http()),
        },
    };
    response
}

/// Parses the header `grpc-timeout`: a number and a unit, such as `250m`.
pub fn parse_timeout(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "n" => Duration::from_nanos(1),
        "u" => Duration::from_micros(1),
        "m" => Duration::from_millis(1),
        "S" => Duration::from_secs(1),
        "M" => Duration::from_mins(1),
        "H" => Duration::from_hours(1),
        _ => return None,
    };
    unit.checked_mul(number.parse().ok()?)
}

async fn send_body(body: Body, mut response: ResponseStream<'_>) -> Result<(), h2::Error> {
    let mut body = pin!(body);
    let mut is_first = true;
    loop {
        let frame = poll_fn(|context| match response.stream.poll_reset(context)? {
            Poll::Ready(reason) => Poll::Ready(Err(h2::Error::from(reason))),
            Poll::Pending => body.as_mut().poll_frame(context).map(Ok),
        });
        let frame = match frame.await? {
            Some(Ok(frame)) => frame,
            Some(Err(status)) => {
                tracing::debug!(%status, "the body of a gRPC response failed");
                response.stream.send_reset(Reason::INTERNAL_ERROR);
                return Ok(());
            }
            None => return response.stream.send_data(Bytes::new(), true),
        };
        match frame.into_data() {
            Ok(data) if is_first && data.len() <= SHORT_RESPONSE_BYTES => {
                response.wait_for_client().await?;
                response.stream.send_data(data, false)?;
            }
            Ok(data) => response.send(data).await?,
            Err(frame) => return response.stream.send_trailers(frame.into_trailers().unwrap_or_default()),
        }
        is_first = false;
    }
}

struct ResponseStream<'a> {
    stream: SendStream<Bytes>,
    window: &'a SendWindow,
    stall_handler: Option<StallHandler>,
}

impl ResponseStream<'_> {
    async fn send(&mut self, mut data: Bytes) -> Result<(), h2::Error> {
        let window = self.window;
        let mut turn = None;
        while !data.is_empty() {
            self.stream.reserve_capacity(1);
            if self.stream.capacity() == 0 {
                turn = None;
                self.wait_for_client().await?;
            }
            let reserving = async {
                if turn.is_none() {
                    turn = window.wait_for_turn(data.len()).await;
                }
                window.reserve(data.len()).await
            };
            let room = tokio::select! {
                biased;
                room = reserving => room,
                reason = poll_fn(|context| self.stream.poll_reset(context)) => return Err(reason?.into()),
            };
            let mut bytes = room.num_permits();
            if self.stall_handler.is_some() {
                // Bytes that waited for the client inside the library would stall unnoticed.
                self.stream.reserve_capacity(bytes);
                bytes = bytes.min(self.stream.capacity());
            }
            if bytes > 0 {
                self.stream.send_data(data.split_to(bytes), false)?;
                window.record_sent(room, bytes);
            }
        }
        Ok(())
    }

    async fn wait_for_client(&mut self) -> Result<(), h2::Error> {
        let Some(handler) = &self.stall_handler else { return wait_for_capacity(&mut self.stream).await };
        let began = Instant::now();
        loop {
            let interval = began.elapsed().clamp(STALL_INTERVAL_MIN, STALL_INTERVAL_MAX);
            if let Ok(result) = tokio::time::timeout(interval, wait_for_capacity(&mut self.stream)).await {
                return result;
            }
            if (handler.0)(began.elapsed()) == StallVerdict::Reset {
                self.stream.send_reset(Reason::INTERNAL_ERROR);
                return Err(Reason::INTERNAL_ERROR.into());
            }
        }
    }
}

/// Waits until the client's window and the send buffer have room. The library would buffer any amount.
async fn wait_for_capacity(stream: &mut SendStream<Bytes>) -> Result<(), h2::Error> {
    // More would be withheld from the other streams of the connection while this one waits.
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        poll_fn(|context| stream.poll_capacity(context)).await.ok_or(Reason::STREAM_CLOSED)??;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_have_a_number_and_a_unit() {
        assert_eq!(parse_timeout("250m"), Some(Duration::from_millis(250)));
        assert_eq!(parse_timeout("99999999H"), Some(Duration::from_hours(99_999_999)));
        for invalid in ["", "S", "5", "5s", "-5S", "5é", "99999999999999999999S"] {
            assert_eq!(parse_timeout(invalid), None, "{invalid}");
        }
    }
}
