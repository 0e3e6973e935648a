//! `vltava groups`: lists, describes and deletes consumer groups, and resets their committed offsets.

mod delete;
pub mod describe;
mod list;
mod offsets_file;
mod old_offsets;
pub mod partition_selection;
mod queue_view;
mod reset;
mod share_states_file;

use clap::{Args, Subcommand};

use crate::context::Context;
use crate::exit::CliResult;

/// Show and delete consumer groups, reset their offsets
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava groups list
  vltava groups describe billing
  vltava groups reset-offsets billing --topic orders --to-earliest --dry-run")]
pub struct GroupsArgs {
    #[command(subcommand)]
    command: GroupsCommand,
}

#[derive(Subcommand, Debug)]
enum GroupsCommand {
    /// List consumer groups, with members and lag
    List(list::ListArgs),
    /// Show consumer groups: members, committed offsets, lag
    Describe(describe::DescribeArgs),
    /// Reset the committed offsets of a group without members
    ResetOffsets(reset::ResetArgs),
    /// Delete committed offsets of a group
    DeleteOffsets(delete::DeleteOffsetsArgs),
    /// Delete groups without members, with their offsets
    Delete(delete::DeleteArgs),
}

pub async fn run(args: GroupsArgs, context: &Context) -> CliResult {
    match args.command {
        GroupsCommand::List(_) => list::run(context).await,
        GroupsCommand::Describe(args) => describe::run(args, context).await,
        GroupsCommand::ResetOffsets(args) => reset::run(args, context).await,
        GroupsCommand::DeleteOffsets(args) => delete::offsets(args, context).await,
        GroupsCommand::Delete(args) => delete::run(args, context).await,
    }
}
