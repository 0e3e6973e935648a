//! `vltava transactions`: lists, describes and aborts transactions, and shows which of them hold up readers.

mod abort;
mod describe;
mod list;
mod partitions;

use clap::{Args, Subcommand};

use crate::context::Context;
use crate::exit::CliResult;

/// Show and abort transactions, find what holds up readers
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava transactions list --open-for 1m
  vltava transactions describe --topic orders     find what blocks read_committed consumers
  vltava transactions abort billing")]
pub struct TransactionsArgs {
    #[command(subcommand)]
    command: TransactionsCommand,
}

#[derive(Subcommand, Debug)]
enum TransactionsCommand {
    /// List transactional ids and their transactions
    List(list::ListArgs),
    /// Show open transactions, or those that block a topic's consumers
    Describe(describe::DescribeArgs),
    /// Abort open transactions, and fence their producers
    Abort(abort::AbortArgs),
}

pub async fn run(args: TransactionsArgs, context: &Context) -> CliResult {
    match args.command {
        TransactionsCommand::List(args) => list::run(args, context).await,
        TransactionsCommand::Describe(args) => describe::run(args, context).await,
        TransactionsCommand::Abort(args) => abort::run(args, context).await,
    }
}
