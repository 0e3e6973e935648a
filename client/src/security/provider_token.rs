//! A call's token from an identity provider.

use std::sync::Arc;

use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Response};
use tonic::{Code, Status};
use vltava_web::{IssuedToken, TokenClient, TokenRequestError};

pub(super) struct ProviderToken {
    provider: Arc<TokenClient>,
    token: Arc<IssuedToken>,
}

impl ProviderToken {
    pub fn new(
        provider: &Arc<TokenClient>,
        issued: Result<Arc<IssuedToken>, TokenRequestError>,
    ) -> Result<Self, Status> {
        match issued {
            Ok(token) => Ok(Self { provider: provider.clone(), token }),
            Err(error) if error.is_retriable => Err(Status::unavailable(error.to_string())),
            Err(error) => Err(Status::unauthenticated(error.to_string())),
        }
    }

    pub fn header(&self) -> HeaderValue {
        let mut header =
            HeaderValue::try_from(format!("Bearer {}", self.token.text)).expect("a token is printable ASCII");
        header.set_sensitive(true);
        header
    }

    /// Makes a refusal retriable if another token may be accepted.
    pub fn check_response(&self, response: Response<Body>) -> Response<Body> {
        match response.headers().get("grpc-status").map(|code| Code::from_bytes(code.as_bytes())) {
            None => self.token.mark_accepted(),
            Some(Code::Unauthenticated) if self.provider.discard(&self.token) => {
                return Status::unavailable("the token is no longer accepted: requesting a new one")
                    .into_http();
            }
            Some(_) => {}
        }
        response
    }
}
