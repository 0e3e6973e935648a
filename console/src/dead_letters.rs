//! The dead letters of a share group that are neither redriven nor discarded, and one of them with its record.

use std::time::Duration;

use serde::Serialize;
use tokio::time::Instant;
use vltava_client::{ConsumedRecord, DeadLetterScan, ErrorCode, Offset, PartitionIndex, RecordHeader};
use vltava_health::permissions::Resource;
use vltava_model::access::AclOperation;
use vltava_model::configs::share::DEAD_LETTER_TOPIC;
use vltava_proto::v1::{
    ConfigResource, ConfigTarget, DeadLetter, DeadLetterFilter, DeadLetterRange, DescribeDeadLettersResponse,
};

use crate::list::{Cell, Columns, Page, page};
use crate::records::presentation::Presentation;
use crate::records::record_view::{RecordView, Room};
use crate::response::{ApiError, Json};
use crate::sessions::{ApiRequest, BrowserSession};

/// The list is read again and again while it is shown.
const LISTED_MAX: usize = 1_000;
const LIST_TIME: Duration = Duration::from_secs(2);
/// Bytes of a key in the list.
const KEY_BYTES: usize = 200;

#[derive(Serialize, Debug)]
pub struct DeadLetterRow {
    /// `PARTITION:OFFSET` in the dead-letter topic.
    id: String,
    timestamp_ms: i64,
    topic: String,
    partition: u32,
    offset: u64,
    /// Its beginning, as text.
    key: Option<String>,
    attempts: u32,
    reason: String,
}

const COLUMNS: Columns<DeadLetterRow> = &[
    ("id", |row| Cell::Text(&row.id)),
    ("timestamp_ms", |row| Cell::Number(row.timestamp_ms.try_into().ok())),
    ("topic", |row| Cell::Text(&row.topic)),
    ("key", |row| Cell::Text(row.key.as_deref().unwrap_or_default())),
    ("attempts", |row| Cell::Number(Some(row.attempts.into()))),
    ("reason", |row| Cell::Text(&row.reason)),
];

#[derive(Serialize, Debug)]
pub struct DeadLettersAbout {
    /// `None` if the group has none.
    dead_letter_topic: Option<String>,
}

#[derive(Serialize, Debug)]
pub struct DeadLetterDetails {
    #[serde(flatten)]
    row: DeadLetterRow,
    record: Option<RecordView>,
    /// Why there is none.
    record_error: Option<String>,
}

impl DeadLetterRow {
    fn new(partition: u32, letter: &DeadLetter) -> Self {
        let key = letter.record.as_ref().and_then(|record| record.key.as_deref());
        Self {
            id: format!("{partition}:{}", letter.offset),
            timestamp_ms: letter.timestamp_ms,
            topic: letter.source_topic.clone(),
            partition: letter.source_partition,
            offset: letter.source_offset,
            key: key.map(|key| String::from_utf8_lossy(&key[..key.len().min(KEY_BYTES)]).into_owned()),
            attempts: letter.delivery_count,
            reason: letter.reason.clone(),
        }
    }
}

async fn describe(session: &BrowserSession, group: &str) -> Result<DescribeDeadLettersResponse, ApiError> {
    session.require(AclOperation::Describe, Resource::Group(group)).await?;
    let described = session.admin.describe_dead_letters(group).await;
    if described.as_ref().is_err_and(|error| error.code() == ErrorCode::TopicAuthorizationFailed) {
        require_topic(session, group).await?;
    }
    Ok(described?)
}

/// Finds the command that lets the user read the dead-letter topic. Its name is one of the group's configs.
async fn require_topic(session: &BrowserSession, group: &str) -> Result<(), ApiError> {
    session.require(AclOperation::DescribeConfigs, Resource::Group(group)).await?;
    let target = ConfigTarget { resource: ConfigResource::Group.into(), name: group.to_owned() };
    let mut entries =
        session.admin.describe_configs(vec![target]).await?.into_iter().flat_map(|it| it.entries);
    match entries.find(|entry| entry.name == DEAD_LETTER_TOPIC.name()) {
        Some(topic) => session.require(AclOperation::Read, Resource::Topic(&topic.value)).await,
        None => Ok(()),
    }
}

