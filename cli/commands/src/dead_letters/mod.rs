//! `vltava dead-letters`: the records that a share group has given up.
//!
//! | module | contents |
//! |---|---|
//! | `selection` | the flags that select dead letters, and a scan with progress |
//! | `list`, `show` | print them |
//! | `redrive` | `redrive` and `discard` |

mod list;
mod redrive;
mod selection;
mod show;

use clap::{Args, Subcommand};

use crate::context::Context;
use crate::exit::CliResult;

/// Show what a share group has given up, and send it again
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava dead-letters list workers
  vltava dead-letters show workers --id 0:17
  vltava dead-letters redrive workers --since -2h --rate 100
  vltava dead-letters discard workers --reason rejected

If the group sets errors.deadletterqueue.topic.name, a record is dead-lettered when a member rejects it or \
its last delivery attempt fails. Redriven and discarded dead letters stay in that topic but are no longer \
listed.")]
pub struct DeadLettersArgs {
    #[command(subcommand)]
    command: DeadLettersCommand,
}

#[derive(Subcommand, Debug)]
enum DeadLettersCommand {
    /// Count dead letters by topic and reason, and list the first ones
    List(list::ListArgs),
    /// Show dead letters with their records
    Show(show::ShowArgs),
    /// Send dead-lettered records back for processing
    Redrive(redrive::RedriveArgs),
    /// Permanently mark dead letters as handled
    Discard(redrive::DiscardArgs),
}

pub async fn run(args: DeadLettersArgs, context: &Context) -> CliResult {
    match args.command {
        DeadLettersCommand::List(args) => list::run(args, context).await,
        DeadLettersCommand::Show(args) => show::run(args, context).await,
        DeadLettersCommand::Redrive(args) => redrive::redrive(args, context).await,
        DeadLettersCommand::Discard(args) => redrive::discard(args, context).await,
    }
}
