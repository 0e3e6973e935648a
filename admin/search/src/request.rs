//! One request to a partition's leader: tried again while leaders change.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vltava_client::{Admin, ClientError, ConsumedRecord, RecordHeader};
use vltava_model::{ErrorCode, Offset, PartitionIndex};
use vltava_proto::v1::{Record, SearchRequest, SearchResponse};

use crate::search::{SearchError, Searcher};

const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub async fn send(
    searcher: &Searcher,
    leader: &Admin,
    request: SearchRequest,
) -> Result<SearchResponse, SearchError> {
    let (began, mut wait) = (Instant::now(), None);
    loop {
        let error = match leader.search(request.clone()).await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };
        let place = format!("partition {} of {}", request.partition, request.topic);
        let is_deleted =
            matches!(error.code(), ErrorCode::UnknownTopicId | ErrorCode::UnknownTopicOrPartition);
        if is_deleted || !error.is_retriable() || began.elapsed() >= searcher.retry_timeout {
            let message = format!("{place}: {}", error.message());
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
