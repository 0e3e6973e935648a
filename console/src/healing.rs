//! The repairs that run, wait or have ended recently.

use vltava_client::ClientError;
use vltava_health::healing::HealingStatus;
use vltava_model::ErrorCode;

use crate::response::{ApiError, Json};
use crate::sessions::{ApiRequest, BrowserSession};

/// `/api/healing`.
pub async fn describe(ApiRequest { session, .. }: ApiRequest) -> Result<Json<HealingStatus>, ApiError> {
    status(&session).await.map(Json)
}

pub async fn status(session: &BrowserSession) -> Result<HealingStatus, ApiError> {
    session.require_cluster().await?.check_controller()?;
    match session.admin.describe_healing().await {
        Err(error) if error.code() == ErrorCode::UnsupportedVersion => {
            let message = "some nodes run a release without self-healing: upgrade them";
            Err(ClientError::new(error.code(), message).into())
        }
        response => Ok(response?.into()),
    }
}
