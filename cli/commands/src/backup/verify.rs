//! `vltava backup verify`.

use clap::Args;
use indicatif::DecimalBytes;
use vltava_backup::backup::BackupId;
use vltava_backup::verify::{VerifiedBackup, verify};

use super::job::{FromArgs, RateArgs, gaps_text, with_progress};
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::output;
use crate::output::counted;
use crate::text::one_line;

/// Of one backup; `--output json` has all.
const PROBLEMS_MAX: usize = 20;

/// Read backups in full and verify their checksums
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava backup verify --from s3://backups/vltava
  vltava backup verify --from ./backups --backup 17 --rate 50MiB

No running cluster is needed, and nothing is written. The command lists missing or corrupted objects and exits with 1 \
if there are any.")]
pub struct VerifyArgs {
    #[command(flatten)]
    store: FromArgs,

    /// Backups to verify, comma-separated [default: all]
    #[arg(long = "backup", value_name = "BACKUP", value_delimiter = ',')]
    backups: Vec<BackupId>,

    #[command(flatten)]
    rate: RateArgs,
}

pub async fn run(args: VerifyArgs, context: &Context) -> CliResult {
    let job = args.store.open(args.rate.rate, context)?;
    let verified = with_progress(&job, "verifying", verify(&job, args.backups)).await?;
    output::print(context.format, &verified, |verified| verified.iter().map(text).collect())?;
    match verified.iter().filter(|it| !it.problems.is_empty()).count() as u64 {
        0 => Ok(()),
        count => Err(CliError::failed(format!(
            "{} can't be fully restored: put the objects back, or run `vltava backup create --full`, since \
             incremental backups would reuse the missing or corrupted objects",
            counted(count, "backup")
        ))),
    }
}

fn text(verified: &VerifiedBackup) -> String {
    let VerifiedBackup { backup, partitions, segments, bytes, problems, gaps } = verified;
    if problems.is_empty() && !gaps.is_empty() {
        return gaps_text(&format!("Backup {backup} has all its objects, but"), gaps);
    }
    if problems.is_empty() {
        let (partitions, segments) = (counted(*partitions, "partition"), counted(*segments, "segment"));
        return format!("Backup {backup} is intact: {partitions}, {segments}, {}.\n", DecimalBytes(*bytes));
    }
    let lines: String =
        problems.iter().take(PROBLEMS_MAX).map(|problem| format!("  {}\n", one_line(problem))).collect();
    format!("Backup {backup} has {}:\n{lines}", counted(problems.len() as u64, "problem"))
}
