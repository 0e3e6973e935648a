//! The flags of `vltava find`, as a filter and as the command that goes on.

use std::time::Duration;

use chrono::{DateTime, SecondsFormat};
use clap::Args;
use vltava_filter::{FilterError, parse_field, parse_header};
use vltava_node::config::parse_duration;
use vltava_proto::v1::{SearchFilter, SearchText};
use vltava_schemas::Format;
use vltava_search::Ranges;

use crate::exit::{CliError, CliResult};
use crate::searching::ReadArgs;
use crate::text::shell_word;
use crate::times;

const EXAMPLES: &str = "\
Examples:
  vltava find orders --contains '\"id\":4711'
  vltava find orders --key o-4711 --newest --max-hits 1
  vltava find orders payments --json customer.id=17 --since 2h
  vltava find orders --header trace=5f3a --since 2026-12-01 --until 2026-12-02 --output json
  vltava find orders --json state=failed --schema-registry http://registry:8081";

/// Find records by key, text, header or JSON field; the brokers search
#[derive(Args, Debug)]
#[command(
    long_about = "\
Prints the records that match all conditions, oldest first. Partition leaders search their own logs, so \
only matches cross the network. Records produced after the search starts are not included. The command \
ends with a summary. If it stopped early (--max-hits, Ctrl-C or an error), it also prints the command that \
resumes it.",
    after_help = format!("{EXAMPLES}\n\n{}", times::FORMS)
)]
pub struct FindArgs {
    /// Topics to search
    #[arg(required = true, value_name = "TOPIC")]
    pub topics: Vec<String>,

    /// Match text in the key or value, regardless of JSON escapes and layout (repeatable)
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    contains: Vec<String>,

    /// Make --contains case-insensitive for ASCII letters
    #[arg(long, short, requires = "contains")]
    ignore_case: bool,

    /// Match this key; repeat to match any of several keys
    #[arg(long = "key", value_name = "KEY", allow_hyphen_values = true)]
    keys: Vec<String>,

    /// Match this header; without `=`, any value matches
    #[arg(long = "header", value_name = "NAME=VALUE")]
    headers: Vec<String>,

    /// Match a field of a JSON value, such as customer.id=17, items[0].name!=tea or 'amount >= 100' (repeatable)
    #[arg(long = "json", value_name = "FIELD=VALUE")]
    fields: Vec<String>,

    /// Match records at or after this time, such as 2h or 2026-12-01T10:00
    #[arg(long, value_name = "TIME", value_parser = times::time, allow_hyphen_values = true)]
    since: Option<i64>,

    /// Match records before this time
    #[arg(long, value_name = "TIME", value_parser = times::time, allow_hyphen_values = true)]
    until: Option<i64>,

    /// Assume that timestamps within a batch differ by at most this much, such as 1m, so that --until can
    /// skip later batches. Matches in batches with a wider span can be missed
    #[arg(long, value_name = "TIME", value_parser = parse_duration, requires = "until")]
    batch_span: Option<Duration>,

    /// Search backwards and print the newest matches first
    #[arg(long)]
    pub newest: bool,

    /// Search only this partition (repeatable)
    #[arg(long = "partition", value_name = "P", value_delimiter = ',')]
    pub partitions: Vec<u32>,

    /// Stop after this many matches
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub max_hits: Option<u64>,

    /// Resume an earlier search with the offset ranges that it printed
    #[arg(long, value_name = "OFFSETS", conflicts_with = "partitions")]
    pub resume: Option<Ranges>,

    #[command(flatten)]
    pub read: ReadArgs,
}

pub fn time_text(ms: i64) -> String {
    DateTime::from_timestamp_millis(ms)
        .map_or_else(|| ms.to_string(), |time| time.to_rfc3339_opts(SecondsFormat::Millis, true))
}

