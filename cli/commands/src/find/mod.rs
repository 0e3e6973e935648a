//! `vltava find`: prints the hits of a search while it runs, and then what it has searched.

mod args;

use std::fmt::Write;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use vltava_client::ConsumedRecord;
use vltava_search::{Order, Search, SearchOptions};

pub use self::args::FindArgs;
use self::args::time_text;
use crate::consume::record_format::{Json, RecordView};
use crate::context::Context;
use crate::csv;
use crate::decoding::DefaultOutput;
use crate::exit::{CliError, CliResult};
use crate::output::{OutputFlag, counted, write_out};
use crate::progress_line::ProgressLine;
use crate::searching::{remarks, searched};
use crate::signals::Signals;
use crate::text::{printable, printable_json};

/// A quicker search shows no progress.
const PROGRESS_AFTER: Duration = Duration::from_millis(300);
const KEY_WIDTH: usize = 12;

struct Printer {
    format: OutputFlag,
    is_terminal: bool,
    topic_width: usize,
    began: Instant,
}

pub async fn run(mut args: FindArgs, output: OutputFlag, context: &Context) -> CliResult {
    args.topics.sort_unstable();
    args.topics.dedup();
    let order = if args.newest { Order::NewestFirst } else { Order::OldestFirst };
    let options =
        SearchOptions { filter: args.filter()?, order, hits_max: args.max_hits.unwrap_or(u64::MAX) };
    let topic_width = args.topics.iter().map(String::len).fold("TOPIC".len(), usize::max);
    let printer = Printer {
        format: output,
        is_terminal: std::io::stdout().is_terminal(),
        topic_width,
        began: Instant::now(),
    };
    // Piped JSON may be the input of `produce`.
    let is_replayable = output == OutputFlag::Json && !printer.is_terminal;
    let default_output = if is_replayable { DefaultOutput::SearchResults } else { DefaultOutput::Decoded };
    let searcher = args.read.searcher(context, default_output).await?;
    let key_format = searcher.decoder.as_ref().map(|decoder| &decoder.formats().key);
    key_format.map_or(Ok(()), |format| args.check_keys(format))?;
    let signals = Signals::handle()?;
    let begin = async {
        let ranges = match args.resume.clone() {
            Some(ranges) => ranges,
            None => searcher.ranges(&args.topics, &args.partitions).await?,
        };
        searcher.search(ranges, options).await
    };
    let mut search = tokio::select! {
        search = begin => search?,
        signal = signals.first() => signal.exit(),
    };
    // The reader of a pipe may have stopped, which blocks every write.
    let second_signal = signals.clone();
    tokio::spawn(async move { second_signal.second().await.exit() });
    let result = tokio::select! {
        biased;
        signal = signals.first() => Ok(Some(signal)),
        result = printer.print_hits(&mut search) => result.map(|()| None),
    };
    eprintln!(
        "{} in {}, in {:.1?}.",
        counted(search.hits(), "hit"),
        searched(search.totals()),
        printer.began.elapsed()
    );
    eprint!("{}", remarks(search.totals()));
    if search.hits() == 0
        && let Some(hint) = args.hint_without_hits(key_format)
    {
        eprintln!("{hint}");
    }
    let left = search.left();
    if !left.0.is_empty() {
        let output = match output {
            OutputFlag::Json => " --output json",
            OutputFlag::Csv => " --output csv",
            OutputFlag::Table => "",
        };
        let command = format!("vltava {}{output} find {}", context.cluster_flags(), args.to_go_on(&left));
        eprintln!(
            "Not searched to the end, with {} left. To continue:\n  {command}",
            counted(left.offset_count(), "offset")
        );
    }
    result?.map_or(Ok(()), |signal| signal.exit())
}

impl Printer {
    /// Every hit that it has taken is printed when it waits, so it can be cancelled.
    async fn print_hits(&self, search: &mut Search) -> CliResult {
        let (mut progress, mut lines) = (ProgressLine::new(), String::new());
        if self.format == OutputFlag::Csv {
            lines += "topic,partition,offset,timestamp,key,value\n";
        }
        loop {
            while let Some(hit) = search.next_hit() {
                if search.hits() == 1 && self.format == OutputFlag::Table {
                    self.add_line(&mut lines, ["TOPIC", "PARTITION", "OFFSET", "TIME", "KEY", "VALUE"]);
                }
                self.add_hit(&mut lines, &hit)?;
            }
            if !lines.is_empty() {
                progress.aside(|| write_out(lines.as_bytes()))?;
                lines.clear();
            }
            if search.is_done() {
                return Ok(());
            }
            if self.began.elapsed() > PROGRESS_AFTER {
                let (percent, hits) = ((search.share_done() * 100.0).floor(), counted(search.hits(), "hit"));
                progress.show(
                    self.began.elapsed(),
                    &format!("{percent} %: {hits} in {}", searched(search.totals())),
                );
            }
            search.advance().await?;
        }
    }

    fn add_hit(&self, lines: &mut String, hit: &ConsumedRecord) -> CliResult {
        if self.format == OutputFlag::Json {
            let json =
                serde_json::to_string(&Json::from(&RecordView::from(hit))).map_err(CliError::failed)?;
            lines.extend([printable_json(json).as_str(), "\n"]);
            return Ok(());
        }
        if self.format == OutputFlag::Csv {
            let [key, value] = [&hit.key, &hit.value]
                .map(|part| part.as_deref().map(|bytes| self.csv_cell(bytes)).unwrap_or_default());
            let topic = csv::cell(hit.topic.to_string());
            let time = hit.timestamp_ms.map(time_text).unwrap_or_default();
            *lines += &format!("{topic},{},{},{time},{key},{value}\n", hit.partition, hit.offset);
            return Ok(());
        }
        let [key, value] = [&hit.key, &hit.value].map(|bytes| printable(bytes.as_deref().unwrap_or(b"null")));
        let time = hit.timestamp_ms.map_or_else(|| "-".to_owned(), time_text);
        self.add_line(
            lines,
            [&hit.topic, &hit.partition.to_string(), &hit.offset.to_string(), &time, &key, &value],
        );
        Ok(())
    }

    fn csv_cell(&self, bytes: &[u8]) -> String {
        let text = str::from_utf8(bytes).ok().filter(|_| !self.is_terminal);
        csv::cell(text.map_or_else(|| printable(bytes), str::to_owned))
    }

    fn add_line(&self, lines: &mut String, [topic, partition, offset, time, key, value]: [&str; 6]) {
        let width = self.topic_width;
        writeln!(lines, "{topic:width$}  {partition:9}  {offset:10}  {time:24}  {key:KEY_WIDTH$}  {value}")
            .expect("a string takes any text");
    }
}
