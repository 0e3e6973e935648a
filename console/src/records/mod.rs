//! The records of a topic, from the newest backwards, or forwards from the oldest, an offset or a time.
//!
//! | module | holds |
//! |---|---|
//! | `request` | the parameters of a request |
//! | `range_reader` | reads a range of offsets in each partition |
//! | `collector` | selects the records with the requested key |
//! | `merge` | merges the records of several partitions in the order of their timestamps, up to the limit |
//! | `presentation` | the chosen formats and columns |
//! | `consumer_offsets`, `json_object` | the records of `__consumer_offsets` as JSON |
//! | `time_notes` | readable forms of numeric dates and times |
//! | `record_view` | a record as JSON, truncated to the size that it may have |
//!
//! Partitions are read window by window, each larger than the one before: so the newest records of a busy
//! partition cost little, and the search for a key gets faster. Only those partitions are read on that can
//! still have the next record. After a second no other window is begun, and the response says where the next
//! request continues.

mod collector;
pub mod consumer_offsets;
mod json_object;
mod merge;
pub mod presentation;
pub mod range_reader;
pub mod record_view;
mod request;
mod time_notes;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use tokio::sync::Semaphore;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout, timeout_at};
use vltava_client::{ClientError, Consumer, ConsumerOptions, StartAt};
use vltava_health::permissions::Resource;
use vltava_model::ErrorCode;
use vltava_model::access::AclOperation;

use self::collector::Collector;
use self::merge::{Direction, RecordMerger};
use self::presentation::Presentation;
use self::range_reader::UnreadPartition;
use self::record_view::{RecordView, Room};
use self::request::{RecordsRequest, Start};
use crate::query::Query;
use crate::response::{ApiError, Json};
use crate::sessions::{ApiRequest, BrowserSession};
use crate::topics;

/// Limits concurrent requests, since each may hold some MB of read-ahead data.
pub static READERS: Semaphore = Semaphore::const_new(4);

/// Partitions of one request.
const PARTITIONS_MAX: usize = 100;

/// After this time a request begins no other window.
const READ_TIME: Duration = Duration::from_secs(1);
/// After this time a response leaves the records that are not yet decoded to the next request.
const DECODE_TIME: Duration = Duration::from_secs(1);
/// A response needs at least one record. After this time it has the first one marked as not decoded.
const FIRST_RECORD_TIMEOUT: Duration = Duration::from_secs(6);
/// The limit for a whole request, with its wait for [`READERS`].
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The next window is larger if the last one took less than this.
const QUICK_WINDOW: Duration = Duration::from_millis(250);
/// Offsets of a partition in the first window of the search for a key.
const FIRST_SEARCH_WINDOW: u64 = 2_000;
/// How long leaders may take to look up a timestamp.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Serialize, Default)]
pub struct RecordsResponse {
    records: Vec<RecordView>,
    /// The parameter `at` of the next request; `None` when everything is read.
    more: Option<String>,
    looked_at: u64,
    /// The partition to which Kafka's clients send the key, if only that one was searched.
    key_partition: Option<u32>,
    unread: Vec<UnreadPartition>,
    /// The sum of the partitions' high watermarks: it grows when records are written.
    end: u64,
    /// The parameter `after` of a request for newer records.
    tail: String,
    offsets_left: u64,
}

/// `/api/records?topic=`; see [`RecordsRequest`] and [`Presentation`] for the other parameters.
pub async fn read(
    ApiRequest { session, query }: ApiRequest,
    body: Bytes,
) -> Result<Json<RecordsResponse>, ApiError> {
    let reading = async {
        // The semaphore is never closed.
        let _permit = READERS.acquire().await;
        respond(&session, &query, &body).await
    };
    let slow = |_: Elapsed| {
        let message = "reading the records timed out: choose a single partition, or try again";
        ApiError::from(ClientError::new(ErrorCode::RequestTimedOut, message))
    };
    timeout(REQUEST_TIMEOUT, reading).await.map_err(slow)?.map(Json)
}

/// Offsets of a partition that are yet to be read, from `start` to before `end`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OffsetRange {
    pub start: u64,
    pub end: u64,
}

