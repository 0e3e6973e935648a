//! `vltava store`: compares the remote store with the cluster, adopts it, and recovers partitions from it.

use std::time::Duration;

use clap::{Args, Subcommand};
use serde::Serialize;
use vltava_client::Admin;
use vltava_model::store_url::StoreUrl;
use vltava_proto::v1::{AdoptStoreRequest, RecoverPartitionsRequest, StoreReport};

use crate::client;
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::output::{self, counted};
use crate::text::{one_line, shell_word};

/// The broker lists every segment before it responds.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(1_800);
const FINDINGS_SHOWN_MAX: usize = 50;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava store check
  vltava store adopt s3://logs/vltava
  vltava store recover clicks")]
pub struct StoreArgs {
    #[command(subcommand)]
    command: StoreCommand,
}

#[derive(Subcommand, Debug)]
enum StoreCommand {
    /// Compare the store with the cluster, and show what adopting it would do
    #[command(after_help = "\
Examples:
  vltava store check
  vltava store check --output json | jq '.findings[] | select(.loses_data)'

It checks the store's identity, each partition's manifest, and the size of each segment. The exit code is 0 only if all match.")]
    Check,
    /// Accept a moved, restored or replaced store as this cluster's remote store
    #[command(after_help = "\
Examples:
  vltava store adopt s3://logs/vltava
  vltava store adopt /mnt/tier --accept-data-loss

First set remote.log.storage.url on every broker and restart them. Afterwards the cluster rejects all other copies of the store, \
and other copies of the cluster reject this store. It deletes no object.")]
    Adopt {
        /// The store, as in the brokers' remote.log.storage.url
        url: String,
        /// Proceed even if records are lost; `vltava store check` lists them
        #[arg(long)]
        accept_data_loss: bool,
    },
    /// Recover tiered partitions whose replicas are all lost
    #[command(after_help = "\
Examples:
  vltava store recover clicks --dry-run
  vltava store recover clicks --partition 3

Each partition gets a leader whose log resumes after the last record in the store. Records that were never uploaded are lost.")]
    Recover {
        /// The tiered topic
        topic: String,
        /// The partitions to recover [default: all that have no leader]
        #[arg(long, value_delimiter = ',')]
        partition: Vec<u32>,
        /// Proceed even if a stopped broker may still have all records, or the store lacks segments
        #[arg(long)]
        accept_data_loss: bool,
        /// Show what would happen, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Serialize)]
struct ReportView<'a> {
    store: &'a str,
    broker: u32,
    partitions: u32,
    applied: bool,
    findings: Vec<FindingView<'a>>,
}

#[derive(Serialize)]
struct FindingView<'a> {
    topic: Option<&'a str>,
    partition: Option<u32>,
    problem: &'a str,
    action: &'a str,
    loses_data: bool,
}

pub async fn run(args: StoreArgs, context: &Context) -> CliResult {
    // An unreachable cluster is reported within the usual time, not that of a long survey.
    client::metadata(context).await?;
    let admin = Admin::with_timeout(client::connect(context)?, context.timeout.unwrap_or(DEFAULT_TIMEOUT));
    match args.command {
        StoreCommand::Check => check(&admin, context).await,
        StoreCommand::Adopt { url, accept_data_loss } => {
            let base = std::env::current_dir().map_err(CliError::failed)?;
            let url = StoreUrl::parse(&url, &base)
                .map_err(|error| CliError::usage(format!("the address {error}: {}", error.advice())))?;
            let report =
                admin.adopt_store(AdoptStoreRequest { url: url.to_string(), accept_data_loss }).await?;
            print(context, &report, "Adoption", report.is_applied.then_some("The store is adopted."))?;
            check_applied(&report)
        }
        StoreCommand::Recover { topic, partition, accept_data_loss, dry_run } => {
            let request =
                RecoverPartitionsRequest { topic, partitions: partition, accept_data_loss, dry_run };
            let report = admin.recover_partitions(request).await?;
            if dry_run {
                return print(context, &report, "Recovery", Some("This was a dry run: nothing was changed."));
            }
            let advice = "Recovered. A consumer group that had read further would skip new records: move it back with \
                          `vltava groups reset-offsets`.";
            print(context, &report, "Recovery", report.is_applied.then_some(advice))?;
            check_applied(&report)
        }
    }
}

async fn check(admin: &Admin, context: &Context) -> CliResult {
    let report = admin.check_store().await?;
    if report.findings.is_empty() {
        return print(context, &report, "", Some("The store matches the cluster."));
    }
    print(context, &report, "If adopted", None)?;
    if report.findings.iter().all(|finding| finding.action.is_empty()) {
        return Err(CliError::failed("the store belongs to the cluster, but has the problems listed above"));
    }
    Err(CliError::failed(format!(
        "the store does not match the cluster: mount or configure the complete store, or keep this one with `vltava store adopt {}`",
        shell_word(&report.url)
    )))
}

fn check_applied(report: &StoreReport) -> CliResult {
    if report.is_applied {
        return Ok(());
    }
    Err(CliError::failed(
        "nothing was changed, because data would be lost: fix the cause, or add --accept-data-loss. A standby \
         or an earlier backup may have the last copy of these records",
    ))
}

fn print(context: &Context, report: &StoreReport, action_label: &str, conclusion: Option<&str>) -> CliResult {
    let findings = report.findings.iter().map(|finding| FindingView {
        topic: Some(finding.topic.as_str()).filter(|topic| !topic.is_empty()),
        partition: finding.partition,
        problem: &finding.problem,
        action: &finding.action,
        loses_data: finding.loses_data,
    });
    let mut findings: Vec<_> = findings.collect();
    // Losses must not be among the findings that the text leaves out.
    findings.sort_by_key(|it| (it.partition.is_some(), !it.loses_data, it.topic, it.partition));
    let view = ReportView {
        store: &report.url,
        broker: report.broker_id,
        partitions: report.partitions,
        applied: report.is_applied,
        findings,
    };
    output::print(context.format, &view, |view| {
        let partitions = counted(view.partitions.into(), "partition");
        let mut lines =
            vec![format!("Broker {} compared {partitions} with {}.", view.broker, one_line(view.store))];
        for finding in view.findings.iter().take(FINDINGS_SHOWN_MAX) {
            let subject = match finding.partition {
                Some(partition) => format!("{}-{partition}", finding.topic.unwrap_or("(hidden topic)")),
                None => "Store".to_owned(),
            };
            lines.push(one_line(&format!("{subject}: {}.", finding.problem)));
            if !finding.action.is_empty() {
                let warning = if finding.loses_data { " (DATA LOSS)" } else { "" };
                lines.push(format!("  {action_label}{warning}: {}", one_line(finding.action)));
            }
        }
        if view.findings.len() > FINDINGS_SHOWN_MAX {
            lines.push(format!(
                "{} more are listed by --output json.",
                view.findings.len() - FINDINGS_SHOWN_MAX
            ));
        }
        lines.extend(conclusion.map(str::to_owned));
        lines.join("\n") + "\n"
    })
}
