//! Warns before a record without a schema id is sent to a topic whose records have one. The console shows both as JSON,
//! but a schema registry's deserializer fails on such a record, and its consumer stops there.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::timeout;
use vltava_client::{ConsumedRecord, Record};
use vltava_health::permissions::Resource;
use vltava_model::access::AclOperation;
use vltava_proto::v1::TopicDescription;
use vltava_schemas::{Part, SchemaId, schema_id};

use crate::records::range_reader::{self, RecordSink};
use crate::records::{OffsetRange, READERS};
use crate::response::ApiError;
use crate::sessions::BrowserSession;

const SAMPLED_PARTITIONS: usize = 10;
const SAMPLED_OFFSETS: u64 = 20;
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The last schema ids among a topic's newest records.
#[derive(Default)]
struct Sample {
    key: Option<SchemaId>,
    value: Option<SchemaId>,
}

impl RecordSink for Sample {
    async fn take(&mut self, records: Vec<ConsumedRecord>) {
        for ConsumedRecord { key, value, headers, .. } in records {
            self.key = key.and_then(|bytes| schema_id(Part::Key, &bytes, &headers)).or(self.key);
            self.value = value.and_then(|bytes| schema_id(Part::Value, &bytes, &headers)).or(self.value);
        }
    }
}

pub async fn warnings(session: &BrowserSession, topic: &TopicDescription, record: &Record) -> Vec<String> {
    let mut sample = Sample::default();
    let mut warnings = Vec::new();
    let failure = match timeout(SAMPLE_TIMEOUT, read_sample(session, topic, &mut sample)).await {
        Ok(result) => result.err().map(|error| error.to_string()),
        Err(_) => Some("reading them timed out.".to_owned()),
    };
    warnings
        .extend(failure.map(|why| format!("It is unknown whether this topic's records use a schema: {why}")));
    let parts =
        [("key", Part::Key, &record.key, sample.key), ("value", Part::Value, &record.value, sample.value)];
    for (name, part, bytes, usual_id) in parts {
        if let (Some(bytes), Some(id)) = (bytes, usual_id)
            && schema_id(part, bytes, &record.headers).is_none()
        {
            warnings.push(format!(
                "Recent {name}s in this topic appear to use schema {id} of a schema registry, but this {name} is sent \
                 without a schema. Consumers that use the registry will fail on it. Choose the format Registry \
                 to encode it."
            ));
        }
    }
    warnings
}

async fn read_sample(
    session: &BrowserSession,
    topic: &TopicDescription,
    sample: &mut Sample,
) -> Result<(), ApiError> {
    session.require(AclOperation::Read, Resource::Topic(&topic.name)).await?;
    // The semaphore is never closed.
    let _permit = READERS.acquire().await;
    let unread = range_reader::read(session, &topic.name, newest_offsets(topic), sample).await?;
    let is_complete = unread.is_empty() && topic.partitions.iter().all(|it| it.high_watermark.is_some());
    if is_complete { Ok(()) } else { Err(ApiError::Refused("some partitions cannot be read.")) }
}

fn newest_offsets(topic: &TopicDescription) -> BTreeMap<u32, OffsetRange> {
    let ranges = topic.partitions.iter().filter_map(|partition| {
        let end = partition.high_watermark?;
        let start = end.saturating_sub(SAMPLED_OFFSETS).max(partition.log_start_offset?);
        (start < end).then_some((partition.metadata.as_ref()?.partition, OffsetRange { start, end }))
    });
    ranges.take(SAMPLED_PARTITIONS).collect()
}
