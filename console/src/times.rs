//! Resolves a time that a user has typed, with the command line's parser.

use chrono::{FixedOffset, Utc};
use serde::Serialize;
use vltava_model::timestamps::parse_time;

use crate::response::{ApiError, Json};
use crate::sessions::ApiRequest;

#[derive(Serialize)]
pub struct ResolvedTime {
    ms: i64,
    warning: Option<String>,
}

/// `/api/time?text=&utc_offset=`. The offset is that of the browser's time zone, in seconds.
pub async fn resolve(ApiRequest { query, .. }: ApiRequest) -> Result<Json<ResolvedTime>, ApiError> {
    let zone = FixedOffset::east_opt(query.parsed("utc_offset")?.unwrap_or(0))
        .ok_or_else(|| ApiError::invalid("`utc_offset` must be less than a day"))?;
    let time = parse_time(query.required("text")?, Utc::now().timestamp_millis(), &zone)
        .map_err(ApiError::invalid)?;
    Ok(Json(ResolvedTime { ms: time.ms, warning: time.warning }))
}
