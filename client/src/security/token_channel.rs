//! Adds a token from an identity provider to each call. An interceptor could not wait for it.

use std::sync::Arc;
use std::task::{Context, Poll};

use tonic::body::Body;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{HeaderValue, Request, Response};
use tonic::codegen::{BoxFuture, Service};
use tonic::transport::{Channel, Error};
use tonic::{Code, Status};
use vltava_web::TokenClient;

#[derive(Clone, Debug)]
pub struct TokenChannel {
    pub channel: Channel,
    pub tokens: Option<Arc<TokenClient>>,
}

impl Service<Request<Body>> for TokenChannel {
    type Response = Response<Body>;
    type Error = Error;
    type Future = BoxFuture<Self::Response, Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.channel.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let Some(tokens) = self.tokens.clone() else { return Box::pin(self.channel.call(request)) };
        // The channel that is ready has to take the call, not its clone.
        let clone = self.channel.clone();
        let mut channel = std::mem::replace(&mut self.channel, clone);
        Box::pin(async move {
            let token = match tokens.token().await {
                Ok(token) => token,
                Err(error) if error.is_retriable => {
                    return Ok(Status::unavailable(error.to_string()).into_http());
                }
                Err(error) => return Ok(Status::unauthenticated(error.to_string()).into_http()),
            };
            let mut header =
                HeaderValue::try_from(format!("Bearer {}", token.text)).expect("a token is printable ASCII");
            header.set_sensitive(true);
            request.headers_mut().insert(AUTHORIZATION, header);
            let response = channel.call(request).await?;
            match response.headers().get("grpc-status").map(|code| Code::from_bytes(code.as_bytes())) {
                None => token.mark_accepted(),
                Some(Code::Unauthenticated) if tokens.discard(&token) => {
                    return Ok(Status::unavailable("the token is no longer accepted: requesting a new one")
                        .into_http());
                }
                Some(_) => {}
            }
            Ok(response)
        })
    }
}
