//! `vltava acls`: adds, removes, lists and checks entries of access control lists.

mod add;
mod can_i;
mod entries;
mod flags;
pub mod groups;
mod list;
mod open_resources;
mod remove;

use clap::{Args, Subcommand};

pub use self::entries::{Entry, table};
pub use self::open_resources::is_open;
use crate::context::Context;
use crate::exit::CliResult;

/// Show and change who may do what
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava acls add --allow alice --producer --topic orders
  vltava acls list --topic orders
  vltava acls can-i alice write orders
  vltava acls remove --principal alice

ACLs are enforced when the nodes set authorizer.class.name=StandardAuthorizer. Principals in `super.users` \
bypass them. Everyone else needs a matching allow ACL and no matching deny ACL.")]
pub struct AclsArgs {
    #[command(subcommand)]
    command: AclsCommand,
}

#[derive(Subcommand, Debug)]
enum AclsCommand {
    /// Add ACLs that allow or deny operations
    Add(add::AddArgs),
    /// Show matching ACLs and remove them
    Remove(remove::RemoveArgs),
    /// List ACLs
    List(list::ListArgs),
    /// Check whether an operation is allowed, and show the ACL that decides
    #[command(name = "can-i")]
    CanI(can_i::CanIArgs),
}

pub async fn run(args: AclsArgs, context: &Context) -> CliResult {
    match args.command {
        AclsCommand::Add(args) => add::run(args, context).await,
        AclsCommand::Remove(args) => remove::run(args, context).await,
        AclsCommand::List(args) => list::run(args, context).await,
        AclsCommand::CanI(args) => can_i::run(args, context).await,
    }
}
