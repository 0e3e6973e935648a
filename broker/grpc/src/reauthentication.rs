//! Asks streams for fresh credentials, and takes their answers, below the handlers of all streams.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::{BoxFuture, Either, FutureExt};
use futures_util::stream::unfold;
use prost::Message;
use tokio::sync::Semaphore;
use tonic::body::Body;
use tonic::codegen::http;
use tower_service::Service;
use vltava_access::{Caller, ListenerAccess, Session};
use vltava_proto::reauthentication::{CredentialsRequest, FreshCredentials, METADATA, STREAMS};
use vltava_transport::{insert_messages, remove_messages};

use crate::gzip::CompressedBody;

/// Services whose streams accept fresh credentials. Their requests must have passed the authentication layer.
#[derive(Clone)]
pub struct WithReauthentication<S> {
    pub service: S,
    pub access: Arc<ListenerAccess>,
}

/// Takes the credentials out of a stream's requests. It is in the extensions of a [`CompressedBody`], for the service that
/// decompresses it.
#[derive(Clone)]
pub struct CredentialsReader {
    access: Arc<ListenerAccess>,
    caller: Caller,
}

impl CredentialsReader {
    pub fn read_from(self, body: Body) -> Body {
        let check_permit = Arc::new(Semaphore::new(1));
        remove_messages(body, FreshCredentials::KEY, move |message| {
            // The client is asked again, so credentials that arrive during a check can be dropped.
            if let Ok(fresh) = FreshCredentials::decode(message)
                && let Ok(permit) = check_permit.clone().try_acquire_owned()
            {
                let Self { access, caller } = self.clone();
                tokio::spawn(async move {
                    access.reauthenticate(&caller, &fresh.authorization).await;
                    drop(permit);
                });
            }
        })
    }
}

fn ask_for_credentials(body: Body, session: Session) -> Body {
    let requests = unfold(session, |session| async {
        let within_ms = Some(session.renewal_due().await.as_millis().try_into().unwrap_or(u32::MAX));
        Some((CredentialsRequest { within_ms }.encode_to_vec(), session))
    });
    insert_messages(body, requests)
}

impl<S> Service<http::Request<Body>> for WithReauthentication<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>>,
    S::Future: Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<S::Response, S::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let is_supported = request.headers().get(METADATA).is_some_and(|value| value == "true")
            && STREAMS.contains(&request.uri().path());
        let Some(caller) = request.extensions().get::<Caller>().filter(|_| is_supported).cloned() else {
            return self.service.call(request).left_future();
        };
        let session = caller.session.clone();
        let reader = CredentialsReader { access: self.access.clone(), caller };
        if request.extensions().get::<CompressedBody>().is_some() {
            request.extensions_mut().insert(reader);
        } else {
            request = request.map(|body| reader.read_from(body));
        }
        let response = self.service.call(request);
        match session {
            Some(session) => {
                async move { Ok(response.await?.map(|body| ask_for_credentials(body, session))) }
                    .boxed()
                    .right_future()
            }
            None => response.left_future(),
        }
    }
}
