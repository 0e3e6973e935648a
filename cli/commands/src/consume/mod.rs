//! `vltava consume`: each record's value becomes a line of standard output.

mod deleted_topics;
mod group_reader;
mod offset_lookup;
mod printer;
mod reader;
pub mod record_format;
mod record_view;
mod share_reader;
mod template;

use std::io::IsTerminal;
use std::time::Duration;

use clap::{Args, ValueEnum};
use vltava_client::{Isolation, StartAt};
use vltava_model::Offset;
use vltava_node::config::parse_duration;

use self::group_reader::GroupReadOptions;
use self::reader::{End, ReadOptions, RecordReader};
use self::record_format::RecordFormat;
use self::share_reader::ShareReadOptions;
use self::template::{PLACEHOLDERS, Template, template};
use crate::client;
use crate::context::Context;
use crate::decoding::{DecodingArgs, DefaultOutput};
use crate::exit::{CliError, CliResult};
use crate::output::Format;
use crate::signals::Signals;
use crate::text::{self, Separator};
use crate::times::{self, time};

const EXAMPLES: &str = "\
Examples:
  vltava consume orders --from-beginning
  vltava consume orders payments --from-beginning --to-end
  vltava consume orders --from-beginning --max-messages 10 --print-key --print-offset
  vltava consume orders --partition 2 --offset 1000 --to-offset 2000
  vltava consume orders --timestamp -10m
  vltava consume orders --rack eu-central-1a
  vltava consume orders --timestamp 2026-12-01 --until 2026-12-02T12:00 --output json | jq -r .value
  vltava consume orders --from-beginning --format '%T %p:%o %k=%s\\n'
  vltava consume orders --from-beginning --schema-registry http://registry:8081
  vltava consume orders --from-beginning --print-key --key-format long --value-format order.proto

  in a consumer group; start several processes to share the partitions:
  vltava consume orders --group billing --from-beginning

  as a member of a share group, in which many can read the same partition:
  vltava consume jobs --share-group workers --from-beginning

  copy a topic, including keys, headers, timestamps, tombstones and binary data:
  vltava consume orders --from-beginning --to-end --output json | vltava produce copy --input json";

/// Read records: each value is a line of standard output
#[derive(Args, Debug)]
#[command(
    long_about = "\
Consumes topics and prints the exact bytes of each value, followed by a newline. On a terminal, control \
characters are escaped. By default it starts at \
the end of each partition, and it picks up partitions that are added later. It exits with code 0 at a stop \
condition (--to-end, --to-offset, --until, --max-messages, --timeout-ms), on Ctrl-C and on SIGTERM. \
Records are ordered within a partition. An unavailable partition is reported on standard error and retried \
while the others are read.

With --group, the members share the partitions, and commit the offsets of printed records every second and \
on exit. Delivery is at least once: if a member is killed, the others take over after 3 seconds and repeat \
its uncommitted records. --from-beginning, --offset earliest and --timestamp apply only to partitions \
without a committed offset.

With --share-group, each record goes to one member and is accepted once it is printed. The group's configs \
determine the start position and isolation level; --from-beginning sets share.auto.offset.reset=earliest.",
    after_help = EXAMPLES,
    after_long_help = format!("{EXAMPLES}\n\n{}\n\n{PLACEHOLDERS}", times::FORMS)
)]
#[command(group = clap::ArgGroup::new("start").args(["from_beginning", "offset", "timestamp"]))]
#[command(group = clap::ArgGroup::new("end").args(["to_end", "to_offset", "until"]))]
pub struct ConsumeArgs {
    /// Topics to consume
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,