async fn respond(session: &BrowserSession, query: &Query, body: &[u8]) -> Result<RecordsResponse, ApiError> {
    let request = RecordsRequest::parse(query)?;
    session.require(AclOperation::Read, Resource::Topic(&request.topic)).await?;
    let topic = topics::find(session, &request.topic).await?;
    let presentation = Presentation::parse(session, query, body).await?;
    let (partitions, key_partition) =
        request.partitions(topic.partitions.len(), &presentation.formats.key)?;
    let (mut ranges, mut unread) = (BTreeMap::new(), Vec::new());
    for described in topic.partitions {
        let partition = described.metadata.unwrap_or_default().partition;
        if !partitions.contains(&partition) {
            continue;
        }
        match (described.log_start_offset, described.high_watermark) {
            (Some(start), Some(end)) => _ = ranges.insert(partition, OffsetRange { start, end }),
            _ => unread.push(UnreadPartition {
                partition,
                why: "its leader or its remote store is unavailable".into(),
            }),
        }
    }
    let end = ranges.values().map(|range| range.end).sum();
    if request.limit == 0 {
        return Ok(RecordsResponse { key_partition, unread, end, ..RecordsResponse::default() });
    }
    if ranges.len() > PARTITIONS_MAX {
        let message = format!(
            "{} has {} partitions. Choose one: at most {PARTITIONS_MAX} are read at once.",
            request.topic,
            ranges.len()
        );
        return Err(ApiError::InvalidRequest(message));
    }
    let readable = ranges.clone();
    limit_to_start(session, &request, &mut ranges).await?;
    let mut collector = Collector {
        merger: RecordMerger::new(request.limit, request.direction()),
        presentation: &presentation,
        key: request.key.as_deref(),
        looked_at: 0,
        outage: None,
    };
    read_windows(session, &request, &mut ranges, &mut unread, &mut collector).await?;
    let Collector { mut merger, looked_at, .. } = collector;
    let room = if request.is_whole { Room::WHOLE } else { Room::share_of(request.limit) };
    let records = decode_page(&presentation, &mut merger, room).await;
    // A partition that could not be read keeps its position.
    let mut tail = request.after.clone();
    tail.extend(ranges.keys().map(|partition| (*partition, readable[partition].end)));
    let tail: Vec<String> = tail.iter().map(|(partition, end)| format!("{partition}:{end}")).collect();
    let remaining = merger.remaining(ranges);
    Ok(RecordsResponse {
        records,
        more: request::format_offsets(&remaining, request.direction()),
        looked_at,
        key_partition,
        unread,
        end,
        tail: tail.join(","),
        offsets_left: remaining.values().map(|range| range.end.saturating_sub(range.start)).sum(),
    })
}

/// Decodes the records that were kept, and gives back to the merger those for which there is no time.
async fn decode_page(presentation: &Presentation, merger: &mut RecordMerger, room: Room) -> Vec<RecordView> {
    let begun_at = Instant::now();
    let mut records = presentation.decode(merger.records()).with_deadline(begun_at + FIRST_RECORD_TIMEOUT);
    let mut views = Vec::new();
    let mut next = records.next().await;
    while let Some(decoded) = next {
        views.push(presentation.view(&presentation.decode_internal(decoded), room));
        if begun_at.elapsed() >= FIRST_RECORD_TIMEOUT {
            break;
        }
        tokio::task::yield_now().await;
        next = timeout_at(begun_at + DECODE_TIME, records.next()).await.unwrap_or(None);
    }
    merger.truncate(views.len());
    views
}

/// Cuts off the offsets before the start of the request; behind it when reading backwards.
async fn limit_to_start(
    session: &BrowserSession,
    request: &RecordsRequest,
    ranges: &mut BTreeMap<u32, OffsetRange>,
) -> Result<(), ClientError> {
    if let Some(offsets) = &request.at {
        // Partitions that an earlier request could not read are not tried again.
        ranges.retain(|partition, _| offsets.contains_key(partition));
    }
    let starts = match (&request.at, request.start) {
        (Some(offsets), _) => offsets.clone(),
        (None, Start::Offset(offset)) => ranges.keys().map(|partition| (*partition, offset)).collect(),
        // No leader can be asked.
        (None, Start::Time(_)) if ranges.is_empty() => BTreeMap::new(),
        (None, Start::Time(time)) => look_up(session, request, ranges, time).await?,
        (None, Start::Newest | Start::Oldest) => BTreeMap::new(),
    };
    for (partition, range) in ranges {
        range.start = range.start.max(request.after.get(partition).copied().unwrap_or(0));
        let Some(start) = starts.get(partition) else { continue };
        match request.direction() {
            Direction::Forwards => range.start = (*start).clamp(range.start, range.end.max(range.start)),
            Direction::Backwards => range.end = range.end.min(*start),
        }
    }
    Ok(())
}

