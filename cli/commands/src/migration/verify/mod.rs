//! `vltava mirror verify`: reads what a failover needs from both clusters, for `vltava_migration::verify` to compare.

mod cluster;
mod group_configs;
mod groups;
mod partition;
mod queues;
mod reader;
mod report;
mod schedules;
mod topic;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use futures_util::{StreamExt, stream};
use vltava_migration::verify::topic::{add_missing, hidden_parts};
use vltava_migration::verify::{Findings, Report, Section};
use vltava_mirror::{Overrides, Selection};
use vltava_model::Offset;
use vltava_node::config::parse_duration;
use vltava_proto::v1::{MirrorDescription, MirrorRecord, MirrorState};

use self::partition::PartitionCheck;
use self::queues::QueueReader;
use self::reader::{Clusters, Logs, ReadError};
use self::topic::TopicPlan;
use super::source::SourceCluster;
use crate::client;
use crate::context::Context;
use crate::exit::{CliError, CliResult, Failure};
use crate::output::{self, grouped};
use crate::progress_line::ProgressLine;
use crate::text::one_line;

const CONCURRENT_PARTITIONS: usize = 4;
const STATE_POLL_INTERVAL: Duration = Duration::from_secs(1);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Compare records, configs, groups, queues, schedules, schemas and ACLs with the source
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava mirror verify kafka.properties
  vltava mirror verify kafka.properties --topic orders
  vltava mirror verify primary.properties --strict

This reads every committed record from both clusters, while producers keep running. It exits with 1
if anything differs or could not be compared. ACLs, and comparisons that need more permissions than
the mirror does, only cause warnings.")]
pub struct VerifyArgs {
    /// The source's client properties, with bootstrap.servers
    file: PathBuf,
    /// Only this mirror [default: all mirrors of that source]
    #[arg(long, value_name = "NAME")]
    mirror: Option<String>,
    /// Only this topic; repeatable
    #[arg(long)]
    topic: Vec<String>,
    /// How long to wait for records, and then for the progress of queues and schedules, that are not copied yet
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    wait: Duration,
    /// Also exit with 1 on a warning, such as a different ACL, or anything that was not compared for lack of a permission
    #[arg(long)]
    strict: bool,
}

impl VerifyArgs {
    fn includes(&self, topic: &String) -> bool {
        self.topic.is_empty() || self.topic.contains(topic)
    }
}

pub async fn run(args: VerifyArgs, context: &Context) -> CliResult {
    let source = SourceCluster::connect(&args.file, context).await?;
    let admin = client::admin(context)?;
    let cluster_id = source.metadata.cluster_id.as_deref().unwrap_or_default();
    let mirrors = source.mirrors(&admin).await?;
    let mirrored_topics =
        mirrors.iter().flat_map(|mirror| &mirror.topics).map(|topic| topic.name.clone()).collect();
    let mirrors = select_mirrors(mirrors, cluster_id, &args)?;
    let clusters = Clusters { source, admin, sessions: RefCell::default(), mirrored_topics };
    let mut report = Report::default();
    for mirror in &mirrors {
        compare_mirror(&clusters, mirror, &args, &mut report).await?;
    }
    let has_topics = report.topics.0.keys().any(|name| name != "*");
    for settings in mirrors.iter().filter_map(|mirror| mirror.settings.as_ref()) {
        find_missing_topics(&clusters.source, settings, &args, &mut report)?;
    }
    if !has_topics && report.result(false).is_ok() {
        return Err(CliError::failed(
            "the mirror has no topics that you may describe, so nothing was compared",
        ));
    }
    cluster::compare(&clusters, &mut report).await;
    output::print(context.format, &report, |report| report::render(report, args.strict))?;
    report.result(args.strict).map_err(CliError::failed)
}