    /// Join this consumer group and resume from its committed offsets
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["partitions", "end"])]
    group: Option<String>,

    /// Join this share group and consume the topics as a queue
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["group", "partitions", "end", "offset", "timestamp", "isolation"])]
    share_group: Option<String>,

    /// Start at the earliest offset
    #[arg(long)]
    from_beginning: bool,

    /// Read only this partition (repeatable)
    #[arg(long = "partition", value_name = "P", value_delimiter = ',')]
    partitions: Vec<u32>,

    /// Start at this offset (requires --partition), or at `earliest` or `latest`
    #[arg(long, value_name = "OFFSET", value_parser = offset)]
    offset: Option<StartAt>,

    /// Start at the first record at or after this time, such as 2026-12-01T10:00 or -10m
    #[arg(long, value_name = "TIME", value_parser = time, allow_hyphen_values = true)]
    timestamp: Option<i64>,

    /// Stop at the current end of each partition (the last stable offset with read_committed)
    #[arg(long)]
    to_end: bool,

    /// Stop before this offset (requires --partition)
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(u64).range(..=Offset::MAX.get()))]
    to_offset: Option<u64>,

    /// Stop before the first record at or after this time
    #[arg(long, value_name = "TIME", value_parser = time, allow_hyphen_values = true)]
    until: Option<i64>,

    /// Isolation level: `read_committed` skips aborted transactions and waits for open ones
    #[arg(long, value_name = "LEVEL", value_enum, default_value_t = IsolationArg::ReadUncommitted)]
    isolation: IsolationArg,

    /// Read from in-sync replicas in this rack where there are any [default: client.rack of --command-config]
    #[arg(long, value_name = "RACK")]
    rack: Option<String>,

    /// Stop after this many records
    #[arg(long, value_name = "N")]
    max_messages: Option<u64>,

    /// Stop if no record arrives for this many milliseconds
    #[arg(long, value_name = "MS", value_parser = parse_duration)]
    timeout_ms: Option<Duration>,

    /// Output template in the style of kcat; --help lists the placeholders
    #[arg(long, value_name = "FORMAT", value_parser = template)]
    format: Option<Template>,

    /// Print keys
    #[arg(long)]
    print_key: bool,

    /// Print offsets
    #[arg(long)]
    print_offset: bool,

    /// Print partitions
    #[arg(long)]
    print_partition: bool,

    /// Print timestamps
    #[arg(long)]
    print_timestamp: bool,

    /// Print headers
    #[arg(long)]
    print_headers: bool,

    /// Separator between the printed fields and the value
    #[arg(long, value_name = "TEXT", default_value = "\\t", value_parser = text::separator)]
    key_separator: Separator,

    /// Text to print for null
    #[arg(long, value_name = "TEXT", default_value = "null")]
    null_marker: String,

    #[command(flatten)]
    decoding: DecodingArgs,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
#[value(rename_all = "snake_case")]
pub enum IsolationArg {
    ReadUncommitted,
    ReadCommitted,
}

impl From<IsolationArg> for Isolation {
    fn from(level: IsolationArg) -> Self {
        match level {
            IsolationArg::ReadUncommitted => Self::ReadUncommitted,
            IsolationArg::ReadCommitted => Self::ReadCommitted,
        }
    }
}

fn offset(text: &str) -> Result<StartAt, String> {
    match text {
        "earliest" | "beginning" => Ok(StartAt::Earliest),
        "latest" | "end" => Ok(StartAt::Latest),
        number => match number.parse::<u64>().map(Offset::new) {
            Ok(offset) if offset <= Offset::MAX => Ok(StartAt::Offset(offset)),
            _ => Err(format!("`{number}` is not an offset, `earliest` or `latest`")),
        },
    }
}

impl ConsumeArgs {
    fn start(&self) -> StartAt {
        match (self.from_beginning, self.offset, self.timestamp) {
            (true, ..) => StartAt::Earliest,
            (false, Some(offset), _) => offset,
            (false, None, Some(timestamp)) => StartAt::Timestamp(timestamp),
            (false, None, None) => StartAt::Latest,
        }
    }

    fn end(&self) -> End {
        match (self.to_end, self.to_offset, self.until) {
            (true, ..) => End::Now,
            (false, Some(offset), _) => End::Offset(Offset::new(offset)),
            (false, None, Some(time)) => End::Time(time),
            (false, None, None) => End::Never,
        }
    }

