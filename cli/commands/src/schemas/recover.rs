//! `vltava schemas recover`.

use clap::Args;
use serde::Serialize;
use vltava_backup::surplus_schemas;

use crate::client;
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::output::{self, counted};
use crate::primary_args::{PrimaryArgs, at_primary};

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava schemas recover _schemas-surplus-5f3a09c1 --primary-server west1:7092

Run it on a former primary when `vltava mirror resync` advises it. The versions arrive soft-deleted: records with their ids \
can be decoded, and no subject gets another latest version. Repeating the command adds no schema twice.")]
pub struct RecoverArgs {
    /// The topic in this cluster that has the registry's records
    topic: String,
    #[command(flatten)]
    primary: PrimaryArgs,
    /// Report what would be added, and any conflicts, without changing anything
    #[arg(long)]
    dry_run: bool,
}

#[derive(Serialize)]
struct RecoveryReport {
    dry_run: bool,
    added_versions: u64,
    present_versions: u64,
}

pub async fn run(args: RecoverArgs, context: &Context) -> CliResult {
    let local = client::admin(context)?;
    let local_id = local.known_brokers().await?.cluster_id;
    let primary = client::admin(&args.primary.context(context)?)?;
    if primary.known_brokers().await.map_err(at_primary)?.cluster_id == local_id {
        return Err(CliError::usage(
            "the primary is this cluster itself: name the cluster that has taken over",
        ));
    }
    let snapshot = surplus_schemas::read(&local, &args.topic).await?;
    let merged = primary.import_schemas(&snapshot, args.dry_run).await.map_err(at_primary)?;
    if !merged.conflicts.is_empty() {
        return Err(CliError::failed(format!(
            "nothing was added to the primary, because {}. Read the schemas with `vltava consume {} --from-beginning`, \
             and decode the records with schema files",
            merged.conflicts.join("; "),
            args.topic
        )));
    }
    let report = RecoveryReport {
        dry_run: args.dry_run,
        added_versions: merged.added,
        present_versions: merged.present,
    };
    output::print(context.format, &report, |report| {
        let verb = if report.dry_run { "Would add" } else { "Added" };
        let added = counted(report.added_versions, "soft-deleted version");
        format!("{verb} {added} to the primary, which already had {}.\n", report.present_versions)
    })
}
