//! One request to a partition's leader: tried again while leaders change, and its records decoded.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_client::{Admin, ClientError, ConsumedRecord, RecordHeader};
use vltava_filter::{Counts, Filter, RecordParts};
use vltava_model::batch::NO_TIMESTAMP;
use vltava_model::{ErrorCode, Offset, PartitionIndex};
use vltava_proto::v1::{Record, SearchRequest, SearchResponse};
use vltava_schemas::Decoder;

use crate::search::{SearchError, Searcher, Totals};

const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub async fn send(
    searcher: &Searcher,
    leader: &Admin,
    request: SearchRequest,
) -> Result<SearchResponse, SearchError> {
    let (began, mut wait) = (Instant::now(), None);
    loop {
        let error = match crate::older_brokers::search(leader, &request).await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        let place = format!("partition {} of {}", request.partition, request.topic);
        let is_deleted =
            matches!(error.code(), ErrorCode::UnknownTopicId | ErrorCode::UnknownTopicOrPartition);
        if is_deleted || !error.is_retriable() || began.elapsed() >= searcher.retry_timeout {
            let message = match error.code() {
                ErrorCode::UnsupportedVersion => {
                    format!("{place}: its leader can't search before release 0.3.0")
                }
                _ => format!("{place}: {}", error.message()),
            };
            return Err(ClientError::new(error.code(), message).into());
        }
        wait.get_or_insert_with(|| searcher.client.wait_for(format!("searching {place}"))).because(&error);
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

pub fn consumed(topic: &Arc<str>, partition: u32, record: Record) -> ConsumedRecord {
    ConsumedRecord {
        topic: topic.clone(),
        partition: PartitionIndex::new(partition),
        offset: Offset::new(record.offset),
        timestamp_ms: record.timestamp_ms,
        key: record.key,
        value: record.value,
        headers: record.headers.into_iter().map(|it| RecordHeader { key: it.key, value: it.value }).collect(),
    }
}

fn parts(record: &ConsumedRecord) -> RecordParts<'_, impl Iterator<Item = (&[u8], Option<&[u8]>)> + Clone> {
    RecordParts {
        timestamp_ms: record.timestamp_ms.unwrap_or(NO_TIMESTAMP),
        key: record.key.as_deref(),
        value: record.value.as_deref(),
        headers: record.headers.iter().map(|header| (header.key.as_bytes(), header.value.as_deref())),
    }
}

/// The broker has passed every record that may name a schema, so those are decided here.
pub async fn decode(
    decoder: &Decoder,
    filter: &Filter,
    records: Vec<ConsumedRecord>,
    totals: &mut Totals,
) -> Vec<ConsumedRecord> {
    let (mut hits, mut counts) = (Vec::new(), Counts::default());
    for mut record in records {
        let is_undecided = parts(&record).may_have_schema();
        if is_undecided
            && let Some(why) = decoder.decode(&mut record.key, &mut record.value, &record.headers).await
        {
            totals.not_decoded += 1;
            totals.why_not_decoded.get_or_insert(why);
        }
        if !is_undecided || filter.matches(&parts(&record), &mut counts) {
            hits.push(record);
        }
    }
    totals.values_not_json += counts.values_not_json;
    totals.values_without_field += counts.values_without_field;
    hits
}
