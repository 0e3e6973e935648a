//! `vltava backup list`.

use clap::Args;
use indicatif::DecimalBytes;
use serde::Serialize;
use vltava_backup::backup::{self, BackupId, ListedBackup};
use vltava_remote_log::catalog::Omissions;

use super::job::{FromArgs, with_progress};
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::output::{self, Rows, grouped, or_dash};
use crate::text::one_line;
use crate::times;

/// List the backups in a store
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava backup list --from s3://backups/vltava

No running cluster is needed. If a cluster uses this store for tiered storage, it is listed under its cluster ID, and \
its uploaded records can be restored like a backup.")]
pub struct ListArgs {
    #[command(flatten)]
    store: FromArgs,
}

#[derive(Serialize)]
struct BackupView {
    backup: BackupId,
    cluster_id: Option<String>,
    created_ms: Option<i64>,
    /// Empty for the whole cluster.
    selection: Vec<String>,
    topics: Option<u64>,
    groups: Option<u64>,
    bytes: Option<u64>,
    #[serde(flatten)]
    omissions: Omissions,
    error: Option<String>,
}

fn view(ListedBackup { id, summary }: ListedBackup) -> BackupView {
    let (error, summary) = (summary.as_ref().err().map(ToString::to_string), summary.as_ref().ok());
    BackupView {
        backup: id,
        cluster_id: summary.map(|it| it.cluster_id.to_string()),
        created_ms: summary.map(|it| it.created_ms),
        selection: summary.map(|it| it.selection.clone()).unwrap_or_default(),
        topics: summary.map(|it| it.topics),
        groups: summary.map(|it| it.groups),
        bytes: summary.and_then(|it| it.bytes),
        omissions: summary.map(|it| it.omissions.clone()).unwrap_or_default(),
        error,
    }
}

pub async fn run(args: ListArgs, context: &Context) -> CliResult {
    let job = args.store.open(None, context)?;
    let backups: Vec<_> =
        with_progress(&job, "listing", backup::list(&job)).await?.into_iter().map(view).collect();
    output::print(context.format, &backups, |backups| text(backups))?;
    backups
        .iter()
        .find_map(|it| it.error.as_deref())
        .map_or(Ok(()), |error| Err(CliError::failed(one_line(error))))
}

fn text(backups: &[BackupView]) -> String {
    if backups.is_empty() {
        return "No backups.\n".to_owned();
    }
    let mut rows = Rows::new(&["BACKUP", "CREATED", "OF", "TOPICS", "GROUPS", "SIZE", "CLUSTER"]);
    for backup in backups {
        let mut of = match (backup.backup, &backup.selection[..]) {
            _ if backup.error.is_some() => "unreadable".to_owned(),
            (BackupId::Cluster(_), _) => "tiered storage".to_owned(),
            (_, []) => "whole cluster".to_owned(),
            (_, [a, b, c, more @ ..]) if !more.is_empty() => format!("{a},{b},{c},…"),
            (_, names) => names.join(","),
        };
        match &backup.omissions.excluded_topics[..] {
            [] => {}
            [name] => of += &format!(" except {name}"),
            names => of += &format!(" except {} topics", names.len()),
        }
        if backup.omissions.without_schemas {
            of += " without schemas";
        }
        if !backup.omissions.gaps.is_empty() {
            of += " (partial)";
        }
        rows.add([
            backup.backup.to_string(),
            or_dash(backup.created_ms.map(|ms| times::time_text(ms / 1000 * 1000))),
            one_line(&of),
            or_dash(backup.topics.map(grouped)),
            or_dash(backup.groups.map(grouped)),
            or_dash(backup.bytes.map(DecimalBytes)),
            or_dash(backup.cluster_id.as_ref()),
        ]);
    }
    rows.render()
}
