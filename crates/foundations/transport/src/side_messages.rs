//! Inserts messages into the body of a gRPC stream, and removes them again, so that a layer can exchange messages with
//! its peer that the stream's own code never sees.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::Frame;
use tokio_stream::{Stream, StreamExt};
use tonic::Status;
use tonic::body::Body;

use crate::encoded_responses::into_frames;
use crate::messages::{MessageSplitBody, PREFIX_BYTES, Position};

/// A longer message is never removed. The longest ones have a token.
const MESSAGE_BYTES_MAX: usize = 128 << 10;

type NextFrame = Poll<Option<Result<Frame<Bytes>, Status>>>;

/// Sends each of `messages` between two of the body's own. The result ends with the body.
pub fn insert_messages(body: Body, messages: impl Stream<Item = Vec<u8>> + Send + 'static) -> Body {
    Body::new(InsertingBody { body, position: Position::START, messages: Box::pin(messages.fuse()) })
}

struct InsertingBody {
    body: Body,
    position: Position,
    messages: Pin<Box<dyn Stream<Item = Vec<u8>> + Send>>,
}

impl http_body::Body for InsertingBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> NextFrame {
        if self.position.is_between_messages()
            && let Poll::Ready(Some(message)) = self.messages.as_mut().poll_next(context)
        {
            return Poll::Ready(Some(Ok(Frame::data(into_frames(vec![message.into()]).concat().into()))));
        }
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            self.position.skip(data);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

/// Passes the messages that begin with `key` to `on_message`, and leaves them out. The body must not be compressed.
pub fn remove_messages(
    body: Body,
    key: [u8; 2],
    on_message: impl Fn(&[u8]) + Send + Unpin + 'static,
) -> Body {
    let body = MessageSplitBody::new(body);
    Body::new(RemovingBody {
        body,
        key,
        on_message,
        held: Vec::new(),
        passed: VecDeque::new(),
        is_passing: false,
    })
}

struct RemovingBody<F> {
    body: MessageSplitBody<Body>,
    key: [u8; 2],
    on_message: F,
    /// The current message from its prefix on, while it may be one to remove. A copy, because a peer could send it a byte
    /// at a time.
    held: Vec<u8>,
    passed: VecDeque<Bytes>,
    /// Whether the rest of the current message is passed on.
    is_passing: bool,
}

impl<F: Fn(&[u8])> RemovingBody<F> {
    /// A piece never reaches beyond its prefix or its message.
    fn accept(&mut self, piece: Bytes) {
        let is_last = self.body.is_between_messages();
        let seen = self.held.get(PREFIX_BYTES..);
        let length = seen.map(|seen| seen.len() + piece.len() + self.body.message_bytes_left());
        let has_other_key =
            seen.is_some_and(|seen| seen.iter().chain(&piece).zip(&self.key).any(|(a, b)| a != b));
        let has_other_length =
            length.map_or(is_last, |it| !(self.key.len()..=MESSAGE_BYTES_MAX).contains(&it));
        if self.is_passing || has_other_key || has_other_length {
            self.pass_held();
            self.passed.push_back(piece);
            self.is_passing = !is_last;
            return;
        }
        self.held.extend_from_slice(&piece);
        if is_last {
            (self.on_message)(&std::mem::take(&mut self.held)[PREFIX_BYTES..]);
        }
    }

    fn pass_held(&mut self) {
        if !self.held.is_empty() {
            self.passed.push_back(std::mem::take(&mut self.held).into());
        }
    }
}

impl<F: Fn(&[u8]) + Unpin> http_body::Body for RemovingBody<F> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> NextFrame {
        loop {
            if let Some(piece) = self.passed.pop_front() {
                return Poll::Ready(Some(Ok(Frame::data(piece))));
            }
            match ready!(Pin::new(&mut self.body).poll_frame(context)).transpose()?.map(Frame::into_data) {
                Some(Ok(piece)) => self.accept(piece),
                Some(Err(trailers)) => return Poll::Ready(Some(Ok(trailers))),
                None if self.held.is_empty() => return Poll::Ready(None),
                None => return Poll::Ready(Some(Err(Status::internal("the stream ends within a message")))),
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.held.is_empty() && self.passed.is_empty() && self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use http_body_util::{BodyExt, StreamBody};
    use tokio_stream::wrappers::UnboundedReceiverStream;

    use super::*;

    const KEY: [u8; 2] = *b"@@";

    fn encoded(messages: &[&[u8]]) -> Vec<u8> {
        messages.iter().flat_map(|it| into_frames(vec![Bytes::copy_from_slice(it)]).concat()).collect()
    }

    fn body(bytes: &[u8], chunk_bytes: usize) -> Body {
        let frames =
            bytes.chunks(chunk_bytes).map(|it| Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(it))));
        Body::new(StreamBody::new(tokio_stream::iter(Vec::from_iter(frames))))
    }

    #[tokio::test]
    async fn only_messages_with_the_key_are_removed_however_the_body_is_split() {
        let long = [&KEY[..], &[0; MESSAGE_BYTES_MAX]].concat();
        let all = encoded(&[b"@@one", b"", b"@", b"@x", b"own @@", b"@@", &long, b"@@two"]);
        for chunk_bytes in (1..12).chain([all.len()]) {
            let (sender, removed) = mpsc::channel();
            let rest =
                remove_messages(body(&all, chunk_bytes), KEY, move |it| sender.send(it.to_vec()).unwrap());
            let rest = rest.collect().await.unwrap().to_bytes();
            assert!(rest == encoded(&[b"", b"@", b"@x", b"own @@", &long]), "{chunk_bytes}");
            assert_eq!(Vec::from_iter(removed), [&b"@@one"[..], b"@@", b"@@two"], "{chunk_bytes}");
        }
    }

    #[tokio::test]
    async fn a_body_that_ends_within_a_held_message_is_an_error() {
        let rest = remove_messages(body(&encoded(&[b"@@one"])[..8], 3), KEY, |_| panic!("it is incomplete"));
        assert!(rest.collect().await.is_err());
    }

    #[tokio::test]
    async fn an_inserted_message_waits_for_the_end_of_the_current_one() {
        let (sender, inserted) = tokio::sync::mpsc::unbounded_channel();
        let own = encoded(&[b"first", b"other"]);
        let mut merged = insert_messages(body(&own, 5), UnboundedReceiverStream::new(inserted));
        let first = merged.frame().await.unwrap().unwrap().into_data().unwrap();
        sender.send(b"@@".to_vec()).unwrap();
        let rest = merged.collect().await.unwrap().to_bytes();
        assert_eq!([first, rest].concat(), encoded(&[b"first", b"@@", b"other"]));
    }
}
