//! `vltava mirror verify`: reads both clusters, and compares their records, configs and group offsets.

mod comparison;
mod groups;
mod partition;
mod reader;
mod report;
mod topic;

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use futures_util::{StreamExt, stream};
use vltava_mirror::Selection;
use vltava_model::Offset;
use vltava_node::config::parse_duration;
use vltava_proto::v1::{MirrorDescription, MirrorRecord, MirrorState};

use self::partition::PartitionCheck;
use self::reader::{Clusters, Logs};
use self::report::Report;
use self::topic::TopicPlan;
use super::source::SourceCluster;
use crate::client;
use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::output::{self, grouped};
use crate::progress_line::ProgressLine;
use crate::text::one_line;

const CONCURRENT_PARTITIONS: usize = 4;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Compare records, configs and group offsets with the source
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava mirror verify kafka.properties
  vltava mirror verify kafka.properties --topic orders

This reads every committed record from both clusters, while producers keep running. It exits with 1
if anything differs or could not be compared.")]
pub struct VerifyArgs {
    /// The source's client properties, with bootstrap.servers
    file: PathBuf,
    /// Only this mirror [default: all mirrors of that source]
    #[arg(long, value_name = "NAME")]
    mirror: Option<String>,
    /// Only this topic; repeatable
    #[arg(long)]
    topic: Vec<String>,
    /// How long to wait for records that are not copied yet
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    wait: Duration,
}

impl VerifyArgs {
    fn includes(&self, topic: &String) -> bool {
        self.topic.is_empty() || self.topic.contains(topic)
    }
}

pub async fn run(args: VerifyArgs, context: &Context) -> CliResult {
    let source = SourceCluster::connect(&args.file, context).await?;
    let clusters = Clusters { source, admin: client::admin(context)?, sessions: RefCell::default() };
    let mirrors = find_mirrors(&clusters, &args).await?;
    let mut report = Report::default();
    for mirror in &mirrors {
        let Some(settings) = &mirror.settings else { continue };
        let mut plans = Vec::new();
        for topic in mirror.topics.iter().filter(|topic| args.includes(&topic.name)) {
            let record = topic.record.clone().unwrap_or_default();
            match topic::compare(&clusters, settings, &topic.name, record, &mut report).await {
                Ok(plan) => plans.push(plan),
                Err(error) => report.topic(&topic.name).not_compared.push(format!("{}: {error}", topic.name)),
            }
        }
        compare_records(&clusters, &plans, args.wait, &mut report).await;
        let unpromoted = plans.iter().filter(|plan| plan.record.state() != MirrorState::Promoted);
        let topics: Vec<&str> = unpromoted.map(|plan| plan.name.as_str()).collect();
        if !topics.is_empty()
            && let Err(error) = groups::compare(&clusters, settings, &topics, &mut report).await
        {
            report.groups.entry("*".to_owned()).or_default().not_compared.push(format!("groups: {error}"));
        }
    }
    for settings in mirrors.iter().filter_map(|mirror| mirror.settings.as_ref()) {
        find_missing_topics(&clusters.source, settings, &args, &mut report)?;
    }
    if report.topics.is_empty() {
        return Err(CliError::failed(
            "the mirror has no topics that you may describe, so nothing was compared",
        ));
    }
    output::print(context.format, &report, Report::render)?;
    report.result()
}

async fn find_mirrors(clusters: &Clusters, args: &VerifyArgs) -> CliResult<Vec<MirrorDescription>> {
    let cluster_id = clusters.source.metadata.cluster_id.as_deref().unwrap_or_default();
    let mut mirrors = clusters.admin.list_mirrors().await?;
    mirrors.retain(|mirror| {
        mirror.settings.as_ref().is_some_and(|it| {
            it.source_cluster_id == cluster_id && args.mirror.as_ref().is_none_or(|name| *name == it.name)
        })
    });
    let topics = mirrors.iter().flat_map(|mirror| &mirror.topics);
    let unknown = args.topic.iter().find(|name| topics.clone().all(|topic| topic.name != **name));
    let problem = match (&args.mirror, unknown) {
        (Some(name), _) if mirrors.is_empty() => {
            format!("no mirror named {name} copies cluster {cluster_id}")
        }
        (None, _) if mirrors.is_empty() => format!("no mirror copies cluster {cluster_id}"),
        (_, Some(topic)) => format!("topic {topic} is not mirrored from cluster {cluster_id}"),
        (_, None) => return Ok(mirrors),
    };
    Err(CliError::new(Failure::NotFound, format!("{}: see `vltava mirror list`", one_line(&problem))))
}

fn find_missing_topics(
    source: &SourceCluster,
    mirror: &MirrorRecord,
    args: &VerifyArgs,
    report: &mut Report,
) -> CliResult {
    let selection = Selection::new(&mirror.topics, &mirror.exclude_topics).map_err(CliError::failed)?;
    for (name, topic) in &source.metadata.topics {
        let is_internal = topic.as_ref().is_ok_and(|topic| topic.is_internal);
        if is_internal
            || !selection.matches_topic(name)
            || !args.includes(name)
            || report.topics.contains_key(name)
        {
            continue;
        }
        if mirror.deleted_topics.contains(name) {
            report.notes.push(format!(
                "{name}: the source has this topic, but it is not mirrored because it was deleted here"
            ));
        } else {
            report
                .topic(name)
                .differences
                .push(format!("{name}: the topic matches mirror {}, but is not mirrored", mirror.name));
        }
    }
    Ok(())
}

async fn compare_records(clusters: &Clusters, plans: &[TopicPlan], wait: Duration, report: &mut Report) {
    let wait = Cell::new(wait);
    let records_read = Cell::new(0);
    let mut checks = Vec::new();
    for plan in plans {
        let state = plan.record.state();
        for (index, partition) in
            clusters.source.metadata.partitions_of(&plan.name).into_iter().take(plan.partitions).enumerate()
        {
            // A partition that was added after the promotion has no recorded end.
            let recorded_end = Offset::new(plan.record.ends.get(index).copied().unwrap_or(0));
            checks.push(PartitionCheck {
                logs: Logs { clusters, partition, local_topic_id: plan.record.topic_id.clone() },
                cleanup: plan.cleanup,
                promoted_at: (state == MirrorState::Promoted).then_some(recorded_end),
                is_following: state == MirrorState::Following,
                wait: &wait,
                records_read: &records_read,
            });
        }
    }
    let runs = checks.iter().map(async |check| (&check.logs.partition.topic, check.run().await));
    let mut results = stream::iter(runs).buffer_unordered(CONCURRENT_PARTITIONS);
    let mut progress = ProgressLine::new();
    let start = Instant::now();
    let mut done = 0;
    while done < checks.len() {
        if let Ok(Some((topic, findings))) = tokio::time::timeout(PROGRESS_INTERVAL, results.next()).await {
            report.topic(topic).merge(findings);
            done += 1;
        }
        let text = format!(
            "compared {done} of {} partitions, {} records",
            checks.len(),
            grouped(records_read.get())
        );
        progress.show(start.elapsed(), &text);
    }
}
