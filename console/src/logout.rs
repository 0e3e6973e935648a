//! Makes a browser forget a password. No API does that, so the page has it store a placeholder instead.

use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};

use crate::login::Login;
use crate::response::CHALLENGE;

/// `/api/logout`. Refuses the stored login, which also ends its session, and accepts the placeholder with which the browser
/// retries.
pub async fn handle(headers: HeaderMap) -> Response {
    match Login::is_logged_out(&headers) {
        true => StatusCode::NO_CONTENT.into_response(),
        false => (StatusCode::UNAUTHORIZED, [CHALLENGE]).into_response(),
    }
}
