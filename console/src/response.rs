//! HTTP responses for the pages: data as JSON, or an error with its status.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use vltava_client::ClientError;
use vltava_health::permissions::MissingPermission;
use vltava_health::permissions::is_forbidden;
use vltava_model::{ErrorClass, ErrorCode};
use vltava_schemas::client::RegistryError;

/// The header that makes a browser ask for a user and a password.
pub const CHALLENGE: (header::HeaderName, &str) =
    (header::WWW_AUTHENTICATE, "Basic realm=\"vltava\", charset=\"UTF-8\"");

/// The whole error text without a valid login: it reveals neither an address nor whether the user exists.
pub const LOGIN_REQUIRED: &str = "log in with a user's name and password";

pub struct Json<T>(pub T);

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        match serde_json::to_vec(&self.0) {
            Ok(body) => ([(header::CONTENT_TYPE, "application/json")], body).into_response(),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// A parameter is missing or malformed.
    #[error("{0}")]
    InvalidRequest(String),
    /// The console itself refuses a change.
    #[error("{0}")]
    Refused(&'static str),
    #[error(transparent)]
    Forbidden(#[from] MissingPermission),
    /// The cluster refused the request, or did not respond.
    #[error(transparent)]
    Cluster(#[from] ClientError),
}

#[derive(Serialize)]
struct ErrorBody {
    code: &'static str,
    message: String,
    /// The command line that helps.
    #[serde(skip_serializing_if = "Option::is_none")]
    command: Option<String>,
}

impl ApiError {
    pub fn invalid(reason: impl std::fmt::Display) -> Self {
        Self::InvalidRequest(reason.to_string())
    }

    pub fn status(&self) -> StatusCode {
        let error = match self {
            Self::InvalidRequest(_) => return StatusCode::BAD_REQUEST,
            Self::Refused(_) | Self::Forbidden(_) => return StatusCode::FORBIDDEN,
            Self::Cluster(error) => error,
        };
        match error.code() {
            ErrorCode::SaslAuthenticationFailed => StatusCode::UNAUTHORIZED,
            code if is_forbidden(code) => StatusCode::FORBIDDEN,
            ErrorCode::UnknownTopicOrPartition
            | ErrorCode::UnknownTopicId
            | ErrorCode::ResourceNotFound
            | ErrorCode::GroupIdNotFound
            | ErrorCode::TransactionalIdNotFound => StatusCode::NOT_FOUND,
            code if code.class() == ErrorClass::GiveUp => StatusCode::BAD_REQUEST,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

impl From<RegistryError> for ApiError {
    fn from(error: RegistryError) -> Self {
        let code = match error {
            RegistryError::NotConfigured | RegistryError::Rejected { status: 404, .. } => {
                ErrorCode::ResourceNotFound
            }
            // A 401 is about the node's credentials for another registry, so the browser must not ask for a login.
            RegistryError::Rejected { status: 401 | 403, .. } => ErrorCode::TopicAuthorizationFailed,
            RegistryError::Rejected { message, .. } => return Self::InvalidRequest(message),
            RegistryError::Unavailable(_) | RegistryError::Unusable(_) => ErrorCode::NetworkException,
        };
        ClientError::new(code, error.to_string()).into()
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status = self.status();
        let (code, message, command) = match self {
            Self::InvalidRequest(message) => (ErrorCode::InvalidRequest, message, None),
            Self::Refused(message) => (ErrorCode::InvalidRequest, message.to_owned(), None),
            Self::Forbidden(MissingPermission { code, message, command }) => (code, message, Some(command)),
            Self::Cluster(error) if status == StatusCode::UNAUTHORIZED => {
                (error.code(), LOGIN_REQUIRED.to_owned(), None)
            }
            Self::Cluster(error) => (error.code(), error.message().to_owned(), None),
        };
        let body = ErrorBody { code: code.name(), message, command };
        let response = (status, Json(body)).into_response();
        if status != StatusCode::UNAUTHORIZED {
            return response;
        }
        ([CHALLENGE], response).into_response()
    }
}
