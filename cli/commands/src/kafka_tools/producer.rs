//! The stand-in for `kafka-console-producer`: an idempotent producer with one request in flight.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::AsFd;

use chrono::Utc;
use clap::Args;
use vltava_kafka::messages::init_producer_id_request::InitProducerIdRequest;
use vltava_kafka::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use vltava_kafka_client::Error;
use vltava_model::batch::{BatchBuilder, Compression, ProducerStamp, record_len_bound};
use vltava_model::key_hash::partition_of_key;
use vltava_model::{ProducerEpoch, ProducerId, Sequence, TopicId};

use super::connection::{Connection, ConnectionArgs, check};
use super::topics::literal_name;
use super::{boolean, unsupported_property};
use crate::exit::{CliError, CliResult};
use crate::produce::line_format::LineFormat;
use crate::produce::line_reader::{LineKind, LineReader};
use crate::text::{self, Separator};

/// Well below the default of `max.message.bytes`. Only a single record makes a larger batch.
const BATCH_BYTES: usize = 64 << 10;
const REQUEST_TIMEOUT_MS: i32 = 25_000;

#[derive(Debug, Args)]
#[command(mut_arg("command_config", |option| option.visible_alias("producer.config")))]
pub struct ProducerArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// The topic's name
    #[arg(long, value_parser = literal_name)]
    topic: String,
    /// A TLS or SASL setting (repeatable)
    #[arg(long, visible_alias = "producer-property", value_name = "NAME=VALUE", value_parser = text::pair)]
    command_property: Vec<(String, String)>,
    /// parse.key, key.separator, parse.headers, headers.delimiter or null.marker (repeatable)
    #[arg(long, visible_alias = "property", value_name = "NAME=VALUE", value_parser = text::pair)]
    reader_property: Vec<(String, String)>,
}

pub async fn run(args: ProducerArgs) -> CliResult {
    let format = line_format(&args.reader_property)?;
    let connection = Connection::new(&args.connection, &args.command_property, &[])?;
    let mut producer = Producer::start(connection, args.topic).await?;
    let input_error = |error| CliError::failed(format!("standard input: {error}"));
    let input = io::stdin().as_fd().try_clone_to_owned().map_err(input_error)?;
    let mut input = LineReader::start(File::from(input), LineKind::Text);
    let mut line_number = 0_u64;
    while let Some(block) = input.next().await {
        let keyless_partition = rand::random_range(0..producer.partition_count);
        for line in block.map_err(input_error)?.lines {
            line_number += 1;
            let record = match format.parse(&line) {
                Ok(Some(record)) => record,
                Ok(None) => continue,
                Err(reason) => {
                    producer.flush().await?;
                    return Err(CliError::failed(format!("line {line_number} {reason}")));
                }
            };
            let key = record.key.as_deref();
            let value = record.value.as_deref();
            let partition =
                key.map_or(keyless_partition, |key| partition_of_key(key, producer.partition_count).get());
            let batch =
                producer.batch_with_room(partition, record_len_bound(key, value, &record.headers)).await?;
            batch
                .append(Utc::now().timestamp_millis(), key, value, &record.headers)
                .map_err(CliError::failed)?;
        }
        producer.flush().await?;
    }
    Ok(())
}

fn line_format(properties: &[(String, String)]) -> CliResult<LineFormat> {
    let mut has_key = false;
    let mut has_headers = false;
    let mut key_separator = Separator(b"\t".to_vec());
    let mut headers_separator = key_separator.clone();
    let mut null_marker = None;
    for (name, value) in properties {
        match name.as_str() {
            "key.separator" | "headers.delimiter" if value.is_empty() => {
                return Err(CliError::usage(format!("{name} must not be empty")));
            }
            "parse.key" => has_key = boolean(name, value)?,
            "parse.headers" => has_headers = boolean(name, value)?,
            "key.separator" => key_separator = Separator(value.clone().into()),
            "headers.delimiter" => headers_separator = Separator(value.clone().into()),
            "null.marker" => null_marker = Some(value.clone().into()),
            _ => return Err(unsupported_property(name)),
        }
    }
    Ok(LineFormat {
        key_separator: has_key.then_some(key_separator),
        headers_separator: has_headers.then_some(headers_separator),
        null_marker,
        ..LineFormat::default()
    })
}

