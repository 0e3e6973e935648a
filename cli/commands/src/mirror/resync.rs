//! `vltava mirror resync`.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use vltava_client::Admin;
use vltava_health::shell::CommandLine;
use vltava_mirror::cutover::is_pending;
use vltava_mirror::resync::removed_schemas_advice;
use vltava_proto::v1::{
    MirrorChange, MirrorDescription, MirrorState, MirrorTopicChange, MirrorTopicsRequest, MissedOffsets,
};

use super::report::{Report, confirm};
use super::selection::TopicArgs;
use super::waiting::Waiting;
use super::{Refresh, Session};
use crate::context::Context;
use crate::exit::{CliError, CliResult};
use crate::output;

const COMPARISON_TIMEOUT: Duration = Duration::from_secs(15);
const TRUNCATION_TIMEOUT: Duration = Duration::from_secs(3_600);

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  vltava mirror resync west --dry-run
  vltava mirror resync west --truncate
  vltava mirror resync east --undo-failover --truncate
  vltava mirror resync kafka --topic orders --yes

Run it on the cluster that is to follow. A former primary's topic that ends where its standby was promoted follows from \
there, unless it lacks old records. \
Other topics are deleted and copied again; `vltava topics undelete --as` recovers their records. With --topic, it also \
replaces a protected, incomplete or unrelated topic of that name, and copies a deleted one again.")]
pub struct ResyncArgs {
    #[command(flatten)]
    selection: TopicArgs,
    /// Save a former primary's surplus in a new topic and cut it off, instead of copying the whole topic again
    #[arg(long)]
    truncate: bool,
    /// Make topics that a failover has opened here follow the source again, which is still their primary
    #[arg(long)]
    undo_failover: bool,
    /// Do not ask before deleting topics or records
    #[arg(long, short)]
    yes: bool,
}

pub async fn run(args: ResyncArgs, context: &Context) -> CliResult {
    let session = Session::open(context).await?;
    let selection = &args.selection;
    // A surplus can be of any size, and the brokers limit the time of each step.
    let patient =
        Admin::with_timeout(session.admin.client().clone(), context.timeout.unwrap_or(TRUNCATION_TIMEOUT));
    let send = async |request| {
        let request = MirrorTopicsRequest { undo_failover: args.undo_failover, ..request };
        match args.truncate {
            true => patient.truncate_mirror(request).await,
            false => session.admin.resync_mirror(request).await,
        }
    };
    let request =
        MirrorTopicsRequest { dry_run: true, allow_deletion: true, ..selection.request(&selection.topics) };
    let mut change = send(request).await?;
    if args.undo_failover
        && selection.topics.is_empty()
        && change.topics.is_empty()
        && change.blockers.is_empty()
    {
        check_nothing_to_undo(session.mirror(&selection.name)?)?;
    }
    if !selection.dry_run && !change.topics.is_empty() {
        let deletes = change
            .topics
            .iter()
            .any(|topic| (topic.is_replaced && !topic.ends.is_empty()) || !topic.surplus.is_empty());
        if deletes && !args.yes {
            confirm(&render(&change), &change.warnings, "Delete these records here?").await?;
        }
        // Only the topics that were shown, and their ends confirm only the deletions that were shown.
        let mut request = selection.request(change.topics.iter().map(|topic| &topic.name));
        for (topic, plan) in
            request.topics.iter_mut().zip(&change.topics).filter(|(_, plan)| plan.is_replaced)
        {
            topic.ends.clone_from(&plan.ends);
        }
        let blockers = std::mem::take(&mut change.blockers);
        let mut warnings = std::mem::take(&mut change.warnings);
        change = send(MirrorTopicsRequest { allow_deletion: true, ..request }).await?;
        if args.truncate {
            check_following(&session, &selection.name, &mut change).await;
        }
        change.blockers.extend(blockers);
        warnings.retain(|warning| !change.warnings.contains(warning));
        change.warnings.extend(warnings);
    }
    change.warnings.extend(removed_schemas_advice(&change.topics));
    let report = Report::new(&selection.name, selection.dry_run, &change);
    output::print(context.format, &report, |report| render(&change) + &report.summary("resynced"))?;
    report.finish()
}

