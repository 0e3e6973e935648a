//! The stand-in for `kafka-console-consumer`. It reads the partitions directly, and neither joins a group nor commits.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::Args;
use futures_util::future::try_join_all;
use tokio::time::{Instant, timeout_at};
use vltava_kafka::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use vltava_kafka::messages::fetch_response::PartitionData;
use vltava_kafka_client::{Error, Metadata, OffsetKind, TopicPartition};
use vltava_mirror::{AbortedFilter, AbortedStart};
use vltava_model::batch::{Batch, BatchHeader, NO_TIMESTAMP};
use vltava_model::{ErrorCode, Offset, TopicId};

use super::connection::{Connection, ConnectionArgs, check};
use super::topics::literal_name;
use super::{boolean, unsupported_property};
use crate::consume::record_format::{RecordFormat, RecordView};
use crate::exit::{CliError, CliResult};
use crate::output::{check_write, write_out};
use crate::signals::Signals;
use crate::text::{self, Separator};

const RESET: &str = "auto.offset.reset";
const ISOLATION: &str = "isolation.level";
const FETCH_WAIT_MS: i32 = 200;
const FETCH_BYTES: i32 = 1 << 20;

#[derive(Debug, Args)]
#[command(mut_arg("command_config", |option| option.visible_alias("consumer.config")))]
pub struct ConsumerArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// The topic's name
    #[arg(long, value_parser = literal_name)]
    topic: String,
    /// Start at the earliest offset
    #[arg(long)]
    from_beginning: bool,
    /// Read only this partition
    #[arg(long)]
    partition: Option<i32>,
    /// Stop after this many records
    #[arg(long, value_name = "N")]
    max_messages: Option<u64>,
    /// Stop if no record arrives for this many milliseconds
    #[arg(long, value_name = "MS")]
    timeout_ms: Option<u32>,
    /// read_committed or read_uncommitted (the default)
    #[arg(long, value_name = "LEVEL")]
    isolation_level: Option<String>,
    /// A TLS or SASL setting, auto.offset.reset or isolation.level (repeatable)
    #[arg(long, visible_alias = "consumer-property", value_name = "NAME=VALUE", value_parser = text::pair)]
    command_property: Vec<(String, String)>,
    /// print.key, print.timestamp, print.partition, print.offset, print.headers, key.separator or null.literal
    /// (repeatable)
    #[arg(long, visible_alias = "property", value_name = "NAME=VALUE", value_parser = text::pair)]
    formatter_property: Vec<(String, String)>,
}

struct Consumer {
    connection: Connection,
    args: ConsumerArgs,
    format: RecordFormat,
    is_read_committed: bool,
    /// The next offset of each partition. A partition without one starts at its earliest.
    positions: BTreeMap<i32, Offset>,
    printed: u64,
}

pub async fn run(args: ConsumerArgs) -> CliResult {
    let connection = Connection::new(&args.connection, &args.command_property, &[RESET, ISOLATION])?;
    if connection.properties.get("group.id").is_some() {
        return Err(unsupported_property("group.id"));
    }
    let is_read_committed = match args.isolation_level.as_deref().or(connection.properties.get(ISOLATION)) {
        None | Some("read_uncommitted") => false,
        Some("read_committed") => true,
        Some(_) => {
            return Err(CliError::usage(format!("{ISOLATION} must be read_committed or read_uncommitted")));
        }
    };
    let is_from_beginning = match connection.properties.get(RESET) {
        None | Some("latest") => args.from_beginning,
        Some("earliest") => true,
        Some(_) => return Err(CliError::usage(format!("{RESET} must be earliest or latest"))),
    };
    let format = record_format(&args.formatter_property)?;
    let mut consumer =
        Consumer { connection, args, format, is_read_committed, positions: BTreeMap::new(), printed: 0 };
    let signals = Signals::handle()?;
    let result = tokio::select! {
        result = consumer.consume(is_from_beginning) => result,
        _ = signals.first() => Ok(()),
    };
    eprintln!("Processed a total of {} messages", consumer.printed);
    result
}

fn record_format(properties: &[(String, String)]) -> CliResult<RecordFormat> {
    let mut format = RecordFormat {
        timestamp: false,
        partition: false,
        offset: false,
        headers: false,
        key: false,
        separator: Separator(b"\t".to_vec()),
        null: b"null".to_vec(),
        template: None,
        json: false,
        is_terminal: io::stdout().is_terminal(),
        decoder: None,
    };
    for (name, value) in properties {
        match name.as_str() {
            "print.timestamp" => format.timestamp = boolean(name, value)?,
            "print.partition" => format.partition = boolean(name, value)?,
            "print.offset" => format.offset = boolean(name, value)?,
            "print.headers" => format.headers = boolean(name, value)?,
            "print.key" => format.key = boolean(name, value)?,
            "print.value" if boolean(name, value)? => {}
            "key.separator" => format.separator = Separator(value.clone().into()),
            "null.literal" => format.null = value.clone().into(),
            _ => return Err(unsupported_property(name)),
        }
    }
    Ok(format)
}

impl Consumer {
    async fn consume(&mut self, is_from_beginning: bool) -> CliResult {
        let idle_limit = self.args.timeout_ms.map(|milliseconds| Duration::from_millis(milliseconds.into()));
        let next_deadline = || idle_limit.map(|limit| Instant::now() + limit);
        let mut deadline = next_deadline();
        // An unreachable cluster is a failure, unlike a topic without records.
        self.connection.timeout = idle_limit.unwrap_or(self.connection.timeout);
        self.connection.brokers().await?;
        if !is_from_beginning {
            self.positions = self.connection.retry(|| self.end_offsets()).await?;
        }
        // From here on only `--timeout-ms` ends the wait, also for a topic that does not exist yet.
        self.connection.timeout = Duration::from_secs(u32::MAX.into());
        while !self.is_complete() {
            let fetch = self.connection.retry(|| self.fetch());
            let fetched = match deadline {
                None => fetch.await?,
                Some(deadline) => match timeout_at(deadline, fetch).await {
                    Ok(fetched) => fetched?,
                    Err(_) => break,
                },
            };
            let printed_before = self.printed;
            fetched.into_iter().try_for_each(|data| self.print(data))?;
            if self.printed > printed_before {
                deadline = next_deadline();
            }
        }
        Ok(())
    }

