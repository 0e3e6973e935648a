//! A search in topics. A request searches for about a second, and says which offsets are left for the next one, so the node
//! keeps nothing between them.

mod local_filter;

use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use tokio::time::{Instant, timeout, timeout_at};
use vltava_client::{ClientError, Isolation};
use vltava_filter::{Counts, parse_field, parse_header};
use vltava_health::permissions::Resource;
use vltava_model::ErrorCode;
use vltava_model::access::AclOperation;
use vltava_proto::v1::{SearchFilter, SearchText};
use vltava_search::{Order, Ranges, SearchError, SearchOptions, Searcher};

use self::local_filter::LocalFilter;
use crate::query::Query;
use crate::records::presentation::Presentation;
use crate::records::record_view::{RecordView, Room};
use crate::records::{READERS, REQUEST_TIMEOUT, consumer_offsets};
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
    /// The parameter `after` of a search for newer records, if this request had no `at`.
    tail: String,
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
            SearchError::Registry(reason) => ClientError::new(ErrorCode::NetworkException, reason).into(),
            SearchError::SchemaForbidden(reason) => {
                ClientError::new(ErrorCode::TopicAuthorizationFailed, reason).into()
            }
        }
    }
}

/// `/api/search?topics=`, with `text`, `any_case`, `key`, `header`, `json`, `since`, `until`, `oldest`, `committed`, `limit`,
/// `in_headers`, `at`, `after` and those of [`Presentation`]. `header` and `json` have one condition on each line.
pub async fn search(
    ApiRequest { session, query }: ApiRequest,
    body: Bytes,
) -> Result<Json<SearchResponse>, ApiError> {
    let searching = async {
        // The semaphore is never closed.
        let _permit = READERS.acquire().await;
        respond(&session, &query, &body).await
    };
    let slow = |_| {
        ClientError::new(
            ErrorCode::RequestTimedOut,
            "the search is making no progress: try again, or use `vltava find`",
        )
    };
    timeout(REQUEST_TIMEOUT, searching).await.map_err(slow)?.map(Json)
}

fn filter(query: &Query) -> Result<SearchFilter, ApiError> {
    let ignores_case = query.get("any_case").is_some();
    let fields = query.lines("json").map(parse_field).collect::<Result<_, _>>().map_err(SearchError::from)?;
    let (since_ms, until_ms) = (query.parsed("since")?, query.parsed("until")?);
    if since_ms.zip(until_ms).is_some_and(|(since, until)| since >= until) {
        return Err(ApiError::InvalidRequest("Since must be earlier than Until".to_owned()));
    }
    Ok(SearchFilter {
        keys: query.get("key").map(|key| key.to_owned().into()).into_iter().collect(),
        texts: query
            .get("text")
            .map(|text| SearchText { text: text.to_owned().into(), ignores_case })
            .into_iter()
            .collect(),
        headers: query.lines("header").map(parse_header).collect(),
        fields,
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
    if topics.is_empty() {
        return Err(ApiError::invalid("choose at least one topic to search"));
    }
    let mut partitions = 0;
    for topic in &topics {
        session.require(AclOperation::Read, Resource::Topic(topic)).await?;
        partitions += session.client.topic(topic).await?.partitions.len();
    }
    let left: Option<Ranges> = query.parsed("at")?;
    if partitions.max(left.as_ref().map_or(0, |left| left.0.len())) > PARTITIONS_MAX {
        return Err(ApiError::InvalidRequest(format!(
            "the console searches at most {PARTITIONS_MAX} partitions; `vltava find` has no such limit"
        )));
    }
    match left {
        Some(left) => Ok(left),
        None => Ok(searcher.ranges(&topics, &[]).await?),
    }
}

/// Leaves the offsets that were written since `earlier` was noted.
fn skip_earlier(ranges: &mut Ranges, earlier: &Ranges) {
    for range in &mut ranges.0 {
        let earlier = earlier.0.iter().find(|it| it.partition == range.partition && it.topic == range.topic);
        range.offsets.start =
            range.offsets.start.max(earlier.map_or(0, |it| it.offsets.end)).min(range.offsets.end);
    }
}

async fn respond(session: &BrowserSession, query: &Query, body: &[u8]) -> Result<SearchResponse, ApiError> {
    let mut filter = filter(query)?;
    let limit = query.parsed("limit")?.unwrap_or(HITS_MAX).clamp(1, HITS_MAX);
    let isolation = query.get("committed").map_or(Isolation::ReadUncommitted, |_| Isolation::ReadCommitted);
    let mut searcher =
        Searcher { client: session.client.clone(), isolation, decoder: None, retry_timeout: RETRY_TIMEOUT };
    let mut ranges = ranges(session, &searcher, query).await?;
    let tail = ranges.to_string();
    skip_earlier(&mut ranges, &query.parsed::<Ranges>("after")?.unwrap_or_default());
    let presentation = Presentation::parse(session, query, body).await?;
    searcher.decoder = presentation.decoder.clone();
    let has_internal_topic = ranges.0.iter().any(|range| &*range.topic == consumer_offsets::TOPIC);
    let local_filter =
        LocalFilter::split_off(&mut filter, query.get("in_headers").is_some(), has_internal_topic)
            .map_err(SearchError::from)?;
    let hits_max = if local_filter.is_some() { u64::MAX } else { limit as u64 };
    let (before, order) =
        (ranges.offset_count(), query.get("oldest").map_or(Order::NewestFirst, |_| Order::OldestFirst));
    let mut search = searcher.search(ranges, SearchOptions { filter, order, hits_max }).await?;
    let mut records = Vec::new();
    let mut counts = Counts::default();
    let mut deadline = Instant::now() + SEARCH_TIME;
    while records.len() < limit && !search.is_done() {
        if Instant::now() >= deadline {
            if search.left().offset_count() < before {
                break;
            }
            // The next request would be the same.
            deadline += SEARCH_TIME;
        }
        if let Some(hit) = search.next_decoded_hit() {
            let hit = presentation.decode_internal(hit);
            if local_filter.as_ref().is_none_or(|filter| filter.matches(&hit, &mut counts)) {
                let record = presentation.view(&hit, Room::share_of(limit));
                records.push(Hit { topic: hit.record.topic.to_string(), record });
                tokio::task::yield_now().await;
            }
            tokio::task::coop::consume_budget().await;
        } else if let Ok(advanced) = timeout_at(deadline, search.advance()).await {
            advanced?;
        }
    }
    let (left, totals) = (search.left(), search.totals());
    let remarks = [
        (totals.values_not_json + counts.values_not_json, "Some values are not JSON."),
        (totals.values_without_field + counts.values_without_field, "Some values lack the field."),
        (totals.deleted_offsets, "Some records were deleted before they were searched."),
        (totals.partly_decoded, "Some fields could not be decoded."),
        (totals.not_decoded, "Some records could not be decoded: a search for not_decoded shows why."),
        (totals.uncertain, "Some records may be decoded wrongly: their details show why."),
    ];
    Ok(SearchResponse {
        records,
        tail,
        more: Some(left.to_string()).filter(|text| !text.is_empty()),
        searched_offsets: before.saturating_sub(left.offset_count()),
        offsets_left: left.offset_count(),
        remarks: remarks.into_iter().filter(|(count, _)| *count > 0).map(|(_, remark)| remark).collect(),
    })
}
