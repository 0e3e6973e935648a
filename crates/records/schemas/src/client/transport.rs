//! How a request reaches a registry, and how it can fail.

use std::time::Duration;

use bytes::Bytes;
use serde::Deserialize;
pub use vltava_web::{Method, WebResponse as Response};

pub struct Request {
    pub method: Method,
    /// Starts with a slash, and includes the query.
    pub path: String,
    pub body: Option<Bytes>,
    /// The limit for one attempt at one server.
    pub timeout: Duration,
}

#[async_trait::async_trait]
pub trait Transport: Send + Sync {
    /// Returns the body of a successful response. An implementation may try several servers.
    async fn send(&self, request: &Request) -> Result<Bytes, RegistryError>;
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RegistryError {
    #[error(
        "the cluster has no schema registry: add a listener such as SCHEMA_REGISTRY://HOST:8081 to a broker"
    )]
    NotConfigured,
    /// A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// `code` is Confluent's error code, or the HTTP status if the response has none.
    #[error("{message}")]
    Rejected { status: u16, code: u32, message: String },
    /// The response is not what the API specifies, or exceeds a limit.
    #[error("{0}")]
    Unusable(String),
}

#[derive(Deserialize)]
struct ErrorBody {
    error_code: u32,
    message: String,
}

impl RegistryError {
    /// Sorts a response by its status. `registry` names the server in messages.
    pub fn check(Response { status, body, .. }: Response, registry: &str) -> Result<Bytes, Self> {
        if (200..300).contains(&status) {
            return Ok(body);
        }
        let is_rejection = matches!(status, 400..500) && !matches!(status, 408 | 429);
        let error = serde_json::from_slice::<ErrorBody>(&body).ok();
        let code = error.as_ref().map_or(status.into(), |error| error.error_code);
        let message = match error {
            Some(ErrorBody { message, .. }) if is_rejection && !matches!(status, 401 | 403) => {
                format!("{message:.4000}")
            }
            Some(ErrorBody { message, .. }) => format!("{registry} returned HTTP {status}: {message:.4000}"),
            None => format!("{registry} returned HTTP {status}"),
        };
        Err(if is_rejection { Self::Rejected { status, code, message } } else { Self::Unavailable(message) })
    }

    pub const fn status(&self) -> Option<u16> {
        match self {
            Self::Rejected { status, .. } => Some(*status),
            _ => None,
        }
    }
}

/// Turns "not found" into `None`. A 404 without one of the API's codes means a wrong URL, and stays an error.
pub fn optional<T>(result: Result<T, RegistryError>) -> Result<Option<T>, RegistryError> {
    match result {
        Err(RegistryError::Rejected { code: 40401..=40499, .. }) => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(status: u16, body: &'static str) -> Result<Option<Bytes>, RegistryError> {
        optional(RegistryError::check(Response { status, retry_after: None, body: body.into() }, "r"))
    }

    #[test]
    fn only_a_registrys_own_404_means_that_something_is_absent() {
        assert_eq!(check(404, r#"{"error_code":40401,"message":"no subject"}"#), Ok(None));
        assert_eq!(check(404, "<html>").unwrap_err().to_string(), "r returned HTTP 404");
        for status in [408, 429, 500, 503] {
            assert!(matches!(check(status, ""), Err(RegistryError::Unavailable(_))), "{status}");
        }
    }
}
