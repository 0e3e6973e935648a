//! `vltava users`: creates, lists and deletes users with passwords. The cluster gets keys that are derived
//! here, never the password.

mod create;
mod delete;
mod leftovers;
mod list;
mod password;

use clap::{Args, Subcommand};
use vltava_metadata::access::mechanism_from_proto;
use vltava_proto::v1::UserCredential;

use crate::args::Context;
use crate::exit::CliResult;

/// Create, list and delete users that log in with a password
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava users create alice
  vltava users list
  vltava users delete alice

A user may do nothing before `vltava acls add` allows it. Whoever shows a certificate needs no user: its name is the certificate's \
subject, as in CN=alice.")]
pub struct UsersArgs {
    #[command(subcommand)]
    command: UsersCommand,
}

#[derive(Subcommand, Debug)]
enum UsersCommand {
    /// Create a user, or give one another password
    Create(create::CreateArgs),
    /// List users, and how they can log in
    List(list::ListArgs),
    /// Delete users: nobody logs in with their passwords any more, and their open connections are closed
    Delete(delete::DeleteArgs),
}

impl UsersArgs {
    /// Reads the password for `create`, before the command uses the cluster.
    pub fn with_password(self) -> CliResult<Self> {
        Ok(match self.command {
            UsersCommand::Create(args) => Self { command: UsersCommand::Create(args.with_password()?) },
            command => Self { command },
        })
    }
}

pub async fn run(args: UsersArgs, context: &Context) -> CliResult {
    match args.command {
        UsersCommand::Create(args) => create::run(args, context).await,
        UsersCommand::List(_) => list::run(context).await,
        UsersCommand::Delete(args) => delete::run(args, context).await,
    }
}

fn mechanism(credential: &UserCredential) -> &'static str {
    mechanism_from_proto(credential.mechanism).map_or("unknown", |mechanism| mechanism.name())
}
