//! Rates for the pages: the overview, and the rows of lists.

use std::sync::Arc;
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use vltava_health::overview::{HistoryNames, Rates, Traffic};

use crate::response::{ApiError, Json};
use crate::sessions::{ApiRequest, BrowserSession, wait_at_most};

/// How long a list waits for its sparklines.
const HISTORIES_TIMEOUT: Duration = Duration::from_millis(300);

/// `/api/overview`.
pub async fn overview(ApiRequest { session, .. }: ApiRequest) -> Result<Response, ApiError> {
    session.require_cluster().await?;
    Ok(Json(&*session.overview().await?).into_response())
}

/// A topic's current rates; `None` if they are not known.
pub fn of_topic(rates: Option<&Rates>, topic: &str) -> Option<Traffic> {
    rates.map(|rates| rates.topics.get(topic).cloned().unwrap_or_default())
}

/// The rates of some topics with their histories; `None` if they do not come quickly.
pub async fn histories(session: &Arc<BrowserSession>, topics: Vec<String>) -> Option<Rates> {
    let session = session.clone();
    let names = HistoryNames { topics, ..HistoryNames::default() };
    let asking = async move { Rates::ask_histories(&session.admin, names).await };
    wait_at_most(HISTORIES_TIMEOUT, asking).await.unwrap_or_else(|error| {
        tracing::debug!(%error, "cannot fetch the throughput history for the console");
        None
    })
}

/// Why rates are too low, if they are.
pub fn incomplete(rates: Option<&Rates>) -> Option<String> {
    let rates = rates?;
    let missing: Vec<String> = rates.missing_brokers.iter().map(ToString::to_string).collect();
    match missing.is_empty() {
        false => Some(format!("Throughput excludes broker {}.", missing.join(", "))),
        true => rates.is_partial.then(|| {
            "The brokers have reached their tracking limit, so the throughput of some topics is missing."
                .to_owned()
        }),
    }
}