/// The range of one dead letter, if the topic has its offset.
pub fn range_of(ranges: &[DeadLetterRange], id: &str) -> Result<Option<DeadLetterRange>, ApiError> {
    let parsed =
        id.split_once(':').and_then(|(partition, offset)| partition.parse().ok().zip(offset.parse().ok()));
    let (partition, offset): (u32, u64) =
        parsed.ok_or_else(|| ApiError::InvalidRequest(format!("`{id}` is not the id of a dead letter")))?;
    let mut of_partition =
        ranges.iter().filter(|range| range.partition.as_ref().is_some_and(|it| it.partition == partition));
    let range = of_partition.find(|range| (range.start_offset..range.end_offset).contains(&offset));
    Ok(range.map(|range| DeadLetterRange { start_offset: offset, end_offset: offset + 1, ..range.clone() }))
}

/// `/api/dead-letters?name=`.
pub async fn list(
    ApiRequest { session, query }: ApiRequest,
) -> Result<Json<Page<DeadLetterRow, DeadLettersAbout>>, ApiError> {
    let described = describe(&session, query.required("name")?).await?;
    let mut scan = DeadLetterScan::new(session.admin.clone(), described.ranges, DeadLetterFilter::default())
        .with_records();
    let (mut rows, deadline) = (Vec::new(), Instant::now() + LIST_TIME);
    while rows.len() < LISTED_MAX
        && Instant::now() < deadline
        && let Some((partition, letters)) = scan.next(LISTED_MAX - rows.len()).await?
    {
        rows.extend(letters.iter().map(|letter| DeadLetterRow::new(partition.partition, letter)));
    }
    let incomplete = (scan.offsets_left() > 0).then(|| {
        format!(
            "Only the first dead letters are listed; there may be {} more. Redrive and Discard also apply to those.",
            scan.offsets_left()
        )
    });
    let about = DeadLettersAbout { dead_letter_topic: Some(described.topic).filter(|name| !name.is_empty()) };
    Ok(Json(page(rows, COLUMNS, &query)?.with_incomplete(incomplete).with_about(about)))
}

/// `/api/dead-letter?name=&id=`.
pub async fn show(ApiRequest { session, query }: ApiRequest) -> Result<Json<DeadLetterDetails>, ApiError> {
    let (described, id) = (describe(&session, query.required("name")?).await?, query.required("id")?);
    let ranges = range_of(&described.ranges, id)?.into_iter().collect();
    let mut scan =
        DeadLetterScan::new(session.admin.clone(), ranges, DeadLetterFilter::default()).with_records();
    let found = scan.next(1).await?.and_then(|(partition, mut letters)| Some((partition, letters.pop()?)));
    let (partition, letter) = found.ok_or_else(|| {
        let message = format!("the group has no dead letter {id}: it was redriven, discarded or deleted");
        vltava_client::ClientError::new(ErrorCode::ResourceNotFound, message)
    })?;
    let row = DeadLetterRow::new(partition.partition, &letter);
    let record = letter.record.map(|record| ConsumedRecord {
        topic: row.topic.as_str().into(),
        partition: PartitionIndex::new(row.partition),
        offset: Offset::new(row.offset),
        timestamp_ms: record.timestamp_ms,
        key: record.key,
        value: record.value,
        headers: record
            .headers
            .into_iter()
            .map(|header| RecordHeader::new(header.key, header.value))
            .collect(),
    });
    let presentation = Presentation::automatic(&session).await?;
    let decoded = presentation.decode(Vec::from_iter(record)).next().await;
    let record = decoded.map(|decoded| presentation.view(&decoded, Room::share_of(1)));
    Ok(Json(DeadLetterDetails { row, record, record_error: letter.record_error.map(|error| error.message) }))
}
