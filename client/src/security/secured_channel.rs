//! Adds the client's credentials to each call, and answers when a broker asks a stream for fresh ones.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::stream::unfold;
use prost::Message;
use tokio::sync::Notify;
use tonic::body::Body;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{HeaderValue, Request, Response};
use tonic::codegen::{BoxFuture, Service};
use tonic::transport::{Channel, Error};
use vltava_proto::reauthentication::{CredentialsRequest, FreshCredentials, METADATA, STREAMS};
use vltava_transport::{BROWSER_HOST, insert_messages, remove_messages};

use super::Credentials;

/// All service clients of this crate use it.
#[derive(Clone, Debug)]
pub struct SecuredChannel {
    pub channel: Channel,
    pub credentials: Credentials,
}

impl Service<Request<Body>> for SecuredChannel {
    type Response = Response<Body>;
    type Error = Error;
    type Future = BoxFuture<Self::Response, Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.channel.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if self.credentials.identity().is_none() {
            return Box::pin(self.channel.call(request));
        }
        // The channel that is ready has to take the call, not its clone.
        let clone = self.clone();
        let Self { mut channel, credentials } = std::mem::replace(self, clone);
        Box::pin(async move {
            let authorization = match credentials.authorization().await {
                Ok(authorization) => authorization,
                Err(status) => return Ok(status.into_http()),
            };
            request.headers_mut().insert(AUTHORIZATION, authorization.header.clone());
            if let Some(host) = credentials.browser_host {
                let host = HeaderValue::try_from(host.to_string()).expect("an address is ASCII");
                request.headers_mut().insert(BROWSER_HOST, host);
            }
            let response = match STREAMS.contains(&request.uri().path()) {
                true => open_stream(&mut channel, request, credentials).await?,
                false => channel.call(request).await?,
            };
            Ok(authorization.check_response(response))
        })
    }
}

async fn open_stream(
    channel: &mut Channel,
    mut request: Request<Body>,
    credentials: Credentials,
) -> Result<Response<Body>, Error> {
    request.headers_mut().insert(METADATA, HeaderValue::from_static("true"));
    let asked = Arc::new(Notify::new());
    let answers = unfold((asked.clone(), credentials), |(asked, credentials)| async {
        loop {
            asked.notified().await;
            // Otherwise the broker asks again. If it ends the stream in the end, the next call reports the cause.
            if let Some(header) = credentials.fresh_header().await {
                let answer = FreshCredentials { authorization: header.as_bytes().to_vec() };
                return Some((answer.encode_to_vec(), (asked, credentials)));
            }
        }
    });
    let response = channel.call(request.map(|body| insert_messages(body, answers))).await?;
    Ok(response.map(|body| remove_messages(body, CredentialsRequest::KEY, move |_| asked.notify_one())))
}
