//! Keeps something alive until the bytes of a response were sent, such as a permit of a memory budget.
//!
//! A message is dropped as soon as it is encoded, but its bytes may wait for the client as long as the
//! connection lasts. So the guard is attached to the bytes.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use tonic::codegen::{Service, http};
use tonic::server::NamedService;
use vltava_model::locking::MutexExt;

type Guard = Box<dyn Send>;

/// The guards of a response's messages that are not encoded yet. Belongs into the extensions of the response.
#[derive(Clone, Default)]
pub struct ResponseGuards(Arc<Mutex<Vec<Guard>>>);

impl ResponseGuards {
    /// Attaches a guard to the next message that is encoded. It is dropped when the bytes were sent, or never
    /// will be.
    pub fn attach(&self, guard: impl Send + 'static) {
        self.lock().push(Box::new(guard));
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Guard>> {
        self.0.locked()
    }
}

/// Bytes with their guards.
struct GuardedBytes {
    bytes: Bytes,
    _guards: Vec<Guard>,
}

impl AsRef<[u8]> for GuardedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The body of a response whose messages may have guards.
pub struct GuardedBody<B> {
    body: B,
    guards: Option<ResponseGuards>,
}

impl<B: Body<Data = Bytes> + Unpin> Body for GuardedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        let pending = self.guards.as_ref().map(|guards| std::mem::take(&mut *guards.lock()));
        Poll::Ready(match (frame, pending) {
            (Some(Ok(frame)), Some(pending)) if !pending.is_empty() => {
                Some(Ok(frame.map_data(|bytes| Bytes::from_owner(GuardedBytes { bytes, _guards: pending }))))
            }
            (frame, _) => frame,
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A service whose responses may have [`ResponseGuards`] in their extensions.
#[derive(Clone, Debug)]
pub struct WithResponseGuards<S>(pub S);

impl<S: NamedService> NamedService for WithResponseGuards<S> {
    const NAME: &'static str = S::NAME;
}

impl<S, A, B> Service<http::Request<A>> for WithResponseGuards<S>
where
    S: Service<http::Request<A>, Response = http::Response<B>>,
    S::Future: Send + 'static,
{
    type Response = http::Response<GuardedBody<B>>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<A>) -> Self::Future {
        let response = self.0.call(request);
        Box::pin(async move {
            let mut response = response.await?;
            let guards = response.extensions_mut().remove::<ResponseGuards>();
            Ok(response.map(|body| GuardedBody { body, guards }))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::convert::Infallible;

    use super::*;

    /// An encoder's body: each message is encoded when it is asked for.
    struct Encoder(VecDeque<&'static [u8]>);

    impl Body for Encoder {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            Poll::Ready(self.0.pop_front().map(|message| Ok(Frame::data(Bytes::from_static(message)))))
        }
    }

    #[test]
    fn a_guard_is_dropped_with_the_last_byte_of_its_message() {
        let (permit, guards) = (Arc::new(()), ResponseGuards::default());
        let mut body =
            GuardedBody { body: Encoder([&b"first"[..], b"second"].into()), guards: Some(guards.clone()) };
        let mut next = || {
            let mut context = Context::from_waker(std::task::Waker::noop());
            let Poll::Ready(Some(Ok(frame))) = Pin::new(&mut body).poll_frame(&mut context) else {
                panic!("there is another message");
            };
            frame.into_data().unwrap()
        };
        guards.attach(permit.clone());
        let mut first = next();
        let second = next();
        assert_eq!((&first[..], &second[..]), (&b"first"[..], &b"second"[..]));
        let _sent = first.split_to(3);
        drop((second, _sent));
        assert_eq!(Arc::strong_count(&permit), 2, "some of it waits for the client");
        drop(first);
        assert_eq!(Arc::strong_count(&permit), 1);
    }
}