    fn record_format(&self, format: Format) -> RecordFormat {
        RecordFormat {
            timestamp: self.print_timestamp,
            partition: self.print_partition,
            offset: self.print_offset,
            headers: self.print_headers,
            key: self.print_key,
            separator: self.key_separator.clone(),
            null: self.null_marker.clone().into_bytes(),
            template: self.format.clone(),
            json: format == Format::Json,
            decoder: None,
            is_terminal: false,
        }
    }

    /// Prints the parsed times on standard error.
    fn print_times(&self) {
        for (flag, time) in [("--timestamp", self.timestamp), ("--until", self.until)] {
            if let Some(time) = time {
                eprintln!("{flag}: {}", times::time_text(time));
            }
        }
    }

    fn topics(&self) -> Vec<String> {
        let mut topics = self.topics.clone();
        topics.sort_unstable();
        topics.dedup();
        topics
    }

    /// `None` without `--group`.
    fn group_read_options(&self) -> CliResult<Option<GroupReadOptions>> {
        let Some(group) = self.group.clone() else { return Ok(None) };
        let start = self.start();
        if matches!(start, StartAt::Offset(_)) {
            return Err(CliError::usage(
                "--offset with a number can't be used with --group, which resumes from its committed offsets",
            ));
        }
        let limit = self.max_messages.unwrap_or(u64::MAX);
        Ok(Some(GroupReadOptions {
            group,
            topics: self.topics(),
            isolation: self.isolation.into(),
            start,
            limit,
            timeout: self.timeout_ms,
        }))
    }

    fn read_options(&self) -> CliResult<ReadOptions> {
        let (start, end) = (self.start(), self.end());
        let is_numbered = matches!(start, StartAt::Offset(_)) || matches!(end, End::Offset(_));
        if is_numbered && self.partitions.is_empty() {
            let flag =
                if matches!(start, StartAt::Offset(_)) { "--offset with a number" } else { "--to-offset" };
            return Err(CliError::usage(format!(
                "{flag} needs --partition: offsets are specific to a partition"
            )));
        }
        Ok(ReadOptions {
            topics: self.topics(),
            partitions: self.partitions.clone(),
            isolation: self.isolation.into(),
            start,
            end,
            limit: self.max_messages.unwrap_or(u64::MAX),
            timeout: self.timeout_ms,
        })
    }
}