struct Producer {
    connection: Connection,
    topic: String,
    partition_count: u32,
    id: ProducerId,
    epoch: ProducerEpoch,
    next_sequences: BTreeMap<u32, Sequence>,
    batches: BTreeMap<u32, BatchBuilder>,
}

impl Producer {
    async fn start(connection: Connection, topic: String) -> CliResult<Self> {
        let metadata = connection.retry(|| connection.topic_metadata(&topic)).await?;
        let partition_count = metadata.partitions_of(&topic).len().try_into().map_err(CliError::failed)?;
        let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
        let attempt = || async {
            let response = connection.cluster.call_any(&request).await?;
            Error::check(response.error_code, "a producer id").map(|()| response)
        };
        let response = connection.retry(attempt).await?;
        Ok(Self {
            connection,
            topic,
            partition_count,
            id: ProducerId::new(response.producer_id.cast_unsigned()),
            epoch: ProducerEpoch::new(response.producer_epoch.cast_unsigned()),
            next_sequences: BTreeMap::new(),
            batches: BTreeMap::new(),
        })
    }

    async fn batch_with_room(&mut self, partition: u32, bytes: usize) -> CliResult<&mut BatchBuilder> {
        if self
            .batches
            .get(&partition)
            .is_some_and(|batch| batch.encoded_len_estimate() + bytes > BATCH_BYTES)
        {
            self.flush().await?;
        }
        Ok(self.batches.entry(partition).or_insert_with(|| BatchBuilder::new(Compression::None)))
    }

    async fn flush(&mut self) -> CliResult {
        while let Some((partition, batch)) = self.batches.pop_first() {
            let sequence = self.next_sequences.entry(partition).or_default();
            let stamp = ProducerStamp { id: self.id, epoch: self.epoch, base_sequence: *sequence };
            *sequence = sequence.advance(batch.record_count());
            let data = PartitionProduceData {
                index: partition.cast_signed(),
                records: Some(batch.producer(stamp).build()),
            };
            self.connection.retry(|| self.send(data.clone())).await?;
        }
        Ok(())
    }

    async fn send(&self, data: PartitionProduceData) -> Result<(), Error> {
        let metadata = self.connection.topic_metadata(&self.topic).await?;
        let leader = metadata.leader_address(&self.topic, data.index)?;
        let topic = TopicProduceData {
            name: self.topic.clone(),
            topic_id: metadata.topic(&self.topic)?.id.map(TopicId::to_bytes).unwrap_or_default(),
            partition_data: vec![data],
        };
        let request = ProduceRequest {
            transactional_id: None,
            acks: -1,
            timeout_ms: REQUEST_TIMEOUT_MS,
            topic_data: vec![topic],
        };
        let response = self.connection.cluster.call(leader, &request).await?;
        match response.responses.first().and_then(|topic| topic.partition_responses.first()) {
            Some(result) => check(result.error_code, &self.topic, result.error_message.as_deref()),
            None => {
                Err(Error::Malformed { address: leader.into(), reason: "Produce omits the partition".into() })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_separator_applies_only_with_parse_key() {
        let key = |properties: &[&str]| {
            let properties: Vec<_> = properties.iter().map(|it| text::pair(it).unwrap()).collect();
            let format = line_format(&properties).map_err(|error| error.to_string())?;
            format.parse(&"a:b\tc".into()).map(|record| record.unwrap().key)
        };
        assert_eq!(key(&["key.separator=:"]), Ok(None));
        assert_eq!(key(&["parse.key=True"]), Ok(Some("a:b".into())));
        assert_eq!(key(&["key.separator=:", "parse.key=true"]), Ok(Some("a".into())));
        assert!(key(&["key.separator="]).is_err());
        assert!(key(&["ignore.error=true"]).unwrap_err().contains("ignore.error"));
    }
}
