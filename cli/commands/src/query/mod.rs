//! `vltava query`: runs statements of SQL from the command line, from standard input, or from a prompt.

mod printer;
mod prompt;
mod topics;

use std::io::IsTerminal;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use clap::Args;
use tokio::signal::unix::{SignalKind, signal};
use vltava_node::config::parse_size;
use vltava_query::{Engine, QueryError, Summary, statement_end};

use self::printer::Printer;
use self::topics::ClusterTopics;
use crate::context::Context;
use crate::decoding::DefaultOutput;
use crate::exit::{CliError, CliResult};
use crate::output::{OutputFlag, counted};
use crate::searching::{ReadArgs, remarks, searched};
use crate::signals::EndSignal;
use crate::text::one_line;
use crate::{files, times};

const EXAMPLES: &str = "\
Examples:
  vltava query \"select count(*) from orders\"
  vltava query \"select value->>'state' as state, count(*) from orders where timestamp > '2026-12-01' group by 1\"
  vltava query \"select key, amount from orders where amount > 990 and timestamp > '-2h'\" --output csv
  vltava query \"select c.name, sum(o.amount) from orders o join customers c on c.key = o.customer group by 1\"
  vltava query < report.sql
  vltava query";

const INPUT_BYTES_MAX: u64 = 16 << 20;

/// Ask in SQL: each topic is a table
#[derive(Args, Debug)]
#[command(
    long_about = "\
Runs `select` in SQLite's dialect. Each topic is a table with the columns partition, offset, timestamp, key, value and \
headers. The fields of its newest JSON values are further columns, which `select *` leaves out; any other field is \
value->>'name' or value->>'$.a.b'. Conditions on columns go to the brokers, which send only the records that meet them. \
Timestamps are in UTC, and are compared with times such as '2026-12-01', '2026-12-01T10:00+02:00' or '-2h'.",
    after_help = EXAMPLES
)]
pub struct QueryArgs {
    /// SQL statements, `.tables` or `.columns TOPIC` [default: read from standard input or an interactive prompt]
    #[arg(value_name = "SQL")]
    sql: Option<String>,

    /// Memory limit for the topics that a join holds in memory
    #[arg(long, value_name = "SIZE", default_value = "512MiB", value_parser = parse_size)]
    join_memory: u64,

    /// In JSON and CSV, print booleans as true and false, decimals as numbers, and decoded times as text, as the table does
    #[arg(long)]
    typed: bool,

    #[command(flatten)]
    read: ReadArgs,
}

#[derive(Clone)]
struct Runner {
    engine: Engine,
    topics: Arc<ClusterTopics>,
    output: OutputFlag,
}

pub async fn run(args: QueryArgs, output: OutputFlag, context: &Context) -> CliResult {
    let topics = Arc::new(ClusterTopics::new(
        args.read.searcher(context, DefaultOutput::Decoded).await?,
        context.clone(),
    ));
    let (kept_bytes_max, is_interrupted) =
        (args.join_memory.try_into().unwrap_or(usize::MAX), topics.is_interrupted.clone());
    let engine = Engine {
        topics: topics.clone(),
        parse_time: times::time_in_utc,
        kept_bytes_max,
        has_typed_results: args.typed || output == OutputFlag::Table,
        is_interrupted: is_interrupted.clone(),
    };
    let (runner, history) = (Runner { engine, topics, output }, context.home.query_history_file());
    let has_prompt = args.sql.is_none() && std::io::stdin().is_terminal();
    if has_prompt {
        // Ctrl-C ends the statement, and the prompt comes back.
        let mut interrupts = signal(SignalKind::interrupt()).map_err(CliError::failed)?;
        tokio::spawn(async move {
            while interrupts.recv().await.is_some() {
                if is_interrupted.swap(true, Relaxed) {
                    EndSignal::Interrupt.exit();
                }
            }
        });
    }
    let work = move || match args.sql {
        Some(sql) => runner.run_all(&sql),
        None if has_prompt => prompt::run(&runner, history.as_deref()),
        None => runner.run_all(&files::read_from(std::io::stdin(), "standard input", INPUT_BYTES_MAX)?),
    };
    tokio::task::spawn_blocking(work)
        .await
        .unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

impl From<QueryError> for CliError {
    fn from(error: QueryError) -> Self {
        match error {
            QueryError::Invalid(why) => Self::usage(one_line(&why)),
            QueryError::Other(error) => error.downcast().map_or_else(Self::failed, |error| *error),
            QueryError::JoinTooLarge { .. } | QueryError::Interrupted => Self::failed(error),
        }
    }
}

impl Runner {
    /// Up to the first that fails.
    fn run_all(&self, mut sql: &str) -> CliResult {
        while !sql.is_empty() {
            let statement;
            if let Some(command) = sql.trim_start().strip_prefix('.') {
                (statement, sql) = command.split_once(['\n', '\r', ';']).unwrap_or((command, ""));
                prompt::run_command(self, statement)?;
                continue;
            }
            (statement, sql) = sql.split_at(statement_end(sql).unwrap_or(sql.len()));
            self.run_one(statement)?;
        }
        Ok(())
    }

    fn run_one(&self, sql: &str) -> CliResult {
        let (began, topics) = (Instant::now(), self.topics.clone());
        let mut printer = Printer::new(self.output, Box::new(move |bytes| topics.write_out(bytes)));
        self.topics.begin();
        let result = self.engine.run(sql, &mut printer);
        let mut totals = self.topics.end();
        let Summary { nulls, warnings } = result?;
        totals.values_not_json += nulls.values_not_json;
        totals.values_without_field += nulls.values_without_field;
        if let Some(rows) = printer.finish()? {
            eprint!(
                "{} from {}, in {:.1?}.\n{}",
                counted(rows, "row"),
                searched(&totals),
                began.elapsed(),
                remarks(&totals)
            );
        }
        for warning in warnings {
            eprintln!("vltava: warning: {}", one_line(&warning));
        }
        Ok(())
    }
}
