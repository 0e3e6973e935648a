//! Authentication of HTTP requests, by the same rules as for gRPC calls.

use std::net::IpAddr;

use tonic::Code;
use tonic::codegen::http::HeaderValue;

use crate::caller::UNKNOWN_HOST;
use crate::{Caller, ListenerAccess};

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum HttpLoginError {
    #[error(
        "send a user name and password (Basic) or a token (Bearer), or connect with a client certificate"
    )]
    Missing,
    #[error("{0}")]
    Refused(String),
    #[error("credentials cannot be checked at the moment; retry the request")]
    Unavailable,
}

impl ListenerAccess {
    /// Identifies a caller by the `Authorization` header, or else by the subject of its certificate.
    pub async fn http_caller(
        &self,
        authorization: Option<&HeaderValue>,
        certificate: Option<&str>,
        address: Option<IpAddr>,
    ) -> Result<Caller, HttpLoginError> {
        let host = address.map_or(UNKNOWN_HOST, |address| address.to_canonical());
        if let Some(authorization) = authorization.filter(|_| self.needs_identity()) {
            return self.log_in(authorization, host).await.map_err(|status| match status.code() {
                Code::Unavailable => HttpLoginError::Unavailable,
                _ => HttpLoginError::Refused(status.message().to_owned()),
            });
        }
        if certificate.is_none() && self.needs_login() {
            return Err(HttpLoginError::Missing);
        }
        let principal =
            self.principal_of(certificate).map_err(|error| HttpLoginError::Refused(error.to_string()))?;
        Ok(self.caller(principal, host))
    }
}
