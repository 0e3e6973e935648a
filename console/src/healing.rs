//! The repairs that run, wait or have ended recently.

use vltava_health::healing::HealingStatus;

use crate::response::{ApiError, Json};
use crate::sessions::{ApiRequest, BrowserSession};

/// `/api/healing`.
pub async fn describe(ApiRequest { session, .. }: ApiRequest) -> Result<Json<HealingStatus>, ApiError> {
    status(&session).await.map(Json)
}

pub async fn status(session: &BrowserSession) -> Result<HealingStatus, ApiError> {
    session.require_cluster().await?.check_controller()?;
    Ok(session.admin.describe_healing().await?.into())
}
