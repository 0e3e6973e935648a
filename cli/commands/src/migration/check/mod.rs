//! `vltava mirror check`: lists what would block a migration. It only reads.

mod clients;
mod logs;
mod report;
mod target;
mod topics;

use std::path::PathBuf;
use std::time::Instant;

use clap::Args;
use futures_util::{StreamExt, stream};
use vltava_kafka::ApiKey;
use vltava_kafka_client::Error;
use vltava_migration::check::topics::select;
use vltava_migration::check::{Report, Severity};
use vltava_mirror::{Overrides, Selection};

use super::source::SourceCluster;
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::output::{self, counted};
use crate::progress_line::ProgressLine;
use crate::{client, text};

const CONCURRENT_REQUESTS: usize = 16;

/// List what would block a migration from a Kafka cluster
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava mirror check kafka.properties
  vltava mirror check kafka.properties --topics 'orders.*' --target

This only reads from the source, and needs no Vltava cluster. It exits with 1 if it finds a blocker.")]
pub struct CheckArgs {
    /// The source's client properties, with bootstrap.servers
    file: PathBuf,
    /// Check the topics whose whole name matches this regular expression; repeatable
    #[arg(long, value_name = "PATTERN", default_value = ".*")]
    topics: Vec<String>,
    /// Leave out the topics that match; repeatable
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<String>,
    /// Check the groups that match; repeatable
    #[arg(long, value_name = "PATTERN", default_value = ".*")]
    groups: Vec<String>,
    /// A topic config that the mirror will override, on all topics or on those that match; repeatable
    #[arg(long, value_name = "[REGEX:]NAME=VALUE", value_parser = text::config)]
    config: Vec<(String, String)>,
    /// Also check the Vltava cluster of --server or the context for name clashes, replicas and disk space
    #[arg(long)]
    target: bool,
    /// The replication factor of the copies [default: the target's default]
    #[arg(long, value_name = "N", requires = "target", value_parser = clap::value_parser!(u32).range(1..))]
    replication_factor: Option<u32>,
}

struct Progress {
    line: ProgressLine,
    start: Instant,
}

impl Progress {
    fn show(&mut self, text: &str) {
        self.line.show(self.start.elapsed(), text);
    }
}

pub async fn run(args: CheckArgs, context: &Context) -> CliResult {
    let mut report = assess(&args, context).await?;
    report.sort();
    output::print(context.format, &report, report::render)?;
    match report.blockers() {
        0 => Ok(()),
        count => Err(CliError::failed(format!("found {}", counted(count as u64, "blocker")))),
    }
}

async fn assess(args: &CheckArgs, context: &Context) -> CliResult<Report> {
    let topics = Selection::new(&args.topics, &args.exclude).map_err(CliError::usage)?;
    let groups = Selection::new(&args.groups, &[]).map_err(CliError::usage)?;
    let overrides =
        Overrides::new(args.config.iter().map(|(key, value)| (key, value))).map_err(CliError::usage)?;
    let mut report = Report::default();
    let mut progress = Progress { line: ProgressLine::new(), start: Instant::now() };
    progress.show("connecting to the source's brokers");
    let source = match SourceCluster::connect(&args.file, context).await {
        Err(error @ Error::Properties(_)) => return Err(error.into()),
        result => report.require(result),
    };
    let Some(mut source) = source else { return Ok(report) };
    report.cluster_id = source.metadata.cluster_id.clone();
    report.brokers = source.metadata.brokers.clone();
    check_brokers(&mut source, &mut report).await;

    progress.show("checking topics");
    select(&source.metadata, &topics, &mut report);
    topics::check_configs(&source, &overrides, &mut report).await;
    topics::measure(&source, &mut report).await;
    logs::check(&source, &mut report, &mut progress).await;
    progress.show("checking groups, ACLs and users");
    clients::check_groups(&source, &groups, &mut report).await;
    let admin = args.target.then(|| client::admin(context)).transpose()?;
    clients::check_access(&source, admin.as_ref(), &mut report).await;
    if let Some(admin) = &admin {
        progress.show("checking the target");
        if let Err(error) = target::check(admin, args, &mut report).await {
            let remedy = "Check --server and your permissions in the Vltava cluster, or omit --target.";
            report.add(Severity::Blocker, "target", error, remedy);
        }
    } else {
        let remedy = "Add --target once the Vltava cluster is running.";
        report.add(
            Severity::Note,
            "target",
            "name clashes, replicas and disk space were not checked",
            remedy,
        );
    }
    Ok(report)
}

/// Removes the brokers that fail from the metadata, so that later checks do not wait for them again.
async fn check_brokers(source: &mut SourceCluster, report: &mut Report) {
    let probes =
        source.metadata.brokers.iter().map(async |(id, address)| (*id, probe(source, address).await));
    let results: Vec<_> = stream::iter(probes).buffered(CONCURRENT_REQUESTS).collect().await;
    for (id, result) in results {
        if report.require(result).is_none() {
            source.metadata.brokers.remove(&id);
        }
    }
}

async fn probe(source: &SourceCluster, address: &str) -> Result<(), Error> {
    let connection = source.cluster.connect(address).await?;
    for api in
        [ApiKey::Fetch, ApiKey::ListOffsets, ApiKey::DescribeConfigs, ApiKey::ListGroups, ApiKey::OffsetFetch]
    {
        connection.version(api)?;
    }
    Ok(())
}
