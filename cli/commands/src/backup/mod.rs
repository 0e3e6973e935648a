//! `vltava backup`. The work is done by the crate `backup`.
//!
//! | module | contents |
//! |---|---|
//! | `create`, `restore` | the commands that use a cluster |
//! | `list`, `verify`, `prune` | those that use only the store |
//! | `job` | the store's address, progress, and exit codes |

mod create;
mod job;
mod list;
mod prune;
mod restore;
mod verify;

use clap::{Args, Subcommand};

pub use self::job::parse_rate;
use crate::context::Context;
use crate::exit::CliResult;
use crate::signals::exit_on_signal;

/// Back up and restore topics or a whole cluster
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava backup create --to s3://backups/vltava
  vltava backup list --from s3://backups/vltava
  vltava backup verify --from s3://backups/vltava
  vltava backup prune --from s3://backups/vltava --keep 14
  vltava backup restore --from s3://backups/vltava --topic orders --as orders-old

A store is s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX, or a local directory. Credentials come \
from this command's environment, for example AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. A failed step is retried \
until --timeout expires (two minutes by default).")]
pub struct BackupArgs {
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Subcommand, Debug)]
enum BackupCommand {
    /// Create an incremental backup of a running cluster
    Create(create::CreateArgs),
    /// List the backups in a store
    List(list::ListArgs),
    /// Read backups in full and verify their checksums
    Verify(verify::VerifyArgs),
    /// Delete old backups
    Prune(prune::PruneArgs),
    /// Restore topics or a whole cluster
    Restore(restore::RestoreArgs),
}

impl BackupArgs {
    pub const fn uses_cluster(&self) -> bool {
        matches!(self.command, BackupCommand::Create(_) | BackupCommand::Restore(_))
    }
}

pub async fn run(args: BackupArgs, context: &Context) -> CliResult {
    match args.command {
        BackupCommand::Create(args) => create::run(args, context).await,
        BackupCommand::List(args) => exit_on_signal(Box::pin(list::run(args, context))).await,
        BackupCommand::Verify(args) => exit_on_signal(Box::pin(verify::run(args, context))).await,
        BackupCommand::Prune(args) => prune::run(args, context).await,
        BackupCommand::Restore(args) => exit_on_signal(Box::pin(restore::run(args, context))).await,
    }
}
