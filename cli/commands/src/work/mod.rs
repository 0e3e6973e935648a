//! `vltava work`: a pool of workers from any program.
//!
//! | module | contents |
//! |---|---|
//! | `pool` | takes jobs, extends their locks, and says what has become of them |
//! | `program` | runs the program for one job |
//! | `running_job` | a running job and the timers of its lock |
//! | `process`, `reaper` | end a program's processes with its job, and with the worker |
//! | `terminal` | hangups, suspension and closed output |
//! | `environment` | what the program is told of a record |

mod environment;
mod pool;
mod process;
mod program;
pub mod reaper;
mod running_job;
mod terminal;

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use vltava_proto::v1::JoinQueue;

use self::program::Program;
use crate::client;
use crate::context::Context;
use crate::exit::CliResult;
use crate::global_flags::seconds;
use crate::schedule_warnings;
use crate::signals::Signals;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(600);

/// Run a program for each record of a queue
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava work jobs --group thumbnails -- ./make-thumbnail
  vltava work jobs --group mail --parallel 8 --timeout 30s -- python3 send.py
  vltava work jobs --group log -- sh -c 'echo \"$VLTAVA_RECORD_KEY: $(cat)\"'

The program gets the record's value on standard input, and in its environment VLTAVA_RECORD_KEY, _TOPIC, _PARTITION, \
_OFFSET, _TIMESTAMP, _ATTEMPT, and VLTAVA_RECORD_HEADER_TRACE_ID for a header trace-id. Its exit code decides:
  0         the record is done
  65        it is rejected, with the last line of standard error as the reason
  126, 127  a command is missing: the record is retried, and the worker stops
  other     it is retried, and dead-lettered with that reason after the last attempt

Many workers can share a group, and delivery is at least once. A new group starts at the earliest record, \
reads only committed records, retries with exponential backoff, and uses the dead-letter topic dlq.GROUP: see \
`vltava dead-letters`. Ctrl-C waits for running jobs; a \
second Ctrl-C kills them.")]
pub struct WorkArgs {
    /// The topics to read
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,

    /// The share group: each record goes to one of its workers
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    group: String,

    /// Number of jobs to run concurrently
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    parallel: u32,

    /// Stop (SIGTERM, then SIGKILL after 5 s) and retry a job that runs longer, in seconds or with a unit [default: 10m]
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    timeout: Option<Duration>,

    /// The program and its arguments; no shell is involved
    #[arg(last = true, required = true, value_name = "PROGRAM")]
    command: Vec<OsString>,
}

pub async fn run(args: WorkArgs, context: &Context) -> CliResult {
    let signals = Signals::handle()?;
    let program = Program::find(args.command, args.timeout.unwrap_or(DEFAULT_TIMEOUT))?;
    let client_id = "vltava-work".to_owned();
    let member_id = format!("{:032x}", rand::random::<u128>());
    let join =
        JoinQueue { member_id, group_id: args.group, topics: args.topics, grant: args.parallel, client_id };
    let client = client::connect(context)?;
    // In the background, so that an unavailable cluster does not delay the handling of signals.
    tokio::spawn(schedule_warnings::early_jobs(
        client::admin_of(client.clone(), context),
        join.topics.clone(),
    ));
    pool::run(client, join, program, &signals).await
}
