//! Splits the body of a gRPC stream where a message's prefix ends, and where the message ends.
//!
//! A reader that learns a message's length together with its first bytes has stored those already, and moves
//! them when it allocates memory for the message. One that gets the prefix alone allocates once, and exactly
//! enough. No byte is copied or changed here, so any other body passes as it is.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use tonic::codegen::{Service, http};
use tonic::server::NamedService;

/// The prefix of each message: whether it is compressed (1), and its length (4).
pub(crate) const PREFIX_BYTES: usize = 5;

/// A body that is split at the ends of prefixes and messages.
#[derive(Debug)]
pub struct MessageSplitBody<B> {
    body: B,
    /// Received, but not passed on yet.
    rest: Bytes,
    position: Position,
}

/// The position of the next byte.
#[derive(Debug)]
pub(crate) enum Position {
    Prefix { prefix: [u8; PREFIX_BYTES], len: usize },
    Message { left: usize },
}

impl Position {
    pub(crate) const START: Self = Self::Prefix { prefix: [0; PREFIX_BYTES], len: 0 };

    pub(crate) fn is_between_messages(&self) -> bool {
        matches!(self, Self::Prefix { len: 0, .. })
    }

    pub(crate) fn skip(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let count;
            (count, *self) = std::mem::replace(self, Self::START).advance(bytes);
            bytes = &bytes[count..];
        }
    }

    /// How many of `bytes` belong to the current piece, and the position after them.
    fn advance(self, bytes: &[u8]) -> (usize, Self) {
        match self {
            Self::Prefix { mut prefix, len } => {
                let count = bytes.len().min(PREFIX_BYTES - len);
                prefix[len..len + count].copy_from_slice(&bytes[..count]);
                if len + count < PREFIX_BYTES {
                    return (count, Self::Prefix { prefix, len: len + count });
                }
                let [_, length @ ..] = prefix;
                match u32::from_be_bytes(length) as usize {
                    0 => (count, Self::START),
                    left => (count, Self::Message { left }),
                }
            }
            Self::Message { left } if bytes.len() < left => {
                (bytes.len(), Self::Message { left: left - bytes.len() })
            }
            Self::Message { left } => (left, Self::START),
        }
    }
}

impl<B> MessageSplitBody<B> {
    pub fn new(body: B) -> Self {
        Self { body, rest: Bytes::new(), position: Position::START }
    }

    /// How many bytes of the current message have not been passed on; 0 until its prefix has been.
    pub fn message_bytes_left(&self) -> usize {
        match self.position {
            Position::Prefix { .. } => 0,
            Position::Message { left } => left,
        }
    }

    pub(crate) fn is_between_messages(&self) -> bool {
        self.position.is_between_messages()
    }

    fn piece(&mut self) -> Bytes {
        let (count, position) = std::mem::replace(&mut self.position, Position::START).advance(&self.rest);
        self.position = position;
        self.rest.split_to(count)
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for MessageSplitBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        if self.rest.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(context)).transpose()? {
                None => return Poll::Ready(None),
                Some(frame) => match frame.into_data() {
                    Ok(data) => self.rest = data,
                    Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
                },
            }
        }
        Poll::Ready(Some(Ok(Frame::data(self.piece()))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let (of_body, rest) = (self.body.size_hint(), self.rest.len() as u64);
        let mut hint = SizeHint::new();
        hint.set_lower(of_body.lower() + rest);
        if let Some(upper) = of_body.upper() {
            hint.set_upper(upper + rest);
        }
        hint
    }
}

/// A service that gets the bodies of its requests as [`MessageSplitBody`].
#[derive(Clone, Debug)]
pub struct WithRequests<S>(pub S);

impl<S: NamedService> NamedService for WithRequests<S> {
    const NAME: &'static str = S::NAME;
}

impl<S, B> Service<http::Request<B>> for WithRequests<S>
where
    S: Service<http::Request<MessageSplitBody<B>>>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<B>) -> S::Future {
        self.0.call(request.map(MessageSplitBody::new))
    }
}

/// A client's channel whose responses have [`MessageSplitBody`] as their bodies.
#[derive(Clone, Debug)]
pub struct WithResponses<S>(pub S);

impl<S, A, B> Service<http::Request<A>> for WithResponses<S>
where
    S: Service<http::Request<A>, Response = http::Response<B>>,
    S::Future: Send + 'static,
{
    type Response = http::Response<MessageSplitBody<B>>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<A>) -> Self::Future {
        let response = self.0.call(request);
        Box::pin(async move { Ok(response.await?.map(MessageSplitBody::new)) })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::convert::Infallible;

    use super::*;

    /// A body that comes in these pieces.
    struct Pieces(VecDeque<Frame<Bytes>>);

    impl Body for Pieces {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            Poll::Ready(self.0.pop_front().map(Ok))
        }

        fn is_end_stream(&self) -> bool {
            self.0.is_empty()
        }
    }

    fn message(len: usize) -> Vec<u8> {
        let mut bytes = vec![0];
        bytes.extend((len as u32).to_be_bytes());
        bytes.extend((0..len).map(|n| n as u8));
        bytes
    }

    /// All pieces of data, and whether trailers came last.
    fn read(frames: impl IntoIterator<Item = Frame<Bytes>>) -> (Vec<Bytes>, bool) {
        let mut body = MessageSplitBody::new(Pieces(frames.into_iter().collect()));
        let (mut pieces, mut trailers) = (Vec::new(), false);
        let mut context = Context::from_waker(std::task::Waker::noop());
        while let Poll::Ready(Some(Ok(frame))) = Pin::new(&mut body).poll_frame(&mut context) {
            match frame.into_data() {
                Ok(data) => pieces.push(data),
                Err(_) => trailers = true,
            }
        }
        assert!(body.is_end_stream());
        (pieces, trailers)
    }

    #[test]
    fn pieces_end_behind_prefixes_and_messages_however_the_bytes_come() {
        let lengths = [300, 0, 1, 7, 0, 20_000, 4];
        let all: Vec<u8> = lengths.iter().flat_map(|len| message(*len)).collect();
        for size in [1, 2, 3, 5, 6, 64, 4096, all.len()] {
            let frames = all
                .chunks(size)
                .map(|piece| Frame::data(Bytes::copy_from_slice(piece)))
                .chain([Frame::data(Bytes::new()), Frame::trailers(http::HeaderMap::new())]);
            let (pieces, trailers) = read(frames);
            assert!(trailers);
            assert_eq!(pieces.concat(), all, "pieces of {size}");
            let mut ends = Vec::new();
            let mut end = 0;
            for piece in &pieces {
                end += piece.len();
                ends.push(end);
            }
            let mut wanted = 0;
            for len in lengths {
                for part in [PREFIX_BYTES, len] {
                    wanted += part;
                    assert!(ends.contains(&wanted), "an end at {wanted}, pieces of {size}");
                }
            }
        }
    }

    #[test]
    fn a_whole_message_is_not_copied() {
        let bytes = Bytes::from(message(100));
        let (pieces, _) = read([Frame::data(bytes.clone())]);
        assert_eq!(pieces.len(), 2);
        assert_eq!(pieces[1].as_ptr(), bytes[PREFIX_BYTES..].as_ptr());
    }

    #[test]
    fn other_bodies_pass_unchanged() {
        let text = Bytes::from_static(b"502 Bad Gateway: nobody is there");
        let (pieces, _) = read([Frame::data(text.clone())]);
        assert_eq!(pieces.concat(), text);
    }
}
