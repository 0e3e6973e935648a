//! `vltava produce`: writes each line of standard input as a record.

mod delivery_counter;
mod encoding;
mod json_record;
mod kcat_record;
pub mod line_format;
pub mod line_reader;
mod producer_args;
mod record_parts;
mod serialization;

use std::fs::File;
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use clap::{Args, ValueEnum};
use tokio::time::{Instant, sleep_until};
use vltava_client::{Producer, ProducerOptions, Record};
use vltava_model::PartitionIndex;
use vltava_model::batch::RecordHeader;

use self::delivery_counter::DeliveryCounter;
use self::line_format::LineFormat;
use self::line_reader::{LineKind, LineReader};
pub use self::producer_args::{Acks, ProducerArgs};
use self::record_parts::RecordParts;
use self::serialization::{SerializationArgs, Serializer};
use crate::client;
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::output::{self, Format};
use crate::schedule_warnings;
use crate::signals::Signals;
use crate::text::{self, Separator};

/// Write records: each line of standard input is one
#[derive(Args, Debug)]
#[command(
    long_about = "\
Produces one record per line of standard input. Byte order marks and Windows line endings are removed, \
UTF-16 is converted to UTF-8, and all other bytes are sent unchanged. At the end of the input, the command \
waits for all acknowledgements and prints the record count on standard error. Ctrl-C or SIGTERM flushes \
the records already read and exits; a second signal exits immediately. If a record cannot be written, the \
command stops reading, waits for in-flight records and exits with code 1.",
    after_help = "\
Examples:
  echo 'hello' | vltava produce orders
  vltava produce orders < a-million-lines.txt
  vltava produce orders --input whole --file order.json
  vltava produce orders --key-separator :  <<< 'customer7:two pairs of boots'
  vltava produce orders --key customer7  <<< 'two pairs of boots'
  vltava produce orders --headers-separator '\\t' --key-separator :  <<< $'trace:42\\tkey:value'
  vltava produce orders --partition 0 --acks 1 --compression zstd --batch-size 256KiB --linger-ms 20 --file lines.txt

  JSON as Avro or Protobuf, with the latest schema of the subject orders-value:
  vltava produce orders --value-format registry < orders.jsonl

  a tombstone, which deletes the key in a compacted topic:
  vltava produce orders --key customer7 --null-marker NULL  <<< NULL

  copy a topic, including keys, headers, timestamps, tombstones and binary data:
  vltava consume orders --from-beginning --to-end --output json | vltava produce copy --input json"
)]
pub struct ProduceArgs {
    /// Topic name
    topic: String,

    /// Read this file instead of standard input
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,

    /// Input format
    #[arg(long, value_enum, default_value_t, value_name = "KIND")]
    input: InputKind,

    /// Write to this partition instead of partitioning by key or in rotation
    #[arg(long, value_name = "P")]
    partition: Option<u32>,

    /// Write to the partition given in each JSON line
    #[arg(long, conflicts_with = "partition")]
    keep_partitions: bool,

    /// Required acknowledgements
    #[arg(long, value_enum, default_value_t)]
    acks: Acks,

    /// Give every record this key
    #[arg(long, value_name = "TEXT", conflicts_with = "key_separator")]
    key: Option<String>,

    /// Separator between key and value; by default the whole line is the value
    #[arg(long, value_name = "TEXT", value_parser = text::separator)]
    key_separator: Option<Separator>,

    /// Separator between the headers (KEY:VALUE,KEY:VALUE) and the rest of the line
    #[arg(long, value_name = "TEXT", value_parser = text::separator)]
    headers_separator: Option<Separator>,

    /// Add this header to every record (repeatable)
    #[arg(long = "header", value_name = "KEY=VALUE", value_parser = text::header)]
    headers: Vec<(String, String)>,

    /// Treat keys, values and header values equal to this text as null; '' matches empty ones
    #[arg(long, value_name = "TEXT")]
    null_marker: Option<String>,

    #[command(flatten)]
    batching: ProducerArgs,

    #[command(flatten)]
    serialization: Box<SerializationArgs>,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, ValueEnum)]
pub enum InputKind {
    /// Lines of text, with encoding and line endings normalized
    #[default]
    Text,
    /// The exact bytes of each line
    Bytes,
    /// A record in JSON, as `vltava consume --output json` or `kcat -J` writes it
    Json,
    /// The exact bytes of the whole input, as one record
    Whole,
}

impl ProduceArgs {
    fn check(&self) -> CliResult {
        let separators = self.key_separator.is_some() || self.headers_separator.is_some();
        match self.input {
            InputKind::Json if separators || self.null_marker.is_some() => Err(CliError::usage(
                "--input json already defines keys, values, headers and nulls: leave out --key-separator, \
                 --headers-separator and --null-marker",
            )),
            InputKind::Text | InputKind::Bytes | InputKind::Whole if self.keep_partitions => {
                Err(CliError::usage("--keep-partitions needs --input json: other lines name no partition"))
            }
            _ => Ok(()),
        }
    }

