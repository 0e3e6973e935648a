//! The `vltava mirror` commands that assess and check a migration. They connect to the source themselves,
//! with the caller's credentials, so that nobody gains access to it through the brokers' files.

mod access;
mod check;
mod enforcement;
mod rollback_plan;
mod source;
mod sync_access;
mod verify;

use clap::Subcommand;

use crate::context::Context;
use crate::exit::CliResult;

#[derive(Subcommand, Debug)]
pub enum MigrationCommand {
    Check(check::CheckArgs),
    Verify(verify::VerifyArgs),
    SyncAccess(sync_access::SyncAccessArgs),
    RollbackPlan(rollback_plan::RollbackPlanArgs),
}

pub async fn run(command: MigrationCommand, context: &Context) -> CliResult {
    match command {
        MigrationCommand::Check(args) => check::run(args, context).await,
        MigrationCommand::Verify(args) => verify::run(args, context).await,
        MigrationCommand::SyncAccess(args) => sync_access::run(args, context).await,
        MigrationCommand::RollbackPlan(args) => rollback_plan::run(args, context).await,
    }
}