/// The offset of each partition's first record with this timestamp or a later one.
async fn look_up(
    session: &BrowserSession,
    request: &RecordsRequest,
    ranges: &BTreeMap<u32, OffsetRange>,
    time: i64,
) -> Result<BTreeMap<u32, u64>, ClientError> {
    let options = ConsumerOptions { default_api_timeout: LOOKUP_TIMEOUT, ..ConsumerOptions::default() };
    // It is not polled: only the positions where it would begin are of interest.
    let mut consumer = Consumer::new(session.client.clone(), options);
    let (topic, start) = (&*request.topic, StartAt::Timestamp(time));
    match ranges.keys().next() {
        Some(only) if ranges.len() == 1 => consumer.assign(topic, *only, start).await?,
        _ => _ = consumer.assign_topic(topic, start).await?,
    }
    let position = |partition: &u32| Some((*partition, consumer.position(topic, *partition)?.get()));
    Ok(ranges.keys().filter_map(position).collect())
}

/// Reads window by window until the limit or [`READ_TIME`] is reached. Removes what was read from `ranges`.
async fn read_windows(
    session: &BrowserSession,
    request: &RecordsRequest,
    ranges: &mut BTreeMap<u32, OffsetRange>,
    unread: &mut Vec<UnreadPartition>,
    collector: &mut Collector<'_>,
) -> Result<(), ClientError> {
    let begun_at = Instant::now();
    let mut size = match request.key {
        Some(_) => FIRST_SEARCH_WINDOW,
        None => (request.limit.div_ceil(ranges.len().max(1)) as u64).max(8),
    };
    while begun_at.elapsed() < READ_TIME {
        let windows: BTreeMap<_, _> = ranges
            .iter_mut()
            .filter(|(partition, _)| collector.merger.needs(**partition))
            .filter_map(|(partition, range)| {
                Some((*partition, range.take_window(size, request.direction())?))
            })
            .collect();
        if windows.is_empty() {
            break;
        }
        collector.merger.begin_round();
        let round_at = Instant::now();
        let failed = range_reader::read(session, &request.topic, windows, collector).await?;
        if let Some(reason) = collector.outage.take() {
            return Err(ClientError::new(
                ErrorCode::NetworkException,
                format!("keys cannot be decoded: {reason}"),
            ));
        }
        for lost in &failed {
            ranges.remove(&lost.partition);
        }
        unread.extend(failed);
        if round_at.elapsed() < QUICK_WINDOW {
            size = size.saturating_mul(4);
        }
    }
    Ok(())
}

impl OffsetRange {
    /// Removes the next window of at most `size` offsets.
    fn take_window(&mut self, size: u64, direction: Direction) -> Option<OffsetRange> {
        if self.start >= self.end {
            return None;
        }
        let size = size.min(self.end - self.start);
        Some(match direction {
            Direction::Forwards => {
                let window = OffsetRange { start: self.start, end: self.start + size };
                self.start = window.end;
                window
            }
            Direction::Backwards => {
                let window = OffsetRange { start: self.end - size, end: self.end };
                self.end = window.start;
                window
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_follow_each_other_from_either_end() {
        let take = |direction| {
            let mut range = OffsetRange { start: 3, end: 10 };
            let windows = std::iter::from_fn(|| range.take_window(5, direction));
            windows.map(|window| (window.start, window.end)).collect::<Vec<_>>()
        };
        assert_eq!(take(Direction::Forwards), [(3, 8), (8, 10)]);
        assert_eq!(take(Direction::Backwards), [(5, 10), (3, 5)]);
    }
}