    fn line_format(&self) -> LineFormat {
        let headers = self.headers.iter();
        LineFormat {
            json: self.input == InputKind::Json,
            headers_separator: self.headers_separator.clone(),
            key_separator: self.key_separator.clone(),
            null_marker: self.null_marker.clone().map(Bytes::from),
            constant_key: self.key.clone().map(Bytes::from),
            constant_headers: headers
                .map(|(key, value)| RecordHeader::new(key.clone(), Some(value.clone().into())))
                .collect(),
        }
    }

    fn record(&self, parts: RecordParts) -> Record {
        for header in &parts.headers {
            let value = header.value.as_deref().unwrap_or_default();
            if let Some(warning) = vltava_schedule::implausible_header_warning(header.key.as_bytes(), value) {
                crate::times::warn_once(&warning);
            }
        }
        let partition = self.partition.or(parts.partition.filter(|_| self.keep_partitions));
        Record {
            topic_id: None,
            topic: self.topic.clone(),
            partition: partition.map(PartitionIndex::new),
            key: parts.key,
            value: parts.value,
            headers: parts.headers,
            timestamp_ms: parts.timestamp_ms,
        }
    }
}

pub async fn run(args: ProduceArgs, context: &Context) -> CliResult {
    args.check()?;
    let signals = Signals::handle()?;
    let (file, length) = open(args.file.as_ref())?;
    let client = client::connect(context)?;
    tokio::select! {
        // Reports an unknown topic at once, instead of after the first line.
        topic = client.topic(&args.topic) => drop(topic?),
        // Nothing was read yet.
        signal = signals.first() => signal.exit(),
    }
    let serializers = tokio::select! {
        serializers = Box::pin(args.serialization.serializers(&args.topic, context)) => serializers?,
        signal = signals.first() => signal.exit(),
    };
    schedule_warnings::ignored_headers(
        &client::admin_of(client.clone(), context),
        &args.topic,
        &args.headers,
    )
    .await;
    if args.file.is_none() && io::stdin().is_terminal() {
        let unit = if args.input == InputKind::Whole { "The whole input" } else { "A line" };
        eprintln!("{unit} is a record; Ctrl-D ends.");
    }
    let options =
        ProducerOptions { linger: args.batching.backlog_linger(), ..args.batching.options(args.acks) };
    let producer = args.batching.producer(client, client::limit_timeouts(context, options));
    let kind = match args.input {
        InputKind::Text | InputKind::Json => LineKind::Text,
        InputKind::Bytes => LineKind::Bytes,
        InputKind::Whole => LineKind::Whole,
    };
    let input = LineReader::start(file, kind);
    let counter = Arc::new(DeliveryCounter::new(length));
    let all = async {
        let ended = send_all(&args, &serializers, &producer, input, &counter, &signals).await;
        producer.flush().await;
        ended
    };
    let ended = tokio::select! {
        ended = all => ended,
        signal = signals.second() => Err(CliError::failed(format!(
            "ended by a second {} before every record was acknowledged: unacknowledged records may have been written",
            signal.name()
        ))),
    };
    let summary = counter.finish();
    eprintln!("{}", summary.sentence());
    if context.format == Format::Json {
        output::print(Format::Json, &summary, |_| String::new())?;
    }
    ended?;
    match counter.failure() {
        None => Ok(()),
        Some(error) => Err(serialization::delivery_error(error)),
    }
}