    fn is_complete(&self) -> bool {
        self.args.max_messages.is_some_and(|limit| self.printed >= limit)
    }

    fn partitions(&self, metadata: &Metadata) -> Vec<TopicPartition> {
        match self.args.partition {
            Some(partition) => vec![TopicPartition { topic: self.args.topic.clone(), partition }],
            None => metadata.partitions_of(&self.args.topic),
        }
    }

    async fn offsets(
        &self,
        metadata: &Metadata,
        partitions: &[TopicPartition],
        kind: OffsetKind,
    ) -> Result<BTreeMap<i32, Offset>, Error> {
        let offsets = self.connection.cluster.list_offsets(metadata, partitions, kind).await;
        offsets.into_iter().map(|(key, offset)| Ok((key.partition, offset?))).collect()
    }

    /// Empty for a topic that does not exist yet, so that none of its records is skipped.
    async fn end_offsets(&self) -> Result<BTreeMap<i32, Offset>, Error> {
        let kind = if self.is_read_committed { OffsetKind::LastStable } else { OffsetKind::HighWatermark };
        match self.connection.topic_metadata(&self.args.topic).await {
            Ok(metadata) => self.offsets(&metadata, &self.partitions(&metadata), kind).await,
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(BTreeMap::new()),
            Err(error) => Err(error),
        }
    }

    /// Fetches once from every leader.
    async fn fetch(&self) -> Result<Vec<PartitionData>, Error> {
        let topic = &self.args.topic;
        let metadata = self.connection.topic_metadata(topic).await?;
        let mut new_partitions = self.partitions(&metadata);
        new_partitions.retain(|key| !self.positions.contains_key(&key.partition));
        let starts = self.offsets(&metadata, &new_partitions, OffsetKind::LogStart).await?;
        let mut by_leader = BTreeMap::<&str, Vec<FetchPartition>>::new();
        for (&partition, offset) in self.positions.iter().chain(&starts) {
            by_leader.entry(metadata.leader_address(topic, partition)?).or_default().push(FetchPartition {
                partition,
                fetch_offset: offset.to_wire(),
                partition_max_bytes: FETCH_BYTES,
                ..Default::default()
            });
        }
        let topic_id = metadata.topic(topic)?.id.map(TopicId::to_bytes).unwrap_or_default();
        let fetches = by_leader.into_iter().map(|(leader, partitions)| async move {
            let request = FetchRequest {
                max_wait_ms: FETCH_WAIT_MS,
                min_bytes: 1,
                max_bytes: 4 * FETCH_BYTES,
                isolation_level: self.is_read_committed.into(),
                topics: vec![FetchTopic { topic: topic.clone(), topic_id, partitions }],
                ..Default::default()
            };
            let response = self.connection.cluster.call(leader, &request).await?;
            check(response.error_code, topic, None).map(|()| response.responses)
        });
        let responses = try_join_all(fetches).await?.into_iter().flatten();
        let partitions: Vec<_> = responses.flat_map(|response| response.partitions).collect();
        for data in partitions.iter().filter(|data| data.error_code != ErrorCode::OffsetOutOfRange.number()) {
            check(data.error_code, topic, None)?;
        }
        Ok(partitions)
    }

    fn print(&mut self, data: PartitionData) -> CliResult {
        let partition = data.partition_index;
        if data.error_code == ErrorCode::OffsetOutOfRange.number() {
            self.positions.remove(&partition);
            return Ok(());
        }
        let aborted = data.aborted_transactions.into_iter().flatten();
        let mut aborted = AbortedFilter::new(
            aborted.map(|it| AbortedStart { producer_id: it.producer_id, first_offset: it.first_offset }),
        );
        let mut bytes = data.records.unwrap_or_default();
        // A response may end in the middle of a batch.
        while let Some(header) = BatchHeader::peek(&bytes).map_err(CliError::failed)?
            && header.length <= bytes.len()
        {
            let batch = Batch::parse(bytes.split_to(header.length)).map_err(CliError::failed)?;
            let position = self.positions.insert(partition, header.end_offset());
            let position = position.or(Offset::from_wire(data.log_start_offset)).unwrap_or_default();
            let is_aborted = self.is_read_committed && aborted.is_aborted(&batch);
            if !is_aborted && !header.is_control {
                self.print_batch(partition, position, &batch)?;
            }
        }
        Ok(())
    }

    fn print_batch(&mut self, partition: i32, position: Offset, batch: &Batch) -> CliResult {
        let mut text = Vec::new();
        for record in batch.records().map_err(CliError::failed)? {
            let record = record.map_err(CliError::failed)?;
            if record.offset < position || self.is_complete() {
                continue;
            }
            let view = RecordView {
                topic: &self.args.topic,
                partition: partition.cast_unsigned(),
                offset: record.offset.get(),
                timestamp_ms: (record.timestamp_ms != NO_TIMESTAMP).then_some(record.timestamp_ms),
                key: record.key.as_deref(),
                value: record.value.as_deref(),
                headers: &record.headers,
            };
            check_write(self.format.print(&mut text, &view))?;
            self.printed += 1;
        }
        write_out(&text)
    }
}
