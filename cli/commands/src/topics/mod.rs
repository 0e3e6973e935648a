//! `vltava topics`: creates, lists, describes, alters and deletes topics, and moves their replicas and
//! leaders.

mod alter;
mod create;
mod delete;
mod deleted;
mod describe;
mod elect;
mod list;
mod mirror_view;
mod purge;
mod reassign;
mod records;
mod remote_view;
mod schedule_view;
mod undelete;
pub mod usage;

use clap::{Args, Subcommand};

use crate::context::Context;
use crate::exit::CliResult;

/// Create, show, change and delete topics
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava topics create orders --partitions 6 --replication-factor 3
  vltava topics describe orders
  vltava topics alter orders --config retention.ms=7d")]
pub struct TopicsArgs {
    #[command(subcommand)]
    command: TopicsCommand,
}

#[derive(Subcommand, Debug)]
enum TopicsCommand {
    /// Create a topic
    Create(create::CreateArgs),
    /// List topics
    List(list::ListArgs),
    /// Show topics: leaders, replicas, ISR, offsets
    Describe(describe::DescribeArgs),
    /// Add partitions and replicas, set and clear configs
    Alter(alter::AlterArgs),
    /// Delete topics with all their records
    Delete(delete::DeleteArgs),
    /// Restore a deleted topic
    Undelete(undelete::UndeleteArgs),
    /// Permanently remove a deleted topic and free its disk space
    Purge(purge::PurgeArgs),
    /// Delete the oldest records of a partition
    DeleteRecords(records::DeleteRecordsArgs),
    /// Run a preferred or unclean leader election
    ElectLeaders(elect::ElectArgs),
    /// Start, list or cancel partition reassignments
    Reassign(reassign::ReassignArgs),
}

impl TopicsArgs {
    /// Whether it may wait for copies of replicas, and not only for a response.
    pub const fn moves_replicas(&self) -> bool {
        matches!(self.command, TopicsCommand::Reassign(_) | TopicsCommand::Alter(_))
    }

    /// Whether it may wait for a confirmation on the terminal.
    pub fn asks_for_confirmation(&self) -> bool {
        match &self.command {
            TopicsCommand::Delete(args) => args.asks_for_confirmation(),
            TopicsCommand::Purge(args) => args.asks_for_confirmation(),
            _ => false,
        }
    }
}

pub async fn run(args: TopicsArgs, context: &Context) -> CliResult {
    match args.command {
        TopicsCommand::Create(args) => create::run(args, context).await,
        TopicsCommand::List(args) if args.deleted => deleted::list(context).await,
        TopicsCommand::List(_) => list::run(context).await,
        TopicsCommand::Describe(args) => describe::run(args, context).await,
        TopicsCommand::Alter(args) => alter::run(args, context).await,
        TopicsCommand::Delete(args) => delete::run(args, context).await,
        TopicsCommand::Undelete(args) => undelete::run(args, context).await,
        TopicsCommand::Purge(args) => purge::run(args, context).await,
        TopicsCommand::DeleteRecords(args) => records::run(args, context).await,
        TopicsCommand::ElectLeaders(args) => elect::run(args, context).await,
        TopicsCommand::Reassign(args) => reassign::run(args, context).await,
    }
}

/// As 32 hexadecimal digits.
pub fn topic_id(bytes: &[u8]) -> String {
    vltava_model::TopicId::from_slice(bytes).map(|id| id.to_string()).unwrap_or_default()
}