/// Waits until the leaders have compared their last records with the source's. They differ if this cluster had lost
/// records below the common offset.
async fn check_following(session: &Session, mirror: &str, change: &mut MirrorChange) {
    let mut pending: BTreeSet<_> =
        change.topics.iter().filter(|it| !it.is_replaced).map(|it| it.name.clone()).collect();
    let mut waiting = Waiting::new(COMPARISON_TIMEOUT);
    while !pending.is_empty() {
        let mut reasons = Vec::new();
        let described = session.describe(mirror, Refresh::Nothing).await;
        for topic in described.map_err(|error| reasons.push(error.to_string())).unwrap_or_default().topics {
            let record = topic.record.unwrap_or_default();
            if record.state() == MirrorState::Failed && pending.remove(&topic.name) {
                change.blockers.push(format!(
                    "topic {} has failed ({}), so more of its records may exist only here: resync it again, and keep \
                     them with `vltava topics undelete --as`",
                    topic.name, record.reason
                ));
            } else if topic.partitions.iter().all(|it| it.source_end_offset.is_some()) {
                pending.remove(&topic.name);
            }
        }
        reasons
            .extend(pending.iter().map(|name| format!("topic {name} is not compared with the source yet")));
        if !reasons.is_empty()
            && let Err(error) = waiting.blocked_by(&reasons).await
        {
            return change.warnings.push(format!("{error}: see `vltava mirror status`"));
        }
    }
}

/// An empty plan is a success only for a repeated command, which finds its topics following.
fn check_nothing_to_undo(mirror: &MirrorDescription) -> CliResult {
    if !mirror.topics.iter().any(is_pending) {
        return Err(CliError::failed(
            "no topic of this mirror was opened by a failover: see `vltava mirror status`",
        ));
    }
    Ok(())
}

fn render(change: &MirrorChange) -> String {
    let mut lines = Vec::new();
    for topic in &change.topics {
        let name = &topic.name;
        if !topic.cut_ends.is_empty() {
            lines.push(format!("{name}: truncated, and follows from there.\n"));
            lines.extend(cut_lines(topic));
        } else if !topic.is_replaced {
            lines.push(format!("{name}: follows from its end.\n"));
            lines.extend(range_lines(&topic.surplus, "are deleted for good, as at the source"));
        } else if topic.ends.is_empty() {
            lines.push(format!("{name}: copied again.\n"));
        } else {
            lines.push(format!("{name}: deleted here and copied again.\n"));
            if !topic.replacement_reason.is_empty() {
                lines.push(format!("  It can't be truncated: {}.\n", topic.replacement_reason));
            }
            lines.extend(range_lines(&topic.surplus, "exist only here"));
            lines.extend(range_lines(&topic.missing, "exist only at the source"));
            if topic.surplus.is_empty() && topic.missing.is_empty() {
                lines.push("  Any of its records may be missing at the source.\n".to_owned());
            }
            if !topic.surplus_topic.is_empty() {
                lines.push(format!(
                    "  Its records from after the cutover move to topic {}.\n",
                    topic.surplus_topic
                ));
            }
            let undelete =
                CommandLine::new("topics undelete").operand(name).option("--as", &format!("{name}-surplus"));
            lines.push(format!(
                "  To keep its records, then run `{undelete}` before the deleted topic expires.\n"
            ));
        }
    }
    lines.concat()
}

fn cut_lines(topic: &MirrorTopicChange) -> Vec<String> {
    let mut lines = Vec::new();
    for range in &topic.surplus {
        let Some(cut) = topic.cut_ends.get(range.partition as usize).filter(|cut| **cut <= range.start)
        else {
            lines.extend(range_lines(&[*range], "are deleted for good, as at the source"));
            continue;
        };
        if *cut < range.start {
            let repeated = MissedOffsets { start: *cut, end: range.start, ..*range };
            lines.extend(range_lines(&[repeated], "are copied again, so that no transaction is split"));
        }
        lines.extend(range_lines(
            &[*range],
            &format!("exist only here, and move to topic {}", topic.surplus_topic),
        ));
    }
    lines
}

fn range_lines(ranges: &[MissedOffsets], fate: &str) -> Vec<String> {
    let lines = ranges.iter().map(|range| {
        let last = range.end.saturating_sub(1);
        format!("  Partition {}: offsets {} to {last} {fate}.\n", range.partition, range.start)
    });
    lines.collect()
}