pub async fn run(args: ConsumeArgs, context: &Context) -> CliResult {
    let group_options = args.group_read_options()?;
    let options = args.read_options()?;
    if args.format.is_some() && context.format == Format::Json {
        return Err(CliError::usage("--format and --output json are two ways to print a record: choose one"));
    }
    let is_terminal = std::io::stdout().is_terminal();
    let default_output = if is_terminal { DefaultOutput::Decoded } else { DefaultOutput::StoredBytes };
    let decoder = args.decoding.decoder(context, default_output).await?;
    let format = RecordFormat { decoder, is_terminal, ..args.record_format(context.format) };
    args.print_times();
    let signals = Signals::handle()?;
    let second_signal = signals.clone();
    // The reader of a pipe may have stopped, which blocks every write: so a second signal ends the process at
    // once.
    tokio::spawn(async move { second_signal.second().await.exit() });
    let rack = args.rack.as_deref().or(context.rack.as_deref());
    let client = tokio::select! {
        client = client::in_rack(client::connect(context)?, rack) => client,
        _ = signals.first() => return Ok(()),
    };
    if let Some(group) = args.share_group.clone() {
        let ReadOptions { topics, limit, timeout, .. } = options;
        let options = ShareReadOptions { group, topics, from_beginning: args.from_beginning, limit, timeout };
        return share_reader::run(options, client, context, format, &signals).await;
    }
    if let Some(group_options) = group_options {
        return group_reader::run(group_options, client, format, &signals).await;
    }
    let mut reader = RecordReader::new(options, client, format);
    let result = tokio::select! {
        result = reader.read() => result,
        _ = signals.first() => Ok(()),
    };
    reader.finish()?;
    result
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::args::{Cli, Command};

    fn parse(flags: &[&str]) -> Result<ConsumeArgs, String> {
        let cli = Cli::try_parse_from(["vltava", "consume", "t"].iter().chain(flags));
        match cli.map_err(|error| error.to_string())?.command {
            Command::Consume(args) => Ok(args),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn where_to_begin() {
        let start = |flags: &[&str]| parse(flags).unwrap().start();
        assert_eq!(start(&[]), StartAt::Latest);
        assert_eq!(start(&["--from-beginning"]), StartAt::Earliest);
        assert_eq!(start(&["--offset", "earliest"]), StartAt::Earliest);
        assert_eq!(start(&["--partition", "1", "--offset", "7"]), StartAt::Offset(Offset::new(7)));
        assert_eq!(start(&["--timestamp", "5"]), StartAt::Timestamp(5));
        assert!(matches!(start(&["--timestamp", "-10m"]), StartAt::Timestamp(1_700_000_000_000..)));
        assert!(parse(&["--from-beginning", "--offset", "7"]).is_err());
        assert!(parse(&["--offset", "-2"]).is_err());
        assert!(parse(&["--offset", "soon"]).unwrap_err().contains("`earliest` or `latest`"));
    }

    #[test]
    fn where_to_end() {
        let end = |flags: &[&str]| {
            parse(flags).unwrap().read_options().map(|options| options.end).map_err(|e| e.to_string())
        };
        assert_eq!(end(&[]), Ok(End::Never));
        assert_eq!(end(&["--to-end"]), Ok(End::Now));
        assert_eq!(end(&["--partition", "1", "--to-offset", "7"]), Ok(End::Offset(Offset::new(7))));
        assert_eq!(end(&["--until", "1796083200"]), Ok(End::Time(1_796_083_200_000)));
        assert!(end(&["--to-offset", "7"]).unwrap_err().contains("--partition"));
        assert!(parse(&["--to-end", "--until", "now"]).is_err());
        assert_eq!(parse(&["u", "t"]).unwrap().read_options().unwrap().topics, ["t", "u"]);
    }

    #[test]
    fn a_group_says_where_to_begin_itself() {
        let plan = |flags: &[&str]| {
            let args = parse(&[&["--group", "billing"], flags].concat())?;
            args.group_read_options()
                .map(|plan| plan.expect("a group is named"))
                .map_err(|error| error.to_string())
        };
        assert_eq!(plan(&[]).unwrap().start, StartAt::Latest);
        assert_eq!(plan(&["--from-beginning"]).unwrap().start, StartAt::Earliest);
        assert_eq!(plan(&["--timestamp", "5"]).unwrap().start, StartAt::Timestamp(5));
        for flags in [["--partition", "1"], ["--to-offset", "7"], ["--until", "now"]] {
            assert!(plan(&flags).unwrap_err().contains("--group"), "{flags:?}");
        }
        assert!(plan(&["--to-end"]).unwrap_err().contains("--group"));
        assert!(plan(&["--offset", "7"]).unwrap_err().contains("committed"));
        assert_eq!(parse(&[]).unwrap().group_read_options().unwrap(), None);
    }

    #[test]
    fn which_records() {
        let isolation = |flags: &[&str]| parse(flags).unwrap().read_options().unwrap().isolation;
        assert_eq!(isolation(&[]), Isolation::ReadUncommitted);
        assert_eq!(isolation(&["--isolation", "read_committed"]), Isolation::ReadCommitted);
        assert!(parse(&["--isolation", "committed"]).unwrap_err().contains("read_committed"));
    }

    #[test]
    fn what_is_printed() {
        let args =
            parse(&["--print-key", "--print-offset", "--key-separator", "|", "--timeout-ms", "10s"]).unwrap();
        let format = args.record_format(Format::Table);
        assert!(format.key && format.offset && !format.partition && !format.json);
        assert_eq!(format.separator, Separator(b"|".to_vec()));
        assert_eq!(args.timeout_ms, Some(Duration::from_secs(10)));
        assert!(parse(&[]).unwrap().record_format(Format::Json).json);
    }

    #[tokio::test]
    async fn an_offset_needs_its_partition() {
        let args = parse(&["--offset", "7"]).unwrap();
        let context = Context { servers: vec!["127.0.0.1:1".into()], ..Context::default() };
        assert!(run(args, &context).await.unwrap_err().to_string().contains("--partition"));
    }
}
