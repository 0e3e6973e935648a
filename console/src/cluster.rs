//! The cluster's health, for the head of every page and the overview.

use axum::response::{IntoResponse, Response};
use serde::Serialize;
use vltava_health::Health;

use crate::response::{ApiError, Json};
use crate::sessions::ApiRequest;

#[derive(Serialize)]
struct Cluster<'a> {
    user: Option<&'a str>,
    /// `None` for a user who may not describe the cluster.
    health: Option<&'a Health>,
}

/// `/api/cluster`.
pub async fn describe(ApiRequest { session, .. }: ApiRequest) -> Result<Response, ApiError> {
    let outline = session.outline().await?;
    let health = if outline.access.is_allowed { Some(session.health().await?) } else { None };
    let health = health.as_deref().filter(|health| !health.is_hidden());
    Ok(Json(Cluster { user: outline.access.logged_in_user(), health }).into_response())
}
