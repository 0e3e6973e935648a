//! A search in topics. A request searches for about a second, and says which offsets are left for the next one, so the node
//! keeps nothing between them.

use std::time::Duration;

use serde::Serialize;
use tokio::time::{Instant, timeout, timeout_at};
use vltava_client::{ClientError, Isolation};
use vltava_filter::{parse_field, parse_header};
use vltava_health::permissions::Resource;
use vltava_model::ErrorCode;
use vltava_model::access::AclOperation;
use vltava_proto::v1::{SearchFilter, SearchText};
use vltava_search::{Order, Ranges, SearchError, SearchOptions, Searcher};

use crate::query::Query;
use crate::records::record_view::RecordView;
use crate::records::{READERS, REQUEST_TIMEOUT};
use crate::response::{ApiError, Json};
use crate::sessions::{ApiRequest, BrowserSession};

const SEARCH_TIME: Duration = Duration::from_secs(1);
const RETRY_TIMEOUT: Duration = Duration::from_secs(3);
const HITS_MAX: usize = 100;
/// Their offsets are in the address of the next request.
const PARTITIONS_MAX: usize = 1000;

#[derive(Serialize)]
pub struct SearchResponse {
    records: Vec<Hit>,
    /// The parameter `at` of the next request; `None` when everything is searched.
    more: Option<String>,
    /// Records are not counted: those behind the last hit are searched again by the next request.
    searched_offsets: u64,
    offsets_left: u64,
    remarks: Vec<&'static str>,
}

#[derive(Serialize)]
struct Hit {
    topic: String,
    #[serde(flatten)]
    record: RecordView,
}

impl From<SearchError> for ApiError {
    fn from(error: SearchError) -> Self {
        match error {
            SearchError::Filter(error) => Self::InvalidRequest(error.to_string()),
            SearchError::Client(error) => error.into(),
            SearchError::Registry(reason) => {
                vltava_client::ClientError::new(vltava_model::ErrorCode::NetworkException, reason).into()
            }
        }
    }
}

/// `/api/search?topics=`, with `text`, `any_case`, `key`, `header`, `json`, `since`, `until`, `oldest`, `committed`, `limit`
/// and `at`.
pub async fn search(ApiRequest { session, query }: ApiRequest) -> Result<Json<SearchResponse>, ApiError> {
    let searching = async {
        // The semaphore is never closed.
        let _permit = READERS.acquire().await;
        respond(&session, &query).await
    };
    let slow = |_| {
        ClientError::new(
            ErrorCode::RequestTimedOut,
            "the search does not get on: try again, or use `vltava find`",
        )
    };
    timeout(REQUEST_TIMEOUT, searching).await.map_err(slow)?.map(Json)
}

fn filter(query: &Query) -> Result<SearchFilter, ApiError> {
    let ignores_case = query.get("any_case").is_some();
    let field = query.get("json").map(parse_field).transpose().map_err(SearchError::from)?;
    let (since_ms, until_ms) = (query.parsed("since")?, query.parsed("until")?);
    if since_ms.zip(until_ms).is_some_and(|(since, until)| since >= until) {
        return Err(ApiError::InvalidRequest("the time Since has to be before the time Until".to_owned()));
    }
    Ok(SearchFilter {
        keys: query.get("key").map(|key| key.to_owned().into()).into_iter().collect(),
        texts: query
            .get("text")
            .map(|text| SearchText { text: text.to_owned().into(), ignores_case })
            .into_iter()
            .collect(),
        headers: query.get("header").map(parse_header).into_iter().collect(),
        fields: field.into_iter().collect(),
        since_ms,
        until_ms,
        ..SearchFilter::default()
    })
}

async fn ranges(session: &BrowserSession, searcher: &Searcher, query: &Query) -> Result<Ranges, ApiError> {
    let mut topics: Vec<String> = query
        .required("topics")?
        .split([',', ' '])
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect();
    topics.sort_unstable();
    topics.dedup();
    let mut partitions = 0;
    for topic in &topics {
        session.require(AclOperation::Read, Resource::Topic(topic)).await?;
        partitions += session.client.topic(topic).await?.partitions.len();
    }
    let left: Option<Ranges> = query.parsed("at")?;
    if partitions.max(left.as_ref().map_or(0, |left| left.0.len())) > PARTITIONS_MAX {
        return Err(ApiError::InvalidRequest(format!(
            "the console searches at most {PARTITIONS_MAX} partitions; `vltava find` takes any number"
        )));
    }
    match left {
        Some(left) => Ok(left),
        None => Ok(searcher.ranges(&topics, &[]).await?),
    }
}

async fn respond(session: &BrowserSession, query: &Query) -> Result<SearchResponse, ApiError> {
    let (filter, limit) = (filter(query)?, query.parsed("limit")?.unwrap_or(HITS_MAX).clamp(1, HITS_MAX));
    let isolation = query.get("committed").map_or(Isolation::ReadUncommitted, |_| Isolation::ReadCommitted);
    let searcher = Searcher {
        client: session.client.clone(),
        isolation,
        decoder: session.settings.decoder.clone(),
        retry_timeout: RETRY_TIMEOUT,
    };
    let ranges = ranges(session, &searcher, query).await?;
    let (before, order) =
        (ranges.offset_count(), query.get("oldest").map_or(Order::NewestFirst, |_| Order::OldestFirst));
    let mut search = searcher.search(ranges, SearchOptions { filter, order, hits_max: limit as u64 }).await?;
    let (mut records, mut deadline) = (Vec::new(), Instant::now() + SEARCH_TIME);
    while !search.is_done() {
        match timeout_at(deadline, search.advance()).await {
            Ok(advanced) => advanced?,
            Err(_) if search.left().offset_count() < before => break,
            // The next request would be the same.
            Err(_) => deadline += SEARCH_TIME,
        }
        records.extend(
            std::iter::from_fn(|| search.next_hit())
                .map(|hit| Hit { topic: hit.topic.to_string(), record: RecordView::new(hit, limit) }),
        );
    }
    let (left, totals) = (search.left(), search.totals());
    let remarks = [
        (totals.values_not_json, "Some values are not JSON."),
        (totals.values_without_field, "Some values lack the field."),
        (totals.deleted_offsets, "Some records were deleted before they were searched."),
        (totals.not_decoded, "Some records could not be decoded: a search for not_decoded shows why."),
    ];
    Ok(SearchResponse {
        records,
        more: Some(left.to_string()).filter(|text| !text.is_empty()),
        searched_offsets: before.saturating_sub(left.offset_count()),
        offsets_left: left.offset_count(),
        remarks: remarks.into_iter().filter(|(count, _)| *count > 0).map(|(_, remark)| remark).collect(),
    })
}
