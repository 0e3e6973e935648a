//! `vltava mirror failover`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use vltava_health::duration_text;
use vltava_mirror::cutover::{failure, is_demoted};
use vltava_proto::v1::{MirrorChange, MirrorDescription, MirrorTopicsRequest};

use super::report::{Report, confirm, some_of};
use super::selection::{TopicArgs, uncopied_topics};
use super::waiting::Waiting;
use super::{Refresh, Session, checks, undo};
use crate::context::Context;
use crate::exit::CliResult;
use crate::output::{self, grouped};
use crate::table::Rows;

/// Long enough for a local leader election.
const RETRY_TIME: Duration = Duration::from_secs(30);
const LOSS: &str = "\
Records that were not copied, and all written after the last contact, are lost here, and their offsets are used again.
Topics and partitions that were added in the last 30 seconds before that contact may be missing, and are not listed.
Transactions over several partitions may be incomplete.
Recent jobs and scheduled records may be delivered again.
A group that began after the last copy of groups starts where its reset policy says.
";
const REOPENING: &str = "this reopens a stopped primary without asking the other cluster, so make sure that the topics \
                         are not promoted there: `vltava mirror reverse --abort` checks that";

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava mirror failover east --dry-run
  vltava mirror failover east --yes

It does not contact or stop the source. If the source still runs, `vltava mirror reverse` and `vltava mirror promote` lose \
nothing. After a drill or a mistake, `vltava mirror resync --undo-failover` makes this cluster follow again.")]
pub struct FailoverArgs {
    #[command(flatten)]
    selection: TopicArgs,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

#[derive(Serialize)]
struct FailoverView<'a> {
    #[serde(flatten)]
    report: &'a Report<'a>,
    partitions: Vec<PartitionLoss<'a>>,
}

#[derive(Serialize)]
struct PartitionLoss<'a> {
    topic: &'a str,
    partition: u32,
    end_offset: u64,
    /// The offsets that the source is known to have had beyond `end_offset`. Unknown if the leader has had no
    /// contact, or if the copy has failed.
    last_known_lag: Option<u64>,
    last_contact_ms: Option<u64>,
    /// A stopped primary is no copy, so it has no lag to report.
    #[serde(skip)]
    is_primary: bool,
}

pub async fn run(args: FailoverArgs, context: &Context) -> CliResult {
    let session = Session::open(context).await?;
    let selection = &args.selection;
    let mut mirror = session.describe(&selection.name, Refresh::Nothing).await?;
    let topics = selection.for_cutover(&mirror)?;
    let request = selection.request(&topics);
    if !args.yes && !selection.dry_run {
        let plan =
            session.admin.fail_over_mirror(MirrorTopicsRequest { dry_run: true, ..request.clone() }).await?;
        confirm(&render(&losses(&mirror, &plan)), &warnings(selection, &mirror, &topics), "Fail over?")
            .await?;
        mirror = session.describe(&selection.name, Refresh::Nothing).await?;
    }
    let mut waiting = Waiting::new(if selection.dry_run { Duration::ZERO } else { RETRY_TIME });
    let mut change = loop {
        let change = waiting.response(|| session.admin.fail_over_mirror(request.clone())).await?;
        // The topics that were opened are reported even if others remain blocked.
        if change.blockers.is_empty() || waiting.blocked_by(&change.blockers).await.is_err() {
            break change;
        }
    };
    drop(waiting);
    if !selection.dry_run && mirror.topics.iter().all(is_demoted) {
        change.warnings.extend(undo::delete_return_mirror(&session, &selection.name).await);
    }
    change.warnings.extend(warnings(selection, &mirror, &topics));
    let report = Report::new(&selection.name, selection.dry_run, &change);
    let view = FailoverView { report: &report, partitions: losses(&mirror, &change) };
    output::print(context.format, &view, |view| {
        render(&view.partitions) + &report.summary("opened for writes")
    })?;
    report.finish()
}

fn warnings(selection: &TopicArgs, mirror: &MirrorDescription, topics: &BTreeSet<String>) -> Vec<String> {
    let cutover = checks::cutover(selection, mirror, topics);
    let mut warnings = Vec::new();
    if cutover.pending().any(is_demoted) {
        warnings.push(REOPENING.to_owned());
        if cutover.pending().all(is_demoted) {
            return warnings;
        }
    }
    warnings.extend(uncopied_topics(mirror));
    warnings.extend(cutover.warnings());
    warnings.extend(cutover.failover_warnings());
    warnings.extend(checks::retention_warnings(&cutover));
    let late_starts = cutover.late_starts();
    if !late_starts.is_empty() {
        warnings.push(format!("old records are lost too: {}", some_of(&late_starts, ", ")));
    }
    if let Some(settings) = &mirror.settings
        && !settings.deleted_topics.is_empty()
        && selection.topics.is_empty()
    {
        let names = some_of(&settings.deleted_topics, ", ");
        warnings.push(format!("these topics were deleted here, and have not been copied since: {names}"));
    }
    if mirror.topics.iter().flat_map(|topic| &topic.partitions).any(|it| it.source_end_offset.is_some()) {
        warnings.push("the source has responded recently: make sure that no client still uses it".to_owned());
    }
    warnings
}

fn losses<'a>(before: &MirrorDescription, change: &'a MirrorChange) -> Vec<PartitionLoss<'a>> {
    let statuses: BTreeMap<_, _> = before.topics.iter().map(|topic| (&topic.name, topic)).collect();
    let mut losses = Vec::new();
    for topic in &change.topics {
        for (partition, end) in (0_u32..).zip(&topic.ends) {
            let status = statuses.get(&topic.name).and_then(|topic| topic.partitions.get(partition as usize));
            losses.push(PartitionLoss {
                topic: &topic.name,
                partition,
                end_offset: *end,
                is_primary: statuses.get(&topic.name).is_some_and(|topic| is_demoted(topic)),
                last_known_lag: status
                    .filter(|_| statuses.get(&topic.name).is_some_and(|topic| failure(topic).is_none()))
                    .and_then(|status| Some(status.last_source_end_offset?.saturating_sub(*end))),
                last_contact_ms: status.and_then(|status| status.last_contact_ms),
            });
        }
    }
    losses
}

fn render(losses: &[PartitionLoss<'_>]) -> String {
    if losses.iter().all(|loss| loss.is_primary) {
        return String::new();
    }
    let mut rows = Rows::new(&["topic", "offsets not copied", "last contact"]);
    for partitions in losses.chunk_by(|a, b| a.topic == b.topic).filter(|it| !it[0].is_primary) {
        let lag = partitions.iter().try_fold(0, |sum: u64, it| Some(sum.saturating_add(it.last_known_lag?)));
        let contact_ms =
            partitions.iter().try_fold(0, |oldest: u64, it| Some(oldest.max(it.last_contact_ms?)));
        rows.add([
            partitions[0].topic.to_owned(),
            lag.map_or_else(|| "unknown".to_owned(), |lag| format!("{} or more", grouped(lag))),
            contact_ms.map_or_else(|| "unknown".to_owned(), |ms| format!("{} ago", duration_text(ms / 1000))),
        ]);
    }
    format!("{}\n{LOSS}\n", rows.render())
}
