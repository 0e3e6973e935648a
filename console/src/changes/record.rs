//! Sends one record.

use serde::{Deserialize, Serialize};
use vltava_client::{PartitionIndex, Producer, ProducerOptions, Record, RecordHeader, TopicId};
use vltava_health::permissions::Resource;
use vltava_health::shell::{self, CommandLine};
use vltava_model::access::AclOperation;

use super::{CHANGE_TIMEOUT, Change, Report, counted};
use crate::response::ApiError;
use crate::topics::find;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sending {
    topic: String,
    /// `None` leaves the choice to the key, as in Kafka's clients.
    partition: Option<u32>,
    record: Content,
}

/// Also a line of `vltava produce --input json`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Content {
    key: Option<String>,
    value: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    headers: Vec<Header>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    key: String,
    value: String,
}

pub(super) async fn send(change: &Change<'_>, wanted: Sending) -> Result<Report, ApiError> {
    let Sending { topic: name, partition, record: content } = wanted;
    change.require(AclOperation::Write, Resource::Topic(&name)).await?;
    // Also keeps the record from creating a topic.
    let topic = find(change.session, &name).await?;
    if topic.internal {
        return Err(ApiError::InvalidRequest(format!("Topic {name} is internal: only brokers write to it.")));
    }
    let partitions = topic.partitions.len();
    if let Some(partition) = partition.filter(|partition| *partition as usize >= partitions) {
        let has = counted(partitions as u64, "partition");
        return Err(ApiError::InvalidRequest(format!(
            "There is no partition {partition}: {name} has {has}, from 0."
        )));
    }
    let json =
        serde_json::to_string(&content).map_err(|error| ApiError::InvalidRequest(error.to_string()))?;
    let line =
        CommandLine::new("produce").operand(&name).flag("--input json").optional("--partition", partition);
    let command = format!("printf '%s\\n' {} | {}", shell::word(&json), change.command(line));
    let mut report = Report { command, ..Report::default() };
    if change.is_preview {
        let place = match (partition, &content.key) {
            (Some(partition), _) => format!("partition {partition}"),
            (None, Some(_)) => "its key's partition".to_owned(),
            (None, None) => "any partition".to_owned(),
        };
        report.summary = format!("Sends one record to {place} of topic {name}. It can't be taken back.");
        if content.value.is_none() {
            report.warnings.push("Its value is null: in a compacted topic it deletes its key.".to_owned());
        }
        return Ok(report);
    }
    let header = |Header { key, value }| RecordHeader::new(key, Some(value.into()));
    let record = Record {
        topic_id: TopicId::from_slice(&topic.topic_id),
        partition: partition.map(PartitionIndex::new),
        key: content.key.map(Into::into),
        value: content.value.map(Into::into),
        headers: content.headers.into_iter().map(header).collect(),
        ..Record::new(&name)
    };
    let options = ProducerOptions { delivery_timeout: CHANGE_TIMEOUT, ..ProducerOptions::default() };
    let producer = Producer::new(change.session.client.clone(), options);
    let written = producer.send(record).await?.await?;
    let offset = written.offset.map(|offset| format!(", at offset {}", offset.get())).unwrap_or_default();
    report.summary =
        format!("Sent the record to partition {} of topic {name}{offset}.", written.partition.get());
    Ok(report)
}