async fn compare_mirror(
    clusters: &Clusters,
    mirror: &MirrorDescription,
    args: &VerifyArgs,
    report: &mut Report,
) -> CliResult {
    let Some(settings) = &mirror.settings else { return Ok(()) };
    let overrides =
        Overrides::new(settings.configs.iter().map(|it| (&it.name, &it.value))).map_err(CliError::failed)?;
    let selection = Selection::new(&settings.groups, &settings.exclude_groups).map_err(CliError::failed)?;
    if args.topic.is_empty() {
        report.topics.add("*", hidden_parts(mirror));
    }
    let mut plans = Vec::new();
    for topic in mirror.topics.iter().filter(|topic| args.includes(&topic.name)) {
        let record = topic.record.clone().unwrap_or_default();
        match topic::compare(clusters, &overrides, &topic.name, record, report).await {
            Ok(plan) => plans.push(plan),
            Err(error) => {
                report.topics.entry(&topic.name).not_compared.push(format!("{}: {error}", topic.name))
            }
        }
    }
    compare_records(clusters, &plans, args.wait, report).await;
    plans.retain(|plan| plan.record.state() != MirrorState::Promoted);
    if plans.is_empty() {
        return Ok(());
    }
    let topics = plans.iter().map(|plan| plan.name.as_str()).collect();
    if let Err(error) = groups::compare(clusters, settings, &selection, &topics, report).await {
        report.groups.entry("*").not_compared.push(format!("groups: {error}"));
    }
    if let Err(error) = compare_progress(clusters, settings, &selection, &plans, args.wait, report).await {
        report.queues.add("*", error.findings("queues and schedules"));
    }
    if !settings.groups.is_empty()
        && let Err(error) = group_configs::compare(clusters, &selection, report).await
    {
        report.group_configs.add("*", error.findings("the configs of groups"));
    }
    Ok(())
}

/// A mirror stores the progress of queues and schedules only after it has copied the results. So this waits for the
/// source's state of the first attempt, which the mirror reaches even while the source keeps working.
async fn compare_progress(
    clusters: &Clusters,
    mirror: &MirrorRecord,
    selection: &Selection,
    plans: &[TopicPlan],
    wait: Duration,
    report: &mut Report,
) -> Result<(), ReadError> {
    let reader = QueueReader::new(clusters, selection, plans);
    let before = reader.read_source().await?;
    let scheduled = plans.iter().filter(|plan| !plan.delivered.is_empty());
    let delivered: BTreeMap<_, _> = scheduled.map(|plan| (plan.name.as_str(), &plan.delivered)).collect();
    if before.is_empty() && delivered.is_empty() {
        return Ok(());
    }
    let is_following = plans.iter().any(|plan| plan.record.state() == MirrorState::Following);
    let mut progress = ProgressLine::new();
    let start = Instant::now();
    loop {
        let status = clusters.refresh(mirror).await?;
        let queues = reader.compare(&before, &status).await;
        let queues =
            queues.unwrap_or_else(|error| Section([("*".to_owned(), error.findings("queues"))].into()));
        let schedules = schedules::compare(clusters, &delivered).await;
        let has_failed = queues.0.values().chain(schedules.0.values()).any(Findings::has_failed);
        if !has_failed || !is_following || start.elapsed() >= wait {
            report.queues.merge(queues);
            report.schedules.merge(schedules);
            return Ok(());
        }
        progress.show(start.elapsed(), "waiting for the progress of queues and schedules");
        tokio::time::sleep(STATE_POLL_INTERVAL).await;
    }
}

fn select_mirrors(
    mut mirrors: Vec<MirrorDescription>,
    cluster_id: &str,
    args: &VerifyArgs,
) -> CliResult<Vec<MirrorDescription>> {
    if let Some(name) = &args.mirror {
        mirrors.retain(|mirror| mirror.settings.as_ref().is_some_and(|it| it.name == *name));
    }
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
        if !is_internal
            && selection.matches_topic(name)
            && args.includes(name)
            && !report.topics.0.contains_key(name)
        {
            add_missing(name, mirror, report);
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
                delivered: plan.delivered.get(index),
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
            report.topics.entry(topic).merge(findings);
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
