//! Lets a streaming call respond with messages that are already encoded, so that many calls can share the
//! work of encoding. tonic's generated services accept only decoded messages.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame};
use tokio::sync::mpsc;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;

/// In the extensions of a response: messages that are sent before those of its own stream.
#[derive(Clone)]
pub struct EncodedMessages(Arc<Mutex<Option<mpsc::Receiver<Vec<u8>>>>>);

impl EncodedMessages {
    /// Each message must be smaller than 4 GiB.
    pub fn new(messages: mpsc::Receiver<Vec<u8>>) -> Self {
        Self(Arc::new(Mutex::new(Some(messages))))
    }

    fn take(self) -> Option<mpsc::Receiver<Vec<u8>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// The body of a response that may have [`EncodedMessages`].
pub struct EncodedBody<B> {
    messages: Option<mpsc::Receiver<Vec<u8>>>,
    body: B,
}

impl<B: Body<Data = Bytes> + Unpin> Body for EncodedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        if let Some(messages) = &mut self.messages
            && let Some(message) = ready!(messages.poll_recv(context))
        {
            let length = u32::try_from(message.len()).expect("a message is smaller than 4 GiB");
            let uncompressed = [0];
            let frame = [&uncompressed[..], &length.to_be_bytes(), &message].concat();
            return Poll::Ready(Some(Ok(Frame::data(frame.into()))));
        }
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.messages.is_none() && self.body.is_end_stream()
    }
}

/// A service whose responses may have [`EncodedMessages`] in their extensions.
#[derive(Clone, Debug)]
pub struct WithEncodedMessages<S>(pub S);

impl<S: NamedService> NamedService for WithEncodedMessages<S> {
    const NAME: &'static str = S::NAME;
}

impl<S, A, B> Service<http::Request<A>> for WithEncodedMessages<S>
where
    S: Service<http::Request<A>, Response = http::Response<B>>,
    S::Future: Send + 'static,
{
    type Response = http::Response<EncodedBody<B>>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<A>) -> Self::Future {
        let response = self.0.call(request);
        Box::pin(async move {
            let mut response = response.await?;
            let messages = response.extensions_mut().remove().and_then(EncodedMessages::take);
            Ok(response.map(|body| EncodedBody { messages, body }))
        })
    }
}