/// Sends every line. Ends early when a record fails; after a signal it still sends the lines that were read.
async fn send_all(
    args: &ProduceArgs,
    serializers: &[Serializer],
    producer: &Producer,
    mut input: LineReader,
    counter: &Arc<DeliveryCounter>,
    signals: &Signals,
) -> CliResult {
    let format = args.line_format();
    let (mut number, mut left_out, mut is_stopped) = (0_u64, 0_u64, false);
    let mut send_at = None;
    loop {
        let block = tokio::select! {
            // Batches are cut short only if no input is at hand.
            biased;
            signal = signals.first(), if !is_stopped => {
                is_stopped = true;
                input.stop();
                counter.print(&format!("{}: writing what was read; a second one does not wait for that", signal.name()));
                continue;
            }
            () = counter.wait_for_failure() => None,
            block = input.next() => block,
            () = sleep_until(send_at.unwrap_or_else(Instant::now)), if send_at.is_some() => {
                send_at = None;
                producer.send_buffered();
                continue;
            }
        };
        send_at.get_or_insert_with(|| Instant::now() + args.batching.linger());
        let Some(block) = block else { break };
        let block = block.map_err(|error| {
            CliError::failed(format!("the input cannot be read after line {number}: {error}"))
        })?;
        if let Some(note) = &block.note {
            counter.print(note);
        }
        let mut records = Vec::from_iter(block.lines.iter().map(|line| format.parse(line)));
        for serializer in serializers {
            serializer
                .apply(&mut records, |index| {
                    args.input != InputKind::Whole && block.lines[index].trim_ascii().is_empty()
                })
                .await
                .map_err(|error| error.context(format!("nothing after line {number} was sent")))?;
        }
        for (line, record) in block.lines.iter().zip(records) {
            number += 1;
            if number == 1 && args.input != InputKind::Whole && matches!(line.trim_ascii(), b"{" | b"[") {
                counter.print(
                    "the input looks like indented JSON, but each line is a record: `--input whole` sends it \
                     as one record, and `jq -c '.[]'` gives a line for each item of an array",
                );
            }
            let parts = record.map_err(|problem| {
                CliError::failed(format!("line {number} {problem}; nothing after it was sent"))
            })?;
            let Some(parts) = parts else {
                left_out += 1;
                continue;
            };
            send(producer, args.record(parts), counter).await;
            if counter.has_failed() {
                return Ok(());
            }
        }
        counter.set_position(block.position);
    }
    if left_out > 0 {
        counter.print(&format!("{left_out} empty lines were left out"));
    }
    Ok(())
}

async fn send(producer: &Producer, record: Record, counter: &Arc<DeliveryCounter>) {
    let size = record.value.as_ref().map_or(0, Bytes::len) + record.key.as_ref().map_or(0, Bytes::len);
    counter.sent();
    let done = Arc::clone(counter);
    let callback = Box::new(move |outcome: Result<_, _>| done.done(outcome.map(drop), size));
    if let Err(error) = producer.send_with(record, callback).await {
        counter.done(Err(error), size);
    }
}

/// Opens the file or standard input. Returns also its length if it is a regular file.
fn open(path: Option<&PathBuf>) -> CliResult<(File, Option<u64>)> {
    let (file, name) = match path {
        // Without the buffer of the standard library, in which a signal could leave unread lines.
        None => (io::stdin().as_fd().try_clone_to_owned().map(File::from), "standard input".into()),
        Some(path) => (File::open(path), path.display().to_string()),
    };
    let failed = |error: io::Error| CliError::usage(format!("{name}: {error}"));
    let file = file.map_err(failed)?;
    let meta = file.metadata().map_err(failed)?;
    if meta.is_dir() {
        return Err(failed(io::ErrorKind::IsADirectory.into()));
    }
    // Standard input that is redirected from a file has a length, too.
    Ok((file, meta.is_file().then_some(meta.len())))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::{Cli, Command};

    fn parse(flags: &[&str]) -> ProduceArgs {
        let cli = Cli::try_parse_from(["vltava", "produce", "t"].iter().chain(flags)).unwrap();
        match cli.command {
            Command::Produce(args) => args,
            other => panic!("{other:?}"),
        }
    }

    fn record(flags: &[&str], line: &'static str) -> Record {
        let args = parse(flags);
        args.check().unwrap();
        args.record(args.line_format().parse(&line.into()).unwrap().unwrap())
    }

    #[test]
    fn a_line_becomes_a_record() {
        let keyed = record(&["--key-separator", ":", "--partition", "3", "--header", "a=b"], "k:v");
        assert_eq!((keyed.key, keyed.value), (Some("k".into()), Some("v".into())));
        assert_eq!(keyed.partition.map(|p| p.get()), Some(3));
        assert_eq!(keyed.headers, [RecordHeader::new("a", Some("b".into()))]);
        let tombstone = record(&["--key", "k", "--null-marker", ""], "");
        assert_eq!((tombstone.key, tombstone.value), (Some("k".into()), None));
    }

    #[test]
    fn keep_partitions_uses_the_partition_of_the_line() {
        let line = r#"{"partition":4,"timestamp_ms":7,"value":"v"}"#;
        let copied = record(&["--input", "json"], line);
        assert_eq!((copied.partition, copied.timestamp_ms), (None, Some(7)));
        let kept = record(&["--input", "json", "--keep-partitions"], line);
        assert_eq!(kept.partition.map(|p| p.get()), Some(4));
    }

    #[test]
    fn contradictory_flags_are_refused() {
        let refused = |flags: &[&str]| parse(flags).check().unwrap_err().to_string();
        assert!(refused(&["--input", "json", "--key-separator", ":"]).contains("--key-separator"));
        assert!(refused(&["--keep-partitions"]).contains("--input json"));
    }
}
