//! Sends one record.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use vltava_client::{PartitionIndex, Producer, ProducerOptions, Record, RecordHeader, TopicId};
use vltava_health::permissions::Resource;
use vltava_health::shell::{self, CommandLine};
use vltava_model::access::AclOperation;
use vltava_schemas::{Format, Part};

use super::schema_encoding::{self, SchemaSelection};
use super::{CHANGE_TIMEOUT, Change, Report, counted, schema_check};
use crate::response::ApiError;
use crate::topics::find;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sending {
    topic: String,
    /// `None` leaves the choice to the key, as in Kafka's clients.
    partition: Option<u32>,
    record: Content,
    /// How the text of the key is encoded, such as `long`; `None` for UTF-8.
    key_format: Option<String>,
    value_format: Option<String>,
    /// For the format `registry`.
    #[serde(default)]
    key_schema: SchemaSelection,
    #[serde(default)]
    value_schema: SchemaSelection,
}

/// Also a line of `vltava produce --input json`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Content {
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none", skip_deserializing)]
    key_base64: Option<String>,
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none", skip_deserializing)]
    value_base64: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    headers: Vec<Header>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    key: String,
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
}

impl Content {
    /// Replaces the text of a part with its encoding. Returns a sentence about the schema, if it uses one.
    async fn encode(
        &mut self,
        change: &Change<'_>,
        topic: &str,
        part: Part,
        format: Option<&str>,
        schema: SchemaSelection,
    ) -> Result<Option<String>, ApiError> {
        let (text, base64) = match part {
            Part::Key => (&mut self.key, &mut self.key_base64),
            Part::Value => (&mut self.value, &mut self.value_base64),
        };
        let Some(json) = text.take_if(|_| format == Some(Format::Registry.name())) else {
            *base64 = encode(part.name(), text, format)?;
            return Ok(None);
        };
        let encoded = schema_encoding::encode(change.session, topic, part, schema, &json).await?;
        *base64 = Some(STANDARD.encode(encoded.bytes));
        // Deserializers would prefer a copied header to the new id.
        self.headers.retain(|header| header.key != part.header_name());
        Ok(Some(encoded.note))
    }

    fn to_record(&self, topic: &str) -> Result<Record, ApiError> {
        let header = |it: &Header| {
            bytes(&it.value, &it.value_base64).map(|value| RecordHeader::new(it.key.clone(), value))
        };
        Ok(Record {
            key: bytes(&self.key, &self.key_base64)?,
            value: bytes(&self.value, &self.value_base64)?,
            headers: self.headers.iter().map(header).collect::<Result<_, _>>()?,
            ..Record::new(topic)
        })
    }
}

fn bytes(text: &Option<String>, base64: &Option<String>) -> Result<Option<Bytes>, ApiError> {
    match base64 {
        Some(base64) => Ok(Some(STANDARD.decode(base64).map_err(ApiError::invalid)?.into())),
        None => Ok(text.clone().map(Bytes::from)),
    }
}

/// For a binary format, takes the text and returns its encoding in base64.
fn encode(part: &str, text: &mut Option<String>, format: Option<&str>) -> Result<Option<String>, ApiError> {
    let (Some(typed), Some(name)) = (text.as_deref(), format) else { return Ok(None) };
    match name.parse::<Format>().map_err(ApiError::invalid)? {
        Format::String => Ok(None),
        Format::Json => match serde_json::from_str::<serde::de::IgnoredAny>(typed) {
            Ok(_) => Ok(None),
            Err(error) => Err(ApiError::invalid(format!("The {part} is not valid JSON: {error}."))),
        },
        format => {
            let encoded = format
                .encode(typed.trim())
                .ok_or_else(|| ApiError::invalid(format!("The {part} cannot be encoded as {name}.")))?;
            *text = None;
            Ok(Some(STANDARD.encode(encoded)))
        }
    }
}

pub(super) async fn send(change: &Change<'_>, wanted: Sending) -> Result<Report, ApiError> {
    let Sending {
        topic: name,
        partition,
        record: mut content,
        key_format,
        value_format,
        key_schema,
        value_schema,
    } = wanted;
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
            "There is no partition {partition}: {name} has {has}, numbered from 0."
        )));
    }
    let key_note = content.encode(change, &name, Part::Key, key_format.as_deref(), key_schema).await?;
    let value_note =
        content.encode(change, &name, Part::Value, value_format.as_deref(), value_schema).await?;
    let record = Record {
        topic_id: TopicId::from_slice(&topic.topic_id),
        partition: partition.map(PartitionIndex::new),
        ..content.to_record(&name)?
    };
    let json =
        serde_json::to_string(&content).map_err(|error| ApiError::InvalidRequest(error.to_string()))?;
    let line =
        CommandLine::new("produce").operand(&name).flag("--input json").optional("--partition", partition);
    let command = format!("printf '%s\\n' {} | {}", shell::word(&json), change.command(line));
    let mut report = Report { command, ..Report::default() };
    if change.is_preview {
        let place = match (partition, &record.key) {
            (Some(partition), _) => format!("partition {partition}"),
            (None, Some(_)) => "its key's partition".to_owned(),
            (None, None) => "any partition".to_owned(),
        };
        report.summary = format!("Sends one record to {place} of topic {name}. This cannot be undone.");
        report.summary.extend(key_note.into_iter().chain(value_note).map(|note| format!(" {note}")));
        report.warnings = schema_check::warnings(change.session, &topic, &record).await;
        if record.value.is_none() {
            report.warnings.push(
                "Its value is null, so it is a tombstone: in a compacted topic it deletes its key."
                    .to_owned(),
            );
        }
        return Ok(report);
    }
    let options = ProducerOptions { delivery_timeout: CHANGE_TIMEOUT, ..ProducerOptions::default() };
    let producer = Producer::new(change.session.client.clone(), options);
    let written = producer.send(record).await?.await?;
    let offset = written.offset.map(|offset| format!(", at offset {}", offset.get())).unwrap_or_default();
    report.summary =
        format!("Sent the record to partition {} of topic {name}{offset}.", written.partition.get());
    Ok(report)
}
