//! `vltava users`: creates, lists and deletes users with passwords. The cluster gets keys that are derived
//! here, never the password.

mod create;
mod delete;
mod leftovers;
mod list;
mod password;
mod rotate;

use clap::{Args, Subcommand};
use vltava_client::Admin;
use vltava_metadata::access::mechanism_from_proto;
use vltava_proto::v1::{AlterUsersRequest, User, UserCredential};

use crate::client::{self, FirstError};
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::times::now_ms;

/// Create, list and delete users that log in with a password
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava users create alice
  vltava users list
  vltava users rotate alice --keep-old 24h
  vltava users delete alice

With an authorizer, a new user has no permissions until you run `vltava acls add`. Clients that use mTLS \
need no user: their principal is the certificate's subject, such as CN=alice.")]
pub struct UsersArgs {
    #[command(subcommand)]
    command: UsersCommand,
}

#[derive(Subcommand, Debug)]
enum UsersCommand {
    /// Create a user or change a password
    Create(create::CreateArgs),
    /// Change a password, and keep the old one valid for some time
    Rotate(rotate::RotateArgs),
    /// List users and their SASL mechanisms
    List(list::ListArgs),
    /// Delete users and close their connections
    Delete(delete::DeleteArgs),
}

impl UsersArgs {
    /// Reads the new password, before the command uses the cluster.
    pub fn with_password(self) -> CliResult<Self> {
        Ok(match self.command {
            UsersCommand::Create(args) => Self { command: UsersCommand::Create(args.with_password()?) },
            UsersCommand::Rotate(args) => Self { command: UsersCommand::Rotate(args.with_password()?) },
            command => Self { command },
        })
    }
}

pub async fn run(args: UsersArgs, context: &Context) -> CliResult {
    match args.command {
        UsersCommand::Create(args) => create::run(args, context).await,
        UsersCommand::Rotate(args) => rotate::run(args, context).await,
        UsersCommand::List(_) => list::run(context).await,
        UsersCommand::Delete(args) => delete::run(args, context).await,
    }
}

fn mechanism(credential: &UserCredential) -> &'static str {
    mechanism_from_proto(credential.mechanism).map_or("unknown", |mechanism| mechanism.name())
}

/// When the user's password from before a rotation expires, unless it has.
fn old_valid_until_ms(user: &User) -> Option<i64> {
    user.credentials
        .iter()
        .filter_map(|it| it.old_valid_until_ms)
        .max()
        .filter(|until_ms| *until_ms > now_ms())
}

async fn alter(admin: &Admin, request: AlterUsersRequest) -> CliResult {
    let mut errors = FirstError::default();
    let mut results = admin.alter_users(request).await?;
    if results.is_empty() {
        // A node of an earlier release skips the changes that it does not know.
        return Err(CliError::failed(rotate::NEEDS_UPGRADE));
    }
    // Each mechanism has its own result.
    results.dedup();
    for result in results {
        result.error.iter().for_each(|error| errors.add(client::resource_error(error)));
    }
    errors.into_result()
}
