//! `vltava users delete`.

use std::collections::BTreeSet;

use clap::Args;
use vltava_proto::v1::{AlterUsersRequest, ScramRemovedRecord};

use super::leftovers;
use crate::client::{self, FirstError};
use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::output;
use crate::text::one_line;

/// Delete users: nobody logs in with their passwords any more, and their open connections are closed
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava users delete alice
  vltava users delete alice bob --if-exists

The user's ACLs and quotas remain, and apply to any future user with that name. The command lists them and \
shows how to remove them.")]
pub struct DeleteArgs {
    /// Users to delete
    #[arg(required = true)]
    names: Vec<String>,

    /// Succeed for users that do not exist
    #[arg(long)]
    if_exists: bool,
}

pub async fn run(args: DeleteArgs, context: &Context) -> CliResult {
    let admin = client::admin(context)?;
    let known = admin.describe_users(args.names.clone()).await?;
    let mut errors = FirstError::default();
    let is_known = |name: &String| known.iter().any(|user| user.name == *name);
    for name in args.names.iter().filter(|name| !args.if_exists && !is_known(name)) {
        let message = format!("there is no user {}: `vltava users list` shows them", one_line(name));
        errors.add(CliError::new(Failure::NotFound, message));
    }
    let delete = known.iter().flat_map(|user| {
        let removed = |mechanism| ScramRemovedRecord { name: user.name.clone(), mechanism };
        user.credentials.iter().map(move |credential| removed(credential.mechanism))
    });
    let request = AlterUsersRequest { delete: delete.collect(), ..AlterUsersRequest::default() };
    let mut deleted: BTreeSet<String> = known.iter().map(|user| user.name.clone()).collect();
    if !deleted.is_empty() {
        for result in admin.alter_users(request).await? {
            if let Some(error) = &result.error {
                deleted.remove(&result.name);
                errors.add(client::resource_error(error).context(one_line(&result.name)));
            }
        }
    }
    output::print_deleted(context.format, "user", deleted.iter().cloned().collect())?;
    for name in &deleted {
        for line in leftovers::describe(&admin, name).await {
            eprintln!("vltava: {line}");
        }
    }
    errors.into_result()
}
