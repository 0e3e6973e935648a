//! `vltava quotas`: sets, lists and removes quotas.

mod entity;
mod list;
mod remove;
mod set;

use clap::{Args, Subcommand};

pub use self::list::{Quota, table};
use crate::context::Context;
use crate::exit::CliResult;

/// Show and change how much clients may use
#[derive(Args, Debug)]
#[command(after_help = format!("\
Examples:
  vltava quotas set --user alice producer_byte_rate=10MiB consumer_byte_rate=20MiB
  vltava quotas list
  vltava quotas remove --user alice

{QUOTAS}"))]
pub struct QuotasArgs {
    #[command(subcommand)]
    command: QuotasCommand,
}

const QUOTAS: &str = "\
Quotas apply per broker, to all connections of a user or client combined:
  producer_byte_rate, consumer_byte_rate   bytes per second, such as 10MiB
  request_percentage                       time of request handlers, in percent of one thread
  controller_mutation_rate                 partitions created or deleted per second
  connection_creation_rate                 connections per second; for IP addresses only
A client that exceeds its quota is throttled.";

#[derive(Subcommand, Debug)]
enum QuotasCommand {
    /// Limit a user, a client id or an IP address
    Set(set::SetArgs),
    /// List quotas
    List(list::ListArgs),
    /// Remove quotas
    Remove(remove::RemoveArgs),
}

pub async fn run(args: QuotasArgs, context: &Context) -> CliResult {
    match args.command {
        QuotasCommand::Set(args) => set::run(args, context).await,
        QuotasCommand::List(_) => list::run(context).await,
        QuotasCommand::Remove(args) => remove::run(args, context).await,
    }
}