impl FindArgs {
    pub fn filter(&self) -> CliResult<SearchFilter> {
        if let Some((since, until)) = self.since.zip(self.until).filter(|(since, until)| since >= until) {
            return Err(CliError::usage(format!(
                "--since {} is not before --until {}",
                time_text(since),
                time_text(until)
            )));
        }
        if let Some(other) = self
            .resume
            .iter()
            .flat_map(|ranges| &ranges.0)
            .find(|range| !self.topics.iter().any(|it| **it == *range.topic))
        {
            return Err(CliError::usage(format!("--resume belongs to a search in {}", other.topic)));
        }
        let field = |text: &String| {
            parse_field(text).map_err(|error: FilterError| CliError::usage(format!("--json {text}: {error}")))
        };
        Ok(SearchFilter {
            keys: self.keys.iter().map(|key| key.clone().into()).collect(),
            texts: self
                .contains
                .iter()
                .map(|text| SearchText { text: text.clone().into(), ignores_case: self.ignore_case })
                .collect(),
            headers: self.headers.iter().map(|text| parse_header(text)).collect(),
            fields: self.fields.iter().map(field).collect::<CliResult<_>>()?,
            since_ms: self.since,
            until_ms: self.until,
            batch_span_ms: self.batch_span.map(|span| span.as_millis().try_into().unwrap_or(u64::MAX)),
            ..SearchFilter::default()
        })
    }

    pub fn check_keys(&self, format: &Format) -> CliResult {
        let has_syntax =
            matches!(format, Format::Int | Format::Long | Format::Double | Format::Uuid | Format::Hex);
        match self.keys.iter().find(|key| has_syntax && format.encode(key).is_none()) {
            Some(key) => Err(CliError::usage(format!(
                "--key {} is not valid for --key-format {}",
                shell_word(key),
                format.name()
            ))),
            None => Ok(()),
        }
    }

    /// A likely mistake in conditions that are valid. `key_format` is `None` if nothing is decoded.
    pub fn hint_without_hits(&self, key_format: Option<&Format>) -> Option<&'static str> {
        if self.fields.iter().any(|field| field.contains("=>") || field.contains("=<")) {
            return Some(
                "`=>` and `=<` match text that starts with `>` or `<`. To compare, write `>=` or `<=`.",
            );
        }
        if !self.keys.is_empty() && matches!(key_format?, Format::Int | Format::Long) {
            return Some("Only keys of the format's size can match: an int has 4 bytes, and a long has 8.");
        }
        (key_format.is_some() && self.keys.iter().any(|key| key.starts_with('{') && key.contains(": ")))
            .then_some("--key matches exact text, and decoded JSON has no spaces between its tokens. --contains ignores layout.")
    }

    /// The arguments of a search of what is `left`. Times are written out, since `2h` moves.
    pub fn to_go_on(&self, left: &Ranges) -> String {
        let lists = [
            ("contains", &self.contains),
            ("key", &self.keys),
            ("header", &self.headers),
            ("json", &self.fields),
        ];
        let mut flags: Vec<_> = lists
            .iter()
            .flat_map(|(name, values)| values.iter().map(|value| (*name, value.clone())))
            .collect();
        let single = [
            ("since", self.since.map(time_text)),
            ("until", self.until.map(time_text)),
            ("batch-span", self.batch_span.map(|span| format!("{}ms", span.as_millis()))),
            ("max-hits", self.max_hits.map(|hits| hits.to_string())),
        ];
        flags.extend(
            single.into_iter().filter_map(|(name, value)| Some((name, value?))).chain(self.read.flags()),
        );
        flags.push(("resume", left.to_string()));
        let switches = [(self.ignore_case, "--ignore-case"), (self.newest, "--newest")];
        let words = self
            .topics
            .iter()
            .map(|topic| shell_word(topic))
            .chain(switches.iter().filter(|it| it.0).map(|it| it.1.to_owned()));
        words
            .chain(flags.iter().map(|(name, value)| format!("--{name}={}", shell_word(value))))
            .collect::<Vec<_>>()
            .join(" ")
    }
}
