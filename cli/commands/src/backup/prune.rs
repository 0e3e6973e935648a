//! `vltava backup prune`.

use std::num::NonZeroUsize;

use clap::{ArgGroup, Args};
use indicatif::DecimalBytes;
use vltava_backup::backup::BackupId;
use vltava_backup::prune::{PruneOptions, PruneReport, PruneRule, prune};

use super::job::{FromArgs, with_lock_release, with_progress};
use crate::context::Context;
use crate::exit::CliResult;
use crate::output;
use crate::output::counted;
use crate::signals::exit_on_signal;

/// Delete old backups
#[derive(Args, Debug)]
#[command(
    group = ArgGroup::new("rule").required(true).args(["keep", "backups"]),
    after_help = "\
Examples:
  vltava backup prune --from s3://backups/vltava --keep 14
  vltava backup prune --from ./backups --backup 3,4 --dry-run

No running cluster is needed. Tiered storage and records that other backups need are not affected. The command refuses \
to run while a backup is being created, and deletes nothing if a backup that it would keep has missing objects."
)]
pub struct PruneArgs {
    #[command(flatten)]
    store: FromArgs,

    /// Keep the newest N backups of each cluster and each selection of topics
    #[arg(long, value_name = "N", value_parser = parse_count)]
    keep: Option<NonZeroUsize>,

    /// Numbers of the backups to delete, comma-separated
    #[arg(long = "backup", value_name = "BACKUP", value_delimiter = ',')]
    backups: Vec<u64>,

    /// Also delete all objects that no backup lists; use it only if no catalog is missing from the store
    #[arg(long)]
    delete_orphans: bool,

    /// Show what would be deleted without changing anything
    #[arg(long)]
    dry_run: bool,
}

fn parse_count(text: &str) -> Result<NonZeroUsize, &'static str> {
    text.parse().map_err(|_| "keep at least 1; the last backup is deleted only by --backup")
}

pub async fn run(args: PruneArgs, context: &Context) -> CliResult {
    let job = args.store.open(None, context)?;
    let rule = args
        .keep
        .map_or_else(|| PruneRule::Delete(args.backups.into_iter().collect()), PruneRule::KeepNewest);
    let work =
        prune(&job, &rule, PruneOptions { is_dry_run: args.dry_run, deletes_orphans: args.delete_orphans });
    if args.dry_run {
        let plan =
            async { output::print(context.format, &with_progress(&job, "pruning", work).await?, text) };
        return exit_on_signal(plan).await;
    }
    let report = with_lock_release(&job, "pruning", work).await?;
    output::print(context.format, &report, text)
}

fn text(report: &PruneReport) -> String {
    let (deleted, freed, stay) =
        if report.dry_run { ("Would delete", "free", "keep") } else { ("Deleted", "freed", "kept") };
    let numbers = Vec::from_iter(report.deleted.iter().map(BackupId::to_string));
    let numbers = if numbers.is_empty() { String::new() } else { format!(" ({})", numbers.join(", ")) };
    let orphans = match report.orphaned_bytes {
        0 => String::new(),
        bytes => format!(
            "{} that no backup lists may still be needed: --delete-orphans deletes them.\n",
            DecimalBytes(bytes)
        ),
    };
    let notes: String = report.notes.iter().flat_map(|note| [note, "\n"]).collect();
    format!(
        "{deleted} {}{numbers}, {freed} {}, and {stay} {}.\n{notes}{orphans}",
        counted(report.deleted.len() as u64, "backup"),
        DecimalBytes(report.freed_bytes),
        report.kept.len()
    )
}
